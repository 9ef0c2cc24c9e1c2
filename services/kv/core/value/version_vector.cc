#include "services/kv/core/value/version_vector.h"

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

bool MayServe(const VersionVector& committed, const VersionVector& session) {
  return session.empty() || session.IsCoveredBy(committed);
}

void RaiseByRead(const Timestamp& version, const VersionVector& stored, VersionVector* session) {
  if (session->Covers(version) || !stored.Covers(version)) return;
  session->Raise(version.origin, version.counter);
}

}  // namespace lamppost::kv
