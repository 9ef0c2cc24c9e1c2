#include "services/kv/core/value/amendments.h"

#include <algorithm>
#include <array>
#include <tuple>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// Flags in the first byte of encoded amendments. All but the first say that an optional part follows.
constexpr uint8_t kBaseHasValue = 0x01;
constexpr uint8_t kHasIncrements = 0x02;
constexpr uint8_t kHasCollection = 0x04;
constexpr uint8_t kHasStream = 0x08;
constexpr uint8_t kAmendmentFlags = 0x0f;
// Flags in the optional last byte.
constexpr uint8_t kIsTake = 0x01;
constexpr uint8_t kHasOlderElements = 0x02;
// The only flag of the last byte that a key without a collection can have.
constexpr uint8_t kIsEviction = 0x04;

void PutTimestamps(const std::set<Timestamp>& timestamps, std::string* out) {
  PutVarint(timestamps.size(), out);
  for (const Timestamp& timestamp : timestamps) PutTimestampOrNone(timestamp, out);
}

std::set<Timestamp> GetTimestamps(TimestampDecoder* decoder) {
  std::set<Timestamp> timestamps;
  for (uint64_t left = decoder->Count(); left > 0; --left) timestamps.insert(decoder->GetTimestamp());
  return timestamps;
}

void PutIncrements(const Increments& increments, std::string* out) {
  out->push_back(increments.start ? 1 : 0);
  if (increments.start) PutBigEndian64(static_cast<uint64_t>(*increments.start), out);
  PutVarint(increments.parts.size(), out);
  for (const auto& [origin, part] : increments.parts) {
    PutTimestampOrNone({part.last, origin}, out);
    PutVarint(part.first, out);
    PutSum(part.sum, out);
  }
  PutTimestampOrNone(increments.folded_at, out);
  PutVarint(increments.folded.size(), out);
  for (const auto& [node_id, sum] : increments.folded) {
    PutString(node_id, out);
    PutSum(sum, out);
  }
}

Increments GetIncrements(TimestampDecoder* decoder) {
  Increments increments;
  const uint8_t has_start = decoder->Byte();
  decoder->Require(has_start <= 1);
  if (has_start == 1) increments.start = static_cast<int64_t>(decoder->BigEndian64());
  for (uint64_t left = decoder->Count(); left > 0; --left) {
    Timestamp last = decoder->GetTimestamp();
    const Increments::Part part{decoder->Varint(), last.counter, GetSum(decoder)};
    decoder->Require(part.first != 0 && part.first <= part.last);
    increments.parts.emplace(std::move(last.origin), part);
  }
  increments.folded_at = decoder->GetTimestampOrNone();
  for (uint64_t left = decoder->Count(); left > 0; --left) {
    const std::string node_id = decoder->String();
    decoder->Require(CheckNodeId(node_id).ok());
    increments.folded[node_id] = GetSum(decoder);
  }
  return increments;
}

Value SumOf(const Increments& increments) {
  return {Value::Kind::kText, absl::StrCat(ClampTo64Bits(increments.Sum()))};
}

// Returns the timestamp of the latest write of the value: its base, an increment or an addition.
Timestamp LatestWrite(const Amendments& state) {
  Timestamp latest = std::max(state.cutoff.base, state.increments.folded_at);
  for (const auto& [origin, part] : state.increments.parts) latest = std::max(latest, {part.last, origin});
  return state.additions.empty() ? latest : std::max(latest, *state.additions.rbegin());
}

// Returns the amendments of a key that has no value, and keeps only this cutoff.
Amendments WithoutValue(Cutoff cutoff) {
  Amendments amendments;
  amendments.cutoff = std::move(cutoff);
  return amendments;
}

// One of the two concurrent versions in a merge. The functions below call it a "side".
struct Sibling {
  explicit Sibling(const Version& of) : version(of), state(AmendmentsOf(of)), original(state) {
    if (of.value) kind = IsCollection(of.value->kind) ? of.value->kind : Value::Kind::kText;
  }

