#include "services/kv/core/replication/ledger.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The number of entries that one event can resolve.
constexpr size_t kResolvedMax = 100;
constexpr size_t kResolvedBytesMax = size_t{2} << 20;
// The highest valid number of dropped entries. No node can reach it, and the sum of all nodes does not
// overflow.
constexpr uint64_t kDroppedMax = uint64_t{1} << 50;
// The number of entries that one event can delete.
constexpr size_t kDeletedMax = 200;
// If the ledger exceeds its bounds for this long, every node enforces them.
constexpr uint64_t kOthersBoundAfterMs = 5000;

size_t BytesOf(const Conflict& conflict) {
  const auto of = [](const Version& version) { return version.value ? version.value->bytes.size() : 0; };
  return sizeof(Conflict) + conflict.key.size() + (conflict.field ? conflict.field->size() : 0) +
         of(conflict.loser) + of(conflict.winner);
}

// Returns what the ledger keeps of an element that shows this value, or nothing.
Version EntryOfElement(Value::Kind kind, const Version& element, std::optional<Value> shown,
                       uint64_t expires_unix_ms) {
  Version version;
  version.timestamp = element.timestamp;
  if (!shown) return version;
  version.expires_unix_ms = expires_unix_ms;
  version.value = kind == Value::Kind::kMap ? *std::move(shown) : Value{kind, ""};
  if (kind == Value::Kind::kMap) return version;
  Amendments amendments;
  amendments.additions = {element.timestamp};
  amendments.size = 1;
  version.amendments = EncodeAmendments(amendments);
  return version;
}

std::string LabelOf(const ElementKey& element) {
  constexpr size_t kLabelBytesMax = 200;
  if (element.kind == Value::Kind::kMap) return std::string(element.name);
  if (element.kind != Value::Kind::kStream) return Printable(element.name.substr(0, kLabelBytesMax));
  const absl::uint128 id = StreamIdOf(element.name);
  return absl::StrCat(absl::Uint128High64(id), "-", absl::Uint128Low64(id));
}

// Adds the write that gives the key or field of a conflict a value. The fields of a key share one operation.
void AddResolvingWrite(const Conflict& conflict, const std::optional<Value>& value, uint64_t expires_unix_ms,
                       std::map<std::string, Action>* writes) {
  const Expiry expiry = Expiry::At(expires_unix_ms);
  Action& write = (*writes)[conflict.key];
  if (!conflict.field) {
    write = PutOrDelete(value, expiry);
    return;
  }
  auto* change = std::get_if<action::ChangeFields>(&write);
  if (change == nullptr) change = &write.emplace<action::ChangeFields>();
  change->expiry = ChangeIfGiven(expiry);
  std::vector<FieldChange>& fields = change->map.fields;
  const auto is_before = [&](const FieldChange& field) { return field.name < *conflict.field; };
  fields.insert(std::partition_point(fields.begin(), fields.end(), is_before), {*conflict.field, value});
}

absl::Status Ambiguous(const std::string& key) {
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kConflictAmbiguous,
      absl::StrCat("key ", key, " has more than one open conflict: specify the loser or the field"));
}

absl::Status NotRestorable(const std::string& key) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
                   absl::StrCat("cannot restore the loser of key ", key,
                                ": the ledger does not keep the elements of a collection; keep the winner"));
}

}  // namespace

bool Ledger::IsRecorded(const std::string& entry_key) const {
  const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(entry_key);
  return held.ok() && held->has_value();
}

bool IsValidLedgerRecord(const KeyedVersion& entry, const VersionVector& known) {
  if (!entry.version.value) return IsConflictKey(entry.key);
  if (!IsConflictKey(entry.key)) {
    const absl::StatusOr<uint64_t> dropped = DecodeLedgerDropped(entry.version.value->bytes);
    return dropped.ok() && *dropped <= kDroppedMax &&
           CheckNodeId(entry.key.substr(kLedgerDroppedPrefix.size())).ok();
  }
  const absl::StatusOr<Conflict> conflict = ReadConflict(entry.key, entry.version);
  if (!conflict.ok() || !CheckKey(conflict->key).ok() || conflict->found_unix_ms > kUnixMsMax) return false;
  const uint64_t counter = entry.version.timestamp.counter;
  const auto is_valid = [&](const Version& version) {
    if (conflict->field && !IsUtf8(*conflict->field)) return false;
    const bool is_readable = !version.value || IsWellFormed(*version.value);
    return is_readable && version.expires_unix_ms <= kUnixMsMax && version.timestamp.counter <= counter &&
           IsPlausible(version.timestamp.origin, known);
  };
  return is_valid(conflict->loser) && is_valid(conflict->winner);
}

