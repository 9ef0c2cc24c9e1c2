#include "tests/oracle/recorder.h"

#include <algorithm>
#include <iterator>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::oracle {
namespace {

constexpr uint64_t kEntryLifetimeMs = uint64_t{30} * 24 * 3600 * 1000;

// The first and the latest increment of each origin in a version.
using Runs = std::map<Origin, std::pair<uint64_t, uint64_t>>;

Runs RunsOf(const Place& place, const kv::Version& version) {
  Runs runs;
  if (version.amendments.empty()) return runs;
  if (kv::IsElementKey(place)) {
    for (const auto& [origin, run] : kv::ElementStateOf(version).runs) runs[origin] = {run.first, run.last};
  } else {
    for (const auto& [origin, part] : kv::AmendmentsOf(version).increments.parts)
      runs[origin] = {part.first, part.last};
  }
  return runs;
}

Timestamp FoldOf(const Place& place, const kv::Version& version) {
  if (version.amendments.empty() || kv::IsElementKey(place)) return {};
  return kv::AmendmentsOf(version).increments.folded_at;
}

template <typename Map>
void AppendAddends(const Map& addends, const Place& place, const Timestamp& last,
                   std::vector<Timestamp>* out) {
  if (const auto it = addends.find({place, last}); it != addends.end())
    absl::c_copy(it->second, std::back_inserter(*out));
}

int64_t DroppedCountOf(const kv::Version* count) {
  return count == nullptr ? 0
                          : static_cast<int64_t>(kv::DecodeLedgerDropped(count->value->bytes).value_or(0));
}

// Whether a valid record of the ledger ends no earlier than its loser expires.
bool OutlastsItsLoser(const std::string& stored_key, const kv::Version& record) {
  const uint64_t loser_unix_ms = kv::IsConflictKey(stored_key)
                                     ? kv::ReadConflict(stored_key, record)->loser.expires_unix_ms
                                     : kv::ReadEndedWrites(stored_key, record)->expires_unix_ms;
  return loser_unix_ms != 0 && loser_unix_ms <= record.expires_unix_ms;
}

void AddPut(const std::string& stored_key, const kv::Value& value, Write* write) {
  if (!kv::IsCollection(value.kind)) return write->changes.push_back({stored_key, value});
  for (const kv::Field& field : kv::FieldsOf(value.bytes))
    write->changes.push_back({kv::EncodeElementKey({stored_key, value.kind, field.name}), field.ToValue()});
}

// written: the key's new version.
void AddOperation(const kv::Operation& operation, const kv::Version& written, Write* write) {
  const std::string& stored_key = operation.key;
  const bool is_element = kv::IsElementKey(stored_key);
  const std::optional<kv::ExpiryChange> expiry = operation.RequestedExpiry();
  write->sets_expiry |= expiry && !is_element;
  write->clears_key |= operation.Is<kv::action::Put, kv::action::Delete>() && !is_element;
  if (const auto* put = operation.As<kv::action::Put>()) {
    AddPut(stored_key, put->value, write);
  } else if (operation.Is<kv::action::Delete>()) {
    if (is_element) write->changes.push_back({stored_key});
  } else if (const auto* increment = operation.As<kv::action::Increment>()) {
    write->changes.push_back({.place = stored_key, .delta = static_cast<double>(increment->delta)});
  } else if (const auto* element = operation.As<kv::action::IncrementElement>()) {
    const double delta = static_cast<double>(element->delta.integer) + element->delta.real.value_or(0);
    write->changes.push_back({.place = stored_key, .delta = delta});
  } else if (const auto* header = operation.As<kv::action::ChangeCollection>()) {
    write->clears_key |= header->is_base;
  } else if (const auto* change = operation.As<kv::action::ChangeFields>()) {
    for (const kv::FieldChange& field : change->map.fields)
      write->changes.push_back(
          {kv::EncodeElementKey({stored_key, change->map.kind, field.name}), field.value, field.delta});
  } else if (expiry && expiry->is_renewal) {
    AddPut(stored_key, *written.value, write);
  }
  // An expiry that has passed deletes the key.
  if (expiry && !is_element && written.IsTombstone()) {
    write->clears_key = true;
    write->changes.clear();
  }
}

}  // namespace

