#include "services/kv/server/links/witness_secrets.h"

#include <algorithm>
#include <set>

#include "absl/algorithm/container.h"
#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/strip.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/server/calls/witness_record.h"

namespace lamppost::kv {

std::vector<std::string> WitnessedClusterIds(const StoreReader& store) {
  std::vector<std::string> ids;
  for (const auto cursor = store.Scan(Space::kData, kWitnessKeyPrefix, ""); cursor->Valid(); cursor->Next()) {
    absl::string_view id = cursor->key();
    if (!absl::ConsumePrefix(&id, kWitnessKeyPrefix)) break;
    if (!absl::c_all_of(id, absl::ascii_isxdigit)) continue;  // A registration of addresses.
    const absl::StatusOr<RecordView> record = ParseRecord(cursor->value());
    if (record.ok() && record->kind && !absl::StrContains(record->value, kRestoredPair)) ids.emplace_back(id);
  }
  return ids;
}

void WitnessSecrets::Observe(const security::Secrets& own, const v1::StatusResponse& of_witness) {
  absl::MutexLock lock(&mutex_);
  for (const security::Secret& secret : own) {
    if (!absl::c_linear_search(ever_own_, secret)) ever_own_.push_back(secret);
  }
  tags_.assign(of_witness.secret_tags().begin(), of_witness.secret_tags().end());
  tags_.resize(std::min(tags_.size(), security::kWitnessSecretsMax));
  cluster_ids_.assign(of_witness.witnessed_cluster_ids().begin(), of_witness.witnessed_cluster_ids().end());
}

void WitnessSecrets::Fill(const security::Secrets& own, const std::string& cluster_id,
                          v1::WitnessStatus* status) const {
  absl::MutexLock lock(&mutex_);
  // If each has one secret, the handshake has proved that they match. That saves the driver the derivations.
  if (!status->answers() || own.empty() || tags_.empty() || own.size() + tags_.size() == 2) return;
  const std::string new_tag = own.front().ForWitness().Tag();
  std::set<std::string> own_tags;
  for (const security::Secret& secret : ever_own_) own_tags.insert(secret.ForWitness().Tag());
  const bool is_shared = absl::c_any_of(cluster_ids_, [&](const auto& id) { return id != cluster_id; });
  for (const std::string& tag : tags_) {
    if (tag != new_tag && (!is_shared || own_tags.contains(tag))) status->add_old_secret_tags(tag);
  }
  status->set_lacks_new_secret(!absl::c_linear_search(tags_, new_tag));
}

}  // namespace lamppost::kv