void Ledger::OnRecordChanged(const std::string& stored_key, const Version* version) {
  const bool exists = version != nullptr && version->value;
  if (!IsConflictKey(stored_key)) {
    const absl::StatusOr<uint64_t> dropped = exists ? DecodeLedgerDropped(version->value->bytes) : 0;
    if (dropped.ok()) dropped_[stored_key.substr(kLedgerDroppedPrefix.size())] = *dropped;
    return;
  }
  Entry entry;
  if (exists) {
    const absl::StatusOr<Conflict> conflict = ReadConflict(stored_key, *version);
    if (!conflict.ok()) return;
    entry = {version->timestamp.counter, stored_key.size() + version->value->bytes.size(),
             conflict->resolution == Resolution::kOpen, conflict->key, conflict->field};
  }
  if (const auto it = entries_.find(stored_key); it != entries_.end()) {
    LAMPPOST_CHECK(it->second.bytes <= bytes_ && (!it->second.is_open || open_ > 0),
                   "the totals include every entry");
    by_counter_.erase({it->second.counter, stored_key});
    bytes_ -= it->second.bytes;
    open_ -= it->second.is_open ? 1 : 0;
    entries_.erase(it);
  }
  if (!exists) return;
  by_counter_.emplace(entry.counter, stored_key);
  bytes_ += entry.bytes;
  open_ += entry.is_open ? 1 : 0;
  entries_.emplace(stored_key, std::move(entry));
  LAMPPOST_CHECK(entries_.size() == by_counter_.size(), "both indexes have every entry");
}

bool Ledger::AddLoss(const std::string& stored_key, const Version& winner, const Version& loser) {
  const bool is_conflict = Add(stored_key, winner, loser, /*is_undone=*/false);
  if (is_conflict) ++conflicts_;
  return is_conflict;
}

void Ledger::AddUndone(const std::string& stored_key, const Version* restored, const Version& undone) {
  Version absent;
  absent.timestamp = undone.timestamp;
  Add(stored_key, restored == nullptr ? absent : *restored, undone, /*is_undone=*/true);
}

bool Ledger::Add(const std::string& stored_key, const Version& winner, const Version& loser, bool is_undone) {
  if (const std::optional<ElementKey> element = ParseElementKey(stored_key))
    return AddElement(*element, winner, loser, is_undone);
  if (!loser.replaces_expired && (loser.value != winner.value || loser.IsHeader())) {
    // An undone removal has no addition of its own. Its latest content is that of the restored header.
    Queue({.key = stored_key,
           .loser = is_undone && loser.IsHeader() ? loser : LatestContent(loser),
           .winner = LatestContent(winner),
           .is_undone = is_undone});
  }
  return true;
}

// A removal that loses is no conflict, as at a single Redis. An undo has already restored the header.
bool Ledger::AddElement(const ElementKey& element, const Version& winner, const Version& loser,
                        bool is_undone) {
  const bool is_recorded = element.kind == Value::Kind::kMap ||
                           (!is_undone && (!loser.amendments.empty() ||
                                           (element.kind == Value::Kind::kStream && !winner.IsTombstone())));
  if (!is_recorded || loser.IsTombstone()) return false;
  const std::string key(element.key);
  const Version* const header = table_->Find(key).value_or(nullptr);
  const Cutoff cutoff = header == nullptr ? Cutoff() : AmendmentsOf(*header).cutoff;
  const std::optional<Value> won = ShownValue(winner, cutoff);
  const std::optional<Value> lost = ShownValue(loser, cutoff);
  if (!lost || lost == won) return false;
  const uint64_t expires_unix_ms = header != nullptr && header->IsHeader() ? header->expires_unix_ms : 0;
  Queue({.key = key,
         .loser = EntryOfElement(element.kind, loser, lost, expires_unix_ms),
         .winner = EntryOfElement(element.kind, winner, won, expires_unix_ms),
         .field = LabelOf(element),
         .is_undone = is_undone});
  return true;
}

