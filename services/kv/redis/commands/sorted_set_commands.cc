// The commands on sorted sets. MIN is the end at which a forward walk begins.

#include "services/kv/redis/commands/sorted_set_commands.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <map>
#include <tuple>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/value/element.h"
#include "services/kv/redis/commands/collection_command.h"

namespace lamppost::kv::redis {

std::optional<double> FindScore(const Collection& set, absl::string_view name) {
  if (set.kind() != kSortedSet)
    return set.Contains(StoredField(name)) ? std::make_optional(1.0) : std::nullopt;
  const std::optional<Value> value = set.Find(name);
  return value ? std::make_optional(ScoreOf(value->bytes)) : std::nullopt;
}

void PutScore(Collection* set, const std::string& name, double score) {
  set->Put(name, {Value::Kind::kText, ScoreText(score)});
}

void StoreMembers(const Call& call, size_t key_index, const std::vector<ScoredMember>& members) {
  const std::string key = call.Key(key_index);
  call.transaction.Delete(key);
  Collection* const set = call.transaction.Open(key, kSortedSet);
  for (const ScoredMember& member : members) PutScore(set, member.name, member.score);
  ReplySize(call, set);
}

namespace {

using Element = Collection::Element;

constexpr Direction kUp = Direction::kForward;
constexpr Direction kDown = Direction::kBackward;

using Members = std::vector<ScoredMember>;

enum class Layout { kNames, kFlat, kPairs };

Layout WithScores(const Call& call, bool has_scores) {
  if (!has_scores) return Layout::kNames;
  return call.reply.version() == Resp::k3 ? Layout::kPairs : Layout::kFlat;
}

void ReplyMembers(const Call& call, const Members& members, Layout layout) {
  call.reply.Array(members.size() * (layout == Layout::kFlat ? 2 : 1));
  for (const ScoredMember& member : members) {
    if (layout == Layout::kPairs) call.reply.Array(2);
    call.reply.Bulk(member.name);
    if (layout != Layout::kNames) call.reply.Double(member.score);
  }
}

// ZADD and ZINCRBY. Also writes a member whose score stays, so that it survives a concurrent removal.
template <bool kIsZIncrBy>
void ZAdd(const Call& call) {
  bool nx = false, xx = false, gt = false, lt = false, ch = false, incr = kIsZIncrBy;
  const std::pair<absl::string_view, bool*> options[] = {{"nx", &nx}, {"xx", &xx}, {"gt", &gt},
                                                         {"lt", &lt}, {"ch", &ch}, {"incr", &incr}};
  size_t first = 2;
  for (; first < call.request.size(); ++first) {
    const auto* option =
        std::ranges::find_if(options, [&](auto& each) { return call.Is(first, each.first); });
    if (option == std::end(options)) break;
    *option->second = true;
  }
  const size_t words = call.request.size() - first;
  if (words == 0 || words % 2 != 0) return call.reply.Error(kSyntaxError);
  if (nx && xx) return call.reply.Error("ERR XX and NX options at the same time are not compatible");
  if (nx + gt + lt > 1)
    return call.reply.Error("ERR GT, LT, and/or NX options at the same time are not compatible");
  if (incr && words > 2) return call.reply.Error("ERR INCR option supports a single increment-element pair");
  Members given;
  for (size_t i = first; i < call.request.size(); i += 2) {
    const std::optional<double> score = ParseReal<double>(call.request[i]);
    if (!score) return call.reply.Error(kNotAFloat);
    given.push_back({*score, call.request[i + 1]});
  }
  Collection* const set = Open(call, 1, kSortedSet);
  if (set == nullptr) return;
  int64_t count = 0;
  for (const auto& [number, name] : given) {
    const std::optional<double> old = FindScore(*set, name);
    if (old ? nx : xx) continue;
    const double score = incr ? old.value_or(0) + number : number;
    if (std::isnan(score)) return call.reply.Error("ERR resulting score is not a number (NaN)");
    if (old && ((gt && score <= *old) || (lt && score >= *old))) continue;
    // Infinite increments would not add up with concurrent ones.
    if (incr && std::isfinite(score)) {
      set->Increment(name, {.real = number}, ScoreText(score));
    } else {
      PutScore(set, name, score);
    }
    if (incr) return call.reply.Double(score);
    if (!old || (ch && score != *old)) ++count;
  }
  if (incr) return call.reply.Null();
  call.reply.Integer(count);
}

void ZRem(const Call& call, Collection* set) {
  int64_t removed = 0;
  for (size_t i = 2; i < call.request.size(); ++i) removed += set->Remove(call.request[i]) ? 1 : 0;
  call.reply.Integer(removed);
}

template <bool kIsArray>
void ZScore(const Call& call, Collection* set) {
  if (kIsArray) call.reply.Array(call.request.size() - 2);
  for (size_t i = 2; i < call.request.size(); ++i) {
    if (const std::optional<double> score = FindScore(*set, call.request[i])) {
      call.reply.Double(*score);
    } else {
      call.reply.Null();
    }
  }
}

// WITHSCORE is from Redis 7.2.
template <Direction kDirection>
void ZRank(const Call& call) {
  if (call.request.size() > 4) return call.reply.Error(WrongArity(kDirection == kUp ? "zrank" : "zrevrank"));
  const bool has_score = call.request.size() == 4;
  if (has_score && !call.Is(3, "withscore")) return call.reply.Error(kSyntaxError);
  const Collection* const set = Open(call, 1, kSortedSet);
  if (set == nullptr) return;
  const std::optional<double> score = FindScore(*set, call.request[2]);
  if (!score) return has_score ? call.reply.NullArray() : call.reply.Null();
  const uint64_t below = set->Count({"", ScoreKey(*score, call.request[2])});
  if (has_score) call.reply.Array(2);
  call.reply.Integer(static_cast<int64_t>(kDirection == kUp ? below : set->size() - 1 - below));
  if (has_score) call.reply.Double(*score);
}

enum class By { kRank, kScore, kName };

// Selects members.
struct MemberRange {
  By by = By::kRank;
  Direction direction = kUp;
  int64_t start = 0;  // By rank, as for RanksBetween.
  int64_t stop = -1;
  std::optional<KeyRange> keys = {};  // By score: order keys. By name: names. Unset: the range is empty.
  int64_t offset = 0;                 // These two are those of LIMIT.
  int64_t limit = -1;
};

// The gap between two keys at which a range begins or ends.
struct Bound {
  std::string next_key;
  bool is_after_all = false;
};

std::optional<Bound> ParseBound(By by, const std::string& text, bool is_max) {
  const bool is_open = absl::StartsWith(text, "(");
  const bool is_behind = is_open != is_max;
  if (by == By::kName) {
    if (text == "-" || text == "+") return Bound{"", text == "+"};
    if (!is_open && !absl::StartsWith(text, "[")) return std::nullopt;
    return Bound{is_behind ? text.substr(1) + '\0' : text.substr(1)};
  }
  char* end = nullptr;
  const double score = std::strtod(text.c_str() + (is_open ? 1 : 0), &end) + 0.0;  // The sum is never -0.
  if (*end != '\0' || std::isnan(score)) return std::nullopt;
  return Bound{is_behind ? ScoreEndKey(score) : ScoreKey(score)};
}

// Completes the range from two arguments. Returns false after a reply with an error.
bool ParseBounds(const Call& call, size_t index, MemberRange* range) {
  if (range->by == By::kRank) {
    const std::optional<int64_t> start = call.Integer(index);
    const std::optional<int64_t> stop = start ? call.Integer(index + 1) : std::nullopt;
    if (stop) std::tie(range->start, range->stop) = std::tie(*start, *stop);
    return stop.has_value();
  }
  const size_t min_offset = range->direction == kUp ? 0 : 1;
  const std::optional<Bound> min = ParseBound(range->by, call.request[index + min_offset], /*is_max=*/false);
  const std::optional<Bound> max =
      ParseBound(range->by, call.request[index + 1 - min_offset], /*is_max=*/true);
  if (!min || !max) {
    call.reply.Error(range->by == By::kScore ? "ERR min or max is not a float"
                                             : "ERR min or max not valid string range item");
    return false;
  }
  if (!min->is_after_all && (max->is_after_all || min->next_key < max->next_key))
    range->keys = {min->next_key, max->next_key};
  return true;
}

// The order keys that include all members of a range.
struct OrderKeys {
  KeyRange keys;
  bool has_others = false;  // Only for a range by name, if the scores differ.
};

// REQUIRES: the range has keys.
OrderKeys OrderKeysOf(const Collection& set, const MemberRange& range) {
  if (range.by == By::kScore) return {*range.keys};
  const auto first_score = [&](Direction direction) {
    double score = 0;
    set.Walk(Order::kByScore, {}, direction, [&](const Element& element) {
      score = element.score();
      return false;
    });
    return score;
  };
  const double lowest = first_score(kUp);
  const double highest = first_score(kDown);
  const auto& [start, end] = *range.keys;
  return {{ScoreKey(lowest, start), end.empty() ? "" : ScoreKey(highest, end)}, lowest != highest};
}

void WalkMembers(const Collection& set, const MemberRange& range,
                 absl::FunctionRef<void(const Element&)> visit) {
  if (range.by == By::kRank) {
    return WalkRanks(set, range.direction, RanksBetween(range.start, range.stop, set.size()),
                     [&](const Element& element) {
                       visit(element);
                       return true;
                     });
  }
  if (!range.keys || range.offset < 0 || range.limit == 0) return;
  const KeyRange& names = *range.keys;
  const OrderKeys order = OrderKeysOf(set, range);
  const int64_t skips = order.has_others ? 0 : range.offset;
  int64_t rank = skips - range.offset;
  const auto filter = [&](const Element& element) {
    const absl::string_view name = element.name();
    if (order.has_others && (name < names.start || (!names.end.empty() && name >= names.end))) return true;
    if (rank++ < 0) return true;
    visit(element);
    return rank != range.limit;
  };
  set.Walk(Order::kByScore, order.keys, range.direction, filter, skips);
}

Members ReadMembers(const Call& call, const Collection& set, const MemberRange& range) {
  Members members;
  WalkMembers(set, range, [&](const Element& element) {
    call.Keep(element.name());
    members.push_back({element.score(), std::string(element.name())});
  });
  return members;
}

Members TakeMembers(const Call& call, Collection* set, const MemberRange& range) {
  Members members = ReadMembers(call, *set, range);
  for (const ScoredMember& member : members) set->RemoveFound(member.name);
  return members;
}

// ZRANGE, ZRANGESTORE, and the older commands whose names say what the options BYSCORE, BYLEX and REV do.
void ReadRange(const Call& call, std::optional<By> by, std::optional<Direction> direction, bool stores) {
  const size_t key = stores ? 2 : 1;
  MemberRange range;
  bool has_scores = false;
  for (size_t i = key + 3; i < call.request.size(); ++i) {
    if (!stores && call.Is(i, "withscores")) {
      has_scores = true;
    } else if (call.Is(i, "limit") && i + 2 < call.request.size()) {
      for (int64_t* const field : {&range.offset, &range.limit}) {
        const std::optional<int64_t> number = call.Integer(++i);
        if (!number) return;
        *field = *number;
      }
    } else if (!direction && call.Is(i, "rev")) {
      direction = kDown;
    } else if (!by && (call.Is(i, "byscore") || call.Is(i, "bylex"))) {
      by = call.Is(i, "bylex") ? By::kName : By::kScore;
    } else {
      return call.reply.Error(kSyntaxError);
    }
  }
  range.by = by.value_or(By::kRank);
  range.direction = direction.value_or(kUp);
  if (range.by == By::kRank && range.limit != -1)
    return call.reply.Error(
        "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
  if (range.by == By::kName && has_scores)
    return call.reply.Error("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
  if (!ParseBounds(call, key + 1, &range)) return;
  const Collection* const set = Open(call, key, kSortedSet);
  if (set == nullptr) return;
  const Members members = ReadMembers(call, *set, range);
  if (stores) return StoreMembers(call, 1, members);
  ReplyMembers(call, members, WithScores(call, has_scores));
}

template <bool kStores>
void ZRange(const Call& call) {
  ReadRange(call, std::nullopt, std::nullopt, kStores);
}

template <By kBy, Direction kDirection>
void ZRangeBy(const Call& call) {
  ReadRange(call, kBy, kDirection, /*stores=*/false);
}

template <By kBy, bool kRemoves>
void ZCount(const Call& call) {
  MemberRange range = {kBy};
  if (!ParseBounds(call, 2, &range)) return;
  Collection* const set = Open(call, 1, kSortedSet);
  if (set == nullptr) return;
  if (kRemoves) return call.reply.Integer(std::ssize(TakeMembers(call, set, range)));
  if (!range.keys) return call.reply.Integer(0);
  if (const OrderKeys order = OrderKeysOf(*set, range); !order.has_others)
    return call.reply.Integer(static_cast<int64_t>(set->Count(order.keys)));
  int64_t count = 0;
  WalkMembers(*set, range, [&](const Element&) { ++count; });
  call.reply.Integer(count);
}

Members PopMembers(const Call& call, Collection* set, Direction direction, uint64_t count) {
  if (count == 0) return {};
  return TakeMembers(call, set, {.direction = direction, .stop = static_cast<int64_t>(count - 1)});
}

template <Direction kDirection>
void ZPop(const Call& call) {
  if (call.request.size() > 3) return call.reply.Error(kSyntaxError);
  const bool has_count = call.request.size() == 3;
  const std::optional<uint64_t> count = has_count ? ParseAtLeast(call, 2, 0, kNotPositive) : 1;
  if (!count) return;
  Collection* const set = Open(call, 1, kSortedSet);
  if (set == nullptr) return;
  ReplyMembers(call, PopMembers(call, set, kDirection, *count),
               has_count ? WithScores(call, true) : Layout::kFlat);
}

template <Direction kDirection>
void BZPop(const Call& call) {
  const std::optional<uint64_t> timeout_ms = ParseTimeout(call, call.request.size() - 1);
  if (!timeout_ms) return;
  const std::optional<Source> source = FindSource(call, kSortedSet, {1, call.request.size() - 2}, timeout_ms);
  if (!source) return;
  for (const ScoredMember& member : PopMembers(call, source->collection, kDirection, 1)) {
    call.reply.Array(3);
    call.reply.Bulk(call.request[source->key_index]);
    call.reply.Bulk(member.name);
    call.reply.Double(member.score);
  }
}

template <bool kBlocks>
void ZMPop(const Call& call) {
  const std::optional<MultiPop> pop = BeginMultiPop(call, kSortedSet, kBlocks);
  if (!pop) return;
  call.reply.Array(2);
  call.reply.Bulk(call.request[pop->source.key_index]);
  ReplyMembers(call, PopMembers(call, pop->source.collection, pop->direction, pop->count), Layout::kPairs);
}

enum class Result { kMembers, kStored, kSize };

// A union, intersection or difference of sets and sorted sets.
struct Combination {
  enum class Aggregate { kSum, kMin, kMax };
  struct Input {
    const Collection* set;
    double weight = 1;
  };

  Algebra algebra;
  std::vector<Input> inputs = {};
  Aggregate aggregate = Aggregate::kSum;
  bool has_scores = false;
  uint64_t limit = 0;  // 0: none.
};

double ZeroIfNan(double score) {
  return std::isnan(score) ? 0 : score;
}

double Aggregated(Combination::Aggregate aggregate, double a, double b) {
  if (aggregate == Combination::Aggregate::kSum) return ZeroIfNan(a + b);
  return aggregate == Combination::Aggregate::kMin ? std::min(a, b) : std::max(a, b);
}

// Reads the arguments from the number of keys on. Returns nothing after a reply with an error.
std::optional<Combination> ParseCombination(const Call& call, Algebra algebra, Result result) {
  const auto fail = [&](absl::string_view error) {
    call.reply.Error(error);
    return std::nullopt;
  };
  size_t i = result == Result::kStored ? 2 : 1;
  const auto has_words = [&](size_t count) { return count <= call.request.size() - i; };
  const std::optional<int64_t> keys = call.Integer(i++);
  if (!keys) return std::nullopt;
  if (*keys < 1) {
    return fail(absl::StrCat("ERR at least 1 input key is needed for '",
                             absl::AsciiStrToLower(call.request[0]), "' command"));
  }
  if (!has_words(*keys)) return fail(kSyntaxError);
  Combination combination = {algebra};
  for (; std::ssize(combination.inputs) < *keys; ++i) {
    const bool is_set = call.transaction.KindOf(call.Key(i)) == Value::Kind::kSet;
    combination.inputs.push_back({Open(call, i, is_set ? Value::Kind::kSet : kSortedSet)});
    if (combination.inputs.back().set == nullptr) return std::nullopt;
  }
  const bool aggregates = algebra != Algebra::kDifference && result != Result::kSize;
  for (; has_words(1); ++i) {
    if (aggregates && call.Is(i, "weights") && has_words(*keys + 1)) {
      for (Combination::Input& input : combination.inputs) {
        const std::optional<double> weight = ParseReal<double>(call.request[++i]);
        if (!weight) return fail("ERR weight value is not a float");
        input.weight = *weight;
      }
    } else if (aggregates && call.Is(i, "aggregate") && has_words(2)) {
      using enum Combination::Aggregate;
      combination.aggregate = call.Is(++i, "min") ? kMin : call.Is(i, "max") ? kMax : kSum;
      if (combination.aggregate == kSum && !call.Is(i, "sum")) return fail(kSyntaxError);
    } else if (result == Result::kMembers && call.Is(i, "withscores")) {
      combination.has_scores = true;
    } else if (result == Result::kSize && call.Is(i, "limit") && has_words(2)) {
      const std::optional<uint64_t> limit = ParseAtLeast(call, ++i, 0, "ERR LIMIT can't be negative");
      if (!limit) return std::nullopt;
      combination.limit = *limit;
    } else {
      return fail(kSyntaxError);
    }
  }
  return combination;
}

// Returns the members in their order. A union walks all inputs. The others walk one, and look into the rest.
// As in Redis, scores are added from the smallest input to the largest, which decides how sums are rounded.
Members CombineMembers(const Call& call, Combination combination) {
  auto& inputs = combination.inputs;
  if (combination.algebra != Algebra::kDifference)
    std::ranges::stable_sort(inputs, {}, [](const Combination::Input& input) { return input.set->size(); });
  const auto rest = combination.algebra == Algebra::kUnion ? inputs.end() : inputs.begin() + 1;
  std::map<std::string, double> scores;
  for (auto input = inputs.begin(); input != rest; ++input) {
    const bool is_set = input->set->kind() != kSortedSet;
    input->set->Walk([&](const Element& element) {
      std::string name = is_set ? ParseStoredField(element.name()) : std::string(element.name());
      double score = ZeroIfNan(input->weight * (is_set ? 1 : element.score()));
      for (auto other = rest; other != inputs.end(); ++other) {
        const std::optional<double> found = FindScore(*other->set, name);
        if (found.has_value() != (combination.algebra == Algebra::kIntersection)) return true;
        if (found) score = Aggregated(combination.aggregate, score, other->weight * *found);
      }
      const auto [it, is_new] = scores.try_emplace(std::move(name), score);
      if (is_new) call.Keep(it->first);
      if (!is_new) it->second = Aggregated(combination.aggregate, it->second, score);
      return scores.size() != combination.limit;
    });
  }
  Members members;
  for (const auto& [name, score] : scores) members.push_back({score, name});
  std::ranges::sort(members);
  return members;
}

template <Algebra kAlgebra, Result kResult>
void ZCombine(const Call& call) {
  const std::optional<Combination> combination = ParseCombination(call, kAlgebra, kResult);
  if (!combination) return;
  const Members members = CombineMembers(call, *combination);
  if (kResult == Result::kSize) return call.reply.Integer(std::ssize(members));
  if (kResult == Result::kStored) return StoreMembers(call, 1, members);
  ReplyMembers(call, members, WithScores(call, combination->has_scores));
}

}  // namespace

absl::Span<const Command> SortedSetCommands() {
  using enum Command::Flags;
  using enum Algebra;
  constexpr int kMoves = kReads | kWrites;
  constexpr int kPops = kMoves | kTakes;
  static constexpr Command kCommands[] = {
      {"zadd", -4, kWrites | kAdds, kOneKey, ZAdd<false>},
      {"zincrby", 4, kWrites | kAdds, kOneKey, ZAdd<true>},
      {"zrem", -3, kWrites, kOneKey, On<kSortedSet, ZRem>},
      {"zremrangebyrank", 4, kWrites, kOneKey, ZCount<By::kRank, true>},
      {"zremrangebyscore", 4, kWrites, kOneKey, ZCount<By::kScore, true>},
      {"zremrangebylex", 4, kWrites, kOneKey, ZCount<By::kName, true>},
      {"zcard", 2, kReads, kOneKey, On<kSortedSet, ReplySize>},
      {"zcount", 4, kReads, kOneKey, ZCount<By::kScore, false>},
      {"zlexcount", 4, kReads, kOneKey, ZCount<By::kName, false>},
      {"zscore", 3, kReads, kOneKey, On<kSortedSet, ZScore<false>>},
      {"zmscore", -3, kReads, kOneKey, On<kSortedSet, ZScore<true>>},
      {"zrank", -3, kReads, kOneKey, ZRank<kUp>},
      {"zrevrank", -3, kReads, kOneKey, ZRank<kDown>},
      {"zrange", -4, kReads, kOneKey, ZRange<false>},
      {"zrangestore", -5, kMoves | kAdds, kTwoKeys, ZRange<true>},
      {"zrevrange", -4, kReads, kOneKey, ZRangeBy<By::kRank, kDown>},
      {"zrangebyscore", -4, kReads, kOneKey, ZRangeBy<By::kScore, kUp>},
      {"zrevrangebyscore", -4, kReads, kOneKey, ZRangeBy<By::kScore, kDown>},
      {"zrangebylex", -4, kReads, kOneKey, ZRangeBy<By::kName, kUp>},
      {"zrevrangebylex", -4, kReads, kOneKey, ZRangeBy<By::kName, kDown>},
      {"zrandmember", -2, kReads, kOneKey, [](const Call& call) { RandomElements(call, kSortedSet); }},
      {"zscan", -3, kReads | kScans, kOneKey, [](const Call& call) { ScanElements(call, kSortedSet); }},
      {"zpopmin", -2, kPops, kOneKey, ZPop<kUp>},
      {"zpopmax", -2, kPops, kOneKey, ZPop<kDown>},
      {"zmpop", -4, kPops | kMovableKeys, {}, ZMPop<false>},
      {"bzpopmin", -3, kPops | kBlocks, kKeysBeforeTimeout, BZPop<kUp>},
      {"bzpopmax", -3, kPops | kBlocks, kKeysBeforeTimeout, BZPop<kDown>},
      {"bzmpop", -5, kPops | kBlocks | kMovableKeys, {}, ZMPop<true>},
      {"zunion", -3, kReads | kMovableKeys, {}, ZCombine<kUnion, Result::kMembers>},
      {"zinter", -3, kReads | kMovableKeys, {}, ZCombine<kIntersection, Result::kMembers>},
      {"zdiff", -3, kReads | kMovableKeys, {}, ZCombine<kDifference, Result::kMembers>},
      {"zunionstore", -4, kMoves | kAdds | kMovableKeys, kOneKey, ZCombine<kUnion, Result::kStored>},
      {"zinterstore", -4, kMoves | kAdds | kMovableKeys, kOneKey, ZCombine<kIntersection, Result::kStored>},
      {"zdiffstore", -4, kMoves | kAdds | kMovableKeys, kOneKey, ZCombine<kDifference, Result::kStored>},
      {"zintercard", -3, kReads | kMovableKeys, {}, ZCombine<kIntersection, Result::kSize>},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
