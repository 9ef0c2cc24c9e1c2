#include "services/kv/core/store/owed_writes.h"

#include <algorithm>

#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

// A version vector also rises without writes. The peer need not have those counters, so only writes are owed.
OwedWrites OwedWrites::Of(const std::string& node_id, const LocalState& node, const DataState& data,
                          bool is_pair) {
  OwedWrites owed;
  owed.cluster_id = node.cluster_id;
  owed.unconfirmed = data.undoable_writes;
  for (const auto& [origin, counter] : data.undoable_writes)
    owed.writes.Raise(origin, std::min(counter, data.final_undoable_counter));
  for (const auto& [origin, counter] : data.version_vector) {
    const bool is_of_this_store = origin.node_id == node_id && origin.incarnation >= node.birth;
    if (!is_of_this_store) owed.writes.Raise(origin, is_pair ? std::min(counter, data.max_write) : 0);
  }
  return owed;
}

// A record does not show whether its write was undoable, so the write counts as owed. If the state lacks its
// origin, it gets an origin that no peer covers.
void OwedWrites::AddLaterRecord(const DataState& state, absl::string_view key, absl::string_view record) {
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  if (!view.ok() || IsSystemKey(key)) return;
  const std::vector<Origin>& origins = state.dictionary.origins;
  const Origin origin = view->origin < origins.size() ? origins[view->origin] : Origin{"~", 0};
  if (view->counter > state.version_vector.At(origin)) writes.Raise(origin, view->counter);
}

// An acknowledged write stays in the stored undo log for a moment. The peer had it then, but may have been
// restored from a backup since, which begins a new incarnation.
bool OwedWrites::AreHeldBy(const Origin& peer, const VersionVector& version_vector) const {
  const bool is_known = writes.NewestIncarnation(peer.node_id) == peer.incarnation;
  return writes.IsCoveredBy(version_vector) && (is_known || unconfirmed.IsCoveredBy(version_vector));
}

}  // namespace lamppost::kv
