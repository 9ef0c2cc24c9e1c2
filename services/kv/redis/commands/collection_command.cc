#include "services/kv/redis/commands/collection_command.h"

#include <algorithm>
#include <cerrno>
#include <cmath>
#include <cstdlib>
#include <limits>
#include <random>
#include <set>
#include <type_traits>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv::redis {
namespace {

using Kind = Value::Kind;
using Element = Collection::Element;

constexpr int64_t kIntegerMax = std::numeric_limits<int64_t>::max();
// See RandomName.
constexpr uint64_t kWindow = 16;

std::mt19937_64& Generator() {
  thread_local std::mt19937_64 generator(std::random_device{}());
  return generator;
}

// The element behind a random position is as likely as the gap before it is wide. Choosing among the next
// kWindow elements evens that out, and is exact for a collection that has no more. REQUIRES: it is not empty.
std::string RandomName(const Collection& collection) {
  uint64_t skips = RandomBelow(std::min(collection.size(), kWindow));
  std::optional<std::string> name;
  const auto visit = [&](const Element& element) {
    if (skips-- == 0) name = std::string(element.name());
    return !name;
  };
  if (collection.size() > kWindow)
    collection.Walk(Order::kNatural, {PositionKey(RandomBelow(kPositionsEnd)), ""}, Direction::kForward,
                    visit);
  if (!name) collection.Walk(visit);
  return name.value_or("");
}

// Whether reading all names costs less than `count` calls of RandomName.
bool IsMostOf(const Collection& collection, uint64_t count) {
  return count > 1 && count >= collection.size() / kWindow;
}

std::vector<std::string> AllNames(const Call& call, const Collection& collection) {
  std::vector<std::string> names;
  collection.Walk([&](const Element& element) {
    call.Keep(names.emplace_back(element.name()));
    return true;
  });
  return names;
}

// The members of a sorted set are stored as they are, because their bytes decide their order.
std::string ClientName(Kind kind, absl::string_view name) {
  return HasFields(kind) ? ParseStoredField(name) : std::string(name);
}

void ReplyElement(const Call& call, const Collection& collection, const std::string& name, bool with_value) {
  call.transaction.NoteProgress(1);
  if (with_value && call.reply.version() == Resp::k3) call.reply.Array(2);
  call.reply.Bulk(ClientName(collection.kind(), name));
  if (!with_value) return;
  const Value value = collection.Find(name).value_or(Value());
  if (collection.kind() == Kind::kSortedSet) return call.reply.Double(ScoreOf(value.bytes));
  call.reply.Bulk(value.bytes);
}

// A negative count allows repetitions.
void ReplyRandom(const Call& call, const Collection& collection, int64_t count, bool with_values) {
  const size_t parts = with_values && call.reply.version() == Resp::k2 ? 2 : 1;
  if (count >= 0 || collection.size() == 0) {
    const std::vector<std::string> names = RandomNames(call, collection, std::max<int64_t>(count, 0));
    call.reply.Array(parts * names.size());
    for (const std::string& name : names) ReplyElement(call, collection, name, with_values);
    return;
  }
  uint64_t left = -count;
  const std::vector<std::string> all =
      IsMostOf(collection, left) ? AllNames(call, collection) : std::vector<std::string>();
  call.reply.Array(parts * left);
  for (; left > 0 && call.transaction.status().ok() && !call.reply.IsTooLarge(); --left)
    ReplyElement(call, collection, all.empty() ? RandomName(collection) : all[RandomBelow(all.size())],
                 with_values);
}

// Whether Redis 7.0 with its default settings would keep these elements in one piece.
bool IsInOnePiece(const Collection& collection) {
  constexpr uint64_t kSortedSetSizeMax = 128;
  constexpr size_t kWordBytesMax = 64;
  const Kind kind = collection.kind();
  if (collection.size() > (kind == Kind::kSortedSet ? kSortedSetSizeMax : kSmallSizeMax)) return false;
  bool fits = true;
  collection.Walk([&](const Element& element) {
    const std::string name = ClientName(kind, element.name());
    fits = kind == Kind::kSet ? ParseInteger(name).has_value() : name.size() <= kWordBytesMax;
    if (fits && kind == Kind::kMap) fits = element.value().bytes.size() <= kWordBytesMax;
    return fits;
  });
  return fits;
}

}  // namespace

void SortSmall(Kind kind, NamedParts* elements) {
  const auto integer_of = [](const auto& element) { return ParseInteger(element.first); };
  const auto is_integer = [&](const auto& element) { return integer_of(element).has_value(); };
  if (kind == Kind::kSet && std::ranges::all_of(*elements, is_integer)) {
    std::ranges::sort(*elements, {}, integer_of);
  } else {
    std::ranges::sort(*elements);
  }
}

uint64_t RandomBelow(uint64_t end) {
  return std::uniform_int_distribution<uint64_t>(0, end - 1)(Generator());
}

