// Says which writes a peer must have before a node may set its damaged store aside: all acknowledged writes
// of a pair. The state of the store is enough to tell, even if the writes themselves are unreadable.
//
// | a write of                          | is owed                                            |
// | a pair's store, not in the undo log | always                                             |
// | a pair's store, in the undo log     | only if the peer may have confirmed it and lost it |
// | a cluster's store                   | never; `lamppost rescue` finds it                  |
// | another store                       | in a pair                                          |
//
// The in-sync set cannot tell. Suppose that A has served alone, and returns while B is the primary. A then
// gets in sync, although B may never receive its writes.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_OWED_WRITES_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_OWED_WRITES_H_

#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

struct OwedWrites {
  // The writes of an open store, or of the latest readable state of a closed one.
  static OwedWrites Of(const std::string& node_id, const LocalState& node, const DataState& data,
                       bool is_pair);

  // Adds a record of Space::kData if it is later than `state`, the latest readable one.
  void AddLaterRecord(const DataState& state, absl::string_view key, absl::string_view record);

  // Whether this incarnation of a peer, with this version vector, has the writes.
  bool AreHeldBy(const Origin& peer, const VersionVector& version_vector) const;

  ClusterId cluster_id;       // None if it is unreadable.
  VersionVector writes;       // Also names the known incarnations of the peers.
  VersionVector unconfirmed;  // Covers the undo log.
  // The damage may hide the latest commits, and so further owed writes. No command can bring those back. But
  // they must not be the reason that the peer begins to serve, so it has to be the primary already.
  bool may_be_incomplete = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_OWED_WRITES_H_
