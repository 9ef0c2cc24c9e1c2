#include "services/kv/core/value/element.h"

#include <xxhash.h>

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>
#include <tuple>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/base/casts.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/kv/core/value/increments.h"

namespace lamppost::kv {
namespace {

enum class Exponent { kNever, kIfShorter };

// Returns the shortest text that reads back as the same number. REQUIRES: it is not NaN.
std::string ShortestText(double number, Exponent exponent) {
#ifdef __cpp_lib_to_chars
  char digits[400];  // Enough for every double without an exponent.
  return {digits, exponent == Exponent::kNever
                      ? std::to_chars(digits, std::end(digits), number, std::chars_format::fixed).ptr
                      : std::to_chars(digits, std::end(digits), number).ptr};
#else  // The standard library of the browser playground has std::to_chars only for integers.
  const auto shortest = [number](const absl::FormatSpec<int, double>& format) {
    for (int precision = 0;; ++precision) {
      const std::string text = absl::StrFormat(format, precision, number);
      if (double read = 0; absl::SimpleAtod(text, &read) && read == number) return text;
    }
  };
  const std::string fixed = shortest("%.*f");
  const std::string scientific = shortest("%.*e");
  return exponent == Exponent::kNever || fixed.size() <= scientific.size() ? fixed : scientific;
#endif
}

// The first byte of an encoded ElementState. Encoded Amendments begin with a lower byte, which tells them
// apart.
constexpr uint8_t kElementWithoutValue = 0x10;  // Plus 1 if the value is text, or plus 2 if it is data.

constexpr size_t kListStepBytes = 21;  // Sign (1), counter (8), origin (8), ordinal (4).

std::string EncodeElementState(const ElementState& state) {
  const uint8_t kind = state.value ? static_cast<uint8_t>(state.value->kind) + 1 : 0;
  std::string out(1, static_cast<char>(kElementWithoutValue + kind));
  PutTimestampOrNone(state.put, &out);
  if (state.value) PutString(state.value->bytes, &out);
  PutVarint(state.runs.size(), &out);
  for (const auto& [origin, run] : state.runs) {
    PutTimestampOrNone({run.last, origin}, &out);
    PutVarint(run.first, &out);
    PutSum(run.sum.integer, &out);
    out.push_back(run.sum.real ? 1 : 0);
    if (run.sum.real) PutBigEndian64(absl::bit_cast<uint64_t>(*run.sum.real), &out);
  }
  return out;
}

std::optional<ElementState> DecodeElementState(const Version& version) {
  TimestampDecoder decoder(version.amendments, version.timestamp.counter);
  const int kind = decoder.Byte() - kElementWithoutValue;
  if (kind < 0 || kind > 2) return std::nullopt;
  ElementState state;
  state.put = decoder.GetTimestampOrNone();
  if (kind != 0) {
    state.value = Value{static_cast<Value::Kind>(kind - 1), decoder.String()};
    decoder.Require(state.put.counter != 0 && IsWellFormed(*state.value));
  }
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Timestamp last = decoder.GetTimestamp();
    ElementState::Run run{decoder.Varint(), last.counter, {GetSum(&decoder)}};
    const uint8_t is_real = decoder.Byte();
    if (is_real == 1) run.sum.real = absl::bit_cast<double>(decoder.BigEndian64());
    decoder.Require(is_real <= 1 && run.first != 0 && run.first <= run.last);
    state.runs.emplace(std::move(last.origin), run);
  }
  decoder.Require(version.IsTombstone() == (!state.value && state.runs.empty()));
  return decoder.IsValid() ? std::make_optional(std::move(state)) : std::nullopt;
}

// Removes the writes that are dead under the cutoff. Returns whether the state has changed.
bool DropEnded(const Cutoff& cutoff, ElementState* state) {
  const bool drops_value = state->value && !cutoff.IsLive(state->put);
  if (drops_value) state->value.reset();
  const auto has_ended = [&](const auto& run) { return !cutoff.IsLive({run.second.first, run.first}); };
  return std::erase_if(state->runs, has_ended) > 0 || drops_value;
}

std::optional<double> NumberOf(const Value& value) {
  double number = 0;
  const bool is_number = absl::SimpleAtod(value.bytes, &number) && !std::isnan(number);
  return is_number ? std::make_optional(number) : std::nullopt;
}

// If the put value is not a number, concurrent increments cannot be added to it, and reads ignore them.
bool HidesRuns(const ElementState& state) {
  return state.value && !NumberOf(*state.value);
}

// Returns the put value plus all increments. Adds them in the order of their origins, so that floating-point
// rounding is the same on all nodes. A sum that overflows is clamped.
std::optional<Value> ValueOf(const ElementState& state) {
  if (state.runs.empty() || HidesRuns(state)) return state.value;
  Delta sum;
  if (const std::optional<int64_t> start = state.value ? IntegerOf(*state.value) : 0) {
    sum.integer = *start;
  } else {
    sum.real = NumberOf(*state.value);
    if (std::isinf(sum.real.value_or(0))) return state.value;
  }
  for (const auto& [origin, run] : state.runs) sum.Add(run.sum);
  if (!sum.real) return Value{Value::Kind::kText, absl::StrCat(ClampTo64Bits(sum.integer))};
  constexpr double kRealMax = std::numeric_limits<double>::max();
  const double total = std::clamp(*sum.real + static_cast<double>(sum.integer), -kRealMax, kRealMax);
  return Value{Value::Kind::kText, ShortestText(std::isnan(total) ? 0 : total, Exponent::kNever)};
}

// Whether `version` had seen `write`, but `state` has neither that write nor a later put or removal. If so,
// the writer of `version` had removed the element, and garbage-collected the tombstone.
bool HasForgotten(const Version& version, const ElementState& state, const Timestamp& write) {
  return state.put < write && version.Knew(write);
}

}  // namespace

