// One consumer group of a stream, within a command. It reads and writes the stream's group elements
// (group_element.h), each in logarithmic time.
//
// The elements merge one by one. So after a cut, a pending entry can lack its consumer or its group. Such a
// consumer counts as present, and such a pending entry as absent.
//
// Not thread-safe. The call and the stream must outlive the group.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_CONSUMER_GROUP_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_CONSUMER_GROUP_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/redis/commands/stream_command.h"

namespace lamppost::kv::redis {

// An entry that a consumer has received, but not acknowledged.
struct PendingEntry {
  StreamId id;
  std::string consumer;
  uint64_t delivered_unix_ms;
  uint64_t deliveries;
};

// Returns 0 for a time in the future, which the clock of another node can have given.
int64_t IdleMs(const Call& call, uint64_t since_unix_ms);

class ConsumerGroup {
 public:
  // Selects pending entries.
  struct Filter {
    std::optional<std::string> consumer = {};  // Unset: all consumers.
    StreamId first = 0;
    StreamId last = kIdMax;
    int64_t idle_ms_min = 0;
  };

  // No function replies. All returns the groups in the order of their names.
  static std::optional<ConsumerGroup> Find(const Call& call, Collection* stream, const std::string& name);
  static std::vector<ConsumerGroup> All(const Call& call, Collection* stream);
  static uint64_t Count(const Collection& stream);
  // Replaces all elements of this name. Also creates the stream.
  static void Create(const Call& call, Collection* stream, const std::string& name, StreamId last_id,
                     std::optional<uint64_t> entries_read);
  void Destroy();

  const Collection& stream() const { return *stream_; }
  const std::string& name() const { return group_.group; }

  // The position: the last delivered id, and the number of the entries that were ever added up to that one.
  StreamId last_id() const { return group_.id; }
  std::optional<uint64_t> entries_read() const;
  void MoveTo(StreamId last_id, std::optional<uint64_t> entries_read);
  // Returns the next entries, and moves behind them. The limits are those of ReadEntries.
  StreamEntries TakeNext(uint64_t count, uint64_t bytes_max);
  // Returns the number of present entries behind the position. Redis derives it from entries_read, and so
  // cannot tell after some deletions.
  uint64_t Lag() const;

  // Returns the time of each consumer's latest read or claim, by its name.
  std::map<std::string, uint64_t> Consumers() const;
  std::optional<uint64_t> SeenUnixMs(const std::string& consumer) const;
  // Also creates the consumer.
  void NoteSeen(const std::string& consumer);
  // Returns the number of its pending entries, which go with it.
  uint64_t RemoveConsumer(const std::string& consumer);

  std::optional<PendingEntry> FindPending(StreamId id) const;
  void PutPending(const PendingEntry& entry);
  bool RemovePending(StreamId id);
  uint64_t CountPending(const std::optional<std::string>& consumer = {}) const;
  // Visits in the order of the ids until `visit` returns false. It must not change the stream.
  void WalkPending(const Filter& filter, absl::FunctionRef<bool(PendingEntry)> visit,
                   Direction direction = Direction::kForward) const;
  // A count of 0 is no limit.
  std::vector<PendingEntry> ReadPending(const Filter& filter, uint64_t count,
                                        Direction direction = Direction::kForward) const;

 private:
  ConsumerGroup(const Call& call, Collection* stream, GroupElement group)
      : call_(&call), stream_(stream), group_(std::move(group)) {}

  GroupElement OfConsumer(const std::string& consumer) const;
  std::string PendingName(StreamId id) const;
  std::pair<Order, KeyRange> RangeOf(const Filter& filter) const;

  const Call* call_;
  Collection* stream_;
  GroupElement group_;
};

// The error for the stream and the group that the third and the fourth word of the request name.
std::string NoSuchGroup(const Call& call);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_CONSUMER_GROUP_H_
