#include "services/kv/core/replication/ledger.h"

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The highest valid count of dropped entries. No node reaches it, and the sum over all nodes cannot overflow.
constexpr uint64_t kDroppedMax = uint64_t{1} << 50;
// The number of entries that one event can delete.
constexpr size_t kDeletedMax = 200;
// If the ledger exceeds its bounds for this long, every node enforces them.
constexpr uint64_t kOthersBoundAfterMs = 5000;
// A *place* is a client's key, or one element of that key. The index identifies a place by this many leading
// bytes of the key plus hashes, so that a request for a prefix reads few unrelated entries.
constexpr size_t kPlaceKeyBytesMax = 64;

std::string PlaceOf(absl::string_view key, const std::optional<std::string>& field = {}) {
  constexpr size_t kHashBytes = 17;
  return absl::StrCat(key.substr(0, kPlaceKeyBytesMax), std::string(1, '\0'),
                      ConflictKeyEnd(key).substr(0, kHashBytes),
                      field ? ConflictKeyEnd(*field).substr(0, kHashBytes) : "");
}

size_t BytesOf(const Conflict& conflict) {
  const auto of = [](const Version& version) { return version.value ? version.value->bytes.size() : 0; };
  return sizeof(Conflict) + conflict.key.size() + (conflict.field ? conflict.field->size() : 0) +
         of(conflict.loser) + of(conflict.winner);
}

Cutoff CutoffOf(const Version* header) {
  return header == nullptr ? Cutoff() : AmendmentsOf(*header).cutoff;
}

// Builds the winning version for the entry of an element. `element` and `header` are null if they do not
// exist.
Version WinnerOf(const Timestamp& timestamp, const Version* element, const Version* header) {
  Version winner;
  winner.timestamp = timestamp;
  if (element != nullptr) winner.value = ShownValue(*element, CutoffOf(header));
  if (winner.value && header != nullptr) winner.expires_unix_ms = header->expires_unix_ms;
  return winner;
}

// Returns the writes of an element that the next version, `successor`, has dropped without overwriting them.
// This happens if `successor` is an increment, and the collection's header on the incrementing node had cut
// off those writes.
std::vector<Timestamp> DroppedWrites(const Version& version, const Version& successor) {
  const ElementState state = ElementStateOf(successor);
  const std::vector<Timestamp> kept = state.Writes();
  std::vector<Timestamp> writes = ElementStateOf(version).Writes();
  std::erase_if(writes, [&](const Timestamp& write) {
    return write < state.put || absl::c_linear_search(kept, write) || !successor.Knew(write);
  });
  return writes;
}

bool IsValidConflict(const Conflict& conflict, uint64_t counter, const VersionVector& known) {
  const auto is_valid = [&](const Version& version) {
    const bool is_readable = !version.value || IsWellFormed(*version.value);
    return is_readable && version.expires_unix_ms <= kUnixMsMax && version.timestamp.counter <= counter &&
           IsPlausible(version.timestamp.origin, known);
  };
  const std::string stored_key =
      conflict.field ? EncodeElementKey({conflict.key, conflict.kind, *conflict.field}) : conflict.key;
  return CheckKey(conflict.key).ok() && CheckStoredKey(stored_key).ok() &&
         conflict.found_unix_ms <= kUnixMsMax && is_valid(conflict.loser) && is_valid(conflict.winner) &&
         !conflict.loser.IsHeader() && (conflict.loser.value || !conflict.field);
}

}  // namespace