std::string EncodeElementKey(const ElementKey& element) {
  const char separator[] = {'\0', static_cast<char>(element.kind)};
  return absl::StrCat(kElementKeyPrefix, element.key, absl::string_view(separator, 2), element.name);
}

std::optional<ElementKey> ParseElementKey(absl::string_view stored_key) {
  const size_t end = stored_key.find('\0');
  if (!IsElementKey(stored_key) || end == stored_key.npos || end + 1 == stored_key.size())
    return std::nullopt;
  const auto kind = static_cast<Value::Kind>(stored_key[end + 1]);
  if (!IsCollection(kind) || kind > Value::Kind::kStream) return std::nullopt;
  return ElementKey{stored_key.substr(1, end - 1), kind, stored_key.substr(end + 2)};
}

absl::string_view OwnerOf(absl::string_view stored_key) {
  return IsElementKey(stored_key) ? stored_key.substr(1, stored_key.find('\0') - 1) : stored_key;
}

// Encodes the origin in 8 bytes: the first 4 bytes of the node id order events with the same counter, and 4
// bytes of a hash distinguish the remaining origins.
ListNames::ListNames(const Timestamp& event) {
  const std::string& node_id = event.origin.node_id;
  const std::string hash =
      BigEndian(XXH3_64bits_withSeed(node_id.data(), node_id.size(), event.origin.incarnation));
  PutBigEndian64(event.counter, &event_);
  absl::StrAppend(&event_, (node_id + std::string(4, '\0')).substr(0, 4), hash.substr(0, 4));
}

std::string ListNames::Step(bool is_left) {
  const std::string ordinal = BigEndian(steps_++);
  std::string step = absl::StrCat("\xff", event_, ordinal.substr(4));
  if (is_left) absl::c_transform(step, step.begin(), [](char byte) { return static_cast<char>(~byte); });
  return step;
}

// A new right step sorts after all existing paths with the same parent, and a new left step sorts directly
// after its parent. So try a right step below each prefix of `previous`, shortest first, and otherwise append
// a left step to `previous`.
std::string ListNames::Between(absl::string_view previous, absl::string_view next) {
  const std::string right = Last();
  for (size_t parent = kListStepBytes; parent <= previous.size(); parent += kListStepBytes) {
    std::string name = absl::StrCat(previous.substr(0, parent), right);
    if (name < next) return name;
  }
  return absl::StrCat(previous, First());
}

uint32_t ListNames::OrdinalOf(absl::string_view name) {
  if (name.size() < kListStepBytes) return 0;
  const auto ordinal = static_cast<uint32_t>(Decoder(name.substr(name.size() - 8)).BigEndian64());
  return name[name.size() - kListStepBytes] == '\0' ? ~ordinal : ordinal;
}

std::string StreamEntryName(absl::uint128 id) {
  std::string name;
  PutBigEndian64(absl::Uint128High64(id), &name);
  PutBigEndian64(absl::Uint128Low64(id), &name);
  return name;
}

absl::uint128 StreamIdOf(absl::string_view name) {
  Decoder decoder(name);
  const uint64_t ms = decoder.BigEndian64();
  return absl::MakeUint128(ms, decoder.BigEndian64());
}

std::string StreamIdText(absl::uint128 id) {
  return absl::StrCat(absl::Uint128High64(id), "-", absl::Uint128Low64(id));
}

std::optional<absl::uint128> ParseStreamIdText(absl::string_view text) {
  const size_t dash = text.find('-');
  uint64_t ms = 0;
  uint64_t sequence = 0;
  if (dash == text.npos || !absl::SimpleAtoi(text.substr(0, dash), &ms) ||
      !absl::SimpleAtoi(text.substr(dash + 1), &sequence))
    return std::nullopt;
  return absl::MakeUint128(ms, sequence);
}

std::string ScoreText(double score) {
  return ShortestText(score, Exponent::kIfShorter);
}

