// Chooses the operations of a long run, and compares the nodes with the prediction of tests/model for them.
//
// The run consists of epochs. Each ends with a checkpoint, at which the nodes have converged. The operations
// are chosen so that no write hides the loss of another one before the next checkpoint:
//
//   - A session, a field of a map or a member of a set is written at most once in an epoch. The fields of one
//     map are still written concurrently, at all nodes.
//   - A session is also renewed at most once, possibly concurrently with its logout, which overrides it.
//   - The increments of a counter within an epoch are different powers of two, so their sum shows which of
//     them have counted.
//
// An acknowledged write must have taken effect. Any other write may have. The result does not depend on which
// writes of an epoch knew each other, so the model gets them as concurrent writes. After a checkpoint the
// workload keeps only the contents, so its size depends on the number of keys alone.
//
// Thread-safe. All times are those of the wall clock, which the nodes must share.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_WORKLOAD_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_WORKLOAD_H_

#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <random>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace lamppost::chaos {

enum class Verb { kLogin, kRenew, kLogout, kRead, kIncrement, kPutField, kDeleteField, kAdd, kRemove };

// One operation of a client.
struct Step {
  Verb verb = Verb::kRead;
  std::string key;
  std::string field = {};  // The name of a field or a member.
  std::string value = {};  // For kLogin and kPutField.
  int64_t delta = 0;       // For kIncrement.
  int64_t ttl_ms = 0;      // For kLogin and kRenew.
  absl::Time begin = {};   // Before the request was sent.
};

// The answer of a node to a step that succeeded.
struct Answer {
  bool found = false;     // For kRead and kRenew.
  std::string text = {};  // For kRead.
};

// The value of a key.
struct StoredValue {
  std::string text = {};
  std::map<std::string, std::string> fields = {};  // The members of a set have empty values.
  absl::Time expires_at = absl::InfiniteFuture();
};

// All keys of one node, read between two times.
struct NodeContents {
  std::map<std::string, StoredValue> keys;
  absl::Time begin;
  absl::Time end;
};

struct KeyCounts {
  int sessions = 8000;
  int counters = 300;
  int maps = 200;  // And as many sets. Each has up to 2 to 31 fields, so the smallest are often empty.
};

class LongWorkload {
 public:
  // The nodes must be empty.
  LongWorkload(const KeyCounts& counts, uint64_t seed);

  // Returns the next operation. From now on, it may take effect.
  Step Next(absl::Time now);
  // Records that a step of this epoch has succeeded, and checks the answer of a read.
  void Acknowledge(const Step& step, const Answer& answer, absl::Time now);

  // Returns one line for each wrong answer of a read since the last call.
  std::vector<std::string> TakeWrongReads();
  // Returns one line for each key that differs between the model and a node at a checkpoint.
  std::vector<std::string> Check(const NodeContents& contents) const;
  // Begins the next epoch with contents that have passed Check.
  void Settle(const NodeContents& contents);

 private:
  struct Write {
    Step step;
    bool is_acknowledged = false;
  };
  struct Key {
    std::optional<StoredValue> settled;  // At the last checkpoint.
    std::vector<Write> writes = {};      // Of this epoch.

    bool HasWrite(Verb verb) const;
  };

  // These return no step if the item that they have drawn cannot be written again in this epoch.
  std::optional<Step> NextOfSession(absl::Time now);
  std::optional<Step> NextOfCounter();
  std::optional<Step> NextOfField();
  int Below(int limit) { return static_cast<int>(random_() % static_cast<uint64_t>(limit)); }
  std::string NewText(size_t bytes);

  // Returns the difference, or an empty string.
  static std::string CheckKey(const std::string& name, const Key& key, const NodeContents& contents);
  void CheckRead(const Step& step, const Answer& answer, absl::Time now);

  const KeyCounts counts_;
  mutable std::mutex mutex_;
  std::mt19937_64 random_;
  std::map<std::string, Key> keys_;
  std::vector<std::string> wrong_reads_;
};

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_WORKLOAD_H_