bool IsValidLedgerRecord(const KeyedVersion& entry, const VersionVector& known) {
  const auto& [key, version] = entry;
  if (!version.value) return IsConflictKey(key) || IsEndedWritesKey(key);
  if (IsConflictKey(key)) {
    const absl::StatusOr<Conflict> conflict = ReadConflict(key, version);
    return conflict.ok() && IsValidConflict(*conflict, version.timestamp.counter, known);
  }
  if (IsEndedWritesKey(key)) {
    const absl::StatusOr<EndedWrites> ended = ReadEndedWrites(key, version);
    return ended.ok() && CheckKey(ended->key).ok() && IsPlausible(ended->winner.origin, known);
  }
  const absl::StatusOr<uint64_t> dropped = DecodeLedgerDropped(version.value->bytes);
  return dropped.ok() && *dropped <= kDroppedMax && CheckNodeId(key.substr(kLedgerDroppedPrefix.size())).ok();
}

// The index also knows an entry whose stored record has become corrupt. The table also knows deleted entries.
bool Ledger::IsRecorded(const std::string& stored_key) const {
  if (records_.contains(stored_key)) return true;
  const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(stored_key);
  return held.ok() && held->has_value();
}

void Ledger::OnRecordChanged(const std::string& stored_key, const Version* version) {
  const bool exists = version != nullptr && version->value;
  if (absl::StartsWith(stored_key, kLedgerDroppedPrefix)) {
    const absl::StatusOr<uint64_t> dropped = exists ? DecodeLedgerDropped(version->value->bytes) : 0;
    if (dropped.ok()) dropped_[stored_key.substr(kLedgerDroppedPrefix.size())] = *dropped;
    return;
  }
  std::string place;
  Places* places = nullptr;
  if (exists && IsConflictKey(stored_key)) {
    const absl::StatusOr<Conflict> conflict = ReadConflict(stored_key, *version);
    if (!conflict.ok()) return;
    place = PlaceOf(conflict->key, conflict->field);
    if (conflict->resolution == Resolution::kOpen) places = &open_;
  } else if (exists) {
    const absl::StatusOr<EndedWrites> ended = ReadEndedWrites(stored_key, *version);
    if (!ended.ok()) return;
    place = PlaceOf(ended->key);
    places = &ended_writes_;
  }
  if (const auto it = records_.find(stored_key); it != records_.end()) {
    const Record& record = it->second;
    LAMPPOST_CHECK(record.bytes <= bytes_, "the total includes every record");
    bytes_ -= record.bytes;
    by_counter_.erase({record.counter, stored_key});
    open_.erase({record.place, stored_key});
    ended_writes_.erase({record.place, stored_key});
    records_.erase(it);
  }
  if (!exists) return;
  Record added = {version->timestamp.counter, stored_key.size() + version->value->bytes.size(),
                  std::move(place)};
  const auto& [key, record] = *records_.emplace(stored_key, std::move(added)).first;
  bytes_ += record.bytes;
  by_counter_.emplace(record.counter, key);
  if (places != nullptr) places->emplace(record.place, key);
  LAMPPOST_CHECK(records_.size() == by_counter_.size(), "both indexes have every record");
}

void Ledger::VisitOpen(absl::string_view key, bool is_prefix,
                       absl::FunctionRef<bool(const std::string& stored_key)> visit) const {
  const std::string start = is_prefix ? std::string(key.substr(0, kPlaceKeyBytesMax)) : PlaceOf(key);
  for (auto it = open_.lower_bound({start, ""}); it != open_.end() && absl::StartsWith(it->first, start);
       ++it) {
    if (!visit(std::string(it->second))) return;
  }
}

bool Ledger::AddLoss(const std::string& stored_key, const Version& winner, const Version& loser) {
  const bool is_conflict = !IsInternalKey(stored_key) && Add(stored_key, winner, loser, /*is_undone=*/false);
  if (is_conflict) ++conflicts_;
  return is_conflict;
}

void Ledger::AddUndone(const std::string& stored_key, const Version* restored, const Version& undone) {
  Version absent;
  absent.timestamp = undone.timestamp;
  Add(stored_key, restored == nullptr ? absent : *restored, undone, /*is_undone=*/true);
}

