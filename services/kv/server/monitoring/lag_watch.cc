#include "services/kv/server/monitoring/lag_watch.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>

#include "absl/container/flat_hash_set.h"
#include "services/kv/core/store/change_search.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

absl::StatusOr<size_t> CountMissing(const Store& store, const VersionVector& from, const VersionVector& to,
                                    size_t writes_max) {
  constexpr size_t kStepsMax = 10;
  if (to.IsCoveredBy(from)) return 0;
  ChangeFilter filter;
  filter.uncovered = ChangeFilter::Uncovered::kLeftOut;
  absl::flat_hash_set<std::string> keys;
  filter.wants = [&](absl::string_view key) {
    keys.emplace(OwnerOf(key));
    return false;
  };
  ChangeSearch search(from, to, std::move(filter));
  const std::unique_ptr<StoreReader> snapshot = store.Snapshot();
  for (size_t step = 0; step < kStepsMax && keys.size() < writes_max; ++step) {
    if (absl::Status status = search.Step(*snapshot, LagWatch::kWritesMax, 0); !status.ok()) return status;
    if (search.IsDone()) return std::min(keys.size(), writes_max);
  }
  return writes_max;
}

void LagWatch::Update(const ReplicatorView& replicator, uint64_t now_ms) {
  absl::MutexLock lock(&mutex_);
  last_writes_ = replicator.data().LastWrites();
  const std::vector<Peer>& peers = replicator.peers();
  const Hash128 hash = replicator.data_state().hash.Total();
  peers_.resize(peers.size());
  for (PeerIndex i = 0; i < peers.size(); ++i) {
    const Peer& peer = peers[i];
    peers_[i].clock.Update(now_ms, last_writes_, [&peer](const VersionVector& version_vector) {
      return version_vector.IsCoveredBy(peer.report().version_vector);
    });
    // The peer's version vector also rises without writes, and equal contents lack nothing.
    const bool has_same_data = peer.report().content_hash == hash && !peer.report().is_recounting &&
                               replicator.data_state().recounts == 0;
    peers_[i].lead.Update(now_ms, peer.report().version_vector, [&](const VersionVector& version_vector) {
      return has_same_data || version_vector.IsCoveredBy(replicator.version_vector());
    });
    peers_[i].version_vector = peer.has_answered() && !peer.is_retired()
                                   ? std::make_optional(peer.report().version_vector)
                                   : std::nullopt;
  }
  const uint64_t stable = replicator.members().Stable();
  stable_.Update(now_ms, replicator.data_state().max_write,
                 [stable](uint64_t counter) { return counter <= stable; });
}

std::vector<PeerLag> LagWatch::PeerLags(const Store& store) const {
  VersionVector last_writes;
  std::vector<std::optional<VersionVector>> version_vector;
  std::vector<PeerLag> lags = PeerLagTimes();
  {
    absl::MutexLock lock(&mutex_);
    last_writes = last_writes_;
    for (const PeerMark& peer : peers_) version_vector.push_back(peer.version_vector);
  }
  for (size_t i = 0; i < lags.size(); ++i) {
    if (!version_vector[i]) continue;
    const absl::StatusOr<size_t> writes = CountMissing(store, *version_vector[i], last_writes, kWritesMax);
    if (writes.ok()) lags[i].writes = *writes;
  }
  return lags;
}

std::vector<PeerLag> LagWatch::PeerLagTimes() const {
  absl::MutexLock lock(&mutex_);
  std::vector<PeerLag> lags;
  for (const PeerMark& peer : peers_) lags.push_back({std::nullopt, peer.clock.lag_ms(), peer.lead.lag_ms()});
  return lags;
}

uint64_t LagWatch::StableLagMs() const {
  absl::MutexLock lock(&mutex_);
  return stable_.lag_ms();
}

}  // namespace lamppost::kv
