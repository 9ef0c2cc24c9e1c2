#include "services/kv/core/value/increments.h"

#include <algorithm>
#include <limits>
#include <tuple>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::kv {
namespace {

constexpr int64_t kIntegerMin = std::numeric_limits<int64_t>::min();
constexpr int64_t kIntegerMax = std::numeric_limits<int64_t>::max();

// Whether `side` has replaced or folded this part of the other version: `side` had seen the part's first
// increment, but has no part of that origin, or only a part that began later.
bool HasRemoved(VersionedIncrements side, const Origin& origin, const Increments::Part& part) {
  const auto own = side.state.parts.find(origin);
  const bool lacks_part = own == side.state.parts.end() || own->second.first > part.first;
  return lacks_part && side.version.Knew({part.first, origin});
}

// Whether `side` had seen the fold at `folded_at`, but has neither that fold nor a later one. If so, the
// counter of `side` was reset after that fold.
bool HasRemovedFold(VersionedIncrements side, const Timestamp& folded_at) {
  return side.state.folded_at < folded_at && side.version.Knew(folded_at);
}

}  // namespace

absl::int128 Increments::Sum() const {
  absl::int128 sum = start.value_or(0);
  for (const auto& [origin, part] : parts) sum = Plus(sum, part.sum);
  for (const auto& [node_id, folded_sum] : folded) sum = Plus(sum, folded_sum);
  return sum;
}

void Increments::Add(const Timestamp& timestamp, int64_t delta, IsFinished is_finished) {
  for (auto it = parts.begin(); it != parts.end();) {
    const auto& [origin, part] = *it;
    if (!is_finished({part.last, origin})) {
      ++it;
      continue;
    }
    absl::int128& sum = folded.try_emplace(origin.node_id, 0).first->second;
    sum = Plus(sum, part.sum);
    folded_at = timestamp;
    it = parts.erase(it);
  }
  Part& own = parts.try_emplace(timestamp.origin, Part{timestamp.counter}).first->second;
  own.last = timestamp.counter;
  own.sum = Plus(own.sum, delta);
}

std::optional<int64_t> IntegerOf(const Value& value) {
  constexpr size_t kDigitsMax = 20;
  int64_t number = 0;
  const bool is_integer = value.kind == Value::Kind::kText && value.bytes.size() <= kDigitsMax &&
                          absl::SimpleAtoi(value.bytes, &number) && absl::StrCat(number) == value.bytes;
  return is_integer ? std::make_optional(number) : std::nullopt;
}

std::string ToDecimal(absl::int128 number) {
  return absl::StrFormat("%d", number);
}

absl::int128 Plus(absl::int128 a, absl::int128 b) {
  return absl::int128(absl::uint128(a) + absl::uint128(b));
}

int64_t ClampTo64Bits(absl::int128 number) {
  return static_cast<int64_t>(std::clamp<absl::int128>(number, kIntegerMin, kIntegerMax));
}

// Zigzag encoding keeps small negative numbers short.
void PutSum(absl::int128 sum, std::string* out) {
  const absl::uint128 doubled = absl::uint128(sum) << 1;
  const absl::uint128 zigzag = sum < 0 ? ~doubled : doubled;
  PutVarint(absl::Uint128Low64(zigzag), out);
  PutVarint(absl::Uint128High64(zigzag), out);
}

absl::int128 GetSum(Decoder* decoder) {
  const uint64_t low = decoder->Varint();
  const absl::uint128 half = absl::MakeUint128(decoder->Varint(), low) >> 1;
  return absl::int128(low % 2 == 0 ? half : ~half);
}

absl::Status CheckIncrement(const std::string& place, const Value* value, const Increments& state,
                            int64_t delta) {
  if (value != nullptr && IsCollection(value->kind)) return WrongType(place, value->kind, "an integer");
  if (value != nullptr && !state.start && !state.Any()) {
    // Quote the value only if it looks like a number, because the caller may not have permission to read it.
    const std::string& bytes = value->bytes;
    const bool is_shown = bytes.size() <= 24 && bytes.find_first_not_of("+-0123456789. \r\n") == bytes.npos;
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kValueNotInteger,
        absl::StrCat("cannot increment ", place, ": its value ",
                     is_shown ? "'" + Printable(bytes) + "' " : "",
                     "is not the text of a 64-bit integer, such as 10 or -3; put an integer, or delete it"));
  }
  const absl::int128 sum = Plus(state.Sum(), delta);
  // Concurrent increments can leave the sum outside the range. A delta towards the range is then allowed.
  const bool overflows = (delta > 0 && sum > kIntegerMax) || (delta < 0 && sum < kIntegerMin);
  if (!overflows) return absl::OkStatus();
  return MakeError(absl::StatusCode::kOutOfRange, reasons::kCounterOverflow,
                   absl::StrCat("cannot add ", delta, " to ", place, ": the result ", ToDecimal(sum), " is ",
                                delta > 0 ? "above " : "below ", delta > 0 ? kIntegerMax : kIntegerMin,
                                "; put a new value to start again"));
}

// The loop handles each side, `one`, in turn. What happens to the folded sums of `one`:
//
// | the other side                       | the folded sums of `one`                   |
// | has a later fold                     | are dropped; the other's sums include them |
// | had seen this fold, and removed it   | are dropped                                |
// | has the same fold, or no folded sums | are kept                                   |
// | has an earlier fold                  | are kept, and the other's fold is undone   |
//
// What happens to each part of `one`:
//
// | the other side                          | the part of `one`                             |
// | had not seen the part                   | is kept                                       |
// | has the part, too                       | is kept if it has the later last increment    |
// | has removed it by a fold that is undone | is kept, because no folded sum counts it now  |
// | has removed it otherwise                | is dropped                                    |
//
// Undoing the earlier of two concurrent folds loses nothing:
// 1. Before the earlier fold, every member confirmed that it had the folded increments.
// 2. The writer of the later fold confirmed before it folded. Otherwise its fold would have happened before
//    the earlier fold, and would have the lower timestamp.
// 3. So the version with the later fold has these increments, in its parts or in its own folded sums.
Increments JoinIncrements(VersionedIncrements a, VersionedIncrements b) {
  Increments joined;
  joined.start = std::max(a.state.start, b.state.start);
  for (const auto& [one, other] : {std::tie(a, b), std::tie(b, a)}) {
    const bool keeps_fold =
        other.state.folded_at <= one.state.folded_at && !HasRemovedFold(other, one.state.folded_at);
    if (keeps_fold) {
      joined.folded = one.state.folded;
      joined.folded_at = one.state.folded_at;
    }
    const bool undoes_other_fold =
        keeps_fold && !other.state.folded.empty() && other.state.folded_at != one.state.folded_at;
    for (const auto& [origin, part] : one.state.parts) {
      if (HasRemoved(other, origin, part) && !undoes_other_fold) continue;
      Increments::Part& kept = joined.parts[origin];
      if (kept.last < part.last) kept = part;
    }
  }
  return joined;
}

}  // namespace lamppost::kv