// A collection header that loses gets no entry, because it has no content of its own.
bool Ledger::Add(const std::string& stored_key, const Version& winner, const Version& loser, bool is_undone) {
  if (IsElementKey(stored_key)) return AddElement(stored_key, winner, loser, is_undone);
  if (loser.replaces_expired || loser.IsHeader()) return true;
  if (loser.value != winner.value || (!is_undone && AmendmentsOf(loser).increments.Any())) {
    Queue({.key = stored_key,
           .loser = LatestContent(loser),
           .winner = LatestContent(winner),
           .is_undone = is_undone});
  }
  return true;
}

// The removal of an element gets no entry if it loses, because on a single Redis server a later write would
// override the removal, too.
//
// The collection's header has already been merged or restored, so the header may have cut off the loser. Only
// an EndedWrites record can tell whether a client removed the loser on purpose, so the loser also goes into
// ending_ for FindEnd.
bool Ledger::AddElement(const std::string& stored_key, const Version& winner, const Version& loser,
                        bool is_undone) {
  const std::optional<ElementKey> element = ParseElementKey(stored_key);
  if (!element || loser.IsTombstone() || IsGroupElement(element->kind, element->name)) return false;
  if (!is_undone) ending_.push_back({stored_key, loser, std::nullopt});
  const std::string key(element->key);
  const Version* const header = table_->Find(key).value_or(nullptr);
  std::optional<Version> lost = LiveContent(loser, CutoffOf(header));
  Version won = WinnerOf(winner.timestamp, &winner, header);
  if (!lost || (lost->value == won.value && (is_undone || lost->amendments.empty()))) return false;
  if (header != nullptr && header->IsHeader()) lost->expires_unix_ms = header->expires_unix_ms;
  Queue({.key = key,
         .loser = *std::move(lost),
         .winner = std::move(won),
         .field = std::string(element->name),
         .kind = element->kind,
         .is_undone = is_undone});
  return true;
}

void Ledger::RecordEndedWrites(const EndedWrites& ended, Write write) {
  uint64_t end_unix_ms = group_->unix_ms + limits().age_max_ms;
  if (ended.expires_unix_ms != 0) end_unix_ms = std::min(end_unix_ms, ended.expires_unix_ms);
  std::string bytes = EncodeEndedWrites(ended);
  std::string stored_key = EndedWritesKey(bytes);
  if (end_unix_ms <= group_->unix_ms || records_.contains(stored_key)) return;
  const absl::Status status =
      write({{std::move(stored_key),
              action::Put{{Value::Kind::kData, std::move(bytes)}, Expiry::At(end_unix_ms)}}});
  if (!status.ok())
    group_->Warn(absl::StrCat("cannot record the lost elements of key ", ended.key, ": ", status.message()));
}

std::vector<absl::string_view> Ledger::EndedWritesAfter(absl::string_view key, uint64_t counter) const {
  std::vector<absl::string_view> stored_keys;
  if (ended_writes_.empty()) return stored_keys;
  const std::string place = PlaceOf(key);
  for (auto it = ended_writes_.lower_bound({place, ""}); it != ended_writes_.end() && it->first == place;
       ++it) {
    if (records_.find(it->second)->second.counter > counter) stored_keys.push_back(it->second);
  }
  return stored_keys;
}

// Remembers the element whenever an EndedWrites may concern it. The index alone cannot decide that, because
// it does not have the EndedWrites of the current group yet. Such a record may even result from the very
// message that brings the successor, or from a full Sync that drops an element that is still live here. So,
// apart from the elements of consumer groups, an element is ignored only if its successor drops no writes, or
// if it has no successor and the index proves that no EndedWrites concerns it.
void Ledger::OnElementEnding(const std::string& stored_key, const Version& version,
                             const Version* successor) {
  if (IsGroupElementKey(stored_key)) return;
  if (successor != nullptr) {
    if (!DroppedWrites(version, *successor).empty()) ending_.push_back({stored_key, version, *successor});
    return;
  }
  const uint64_t oldest_counter = version.amendments.empty() ? version.timestamp.counter : 0;
  const std::optional<ElementKey> element = ParseElementKey(stored_key);
  if (!element) return;
  if (table_->HasChangedSystemKeys() || !table_->version_vector().Covers(version.timestamp) ||
      ShownValue(version, table_->collections()->Find(element->key, element->kind)->state.cutoff) ||
      !EndedWritesAfter(OwnerOf(stored_key), oldest_counter).empty())
    ending_.push_back({stored_key, version, std::nullopt});
}

