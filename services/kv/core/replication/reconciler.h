// The flow that draws the consequences of changed versions. A merge keeps only one of two concurrent
// versions, so this flow writes the information of the other one again: as merged amendments, as an entry of
// the ledger, or as a corrected system record. It also applies the system records (members, session floors
// and the ledger) to their parts, and writes the missing ones.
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

  // Pass OnLoss to each merge of Merger, and call MergeSiblings after it. first_key_change: the result of
  // KeyChanges::Seal before the merge.
  void OnLoss(const std::string& key, const Version& winner, const Version& loser);
  void MergeSiblings(size_t first_key_change);

  // Call these two at the start of a group.
  void RecordPeers();
  void RaiseFloors();
  // Call these two at its end. The first one applies the records that have changed, and writes nothing.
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
  // Records that this group must correct, because a writer did not know an earlier one: their keys, and the
  // bytes with the missing information.
  std::vector<std::pair<std::string, std::string>> corrections_;
  uint64_t floors_due_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECONCILER_H_
