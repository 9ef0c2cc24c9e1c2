// The commands on lists. LEFT is the end at which a forward walk begins.

#include <algorithm>
#include <limits>
#include <utility>
#include <vector>

#include "services/kv/redis/commands/collection_command.h"

namespace lamppost::kv::redis {
namespace {

using Element = Collection::Element;

constexpr Value::Kind kList = Value::Kind::kList;
constexpr Direction kLeft = Direction::kForward;
constexpr Direction kRight = Direction::kBackward;

void PushAt(const Call& call, Collection* list, Direction end, Value value) {
  ListNames* const names = call.transaction.list_names();
  list->Put(end == kLeft ? names->First() : names->Last(), std::move(value));
}

template <Direction kEnd, bool kOnlyIfPresent>
void Push(const Call& call, Collection* list) {
  if (kOnlyIfPresent && !list->Exists()) return call.reply.Integer(0);
  for (size_t i = 2; i < call.request.size(); ++i) PushAt(call, list, kEnd, ValueOf(call.request[i]));
  ReplySize(call, list);
}

// Removes up to `count` elements at one end. `visit` sees each of them before.
void RemoveAt(const Call& call, Collection* list, Direction end, uint64_t count,
              absl::FunctionRef<void(const Element&)> visit) {
  std::vector<std::string> names;
  WalkRanks(*list, end, {0, count}, [&](const Element& element) {
    visit(element);
    call.Keep(names.emplace_back(element.name()));
    return true;
  });
  for (const std::string& name : names) list->Remove(name);
}

void PopAt(const Call& call, Collection* list, Direction end, uint64_t count) {
  RemoveAt(call, list, end, count, [&](const Element& element) { call.reply.Bulk(element.value().bytes); });
}

template <Direction kEnd>
void Pop(const Call& call) {
  if (call.request.size() > 3) return call.reply.Error(WrongArity(kEnd == kLeft ? "lpop" : "rpop"));
  const bool has_count = call.request.size() == 3;
  const std::optional<uint64_t> count = has_count ? ParseAtLeast(call, 2, 0, kNotPositive) : 1;
  if (!count) return;
  Collection* const list = Open(call, 1, kList);
  if (list == nullptr) return;
  if (!list->Exists()) return has_count ? call.reply.NullArray() : call.reply.Null();
  if (has_count) call.reply.Array(std::min(*count, list->size()));
  PopAt(call, list, kEnd, *count);
}

template <Direction kEnd>
void BlockingPop(const Call& call) {
  const std::optional<uint64_t> timeout_ms = ParseTimeout(call, call.request.size() - 1);
  if (!timeout_ms) return;
  const std::optional<Source> source = FindSource(call, kList, {1, call.request.size() - 2}, timeout_ms);
  if (!source) return;
  call.reply.Array(2);
  call.reply.Bulk(call.request[source->key_index]);
  PopAt(call, source->collection, kEnd, 1);
}

template <bool kBlocks>
void LMPop(const Call& call) {
  const std::optional<MultiPop> pop = BeginMultiPop(call, kList, kBlocks);
  if (!pop) return;
  call.reply.Array(2);
  call.reply.Bulk(call.request[pop->source.key_index]);
  call.reply.Array(pop->count);
  PopAt(call, pop->source.collection, pop->direction, pop->count);
}

// Pushes before it pops, so that rotating a single element keeps the key and its expiry.
void Move(const Call& call, Direction from_end, Direction to_end, bool blocks) {
  const std::optional<uint64_t> timeout_ms =
      blocks ? ParseTimeout(call, call.request.size() - 1) : std::nullopt;
  if (blocks && !timeout_ms) return;
  if ((!blocks || call.block == nullptr) && !call.transaction.KindOf(call.Key(1))) return call.reply.Null();
  const std::optional<Source> from = FindSource(call, kList, {1, 1}, timeout_ms);
  if (!from) return;
  Collection* const to = Open(call, 2, kList);
  if (to == nullptr) return;
  std::string name;
  Value value;
  WalkRanks(*from->collection, from_end, {0, 1}, [&](const Element& element) {
    name = std::string(element.name());
    value = element.value();
    return true;
  });
  call.reply.Bulk(value.bytes);
  PushAt(call, to, to_end, std::move(value));
  from->collection->Remove(name);
}

template <bool kBlocks>
void LMove(const Call& call) {
  for (const size_t index : {3, 4}) {
    if (!call.Is(index, "left") && !call.Is(index, "right")) return call.reply.Error(kSyntaxError);
  }
  Move(call, call.Is(3, "left") ? kLeft : kRight, call.Is(4, "left") ? kLeft : kRight, kBlocks);
}

// Calls `visit` for the element at an index; a negative one counts from the end. Returns false if there is
// none.
bool VisitIndex(const Collection& list, int64_t index, absl::FunctionRef<void(const Element&)> visit) {
  const auto rank = static_cast<uint64_t>(index < 0 ? -(index + 1) : index);
  WalkRanks(list, index < 0 ? kRight : kLeft, {rank, 1}, [&](const Element& element) {
    visit(element);
    return true;
  });
  return rank < list.size();
}

void LIndex(const Call& call, Collection* list) {
  const std::optional<int64_t> index = list->Exists() ? call.Integer(2) : 0;
  if (index && !VisitIndex(*list, *index, [&](const Element& each) { call.reply.Bulk(each.value().bytes); }))
    call.reply.Null();
}

void LSet(const Call& call, Collection* list) {
  if (!list->Exists()) return call.reply.Error("ERR no such key");
  const std::optional<int64_t> index = call.Integer(2);
  if (!index) return;
  std::string name;
  if (!VisitIndex(*list, *index, [&](const Element& element) { name = std::string(element.name()); }))
    return call.reply.Error("ERR index out of range");
  list->Put(name, ValueOf(call.request[3]));
  call.reply.Ok();
}

// Turns a function on the ranks between the second and the third argument into a command.
template <void kRun(const Call&, Collection*, Ranks)>
void OnRanks(const Call& call) {
  const std::optional<int64_t> start = call.Integer(2);
  if (!start) return;
  const std::optional<int64_t> stop = call.Integer(3);
  if (!stop) return;
  if (Collection* const list = Open(call, 1, kList))
    kRun(call, list, RanksBetween(*start, *stop, list->size()));
}

void LRange(const Call& call, Collection* list, Ranks ranks) {
  call.reply.Array(ranks.count);
  WalkRanks(*list, kLeft, ranks, [&](const Element& element) {
    call.reply.Bulk(element.value().bytes);
    return !call.reply.IsTooLarge();
  });
}

void LTrim(const Call& call, Collection* list, Ranks kept) {
  RemoveAt(call, list, kRight, list->size() - kept.first - kept.count, [](const Element&) {});
  RemoveAt(call, list, kLeft, kept.first, [](const Element&) {});
  if (list->Exists()) call.transaction.Touch(call.Key(1));  // As in Redis, even if nothing was removed.
  call.reply.Ok();
}

void LRem(const Call& call) {
  const std::optional<int64_t> count = call.Integer(2);
  if (!count) return;
  Collection* const list = Open(call, 1, kList);
  if (list == nullptr) return;
  const int64_t limit = *count < 0 ? *count : -*count;  // Negative, because that cannot overflow.
  std::vector<std::string> names;
  list->Walk(Order::kNatural, {}, *count < 0 ? kRight : kLeft, [&](const Element& element) {
    if (element.value().bytes == call.request[3]) call.Keep(names.emplace_back(element.name()));
    return limit == 0 || -std::ssize(names) > limit;
  });
  for (const std::string& name : names) list->Remove(name);
  call.reply.Integer(std::ssize(names));
}

void LInsert(const Call& call) {
  const bool is_after = call.Is(2, "after");
  if (!is_after && !call.Is(2, "before")) return call.reply.Error(kSyntaxError);
  Collection* const list = Open(call, 1, kList);
  if (list == nullptr) return;
  if (!list->Exists()) return call.reply.Integer(0);
  bool has_pivot = false;
  std::string previous;  // The neighbours of the new element; empty at the ends of the list.
  std::string next;
  list->Walk([&](const Element& element) {
    const bool is_behind_pivot = has_pivot;
    has_pivot = has_pivot || element.value().bytes == call.request[3];
    (is_behind_pivot || (has_pivot && !is_after) ? next : previous) = std::string(element.name());
    return next.empty();
  });
  if (!has_pivot) return call.reply.Integer(-1);
  Value value = ValueOf(call.request[4]);
  if (previous.empty() || next.empty()) {
    PushAt(call, list, previous.empty() ? kLeft : kRight, std::move(value));
  } else {
    list->Put(call.transaction.list_names()->Between(previous, next), std::move(value));
  }
  ReplySize(call, list);
}

struct PositionOptions {
  int64_t rank = 1;
  std::optional<uint64_t> count;  // For these two, 0 is no limit.
  uint64_t visits_max = 0;
};

// Replies with an error if the options are invalid.
std::optional<PositionOptions> ParsePositionOptions(const Call& call) {
  constexpr int64_t kRankMax = std::numeric_limits<int64_t>::max();
  const auto fail = [&](absl::string_view error) {
    call.reply.Error(error);
    return std::nullopt;
  };
  PositionOptions options;
  for (size_t i = 3; i < call.request.size(); i += 2) {
    if (i + 1 == call.request.size()) return fail(kSyntaxError);
    if (call.Is(i, "rank")) {
      const std::optional<int64_t> rank = call.IntegerIn(i + 1, -kRankMax, kRankMax);
      if (!rank) return std::nullopt;
      if (*rank == 0) {
        return fail(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use "
            "negative "
            "to start from the end of the list");
      }
      options.rank = *rank;
    } else if (call.Is(i, "count")) {
      options.count = ParseAtLeast(call, i + 1, 0, "ERR COUNT can't be negative");
      if (!options.count) return std::nullopt;
    } else if (call.Is(i, "maxlen")) {
      const std::optional<uint64_t> visits_max = ParseAtLeast(call, i + 1, 0, "ERR MAXLEN can't be negative");
      if (!visits_max) return std::nullopt;
      options.visits_max = *visits_max;
    } else {
      return fail(kSyntaxError);
    }
  }
  return options;
}

void LPos(const Call& call) {
  const std::optional<PositionOptions> options = ParsePositionOptions(call);
  if (!options) return;
  const Collection* const list = Open(call, 1, kList);
  if (list == nullptr) return;
  std::vector<uint64_t> positions;
  int64_t matches = 0;
  uint64_t visits = 0;
  list->Walk(Order::kNatural, {}, options->rank < 0 ? kRight : kLeft, [&](const Element& element) {
    ++visits;
    if (element.value().bytes == call.request[2] && ++matches >= std::abs(options->rank))
      positions.push_back(options->rank < 0 ? list->size() - visits : visits - 1);
    return visits != options->visits_max &&
           (positions.empty() || positions.size() != options->count.value_or(1));
  });
  if (options->count) call.reply.Array(positions.size());
  if (!options->count && positions.empty()) call.reply.Null();
  for (const uint64_t position : positions) call.reply.Integer(static_cast<int64_t>(position));
}

}  // namespace

absl::Span<const Command> ListCommands() {
  using enum Command::Flags;
  constexpr int kPops = kReads | kWrites | kTakes;
  static constexpr Command kCommands[] = {
      {"lpush", -3, kWrites | kAdds, kOneKey, On<kList, Push<kLeft, false>>},
      {"rpush", -3, kWrites | kAdds, kOneKey, On<kList, Push<kRight, false>>},
      {"lpushx", -3, kWrites | kAdds, kOneKey, On<kList, Push<kLeft, true>>},
      {"rpushx", -3, kWrites | kAdds, kOneKey, On<kList, Push<kRight, true>>},
      {"linsert", 5, kWrites | kAdds, kOneKey, LInsert},
      {"lset", 4, kWrites | kAdds, kOneKey, On<kList, LSet>},
      {"lrem", 4, kWrites, kOneKey, LRem},
      {"ltrim", 4, kWrites, kOneKey, OnRanks<LTrim>},
      {"llen", 2, kReads, kOneKey, On<kList, ReplySize>},
      {"lindex", 3, kReads, kOneKey, On<kList, LIndex>},
      {"lrange", 4, kReads, kOneKey, OnRanks<LRange>},
      {"lpos", -3, kReads, kOneKey, LPos},
      {"lpop", -2, kPops, kOneKey, Pop<kLeft>},
      {"rpop", -2, kPops, kOneKey, Pop<kRight>},
      {"lmpop", -4, kPops | kMovableKeys, {}, LMPop<false>},
      {"lmove", 5, kPops | kAdds, kTwoKeys, LMove<false>},
      {"rpoplpush", 3, kPops | kAdds, kTwoKeys, [](const Call& call) { Move(call, kRight, kLeft, false); }},
      {"blpop", -3, kPops | kBlocks, kKeysBeforeTimeout, BlockingPop<kLeft>},
      {"brpop", -3, kPops | kBlocks, kKeysBeforeTimeout, BlockingPop<kRight>},
      {"blmpop", -5, kPops | kBlocks | kMovableKeys, {}, LMPop<true>},
      {"blmove", 6, kPops | kBlocks | kAdds, kTwoKeys, LMove<true>},
      {"brpoplpush", 4, kPops | kBlocks | kAdds, kTwoKeys,
       [](const Call& call) { Move(call, kRight, kLeft, true); }},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
