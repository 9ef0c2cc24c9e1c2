#include "services/kv/core/replication/merger.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The number of keys that one message of a full Sync may delete. If there are more, the sender repeats the
// message for the rest.
constexpr size_t kDropsMax = 10000;
// The ledger keeps dropped elements in memory until the end of the group. To limit that memory, a dropped
// element counts towards kDropsMax as one more key for every kBytesForADrop bytes of its value.
constexpr size_t kBytesForADrop = 4096;

Arrival::Way WayOf(const SyncMessage& message) {
  if (message.full) return Arrival::Way::kFull;
  if (message.repair_buckets != 0) return Arrival::Way::kRepair;
  return message.progress != 0 ? Arrival::Way::kCatchUp : Arrival::Way::kLive;
}

Arrival ArrivalOf(const SyncMessage& message, uint64_t unix_ms) {
  return {WayOf(message), message.clock.origin.node_id, unix_ms};
}

}  // namespace

Refusal Merger::Merge(const SyncMessage& message, Condition others_may_know_more, OnLoss on_loss) {
  LAMPPOST_CHECK(siblings_.empty(), "the siblings of a message are merged before the next message");
  if (MayRestoreDeletedKeys(message, others_may_know_more)) return Refusal::kBusy;
  if (message.IsCatchUp()) group_->output.batch.MarkCold();
  if (message.full) return MergeFull(message, Values::kMerged, on_loss);
  if (message.repair_buckets != 0) return MergeRepair(message, on_loss);
  collector_->NoteWrites(EntriesOf(message).size());
  PrefetchUncovered(message);
  // Read all affected records first, so that a corrupt record cannot leave half of a batch applied.
  for (const auto& [key, version] : EntriesOf(message)) {
    if (data_->version_vector().Covers(version.timestamp)) continue;
    if (absl::Status status = table_->PrepareApply(key, version); !status.ok())
      return CannotMerge(key, status);
  }
  const Arrival arrival = ArrivalOf(message, group_->unix_ms);
  for (const KeyedVersion& entry : EntriesOf(message)) {
    // A covered version is already stored, or it has been overwritten, or it was deleted and its tombstone
    // collected.
    if (data_->version_vector().Covers(entry.version.timestamp)) continue;
    if (Refusal refusal = MergeEntry(entry, message, arrival, on_loss); refusal != Refusal::kNone)
      return refusal;
  }
  return Refusal::kNone;
}

Refusal Merger::CannotMerge(const std::string& key, const absl::Status& why) {
  group_->Note("cannot merge a key", {{"key", std::string(key)}, {"error", std::string(why.message())}});
  return Refusal::kStorage;
}

void Merger::PrefetchUncovered(const SyncMessage& message) {
  std::vector<absl::string_view> keys;
  keys.reserve(EntriesOf(message).size());
  for (const KeyedVersion& entry : EntriesOf(message)) {
    if (!data_->version_vector().Covers(entry.version.timestamp)) keys.push_back(entry.key);
  }
  message.IsCatchUp() ? table_->Prefetch(keys) : table_->PrefetchForWrite(keys);
}

// Whether the message belongs to a full Sync whose sender is missing deletions whose tombstones this node has
// already collected. The sender then needs a full Sync from this node, too.
bool Merger::LacksCollectedTombstones(const SyncMessage& message) const {
  return message.full && !data_->CappedGcWatermark().IsCoveredBy(message.to);
}

// Whether merging the message could bring back deleted keys, so that the sender has to retry later.
//
// Entries that the message's `to` does not cover came to the sender in an unfinished Sync. If the sender has
// not seen all tombstones that were collected here, these entries may include deleted keys. The entries
// cannot simply be skipped, because they may have overwritten versions that `to` covers. This node would then
// cover those versions without having them or their replacements.
//
// There is one exception. Suppose that two nodes have stopped waiting for each other, and that both have such
// entries from a third node. Each would refuse the other's full Sync forever, so neither refuses.
bool Merger::MayRestoreDeletedKeys(const SyncMessage& message, Condition others_may_know_more) const {
  if (message.repair_buckets != 0 || data_->gc_watermark().IsCoveredBy(message.to)) return false;
  if (LacksCollectedTombstones(message) && !message.gc_watermark.IsCoveredBy(data_->version_vector()))
    return false;
  const std::vector<KeyedVersion>& entries = EntriesOf(message);
  const bool exceeds_to = std::any_of(entries.begin(), entries.end(), [&](const KeyedVersion& entry) {
    return !message.to.Covers(entry.version.timestamp);
  });
  // If no other member can send the missing data, ignore the part of the GC watermark that is above this
  // node's own version vector.
  return exceeds_to && (others_may_know_more() || !data_->CappedGcWatermark().IsCoveredBy(message.to));
}