  const Timestamp& base() const { return original.cutoff.base; }
  bool Misses(const Timestamp& write) const { return write.counter != 0 && !version.Knew(write); }
  bool MissesAny(const std::set<Timestamp>& writes) const {
    return absl::c_any_of(writes, [this](const Timestamp& write) { return Misses(write); });
  }
  bool MissesContentOf(const Sibling& other) const {
    const Increments& increments = other.original.increments;
    return Misses(other.base()) || MissesAny(other.original.additions) || Misses(increments.folded_at) ||
           absl::c_any_of(increments.parts, [this](const auto& part) {
             return Misses({part.second.last, part.first});
           });
  }
  // Whether this version builds on the same value that `other` has, rather than on a value created anew.
  bool Continues(const Sibling& other) const {
    const Timestamp& created = other.original.created;
    return created == original.created || (version.Knew(created) && original.cutoff.IsLive(created));
  }
  bool IsEmptied() const { return version.IsHeader() && original.size == 0 && kind != Value::Kind::kStream; }
  // Whether both are collections, and this side removed all elements of `other` and then created its
  // collection anew, after `time`.
  bool HasRefilledAfter(const Timestamp& time, const Sibling& other) const {
    return version.IsHeader() && other.version.IsHeader() && !original.has_older_elements &&
           !MissesAny(other.original.additions) &&
           std::max(time, *other.original.additions.rbegin()) < original.created;
  }
  // Discards this side's value. For a collection, raises the cutoff over all elements that the version had
  // seen.
  void Close() {
    if (version.IsHeader()) state.cutoff.Close(RaisedBy(version, {}));
    state = WithoutValue(std::move(state.cutoff));
    kind.reset();
  }

  const Version& version;
  Amendments state;  // What the version still contributes. The steps of the merge remove parts of it.
  const Amendments original;
  std::optional<Value::Kind> kind;  // kText for every string. Unset: the version contributes no value.
};
using Pairs = std::array<std::pair<const Sibling&, const Sibling&>, 2>;

// Whether `other` has a change of the expiry that `side` had not seen, to a time that has not passed yet.
bool Extends(const Sibling& other, const Sibling& side, uint64_t now_unix_ms) {
  return absl::c_any_of(other.original.expiries, [&](const auto& change) {
    return side.Misses(change.first) && (change.second == 0 || change.second > now_unix_ms);
  });
}

// Whether `side` has expired, and the merge must discard its value and keep only the value of `other`. This
// requires that `other` has not expired, and has not extended the expiry of the same value. `other` must also
// have writes that `side` had not seen, and that the base of `side` does not replace.
bool ExpiresAlone(const Sibling& side, const Sibling& other, uint64_t now_unix_ms) {
  if (!side.version.IsExpired(now_unix_ms) || !other.version.IsVisible(now_unix_ms)) return false;
  if (LatestWrite(other.original) < side.base()) return false;
  if (!Extends(other, side, now_unix_ms)) return side.MissesContentOf(other);
  return !(other.Continues(side) || side.Continues(other));
}

// Whether `side` has not expired, and has writes that `other` had not seen, and that the base of `other` does
// not replace.
bool BringsLiveWrites(const Sibling& side, const Sibling& other, uint64_t now_unix_ms) {
  return side.version.IsVisible(now_unix_ms) && other.base() <= LatestWrite(side.original) &&
         other.MissesContentOf(side);
}

// Whether `side` is the tombstone of an expired string whose expiry `other` has extended. That can happen if
// the wall clock of the node that wrote `other` was set back.
bool RemovedTooEarly(const Sibling& side, const Sibling& other, uint64_t now_unix_ms) {
  return side.version.replaces_expired && other.kind == Value::Kind::kText &&
         side.original.created == other.original.created && Extends(other, side, now_unix_ms);
}

