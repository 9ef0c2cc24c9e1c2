#include "services/kv/server/calls/node_context.h"

#include <utility>

#include "absl/status/statusor.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

absl::Status NodeContext::CheckWritableAfter(const VersionVector& session) const {
  constexpr int kRetryMs = 100;
  if (HasReached(session.Max())) return absl::OkStatus();
  return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kSessionAhead,
                            "this node lacks a write of the session that is more than a minute ahead of its "
                            "wall clock: try another node, and check the wall clocks",
                            kRetryMs);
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
