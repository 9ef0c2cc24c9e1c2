#include "tests/sim/checks/ledger.h"

#include <algorithm>
#include <map>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

// Returns the entries in the node's store, without unreadable ones.
std::map<std::string, kv::Conflict> EntriesOf(const Node& node) {
  std::map<std::string, kv::Conflict> entries;
  kv::VersionReader versions(&node.disk().undamaged());
  const auto cursor = node.disk().ScanUndamaged(kv::Space::kData);
  for (; cursor->Valid(); cursor->Next()) {
    if (!kv::IsConflictKey(cursor->key())) continue;
    const absl::StatusOr<kv::Version> version = versions.Decode(cursor->value());
    if (!version.ok()) continue;
    absl::StatusOr<kv::Conflict> conflict = kv::ReadConflict(cursor->key(), *version);
    if (conflict.ok()) entries[std::string(cursor->key())] = *std::move(conflict);
  }
  return entries;
}

model::Reading ReadingOf(const kv::Version& version) {
  return {version.value, version.expires_unix_ms};
}

}  // namespace

void LedgerIsCorrect::CheckSize() {
  const size_t entries_max = facts().plan().ledger_entries_max;
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    const size_t entries = facts().node(node).replica().ledger().size();
    if (entries <= entries_max) continue;
    Violated(absl::StrCat("the ledger of node ", NodeId(node), " has ", entries, " entries, more than ",
                          entries_max));
  }
  std::set<std::string> recorded;
  const Write* drops = nullptr;
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      for (const Write::Change& change : write->changes) {
        if (kv::IsConflictKey(change.key)) recorded.insert(change.key);
        if (absl::StartsWith(change.key, kv::kLedgerDroppedPrefix) && write->committed) drops = write.get();
      }
    }
  }
  if (drops == nullptr || recorded.size() >= entries_max)
    return;  // Losses for which one group has no room are never recorded.
  Violated(absl::StrCat("write ", ToString(drops->timestamp),
                        " drops ledger entries, although there were never more than ", recorded.size()));
}

void LedgerIsCorrect::OnEnd() {
  CheckSize();
  const std::map<std::string, kv::Conflict> entries = EntriesOf(facts().node(0));
  std::set<std::string> dropped;
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      for (const Write::Change& change : write->changes) {
        if (!change.value) dropped.insert(change.key);
        if (change.value && kv::IsConflictKey(change.key)) CheckEntry(change);
      }
    }
  }
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      if (!write->internal && write->committed && !write->gone) CheckResolved(*write, entries, dropped);
    }
  }
}

// Ignores entries that have expired or were dropped. A node that did not know of the resolution may have
// recorded such a conflict again.
void LedgerIsCorrect::CheckResolved(const Write& write, const std::map<std::string, kv::Conflict>& entries,
                                    const std::set<std::string>& dropped) {
  for (const Write::Change& change : write.changes) {
    const auto entry = entries.find(change.key);
    if (entry == entries.end() || facts().IsRotten(change.key) || dropped.count(change.key) > 0) continue;
    Compared();
    if (entry->second.resolution != kv::Resolution::kOpen) continue;
    Violated(absl::StrCat("the conflict about ", ToString(entry->second.loser.timestamp), " of ",
                          entry->second.key, " was resolved by ", ToString(write.timestamp),
                          " and is open again"));
  }
}

// A tombstone that stands for an expiry, and a merge of changes of fields, appear with their own timestamp.
// An emptied map may appear as a tombstone.
std::vector<KeyState::Ptr> LedgerIsCorrect::StatesOf(const std::string& key,
                                                     const kv::Version& version) const {
  std::vector<KeyState::Ptr> states;
  for (const Write* write : facts().changes().at(key)) {
    const Write::Change& change = *write->Find(key);
    const bool is_equal = change.value == version.value || change.Content() == version.value;
    if (!is_equal || write->timestamp < version.timestamp) continue;
    const bool may_be_named = !change.value || change.state->HasChangedFields();
    if (change.state->LastContentWrite() == version.timestamp ||
        (may_be_named && write->timestamp == version.timestamp))
      states.push_back(change.state);
  }
  return states;
}

