#include "services/kv/redis/commands/consumer_group.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/element.h"

namespace lamppost::kv::redis {
namespace {

KeyRange NamesOfGroups() {
  return KeysWithPrefix(GroupElement{GroupElement::Kind::kGroup, ""}.Name());
}

std::optional<GroupElement> FindGroupElement(const Collection& stream, const std::string& name) {
  const std::optional<Value> value = stream.Find(name);
  return value ? ParseGroupElement(name, value->bytes) : std::nullopt;
}

void WalkGroupElements(const Collection& stream, const KeyRange& names, Direction direction,
                       absl::FunctionRef<bool(GroupElement)> visit) {
  stream.Walk(Order::kNatural, names, direction, [&](const Collection::Element& element) {
    std::optional<GroupElement> parsed = ParseGroupElement(element.name(), element.value().bytes);
    return !parsed || visit(*std::move(parsed));
  });
}

PendingEntry PendingEntryOf(GroupElement element) {
  return {element.id, std::move(element.consumer), element.unix_ms, element.count};
}

// Tells how many entries were ever added up to an id. It gives the same answers as Redis 8, which counts no
// entries, and so often cannot tell.
class EntryNumbers {
 public:
  explicit EntryNumbers(const Collection& stream)
      : state_(stream.stream()), size_(stream.size()), first_id_(EndId(stream, Direction::kForward)) {}

  // Whether neither a trim nor XDEL has removed an entry at this id or behind it.
  bool HasAllFrom(StreamId id) const { return id >= first_id_ && id > state_.max_deleted_id; }

  std::optional<uint64_t> UpTo(StreamId id) const {
    if (state_.entries_added == 0) return 0;
    if (id == state_.last_id || (id < state_.last_id && size_ == 0)) return state_.entries_added;
    if (id > state_.last_id || id > first_id_ || !HasAllFrom(first_id_)) return std::nullopt;
    return state_.entries_added - std::min(size_, state_.entries_added) + (id == first_id_ ? 1 : 0);
  }

