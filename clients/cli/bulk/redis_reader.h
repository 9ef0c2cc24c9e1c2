// Reads the keys of a Redis database as writes, with the names that the Redis port of a node would store
// (services/kv/core/value/databases.h).
//
// Redis may be written meanwhile. As with SCAN, every key that exists throughout is returned, and a key may
// be returned twice. Each value comes with its own expiry. Streams and large collections come in parts, which
// may show different moments. If the parts do not fit together, the key begins again, or gets a difference.
//
// Redis may be at its maxmemory. It then rejects MULTI, or evicts keys to make room for buffered replies. So
// the reader uses no transactions, and measures values first. It fetches a few KiB at a time, a larger value
// alone, and never a huge one.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_REDIS_READER_H_
#define LAMPPOST_CLIENTS_CLI_BULK_REDIS_READER_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/bulk/redis_connection.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

struct RedisEntry {
  std::string key;           // In its stored form.
  std::string problem = {};  // Why the key cannot be copied, or empty. With a problem, there is no operation.
  kv::v1::WriteOperation operation = {};
  LinePart part = LinePart::kLast;            // Whether the operation completes the key.
  std::vector<std::string> differences = {};  // How the copy will not work like the key in Redis.
};

// Not thread-safe.
class RedisReader {
 public:
  // REQUIRES: `redis` has selected the database, and outlives the reader. `value_bytes_max` is the nodes'
  // limit for a string, and for the name and the value of an element.
  RedisReader(RedisConnection* redis, int database, size_t value_bytes_max)
      : redis_(redis), database_(database), value_bytes_max_(value_bytes_max) {}

  bool IsDone() const { return is_scanned_ && keys_.empty(); }
  // Returns the next entries, possibly none. Errors as for RedisConnection::Call. REQUIRES: !IsDone().
  absl::StatusOr<std::vector<RedisEntry>> Next();

 private:
  // What the next part of a key has to fit.
  struct Part {
    absl::Time expiry;
    size_t last_element_hash = 0;  // Of a list.
  };
  // A key that has been scanned, but not fetched completely.
  struct Key {
    std::string name;
    std::string type = {};  // As TYPE returns it.
    size_t elements = 0;
    size_t bytes = 0;  // An estimate for the reply with its value.
    std::string problem = {};
    // Set if the key comes in parts: the cursor, offset or id at which the next part begins.
    std::optional<std::string> position = {};
    // The consumer groups whose pending entries are the remaining parts of a stream.
    std::deque<std::string> groups = {};
    bool has_parts = false;             // A part has been returned.
    int attempts = 1;                   // To read all parts.
    std::optional<Part> previous = {};  // The latest part of the present attempt.
  };

  absl::StatusOr<std::vector<RedisEntry>> FetchNext();
  absl::Status ChooseExpiryCommand();
  absl::Status Scan();
  absl::Status ReadTypes();
  absl::Status ReadLengths();
  absl::Status ReadMemoryUsage();
  absl::StatusOr<std::vector<RedisEntry>> Fetch(const std::vector<Key>& keys);
  // Fetches the next part of the first key.
  absl::StatusOr<std::vector<RedisEntry>> FetchPart();
  absl::Time ExpiryOf(const RedisReply& ttl) const;
  // Completes a part of a stream, and sets the position of the next one. The last entries come with the
  // counters, the groups and their consumers. The pending entries follow. `reply` has at most `count` items.
  absl::Status ContinueStream(const RedisReply& reply, size_t count, Key* key, RedisEntry* entry);
  absl::Status AddCountersAndGroups(Key* key, RedisEntry* entry);
  absl::Status AddGroups(Key* key, RedisEntry* entry);
  // Returns the time that an idle time in the latest replies began.
  uint64_t IdleSinceUnixMs(int64_t idle_ms) const;
  // Adds a difference to each hash that has fields with an expiry of their own.
  absl::Status FindFieldExpiries(std::vector<RedisEntry>* entries);
  // Converts the replies to ExpiryCommand and to a command that reads the key. Returns nothing if the key has
  // been deleted or has expired since the scan.
  std::optional<RedisEntry> EntryOf(const Key& key, const RedisReply& ttl, const RedisReply& value) const;
  // Sends the commands for all keys without a problem in pipelines, and passes each reply to `take`. Skips
  // the keys whose command is empty.
  absl::Status AskForEachKey(const std::function<RedisCommand(const Key&)>& command_for,
                             const std::function<void(const RedisReply&, Key*)>& take);

  RedisCommand ExpiryCommand(const Key& key) const {
    return {is_absolute_ ? "PEXPIRETIME" : "PTTL", key.name};
  }

  RedisConnection* const redis_;
  const int database_;
  const size_t value_bytes_max_;
  bool is_absolute_ = false;        // Redis has PEXPIRETIME, and its clock agrees with ours.
  bool has_field_expiries_ = true;  // False once Redis has rejected HPTTL.
  std::string hash_with_expiries_;  // The latest one, whose further parts need no check.
  std::string cursor_ = "0";
  bool is_scanned_ = false;
  std::deque<Key> keys_;  // From one step of SCAN.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_REDIS_READER_H_
