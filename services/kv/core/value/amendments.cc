#include "services/kv/core/value/amendments.h"

#include <algorithm>
#include <optional>
#include <tuple>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

void PutTimestampOrNone(const Timestamp& timestamp, std::string* out) {
  PutVarint(timestamp.counter, out);
  if (timestamp.counter != 0) PutOrigin(timestamp.origin, out);
}

void PutTimestamps(const std::set<Timestamp>& timestamps, std::string* out) {
  PutVarint(timestamps.size(), out);
  for (const Timestamp& timestamp : timestamps) PutTimestampOrNone(timestamp, out);
}

// Returns nothing if the bytes are invalid, or name a write after the version.
std::optional<Amendments> DecodeAmendments(const Version& version) {
  Decoder decoder(version.amendments);
  bool is_valid = true;
  const auto get_timestamp = [&] {
    Timestamp timestamp{decoder.Varint(), {}};
    if (timestamp.counter == 0) return timestamp;
    timestamp.origin = decoder.GetOrigin();
    is_valid &= timestamp.counter <= version.timestamp.counter && CheckNodeId(timestamp.origin.node_id).ok();
    return timestamp;
  };
  const auto get_timestamps = [&](std::set<Timestamp>* timestamps) {
    for (uint64_t left = decoder.Count(); left > 0; --left)
      is_valid &= timestamps->insert(get_timestamp()).first->counter != 0;
  };
  Amendments amendments;
  amendments.base = get_timestamp();
  amendments.generation = decoder.Varint();
  amendments.tombstone = get_timestamp();
  amendments.generation_after_tombstone = decoder.Varint();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Timestamp change = get_timestamp();
    const uint64_t expires_unix_ms = decoder.Varint();
    is_valid &= change.counter != 0 && expires_unix_ms <= kUnixMsMax;
    amendments.expiries.emplace(std::move(change), expires_unix_ms);
  }
  Increments& increments = amendments.increments;
  const uint8_t has_start = decoder.Byte();
  if (has_start == 1) increments.start = static_cast<int64_t>(decoder.BigEndian64());
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Timestamp last = get_timestamp();
    const Increments::Part part{decoder.Varint(), last.counter, GetSum(&decoder)};
    is_valid &= part.first != 0 && part.first <= part.last;
    increments.parts.emplace(std::move(last.origin), part);
  }
  increments.folded_at = get_timestamp();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    const std::string node_id = decoder.String();
    is_valid &= CheckNodeId(node_id).ok();
    increments.folded[node_id] = GetSum(&decoder);
  }
  if (!decoder.rest().empty()) {
    get_timestamps(&amendments.field_changes);
    amendments.fields = decoder.String();
  }
  if (!decoder.rest().empty()) get_timestamps(&amendments.renewals);
  if (!is_valid || has_start > 1 || !decoder.Done()) return std::nullopt;
  return amendments;
}

Value SumOf(const Increments& increments) {
  return {Value::Kind::kText, absl::StrCat(ClampTo64Bits(increments.Sum()))};
}

uint64_t ExpiryOf(const Value& value, const Amendments& amendments) {
  return HasFields(value.kind) && value.bytes.empty() ? kEmptyMapExpiresUnixMs : amendments.ExpiresUnixMs();
}

// One of two concurrent versions.
struct Sibling {
  explicit Sibling(const Version& of) : version(of), state(AmendmentsOf(of)) {}

  std::tuple<const Timestamp&, const uint64_t&> Rank() const {
    return std::tie(state.base, state.generation);
  }
  bool HasBase() const { return state.base.counter != 0; }
  // Whether the other version knew a write of the present fields, or did not know one.
  bool HasFieldWrite(const Sibling& other, bool is_known) const {
    return absl::c_any_of(MapStateOf(version, state).writes(), [&](const FieldWrite& write) {
      return other.version.Knew(write.timestamp) == is_known;
    });
  }

  const Version& version;
  Amendments state;
};

// Gives a version that began on a collected tombstone the base and the generation that it would have had
// without the collection. The other version names that tombstone: no later one is written or collected while
// a concurrent version can still arrive (horizon.h).
void RecoverBase(const Sibling& other, Sibling* sibling) {
  Amendments& state = sibling->state;
  if (sibling->HasBase() || state.tombstone.counter != 0 || !sibling->version.Knew(other.state.tombstone))
    return;
  state.base = other.state.base;
  state.generation += other.state.generation_after_tombstone;
}

