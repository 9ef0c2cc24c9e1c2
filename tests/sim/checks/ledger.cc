#include "tests/sim/checks/ledger.h"

#include <algorithm>
#include <map>

#include "absl/algorithm/container.h"
#include "absl/strings/escaping.h"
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
      if (winner.Replaces(loser) || loser.Replaces(winner)) continue;
      const model::Header joined = model::Header::Join(loser, winner, conflict.found_unix_ms);
      const auto is_lost = [&](const Edit* edit) { return loser.Shows(edit) && !joined.Shows(edit); };
      const bool loses =
          loser.CollectionKind()
              ? joined.CollectionKind() != loser.CollectionKind() || !joined.IsLive(loser.created())
              : absl::c_any_of(loser.increments(), is_lost) ||
                    (loser.base() != nullptr && (is_lost(loser.base()) || joined.base() != loser.base()));
      if (loses) return nullptr;
    }
  }
  return flaw;
}

const char* LedgerIsCorrect::FlawOfFieldEntry(const kv::Conflict& conflict) const {
  for (const std::string& stored_key : facts().ElementsOf(conflict.key)) {
    const Write::Change* const loser = facts().FindChange(conflict.loser.timestamp, stored_key);
    const Write::Change* const winner = facts().FindChange(conflict.winner.timestamp, stored_key);
    if (loser == nullptr || winner == nullptr || !loser->value) continue;
    if (!winner->causal_context.Includes(conflict.winner.timestamp.counter, conflict.loser.timestamp))
      return nullptr;
  }
  return "no element has had two such concurrent versions";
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
  if (why != nullptr && !facts().HasOrphan(key)) violated(why);
}

LosingWritesAreRecorded::Versions LosingWritesAreRecorded::CarriersOf(const std::string& key,
                                                                      Holds holds) const {
  Versions carriers = facts().changes().at(key);
  std::erase_if(carriers, [&](const Write* version) { return !holds(*version->Find(key)->state); });
  return carriers;
}

// A client also knows what its session covers, and both versions of the conflicts that it resolves. The
// causal context omits the session's entry for a member that its node does not know yet, but then still has
// a later version that carries the write (session_knows_a_new_member.plan).
bool LosingWritesAreRecorded::WasReplaced(const Write& write, const std::string& key,
                                          const Versions& carriers, bool by_order) const {
  return absl::c_any_of(facts().changes().at(key), [&](const Write* later) {
    const Write::Change& change = *later->Find(key);
    if (later->timestamp <= write.timestamp || change.edit == nullptr || !change.edit->IsBase()) return false;
    const auto is_known = [&](const Write* version) {
      return change.causal_context.Includes(later->timestamp.counter, version->timestamp);
    };
    if (later->unapplied_session.Covers(write.timestamp) && absl::c_any_of(carriers, is_known)) return true;
    if (!is_known(&write)) return by_order;
    if (!change.replaced && !write.Find(key)->value) return true;  // The same group has collected it.
    if (later->unapplied_session.Covers(write.timestamp) || kv::IsConflictKey(later->changes.back().key))
      return true;
    return absl::c_any_of(carriers,
                          [&](const Write* version) { return version->timestamp == change.replaced; });
  });
}

// An expiry does not count if a merge has added the write after it had passed, or if a client has replaced
// it in time. An increment on top of a merge replaces none: it only carries the expiry of another value. A
// replacement also comes too late if a higher base has ended the value at a node that did not know of it.
bool LosingWritesAreRecorded::HasExpired(const std::string& key, const Versions& carriers) const {
  return absl::c_any_of(carriers, [&](const Write* version) {
    const model::Reading content = version->Find(key)->state->header.Content();
    if (!content.IsExpired(facts().HighestWallMs())) return false;
    if (version->internal && content.IsExpired(version->unix_ms)) return false;
    return absl::c_none_of(carriers, [&](const Write* later) {
      const model::Header& header = later->Find(key)->state->header;
      const Edit* const edit = later->Find(key)->edit;
      if (edit != nullptr && edit->verb == model::Verb::kIncrement && edit->expires_unix_ms == 0)
        return false;
      const auto has_ended_it = [&](const Write* other) {
        const model::Header& winner = other->Find(key)->state->header;
        return winner.base() != header.base() && winner.Knew(version->timestamp) &&
               !winner.Knew(later->timestamp) && !header.Knew(other->timestamp);
      };
      return later->committed && !later->gone && !later->internal && header.Knew(version->timestamp) &&
             !content.IsExpired(later->unix_ms) && !header.Content().IsExpired(facts().HighestWallMs()) &&
             absl::c_none_of(facts().changes().at(key), has_ended_it);
    });
  });
}

// Entries that were lost with a disk also count, because such a loss is excused for every write. So do those
// of a group whose process died during the commit.
bool LosingWritesAreRecorded::IsRecorded(const std::string& key, const Versions& carriers) const {
  const std::string owner(kv::OwnerOf(key));
  return absl::c_any_of(carriers, [&](const Write* version) {
    return entries_.contains({owner, version->timestamp, key != owner}) ||
           entries_.contains({key, version->Find(key)->state->header.LastContentWrite(), false});
  });
}