bool LedgerIsCorrect::KnewAll(const Write& winner, const KeyState& loser,
                              const kv::Conflict& conflict) const {
  const std::string& key = conflict.key;
  const bool loses_to_value = conflict.winner.value.has_value();
  return absl::c_all_of(EditsAtStake(loser, *winner.Find(key)->state, loses_to_value), [&](const Edit* edit) {
    return facts().Knew(winner, edit->timestamp, key).value_or(false);
  });
}

const char* LedgerIsCorrect::FlawOfKeyEntry(const kv::Conflict& conflict) const {
  const std::vector<KeyState::Ptr> losers = StatesOf(conflict.key, conflict.loser);
  const std::vector<KeyState::Ptr> winners = StatesOf(conflict.key, conflict.winner);
  const Write* const last = facts().Find(conflict.winner.timestamp);
  if (losers.empty() || winners.empty() || last == nullptr) return "no node has had one of the two values";
  const char* const why =
      WhyKeyCannotLose(ReadingOf(conflict.loser), losers, winners, conflict.found_unix_ms);
  if (why != nullptr) return why;
  const auto is_known = [&](const KeyState::Ptr& state) { return KnewAll(*last, *state, conflict); };
  return absl::c_all_of(losers, is_known) ? "the writer of the winner knew the loser" : nullptr;
}

const char* LedgerIsCorrect::FlawOfFieldEntry(const kv::Conflict& conflict) const {
  std::vector<KeyState::Ptr> states;
  for (const Write* write : facts().changes().at(conflict.key))
    states.push_back(write->Find(conflict.key)->state);
  return WhyFieldCannotLose(*conflict.field, ReadingOf(conflict.loser), ReadingOf(conflict.winner), states);
}

void LedgerIsCorrect::CheckEntry(const Write::Change& entry) {
  Compared();
  const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(entry.value->bytes);
  if (!conflict.ok()) return Violated("a node writes an unreadable entry into the ledger");
  const std::string& key = conflict->key;
  const model::Reading loser = ReadingOf(conflict->loser);
  const model::Reading winner = ReadingOf(conflict->winner);
  const auto violated = [&](const char* why) {
    Violated(absl::StrCat("the ledger has ", ToString(conflict->loser.timestamp), " of ", conflict->key,
                          ", which lost to ", ToString(conflict->winner.timestamp), ", although ", why));
  };
  if (const char* const why = WhyHarmless(loser, winner, conflict->found_unix_ms)) return violated(why);
  const uint64_t end_unix_ms = EntryExpiresUnixMs(loser, winner);
  if (end_unix_ms != 0 && entry.expires_unix_ms > end_unix_ms)
    return violated("the entry outlasts both values");
  if (facts().IsRotten(key)) return;
  const char* const why = conflict->field ? FlawOfFieldEntry(*conflict) : FlawOfKeyEntry(*conflict);
  if (why != nullptr && !facts().HasOrphan(key, *KeyState::Initial())) violated(why);
}

// Entries that were lost with a disk also count, because such a loss is excused for every write. So do those
// of a group whose process died during the commit.
bool LosingWritesAreRecorded::IsRecorded(const std::string& key, const Write& loser) const {
  const KeyState& state = *loser.Find(key)->state;
  return facts().changes().contains(kv::ConflictKey(state.LastContentWrite(), key)) ||
         (state.HasChangedFields() && facts().changes().contains(kv::ConflictKey(loser.timestamp, key)));
}

bool LosingWritesAreRecorded::IsRecorded(const std::string& key, const FieldEdit& edit) const {
  const auto [first, end] = entries_.equal_range(key);
  for (const Write* version : facts().changes().at(key)) {
    const KeyState& state = *version->Find(key)->state;
    if (HasLost(edit, state)) continue;
    const std::optional<kv::Value> of_field = state.ValueOf(edit.field);
    const auto keeps = [&](const auto& entry) {
      const kv::Conflict& conflict = entry.second;
      if (!conflict.field) return conflict.loser.value == state.Value();
      return !edit.IsDeletion() && conflict.field == edit.field && conflict.loser.value == of_field;
    };
    if (std::any_of(first, end, keeps) || HasLostToEqualValue(*version, key)) return true;
  }
  return false;
}

void LosingWritesAreRecorded::CollectEntries() {
  for (const auto& [key, writes] : facts().changes()) {
    if (!kv::IsConflictKey(key)) continue;
    const Write* last = nullptr;
    for (const Write* write : writes) {
      if (write->Find(key)->value && (last == nullptr || last->timestamp < write->timestamp)) last = write;
    }
    if (last == nullptr) continue;
    const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(last->Find(key)->value->bytes);
    if (conflict.ok()) entries_.emplace(conflict->key, *conflict);
  }
}

