// Builds an *extract*: a temporary store with those readable versions of a damaged store that one peer, the
// *heir*, lacks. A replica on an extract only sends catch-ups. It rejects reads, writes and Syncs.
//
// An extract has the version vector of the damaged store, although it lacks the unreadable versions. A peer
// that has caught up with it therefore never asks for them again. Three rules keep that from costing a
// version that another node still has:
//
// 1. The heir has everything within this version vector that any other member has (CheckCanInherit).
// 2. Only peers that have as much as the heir get a catch-up (ReplicaOptions::extract_base).
// 3. No peer gets a full Sync, in which a missing key would mean a deletion.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXTRACT_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXTRACT_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/replica.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The writes that a damaged store has to pass on.
struct Legacy {
  VersionVector writes;
  VersionVector gc_watermark;
  ClusterId cluster_id = {};  // None if it is unreadable.
};

// Whether the replica has the legacy of the damaged member, or may become its heir. FAILED_PRECONDITION:
// MEMBER_NOT_IN_SYNC, MEMBER_NOT_EMPTY. UNAVAILABLE: MEMBER_UNREACHABLE. Also Replica::WriteRefusal.
absl::Status CheckCanInherit(const Replica& replica, const std::string& damaged_id, const Legacy& legacy);

// Returns ReplicaOptions::extract_base for the store. DATA_LOSS if the store is damaged.
absl::StatusOr<std::optional<VersionVector>> ReadExtractBase(const StoreReader& store);

// Pass it the readable records of Space::kMeta, and then those of Space::kData. Commit all batches to an
// empty store.
class ExtractBuilder {
 public:
  // known: the version vector of a peer. The extract leaves out the clients' versions that it covers.
  // has_witness: the node runs with --redis-witness.
  ExtractBuilder(Identity identity, VersionVector known, bool has_witness);
  ExtractBuilder(const ExtractBuilder&) = delete;
  ExtractBuilder& operator=(const ExtractBuilder&) = delete;

  // may_be_outdated: the damage may hide a later value or a removal of the key.
  void AddMeta(absl::string_view key, absl::string_view value, bool may_be_outdated, WriteBatch* batch);
  // False if no state is readable, or if the store has another owner or format. No version is wanted then.
  bool CanDecode() const { return has_state_ && !is_foreign_; }

  // Whether the record may belong into the extract. Cheaper than AddData.
  bool Wants(absl::string_view key, absl::string_view record) const;
  void AddData(absl::string_view key, absl::string_view record, WriteBatch* batch);

  // The number of added versions that `known` does not cover.
  uint64_t lacked_versions() const { return lacked_versions_; }
  // If there are none, `known` covers the writes of the result.
  Legacy legacy() const;
  // Returns the last batch. heir: the version vector with which a peer has passed CheckCanInherit for
  // legacy(). REQUIRES: CanDecode().
  WriteBatch Finish(VersionVector heir) const;

 private:
  const Identity identity_;
  const VersionVector known_;
  const bool has_witness_;
  State state_;
  RecordDecoder decoder_{&state_.dictionary};
  bool has_state_ = false;
  bool may_state_be_outdated_ = false;
  bool is_foreign_ = false;
  WriteBatch doubtful_undo_;  // The records of the undo log that may be outdated.
  uint64_t lacked_versions_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXTRACT_H_
