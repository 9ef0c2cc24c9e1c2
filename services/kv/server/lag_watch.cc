#include "services/kv/server/lag_watch.h"

#include <memory>
#include <optional>

#include "services/kv/core/record.h"
#include "services/kv/core/version_vector.h"

namespace lamppost::kv {

absl::StatusOr<size_t> CountMissing(const StoreReader& store, const VersionVector& from,
                                    const VersionVector& to, size_t writes_max) {
  size_t writes = 0;
  // Seeks only to missing writes: the older part of the index is full of deletions that RocksDB has to skip.
  for (const auto& [origin, counter] : to) {
    const uint64_t known = from.At(origin);
    if (known >= counter) continue;
    const std::unique_ptr<Cursor> missing =
        store.Scan(Space::kIndex, IndexStart(origin, known + 1), IndexStart(origin, counter + 1));
    for (; missing->Valid() && writes < writes_max; missing->Next()) ++writes;
    if (!missing->Valid() && !missing->status().ok()) return missing->status();
  }
  return writes;
}

void LagWatch::Update(const Replica& replica, uint64_t now_ms) {
  absl::MutexLock lock(&mutex_);
  written_ = replica.WrittenVersionVector();
  const std::vector<Peer>& peers = replica.peers();
  peers_.resize(peers.size());
  for (PeerIndex i = 0; i < peers.size(); ++i) {
    const Peer& peer = peers[i];
    peers_[i].clock.Update(now_ms, written_, [&peer](const VersionVector& version_vector) {
      return version_vector.IsCoveredBy(peer.report().version_vector);
    });
    peers_[i].version_vector = peer.has_answered() && !peer.is_retired()
                                   ? std::make_optional(peer.report().version_vector)
                                   : std::nullopt;
  }
  const uint64_t stable = replica.Stable();
  stable_.Update(now_ms, replica.data_state().max_write,
                 [stable](uint64_t counter) { return counter <= stable; });
}

std::vector<PeerLag> LagWatch::PeerLags(const StoreReader& store) const {
  VersionVector written;
  std::vector<std::optional<VersionVector>> version_vector;
  std::vector<PeerLag> lags;
  {
    absl::MutexLock lock(&mutex_);
    written = written_;
    for (const PeerMark& peer : peers_) {
      version_vector.push_back(peer.version_vector);
      lags.push_back({std::nullopt, peer.clock.lag_ms()});
    }
  }
  for (size_t i = 0; i < lags.size(); ++i) {
    if (!version_vector[i]) continue;
    const absl::StatusOr<size_t> writes = CountMissing(store, *version_vector[i], written, kWritesMax);
    if (writes.ok()) lags[i].writes = *writes;
  }
  return lags;
}

uint64_t LagWatch::StableLagMs() const {
  absl::MutexLock lock(&mutex_);
  return stable_.lag_ms();
}

}  // namespace lamppost::kv