// Whether `higher` comes from an old disk: `lower` began on an absent key although its node knew the content
// of `higher`, so that content had been deleted.
bool WasDeleted(const Sibling& higher, const Sibling& lower) {
  if (lower.HasBase()) return false;
  const auto& parts = higher.state.increments.parts;
  return lower.version.Knew(higher.state.base) || higher.HasFieldWrite(lower, /*is_known=*/true) ||
         std::any_of(parts.begin(), parts.end(), [&](const auto& part) {
           return lower.version.Knew({part.second.first, part.first});
         });
}

// Whether replacing `loser` removes a write that `winner` did not know.
//
// | unknown write of the loser | winner has another base | winner is a later generation of the same base |
// | its base                   | lost                    | lost                                          |
// | an increment               | lost                    | lost                                          |
// | a write of a field         | lost                    | lost                                          |
// | a deletion of a field      | lost to a value         | lost to a value                               |
// | a renewal                  | lost to a value         | lost, as a change of the expiry               |
// | a change of the expiry     | replaced with its base  | lost: it would have prevented that generation |
bool LosesWrites(const Sibling& winner, const Sibling& loser) {
  const Amendments& state = loser.state;
  const auto is_unknown = [&](const Timestamp& write) {
    return write.counter != 0 && !winner.version.Knew(write);
  };
  bool loses = is_unknown(state.base);
  for (const auto& [origin, part] : state.increments.parts) loses |= is_unknown({part.last, origin});
  loses |= loser.HasFieldWrite(winner, /*is_known=*/false);
  if (winner.version.value) loses |= absl::c_any_of(state.field_changes, is_unknown);
  if (winner.version.value && !winner.version.IsEmptyMap())
    loses |= absl::c_any_of(state.renewals, is_unknown);
  if (state.base != winner.state.base) return loses;
  for (const auto& [change, expires_unix_ms] : state.expiries) loses |= is_unknown(change);
  return loses;
}

// Joins two versions of the same base and generation.
Amendments Join(const Sibling& a, const Sibling& b, LossCallback on_loss) {
  Amendments joined;
  joined.base = a.state.base;
  joined.generation = a.state.generation;
  for (const auto& [one, other] : {std::tie(a, b), std::tie(b, a)}) {
    for (const auto& [change, expires_unix_ms] : one.state.expiries) {
      const bool is_replaced = other.state.expiries.count(change) == 0 && other.version.Knew(change);
      if (!is_replaced) joined.expiries.emplace(change, expires_unix_ms);
    }
    for (const auto writes : {&Amendments::field_changes, &Amendments::renewals}) {
      for (const Timestamp& write : one.state.*writes) {
        if ((other.state.*writes).contains(write) || !other.version.Knew(write))
          (joined.*writes).insert(write);
      }
    }
  }
  // Increments that fields hide have lost before.
  const auto on_shown_loss = [&](const Version& winner, const Version& loser) {
    if (!loser.value || !HasFields(loser.value->kind)) on_loss(winner, loser);
  };
  joined.increments =
      JoinIncrements({a.version, a.state.increments}, {b.version, b.state.increments}, on_shown_loss);
  return joined;
}

// Returns the value of two versions of the same base and generation. The first row that applies decides:
//
// | case                                              | value                                             |
// | both versions are tombstones                      | none                                              |
// | there are joined increments, or a start           | its sum                                           |
// | the version with a value has (removed) increments | none: that value was only their sum               |
// | otherwise                                         | the base's, also if the other version has expired |
std::optional<Value> JoinedValue(const Sibling& a, const Sibling& b, const Increments& joined) {
  if (a.version.IsTombstone() && b.version.IsTombstone()) return std::nullopt;
  if (joined.Any() || joined.start) return SumOf(joined);
  const Sibling& holder = a.version.value ? a : b;
  return holder.state.increments.Any() ? std::nullopt : holder.version.value;
}

// Whether `side` has shown a set or a sum with writes that `other` did not know, and the joined value of
// another type hides them.
bool LosesType(const Sibling& side, const Sibling& other, const Value& joined) {
  const std::optional<Value>& shown = side.version.value;
  // A map only gives way to another type when its fields are deleted.
  if (!shown || shown->kind == joined.kind || shown->kind == Value::Kind::kMap) return false;
  const auto is_unknown = [&](const auto& part) {
    return !other.version.Knew({part.second.last, part.first});
  };
  return HasFields(shown->kind) ? side.HasFieldWrite(other, /*is_known=*/false)
                                : absl::c_any_of(side.state.increments.parts, is_unknown);
}