Collection* Open(const Call& call, size_t key_index, Kind kind) {
  const std::string key = call.Key(key_index);
  return call.HasType(key, TypeOf(kind)) ? call.transaction.Open(key, kind) : nullptr;
}

void ReplySize(const Call& call, Collection* collection) {
  call.reply.Integer(static_cast<int64_t>(collection->size()));
}

std::optional<uint64_t> ParseAtLeast(const Call& call, size_t index, int64_t least, absl::string_view error) {
  const std::optional<int64_t> number = ParseInteger(call.request[index]);
  if (number && *number >= least) return *number;
  call.reply.Error(error);
  return std::nullopt;
}

template <typename Real>
std::optional<Real> ParseReal(const std::string& text) {
  constexpr size_t kBytesMax = 5 << 10;
  if (text.empty() || text.size() >= kBytesMax || absl::ascii_isspace(text[0])) return std::nullopt;
  char* end = nullptr;
  errno = 0;
  const auto number = static_cast<Real>(std::is_same_v<Real, double> ? std::strtod(text.c_str(), &end)
                                                                     : std::strtold(text.c_str(), &end));
  const bool is_out_of_range = errno == ERANGE && (std::isinf(number) || number == 0);
  if (end != text.c_str() + text.size() || is_out_of_range || std::isnan(number)) return std::nullopt;
  return number;
}
template std::optional<double> ParseReal(const std::string& text);
template std::optional<long double> ParseReal(const std::string& text);

std::string DecimalText(long double number) {
  std::string text = absl::StrFormat("%.17f", number);
  text.erase(text.find_last_not_of('0') + 1);
  if (text.back() == '.') text.pop_back();
  return text == "-0" ? "0" : text;
}

Ranks RanksBetween(int64_t start, int64_t stop, uint64_t size) {
  const auto end = static_cast<int64_t>(size);
  const int64_t first = start < 0 ? std::max<int64_t>(start + end, 0) : start;
  const int64_t last = stop < 0 ? stop + end : std::min(stop, end - 1);
  if (first > last) return {};
  return {static_cast<uint64_t>(first), static_cast<uint64_t>(last - first + 1)};
}

void WalkRanks(const Collection& collection, Direction direction, Ranks ranks, Collection::Visit visit) {
  if (ranks.count == 0) return;
  const auto visit_rank = [&](const Element& element) { return visit(element) && --ranks.count > 0; };
  collection.Walk(*RankedOrderOf(collection.kind()), {}, direction, visit_rank, ranks.first);
}

std::vector<std::string> RandomNames(const Call& call, const Collection& collection, uint64_t count) {
  count = std::min(count, collection.size());
  std::vector<std::string> names;
  if (IsMostOf(collection, count)) {
    uint64_t unvisited = collection.size();
    collection.Walk([&](const Element& element) {
      if (RandomBelow(unvisited--) < count - names.size()) call.Keep(names.emplace_back(element.name()));
      return names.size() < count;
    });
  } else {
    std::set<std::string> chosen;
    while (chosen.size() < count && call.transaction.status().ok())
      call.Keep(*chosen.insert(RandomName(collection)).first);
    names.assign(chosen.begin(), chosen.end());
  }
  std::shuffle(names.begin(), names.end(), Generator());
  return names;
}

void RandomElements(const Call& call, Kind kind) {
  const size_t words = call.request.size();
  if (kind == Kind::kSet && words > 3) return call.reply.Error(kSyntaxError);
  const std::optional<int64_t> count = words > 2 ? call.IntegerIn(2, -kIntegerMax, kIntegerMax) : 1;
  if (!count) return;
  if (words > 4 || (words == 4 && !call.Is(3, kind == Kind::kMap ? "withvalues" : "withscores")))
    return call.reply.Error(kSyntaxError);
  if (words == 4 && std::abs(*count) > kIntegerMax / 2) return call.reply.Error("ERR value is out of range");
  const Collection* const collection = Open(call, 1, kind);
  if (collection == nullptr) return;
  if (words > 2) return ReplyRandom(call, *collection, *count, /*with_values=*/words == 4);
  if (collection->size() == 0) return call.reply.Null();
  call.reply.Bulk(ClientName(kind, RandomName(*collection)));
}

