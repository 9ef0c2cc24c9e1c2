#include "tests/sim/checks/ledger.h"

#include <algorithm>
#include <map>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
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
    const size_t entries = facts().node(node).replicator().ledger().size();
    if (entries <= entries_max) continue;
    Violated(absl::StrCat("the ledger of node ", NodeId(node), " has ", entries, " entries, more than ",
                          entries_max));
  }
  std::set<std::string> recorded;
  const Write* drops = nullptr;
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      for (const Write::Change& change : write->changes) {
        if (kv::IsConflictKey(change.key) || kv::IsEndedWritesKey(change.key)) recorded.insert(change.key);
        if (absl::StartsWith(change.key, kv::kLedgerDroppedPrefix) && write->committed) drops = write.get();
      }
    }
  }
  // Losses for which one group has no room are never recorded.
  if (drops == nullptr || Excused("full-ledger", recorded.size() >= entries_max)) return;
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
      if (!write->internal && facts().MustBeKept(*write)) CheckResolved(*write, entries, dropped);
    }
  }
}

// Ignores entries that have expired or were dropped. A node that did not know of the resolution may have
// recorded such a conflict again.
void LedgerIsCorrect::CheckResolved(const Write& write, const std::map<std::string, kv::Conflict>& entries,
                                    const std::set<std::string>& dropped) {
  for (const Write::Change& change : write.changes) {
    const auto entry = entries.find(change.key);
    if (entry == entries.end() || facts().IsRotten(change.key)) continue;
    if (Excused("reopened-conflict", dropped.contains(change.key))) continue;
    Compared();
    if (entry->second.resolution != kv::Resolution::kOpen) continue;
    Violated(absl::StrCat("the conflict about ", ToString(entry->second.loser.timestamp), " of ",
                          entry->second.key, " was resolved by ", ToString(write.timestamp),
                          " and is open again"));
  }
}

// A version without any write of content appears with its own timestamp.
std::vector<const Write*> LedgerIsCorrect::VersionsOf(const std::string& key,
                                                      const kv::Version& version) const {
  std::vector<const Write*> versions;
  for (const Write* write : facts().changes().at(key)) {
    const Write::Change& change = *write->Find(key);
    const bool is_named = change.state->header.LastContentWrite() == version.timestamp ||
                          (!change.value && write->timestamp == version.timestamp);
    if (is_named && change.value == version.value) versions.push_back(write);
  }
  return versions;
}

const char* LedgerIsCorrect::FlawOfKeyEntry(const kv::Conflict& conflict) const {
  const char* flaw = "no node has had one of the two values";
  for (const Write* lost : VersionsOf(conflict.key, conflict.loser)) {
    const model::Header& loser = lost->Find(conflict.key)->state->header;
    for (const Write* won : VersionsOf(conflict.key, conflict.winner)) {
      const model::Header& winner = won->Find(conflict.key)->state->header;
      flaw = "the two versions merge without a loss";
      // Suppose that a node writes in the middle of a full Sync, whose source has collected a tombstone. The
      // model continues from that tombstone, but the node has never seen the Delete.
      const bool has_seen_loser =
          conflict.loser.value ||
          won->Find(conflict.key)->causal_context.Includes(won->timestamp.counter, lost->timestamp);
      if ((winner.Replaces(loser) && has_seen_loser) || loser.Replaces(winner)) continue;
      const model::Header joined = model::Header::Join(loser, winner, conflict.found_unix_ms);
      const auto is_lost = [&](const Edit* edit) { return loser.Shows(edit) && !joined.Shows(edit); };
      const bool loses_base =
          loser.base() != nullptr && (is_lost(loser.base()) || joined.base() != loser.base());
      const bool loses = loses_base || absl::c_any_of(loser.increments(), is_lost) ||
                         (!kv::AmendmentsOf(conflict.loser).renewals.empty() &&
                          joined.Content().value != conflict.loser.value);
      if (loses) return nullptr;
    }
  }
  return flaw;
}

// The winner is a version of the element, or of the key if that has ended the element. After a missed
// extension, the winner knew the loser.
const char* LedgerIsCorrect::FlawOfElementEntry(const kv::Conflict& conflict) const {
  const std::string stored_key = StoredKeyOf(conflict);
  const Write::Change* const loser = facts().FindChange(conflict.loser.timestamp, stored_key);
  if (loser == nullptr || !loser->value) return "no client has written that element";
  if (conflict.loser.amendments.empty() && loser->value != conflict.loser.value)
    return "it had another value";
  const Timestamp& won = conflict.winner.timestamp;
  const Write::Change* const winner = facts().FindChange(won, conflict.ended_by ? conflict.key : stored_key);
  if (conflict.ended_by && conflict.ended_by != kv::DecidedBy::kBase) return nullptr;
  if (winner == nullptr) return "no node has had the winner";
  // An increment can arrive before its header, so that the winner replaces it without knowing it.
  const auto is_unknown = [&](const Timestamp& write) {
    return !winner->causal_context.Includes(won.counter, write);
  };
  if (conflict.ended_by && absl::c_any_of(kv::ElementStateOf(conflict.loser).Writes(), is_unknown))
    return nullptr;
  const auto is_unseen_version = [&](const Write* write) {
    const bool has_loser =
        write->timestamp == conflict.loser.timestamp ||
        write->Find(stored_key)->causal_context.Includes(write->timestamp.counter, conflict.loser.timestamp);
    return has_loser && write->timestamp != won &&
           !winner->causal_context.Includes(won.counter, write->timestamp) &&
           (conflict.ended_by ||
            !write->Find(stored_key)->causal_context.Includes(write->timestamp.counter, won));
  };
  return absl::c_any_of(facts().changes().at(stored_key), is_unseen_version) ? nullptr : "the winner knew it";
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
  if (conflict->is_undone) {
    const auto is_undone = [&](const Write* write) {
      return write->undone && write->timestamp >= conflict->loser.timestamp;
    };
    if (absl::c_none_of(facts().changes().at(StoredKeyOf(*conflict)), is_undone))
      violated("no undo has removed it");
    return;
  }
  // Equal sums can consist of different increments, and an increment can replace an ended element.
  const bool may_be_equal = !conflict->loser.amendments.empty() || conflict->ended_by;
  if (const char* const why = WhyHarmless(loser, may_be_equal && loser.value ? model::Reading() : winner,
                                          conflict->found_unix_ms))
    return violated(why);
  const uint64_t end_unix_ms = EntryExpiresUnixMs(loser, winner);
  if (end_unix_ms != 0 && entry.expires_unix_ms > end_unix_ms)
    return violated("the entry outlasts both values");
  if (facts().IsRotten(key)) return;
  const char* const why = conflict->field ? FlawOfElementEntry(*conflict) : FlawOfKeyEntry(*conflict);
  if (why != nullptr && !facts().HasOrphan(key)) violated(why);
}

}  // namespace lamppost::sim