// Drops the folded sums of `side` (see increments.h) if `other` has discarded the counter that they belong
// to. The cutoff cannot decide this, because folded sums carry no timestamps of their increments. If `other`
// evicted the counter and then created it again, the only evidence is that `other` has the later `created`.
void DropEndedFolds(const Sibling& other, Sibling* side) {
  const bool is_continued = other.kind == Value::Kind::kText && other.Continues(*side) &&
                            other.original.created <= side->original.created;
  const bool is_shared = other.state.increments.folded_at == side->state.increments.folded_at;
  if (is_continued || is_shared || other.Misses(side->original.created)) return;
  side->state.increments.folded.clear();
  side->state.increments.folded_at = {};
}

// Removes from `lower`, the side with the lower base, what the base of `higher` replaces. Returns whether the
// resulting base has a value. If `lower` is a string:
//
// | the higher base     | the string of `lower`                                   |
// | was seen by `lower` | is kept: its writer had collected the key's tombstone   |
// | has a value         | is discarded                                            |
// | has no value        | keeps only the counter parts that began after that base |
bool ApplyHigherBase(const Sibling& higher, Sibling* lower) {
  Amendments& state = lower->state;
  if (lower->base() == higher.base()) return higher.state.base_has_value && state.base_has_value;
  if (!lower->Misses(higher.base())) return false;
  if (lower->kind != Value::Kind::kText) return higher.state.base_has_value;
  if (higher.state.base_has_value) {
    lower->Close();
    return true;
  }
  Increments later;
  for (const auto& [origin, part] : state.increments.parts) {
    if (higher.base() < Timestamp{part.first, origin}) later.parts.emplace(origin, part);
  }
  state.increments = std::move(later);
  state.renewals.clear();
  return false;
}

// Returns the merged string or counter of the two versions, if one remains. Sets joined->increments.
std::optional<Value> JoinStrings(const Sibling& a, const Sibling& b, Amendments* joined) {
  Increments& increments = joined->increments;
  increments = JoinIncrements({a.version, a.state.increments}, {b.version, b.state.increments});
  if (!joined->base_has_value) increments.start.reset();
  if (increments.Any() || increments.start) return SumOf(increments);
  std::optional<Value> value;
  for (const Sibling* side : {&a, &b}) {
    const bool holds_base = side->kind == Value::Kind::kText && side->base() == joined->cutoff.base;
    if (joined->base_has_value && holds_base && !side->state.increments.Any())
      value = std::max(value, side->version.value);
  }
  return value;
}

bool HasLiveAddition(const Sibling& side, const Cutoff& cutoff) {
  return absl::c_any_of(side.state.additions, [&](const Timestamp& write) { return cutoff.IsLive(write); });
}

// If the sides have different types, chooses the type with the latest write, and returns its value. Raises
// the cutoff over the elements of the other types, so that they cannot reappear later.
//
// Streams need an extra step. Suppose that A deletes a stream, and B later delivers one of its entries to a
// consumer group. The deletion covers B's additions, but B's group elements are newer than the deletion. So
// the cutoff must also be raised over a stream that has no live addition left.
std::optional<Value> ChooseValue(std::optional<Value> string, const Pairs& pairs, Amendments* joined) {
  std::optional<Value> value = std::move(string);
  Timestamp latest = value ? LatestWrite(*joined) : Timestamp();
  for (const auto& [side, other] : pairs) {
    if (!HasLiveAddition(side, joined->cutoff)) continue;
    const Timestamp& written = *side.state.additions.rbegin();
    const Value header{*side.kind, ""};
    if (std::tie(latest, value) >= std::tie(written, header)) continue;
    latest = written;
    value = header;
  }
  for (const auto& [side, other] : pairs) {
    if (HasLiveAddition(side, joined->cutoff) && side.kind != value->kind)
      joined->cutoff.Close(RaisedBy(side.version, {}));
  }
  for (const auto& [side, other] : pairs) {
    if (side.kind == Value::Kind::kStream && !HasLiveAddition(side, joined->cutoff))
      joined->cutoff.Close(RaisedBy(side.version, {}));
  }
  if (value && IsCollection(value->kind)) joined->increments = {};
  return value;
}