void Recorder::OnStarted(size_t node, const kv::StoreReader& store) {
  nodes_[node] = {};
  for (auto& [stored_key, version] : kv::testing::Dump(store, kv::testing::Tombstones::kIncluded)) {
    nodes_[node].keys[kv::OwnerOf(stored_key)][stored_key] =
        std::make_shared<kv::KeyedVersion>(kv::KeyedVersion{stored_key, std::move(version)});
  }
}

void Recorder::OnMerge(size_t index, const std::string& stored_key, const std::optional<Timestamp>& held,
                       const kv::Version& version, const kv::VersionVector& received) {
  Node& node = nodes_[index];
  const std::string key(kv::OwnerOf(stored_key));
  const bool is_system = kv::IsSystemKey(key);
  if (!is_system) node.merged_keys.insert(key);
  node.merged.Raise(version.timestamp.origin, version.timestamp.counter);
  if (version.arrival.way != kv::Arrival::Way::kWritten) node.received_keys.insert(key);
  Versions& versions = node.keys[key];
  if (held && !is_system && stored_key == key && versions.contains(key)) {
    const kv::Version& present = versions[key]->version;
    for (const kv::Version* side : {&present, &version}) {
      if (side->expires_unix_ms != 0 && !present.Knew(version.timestamp) && !version.Knew(present.timestamp))
        node.rivals.push_back({key, *side});
    }
  }
  if (held && version.timestamp < *held) return;
  // An undo applies an earlier version again, with its original arrival.
  const bool is_restored =
      versions.contains(stored_key) && version.timestamp < versions[stored_key]->version.timestamp;
  if (!held) versions.erase(stored_key);
  const auto stored = std::make_shared<const kv::KeyedVersion>(kv::KeyedVersion{stored_key, version});
  if (version.arrival.way == kv::Arrival::Way::kWritten && !is_restored) {
    const auto it = versions.find(stored_key);
    const kv::Version* const before = it == versions.end() ? nullptr : &it->second->version;
    if (is_system) {
      OnLedgerWrite(stored_key, before, version, &node);
    } else {
      const auto [event, is_new] = node.events.try_emplace({version.timestamp, key});
      if (is_new) {
        for (const auto& [name, each] : versions) event->second.before.push_back(each);
        event->second.received = received;
      }
      event->second.written[stored_key] = stored;
      // The merge of a received eviction must not excuse the loss of this node's writes.
      event->second.is_eviction = kv::IsEviction(version) && !node.received_keys.contains(key);
      TraceIncrement(stored_key, before, version);
    }
  }
  versions[stored_key] = stored;
}

void Recorder::OnLedgerWrite(const std::string& stored_key, const kv::Version* before,
                             const kv::Version& version, Node* node) {
  if (absl::StartsWith(stored_key, kv::kLedgerDroppedPrefix)) {
    node->unwritten_entries += DroppedCountOf(&version) - DroppedCountOf(before);
  } else if (version.value) {
    if (auto record = RecordOf(stored_key, version))
      oracle_->NoteRecord(version.timestamp, *std::move(record));
  } else if (before != nullptr && kv::IsLedgerKey(stored_key)) {
    if (!version.replaces_expired) --node->unwritten_entries;
    std::optional<Record> record = RecordOf(stored_key, *before);
    if (!record) return;
    if (!version.replaces_expired) return oracle_->NoteDropped(*std::move(record));
    if (OutlastsItsLoser(stored_key, *before)) return oracle_->NoteExpired(*std::move(record));
    if (lowest_unix_ms_ + kEntryLifetimeMs <= before->expires_unix_ms)
      oracle_->NoteOutdated(*std::move(record));
  }
}

std::optional<Record> Recorder::RecordOf(const std::string& stored_key, const kv::Version& version) const {
  if (!kv::IsEndedWritesKey(stored_key)) return ContentOfEntry(stored_key, version);
  const absl::StatusOr<kv::EndedWrites> ended = kv::ReadEndedWrites(stored_key, version);
  if (!ended.ok()) return std::nullopt;
  return PendingEntries{ended->key, ended->known, ended->seen};
}

