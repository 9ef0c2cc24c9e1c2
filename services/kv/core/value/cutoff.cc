#include "services/kv/core/value/cutoff.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

void Cutoff::Close(const VersionVector& writes, uint64_t counter) {
  closed_counter = std::max(closed_counter, counter);
  if (closed_counter < base.counter) closed_counter = 0;
  closed.RaiseAll(writes);
  VersionVector needed;
  for (const auto& [origin, last] : closed) {
    if (!EndsAllUpTo(last)) needed.Raise(origin, last);
  }
  closed = std::move(needed);
}

void Cutoff::Join(const Cutoff& other) {
  base = std::max(base, other.base);
  Close(other.closed, other.closed_counter);
}

void PutTimestampOrNone(const Timestamp& timestamp, std::string* out) {
  PutVarint(timestamp.counter, out);
  if (timestamp.counter != 0) PutOrigin(timestamp.origin, out);
}

void PutCutoff(const Cutoff& cutoff, std::string* out) {
  PutTimestampOrNone(cutoff.base, out);
  PutVarint(cutoff.closed_counter, out);
  PutVarint(cutoff.closed.size(), out);
  for (const auto& [origin, counter] : cutoff.closed) PutTimestampOrNone({counter, origin}, out);
}

Timestamp TimestampDecoder::GetTimestampOrNone() {
  Timestamp timestamp{Varint(), {}};
  if (timestamp.counter == 0) return timestamp;
  timestamp.origin = GetOrigin();
  Require(timestamp.counter <= counter_max_ && CheckNodeId(timestamp.origin.node_id).ok());
  return timestamp;
}

Timestamp TimestampDecoder::GetTimestamp() {
  Timestamp timestamp = GetTimestampOrNone();
  Require(timestamp.counter != 0);
  return timestamp;
}

Cutoff TimestampDecoder::GetCutoff() {
  Cutoff cutoff;
  cutoff.base = GetTimestampOrNone();
  cutoff.closed_counter = Varint();
  Require(cutoff.closed_counter <= counter_max_);
  std::vector<VersionVector::Entry> entries;
  for (uint64_t left = Count(); left > 0 && is_valid_; --left) {
    Timestamp last = GetTimestamp();
    entries.emplace_back(std::move(last.origin), last.counter);
  }
  cutoff.closed = VersionVector::Of(std::move(entries));
  return cutoff;
}

}  // namespace lamppost::kv