// Returns the current version if `key` is a system key and has one.
std::optional<Version> Merger::RecordAt(const std::string& key) {
  if (!IsSystemKey(key)) return std::nullopt;
  const absl::StatusOr<const Version*> present = table_->Find(key);
  return present.ok() && *present != nullptr ? std::make_optional(**present) : std::nullopt;
}

// Whether the entry may amend a key that was deleted here and whose tombstone is already collected. That can
// happen only if its writer had not seen that tombstone: a node with an old disk, a new member, or a member
// for which this node stopped waiting (horizon.h). The result is false for a full Sync whose sender covers
// the collected tombstones, because that sender has already applied these deletions to its versions.
bool Merger::MayAmendCollectedKey(const KeyedVersion& entry, const SyncMessage& message) {
  const Version& version = entry.version;
  if (version.amendments.empty() || version.IsTombstone() || IsSystemKey(entry.key)) return false;
  if (message.full &&
      (data_->version_vector().Covers(version.timestamp) || !LacksCollectedTombstones(message)))
    return false;
  const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(entry.key);
  return held.ok() && !*held && !GcWatermarkFor(entry.key, data_->state()).IsCoveredBy(RaisedBy(version, {}));
}

// Records the entry and `rival` as Siblings if they need more than last-writer-wins, and returns whether they
// were recorded. `rival` is the key's current version if that is concurrent with the entry, otherwise null.
// Concurrent versions of an element always become siblings, because the ledger can judge their conflict only
// after the collection's header has been merged, too. If a message has several versions of one key, each
// version includes the changes of the previous version, so only the last version is kept.
bool Merger::AddSibling(const KeyedVersion& entry, const Version* rival) {
  const Version& version = entry.version;
  if (const auto it = siblings_.find(entry.key); it != siblings_.end()) {
    it->second.received = version;
    if (MergeVersions(version, &it->second.held) == MergeResult::kReplaces) siblings_.erase(it);
    return true;
  }
  if (rival == nullptr) return false;
  if (rival->amendments.empty() && version.amendments.empty() && !IsElementKey(entry.key)) return false;
  siblings_.emplace(entry.key, Siblings{*rival, version});
  return true;
}

// Merges one entry. The entry counts as partially synced unless the version vector covers it now or at the
// end of this message.
Refusal Merger::MergeEntry(const KeyedVersion& entry, const SyncMessage& message, const Arrival& arrival,
                           OnLoss on_loss) {
  const Version& version = entry.version;
  const std::optional<Version> record = RecordAt(entry.key);
  std::optional<Version> rival;
  if (MayAmendCollectedKey(entry, message)) rival = CollectedTombstone(node_->me(), data_->version_vector());
  const absl::StatusOr<MergeResult> merge = table_->Apply(entry.key, version, arrival, &rival);
  if (!merge.ok()) return CannotMerge(entry.key, merge.status());
  const bool wins = *merge == MergeResult::kReplaces || *merge == MergeResult::kReplacesConcurrent;
  const bool is_covered = (message.last && message.to.Covers(version.timestamp)) ||
                          data_->version_vector().Covers(version.timestamp);
  if (wins && !is_covered) data_->CountPartiallySynced();
  if (!is_covered && !message.to.Covers(version.timestamp)) data_->SetMayHaveGaps(true);
  NoteReceived(version);
  data_->undo_log()->AddReceived(entry.key, version);
  if (version.IsTombstone()) collector_->NoteTombstone(version.timestamp.counter);
  const std::optional<Version>& other = IsSystemKey(entry.key) ? record : rival;
  const bool is_sibling = !IsSystemKey(entry.key) && AddSibling(entry, rival ? &*rival : nullptr);
  if (other && !is_sibling) on_loss(entry.key, wins ? version : *other, wins ? *other : version);
  group_->changes_state = true;
  return Refusal::kNone;
}

// Records the version's timestamp and request id. All versions of one event share both, so the work is
// usually needed only for the event's first version.
void Merger::NoteReceived(const Version& version) {
  if (version.timestamp == last_received_ && (version.amendments.empty() || version.request.id.empty()))
    return;
  last_received_ = version.timestamp;
  data_->NoteReceived(version.timestamp);
  if (version.request.id.empty()) return;
  data_->requests()->Record({version.request, version.timestamp, SumAfter(version)}, &group_->output.batch);
}

