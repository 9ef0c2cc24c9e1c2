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

bool MayExpireTogether(const std::vector<KeyState::Ptr>& some, const std::vector<KeyState::Ptr>& others,
                       uint64_t unix_ms) {
  return absl::c_any_of(some, [&](const KeyState::Ptr& one) {
    return absl::c_any_of(
        others, [&](const KeyState::Ptr& other) { return KeyState::Join(one, other)->IsExpired(unix_ms); });
  });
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

bool LedgerIsCorrect::KnewAll(const Write& winner, const KeyState& loser, const std::string& key) const {
  // A change of the expiry loses only to a later generation of its base, which it would have prevented.
  const bool has_same_base = winner.Find(key)->state->base() == loser.base();
  return std::all_of(loser.edits().begin(), loser.edits().end(), [&](const Edit* edit) {
    if (edit->kind == Edit::Kind::kExpire && !has_same_base) return true;
    return facts().Knew(winner, edit->timestamp, key).value_or(false);
  });
}

const char* LedgerIsCorrect::FlawOfKeyEntry(const kv::Conflict& conflict) const {
  const std::vector<KeyState::Ptr> losers = StatesOf(conflict.key, conflict.loser);
  const std::vector<KeyState::Ptr> winners = StatesOf(conflict.key, conflict.winner);
  const Write* const last = facts().Find(conflict.winner.timestamp);
  if (losers.empty() || winners.empty() || last == nullptr) return "no node has had one of the two values";
  const KeyState& loser = *losers.front();
  const KeyState& winner = *winners.front();
  if (winner.IsBelow(loser)) return "the winner has a lower base or generation";
  if (!loser.IsBelow(winner)) {
    const bool is_map = conflict.loser.value && conflict.loser.value->kind == kv::Value::Kind::kMap;
    const bool loses_type = !is_map && winner.HasChangedFields();
    if (!loses_type &&
        !(loser.HasChangedFields() && MayExpireTogether(losers, winners, conflict.found_unix_ms)))
      return "both values belong to one generation, and merge";
  }
  const auto is_known = [&](const KeyState::Ptr& state) { return KnewAll(*last, *state, conflict.key); };
  return absl::c_all_of(losers, is_known) ? "the writer of the winner knew the loser" : nullptr;
}

// A write that knew the loser would have replaced it, so the winner's version must still hold it.
const char* LedgerIsCorrect::FlawOfFieldEntry(const kv::Conflict& conflict) const {
  std::set<const FieldEdit*> shown_by_losers;
  std::set<const FieldEdit*> hidden_by_winners;
  for (const Write* write : facts().changes().at(conflict.key)) {
    const KeyState& state = *write->Find(conflict.key)->state;
    const std::optional<kv::Value> value = state.ValueOf(*conflict.field);
    for (const FieldEdit* edit : state.fields()) {
      if (edit->field != conflict.field) continue;
      if (value == conflict.loser.value && state.Shows(edit)) shown_by_losers.insert(edit);
      if (value == conflict.winner.value && !state.Shows(edit)) hidden_by_winners.insert(edit);
    }
  }
  const auto is_hidden = [&](const FieldEdit* edit) { return hidden_by_winners.contains(edit); };
  return absl::c_any_of(shown_by_losers, is_hidden) ? nullptr : "no node has hidden that value of the field";
}

void LedgerIsCorrect::CheckEntry(const Write::Change& entry) {
  Compared();
  const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(entry.value->bytes);
  if (!conflict.ok()) return Violated("a node writes an unreadable entry into the ledger");
  const auto& [key, loser, winner] = std::tie(conflict->key, conflict->loser, conflict->winner);
  const auto violated = [&](const char* why) {
    Violated(absl::StrCat("the ledger has ", ToString(conflict->loser.timestamp), " of ", conflict->key,
                          ", which lost to ", ToString(conflict->winner.timestamp), ", although ", why));
  };
  if (loser.value == winner.value) return violated("their values are equal");
  if (loser.IsExpired(conflict->found_unix_ms)) return violated("the loser had expired");
  const bool both_expire = loser.expires_unix_ms != 0 && winner.expires_unix_ms != 0;
  if (both_expire && entry.expires_unix_ms > std::max(loser.expires_unix_ms, winner.expires_unix_ms))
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
    if (edit.IsDeletion() ? !state.Contains(edit.edit) : !state.Shows(&edit)) continue;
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
    return won.Content() == lost.Content() && lost.state->IsBelow(*won.state) &&
           !other->version_vector.Covers(loser.timestamp);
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
  if (edit == nullptr || edit->kind == Edit::Kind::kExpire) return;
  if (edit->kind == Edit::Kind::kFields) {
    for (const FieldEdit& field : edit->fields) CheckField(write, key, field, last);
    return;
  }
  const bool is_hidden = edit->kind == Edit::Kind::kIncrement && last.Contains(edit) && !last.Shows(edit);
  if (!is_hidden && !write.Find(key)->state->IsBelow(last)) return;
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
  const bool counts = edit.IsDeletion() ? last.Contains(edit.edit) : last.Shows(&edit);
  if (counts || edit.has_ended || edit.edit->has_ended || IsRecorded(key, edit)) return;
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
