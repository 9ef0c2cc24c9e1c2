// Repairs a damaged store so that a replica can open it.
//
// Some files are gone, so any version may be missing or have been replaced by an older one, and no version
// vector is valid any more. The salvage deletes what cannot be decoded, empties the log, rebuilds the
// indexes, counts and the content hash from the remaining versions, and leaves a state with an empty version
// vector and `refilling` set. The replica then starts a new incarnation and announces nothing until a peer
// has sent it everything. Without peers that never happens, so a salvage is useless then.
//
//   Salvage salvage(&store);
//   for (;;) {
//     WriteBatch batch;
//     absl::StatusOr<bool> more = salvage.Next(&batch);
//     if (!more.ok()) …
//     if (!*more) break;
//     storage.Commit(batch, …);
//   }
//
// If a salvage is interrupted, Replica::Open rejects the store (SALVAGE_UNFINISHED) until a salvage has run
// from the beginning. Not thread-safe. Nothing else may write to the store meanwhile.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_SALVAGE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_SALVAGE_H_

#include <cstddef>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Salvage {
 public:
  // The store must outlive this object.
  explicit Salvage(const Store* store) : store_(store) {}

  // Puts the next changes, a bounded number, into `batch`. Commit it before the next call. Returns false,
  // with an empty batch, at the end. DATA_LOSS: the owner of the data is unknown, or the store is unreadable.
  // REQUIRES: the batch is empty.
  absl::StatusOr<bool> Next(WriteBatch* batch);

  // The number of undecodable records deleted so far.
  size_t removed() const { return removed_; }

 private:
  enum class Step { kBegin, kClear, kVersions, kEnd, kDone };

  absl::Status Begin(WriteBatch* batch);
  absl::Status Clear(WriteBatch* batch);
  absl::Status Rebuild(WriteBatch* batch);
  void Count(const std::string& key, const Version& version, WriteBatch* batch);
  void NextStep();

  const Store* const store_;
  Step step_ = Step::kBegin;
  std::string position_;  // In the space of the present step.
  State state_;
  RecordDecoder decoder_{&state_.dictionary};
  std::string node_id_;
  size_t removed_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_SALVAGE_H_