// A Delete also loses nothing to a value that has expired.
bool LosingWritesAreRecorded::HasLostToEqualValue(const std::string& key, const Versions& carriers) const {
  return absl::c_any_of(carriers, [&](const Write* loser) {
    const std::optional<kv::Value>& lost = loser->Find(key)->value;
    return absl::c_any_of(facts().changes().at(key), [&](const Write* other) {
      const Write::Change& won = *other->Find(key);
      const bool is_equal = lost == won.value || (!lost && !won.ReadAt(facts().HighestWallMs()).value);
      return is_equal && !absl::c_linear_search(carriers, other) &&
             !won.causal_context.Includes(other->timestamp.counter, loser->timestamp) &&
             !loser->Find(key)->causal_context.Includes(loser->timestamp.counter, other->timestamp);
    });
  });
}

// Whether another attempt of the same request has written the key, because the client had no answer.
bool LosingWritesAreRecorded::WasWrittenAgain(const Write& write, const std::string& key) const {
  const std::vector<const Write*>& writes = facts().changes().at(key);
  return std::any_of(writes.begin(), writes.end(), [&](const Write* other) {
    return other != &write && !write.request_id.empty() && other->request_id == write.request_id;
  });
}

// The elements of a collection count one by one. A renewal may lose to a Delete.
bool LosingWritesAreRecorded::IsKeyWriteAccountedFor(const Write& write, const std::string& key,
                                                     const model::Header& last) const {
  const model::Header& written = write.Find(key)->state->header;
  const Edit* edit = write.Find(key)->edit;
  if (written.CollectionKind() || (edit->verb == model::Verb::kExpire && !edit->IsRenewal())) return true;
  const bool is_renewal = edit->IsRenewal();
  if (is_renewal && last.Shows(written.base())) return true;
  const auto holds = [&](const KeyState& state) {
    if (is_renewal) return state.header.Shows(written.base()) && state.header.Knew(write.timestamp);
    return edit->verb == model::Verb::kDelete ? state.header.base() == edit : state.header.Shows(edit);
  };
  if (holds({last, {}}) || WasWrittenAgain(write, key)) return true;
  const Versions carriers = CarriersOf(key, holds);
  if (WasReplaced(write, key, carriers, /*by_order=*/false)) return true;
  // A Delete has taken effect if its tombstone was collected, or a client has created the key on top of it.
  const auto is_done = [&](const Write* version) {
    return version->Find(key)->value || facts().IsCollectedExactly(key, version->timestamp);
  };
  const auto is_concurrent_tombstone = [&](const Write* other) {
    return !other->Find(key)->value && !other->Find(key)->state->header.Knew(write.timestamp) &&
           !written.Knew(other->timestamp);
  };
  if (edit->verb == model::Verb::kDelete && absl::c_any_of(carriers, is_done)) return true;
  if (is_renewal && absl::c_any_of(facts().changes().at(key), is_concurrent_tombstone)) return true;
  return HasExpired(key, carriers) || IsRecorded(key, carriers) || HasLostToEqualValue(key, carriers);
}

// Only a field of a map and an increment need an entry if a concurrent write replaces them.
bool LosingWritesAreRecorded::IsElementAccountedFor(const Write& write, const std::string& stored_key,
                                                    const model::Header& last) const {
  const Edit* const edit = write.Find(stored_key)->edit;
  const kv::ElementKey element = *kv::ParseElementKey(stored_key);
  const std::string key(element.key);
  const bool is_shown =
      last.CollectionKind() == element.kind && facts().StateAt(0, stored_key)->element.Shows(edit, last);
  const bool is_increment = edit->verb == model::Verb::kIncrement;
  if (is_shown || edit->verb == model::Verb::kDelete) return true;
  const model::Header& written = write.Find(key)->state->header;
  const Versions versions =
      CarriersOf(stored_key, [&](const KeyState& state) { return state.element.Shows(edit, written); });
  const Versions headers = CarriersOf(key, [&](const KeyState& state) {
    return state.header.CollectionKind() == element.kind && state.header.Knew(write.timestamp) &&
           state.header.IsLive(is_increment ? edit->run : write.timestamp);
  });
  return WasReplaced(write, stored_key, versions, !is_increment && element.kind != kv::Value::Kind::kMap) ||
         WasReplaced(write, key, headers, /*by_order=*/true) || HasExpired(key, headers) ||
         IsRecorded(key, headers) || IsRecorded(stored_key, versions) ||
         HasLostToEqualValue(stored_key, versions);
}

// A full ledger may count a loss without an entry, so nothing can be checked then.
void LosingWritesAreRecorded::OnEnd() {
  if (facts().node(0).replica().ledger().dropped() > 0) return;
  for (const auto& [key, writes] : facts().changes()) {
    const std::optional<kv::Value>& entry = writes.front()->Find(key)->value;
    if (!kv::IsConflictKey(key) || !entry) continue;
    const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(entry->bytes);
    if (conflict.ok())
      entries_.emplace(conflict->key, conflict->loser.timestamp, conflict->field.has_value());
  }
  for (const auto& [key, writes] : facts().changes()) {
    if (kv::IsSystemKey(key) || facts().IsRotten(key)) continue;
    const KeyState::Ptr last = facts().StateAt(0, std::string(kv::OwnerOf(key)));
    for (const Write* write : writes) {
      if (!write->committed || write->gone || write->Find(key)->edit == nullptr) continue;
      Compared();
      const bool is_accounted_for = kv::IsElementKey(key) ? IsElementAccountedFor(*write, key, last->header)
                                                          : IsKeyWriteAccountedFor(*write, key, last->header);
      if (is_accounted_for || facts().HasOrphan(key)) continue;
      Violated(absl::StrCat(ToString(write->timestamp), " of ", absl::CHexEscape(key),
                            " was acknowledged, but is lost without an entry in the ledger"));
    }
  }
}

}  // namespace lamppost::sim