// Adds the expiries, renewals, additions and stream counters of `side` to `joined`. An expiry, renewal or
// addition is kept unless `other` had seen it and has replaced it. A collection loses its expiry when its
// last element is removed. REQUIRES: `side` has the type of the result.
void JoinRegisters(const Sibling& side, const Sibling& other, Amendments* joined) {
  const Amendments& state = side.state;
  const Cutoff& cutoff = joined->cutoff;
  for (const auto& [change, expires_unix_ms] : state.expiries) {
    const bool is_replaced = !other.state.expiries.contains(change) && !other.Misses(change);
    const bool has_ended = change < cutoff.base || side.IsEmptied() || other.HasRefilledAfter(change, side);
    if (!is_replaced && !has_ended) joined->expiries.emplace(change, expires_unix_ms);
  }
  for (const Timestamp& write : state.renewals) {
    if (joined->base_has_value && (other.state.renewals.contains(write) || other.Misses(write)))
      joined->renewals.insert(write);
  }
  if (side.kind != Value::Kind::kText && !HasLiveAddition(side, cutoff)) return;
  const auto is_replaced = [&](const Timestamp& write) {
    return other.kind == side.kind && !other.state.additions.contains(write) && !other.Misses(write) &&
           HasLiveAddition(other, cutoff);
  };
  for (const Timestamp& write : state.additions) {
    if (cutoff.IsLive(write) && !is_replaced(write)) joined->additions.insert(write);
  }
  if (cutoff.IsLive(state.created) && (joined->created.counter == 0 || state.created < joined->created))
    joined->created = state.created;
  joined->has_older_elements |=
      side.version.IsHeader() && (state.has_older_elements || !cutoff.IsLive(state.created));
  joined->size = std::max(joined->size, state.size);
  StreamState& stream = joined->stream;
  stream = {std::max(stream.last_id, state.stream.last_id),
            std::max(stream.max_deleted_id, state.stream.max_deleted_id),
            std::max(stream.entries_added, state.stream.entries_added)};
}

// Whether the result keeps a Put, an increment or an element of `side`. REQUIRES: the result has the type of
// `side`.
bool Survives(const Sibling& side, const Amendments& joined) {
  if (side.version.IsHeader()) return HasLiveAddition(side, joined.cutoff) && !side.IsEmptied();
  const Increments& own = side.state.increments;
  const auto is_kept = [&](const auto& part) { return joined.increments.parts.contains(part.first); };
  return (joined.base_has_value && side.base() == joined.cutoff.base) || absl::c_any_of(own.parts, is_kept) ||
         (!own.folded.empty() && !joined.increments.folded.empty());
}

// Returns the expiries of the surviving sides, or none if one of these sides has no expiry.
std::map<Timestamp, uint64_t> ExpiriesOfSurvivors(const Pairs& pairs, Value::Kind kind,
                                                  const Amendments& joined) {
  std::map<Timestamp, uint64_t> expiries;
  for (const auto& [side, other] : pairs) {
    if (side.kind != kind || !Survives(side, joined)) continue;
    if (side.state.ExpiresUnixMs() == 0) return {};
    expiries.insert(side.state.expiries.begin(), side.state.expiries.end());
  }
  return expiries;
}

// Whether the merge discards a write of `side` that `other` had not seen:
//
// | the write of `side`    | is lost if                                                                  |
// | a Put or Delete        | the result has another base, or a collection replaces the Put               |
// | an increment           | the result lacks the counter part with that increment                       |
// | a renewal              | the result has another value                                                |
// | a change of the expiry | the other node has discarded the value, but not by a higher base            |
// | an addition            | the result's cutoff covers elements of `side`, perhaps the added ones       |
bool LosesWrites(const Sibling& side, const Sibling& other, const std::optional<Value>& value,
                 const Amendments& joined) {
  const Amendments& state = side.original;
  const bool has_base = side.base() == joined.cutoff.base;
  const bool loses_expiry = MissesExpiryOf(side.version, other.version);
  if (side.version.IsHeader()) {
    const bool has_ended = !joined.cutoff.IsLive(state.created) || value != side.version.value ||
                           (state.has_older_elements && joined.cutoff != state.cutoff);
    return state.size > 0 && has_ended && (other.MissesAny(state.additions) || loses_expiry);
  }
  const bool keeps_string = value && !IsCollection(value->kind) && has_base && joined.base_has_value;
  const bool loses_string = side.version.value && state.base_has_value && !keeps_string;
  if (other.Misses(side.base()) && (loses_string || !has_base)) return true;
  if (loses_string && loses_expiry) return true;
  const bool has_other_value =
      value && (loses_string || (!state.increments.Any() && value != side.version.value));
  if (has_other_value && other.MissesAny(state.renewals)) return true;
  if (other.Misses(state.increments.folded_at) && joined.increments.folded.empty()) return true;
  return absl::c_any_of(state.increments.parts, [&](const auto& entry) {
    const auto& [origin, part] = entry;
    const auto kept = joined.increments.parts.find(origin);
    if (kept != joined.increments.parts.end() && kept->second.first == part.first) return false;
    return other.Misses({part.last, origin}) || (loses_expiry && joined.increments.folded.empty());
  });
}

}  // namespace