double ScoreOf(absl::string_view text) {
  double score = 0;
  return absl::SimpleAtod(text, &score) && !std::isnan(score) && score != 0 ? score : 0;
}

std::vector<Timestamp> ElementState::Writes() const {
  std::vector<Timestamp> writes;
  if (value) writes.push_back(put);
  for (const auto& [origin, run] : runs) writes.push_back({run.first, origin});
  return writes;
}

bool HasValidElementState(const Version& version) {
  return DecodeElementState(version).has_value();
}

ElementState ElementStateOf(const Version& version) {
  if (version.amendments.empty()) return {version.timestamp, version.value, {}};
  return DecodeElementState(version).value_or(ElementState());
}

// Unless the cutoff ends some of the writes, returns the stored value instead of computing the sum again. The
// client was told that value, and a floating-point sum depends on the order of its terms.
std::optional<Value> ShownValue(const Version& version, const Cutoff& cutoff) {
  if (version.amendments.empty()) return cutoff.IsLive(version.timestamp) ? version.value : std::nullopt;
  ElementState state = ElementStateOf(version);
  return DropEnded(cutoff, &state) || state.Writes().empty() ? ValueOf(state) : version.value;
}

std::optional<Version> LiveContent(const Version& version, const Cutoff& cutoff) {
  Version content;
  content.value = ShownValue(version, cutoff);
  if (!content.value) return std::nullopt;
  ElementState state = ElementStateOf(version);
  DropEnded(cutoff, &state);
  // Clear the timestamp of a put that has no value. If this result is merged with an earlier result of this
  // function, such a put would act as a removal, and delete the earlier result's value.
  if (!state.value) state.put = {};
  content.timestamp = state.put;
  for (const auto& [origin, run] : state.runs)
    content.timestamp = std::max(content.timestamp, {run.last, origin});
  if (!state.runs.empty()) content.amendments = EncodeElementState(state);
  return content;
}

void AmendElement(const action::IncrementElement& increment, const Version* current, const Cutoff& cutoff,
                  Version* version) {
  ElementState state = current == nullptr ? ElementState() : ElementStateOf(*current);
  DropEnded(cutoff, &state);
  // The element may have live writes although the client saw no value, because an element can arrive before
  // its header. The client's result then lacks those writes, so the value is computed from the state.
  const bool is_unseen = !increment.existed && !state.Writes().empty();
  const auto& [counter, origin] = version->timestamp;
  ElementState::Run& run = state.runs.try_emplace(origin, ElementState::Run{counter, 0, {}}).first->second;
  run.last = counter;
  run.sum.Add(increment.delta);
  version->value = is_unseen ? ValueOf(state) : increment.result;
  version->amendments = EncodeElementState(state);
}

// Keeps the later put or removal. For each origin, keeps the more recent run, unless the run began before
// that put or removal.
action::StoreMerge MergeElements(const Version& a, const Version& b, LossCallback on_loss) {
  const ElementState of_a = ElementStateOf(a);
  const ElementState of_b = ElementStateOf(b);
  const auto sides = {std::tie(a, of_a, b, of_b), std::tie(b, of_b, a, of_a)};
  ElementState joined;
  joined.put = std::max(of_a.put, of_b.put);
  for (const auto& [version, state, other_version, other] : sides) {
    const bool has_ended =
        other.put == state.put ? !other.value : HasForgotten(other_version, other, state.put);
    if (state.put == joined.put && !has_ended) joined.value = std::max(joined.value, state.value);
    for (const auto& [origin, run] : state.runs) {
      const Timestamp first{run.first, origin};
      if (first < joined.put || (!other.runs.contains(origin) && HasForgotten(other_version, other, first)))
        continue;
      ElementState::Run& kept = joined.runs[origin];
      if (kept.last < run.last) kept = run;
    }
  }
  action::StoreMerge merged;
  merged.value = ValueOf(joined);
  merged.amendments = EncodeElementState(joined);
  for (const auto& [version, state, other_version, other] : sides) {
    bool loses = state.value && state.put != joined.put && !other_version.Knew(state.put);
    for (const auto& [origin, run] : state.runs) {
      const bool is_gone = !joined.runs.contains(origin) || (HidesRuns(joined) && !HidesRuns(state));
      loses |= is_gone && !other_version.Knew({run.last, origin});
    }
    if (loses) on_loss(other_version, version);
  }
  // If the version with the higher timestamp already equals the result, return its content unchanged, so that
  // no new version is needed. Skip this shortcut for a CollectedTombstone, which is only a stand-in for a
  // stored version.
  const Version& higher = a.timestamp < b.timestamp ? b : a;
  const bool is_element = higher.amendments.empty() || HasValidElementState(higher);
  if (is_element && merged.amendments == EncodeElementState(&higher == &a ? of_a : of_b))
    return {.value = higher.value, .amendments = higher.amendments};
  return merged;
}

}  // namespace lamppost::kv