// Ignores a repair whose sender's version vector did not cover all tombstones that were collected here: a
// delayed repair could restore deleted keys.
Refusal Merger::MergeRepair(const SyncMessage& message, OnLoss on_loss) {
  if (!data_->gc_watermark().IsCoveredBy(message.from)) return Refusal::kNone;
  uint64_t changed = 0;
  for (const KeyedVersion& entry : EntriesOf(message)) {
    const Version& version = entry.version;
    const std::optional<Version> record = RecordAt(entry.key);
    if (const auto held = table_->Find(entry.key); held.ok() && !IsSystemKey(entry.key)) {
      if (AreConcurrent(MergeVersions(version, *held))) AddSibling(entry, *held);
    }
    const absl::StatusOr<bool> repaired =
        table_->Repair(entry.key, version, ArrivalOf(message, group_->unix_ms));
    if (!repaired.ok()) {
      group_->Note("cannot repair a key",
                   {{"key", std::string(entry.key)}, {"error", std::string(repaired.status().message())}});
      return Refusal::kStorage;
    }
    if (record) on_loss(entry.key, *repaired ? version : *record, *repaired ? *record : version);
    if (!*repaired) continue;
    ++changed;
    data_->NoteRepaired(version.timestamp);
    if (!data_->version_vector().Covers(version.timestamp)) {
      data_->CountPartiallySynced();
      data_->SetMayHaveGaps(true);
    }
    if (version.IsTombstone()) collector_->NoteTombstone(version.timestamp.counter);
  }
  if (changed > 0)
    group_->Note(absl::StrCat("repaired ", changed, changed == 1 ? " key" : " keys", " with data from ",
                              message.clock.origin.node_id));
  return Refusal::kNone;
}

Refusal Merger::MergeFull(const SyncMessage& message, Values values, OnLoss on_loss) {
  const auto failed = [&](const absl::Status& status) {
    group_->Note("cannot apply a full Sync", {{"error", std::string(status.message())}});
    return Refusal::kStorage;
  };
  // Adopt the sender's GC watermark with the first chunk already, because from now on keys may be dropped
  // here without leaving a tombstone.
  data_->RaiseGcWatermarks(message.gc_watermark, message.key_gc_watermark);
  const absl::StatusOr<size_t> dropped = DropUnsent(message);
  if (!dropped.ok()) return failed(dropped.status());
  if (*dropped > kDropsMax) return Refusal::kBusy;
  const Arrival arrival = ArrivalOf(message, group_->unix_ms);
  for (const KeyedVersion& entry : EntriesOf(message)) {
    // Even while values are skipped, store the EndedWrites records, which the ledger needs before it can
    // record dropped elements.
    if (values == Values::kSkipped && entry.version.value && !IsEndedWritesKey(entry.key)) continue;
    const absl::StatusOr<bool> replaced = ReplaceUnsent(entry, message.to);
    if (!replaced.ok()) return failed(replaced.status());
    const bool is_covered = data_->version_vector().Covers(entry.version.timestamp);
    if (is_covered && !*replaced) continue;
    if (Refusal refusal = MergeEntry(entry, message, arrival, on_loss); refusal != Refusal::kNone)
      return refusal;
  }
  return Refusal::kNone;
}

// Handles a key that this node has amended, and of which the sender of a full Sync has no version. If this
// node has an old disk, or the sender had stopped waiting for this node, the key may have been deleted and
// its tombstone collected in the meantime. So the local version and a substitute for that tombstone
// (CollectedTombstone) become Siblings.
void Merger::ConsiderUnsentAmendment(const std::string& key, const SyncMessage& message) {
  const absl::StatusOr<const Version*> held = table_->Find(key);
  if (!held.ok() || *held == nullptr || (*held)->amendments.empty() || (*held)->IsTombstone()) return;
  if (GcWatermarkFor(key, message).IsCoveredBy(RaisedBy(**held, {}))) return;
  // The substitute takes the timestamp of the latest write that `to` covers. With this node's origin, it
  // could have the same timestamp as a local write that the sender has not seen, and would delete that write.
  const auto latest = std::max_element(message.to.begin(), message.to.end(),
                                       [](const auto& a, const auto& b) { return a.second < b.second; });
  if (latest == message.to.end()) return;
  siblings_.emplace(key, Siblings{**held, CollectedTombstone(latest->first, message.to)});
}

