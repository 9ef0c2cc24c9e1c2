// Determines which writes a peer must have before a node may quarantine its corrupt store. These writes are
// called *owed*. On a pair, they include all acknowledged writes. The set of owed writes can be derived from
// the store's state record, even if the writes themselves are unreadable.
//
// | the write was made on                           | is owed                                         |
// | this store of a pair, and has left the undo log | always                                          |
// | this store of a pair, and is in the undo log    | only if the peer may have confirmed and lost it |
// | this store of a cluster                         | never; `lamppost rescue` recovers it            |
// | another store                                   | only in a pair                                  |
//
// Membership in the in-sync set does not prove that the peer has a node's owed writes. Suppose that A has run
// without a replica, and returns while B is the primary. A then joins the in-sync set, although B may never
// receive A's writes.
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
  // Returns the owed writes for the state of an open store, or for the latest readable state of a closed
  // store.
  static OwedWrites Of(const std::string& node_id, const LocalState& node, const DataState& data,
                       bool is_pair);

  // Adds the write in a record of Space::kData if that write is newer than `state`, the latest readable
  // state.
  void AddLaterRecord(const DataState& state, absl::string_view key, absl::string_view record);

  // Whether this incarnation of a peer, with this version vector, has all owed writes.
  bool AreHeldBy(const Origin& peer, const VersionVector& version_vector) const;

  ClusterId cluster_id;       // None if it is unreadable.
  VersionVector writes;       // The owed writes. Also has an entry for each known incarnation of the peers.
  VersionVector unconfirmed;  // Covers the writes in the undo log.
  // The corruption may hide the latest commits, and with them further owed writes. No command can recover
  // those writes. But the quarantine must not cause a failover to a peer that may be missing them, so the
  // peer has to be the primary already.
  bool may_be_incomplete = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_OWED_WRITES_H_
