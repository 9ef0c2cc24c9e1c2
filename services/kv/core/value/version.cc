#include "services/kv/core/value/version.h"

#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

CausalContext::CausalContext(const VersionVector& version_vector, uint64_t counter) {
  std::vector<Entry> lags;
  lags.reserve(version_vector.size());
  for (const auto& [origin, known] : version_vector) {
    if (known == 0 || known > counter) continue;
    lags.emplace_back(origin, counter - known);
  }
  lags_ = std::make_shared<const std::vector<Entry>>(std::move(lags));
}

const std::vector<CausalContext::Entry>& CausalContext::lags() const {
  static const std::vector<Entry> kNone;
  return lags_ ? *lags_ : kNone;
}

bool CausalContext::Includes(uint64_t own_counter, const Timestamp& other) const {
  for (const auto& [origin, lag] : lags()) {
    if (origin == other.origin) return lag <= own_counter && own_counter - lag >= other.counter;
  }
  return false;
}

bool IsWithin(const VersionVector& version_vector, const Timestamp& timestamp, const CausalContext& context) {
  if (!version_vector.Covers(timestamp)) return false;
  const uint64_t counter = timestamp.counter;
  // Both are ordered by origin, and usually have the same origins.
  auto known = version_vector.begin();
  for (const auto& [origin, lag] : context.lags()) {
    if (lag >= counter) continue;
    while (known != version_vector.end() && known->first != origin) ++known;
    if (known == version_vector.end() || (known++)->second < counter - lag) return false;
  }
  return true;
}

VersionVector RaisedBy(const Version& version, VersionVector version_vector) {
  const uint64_t counter = version.timestamp.counter;
  for (const auto& [origin, lag] : version.causal_context.lags()) {
    if (lag < counter) version_vector.Raise(origin, counter - lag);
  }
  version_vector.Raise(version.timestamp.origin, counter);
  return version_vector;
}

bool Version::IsVisible(uint64_t now_unix_ms) const {
  return !IsTombstone() && !IsExpired(now_unix_ms);
}

bool Version::Knew(const Timestamp& write) const {
  return write.counter != 0 && (write == timestamp || causal_context.Includes(timestamp.counter, write));
}

MergeResult MergeVersions(const Version& incoming, const Version* current) {
  if (current == nullptr) return MergeResult::kReplaces;
  if (incoming.timestamp == current->timestamp) return MergeResult::kSame;
  const bool wins = current->timestamp < incoming.timestamp;
  const Version& winner = wins ? incoming : *current;
  const Version& loser = wins ? *current : incoming;
  // A higher counter does not imply that the writer had seen the other write. Only the causal context does.
  const bool winner_knew_loser = winner.causal_context.Includes(winner.timestamp.counter, loser.timestamp);
  if (wins) return winner_knew_loser ? MergeResult::kReplaces : MergeResult::kReplacesConcurrent;
  return winner_knew_loser ? MergeResult::kLoses : MergeResult::kLosesConcurrent;
}

}  // namespace lamppost::kv
