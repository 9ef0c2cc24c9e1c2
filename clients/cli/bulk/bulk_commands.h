// Reads keys page by page, and writes keys in concurrent batches, for load, dump, import and export.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_BULK_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_BULK_BULK_COMMANDS_H_

#include <condition_variable>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/container/flat_hash_set.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "clients/cpp/bulk_writer.h"
#include "clients/cpp/client.h"

namespace lamppost::cli {

class Context;
struct Failure;

inline constexpr size_t kBatchOperationsMax = 500;
// Of keys and values. With its encoding, a batch stays below client::kShortStreamBytesMax.
inline constexpr size_t kBatchBytesMax = 900 << 10;

inline constexpr size_t kBatchElementsMax = 10'000;

// Returns the size of a text or of data.
size_t ValueBytes(const kv::v1::Value& value);
std::string ValueTooLarge(size_t bytes, size_t bytes_max);
// Returns ValueTooLarge if the value, or a name or value of the elements, is too large. Otherwise no text.
std::string SizeProblem(const kv::v1::Value& value, const kv::v1::Elements& elements, size_t bytes_max);

// REQUIRES: the value is a map or a set.
kv::v1::Elements ElementsOfValue(const kv::v1::Value& value);

// Returns the total for the progress bar. Returns nullopt if the bar is off, the command has a prefix, or the
// node does not answer.
std::optional<uint64_t> CountKeys(Context* context, client::Client* client);

// Passes the pages of a key to `take`, with a collection in `elements`. Ends at the first error, also of
// `take`. If the key gets another type meanwhile, its pages begin again. If it loses its value, the last page
// is missing.
Failure ReadPages(Context* context, client::Client* client, const std::string& key,
                  absl::FunctionRef<absl::Status(kv::v1::GetResponse* page, bool is_first)> take);

// Returns operations that have the same effect in this order, and that each fit into a batch.
std::vector<kv::v1::LoadOperation> SplitLoad(kv::v1::LoadOperation load);

// A line may consist of several operations. It counts as written with its last one.
enum class LinePart { kInner, kLast };

struct LoaderOptions {
  int in_flight = 8;                  // Maximum number of unanswered batches.
  std::optional<int64_t> timeout_ms;  // For the whole load.
  uint32_t replicas = 0;              // For each batch; see BulkWriteRequest.
};

// The result of a load. Each batch is atomic. Batches that were sent after the failed one may also have been
// written.
struct LoadEnd {
  absl::Status status;
  client::Outcome outcome = client::Outcome::kDone;
  std::string request_id;   // Of the failed batch.
  uint64_t first_line = 0;  // Of the failed batch.
  uint64_t last_line = 0;
  uint64_t lines_written = 0;  // Known to be written.
  uint64_t batches_written = 0;
  uint64_t lines_unsure = 0;  // Possibly written: in batches that were sent after the failed one.
};

// Collects lines into batches and sends them concurrently. The lines of a key take effect in order: a line
// joins an earlier one in its batch if one operation has the effect of both, and otherwise begins the next
// batch. A batch is not sent before an earlier batch with the same key is answered. Memory is limited to
// in_flight + 1 batches.
//
// Call Add, Flush and Finish on one thread.
class Loader {
 public:
  // `client` must outlive the loader.
  Loader(client::Client* client, LoaderOptions options);

  // Blocks while there is no room. Returns false once a batch has failed. A large collection takes several
  // batches. An empty operation only ends its line.
  bool Add(uint64_t line, kv::v1::WriteOperation operation, LinePart part = LinePart::kLast);
  // Sends the collected lines as a batch. Returns false once a batch has failed.
  bool Flush() { return (filling_.operations.empty() || Submit()) && !writer_.HasFailed(); }
  // Sends the remaining lines, unless a batch has failed, and waits for all answers.
  LoadEnd Finish();
  // Fails all batches that are still unanswered after this time. Thread-safe.
  void GiveUpIn(int64_t ms) { writer_.GiveUpIn(ms); }

  uint64_t lines_written() const;

 private:
  struct Batch {
    std::vector<kv::v1::WriteOperation> operations;
    absl::flat_hash_map<std::string, size_t> position_of;  // Index in operations for each key.
    size_t bytes = 0;
    size_t elements = 0;
    uint64_t first_line = 0;
    uint64_t last_line = 0;
    uint64_t lines = 0;
  };

  bool AddToBatch(uint64_t line, kv::v1::WriteOperation operation, LinePart part);
  void EndLine();
  bool Submit();
  bool SharesKeysInFlight(const Batch& batch) const;
  void OnAnswer();

  Batch filling_;  // Only used by the thread that calls Add.

  mutable std::mutex mutex_;
  std::condition_variable changed_;
  // The members below are guarded by mutex_.
  std::deque<Batch> in_flight_;  // Sent and unanswered, in order, without their operations.
  absl::flat_hash_set<std::string> keys_in_flight_;
  uint64_t lines_written_ = 0;

  client::BulkWriter writer_;  // Last, because its thread uses the members above.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_BULK_COMMANDS_H_