// Completes the conflict with its time.
void Ledger::Queue(Conflict conflict) {
  const uint64_t unix_ms = group_->unix_ms;
  const Version& loser = conflict.loser;
  if (loser.IsTombstone() ? !conflict.winner.IsVisible(unix_ms) : loser.IsExpired(unix_ms)) return;
  conflict.found_unix_ms = unix_ms;
  const std::string entry_key = ConflictKey(conflict.loser.timestamp, conflict.key, conflict.field);
  if (IsRecorded(entry_key)) return;  // Another node, or another path, was faster.
  if (losses_keys_.contains(entry_key)) return;
  losses_keys_.insert(entry_key);
  if (BytesOf(conflict) > limits().bytes_max) {  // It must not displace all others.
    ++dropped_losses_;
    return;
  }
  losses_.push_back(std::move(conflict));
  losses_bytes_ += BytesOf(losses_.back());
  while (losses_.size() > limits().entries_max || losses_bytes_ > limits().bytes_max) {
    losses_bytes_ -= BytesOf(losses_.front());
    losses_.pop_front();
    ++dropped_losses_;
  }
}

Operation Ledger::EntryOf(const Conflict& conflict) const {
  const auto end_of = [](const Version& version) {
    return version.value && version.expires_unix_ms == 0 ? UINT64_MAX : version.expires_unix_ms;
  };
  const uint64_t end_of_both = std::max({end_of(conflict.loser), end_of(conflict.winner), uint64_t{1}});
  return {ConflictKey(conflict.loser.timestamp, conflict.key, conflict.field),
          action::Put{{Value::Kind::kData, EncodeConflict(conflict)},
                      Expiry::At(std::min(end_of_both, group_->unix_ms + limits().age_max_ms))}};
}

void Ledger::RecordLosses(Write write) {
  losses_bytes_ = 0;
  losses_keys_.clear();
  for (const Conflict& conflict : std::exchange(losses_, {})) {
    Operation entry = EntryOf(conflict);
    if (IsRecorded(entry.key)) continue;
    // Each one is a separate event, since a catch-up cannot split an event.
    const absl::Status status = write({std::move(entry)});
    if (!status.ok()) {
      group_->Warn(absl::StrCat("cannot record that ", ToString(conflict.loser.timestamp), " of key ",
                                conflict.key, " has lost to ", ToString(conflict.winner.timestamp), ": ",
                                status.message()));
    }
  }
}

void Ledger::EnforceBounds(bool is_first_responding, Write write) {
  if (!IsOver()) {
    over_since_ms_.reset();
  } else if (!over_since_ms_) {
    over_since_ms_ = group_->now_ms;
  }
  const bool is_due =
      over_since_ms_ && (is_first_responding || group_->now_ms - *over_since_ms_ >= kOthersBoundAfterMs);
  uint64_t dropped = std::exchange(dropped_losses_, 0);
  if (is_due) dropped += DropSurplus(write);
  if (dropped == 0) return;
  const auto before = dropped_.find(options_.node_id);
  if (before != dropped_.end()) dropped += before->second;
  const absl::Status status = write({{LedgerDroppedKey(options_.node_id),
                                      action::Put{{Value::Kind::kData, EncodeLedgerDropped(dropped)}}}});
  if (!status.ok())
    group_->Note(absl::StrCat("cannot count the dropped entries of the ledger: ", status.message()));
}