// A run names only its ends, and the increments in between may have been undone or lost. So the recorder
// notes which run each increment continues, and which runs it folds.
void Recorder::TraceIncrement(const Place& place, const kv::Version* before, const kv::Version& version) {
  const Timestamp& timestamp = version.timestamp;
  const Runs runs = RunsOf(place, version);
  const auto own = runs.find(timestamp.origin);
  if (own == runs.end() || own->second.second != timestamp.counter) return;
  const bool is_fold = FoldOf(place, version) == timestamp;
  Addends run = {timestamp};
  Addends fold;
  if (before != nullptr) {
    if (is_fold) AppendAddends(folds_, place, FoldOf(place, *before), &fold);
    for (const auto& [origin, ends] : RunsOf(place, *before)) {
      const Timestamp last{ends.second, origin};
      if (origin == timestamp.origin && ends.first == own->second.first)
        AppendAddends(runs_, place, last, &run);
      if (is_fold && !runs.contains(origin)) AppendAddends(runs_, place, last, &fold);
    }
  }
  runs_[{place, timestamp}] = std::move(run);
  if (is_fold) folds_[{place, timestamp}] = std::move(fold);
}

Content Recorder::ContentOf(const Place& place, kv::Value value, const kv::Version& version,
                            const kv::Cutoff& cutoff) const {
  Content content{place, std::move(value), version.timestamp};
  for (const auto& [origin, ends] : RunsOf(place, version)) {
    if (cutoff.IsLive({ends.first, origin}))
      AppendAddends(runs_, place, {ends.second, origin}, &content.increments);
  }
  if (const Timestamp fold = FoldOf(place, version); fold.counter != 0)
    AppendAddends(folds_, place, fold, &content.increments);
  return content;
}

std::optional<Content> Recorder::ContentOfEntry(const std::string& stored_key,
                                                const kv::Version& entry) const {
  if (!kv::IsConflictKey(stored_key) || !entry.value) return std::nullopt;
  const absl::StatusOr<kv::Conflict> conflict = kv::ReadConflict(stored_key, entry);
  if (!conflict.ok() || !conflict->loser.value) return std::nullopt;
  const Place place = conflict->field
                          ? kv::EncodeElementKey({conflict->key, conflict->kind, *conflict->field})
                          : conflict->key;
  return ContentOf(place, *conflict->loser.value, conflict->loser, {});
}

std::vector<Content> Recorder::ShownBy(const Snapshot& snapshot, uint64_t unix_ms,
                                       const std::set<Place>* places) const {
  if (snapshot.empty()) return {};
  const auto& [key, header] = *snapshot.front();
  if (kv::IsElementKey(key) || !header.value || header.IsExpired(unix_ms)) return {};
  if (!header.IsHeader()) return {ContentOf(key, *header.value, header, {})};
  const kv::Cutoff cutoff = kv::AmendmentsOf(header).cutoff;
  std::vector<Content> shown;
  for (auto it = snapshot.begin() + 1; it != snapshot.end(); ++it) {
    const auto& [place, element] = **it;
    if ((places != nullptr && !places->contains(place)) ||
        kv::ParseElementKey(place)->kind != header.value->kind)
      continue;
    if (std::optional<kv::Value> value = kv::ShownValue(element, cutoff))
      shown.push_back(ContentOf(place, *std::move(value), element, cutoff));
  }
  return shown;
}