uint64_t Amendments::ExpiresUnixMs() const {
  uint64_t longest = 0;
  for (const auto& [change, expires_unix_ms] : expiries) {
    if (expires_unix_ms == 0) return 0;
    longest = std::max(longest, expires_unix_ms);
  }
  return longest;
}

std::string EncodeAmendments(const Amendments& amendments) {
  const StreamState& stream = amendments.stream;
  const uint8_t flags = (amendments.base_has_value ? kBaseHasValue : 0) |
                        (amendments.increments.Any() || amendments.increments.start ? kHasIncrements : 0) |
                        (amendments.additions.empty() ? 0 : kHasCollection) |
                        (stream == StreamState() ? 0 : kHasStream);
  std::string out(1, static_cast<char>(flags));
  PutCutoff(amendments.cutoff, &out);
  PutTimestampOrNone(amendments.created, &out);
  PutVarint(amendments.expiries.size(), &out);
  for (const auto& [change, expires_unix_ms] : amendments.expiries) {
    PutTimestampOrNone(change, &out);
    PutVarint(expires_unix_ms, &out);
  }
  PutTimestamps(amendments.renewals, &out);
  if (flags & kHasIncrements) PutIncrements(amendments.increments, &out);
  if (flags & kHasCollection) {
    PutTimestamps(amendments.additions, &out);
    PutVarint(amendments.size, &out);
  }
  if (flags & kHasStream) {
    absl::StrAppend(&out, StreamEntryName(stream.last_id), StreamEntryName(stream.max_deleted_id));
    PutVarint(stream.entries_added, &out);
  }
  const uint8_t marks =
      (amendments.is_take ? kIsTake : 0) | (amendments.has_older_elements ? kHasOlderElements : 0);
  if (marks != 0 && (flags & kHasCollection)) out.push_back(static_cast<char>(marks));
  if (amendments.is_eviction && !(flags & kHasCollection)) out.push_back(kIsEviction);
  return out;
}

std::optional<Amendments> DecodeAmendments(absl::string_view bytes, uint64_t counter_max) {
  TimestampDecoder decoder(bytes, counter_max);
  const uint8_t flags = decoder.Byte();
  if (flags > kAmendmentFlags) return std::nullopt;
  std::optional<Amendments> amendments(std::in_place);
  amendments->base_has_value = (flags & kBaseHasValue) != 0;
  amendments->cutoff = decoder.GetCutoff();
  amendments->created = decoder.GetTimestampOrNone();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Timestamp change = decoder.GetTimestamp();
    const uint64_t expires_unix_ms = decoder.Varint();
    decoder.Require(expires_unix_ms <= kUnixMsMax);
    amendments->expiries.emplace(std::move(change), expires_unix_ms);
  }
  amendments->renewals = GetTimestamps(&decoder);
  if (flags & kHasIncrements) amendments->increments = GetIncrements(&decoder);
  if (flags & kHasCollection) {
    amendments->additions = GetTimestamps(&decoder);
    amendments->size = decoder.Varint();
  }
  if (flags & kHasStream) {
    amendments->stream = {StreamIdOf(decoder.Take(kStreamIdBytes)), StreamIdOf(decoder.Take(kStreamIdBytes)),
                          decoder.Varint()};
  }
  if ((flags & kHasCollection) && !decoder.rest().empty()) {
    const uint8_t marks = decoder.Byte();
    decoder.Require(marks != 0 && marks <= (kIsTake | kHasOlderElements));
    amendments->is_take = (marks & kIsTake) != 0;
    amendments->has_older_elements = (marks & kHasOlderElements) != 0;
  } else if (!decoder.rest().empty()) {
    decoder.Require(decoder.Byte() == kIsEviction);
    amendments->is_eviction = true;
  }
  if (!decoder.IsValid()) amendments.reset();
  return amendments;
}

