#include "services/kv/core/store/owed_writes.h"

#include <algorithm>

#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

// A version vector can advance beyond the latest write, and a peer that has all writes need not have advanced
// as far. So each entry is capped at the latest write.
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

// A record does not show whether its write could still be rolled back, so the write is treated as owed. If
// the record's origin is not in the state's dictionary, the write gets a placeholder origin that no peer
// covers.
void OwedWrites::AddLaterRecord(const DataState& state, absl::string_view key, absl::string_view record) {
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  if (!view.ok() || IsSystemKey(key)) return;
  const std::vector<Origin>& origins = state.dictionary.origins;
  const Origin origin = view->origin < origins.size() ? origins[view->origin] : Origin{"~", 0};
  if (view->counter > state.version_vector.At(origin)) writes.Raise(origin, view->counter);
}

// A write can be acknowledged and still be in the stored undo log for a moment. The peer had the write then,
// but may since have been restored from a backup, which begins a new incarnation. So if this store has no
// entry for the peer's current incarnation, the peer must also have the writes in the undo log.
bool OwedWrites::AreHeldBy(const Origin& peer, const VersionVector& version_vector) const {
  const bool is_known = writes.NewestIncarnation(peer.node_id) == peer.incarnation;
  return writes.IsCoveredBy(version_vector) && (is_known || unconfirmed.IsCoveredBy(version_vector));
}

}  // namespace lamppost::kv
