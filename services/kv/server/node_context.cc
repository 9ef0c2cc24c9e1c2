#include "services/kv/server/node_context.h"

#include <optional>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "services/kv/core/record.h"
#include "services/kv/core/version_vector.h"

namespace lamppost::kv {

absl::Status ReadSession::AddRead(const Timestamp& version, const StoreReader& store) {
  if (committed_->Covers(version)) return absl::OkStatus();
  if (!raised_) {
    const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kStateKey);
    if (!bytes.ok()) return bytes.status();
    absl::StatusOr<State> state = DecodeState(bytes->value_or(""));
    if (!state.ok()) return state.status();
    stored_ = std::move(state->version_vector);
    raised_ = *committed_;
  }
  RaiseByRead(version, stored_, &*raised_);
  return absl::OkStatus();
}

}  // namespace lamppost::kv