// The cursor is a position (PositionOf), so a step does not end between two names with the same one. As in
// Redis, a collection in one piece comes in one step, whatever the COUNT. A scan that has begun goes on in
// steps, so that it repeats nothing when the collection shrinks.
void ScanElements(const Call& call, Kind kind) {
  constexpr size_t kStepBytesMax = size_t{1} << 20;
  const std::optional<uint64_t> cursor = ParseCursor(call, 2);
  if (!cursor) return;
  const Collection* const collection = Open(call, 1, kind);
  if (collection == nullptr) return;
  const std::optional<ScanOptions> options = collection->Exists() ? ParseScanOptions(call, 2) : ScanOptions();
  if (!options) return;
  const bool is_small = *cursor == 0 && IsInOnePiece(*collection);
  NameFilter filter(call, options->pattern);
  NamedParts matches;  // Names, and their part of the reply.
  size_t bytes = 0;
  size_t visits = 0;
  uint64_t position = 0;
  uint64_t next = 0;
  const auto visit = [&](const Element& element) {
    const uint64_t previous = std::exchange(position, PositionOf(element.name()));
    if (!is_small && (visits++ >= options->count || bytes > kStepBytesMax) && position != previous) {
      next = position;
      return false;
    }
    const std::string name = ClientName(kind, element.name());
    if (!filter.Matches(name)) return true;
    Reply writer(&matches.emplace_back(name, "").second, Resp::k2);
    writer.Bulk(name);
    if (kind == Kind::kMap) writer.Bulk(element.value().bytes);
    if (kind == Kind::kSortedSet) writer.Double(element.score());
    bytes += writer.bytes();
    call.Keep(matches.back().second);
    return true;
  };
  if (is_small && kind == Kind::kSortedSet) {
    collection->Walk(Order::kByScore, {}, Direction::kForward, visit);
  } else {
    collection->Walk(Order::kNatural, {PositionKey(*cursor), ""}, Direction::kForward, visit);
  }
  if (is_small && kind != Kind::kSortedSet) SortSmall(kind, &matches);
  std::string elements;
  for (const auto& [name, part] : matches) elements += part;
  call.reply.Array(2);
  call.reply.Bulk(absl::StrCat(next));
  call.reply.Array(matches.size() * (kind == Kind::kSet ? 1 : 2), elements);
}

std::optional<uint64_t> ParseTimeout(const Call& call, size_t index) {
  const auto fail = [&](absl::string_view error) {
    call.reply.Error(error);
    return std::nullopt;
  };
  const std::optional<long double> seconds = ParseReal<long double>(call.request[index]);
  if (!seconds) return fail("ERR timeout is not a float or out of range");
  const long double ms = std::ceil(*seconds * 1000);
  if (ms < 0) return fail("ERR timeout is negative");
  if (ms + call.transaction.now_unix_ms() > kIntegerMax) return fail("ERR timeout is out of range");
  return static_cast<uint64_t>(ms);
}

void BlockOn(const Call& call, Kind kind, KeyArguments keys, uint64_t timeout_ms) {
  if (call.block == nullptr) return call.reply.NullArray();
  call.block->kind = kind;
  call.block->timeout_ms = timeout_ms;
  for (size_t i = 0; i < keys.count; ++i) call.block->keys.push_back(call.Key(keys.first + i));
}

bool HasGrown(const Call& call, size_t key_index, Kind kind) {
  const std::string key = call.Key(key_index);
  return call.block->may_have_grown(key, kind) && call.transaction.KindOf(key) == kind;
}

std::optional<Source> FindSource(const Call& call, Kind kind, KeyArguments keys,
                                 std::optional<uint64_t> timeout_ms) {
  for (size_t i = keys.first; i < keys.first + keys.count; ++i) {
    if (call.IsRetry() && !HasGrown(call, i, kind)) continue;
    Collection* const collection = Open(call, i, kind);
    if (collection == nullptr) return std::nullopt;
    const bool may_yield = timeout_ms && call.block != nullptr;
    if (collection->size() > 0 && !(may_yield && call.block->must_yield(call.Key(i), kind)))
      return Source{i, collection};
  }
  if (timeout_ms) {
    BlockOn(call, kind, keys, *timeout_ms);
  } else {
    call.reply.NullArray();
  }
  return std::nullopt;
}

std::optional<MultiPop> BeginMultiPop(const Call& call, Kind kind, bool blocks) {
  const auto syntax_error = [&] {
    call.reply.Error(kSyntaxError);
    return std::nullopt;
  };
  const size_t first = blocks ? 3 : 2;
  const size_t words = call.request.size();
  const std::optional<uint64_t> keys =
      ParseAtLeast(call, first - 1, 1, "ERR numkeys should be greater than 0");
  if (!keys) return std::nullopt;
  if (*keys >= words - first) return syntax_error();
  const size_t end = first + *keys;
  const bool is_forward = call.Is(end, kind == Kind::kList ? "left" : "min");
  if (!is_forward && !call.Is(end, kind == Kind::kList ? "right" : "max")) return syntax_error();
  const bool has_count = end + 2 < words && call.Is(end + 1, "count");
  const std::optional<uint64_t> count =
      has_count ? ParseAtLeast(call, end + 2, 1, "ERR count should be greater than 0") : 1;
  if (!count) return std::nullopt;
  if (words != end + (has_count ? 3 : 1)) return syntax_error();
  const std::optional<uint64_t> timeout_ms = blocks ? ParseTimeout(call, 1) : std::nullopt;
  if (blocks && !timeout_ms) return std::nullopt;
  const std::optional<Source> source = FindSource(call, kind, {first, *keys}, timeout_ms);
  if (!source) return std::nullopt;
  return MultiPop{*source, is_forward ? Direction::kForward : Direction::kBackward,
                  std::min(*count, source->collection->size())};
}

}  // namespace lamppost::kv::redis