bool HasValidAmendments(const Version& version) {
  if (version.amendments.empty()) return !version.IsHeader();
  const std::optional<Amendments> amendments =
      DecodeAmendments(version.amendments, version.timestamp.counter);
  if (!amendments) return !version.IsHeader() && HasValidElementState(version);
  if (!version.IsHeader()) return amendments->additions.empty() && amendments->stream == StreamState();
  return version.value->bytes.empty() && !amendments->additions.empty() && !amendments->increments.Any() &&
         !amendments->increments.start;
}

bool IsValidVersionOf(absl::string_view stored_key, const Version& version) {
  if (!HasValidAmendments(version)) return false;
  const bool is_element = IsElementKey(stored_key);
  if (is_element && (version.expires_unix_ms != 0 || version.replaces_expired)) return false;
  if (version.amendments.empty()) return true;
  const bool has_element_state = static_cast<uint8_t>(version.amendments[0]) > kAmendmentFlags;
  return is_element == has_element_state && !(version.IsHeader() && IsSystemKey(stored_key));
}

Amendments AmendmentsOf(const Version& version) {
  if (!version.amendments.empty())
    return DecodeAmendments(version.amendments, version.timestamp.counter).value_or(Amendments());
  Amendments amendments;
  amendments.cutoff.base = version.timestamp;
  if (version.IsTombstone()) return amendments;
  amendments.base_has_value = true;
  amendments.created = version.timestamp;
  amendments.increments.start = IntegerOf(*version.value);
  if (version.expires_unix_ms != 0) amendments.expiries.emplace(version.timestamp, version.expires_unix_ms);
  return amendments;
}

// Checks the last byte first, so that most tombstones of expired values need not be decoded.
bool IsEviction(const Version& version) {
  return version.replaces_expired && version.amendments.ends_with(kIsEviction) &&
         AmendmentsOf(version).is_eviction;
}

bool IsMerge(const Version& version) {
  if (version.amendments.empty() || version.replaces_expired) return false;
  const Amendments amendments = AmendmentsOf(version);
  return LatestWrite(amendments) != version.timestamp && !amendments.expiries.contains(version.timestamp);
}

Version LatestContent(Version version) {
  if (version.amendments.empty()) return version;
  Amendments amendments = AmendmentsOf(version);
  Timestamp latest = LatestWrite(amendments);
  if (!amendments.renewals.empty()) latest = std::max(latest, *amendments.renewals.rbegin());
  if (latest.counter == 0 || latest == version.timestamp) return version;
  version.timestamp = latest;
  version.causal_context = {};
  version.request = {};
  amendments.cutoff = {amendments.cutoff.base, 0, {}};
  amendments.created = std::min(amendments.created, latest);
  amendments.expiries.clear();
  const bool is_base = latest == amendments.cutoff.base && !version.IsHeader() && !version.replaces_expired;
  version.amendments = is_base ? "" : EncodeAmendments(amendments);
  return version;
}

absl::Status ElementsMayFollow(absl::string_view key) {
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kFilling,
      absl::StrCat("this node has received only part of key ", Printable(key), "; retry, or delete the key"),
      250);
}

