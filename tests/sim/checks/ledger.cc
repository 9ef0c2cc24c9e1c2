#include "tests/sim/checks/ledger.h"

#include <algorithm>
#include <map>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/record.h"

namespace lamppost::sim {
namespace {

// Returns the entries in the node's store, without unreadable ones.
std::map<std::string, kv::Conflict> EntriesOf(const Node& node) {
  std::map<std::string, kv::Conflict> entries;
  const auto cursor = node.disk().ScanUndamaged(kv::Space::kData);
  for (; cursor->Valid(); cursor->Next()) {
    if (!kv::IsConflictKey(cursor->key())) continue;
    const absl::StatusOr<kv::Version> version = kv::DecodeVersion(cursor->value());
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
  for (const auto& [key, conflict] : entries) {
    if (IsCounterKey(conflict.key)) continue;
    Compared();
    CheckEntry(conflict);
  }
  std::set<std::string> dropped;
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      for (const Write::Change& change : write->changes) {
        if (!change.value) dropped.insert(change.key);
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

bool LedgerIsCorrect::WasWritten(const std::string& key, const kv::Version& version) const {
  const Write* write = facts().Find(version.timestamp);
  // If a value expired and the key was written again in the same group, no event reports the deletion.
  if (write == nullptr && version.IsTombstone()) return true;
  const Write::Change* change = write == nullptr ? nullptr : write->Find(key);
  return change != nullptr && change->value == version.value;
}

void LedgerIsCorrect::CheckEntry(const kv::Conflict& conflict) {
  const std::string what =
      absl::StrCat("the ledger has ", ToString(conflict.loser.timestamp), " of ", conflict.key,
                   ", which lost to ", ToString(conflict.winner.timestamp));
  for (const kv::Version* version : {&conflict.loser, &conflict.winner}) {
    if (facts().IsRotten(conflict.key) || WasWritten(conflict.key, *version)) continue;
    Violated(absl::StrCat(what, ": no client has written ", ToString(version->timestamp)));
    return;
  }
  const Write* winner = facts().Find(conflict.winner.timestamp);
  if (winner == nullptr) return;
  const std::optional<bool> knew = facts().Knew(*winner, conflict.loser.timestamp, conflict.key);
  if (knew.value_or(false))
    Violated(absl::StrCat(what, ", although the writer of the winner knew the loser"));
}

void LosingWritesAreRecorded::Collect() {
  // If a process died after its group had reached the disk, no event reports the group, but its entries are
  // in the store.
  for (const auto& [key, conflict] : EntriesOf(facts().node(0))) recorded_.insert(key);
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      for (const Write::Change& change : write->changes) {
        // Entries that were lost with a disk also count, because such a loss is excused for every write.
        if (kv::IsConflictKey(change.key) && write->committed) recorded_.insert(change.key);
        if (change.replaced) replaced_.insert({change.key, *change.replaced});
        for (const Timestamp& maybe : change.maybe_replaced) replaced_.insert({change.key, maybe});
        of_key_[change.key].push_back(write.get());
        CollectResolved(change);
      }
    }
  }
}

// A client that resolves a conflict has seen both versions, even if a node has not received the winner.
void LosingWritesAreRecorded::CollectResolved(const Write::Change& change) {
  if (!kv::IsConflictKey(change.key) || !change.value) return;
  const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(change.value->bytes);
  if (!conflict.ok() || conflict->resolution == kv::Resolution::kOpen) return;
  replaced_.insert({conflict->key, conflict->winner.timestamp});
}

bool LosingWritesAreRecorded::WasReplacedKnowingly(const Place& place) const {
  if (replaced_.count(place) > 0) return true;
  const auto of_key = of_key_.find(place.first);
  return std::any_of(of_key->second.begin(), of_key->second.end(), [&](const Write* later) {
    return place.second < later->timestamp && later->unapplied_session.Covers(place.second);
  });
}

// Whether another attempt of the same request has written the key, because the client had no answer.
bool LosingWritesAreRecorded::WasWrittenAgain(const Write& write, const std::string& key) const {
  const auto of_key = of_key_.find(key);
  return std::any_of(of_key->second.begin(), of_key->second.end(), [&](const Write* other) {
    return other != &write && !write.request_id.empty() && other->request_id == write.request_id;
  });
}

void LosingWritesAreRecorded::CheckWrite(const Write& write, const Write::Change& change) {
  const auto held = facts().HeldBy(0).find(change.key);
  if (held != facts().HeldBy(0).end() && held->second == write.timestamp) return;
  if (!change.value && facts().IsCollected(change.key, write.timestamp)) return;
  Compared();
  if (recorded_.count(kv::ConflictKey(write.timestamp, change.key)) > 0) return;
  if (WasReplacedKnowingly({change.key, write.timestamp}) || WasWrittenAgain(write, change.key)) return;
  Violated(absl::StrCat(ToString(write.timestamp), " of ", change.key,
                        " was acknowledged, but the final version is ",
                        held == facts().HeldBy(0).end() ? "absent" : ToString(held->second),
                        ", and the ledger has no entry for the write"));
}

// A full ledger may count a loss without an entry, so nothing can be checked then.
void LosingWritesAreRecorded::OnEnd() {
  if (facts().node(0).replica().ledger().dropped() > 0) return;
  Collect();
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      if (!write->committed || write->gone || write->internal) continue;
      for (const Write::Change& change : write->changes) {
        if (!kv::IsSystemKey(change.key) && !IsCounterKey(change.key) && !facts().IsRotten(change.key))
          CheckWrite(*write, change);
      }
    }
  }
}

}  // namespace lamppost::sim
