// Follows up on changed versions. It is one of the flows of parts.h, and has two tasks:
// - Merger keeps only one of two concurrent versions. Reconciler preserves the information of the other
//   version by writing a new version that combines both, a ledger entry, or a corrected system record.
// - Reconciler applies the system records (membership, session floors and the ledger) to the parts that use
//   them, and writes the records that are missing.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECONCILER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECONCILER_H_

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "services/kv/core/replication/proposer.h"

namespace lamppost::kv {

class Reconciler {
 public:
  Reconciler(Parts* parts, Proposer* proposer) : parts_(*parts), proposer_(*proposer) {}

  // Applies the stored system records. DATA_LOSS: a record is unreadable.
  absl::Status LoadRecords();

  // Pass OnLoss to each call of Merger::Merge, Prune or MergeAgain, and call MergeSiblings afterwards.
  // `first_key_change`: the result of KeyChanges::Seal before the call to Merger.
  void OnLoss(const std::string& key, const Version& winner, const Version& loser);
  void MergeSiblings(size_t first_key_change);

  // Call these two at the start of a group.
  void RecordPeers();
  void RaiseFloors();
  // Call these two at the end of a group. ProcessChangedRecords applies the system records that have changed,
  // and writes nothing.
  void ProcessChangedRecords();
  void WriteRecords();

 private:
  void CorrectKeyEvents(size_t first, const std::map<std::string, Merger::Siblings>& siblings);
  void ApplyRecord(const NamedRecord& named, const Timestamp& timestamp);
  void ConsiderRecord(const std::string& key, const Version& winner, const Version& loser);
  void CorrectRecords();

  Parts& parts_;
  const ReplicatorOptions& options_ = parts_.options;
  Group& group_ = parts_.group;
  LocalNode& node_ = parts_.node;
  DataSet& data_ = parts_.data;
  Merger& merger_ = parts_.merger;
  Membership& members_ = parts_.members;
  Ledger& ledger_ = parts_.ledger;
  Receiver& receiver_ = parts_.receiver;
  SessionFloors& floors_ = parts_.floors;
  Proposer& proposer_;
  // The system records that this group must correct, because they lack information from an earlier record
  // that their writer had not received. Each pair has the key, and the bytes of a record that contains the
  // missing information.
  std::vector<std::pair<std::string, std::string>> corrections_;
  uint64_t floors_due_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECONCILER_H_