// If the key has no value, an increment or a change of a collection starts without an expiry. Its cutoff
// depends on the key's current version:
//
// | the key's version                     | the new cutoff                                                |
// | none                                  | covers all writes that a collected tombstone may have deleted |
// | a tombstone                           | is unchanged                                                  |
// | an empty collection of the same kind  | is unchanged, so concurrent pushes to a busy queue survive    |
// | expired, or empty and of another kind | also covers all writes that this node has seen                |
//
// The removal of an expired or empty collection raises the cutoff as in the last row.
//
// A header from one peer can arrive before elements that the header's writer had received from another peer.
// The collection then only seems empty, so a write of another type fails with ElementsMayFollow instead of
// replacing the collection.
absl::StatusOr<Amendments> PrepareAmendment(const Operation& operation, const AmendedKey& key) {
  const Version* const current = key.current;
  const auto* change = operation.As<action::ChangeCollection>();
  if (change != nullptr && change->is_base) return Amendments();
  if (current == nullptr) return WithoutValue({{}, key.collected_counter, {}});
  Amendments amendments = AmendmentsOf(*current);
  const bool is_removal = operation.Is<action::RemoveExpired>();
  const bool may_lack_elements =
      current->IsHeader() && !current->IsExpired(key.now_unix_ms) && !IsWithin(key.version_vector, *current);
  if (is_removal || (!key.has_value && operation.AmendsContent())) {
    const bool is_refill =
        change != nullptr && current->IsVisible(key.now_unix_ms) && current->value->kind == change->kind;
    if (may_lack_elements && !is_refill && !is_removal) return ElementsMayFollow(operation.key);
    if (is_removal ? current->IsHeader() : current->value && !is_refill)
      amendments.cutoff.Close(RaisedBy(*current, key.version_vector), key.stable_counter);
    Amendments ended = WithoutValue(std::move(amendments.cutoff));
    ended.has_older_elements = is_refill && may_lack_elements;
    if (is_removal && !current->IsHeader()) ended.created = amendments.created;
    return ended;
  }
  if (change != nullptr) amendments.size = may_lack_elements ? 1 : 0;
  const auto* increment = operation.As<action::Increment>();
  if (increment == nullptr) return amendments;
  const absl::Status status =
      CheckIncrement(operation.key, &*current->value, amendments.increments, increment->delta);
  if (!status.ok()) return status;
  return amendments;
}

void Amend(const Operation& operation, const Version* current, Amendments amendments, uint64_t now_unix_ms,
           Increments::IsFinished may_fold, Version* version) {
  const Timestamp& timestamp = version->timestamp;
  const std::optional<ExpiryChange> expiry = operation.RequestedExpiry();
  if (expiry && !(expiry->if_no_expiry && amendments.ExpiresUnixMs() != 0))
    amendments.expiries = {{timestamp, expiry->to.UnixMs(now_unix_ms)}};
  if (expiry && expiry->is_renewal) amendments.renewals = {timestamp};
  if (operation.AmendsContent() && amendments.created.counter == 0) amendments.created = timestamp;
  amendments.is_take = false;
  const auto* removal = operation.As<action::RemoveExpired>();
  amendments.is_eviction = removal != nullptr && removal->is_eviction;
  if (const auto* change = operation.As<action::ChangeCollection>()) {
    if (change->is_base) amendments.cutoff.base = timestamp;
    amendments.is_take = change->is_take;
    if (change->adds || amendments.additions.empty()) amendments.additions = {timestamp};
    amendments.size = std::max(amendments.size, change->size);
    amendments.stream = change->stream;
    version->value = Value{change->kind, ""};
  } else if (const auto* increment = operation.As<action::Increment>()) {
    amendments.increments.Add(timestamp, increment->delta, may_fold);
    version->value = SumOf(amendments.increments);
  } else if (operation.Is<action::Expire>()) {
    LAMPPOST_CHECK(current != nullptr, "only content can amend a missing key");
    version->value = current->value;
  }
  version->expires_unix_ms = amendments.ExpiresUnixMs();
  version->amendments = EncodeAmendments(amendments);
}

Version CollectedTombstone(const Origin& node, const VersionVector& version_vector) {
  Version tombstone;
  tombstone.timestamp = {version_vector.Max(), node};
  tombstone.causal_context = CausalContext(version_vector, tombstone.timestamp.counter);
  tombstone.amendments = EncodeAmendments({});
  return tombstone;
}

