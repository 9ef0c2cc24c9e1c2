#include "tests/sim/checks/ledger.h"

#include <algorithm>
#include <map>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/limits.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/record.h"
#include "services/kv/core/record_codec.h"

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

// A tombstone that stands for an expiry appears with its own timestamp.
std::vector<const KeyState*> LedgerIsCorrect::StatesOf(const std::string& key,
                                                       const kv::Version& version) const {
  std::vector<const KeyState*> states;
  for (const Write* write : facts().changes().at(key)) {
    const Write::Change& change = *write->Find(key);
    if (!(change.value == version.value) || write->timestamp < version.timestamp) continue;
    if (change.state->LastContentWrite() == version.timestamp ||
        (!change.value && write->timestamp == version.timestamp))
      states.push_back(change.state.get());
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
  const std::vector<const KeyState*> losers = StatesOf(key, loser);
  const std::vector<const KeyState*> winners = StatesOf(key, winner);
  const Write* const last = facts().Find(winner.timestamp);
  const char* why = nullptr;
  if (losers.empty() || winners.empty() || last == nullptr) {
    why = "no node has had one of the two values";
  } else if (!losers.front()->IsBelow(*winners.front())) {
    why = "the winner has no higher base or generation";
  } else if (std::all_of(losers.begin(), losers.end(),
                         [&](const KeyState* state) { return KnewAll(*last, *state, conflict->key); })) {
    why = "the writer of the winner knew the loser";
  }
  if (why != nullptr && !facts().HasOrphan(key, *KeyState::Initial())) violated(why);
}

// Entries that were lost with a disk also count, because such a loss is excused for every write. So do those
// of a group whose process died during the commit.
bool LosingWritesAreRecorded::IsRecorded(const std::string& key, const KeyState& loser) const {
  return facts().changes().count(kv::ConflictKey(loser.LastContentWrite(), key)) > 0;
}

bool LosingWritesAreRecorded::HasLostToEqualValue(const Write& loser, const std::string& key) const {
  const Write::Change& lost = *loser.Find(key);
  const std::vector<const Write*>& writes = facts().changes().at(key);
  return std::any_of(writes.begin(), writes.end(), [&](const Write* other) {
    const Write::Change& won = *other->Find(key);
    return won.value == lost.value && lost.state->IsBelow(*won.state) &&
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
    return is_resolution &&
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
  if (edit == nullptr || edit->kind == Edit::Kind::kExpire || !write.Find(key)->state->IsBelow(last)) return;
  Compared();
  if (edit->has_ended) return;
  for (const Write* version : facts().changes().at(key)) {
    const KeyState& state = *version->Find(key)->state;
    if (!state.Contains(edit)) continue;
    if (IsRecorded(key, state) || HasLostToEqualValue(*version, key)) return;
    // A Delete whose own tombstone was collected has taken effect at all members, and has not lost.
    if (!write.Find(key)->value && facts().IsCollectedExactly(key, version->timestamp)) return;
  }
  if (WasReplacedByAClient(write, key) || WasWrittenAgain(write, key) ||
      facts().HasOrphan(key, *KeyState::Initial()))
    return;
  Violated(absl::StrCat(ToString(write.timestamp), " of ", key, " was acknowledged, but the key ends with ",
                        ToString(last), ", and the ledger has no entry for the write"));
}

// A full ledger may count a loss without an entry, so nothing can be checked then.
void LosingWritesAreRecorded::OnEnd() {
  if (facts().node(0).replica().ledger().dropped() > 0) return;
  for (const auto& [key, writes] : facts().changes()) {
    if (kv::IsSystemKey(key) || facts().IsRotten(key)) continue;
    const KeyState::Ptr last = facts().StateAt(0, key);
    for (const Write* write : writes) {
      if (write->committed && !write->gone) CheckWrite(*write, key, *last);
    }
  }
}

}  // namespace lamppost::sim
