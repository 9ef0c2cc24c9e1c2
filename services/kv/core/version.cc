#include "services/kv/core/version.h"

#include <algorithm>
#include <iterator>

#include "absl/strings/str_cat.h"

namespace lamppost::kv {
namespace {

bool OriginBefore(const VersionVector::Entry& entry, const Origin& origin) {
  return entry.first < origin;
}

}  // namespace

VersionVector::VersionVector(std::initializer_list<Entry> entries) {
  for (const auto& [origin, counter] : entries) Raise(origin, counter);
}

VersionVector VersionVector::Of(std::vector<Entry> entries) {
  std::sort(entries.begin(), entries.end());
  VersionVector version_vector;
  version_vector.entries_.reserve(entries.size());
  for (Entry& entry : entries) {
    const bool again =
        !version_vector.entries_.empty() && version_vector.entries_.back().first == entry.first;
    // Sorted, so the higher counter comes last.
    if (again) version_vector.entries_.pop_back();
    version_vector.entries_.push_back(std::move(entry));
  }
  return version_vector;
}

uint64_t VersionVector::At(const Origin& origin) const {
  const auto it = std::lower_bound(entries_.begin(), entries_.end(), origin, OriginBefore);
  return it != entries_.end() && it->first == origin ? it->second : 0;
}

bool VersionVector::IsCoveredBy(const VersionVector& other) const {
  auto there = other.begin();
  for (const auto& [origin, counter] : entries_) {
    while (there != other.end() && there->first < origin) ++there;
    const bool is_known = there != other.end() && there->first == origin;
    if (counter > (is_known ? there->second : 0)) return false;
  }
  return true;
}

void VersionVector::Raise(const Origin& origin, uint64_t counter) {
  const auto it = std::lower_bound(entries_.begin(), entries_.end(), origin, OriginBefore);
  if (it != entries_.end() && it->first == origin) {
    it->second = std::max(it->second, counter);
  } else {
    entries_.insert(it, {origin, counter});
  }
}

void VersionVector::RaiseAll(const VersionVector& other) {
  auto here = entries_.begin();
  for (const Entry& entry : other) {
    while (here != entries_.end() && here->first < entry.first) ++here;
    if (here != entries_.end() && here->first == entry.first) {
      here->second = std::max(here->second, entry.second);
    } else {
      here = entries_.insert(here, entry);
    }
  }
}

uint64_t VersionVector::NewestIncarnation(const std::string& node_id) const {
  const auto after =
      std::upper_bound(entries_.begin(), entries_.end(), node_id,
                       [](const std::string& id, const Entry& entry) { return id < entry.first.node_id; });
  if (after == entries_.begin()) return 0;
  const Origin& last = std::prev(after)->first;
  return last.node_id == node_id ? last.incarnation : 0;
}

bool VersionVector::HasCounterOf(const std::string& node_id) const {
  return std::any_of(entries_.begin(), entries_.end(),
                     [&](const Entry& entry) { return entry.second > 0 && entry.first.node_id == node_id; });
}

uint64_t VersionVector::Max() const {
  uint64_t max = 0;
  for (const auto& [origin, counter] : entries_) max = std::max(max, counter);
  return max;
}

bool Agree(const VersionVector& a, const VersionVector& b) {
  return a.IsCoveredBy(b) && b.IsCoveredBy(a);
}

std::string ToString(const VersionVector& version_vector) {
  std::string text;
  for (const auto& [origin, counter] : version_vector) {
    absl::StrAppend(&text, text.empty() ? "" : " ", ToString(origin), ":", counter);
  }
  return text;
}

CausalContext::CausalContext(const VersionVector& version_vector, uint64_t counter) {
  lags_.reserve(version_vector.size());
  for (const auto& [origin, known] : version_vector) {
    if (known == 0 || known > counter) continue;
    lags_.emplace_back(origin, counter - known);
  }
}

bool CausalContext::Includes(uint64_t own_counter, const Timestamp& other) const {
  for (const auto& [origin, lag] : lags_) {
    if (origin == other.origin) return lag <= own_counter && own_counter - lag >= other.counter;
  }
  return false;
}

bool IsWithin(const VersionVector& version_vector, const Version& version) {
  if (!version_vector.Covers(version.timestamp)) return false;
  const uint64_t counter = version.timestamp.counter;
  for (const auto& [origin, lag] : version.causal_context.lags()) {
    if (lag < counter && version_vector.At(origin) < counter - lag) return false;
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
  // A higher counter does not imply that the writer knew the other write. Only the causal context does.
  const bool winner_knew_loser = winner.causal_context.Includes(winner.timestamp.counter, loser.timestamp);
  if (wins) return winner_knew_loser ? MergeResult::kReplaces : MergeResult::kReplacesConcurrent;
  return winner_knew_loser ? MergeResult::kLoses : MergeResult::kLosesConcurrent;
}

bool MayServe(const VersionVector& committed, const VersionVector& session) {
  return session.empty() || session.IsCoveredBy(committed);
}

void RaiseByRead(const Timestamp& version, const VersionVector& stored, VersionVector* session) {
  if (session->Covers(version) || !stored.Covers(version)) return;
  session->Raise(version.origin, version.counter);
}

}  // namespace lamppost::kv