bool MissesExpiryOf(const Version& version, const Version& other) {
  const Amendments state = AmendmentsOf(version);
  return state.cutoff.base == AmendmentsOf(other).cutoff.base &&
         absl::c_any_of(state.expiries, [&](const auto& change) { return !other.Knew(change.first); });
}

// The merge has these steps:
// 1. If only one value has expired, it is discarded, unless the other version has extended it.
// 2. The higher base discards the earlier writes of the other version.
// 3. Of the types that remain, the one with the latest write wins.
// 4. The versions of that type combine their expiries, renewals and additions.
// 5. If the combined expiry has already passed, but one side brings new unexpired writes, the expiry is
//    dropped. Step 4 can leave such an expiry, because it omits the longer expiries that a side has replaced.
// 6. If no expiry remains although each surviving side had one, the result takes the expiries of these sides.
action::StoreMerge MergeAmendments(const Version& a, const Version& b, uint64_t now_unix_ms,
                                   LossCallback on_loss) {
  Sibling first(a);
  Sibling second(b);
  const Pairs pairs = {{{first, second}, {second, first}}};
  for (const auto& [side, other] : pairs) {
    if (!RemovedTooEarly(side, other, now_unix_ms)) continue;
    return {other.version.value, other.version.expires_unix_ms, false, EncodeAmendments(other.original)};
  }
  if (ExpiresAlone(first, second, now_unix_ms)) first.Close();
  if (ExpiresAlone(second, first, now_unix_ms)) second.Close();
  DropEndedFolds(first, &second);
  DropEndedFolds(second, &first);

  Amendments joined;
  joined.base_has_value =
      first.base() < second.base() ? ApplyHigherBase(second, &first) : ApplyHigherBase(first, &second);
  joined.cutoff = first.state.cutoff;
  joined.cutoff.Join(second.state.cutoff);

  action::StoreMerge merged;
  merged.value = ChooseValue(JoinStrings(first, second, &joined), pairs, &joined);
  // ChooseValue cuts off all writes that the side with the losing type had seen. These writes can include all
  // elements of the winning collection, which then has no value either.
  if (merged.value && IsCollection(merged.value->kind) && !HasLiveAddition(first, joined.cutoff) &&
      !HasLiveAddition(second, joined.cutoff))
    merged.value.reset();
  const Value::Kind kind =
      merged.value && IsCollection(merged.value->kind) ? merged.value->kind : Value::Kind::kText;
  bool has_live_writes = false;
  for (const auto& [side, other] : pairs) {
    if (!merged.value) {
      const bool has_expired = side.version.replaces_expired || side.version.IsExpired(now_unix_ms);
      merged.replaces_expired |= has_expired && side.base() == joined.cutoff.base;
      joined.is_eviction |= side.original.is_eviction && side.base() == joined.cutoff.base;
    } else if (side.kind == kind) {
      JoinRegisters(side, other, &joined);
      has_live_writes |= BringsLiveWrites(side, other, now_unix_ms);
    }
  }
  const uint64_t end_unix_ms = joined.ExpiresUnixMs();
  if (has_live_writes && end_unix_ms != 0 && end_unix_ms <= now_unix_ms) joined.expiries.clear();
  if (merged.value && joined.expiries.empty()) joined.expiries = ExpiriesOfSurvivors(pairs, kind, joined);
  if (merged.value && joined.created.counter == 0) joined.created = LatestWrite(joined);
  for (const auto& [side, other] : pairs) {
    if (LosesWrites(side, other, merged.value, joined)) on_loss(other.version, side.version);
  }
  merged.expires_unix_ms = joined.ExpiresUnixMs();
  merged.amendments = EncodeAmendments(joined);
  return merged;
}

std::optional<int64_t> SumAfter(const Version& version) {
  return version.amendments.empty() || !version.value ? std::nullopt : IntegerOf(*version.value);
}

}  // namespace lamppost::kv