bool LosingWritesAreRecorded::HasLostToEqualValue(const Write& loser, const std::string& key) const {
  const Write::Change& lost = *loser.Find(key);
  const std::vector<const Write*>& writes = facts().changes().at(key);
  return std::any_of(writes.begin(), writes.end(), [&](const Write* other) {
    const Write::Change& won = *other->Find(key);
    return model::WhyHarmless({lost.Content()}, {won.Content()}, other->unix_ms) != nullptr &&
           lost.state->IsBelow(*won.state) && !other->version_vector.Covers(loser.timestamp);
  });
}

// A client knows what its session covers, and both versions of the conflicts that it resolves, even if its
// node has not received them.
bool LosingWritesAreRecorded::WasReplacedByAClient(const Write& write, const std::string& key) const {
  const std::vector<const Write*>& writes = facts().changes().at(key);
  return std::any_of(writes.begin(), writes.end(), [&](const Write* later) {
    if (later->timestamp <= write.timestamp) return false;
    if (later->unapplied_session.Covers(write.timestamp)) return true;
    const bool is_resolution = !later->internal && kv::IsConflictKey(later->changes.back().key);
    return is_resolution && later->Find(key)->edit->IsBase() &&
           later->Find(key)->causal_context.Includes(later->timestamp.counter, write.timestamp);
  });
}

// Whether another attempt of the same request has written the key, because the client had no answer.
bool LosingWritesAreRecorded::WasWrittenAgain(const Write& write, const std::string& key) const {
  const std::vector<const Write*>& writes = facts().changes().at(key);
  return std::any_of(writes.begin(), writes.end(), [&](const Write* other) {
    return other != &write && !write.request_id.empty() && other->request_id == write.request_id;
  });
}

void LosingWritesAreRecorded::CheckWrite(const Write& write, const std::string& key, const KeyState& last) {
  const Edit* const edit = write.Find(key)->edit;
  if (edit == nullptr) return;
  if (edit->verb == model::Verb::kChangeFields) {
    for (const FieldEdit& field : edit->fields) CheckField(write, key, field, last);
    return;
  }
  if (!HasLost(*edit, *write.Find(key)->state, last)) return;
  Compared();
  if (edit->has_ended) return;
  for (const Write* version : facts().changes().at(key)) {
    const KeyState& state = *version->Find(key)->state;
    if (!state.Contains(edit)) continue;
    if (IsRecorded(key, *version) || HasLostToEqualValue(*version, key)) return;
    // A Delete whose own tombstone was collected has taken effect at all members, and has not lost.
    if (!write.Find(key)->value && facts().IsCollectedExactly(key, version->timestamp)) return;
  }
  if (WasReplacedByAClient(write, key) || WasWrittenAgain(write, key) ||
      facts().HasOrphan(key, *KeyState::Initial()))
    return;
  Violated(absl::StrCat(ToString(write.timestamp), " of ", key, " was acknowledged, but the key ends with ",
                        ToString(last), ", and the ledger has no entry for the write"));
}

void LosingWritesAreRecorded::CheckField(const Write& write, const std::string& key, const FieldEdit& edit,
                                         const KeyState& last) {
  Compared();
  if (!HasLost(edit, last) || edit.has_ended || edit.edit->has_ended || IsRecorded(key, edit)) return;
  if (WasReplacedByAClient(write, key) || facts().HasOrphan(key, *KeyState::Initial())) return;
  Violated(absl::StrCat(ToString(write.timestamp), " has changed the field ", edit.field, " of ", key,
                        ", but the key ends with ", ToString(last),
                        ", and the ledger has no entry for the change"));
}

// A full ledger may count a loss without an entry, so nothing can be checked then.
void LosingWritesAreRecorded::OnEnd() {
  if (facts().node(0).replica().ledger().dropped() > 0) return;
  CollectEntries();
  for (const auto& [key, writes] : facts().changes()) {
    if (kv::IsSystemKey(key) || facts().IsRotten(key)) continue;
    const KeyState::Ptr last = facts().StateAt(0, key);
    for (const Write* write : writes) {
      if (write->committed && !write->gone) CheckWrite(*write, key, *last);
    }
  }
}

}  // namespace lamppost::sim