// Leaves some room, so that not every new entry causes a deletion. Entries are deleted like any other key, so
// that all nodes keep the same ones regardless of the order of messages. Returns the number of deleted
// entries, and skips unreadable ones.
size_t Ledger::DropSurplus(Write write) const {
  const size_t entries_kept = limits().entries_max - limits().entries_max / 8;
  const uint64_t bytes_kept = limits().bytes_max - limits().bytes_max / 8;
  size_t entries_left = entries_.size();
  uint64_t bytes_left = bytes_;
  size_t dropped = 0;
  for (auto it = by_counter_.begin(); entries_left > entries_kept || bytes_left > bytes_kept;) {
    std::vector<Operation> deletions;
    for (; deletions.size() < kDeletedMax && (entries_left > entries_kept || bytes_left > bytes_kept); ++it) {
      deletions.emplace_back(it->second, action::Delete());
      --entries_left;
      bytes_left -= entries_.at(it->second).bytes;
    }
    if (write(deletions).ok()) {
      dropped += deletions.size();
    } else {
      for (const Operation& deletion : deletions) {
        if (write({deletion}).ok()) ++dropped;
      }
    }
  }
  return dropped;
}

absl::StatusOr<const Version*> Ledger::FindVisible(const std::string& key) const {
  const absl::StatusOr<bool> has_value = table_->HasValue(key, group_->unix_ms);
  if (!has_value.ok()) return has_value.status();
  return *has_value ? table_->Find(key) : nullptr;
}

absl::StatusOr<std::optional<Value>> Ledger::PresentValue(const Conflict& conflict,
                                                          const Version& present) const {
  if (!conflict.field) return present.value;
  const absl::StatusOr<const Version*> element =
      table_->Find(EncodeElementKey({conflict.key, Value::Kind::kMap, *conflict.field}));
  if (!element.ok()) return element.status();
  return *element == nullptr ? std::nullopt : ShownValue(**element, AmendmentsOf(present).cutoff);
}

// An expired loser has nothing to give back. Neither has a collection, which fails a request for one key. A
// field needs a map. A request for many keys also spares those that have changed since their conflict,
// because the ledger does not show the client these values. present: the key's version if it has a value.
absl::StatusOr<bool> Ledger::MayRestoreLoser(const ResolutionRequest& request, const Conflict& conflict,
                                             const Version* present) const {
  if (conflict.loser.IsHeader() && !request.is_prefix) return NotRestorable(conflict.key);
  if (conflict.loser.IsExpired(group_->unix_ms) || conflict.loser.IsHeader()) return false;
  if (conflict.field && present != nullptr && present->value->kind != Value::Kind::kMap) return false;
  if (!request.is_prefix) return true;
  if (present == nullptr) return !conflict.winner.IsVisible(group_->unix_ms);
  const absl::StatusOr<std::optional<Value>> value = PresentValue(conflict, *present);
  if (!value.ok()) return value.status();
  // A header does not show whether its elements have changed.
  return *value == conflict.winner.value &&
         (!conflict.winner.IsHeader() || LatestContent(*present).timestamp == conflict.winner.timestamp);
}

// Returns the stored keys of the open entries that the request selects, the oldest first. Two entries of one
// key are ambiguous:
//
// | the request keeps | ambiguous                                    |
// | the winner        | never                                        |
// | the loser         | unless they concern two different fields     |
// | another value     | unless they concern the same field, or none  |
absl::StatusOr<std::vector<std::string>> Ledger::SelectOpen(const ResolutionRequest& request) const {
  const std::string start = request.loser ? ConflictKeyStart(*request.loser) : "";
  std::vector<std::string> stored_keys;
  std::map<absl::string_view, std::set<std::optional<std::string>>> fields_by_key;
  for (const auto& [counter, stored_key] : by_counter_) {
    if (!absl::StartsWith(stored_key, start)) continue;
    const Entry& entry = entries_.at(stored_key);
    const bool matches =
        request.is_prefix ? absl::StartsWith(entry.key, request.key) : entry.key == request.key;
    if (!matches || !entry.is_open || (request.field && entry.field != request.field)) continue;
    const absl::StatusOr<bool> exists = table_->HasValue(stored_key, group_->unix_ms);
    if (!exists.ok()) return exists.status();
    if (!*exists) continue;
    auto& fields = fields_by_key[entry.key];
    const bool is_new = fields.insert(entry.field).second;
    const bool overlaps = !is_new || (fields.size() > 1 && fields.contains(std::nullopt));
    if (request.keep == Resolution::kLoserKept && overlaps) return Ambiguous(entry.key);
    if (request.keep == Resolution::kOtherValue && fields.size() > 1) return Ambiguous(entry.key);
    stored_keys.push_back(stored_key);
  }
  return stored_keys;
}