 private:
  const StreamState state_;
  const uint64_t size_;
  const StreamId first_id_;
};

}  // namespace

int64_t IdleMs(const Call& call, uint64_t since_unix_ms) {
  const uint64_t now_unix_ms = call.transaction.now_unix_ms();
  return static_cast<int64_t>(now_unix_ms - std::min(since_unix_ms, now_unix_ms));
}

// As in Redis, a name ends at its first NUL.
std::string NoSuchGroup(const Call& call) {
  return absl::StrCat("NOGROUP No such consumer group '", call.request[3].c_str(), "' for key name '",
                      call.request[2].c_str(), "'");
}

std::optional<ConsumerGroup> ConsumerGroup::Find(const Call& call, Collection* stream,
                                                 const std::string& name) {
  std::optional<GroupElement> group =
      FindGroupElement(*stream, GroupElement{GroupElement::Kind::kGroup, name}.Name());
  if (!group) return std::nullopt;
  return ConsumerGroup(call, stream, *std::move(group));
}

std::vector<ConsumerGroup> ConsumerGroup::All(const Call& call, Collection* stream) {
  std::vector<ConsumerGroup> groups;
  WalkGroupElements(*stream, NamesOfGroups(), Direction::kForward, [&](GroupElement group) {
    call.Keep(group.group);
    groups.push_back(ConsumerGroup(call, stream, std::move(group)));
    return true;
  });
  return groups;
}

uint64_t ConsumerGroup::Count(const Collection& stream) {
  return stream.Count(NamesOfGroups());
}

void ConsumerGroup::Create(const Call& call, Collection* stream, const std::string& name, StreamId last_id,
                           std::optional<uint64_t> entries_read) {
  ConsumerGroup group(call, stream, {GroupElement::Kind::kGroup, name});
  group.Destroy();
  group.MoveTo(last_id, entries_read);
}

// Finds all names first, because a walk after a change would fork the index.
void ConsumerGroup::Destroy() {
  std::vector<std::string> names;
  for (const KeyRange& range : {KeysWithPrefix(OfConsumer("").Name()), RangeOf({}).second}) {
    stream_->Walk(Order::kNatural, range, Direction::kForward, [&](const Collection::Element& element) {
      call_->Keep(names.emplace_back(element.name()));
      return true;
    });
  }
  for (const std::string& name : names) stream_->RemoveFound(name);
  stream_->Remove(group_.Name());
}

std::optional<uint64_t> ConsumerGroup::entries_read() const {
  return group_.count == GroupElement::kUnknownCount ? std::nullopt : std::make_optional(group_.count);
}

void ConsumerGroup::MoveTo(StreamId last_id, std::optional<uint64_t> entries_read) {
  group_.id = last_id;
  group_.count = entries_read.value_or(GroupElement::kUnknownCount);
  stream_->Put(group_.Name(), group_.ToValue());
}

StreamEntries ConsumerGroup::TakeNext(uint64_t count, uint64_t bytes_max) {
  if (last_id() >= stream_->stream().last_id) return {};
  StreamEntries entries =
      ReadEntries(*call_, *stream_, last_id() + 1, kIdMax, Direction::kForward, count, bytes_max);
  if (entries.empty()) return entries;
  const EntryNumbers numbers(*stream_);
  std::optional<uint64_t> read = entries_read();
  StreamId previous = last_id();
  for (const StreamEntry& entry : entries) {
    read = read && numbers.HasAllFrom(previous) ? *read + 1 : numbers.UpTo(entry.id);
    previous = entry.id;
  }
  MoveTo(entries.back().id, read);
  return entries;
}

uint64_t ConsumerGroup::Lag() const {
  return last_id() == kIdMax ? 0 : stream_->Count(EntryRange(last_id() + 1, kIdMax));
}

GroupElement ConsumerGroup::OfConsumer(const std::string& consumer) const {
  return {GroupElement::Kind::kConsumer, name(), consumer};
}

// Also seeks the first pending entry of each consumer, in case a merge has removed its own element.
std::map<std::string, uint64_t> ConsumerGroup::Consumers() const {
  std::map<std::string, uint64_t> consumers;
  WalkGroupElements(*stream_, KeysWithPrefix(OfConsumer("").Name()), Direction::kForward,
                    [&](GroupElement element) {
                      call_->Keep(element.consumer);
                      consumers.emplace(std::move(element.consumer), element.unix_ms);
                      return true;
                    });
  for (KeyRange rest = KeysWithPrefix(ConsumerOrderPrefix(name()));;) {
    std::optional<PendingEntry> first;
    stream_->Walk(Order::kByConsumer, rest, Direction::kForward, [&](const Collection::Element& element) {
      first = FindPending(IdInConsumerOrder(element.name()));
      return false;
    });
    if (!first) return consumers;
    consumers.emplace(first->consumer, first->delivered_unix_ms);
    rest.start = RangeOf({first->consumer}).second.end;
  }
}

std::optional<uint64_t> ConsumerGroup::SeenUnixMs(const std::string& consumer) const {
  const std::optional<GroupElement> element = FindGroupElement(*stream_, OfConsumer(consumer).Name());
  return element ? std::make_optional(element->unix_ms) : std::nullopt;
}

void ConsumerGroup::NoteSeen(const std::string& consumer) {
  GroupElement element = OfConsumer(consumer);
  element.unix_ms = call_->transaction.now_unix_ms();
  stream_->Put(element.Name(), element.ToValue());
}

uint64_t ConsumerGroup::RemoveConsumer(const std::string& consumer) {
  const std::vector<PendingEntry> entries = ReadPending({consumer}, /*count=*/0);
  for (const PendingEntry& entry : entries) RemovePending(entry.id);
  stream_->Remove(OfConsumer(consumer).Name());
  return entries.size();
}

std::string ConsumerGroup::PendingName(StreamId id) const {
  return GroupElement{.kind = GroupElement::Kind::kPending, .group = name(), .id = id}.Name();
}

std::optional<PendingEntry> ConsumerGroup::FindPending(StreamId id) const {
  std::optional<GroupElement> element = FindGroupElement(*stream_, PendingName(id));
  return element ? std::make_optional(PendingEntryOf(*std::move(element))) : std::nullopt;
}

void ConsumerGroup::PutPending(const PendingEntry& entry) {
  const GroupElement element{GroupElement::Kind::kPending, name(),          entry.consumer, entry.id,
                             entry.delivered_unix_ms,      entry.deliveries};
  stream_->Put(element.Name(), element.ToValue());
}

bool ConsumerGroup::RemovePending(StreamId id) {
  return stream_->Remove(PendingName(id));
}

std::pair<Order, KeyRange> ConsumerGroup::RangeOf(const Filter& filter) const {
  const auto key_of = [&](StreamId id) {
    return filter.consumer ? ConsumerOrderKey(name(), *filter.consumer, id) : PendingName(id);
  };
  return {filter.consumer ? Order::kByConsumer : Order::kNatural,
          {key_of(filter.first), key_of(filter.last) + '\0'}};
}

uint64_t ConsumerGroup::CountPending(const std::optional<std::string>& consumer) const {
  const auto [order, range] = RangeOf({consumer});
  return stream_->Count(order, range);
}

void ConsumerGroup::WalkPending(const Filter& filter, absl::FunctionRef<bool(PendingEntry)> visit,
                                Direction direction) const {
  if (filter.first > filter.last) return;
  const auto visit_idle = [&](PendingEntry entry) {
    return IdleMs(*call_, entry.delivered_unix_ms) < filter.idle_ms_min || visit(std::move(entry));
  };
  const auto [order, range] = RangeOf(filter);
  if (order == Order::kNatural) {
    return WalkGroupElements(*stream_, range, direction, [&](GroupElement element) {
      return visit_idle(PendingEntryOf(std::move(element)));
    });
  }
  stream_->Walk(order, range, direction, [&](const Collection::Element& element) {
    std::optional<PendingEntry> entry = FindPending(IdInConsumerOrder(element.name()));
    return entry && visit_idle(*std::move(entry));
  });
}

std::vector<PendingEntry> ConsumerGroup::ReadPending(const Filter& filter, uint64_t count,
                                                     Direction direction) const {
  std::vector<PendingEntry> entries;
  const auto keep = [&](PendingEntry entry) {
    call_->Keep(entries.emplace_back(std::move(entry)).consumer);
    return entries.size() != count;
  };
  WalkPending(filter, keep, direction);
  return entries;
}

}  // namespace lamppost::kv::redis
