#include "services/kv/server/links/witness_secrets.h"

#include <algorithm>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/server/calls/witness_record.h"

namespace lamppost::kv {

std::vector<std::string> WitnessedClusterIds(const StoreReader& store) {
  std::vector<std::string> ids;
  for (const auto cursor = store.Scan(Space::kData, kWitnessKeyPrefix, ""); cursor->Valid(); cursor->Next()) {
    if (!absl::StartsWith(cursor->key(), kWitnessKeyPrefix)) break;
    const std::optional<std::string> id = ClusterIdOfRecord(cursor->key());
    if (!id) continue;  // A registration of addresses.
    const absl::StatusOr<RecordView> record = ParseRecord(cursor->value());
    if (record.ok() && record->kind && !absl::StrContains(record->value, kRestoredPair)) ids.push_back(*id);
  }
  return ids;
}

void WitnessSecrets::Observe(const v1::StatusResponse& of_witness) {
  absl::MutexLock lock(&mutex_);
  tags_.assign(of_witness.secret_tags().begin(), of_witness.secret_tags().end());
  tags_.resize(std::min(tags_.size(), security::kWitnessSecretsMax));
  cluster_ids_.assign(of_witness.witnessed_cluster_ids().begin(), of_witness.witnessed_cluster_ids().end());
  cluster_ids_.insert(cluster_ids_.end(), of_witness.active_cluster_ids().begin(),
                      of_witness.active_cluster_ids().end());
}

void WitnessSecrets::Fill(const security::Secrets& own, const std::string& cluster_id,
                          v1::WitnessStatus* status) const {
  absl::MutexLock lock(&mutex_);
  // If each has one secret, the handshake has proved that they match. That saves the driver the derivations.
  if (!status->answers() || own.empty() || tags_.empty() || own.size() + tags_.size() == 2) return;
  const std::string new_tag = own.front().ForWitness().Tag();
  const bool is_shared =
      absl::c_any_of(cluster_ids_, [&](const std::string& id) { return id != cluster_id; });
  for (const std::string& tag : tags_) {
    if (tag != new_tag && !is_shared) status->add_old_secret_tags(tag);
  }
  status->set_lacks_new_secret(!absl::c_linear_search(tags_, new_tag));
}

}  // namespace lamppost::kv