// Returns the fields that `side` brings to a merge. The tombstone of an expired map has none. They are not
// deleted if the other version has all their changes, because that version may have extended the expiry.
MapState FieldsToJoin(const Sibling& side, const Sibling& other) {
  const auto is_known = [&](const Timestamp& change) { return other.version.Knew(change); };
  const bool defers = side.version.replaces_expired && absl::c_all_of(side.state.field_changes, is_known);
  const Sibling& holder = defers ? other : side;
  return MapStateOf(holder.version, holder.state);
}

// As JoinedValue, for a key whose fields have been changed. Sets joined->fields.
//
// | case                              | value                                 |
// | both versions are tombstones      | none                                  |
// | the joined state has fields       | a map or set, which hides the sum     |
// | there are joined increments       | its sum                               |
// | otherwise                         | an empty map                          |
std::optional<Value> JoinedFields(const Sibling& a, const Sibling& b, Amendments* joined,
                                  LossCallback on_loss, FieldLossCallback on_field_loss) {
  if (a.version.IsTombstone() && b.version.IsTombstone()) return std::nullopt;
  const auto with_expiry = [&](absl::string_view field, Version winner, Version loser) {
    winner.expires_unix_ms = joined->ExpiresUnixMs();
    loser.expires_unix_ms = winner.expires_unix_ms;
    on_field_loss(field, winner, loser);
  };
  const MapState state =
      MapState::Join({a.version, FieldsToJoin(a, b)}, {b.version, FieldsToJoin(b, a)}, with_expiry);
  if (state.writes().empty() && joined->increments.Any()) return SumOf(joined->increments);
  Value value = state.Encode(&joined->fields);
  if (LosesType(a, b, value)) on_loss(b.version, a.version);
  if (LosesType(b, a, value)) on_loss(a.version, b.version);
  return value;
}

// Whether an expiry that `side` did not know ends its new fields before `other` could ever show them.
bool LosesToExpiry(const Sibling& side, const Sibling& other, const Amendments& joined,
                   uint64_t now_unix_ms) {
  const bool has_expired = joined.ExpiresUnixMs() != 0 && joined.ExpiresUnixMs() <= now_unix_ms;
  return has_expired && side.version.IsVisible(now_unix_ms) && side.HasFieldWrite(other, /*is_known=*/false);
}

// A change of fields has seen the increments that they hide, and removes them.
Value ChangeFields(const MapChange& change, const Version* current, const Timestamp& timestamp,
                   Amendments* amendments) {
  MapState state = current == nullptr ? MapState() : MapStateOf(*current, *amendments);
  state.Apply(change, timestamp);
  std::string fields;
  Value value = state.Encode(&fields);
  amendments->fields = std::move(fields);
  amendments->field_changes = {timestamp};
  amendments->increments = {};
  return value;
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
  std::string out;
  PutTimestampOrNone(amendments.base, &out);
  PutVarint(amendments.generation, &out);
  PutTimestampOrNone(amendments.tombstone, &out);
  PutVarint(amendments.generation_after_tombstone, &out);
  PutVarint(amendments.expiries.size(), &out);
  for (const auto& [change, expires_unix_ms] : amendments.expiries) {
    PutTimestampOrNone(change, &out);
    PutVarint(expires_unix_ms, &out);
  }
  const Increments& increments = amendments.increments;
  out.push_back(increments.start ? 1 : 0);
  if (increments.start) PutBigEndian64(static_cast<uint64_t>(*increments.start), &out);
  PutVarint(increments.parts.size(), &out);
  for (const auto& [origin, part] : increments.parts) {
    PutTimestampOrNone({part.last, origin}, &out);
    PutVarint(part.first, &out);
    PutSum(part.sum, &out);
  }
  PutTimestampOrNone(increments.folded_at, &out);
  PutVarint(increments.folded.size(), &out);
  for (const auto& [node_id, sum] : increments.folded) {
    PutString(node_id, &out);
    PutSum(sum, &out);
  }
  if (!amendments.HasChangedFields() && amendments.renewals.empty()) return out;
  PutTimestamps(amendments.field_changes, &out);
  PutString(amendments.fields, &out);
  if (!amendments.renewals.empty()) PutTimestamps(amendments.renewals, &out);
  return out;
}

