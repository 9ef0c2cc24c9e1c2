#include "services/kv/core/counter.h"

#include <algorithm>
#include <limits>
#include <tuple>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/common/error.h"
#include "services/common/text.h"
#include "services/storage/storage.h"

namespace lamppost::kv {
namespace {

constexpr int64_t kIntegerMin = std::numeric_limits<int64_t>::min();
constexpr int64_t kIntegerMax = std::numeric_limits<int64_t>::max();
// Flags of an encoded state.
constexpr uint8_t kHasExpired = 0x01;
constexpr uint8_t kHasStart = 0x02;

// Wraps around, so that a forged part cannot cause undefined behaviour. Real parts would need 2^64
// increments.
absl::int128 Plus(absl::int128 a, absl::int128 b) {
  return absl::int128(absl::uint128(a) + absl::uint128(b));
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

void PutTimestampOrNone(const Timestamp& timestamp, std::string* out) {
  PutVarint(timestamp.counter, out);
  if (timestamp.counter != 0) PutOrigin(timestamp.origin, out);
}

// Returns nothing if the bytes are invalid, or name a write after the version.
std::optional<CounterState> DecodeCounterState(const Version& version) {
  Decoder decoder(version.counter_state);
  bool is_valid = true;
  const auto get_timestamp = [&] {
    Timestamp timestamp{decoder.Varint(), {}};
    if (timestamp.counter == 0) return timestamp;
    timestamp.origin = decoder.GetOrigin();
    is_valid &= timestamp.counter <= version.timestamp.counter && CheckNodeId(timestamp.origin.node_id).ok();
    return timestamp;
  };
  CounterState state;
  const uint8_t flags = decoder.Byte();
  state.has_expired = (flags & kHasExpired) != 0;
  if (flags & kHasStart) state.start = static_cast<int64_t>(decoder.BigEndian64());
  state.base = get_timestamp();
  state.expiry_set_by = get_timestamp();
  state.folded_at = get_timestamp();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Timestamp last = get_timestamp();
    const CounterState::Part part{decoder.Varint(), last.counter, GetSum(&decoder)};
    is_valid &= part.first != 0 && part.first <= part.last;
    state.parts.emplace(std::move(last.origin), part);
  }
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    const std::string node_id = decoder.String();
    is_valid &= CheckNodeId(node_id).ok();
    state.folded[node_id] = GetSum(&decoder);
  }
  if (!is_valid || !decoder.Done() || (flags & ~(kHasExpired | kHasStart)) != 0) return std::nullopt;
  return state;
}

// One of two concurrent versions.
struct Sibling {
  explicit Sibling(const Version& of) : version(of), state(CounterStateOf(of)) {}

  std::tuple<const Timestamp&, const bool&> Rank() const { return std::tie(state.base, state.has_expired); }
  // Whether the version accounts for the write: it contains it, or has replaced or folded it.
  bool Knew(const Timestamp& write) const {
    return write.counter != 0 &&
           (write == version.timestamp || version.causal_context.Includes(version.timestamp.counter, write));
  }
  // Whether the version has replaced or folded a part of the other one.
  bool HasRemoved(const Origin& origin, const CounterState::Part& part) const {
    const auto own = state.parts.find(origin);
    return (own == state.parts.end() || own->second.first > part.first) && Knew({part.first, origin});
  }
  bool HasRemovedFoldOf(const Sibling& other) const {
    return state.folded_at < other.state.folded_at && Knew(other.state.folded_at);
  }
  bool BaseHasValue() const { return state.start || (!state.HasIncrements() && version.value); }

