// Implements KvService.BulkWrite. Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_BULK_WRITE_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_BULK_WRITE_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "grpcpp/alarm.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/calls/node_context.h"

namespace lamppost::kv {

struct BulkLimits {
  size_t streams_max = 128;
  size_t batches_max = 16;                      // Unanswered batches of one stream.
  uint64_t bytes_max = uint64_t{8} << 20;       // Size of the unanswered batches of one stream.
  uint64_t all_bytes_max = uint64_t{64} << 20;  // Size of the unanswered batches of all streams.
  int64_t retry_ms = 20;                        // The delay before a batch is offered to the driver again.
};

// The budget of all bulk writes: the number of streams, and the size of unanswered batches. Every stream may
// always have one batch; the rest is shared. Thread-safe.
class BulkBudget {
 public:
  explicit BulkBudget(const BulkLimits& limits) : limits_(limits) {}

  const BulkLimits& limits() const { return limits_; }

  // Counts another stream. Returns false if there are too many.
  bool Enter() {
    if (streams_.fetch_add(1) < limits_.streams_max) return true;
    streams_.fetch_sub(1);
    return false;
  }
  void Leave() { streams_.fetch_sub(1); }

  size_t streams() const { return streams_.load(); }
  uint64_t bytes() const { return bytes_.load(); }

  void Reserve(uint64_t bytes) { bytes_.fetch_add(bytes); }
  void Release(uint64_t bytes) { bytes_.fetch_sub(bytes); }

  // Whether a stream with this many unanswered batches and bytes may read another one.
  bool HasRoom(size_t batches, uint64_t bytes) const {
    if (batches == 0) return true;
    return batches < limits_.batches_max && bytes < limits_.bytes_max &&
           bytes_.load() < limits_.all_bytes_max;
  }

