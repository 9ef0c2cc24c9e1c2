#include "clients/cli/cluster/rescue_plan.h"

#include <algorithm>
#include <utility>

#include "services/kv/core/store/conflict.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::cli {
namespace {

// Returns the entry with the greatest counter among those that `known` does not cover, if any.
std::optional<Timestamp> LatestBeyond(const kv::VersionVector& writes, const kv::VersionVector& known) {
  std::optional<Timestamp> latest;
  for (const auto& [origin, counter] : writes) {
    if (counter > known.At(origin)) latest = std::max(latest.value_or(Timestamp()), {counter, origin});
  }
  return latest;
}

kv::VersionVector CappedAt(uint64_t counter_max, const kv::VersionVector& writes) {
  kv::VersionVector capped;
  for (const auto& [origin, counter] : writes) capped.Raise(origin, std::min(counter, counter_max));
  return capped;
}

}  // namespace

void RescuePlan::AddHeld(const std::string& stored_key, const kv::Version& version) {
  if (kv::IsSystemKey(stored_key)) return;
  held_.emplace(stored_key, Held{version.timestamp, version.value.has_value()});
  if (version.IsHeader()) held_headers_.emplace(stored_key, version);
}

// Of the system records, only the ledger has data of clients. The members decide about all others.
void RescuePlan::AddStored(const kv::ReadableEntry& entry) {
  std::optional<kv::Version> version = store_->Add(entry);
  if (entry.space != kv::Space::kData) return;
  const std::string key(entry.key);
  if (const auto it = held_.find(key); it != held_.end()) it->second.is_readable_in_store = true;
  if (!version || (kv::IsSystemKey(key) && !kv::IsLedgerKey(key))) return;
  if (version->timestamp.origin.node_id == ReadableStore::kUnknownNode) {
    if (!kv::IsSystemKey(key)) result_.shortcomings.undecodable.emplace(kv::OwnerOf(key));
    return;
  }
  result_.version_vector.Raise(version->timestamp.origin, version->timestamp.counter);
  if (!IsLacked(*version)) return;
  version = WithoutUnconfirmed(key, *std::move(version));
  if (version && IsLacked(*version)) chosen_.emplace(key, *std::move(version));
}

// Suppose that the node has confirmed a write, and has then been restored from a backup. That write is
// acknowledged, although the undo log may still have it. So this follows Failover::MustUndo.
bool RescuePlan::KeepsUnconfirmed() const {
  const uint64_t known = store_->state().version_vector.NewestIncarnation(node_.origin.node_id);
  const bool is_other_node = node_.origin.node_id != store_->Owner().node_id;
  return is_other_node && known != node_.origin.incarnation && !node_.serves_with_witness;
}

// Returns the version that the key would have after an undo. The state proves a write unconfirmed even if the
// undo log is unreadable. The earlier version is then unknown, so the write is left out only if the node has
// all earlier ones.
std::optional<kv::Version> RescuePlan::WithoutUnconfirmed(const std::string& stored_key,
                                                          kv::Version version) {
  const kv::State& state = store_->state();
  const Timestamp& write = version.timestamp;
  const bool is_final = write.counter <= state.final_redis_counter || write.counter > state.max_write;
  if (is_final || kv::IsSystemKey(stored_key) || KeepsUnconfirmed()) return version;
  if (!earlier_records_) {
    const std::optional<Timestamp> latest = LatestBeyond(state.redis_writes, node_.version_vector);
    earlier_records_ =
        store_->RecordsBeforeUnconfirmed(latest ? node_.version_vector.At(latest->origin) : UINT64_MAX);
  }
  const auto earlier = earlier_records_->find(stored_key);
  if (earlier == earlier_records_->end()) {
    const bool has_earlier_writes =
        CappedAt(state.final_redis_counter, state.redis_writes).IsCoveredBy(node_.version_vector);
    if (!store_->has_latest_state() || !state.redis_writes.Covers(write) || !has_earlier_writes)
      return version;
  }
  result_.shortcomings.unconfirmed.emplace(kv::OwnerOf(stored_key));
  if (earlier == earlier_records_->end() || earlier->second.empty()) return std::nullopt;
  return store_->Decode(stored_key, earlier->second);
}

void RescuePlan::AddHeaders() {
  std::set<std::string> keys;
  for (auto it = chosen_.lower_bound(kv::kElementKeyPrefix); it != chosen_.end(); ++it)
    keys.emplace(kv::OwnerOf(it->first));
  for (const std::string& key : keys) {
    const kv::Version* known = nullptr;
    if (const auto it = held_headers_.find(key); it != held_headers_.end()) known = &it->second;
    if (const auto it = chosen_.find(key); it != chosen_.end()) {
      known = &it->second;
    } else if (known != nullptr && !result_.version_vector.Covers(known->timestamp)) {
      continue;  // The node's own later header stays.
    }
    std::optional<kv::Version> header =
        store_->MayHide(key) ? GuessHeader(key, known, chosen_) : std::nullopt;
    if (!header) continue;
    chosen_.insert_or_assign(key, *std::move(header));
    result_.shortcomings.affected.insert(key);
  }
}

// Suppose that the store has given the node up, and has collected the tombstones of finished jobs. As in a
// full Sync, a value of the node that the store covers and does not have was deleted. The latest collected
// tombstone stands for all of them.
void RescuePlan::AddCollectedTombstones() {
  const kv::State& state = store_->state();
  const std::optional<Timestamp> collected = LatestBeyond(state.gc_watermark, node_.version_vector);
  kv::Version tombstone;
  if (collected) {
    tombstone.timestamp = *collected;
    tombstone.causal_context =
        kv::CausalContext(CappedAt(collected->counter, state.version_vector), collected->counter);
  }
  for (const auto& [key, held] : held_) {
    if (!held.has_value || held.is_readable_in_store || !state.version_vector.Covers(held.timestamp))
      continue;
    if (store_->MayHide(key)) {
      result_.shortcomings.affected.emplace(kv::OwnerOf(key));
    } else if (collected && held.timestamp < *collected) {
      chosen_.emplace(key, tombstone);
    }
  }
}

RescuePlan::Result RescuePlan::Finish() {
  const kv::State& state = store_->state();
  // Without the counters above the last write, a store that has nothing new changes nothing at the node.
  result_.version_vector.RaiseAll(CappedAt(state.max_write, state.version_vector));
  AddHeaders();
  AddCollectedTombstones();
  result_.shortcomings.affected.merge(store_->AffectedKeys());
  result_.may_lose_writes =
      !store_->has_latest_state() || !result_.version_vector.IsCoveredBy(node_.version_vector);
  if (!result_.may_lose_writes) result_.shortcomings.affected.clear();
  std::set<std::string> keys;
  for (auto& [key, version] : chosen_) {
    if (!kv::IsSystemKey(key)) keys.emplace(kv::OwnerOf(key));
    result_.version_vector.Raise(version.timestamp.origin, version.timestamp.counter);
    result_.versions.push_back({key, std::move(version)});
  }
  result_.keys = keys.size();
  for (const std::string& key : keys) {
    const auto it = held_.find(key);
    if (it != held_.end() && !result_.version_vector.Covers(it->second.timestamp))
      result_.shortcomings.concurrent.insert(key);
  }
  std::ranges::stable_sort(result_.versions, {},
                           [](const kv::KeyedVersion& entry) { return entry.version.timestamp.counter; });
  return std::move(result_);
}

}  // namespace lamppost::cli
