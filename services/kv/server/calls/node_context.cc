#include "services/kv/server/calls/node_context.h"

#include <utility>

#include "absl/status/statusor.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

absl::StatusOr<RouteVersion> NodeContext::CheckPrimary(Need need) const {
  if (proxy_ == nullptr) return RouteVersion();
  const RouteVersion version = driver_->route().executing_version();
  if (!version) {
    const bool refuses = driver_->route().route().kind == Route::Kind::kRefuse;
    return NoPrimary(refuses ? driver_->route().status()->detail : "this node is waiting for a primary");
  }
  if (absl::Status status = CheckState(driver_->state(), need); !status.ok()) return status;
  return version;
}

absl::Status NodeContext::CheckWritableAfter(const VersionVector& session) const {
  constexpr int kRetryMs = 100;
  if (HasReached(session.Max())) return absl::OkStatus();
  return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kSessionAhead,
                            "this node is missing a write of the session that is more than a minute ahead of "
                            "its wall clock: try another node, and check the wall clocks",
                            kRetryMs);
}

// The node may lack writes of the request's session, because a Put does not wait for them. After a retry, it
// may not cover the version either, which can come from an earlier attempt at another node.
void FillWriteSession(const PublishedVersionVectors::View& view, VersionVector requested,
                      const Timestamp& version, v1::Session* session) {
  if (requested.IsCoveredBy(*view.last_writes) && view.last_writes->Covers(version))
    return ToProto(*view.last_writes, *view.floors, session);
  requested.RaiseAll(*view.last_writes);
  if (version.counter != 0) requested.Raise(version.origin, version.counter);
  ToProto(requested, *view.floors, session);
}

// The node covers the request's session, but its last write of an origin can be lower, if a later write has
// replaced that version before it arrived.
void ReadSession::Fill(const v1::Session& requested, v1::Session* session) const {
  const VersionVector& read = raised_ ? *raised_ : *view_.last_writes;
  if (requested.version_vector().empty()) return ToProto(read, *view_.floors, session);
  VersionVector merged = FromProto(requested.version_vector());
  merged.RaiseAll(read);
  ToProto(merged, *view_.floors, session);
}

absl::Status ReadSession::AddRead(const Timestamp& version, const StoreReader& store) {
  if (view_.last_writes->Covers(version)) return absl::OkStatus();
  if (!raised_) {
    absl::StatusOr<State> state = ReadState(store);
    if (!state.ok()) return state.status();
    stored_ = std::move(state->version_vector);
    raised_ = *view_.last_writes;
  }
  RaiseByRead(version, stored_, &*raised_);
  return absl::OkStatus();
}

absl::StatusOr<Timestamp> ReadSession::AddRead(const RecordView& record, const StoreReader& store) {
  const std::vector<Origin>& origins = *view_.origins;
  absl::StatusOr<Timestamp> version = record.origin < origins.size()
                                          ? Timestamp{record.counter, origins[record.origin]}
                                          : VersionReader(&store).TimestampOf(record);
  if (!version.ok()) return version;
  if (absl::Status status = AddRead(*version, store); !status.ok()) return status;
  return version;
}

}  // namespace lamppost::kv