// Returns the EndedWrites that explains why the element's writes were lost in a conflict. Returns nullopt if
// a client removed the writes on purpose, or if the writes expired.
//
// If no such record is stored, writes are lost only if an element has arrived before the collection header
// that was written together with it. The result is then constructed here:
//
// | the early element is | the writes are lost if                                                       |
// | the ending element   | a concurrent Put or Delete of the key has cut the writes off                 |
// | its successor        | they are live here, and the successor has missed an extension of the expiry  |
std::optional<EndedWrites> Ledger::FindEnd(const EndingElement& ending) const {
  const ElementKey element = *ParseElementKey(ending.stored_key);
  const ElementState state = ElementStateOf(ending.version);
  const std::vector<Timestamp> writes = state.Writes();
  if (writes.empty()) return std::nullopt;
  // If several records match, use the record that describes the earliest loss, when the most writes were
  // still live. Suppose that two Deletes have each cut off one increment of the same field. The entry for the
  // earlier Delete then contains both increments.
  std::optional<EndedWrites> earliest;
  int most_live = 0;
  for (const absl::string_view found : EndedWritesAfter(element.key, absl::c_min_element(writes)->counter)) {
    const std::string stored_key(found);
    const Version* const record = table_->Find(stored_key).value_or(nullptr);
    if (record == nullptr) continue;
    absl::StatusOr<EndedWrites> ended = ReadEndedWrites(stored_key, *record);
    if (!ended.ok() || ended->key != element.key || ended->kind != element.kind || !ended->Includes(state))
      continue;
    const int live = absl::c_count_if(writes, [&](const auto& write) { return ended->before.IsLive(write); });
    if (live <= most_live) continue;
    earliest = *std::move(ended);
    most_live = live;
    if (std::cmp_equal(live, writes.size())) break;
  }
  if (earliest) return earliest;
  const Version* const header = table_->Find(std::string(element.key)).value_or(nullptr);
  if (header == nullptr) return std::nullopt;
  const Amendments amendments = AmendmentsOf(*header);
  const auto is_ended_unseen = [&](const Timestamp& write) {
    return !table_->version_vector().Covers(write) && !header->Knew(write) && write < amendments.cutoff.base;
  };
  EndedWrites ended;
  ended.winner = amendments.cutoff.base;
  if (absl::c_any_of(writes, is_ended_unseen)) return ended;
  if (!ending.successor || !header->IsHeader() || header->value->kind != element.kind) return std::nullopt;
  const auto is_missed = [&](const auto& change) { return !ending.successor->Knew(change.first); };
  const auto is_live = [&](const Timestamp& write) { return amendments.cutoff.IsLive(write); };
  if (absl::c_none_of(amendments.expiries, is_missed) ||
      absl::c_none_of(DroppedWrites(ending.version, *ending.successor), is_live))
    return std::nullopt;
  ended.before = amendments.cutoff;
  ended.expires_unix_ms = header->expires_unix_ms;
  ended.winner = ending.successor->timestamp;
  ended.rule = DecidedBy::kExpiry;
  return ended;
}

