// Writes keys of the nodes into Redis, where each replaces the key of its name.
//
// A key appears at once, with all of its elements and its expiry. Small keys share a transaction. A
// collection of several pages grows under a temporary name, and takes its own name with the last page. The
// temporary key expires if the process dies.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_REDIS_WRITER_H_
#define LAMPPOST_CLIENTS_CLI_BULK_REDIS_WRITER_H_

#include <cstddef>
#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "clients/cli/bulk/redis_connection.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::cli {

// All errors are those of RedisConnection::Transact, unless noted. Not thread-safe.
class RedisWriter {
 public:
  // `redis` must outlive the writer. A dry run only counts the keys.
  RedisWriter(RedisConnection* redis, bool is_dry_run);

  // Checks that Redis accepts writes, and learns its version and its clock. Call it first.
  absl::Status Start();
  // Selects the database of the next keys. Errors as for RedisConnection::Select.
  absl::Status Select(int database);
  // Takes a string, or a page of a collection in `elements`. DATA_LOSS if Redis has dropped earlier pages.
  // REQUIRES: the pages of a key come in order, and begin with `is_first`.
  absl::Status Add(const std::string& name, const kv::v1::GetResponse& page, bool is_first);
  // Removes the pages of a collection whose last page has not come. Also call it after an error.
  absl::Status Discard();
  // Writes the small keys that are still waiting.
  absl::Status Flush();

  uint64_t keys_written() const { return keys_written_; }
  // The written keys whose names Redis already had.
  uint64_t keys_replaced() const { return keys_replaced_; }

 private:
  absl::Status AddToTemporaryKey(const std::string& name, const kv::v1::GetResponse& page);
  void QueueValue(const std::string& name, const kv::v1::GetResponse& page);
  void QueueStream(const std::string& name, const kv::v1::GetResponse& page);
  void QueueGroupElement(const std::string& name, const kv::GroupElement& element, uint64_t entries_added);
  void QueueExpiry(const std::string& name, const kv::v1::GetResponse& page);
  void Queue(RedisCommand command);
  // Runs the queued commands as one transaction, and returns their replies. None in a dry run.
  absl::StatusOr<std::vector<RedisReply>> RunQueue();

  RedisConnection* const redis_;
  const bool is_dry_run_;
  const std::string temporary_name_;
  absl::Duration clock_lead_;
  bool has_stream_counters_ = false;  // Since Redis 7.
  int database_ = -1;
  std::vector<RedisCommand> queue_;  // Each command has one key.
  size_t queue_bytes_ = 0;
  std::vector<std::string> names_;  // Of the keys that the queue completes.
  uint64_t temporary_elements_ = 0;
  // In the pages of the present stream so far.
  uint64_t stream_entries_ = 0;
  std::set<std::string> stream_groups_;
  uint64_t keys_written_ = 0;
  uint64_t keys_replaced_ = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_REDIS_WRITER_H_