  const Version& version;
  const CounterState state;
};

// Whether the increments of `lower` began after the base of `higher`, although its own base is lower. This
// happens if its node had already collected the tombstone, so that the key had no version there. It also
// happens if both nodes have noticed an expiry, but derived different bases from it.
bool BeganAfter(const Sibling& lower, const Sibling& higher) {
  const CounterState& state = lower.state;
  if (lower.BaseHasValue() || !state.HasIncrements()) return false;
  if (higher.BaseHasValue()) return lower.Knew(higher.state.base);
  const bool has_older_increments =
      !state.folded.empty() || state.expiry_set_by == higher.state.base ||
      std::any_of(state.parts.begin(), state.parts.end(),
                  [&](const auto& entry) { return higher.HasRemoved(entry.first, entry.second); });
  return !has_older_increments &&
         (lower.Knew(higher.state.base) || (state.has_expired && higher.state.has_expired));
}

// Whether replacing `loser` removes a write that `winner` did not know. Increments that expire together with
// their counter are no loss.
bool LosesWrites(const Sibling& winner, const Sibling& loser) {
  const CounterState& state = loser.state;
  if (winner.state.has_expired && winner.state.base == state.expiry_set_by) return false;
  const auto is_unknown = [&](const Timestamp& write) { return write.counter != 0 && !winner.Knew(write); };
  return (!state.has_expired && is_unknown(state.base)) ||
         std::any_of(state.parts.begin(), state.parts.end(), [&](const auto& entry) {
           return is_unknown({entry.second.last, entry.first});
         });
}

// Joins the increments of two versions with the same base.
//
// Of two concurrent folds, the later one wins and the earlier one is undone. That loses nothing. The earlier
// fold needed an answer from every member that it has the folded increments. Such an answer precedes the
// later fold, which would otherwise have the lower timestamp. So the later version has these increments.
template <typename OnLoss>
CounterState JoinIncrements(const Sibling& higher, const Sibling& lower, OnLoss on_loss) {
  CounterState joined{higher.state.base, higher.state.has_expired, higher.state.start, {}, {}, {}, {}};
  joined.expiry_set_by = std::max(higher.state.expiry_set_by, lower.state.expiry_set_by);
  for (const auto& [one, other] : {std::tie(higher, lower), std::tie(lower, higher)}) {
    const bool keeps_fold = other.state.folded_at <= one.state.folded_at && !other.HasRemovedFoldOf(one);
    if (keeps_fold) {
      joined.folded = one.state.folded;
      joined.folded_at = one.state.folded_at;
    }
    const bool undoes_other_fold =
        keeps_fold && !other.state.folded.empty() && other.state.folded_at != one.state.folded_at;
    bool loses_writes = false;
    for (const auto& [origin, part] : one.state.parts) {
      if (other.HasRemoved(origin, part) && !undoes_other_fold) {
        loses_writes |= !other.Knew({part.last, origin});
      } else if (CounterState::Part& kept = joined.parts[origin]; kept.last < part.last) {
        kept = part;
      }
    }
    if (loses_writes) on_loss(other.version, one.version);
  }
  return joined;
}

}  // namespace

absl::int128 CounterState::Sum() const {
  absl::int128 sum = start.value_or(0);
  for (const auto& [origin, part] : parts) sum = Plus(sum, part.sum);
  for (const auto& [node_id, folded_sum] : folded) sum = Plus(sum, folded_sum);
  return sum;
}

int64_t CounterState::ClampedSum() const {
  return static_cast<int64_t>(std::clamp<absl::int128>(Sum(), kIntegerMin, kIntegerMax));
}