bool HasValidAmendments(const Version& version) {
  if (version.IsEmptyMap() && version.expires_unix_ms != kEmptyMapExpiresUnixMs) return false;
  if (version.amendments.empty()) return true;
  const std::optional<Amendments> amendments = DecodeAmendments(version);
  return amendments && MapState::Decode(version, amendments->base, amendments->fields);
}

Amendments AmendmentsOf(const Version& version) {
  if (!version.amendments.empty()) {
    std::optional<Amendments> amendments = DecodeAmendments(version);
    LAMPPOST_CHECK(amendments.has_value(), "amendments are checked when they are read or received");
    return *std::move(amendments);
  }
  Amendments amendments;
  amendments.base = version.timestamp;
  if (version.IsTombstone()) amendments.tombstone = version.timestamp;
  if (version.value) amendments.increments.start = IntegerOf(*version.value);
  if (version.expires_unix_ms != 0) amendments.expiries.emplace(version.timestamp, version.expires_unix_ms);
  return amendments;
}

MapState MapStateOf(const Version& version, const Amendments& amendments) {
  std::optional<MapState> state = MapState::Decode(version, amendments.base, amendments.fields);
  LAMPPOST_CHECK(state.has_value(), "amendments are checked when they are read or received");
  return *std::move(state);
}

size_t AmendedBytes(const Version& version) {
  if (!version.value) return 0;
  const std::string& bytes = version.value->bytes;
  if (!HasFields(version.value->kind)) return bytes.size();
  return std::max(SizeOfMap(bytes), bytes.size() + version.amendments.size());
}

bool IsEmptied(const Version& version) {
  if (!version.replaces_expired || version.amendments.empty()) return version.IsEmptyMap();
  const Amendments amendments = AmendmentsOf(version);
  return amendments.generation_after_tombstone == amendments.generation;
}

bool IsMerge(const Version& version) {
  if (version.amendments.empty()) return false;
  const Amendments amendments = AmendmentsOf(version);
  const auto own = amendments.increments.parts.find(version.timestamp.origin);
  const bool is_increment =
      own != amendments.increments.parts.end() && own->second.last == version.timestamp.counter;
  return !is_increment && amendments.expiries.count(version.timestamp) == 0 &&
         !amendments.field_changes.contains(version.timestamp) && amendments.tombstone != version.timestamp;
}

Version LatestContent(Version version) {
  if (version.amendments.empty()) return version;
  Amendments amendments = AmendmentsOf(version);
  if (version.IsEmptyMap()) {
    version.value.reset();
    version.expires_unix_ms = 0;
    amendments.fields.clear();
    version.amendments = EncodeAmendments(amendments);
  }
  Timestamp latest = std::max(amendments.base, amendments.increments.folded_at);
  for (const auto& [origin, part] : amendments.increments.parts)
    latest = std::max(latest, {part.last, origin});
  if (!amendments.field_changes.empty()) latest = std::max(latest, *amendments.field_changes.rbegin());
  if (!amendments.renewals.empty()) latest = std::max(latest, *amendments.renewals.rbegin());
  if (latest.counter == 0 || latest == version.timestamp) return version;
  version.timestamp = latest;
  version.causal_context = {};
  version.request = {};
  amendments.tombstone = {};
  amendments.expiries.clear();
  version.amendments = latest == amendments.base ? "" : EncodeAmendments(amendments);
  return version;
}

// | the key's version              | a write of content starts from | other operations start from |
// | none                           | nothing                        | nothing                     |
// | expired, or its tombstone      | an empty next generation       | the version's amendments    |
// | an empty map, or its tombstone | its generation, without expiry | the version's amendments    |
// | any other                      | the amendments, after a check  | the version's amendments    |
absl::StatusOr<Amendments> PrepareAmendment(const Operation& operation, const Version* current,
                                            uint64_t now_unix_ms) {
  if (current == nullptr) return Amendments();
  Amendments amendments = AmendmentsOf(*current);
  if (!operation.AmendsContent()) return amendments;
  if (current->replaces_expired || current->IsExpired(now_unix_ms)) {
    if (!IsEmptied(*current)) {
      ++amendments.generation;
      amendments.field_changes.clear();
    }
    amendments.expiries.clear();
    amendments.increments = {};
    amendments.fields.clear();
    amendments.renewals.clear();
    return amendments;
  }
  const auto* increment = operation.As<action::Increment>();
  if (increment == nullptr) return amendments;
  const Value* const value = current->value ? &*current->value : nullptr;
  const absl::Status status = CheckIncrement(operation.key, value, amendments.increments, increment->delta);
  if (!status.ok()) return status;
  return amendments;
}