 private:
  const BulkLimits limits_;
  std::atomic<size_t> streams_{0};
  std::atomic<uint64_t> bytes_{0};
};

// One BulkWrite call. Reads batches while there is room, lets the driver apply them in order, and answers
// them in the same order.
//
// An overloaded driver rejects the first batch that does not fit. The stream then holds that batch and the
// following ones, and soon offers them again. Any other error ends the call, after the earlier batches have
// been answered. At a pair, all batches run in the version of the route of the first one. So no batch
// overtakes one that a change of the primary has refused.
//
// Thread-safe: called by the threads of gRPC, the driver and the alarm.
class BulkStream : public grpc::ServerBidiReactor<grpc::ByteBuffer, grpc::ByteBuffer>,
                   public std::enable_shared_from_this<BulkStream> {
 public:
  // Call BulkBudget::Enter first. on_done is the last function that the stream calls.
  static std::shared_ptr<BulkStream> Make(const Limits& limits, NodeContext* node_context, BulkBudget* budget,
                                          grpc::CallbackServerContext* context,
                                          std::function<void(BulkStream*)> on_done);

  void Begin() { Advance(); }
  // Reads no further batch, and ends the call with this status once the present batches are answered. The
  // first call determines the status.
  void EndWith(const absl::Status& status);

  void OnReadDone(bool ok) override;
  void OnWriteDone(bool ok) override;
  void OnCancel() override;
  void OnDone() override;

 private:
  class Waiter;

  // A batch in progress. Keeps its position until it is answered, so that the answers come in order.
  struct Slot {
    uint64_t number = 0;  // Position in the stream, from 0.
    uint64_t sequence = 0;
    uint64_t bytes = 0;
    VersionVector session;  // Of the request.
    RouteVersion route_version;
    std::optional<Proposal> proposal;  // Set until the driver accepts it.
    std::optional<WriteResult> result;
    // As of the result. By the time of the answer, a deposed primary may have published unconfirmed writes.
    std::optional<PublishedVersionVectors::View> view;
  };

  BulkStream(const Limits& limits, NodeContext* node_context, BulkBudget* budget,
             grpc::CallbackServerContext* context, std::function<void(BulkStream*)> on_done)
      : limits_(limits),
        node_context_(node_context),
        budget_(budget),
        context_(context),
        on_done_(std::move(on_done)),
        deadline_(absl::FromChrono(context->deadline())),
        is_repeated_(IsRepeated(*context)),
        authorizer_(node_context->AuthorizerFor(context, security::Right::kWrite)),
        read_authorizer_(node_context->AuthorizerFor(context, security::Right::kRead)) {}

  // Creates a slot for the batch that was read.
  void AddSlot();
  absl::StatusOr<Slot> ToSlot();
  void Done(uint64_t number, const absl::StatusOr<WriteResult>& result);
  // Performs all possible steps: passes batches to the driver, answers, reads and finishes. Call it after
  // every change.
  void Advance() ABSL_LOCKS_EXCLUDED(mutex_);
  void OfferHeld() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void OfferHeldLater() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Removes the slots from this number on.
  void Drop(uint64_t from_number) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Answer(Slot slot);

  const Limits limits_;
  NodeContext* const node_context_;
  BulkBudget* const budget_;
  grpc::CallbackServerContext* const context_;
  const std::function<void(BulkStream*)> on_done_;
  // These two are copies, because the context may be gone when a batch is processed.
  const absl::Time deadline_;
  const bool is_repeated_;
  const std::shared_ptr<Pipeline> pipeline_ = std::make_shared<Pipeline>();
  // These two are only used when a read has ended. The second one is for batches that compare a value.
  security::StreamAuthorizer authorizer_;
  security::StreamAuthorizer read_authorizer_;
  std::shared_ptr<BulkStream> self_;  // Set until gRPC has finished the call.
  grpc::ByteBuffer in_;               // The message of the read in progress.
  grpc::ByteBuffer out_;              // The message of the write in progress.
  v1::BulkWriteRequest request_;      // The latest batch that was read.
  std::optional<uint64_t> last_sequence_;
  RouteVersion route_version_;

  absl::Mutex mutex_;
  std::deque<Slot> slots_ ABSL_GUARDED_BY(mutex_);  // With ascending numbers.
  // The number of slots at the end that the driver has not accepted yet.
  size_t held_ ABSL_GUARDED_BY(mutex_) = 0;
  uint64_t next_number_ ABSL_GUARDED_BY(mutex_) = 0;
  uint64_t bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  bool reading_ ABSL_GUARDED_BY(mutex_) = false;             // True until the batch has a slot.
  std::optional<uint64_t> writing_ ABSL_GUARDED_BY(mutex_);  // The number of the slot that is being answered.
  bool finished_ ABSL_GUARDED_BY(mutex_) = false;
  std::optional<absl::Status> end_ ABSL_GUARDED_BY(mutex_);  // Set: no further batch is accepted.
  std::unique_ptr<grpc::Alarm> alarm_ ABSL_GUARDED_BY(mutex_);
  bool alarm_set_ ABSL_GUARDED_BY(mutex_) = false;
};

// Starts and ends the BulkWrite calls.
class BulkService {
 public:
  // node_context must outlive the service.
  BulkService(const Limits& limits, NodeContext* node_context, const BulkLimits& bulk_limits = {})
      : limits_(limits), node_context_(node_context), budget_(bulk_limits) {}

  // Starts a bulk write. Beyond BulkLimits::streams_max: RESOURCE_EXHAUSTED (BULK_WRITES_EXHAUSTED).
  grpc::ServerBidiReactor<grpc::ByteBuffer, grpc::ByteBuffer>* BulkWrite(
      grpc::CallbackServerContext* context);

  const BulkBudget& budget() const { return budget_; }

  // Rejects new streams and batches. Accepted batches are answered.
  void Drain();

 private:
  void Remove(BulkStream* stream);

  const Limits limits_;
  NodeContext* const node_context_;
  BulkBudget budget_;
  absl::Mutex mutex_;
  absl::flat_hash_map<BulkStream*, std::weak_ptr<BulkStream>> streams_ ABSL_GUARDED_BY(mutex_);
  bool draining_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_BULK_WRITE_H_