void Ledger::AddEnded(const EndingElement& ending) {
  const std::optional<EndedWrites> ended = FindEnd(ending);
  if (!ended) return;
  const ElementKey element = *ParseElementKey(ending.stored_key);
  const std::string key(element.key);
  Version lost = *LiveContent(ending.version, ended->before);  // FindEnd has found a live write.
  lost.expires_unix_ms = ended->expires_unix_ms;
  const Version* const header = table_->Find(key).value_or(nullptr);
  Version won = WinnerOf(ended->winner, table_->Find(ending.stored_key).value_or(nullptr), header);
  if (lost.value == won.value && lost.amendments.empty() && !ending.successor) return;
  Queue({.key = key,
         .loser = std::move(lost),
         .winner = std::move(won),
         .field = std::string(element.name),
         .kind = element.kind,
         .ended_by = ended->rule});
}

// Sets the conflict's time and queues it for RecordLosses, unless it needs no entry or is already recorded.
void Ledger::Queue(Conflict conflict) {
  if (IsInternalKey(conflict.key)) return;
  const uint64_t unix_ms = group_->unix_ms;
  const Version& loser = conflict.loser;
  if (loser.IsTombstone() ? !conflict.winner.IsVisible(unix_ms) : loser.IsExpired(unix_ms)) return;
  conflict.found_unix_ms = unix_ms;
  std::string entry_key = ConflictKey(conflict);
  if (IsRecorded(entry_key)) return;  // Another node or code path has already recorded it.
  if (!losses_keys_.insert(std::move(entry_key)).second) return;
  const uint64_t bytes_max = std::min(limits().bytes_max, limits().group_bytes_max);
  if (BytesOf(conflict) > bytes_max) {  // Drop it, so that it does not displace all other entries.
    ++dropped_losses_;
    return;
  }
  if (conflict.is_undone) {
    ++undo_entries_;
    undo_bytes_ += BytesOf(conflict);
  }
  losses_.push_back(std::move(conflict));
  losses_bytes_ += BytesOf(losses_.back());
  while (losses_.size() > limits().entries_max || losses_bytes_ > bytes_max) {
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
  return {ConflictKey(conflict),
          action::Put{{Value::Kind::kData, EncodeConflict(conflict)},
                      Expiry::At(std::min(end_of_both, group_->unix_ms + limits().age_max_ms))}};
}

void Ledger::RecordLosses(Write write) {
  for (const EndingElement& ending : std::exchange(ending_, {})) AddEnded(ending);
  losses_bytes_ = 0;
  losses_keys_.clear();
  for (const Conflict& conflict : std::exchange(losses_, {})) {
    Operation entry = EntryOf(conflict);
    if (IsRecorded(entry.key)) continue;
    // Write each entry as a separate event, because a catch-up cannot split a large event into chunks.
    const absl::Status status = write({std::move(entry)});
    if (!status.ok()) {
      ++dropped_losses_;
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
    group_->Note("cannot count the dropped entries of the ledger",
                 {{"error", std::string(status.message())}});
}

// Deletes the oldest records until the ledger is an eighth below its limits, so that not every new entry
// causes a deletion. Records are deleted like any other key, so all nodes keep the same records regardless of
// the order of messages. Skips unreadable records, and returns the number deleted.
size_t Ledger::DropSurplus(Write write) const {
  const size_t entries_kept = limits().entries_max - limits().entries_max / 8;
  const uint64_t bytes_kept = limits().bytes_max - limits().bytes_max / 8;
  size_t entries_left = records_.size();
  uint64_t bytes_left = bytes_;
  size_t dropped = 0;
  for (auto it = by_counter_.begin(); entries_left > entries_kept || bytes_left > bytes_kept;) {
    std::vector<Operation> deletions;
    for (; deletions.size() < kDeletedMax && (entries_left > entries_kept || bytes_left > bytes_kept); ++it) {
      deletions.emplace_back(std::string(it->second), action::Delete());
      --entries_left;
      bytes_left -= records_.find(it->second)->second.bytes;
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

uint64_t Ledger::dropped() const {
  uint64_t sum = 0;
  for (const auto& [node_id, dropped] : dropped_) sum += dropped;
  return sum;
}

}  // namespace lamppost::kv