std::vector<WriteId> Recorder::AddRequest(size_t node, const Request& request) {
  std::map<std::string, std::vector<const kv::Operation*>> by_key;
  for (const kv::Operation& operation : request.operations)
    by_key[std::string(kv::OwnerOf(operation.key))].push_back(&operation);
  std::vector<WriteId> ids;
  for (const auto& [key, operations] : by_key) {
    const auto it = nodes_[node].events.find({request.timestamp, key});
    if (it == nodes_[node].events.end()) continue;  // The operations have no effect.
    const Event& event = it->second;
    const kv::Version& written = event.written.at(key)->version;
    Write write = {.timestamp = request.timestamp,
                   .key = key,
                   .unix_ms = request.unix_ms,
                   .expires_unix_ms = written.expires_unix_ms,
                   .received = event.received,
                   .session = request.session};
    for (const auto& [stored_key, each] : event.written)
      write.past = kv::RaisedBy(each->version, std::move(write.past));
    for (const kv::Operation* operation : operations) AddOperation(*operation, written, &write);
    std::set<Place> places;
    for (const Change& change : write.changes) {
      if (!change.delta) places.insert(change.place);
    }
    const bool needs_all = write.clears_key || write.sets_expiry;
    if (needs_all || !places.empty())
      write.shown = ShownBy(event.before, request.unix_ms, needs_all ? nullptr : &places);
    ids.push_back(oracle_->Add(std::move(write)));
  }
  return ids;
}

std::vector<kv::Operation> Recorder::OperationsOfResolution(size_t node, const Timestamp& timestamp) const {
  std::vector<kv::Operation> operations;
  for (const auto& [name, event] : nodes_[node].events) {
    if (name.first != timestamp) continue;
    for (const auto& [stored_key, each] : event.written) {
      const kv::Version& version = each->version;
      if (version.IsHeader()) {
        operations.emplace_back(
            stored_key,
            kv::action::ChangeCollection{.is_base = kv::AmendmentsOf(version).cutoff.base == timestamp});
      } else {
        operations.emplace_back(
            stored_key, kv::testing::PutOrDelete(version.value, kv::Expiry::At(version.expires_unix_ms)));
      }
    }
  }
  return operations;
}

void Recorder::OnGroup(size_t index, const kv::WriteBatch& batch, uint64_t unix_ms,
                       const kv::VersionVector& received) {
  Node& node = nodes_[index];
  for (const auto& [name, event] : node.events) {
    if (event.is_eviction) AddRequest(index, {name.first, {{name.second, kv::action::Delete()}}, unix_ms});
  }
  oracle_->NoteClock(unix_ms);
  lowest_unix_ms_ = std::min(lowest_unix_ms_, unix_ms);
  for (const kv::WriteBatch::Operation& operation : batch.operations()) {
    if (operation.space != kv::Space::kData || operation.value) continue;
    const std::string key(kv::OwnerOf(operation.key));
    node.keys[key].erase(operation.key);
    node.merged_keys.insert(key);
  }
  if (std::exchange(node.unwritten_entries, 0) > 0) {
    node.merged.RaiseAll(received);
    for (const std::string& key : node.merged_keys)
      oracle_->NoteDropped(PendingEntries{key, node.merged, {}});
  }
  for (const auto& [key, version] : std::exchange(node.rivals, {})) {
    if (version.IsExpired(unix_ms)) oracle_->NoteExpiredRival(key, kv::RaisedBy(version, {}), unix_ms);
  }
  node.events.clear();
  node.merged_keys.clear();
  node.merged = {};
  node.received_keys.clear();
}

Verdict Recorder::Judge(const kv::StoreReader& store, const std::set<std::string>& exempt) const {
  std::map<std::string, Snapshot> snapshots;
  std::vector<Content> ledger;
  for (auto& [stored_key, version] : kv::testing::Dump(store, kv::testing::Tombstones::kLeftOut)) {
    if (std::optional<Content> content = ContentOfEntry(stored_key, version))
      ledger.push_back(*std::move(content));
    if (kv::IsSystemKey(stored_key)) continue;
    snapshots[std::string(kv::OwnerOf(stored_key))].push_back(
        std::make_shared<kv::KeyedVersion>(kv::KeyedVersion{stored_key, std::move(version)}));
  }
  std::vector<Content> data;
  for (const auto& [key, snapshot] : snapshots)
    absl::c_move(ShownBy(snapshot, /*unix_ms=*/0, nullptr), std::back_inserter(data));
  return oracle_->Judge(data, ledger, exempt);
}

}  // namespace lamppost::oracle