void CounterState::Add(const Timestamp& timestamp, int64_t delta, IsFinished is_finished) {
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

CounterState CounterState::Expired() const {
  CounterState expired;
  expired.base = std::max(base, expiry_set_by);
  expired.has_expired = true;
  return expired;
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

std::string EncodeCounterState(const CounterState& state) {
  std::string out(1,
                  static_cast<char>((state.has_expired ? kHasExpired : 0) | (state.start ? kHasStart : 0)));
  if (state.start) PutBigEndian64(static_cast<uint64_t>(*state.start), &out);
  PutTimestampOrNone(state.base, &out);
  PutTimestampOrNone(state.expiry_set_by, &out);
  PutTimestampOrNone(state.folded_at, &out);
  PutVarint(state.parts.size(), &out);
  for (const auto& [origin, part] : state.parts) {
    PutTimestampOrNone({part.last, origin}, &out);
    PutVarint(part.first, &out);
    PutSum(part.sum, &out);
  }
  PutVarint(state.folded.size(), &out);
  for (const auto& [node_id, sum] : state.folded) {
    PutString(node_id, &out);
    PutSum(sum, &out);
  }
  return out;
}

bool HasValidCounterState(const Version& version) {
  return version.counter_state.empty() || DecodeCounterState(version).has_value();
}

CounterState CounterStateOf(const Version& version) {
  if (!version.counter_state.empty()) {
    std::optional<CounterState> state = DecodeCounterState(version);
    LAMPPOST_CHECK(state.has_value(), "the state of a counter is checked when it is read or received");
    return *std::move(state);
  }
  CounterState state;
  state.base = version.timestamp;
  state.has_expired = version.lapsed;
  if (version.value) state.start = IntegerOf(*version.value);
  if (version.expires_unix_ms != 0) state.expiry_set_by = version.timestamp;
  return state;
}

bool IsMerge(const Version& version) {
  if (version.counter_state.empty() || version.lapsed) return false;
  const CounterState state = CounterStateOf(version);
  const auto own = state.parts.find(version.timestamp.origin);
  return own == state.parts.end() || own->second.last != version.timestamp.counter;
}

absl::Status CheckSessionOfIncrements(const Proposal& proposal, const VersionVector& version_vector) {
  const auto is_increment = [](const Operation& operation) { return operation.delta.has_value(); };
  if (MayServe(version_vector, proposal.session) ||
      std::none_of(proposal.operations.begin(), proposal.operations.end(), is_increment))
    return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, "SESSION_AHEAD",
      "cannot increment yet: this node is behind the session; retry, or use another node", 100);
}

absl::StatusOr<CounterState> PrepareIncrement(const std::string& key, const Version* current, int64_t delta,
                                              uint64_t now_unix_ms) {
  if (current == nullptr) return CounterState();
  CounterState state = CounterStateOf(*current);
  if (current->IsExpired(now_unix_ms)) return state.Expired();
  if (current->value && !state.start && !state.HasIncrements()) {
    // Shows only what looks like a number, because the caller may lack the right to read.
    const std::string& bytes = current->value->bytes;
    const bool is_shown = bytes.size() <= 24 && bytes.find_first_not_of("+-0123456789. \r\n") == bytes.npos;
    return MakeError(
        absl::StatusCode::kFailedPrecondition, "VALUE_NOT_INTEGER",
        absl::StrCat(
            "cannot increment ", key, ": its value ", is_shown ? "'" + Printable(bytes) + "' " : "",
            "is not the text of a 64-bit integer, such as 10 or -3; put an integer, or delete the key"));
  }
  const absl::int128 sum = Plus(state.Sum(), delta);
  if (delta > 0 ? sum <= kIntegerMax : delta == 0 || sum >= kIntegerMin) return state;
  return MakeError(absl::StatusCode::kOutOfRange, "COUNTER_OVERFLOW",
                   absl::StrCat("cannot add ", delta, " to ", key, ": the result ", ToDecimal(sum), " is ",
                                delta > 0 ? "above " : "below ", delta > 0 ? kIntegerMax : kIntegerMin,
                                "; put a new value to start again"));
}

std::optional<Operation> MergeCounters(
    const std::string& key, const Version& a, const Version& b,
    absl::FunctionRef<void(const Version& winner, const Version& loser)> on_loss) {
  const Sibling earlier(a.timestamp < b.timestamp ? a : b);
  const Sibling later(a.timestamp < b.timestamp ? b : a);
  const Sibling& higher = later.Rank() < earlier.Rank() ? earlier : later;
  const Sibling& lower = &higher == &later ? earlier : later;
  const bool began_after = lower.Rank() != higher.Rank() && BeganAfter(lower, higher);

  Operation merged{key};
  if (lower.Rank() == higher.Rank() || (began_after && !higher.BaseHasValue())) {
    const CounterState joined = JoinIncrements(higher, lower, on_loss);
    if (joined.HasIncrements() || joined.start) {
      merged.value = Value{Value::Kind::kText, absl::StrCat(joined.ClampedSum())};
    } else if (!higher.state.HasIncrements()) {
      merged.value = higher.version.value;
    }
    const Sibling& expiry = joined.expiry_set_by == higher.state.expiry_set_by ? higher : lower;
    if (merged.value) merged.expires_unix_ms = expiry.version.expires_unix_ms;
    merged.lapsed = !merged.value && higher.version.lapsed;
    merged.counter_state = EncodeCounterState(joined);
  } else {
    // If `lower` began after a base with a value, that value had been deleted.
    const Sibling& winner = began_after ? lower : higher;
    const Sibling& loser = began_after ? higher : lower;
    if (LosesWrites(winner, loser)) on_loss(winner.version, loser.version);
    merged.value = winner.version.value;
    merged.expires_unix_ms = winner.version.expires_unix_ms;
    merged.lapsed = winner.version.lapsed;
    merged.counter_state = EncodeCounterState(winner.state);
  }
  if (merged.counter_state == EncodeCounterState(later.state)) return std::nullopt;
  return merged;
}

}  // namespace lamppost::kv
