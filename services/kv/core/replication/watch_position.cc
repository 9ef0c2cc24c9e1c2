#include "services/kv/core/replication/watch_position.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/store/record.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

VersionVector EntriesAbove(const VersionVector& vector, const VersionVector& limit) {
  VersionVector above;
  for (const auto& [origin, counter] : vector) {
    if (counter > limit.At(origin)) above.Raise(origin, counter);
  }
  return above;
}

// Returns the writes that both vectors cover, without entries of 0.
VersionVector CoveredByBoth(const VersionVector& a, const VersionVector& b) {
  VersionVector both;
  for (const auto& [origin, counter] : a) {
    if (const uint64_t lower = std::min(counter, b.At(origin)); lower > 0) both.Raise(origin, lower);
  }
  return both;
}

// Like GetVersionVector, but also fast for a client's entries in the wrong order.
VersionVector GetUnorderedVector(Decoder* decoder) {
  std::vector<VersionVector::Entry> entries;
  for (uint64_t left = decoder->Count(); left > 0; --left) {
    Origin origin = decoder->GetOrigin();
    entries.emplace_back(std::move(origin), decoder->Varint());
  }
  return VersionVector::Of(std::move(entries));
}

}  // namespace

// Suppose that a node becomes the primary in the middle of a catch-up, and that the sender never returns. The
// node serves the writes that it has received, but its version vector will never cover them. So in a pair, a
// watch also reports partially synced writes. One counter for each origin can describe these writes, because
// a catch-up delivers them in ascending order. That is not true for a node of a cluster, which receives the
// writes of one origin from several senders. If writes have arrived out of order in a pair, the watch waits
// until no member can fill the gaps below them.
WatchedData WatchedDataOf(const ReplicatorView& replicator) {
  WatchedData data = {.version_vector = replicator.version_vector(),
                      .writes = replicator.data().LastWrites(),
                      .gc_watermark = replicator.data_state().key_gc_watermark,
                      .unix_ms = replicator.group_unix_ms(),
                      .is_of_pair = replicator.options().shape == Shape::kPair};
  const bool awaits_gaps =
      replicator.data().may_have_gaps() && replicator.members().CanCompletePartiallySynced();
  data.is_complete = data.is_of_pair && !replicator.IsFilling() && !awaits_gaps;
  if (data.is_complete) data.writes.RaiseAll(replicator.data().PartiallySynced());
  return data;
}

absl::Status WatchPosition::CheckGcWatermark(const VersionVector& gc_watermark) const {
  for (const auto& [origin, counter] : gc_watermark) {
    if (counter <= reached.At(origin) || counter <= listed.At(origin)) continue;
    return MakeError(
        absl::StatusCode::kOutOfRange, reasons::kWatchTooOld,
        absl::StrCat(
            "the watch has missed deletions whose tombstones have been garbage collected: it has reached ",
            ToString(origin), " up to ", reached.At(origin), ", and tombstones up to ", counter,
            " are collected; scan, and watch from the session of the scan's first page"));
  }
  return absl::OkStatus();
}

std::string EncodeResumeToken(const ResumeToken& token) {
  std::string bytes;
  if (token.listed.empty() && token.beyond_session.empty() && token.pending.empty()) return bytes;
  PutVersionVector(token.listed, &bytes);
  PutVersionVector(token.beyond_session, &bytes);
  PutVersionVector(token.pending, &bytes);
  return bytes;
}

absl::StatusOr<ResumeToken> DecodeResumeToken(absl::string_view bytes) {
  constexpr size_t kBytesMax = size_t{256} << 10;
  if (bytes.empty()) return ResumeToken();
  if (bytes.size() <= kBytesMax) {
    Decoder decoder(bytes);
    ResumeToken token = {GetUnorderedVector(&decoder), GetUnorderedVector(&decoder),
                         GetUnorderedVector(&decoder)};
    if (decoder.Done()) return token;
  }
  return MakeError(absl::StatusCode::kInvalidArgument, reasons::kSessionInvalid,
                   "the resume token is invalid; pass the token and the session of one message unchanged");
}

// Suppose that a watch has passed a version without reporting it, because a later write had overwritten that
// version, and that the watch then resumes on a node without the later write. That node would report neither
// version, and would still mark the copy as consistent. So the node must first have the pending writes.
VersionVector ResumePoint::Required() const {
  VersionVector required = session;
  required.RaiseAll(token.pending);
  return required;
}

ResumePoint ResumePointOf(const WatchPosition& position, const WatchedData& data) {
  ResumePoint point = {
      CoveredByBoth(position.reached, data.version_vector),
      {EntriesAbove(position.listed, position.reached), EntriesAbove(position.reached, data.version_vector)}};
  if (data.is_of_pair && !position.reached.empty())
    point.token.pending = EntriesAbove(CoveredByBoth(data.writes, data.version_vector), position.reached);
  return point;
}

// Suppose that a listing moves to a node that has not yet received one of the listed deletions. That node
// reports the deleted value, and the watcher then needs the tombstone after all. So `listed` never exceeds
// the version vector of a node that has served the watch.
absl::StatusOr<WatchPosition> StartWatch(const ResumePoint& from, const WatchedData& data) {
  if (!EntriesAbove(from.token.beyond_session, data.version_vector).IsCoveredBy(data.writes)) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kSessionLost,
                     "the watch has reported writes from an unfinished catch-up that this node does not "
                     "have; start a new watch");
  }
  WatchPosition position = {from.session, from.token.listed};
  position.reached.RaiseAll(from.token.beyond_session);
  if (position.reached.empty()) {
    if (!data.gc_watermark.IsCoveredBy(data.version_vector)) {
      return MakeRetryableError(
          absl::StatusCode::kUnavailable, reasons::kFilling,
          "this node is still receiving a full Sync: retry later, or watch on another node", 1000);
    }
    position.listed = data.version_vector;
  }
  position.listed = CoveredByBoth(position.listed, data.version_vector);
  if (absl::Status status = position.CheckGcWatermark(data.gc_watermark); !status.ok()) return status;
  return position;
}

}  // namespace lamppost::kv