// Deletes each key in the message's range that the message does not contain, although `to` covers the key's
// local version. The sender had received that version and now has no version of the key, so the key was
// deleted and its tombstone collected. Returns the number of deleted keys. A number above kDropsMax means
// that the sender must repeat the message.
absl::StatusOr<size_t> Merger::DropUnsent(const SyncMessage& message) {
  if (table_->IsBeyondAllKeys(message.full->start)) return 0;
  PrefetchUncovered(message);
  const std::vector<KeyedVersion>& entries = EntriesOf(message);
  const auto is_sent = [&](absl::string_view key) {
    const auto at =
        std::lower_bound(entries.begin(), entries.end(), key,
                         [](const KeyedVersion& entry, absl::string_view k) { return entry.key < k; });
    return at != entries.end() && at->key == key;
  };
  size_t dropped = 0;
  const auto consider = [&](const std::string& key) {
    const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(key);
    if (!held.ok()) return held.status();
    if (!*held || !message.to.Covers(**held)) return absl::OkStatus();
    // Show the element to the ledger first. The sender may have dropped the element before learning that the
    // element lost a conflict and needs a ledger entry.
    if (const Version* const element = IsElementKey(key) ? table_->Find(key).value_or(nullptr) : nullptr) {
      table_->NoteSwept(key, *element);
      if (element->value) dropped += element->value->bytes.size() / kBytesForADrop;
    }
    ++dropped;
    group_->changes_state = true;
    return table_->Drop(key);
  };
  // Changes of this group are not in the store yet.
  for (const std::string& key : table_->ChangedKeys(message.full->start, message.full->end)) {
    if (is_sent(key)) continue;
    if (absl::Status status = consider(key); !status.ok()) return status;
  }
  RecordDecoder decoder(&data_->state().dictionary);
  const auto cursor = store_->Scan(Space::kData, message.full->start, message.full->end);
  for (; cursor->Valid() && dropped <= kDropsMax; cursor->Next()) {
    if (is_sent(cursor->key())) continue;
    const absl::StatusOr<Version> version = decoder.Decode(cursor->value());
    if (!version.ok()) return version.status();
    if (!message.to.Covers(version->timestamp)) {
      if (!version->amendments.empty()) ConsiderUnsentAmendment(std::string(cursor->key()), message);
      continue;
    }
    if (absl::Status status = consider(std::string(cursor->key())); !status.ok()) return status;
  }
  if (!cursor->status().ok()) return cursor->status();
  return dropped;
}

// Removes the key's local version if the entry from a full Sync must replace it although MergeVersions would
// keep the local one. Returns whether a version was removed.
//
// | the local version          | removed | why                                                  |
// | is not above the entry     | no      | the ordinary merge handles it                        |
// | is not covered by `to`     | no      | the sender has not received the local version yet    |
// | is above the entry         | yes     | the sender no longer has it, so it was deleted       |
absl::StatusOr<bool> Merger::ReplaceUnsent(const KeyedVersion& entry, const VersionVector& to) {
  const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(entry.key);
  if (!held.ok()) return held.status();
  if (!*held || **held <= entry.version.timestamp || !to.Covers(**held)) return false;
  if (absl::Status status = table_->Drop(entry.key); !status.ok()) return status;
  return true;
}

absl::StatusOr<UndoLog::Step> Merger::TakeUndoStep() {
  absl::StatusOr<UndoLog::Step> step = data_->undo_log()->TakeStep(*store_, data_->state().dictionary);
  if (!step.ok()) return step;
  absl::Status status = table_->Find(step->key).status();
  status.Update(table_->Find(std::string(OwnerOf(step->key))).status());
  if (!status.ok()) return status;
  return step;
}

void Merger::Restore(const std::string& key, const std::optional<Version>& before) {
  absl::Status status = table_->Drop(key);
  if (before) status.Update(table_->Apply(key, *before, before->arrival).status());
  LAMPPOST_CHECK(status.ok(), "a key that has just been read is in the table");
  if (before && before->IsTombstone()) collector_->NoteTombstone(before->timestamp.counter);
  group_->changes_state = true;
}

void Merger::MergeAgain(const KeyedVersion& entry, OnLoss on_loss) {
  const Arrival arrival = {Arrival::Way::kLive, entry.version.timestamp.origin.node_id, group_->unix_ms};
  const Refusal refusal = MergeEntry(entry, SyncMessage(), arrival, on_loss);
  LAMPPOST_CHECK(refusal == Refusal::kNone, "a key that has just been restored is in the table");
}

}  // namespace lamppost::kv