// Returns the oldest open entries, up to the limit of one event.
absl::StatusOr<std::vector<Conflict>> Ledger::FindOpen(const ResolutionRequest& request,
                                                       bool* has_more) const {
  const absl::StatusOr<std::vector<std::string>> stored_keys = SelectOpen(request);
  if (!stored_keys.ok()) return stored_keys.status();
  std::vector<Conflict> open;
  size_t bytes = 0;
  for (const std::string& stored_key : *stored_keys) {
    const absl::StatusOr<const Version*> version = table_->Find(stored_key);
    if (!version.ok()) return version.status();
    absl::StatusOr<Conflict> conflict = ReadConflict(stored_key, **version);
    if (!conflict.ok()) return conflict.status();
    if (conflict->resolution != Resolution::kOpen) continue;
    bytes += (*version)->value->bytes.size();
    *has_more = !open.empty() && (open.size() == kResolvedMax || bytes > kResolvedBytesMax);
    if (*has_more) break;
    open.push_back(*std::move(conflict));
  }
  return open;
}

absl::StatusOr<Ledger::PlannedResolution> Ledger::PlanResolution(const Proposal& request,
                                                                 const VersionVector& version_vector) const {
  const ResolutionRequest& resolution = *request.resolution_request;
  PlannedResolution plan;
  absl::StatusOr<std::vector<Conflict>> open = FindOpen(resolution, &plan.has_more);
  if (!open.ok()) return open.status();
  std::vector<Conflict>& conflicts = *open;
  if (conflicts.empty() && !request.session.IsCoveredBy(version_vector)) {
    return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kSessionAhead,
                              "this node is behind the session, so the conflict may still arrive", 100);
  }
  if (conflicts.empty()) {
    return MakeError(absl::StatusCode::kNotFound, reasons::kConflictUnknown,
                     absl::StrCat("the ledger has no open conflict ",
                                  resolution.is_prefix ? "with the prefix " : "of key ",
                                  Printable(resolution.key.substr(0, kKeyBytesMax)),
                                  resolution.loser ? " with this loser" : ""));
  }
  plan.conflicts = conflicts.size();
  plan.proposal.session = request.session;
  // The winner is not written again: as a new base, it would replace concurrent writes, such as a logout.
  std::map<std::string, Action> writes;
  if (resolution.keep == Resolution::kOtherValue)
    AddResolvingWrite(conflicts.front(), resolution.value, /*expires_unix_ms=*/0, &writes);
  for (Conflict& conflict : conflicts) {
    conflict.resolution = resolution.keep;
    if (resolution.keep != Resolution::kLoserKept) continue;
    const absl::StatusOr<const Version*> present = FindVisible(conflict.key);
    if (!present.ok()) return present.status();
    const bool keeps_expiry = conflict.field && *present != nullptr;
    const absl::StatusOr<bool> may_restore = MayRestoreLoser(resolution, conflict, *present);
    if (!may_restore.ok()) return may_restore.status();
    if (*may_restore) {
      AddResolvingWrite(conflict, conflict.loser.value, keeps_expiry ? 0 : conflict.loser.expires_unix_ms,
                        &writes);
    } else {
      conflict.resolution = Resolution::kWinnerKept;
    }
  }
  for (auto& [key, write] : writes) {
    const Operation& operation = plan.proposal.operations.emplace_back(key, std::move(write));
    if (!operation.Is<action::ChangeFields>()) continue;
    if (absl::Status status = CheckContentOf(operation, SIZE_MAX); !status.ok()) return status;
  }
  for (const Conflict& conflict : conflicts) {
    plan.proposal.session =
        RaisedBy(conflict.winner, RaisedBy(conflict.loser, std::move(plan.proposal.session)));
    plan.proposal.operations.push_back(EntryOf(conflict));
  }
  return plan;
}

uint64_t Ledger::dropped() const {
  uint64_t sum = 0;
  for (const auto& [node_id, dropped] : dropped_) sum += dropped;
  return sum;
}

}  // namespace lamppost::kv