void Amend(const Operation& operation, const Version* current, Amendments amendments, uint64_t now_unix_ms,
           Increments::IsFinished may_fold, Version* version) {
  if (operation.Is<action::RemoveExpired>()) {
    amendments.tombstone = version->timestamp;
    amendments.generation_after_tombstone = amendments.generation + (current->IsEmptyMap() ? 0 : 1);
    amendments.fields.clear();
    version->amendments = EncodeAmendments(amendments);
    return;
  }
  const std::optional<ExpiryChange> expiry = operation.RequestedExpiry();
  if (expiry && !(expiry->if_no_expiry && amendments.ExpiresUnixMs() != 0))
    amendments.expiries = {{version->timestamp, expiry->to.UnixMs(now_unix_ms)}};
  if (expiry && expiry->is_renewal) amendments.renewals = {version->timestamp};
  if (const auto* change = operation.As<action::ChangeFields>()) {
    version->value = ChangeFields(change->map, current, version->timestamp, &amendments);
  } else if (const auto* increment = operation.As<action::Increment>()) {
    amendments.increments.Add(version->timestamp, increment->delta, may_fold);
    version->value = SumOf(amendments.increments);
  } else {
    LAMPPOST_CHECK(current != nullptr, "only content can amend a missing key");
    version->value = current->value;
  }
  version->expires_unix_ms = ExpiryOf(*version->value, amendments);
  version->amendments = EncodeAmendments(amendments);
}

Version CollectedTombstone(const Origin& node, const VersionVector& version_vector) {
  Version tombstone;
  tombstone.timestamp = {version_vector.Max(), node};
  tombstone.causal_context = CausalContext(version_vector, tombstone.timestamp.counter);
  tombstone.amendments = EncodeAmendments({});
  return tombstone;
}

// | base and generation of the two versions | result                                              |
// | equal                                   | their amendments, joined                            |
// | different                               | the higher version                                  |
// | different, and the higher one is stale  | the lower version, which began after their deletion |
action::StoreMerge MergeAmendments(const Version& a, const Version& b, uint64_t now_unix_ms,
                                   LossCallback on_loss, FieldLossCallback on_field_loss) {
  Sibling first(a);
  Sibling second(b);
  RecoverBase(first, &second);
  RecoverBase(second, &first);
  const Sibling* winner = &first;
  const Sibling* loser = &second;
  if (winner->Rank() < loser->Rank()) std::swap(winner, loser);

  action::StoreMerge merged;
  Amendments amendments;
  if (first.Rank() == second.Rank()) {
    amendments = Join(first, second, on_loss);
    merged.value = first.state.HasChangedFields() || second.state.HasChangedFields()
                       ? JoinedFields(first, second, &amendments, on_loss, on_field_loss)
                       : JoinedValue(first, second, amendments.increments);
    merged.replaces_expired = !merged.value && (a.replaces_expired || b.replaces_expired);
    if (LosesToExpiry(first, second, amendments, now_unix_ms)) on_loss(b, a);
    if (LosesToExpiry(second, first, amendments, now_unix_ms)) on_loss(a, b);
  } else {
    if (WasDeleted(*winner, *loser)) std::swap(winner, loser);
    if (LosesWrites(*winner, *loser)) on_loss(winner->version, loser->version);
    amendments = winner->state;
    merged.value = winner->version.value;
    merged.replaces_expired = winner->version.replaces_expired;
  }
  const bool has_later_tombstone =
      loser->state.base == amendments.base && winner->state.tombstone < loser->state.tombstone;
  const Amendments& latest = has_later_tombstone ? loser->state : winner->state;
  amendments.tombstone = latest.tombstone;
  amendments.generation_after_tombstone = latest.generation_after_tombstone;
  if (merged.value) merged.expires_unix_ms = ExpiryOf(*merged.value, amendments);
  merged.amendments = EncodeAmendments(amendments);
  return merged;
}

}  // namespace lamppost::kv
