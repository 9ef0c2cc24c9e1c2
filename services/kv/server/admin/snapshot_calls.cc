#include "services/kv/server/admin/snapshot_calls.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/calls/session_gate.h"
#include "services/kv/server/codec/codec.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/server/grpc/call_context.h"
#include "services/server/grpc/stream.h"

namespace lamppost::kv {
namespace {

std::string NoSnapshot(absl::string_view why) {
  return absl::StrCat(
      "cannot save a snapshot of this node: ", why,
      "; follow 'lamppost health', or use 'snapshot save --as-is' if this disk is all that is left");
}

absl::Status RefuseSnapshotForNow(const char* reason, absl::string_view why) {
  return MakeRetryableError(absl::StatusCode::kUnavailable, reason, NoSnapshot(why), 250);
}

absl::Status CheckComplete(const ReplicatorView& replicator, const Driver& driver) {
  const NodeState state = driver.state();
  if (replicator.IsFilling()) return CheckReady(Readiness::kFilling);
  // These nodes may hold writes that exist nowhere else.
  if (state == NodeState::kRemoved || state == NodeState::kDuplicate) return absl::OkStatus();
  if (absl::Status status = CheckState(state, Need::kValues); !status.ok()) return status;
  // After a force, the node's data is all that the pair has. That can be nothing, or a part of a copy.
  const std::optional<FailoverStatus> pair = driver.route().status();
  if (pair && pair->witness && pair->witness->is_forced) return absl::OkStatus();
  VersionVector received = replicator.data().PartiallySynced();
  received.RaiseAll(replicator.version_vector());
  // Knowing one peer is not enough, because it may be just as empty.
  std::set<std::string> known = {replicator.options().node_id};
  for (const auto& [origin, counter] : received) {
    if (!replicator.members().IsRemoved(origin.node_id)) known.insert(origin.node_id);
  }
  if (known.size() >= replicator.members().count() || replicator.Converged()) return absl::OkStatus();
  return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kFilling,
                            NoSnapshot("it has never received the data of all peers"), 1000);
}

absl::Status CheckCondition(v1::SnapshotCondition condition, const ReplicatorView& replicator,
                            const Driver& driver) {
  if (condition == v1::SNAPSHOT_CONDITION_NONE) return absl::OkStatus();
  absl::Status status = CheckComplete(replicator, driver);
  if (condition == v1::SNAPSHOT_CONDITION_CONFIRMED) return status;
  status.Update(CheckNotOutdated(replicator, driver));
  if (!status.ok()) return status;
  const std::optional<FailoverStatus> pair = driver.route().status();
  if (pair && pair->freshness == Freshness::kAsking)
    return RefuseSnapshotForNow(reasons::kStarting,
                                "it has just started, and is still checking whether its data is current");
  const bool serves = driver.state() == NodeState::kServing && (!pair || !pair->primary.empty());
  if (condition == v1::SNAPSHOT_CONDITION_SERVING && !serves)
    return RefuseSnapshotForNow(reasons::kNoPrimary,
                                absl::StrCat(replicator.options().node_id, " is not serving"));
  return absl::OkStatus();
}

// Returns how long a call waits from now on for its unconfirmed writes, or nothing if they will be confirmed
// or undone without the help of an operator or of an absent node. A primary that can do neither stops
// executing.
std::optional<absl::Duration> PatienceOf(const ReplicatorView& replicator, const Route& route) {
  if (replicator.undoer().HasWork()) return std::nullopt;
  if (route.kind == Route::Kind::kWait) return kStreamSessionWaitMax;  // So that a client gets the reason.
  if (route.kind == Route::Kind::kRefuse) return absl::ZeroDuration();
  return std::nullopt;
}

}  // namespace

absl::Status CheckNotOutdated(const ReplicatorView& replicator, const Driver& driver) {
  if (replicator.local_state().removed) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kNodeRemoved,
                     NoSnapshot("it was removed from the cluster, so its data is old"));
  }
  if (ErrorReason(replicator.WriteRefusal().value_or(absl::OkStatus())) == reasons::kDuplicateNodeId)
    return RefuseSnapshotForNow(reasons::kDuplicateNodeId, "another process has its node id");
  const std::optional<FailoverStatus> pair = driver.route().status();
  if (pair && pair->freshness == Freshness::kOutdated)
    return RefuseSnapshotForNow(reasons::kWritesMissing, "it is missing acknowledged writes of its pair");
  return absl::OkStatus();
}

// One Snapshot call. It checks the request, waits for the session, takes the snapshot, waits until its writes
// are confirmed, and sends one message after the other. Each step starts when the previous step has ended, so
// only Poll runs concurrently with them. A call whose caller has gone ends at its next message.
class SnapshotStream : public grpc::ServerWriteReactor<grpc::ByteBuffer> {
 public:
  SnapshotStream(SnapshotCalls* calls, grpc::CallbackServerContext* context)
      : calls_(calls),
        node_context_(calls->node_context_),
        context_(context),
        authorizer_(node_context_->AuthorizerFor(context, security::Right::kAdmin)),
        lifecycle_([this](const absl::Status& status) {
          Finish(status.ok() ? grpc::Status::OK : node_context_->Failure(context_, status));
        }) {}

  void Begin(const grpc::ByteBuffer& bytes) {
    if (absl::Status status = ParseMessage(bytes, &request_); !status.ok()) return Fail(status);
    session_ = FromProto(request_.session());
    // The counters of a session count like the clock. A malformed session is rejected without moving the
    // clock.
    const uint64_t counter = request_.clock().counter();
    node_context_->AdmitRead(
        {v1::SnapshotRequest::descriptor(), session_.ok() ? std::max(counter, session_->Max()) : counter},
        [this] { AwaitSession(); }, [this](const absl::Status& status) { Fail(status); });
  }

  // Runs the next step between two groups of the driver.
  void PostStep() {
    auto call = std::make_shared<QueuedCall>(this);
    node_context_->driver()->PostBetweenGroups(
        [call](const ReplicatorView& replicator) { std::exchange(call->stream, nullptr)->Step(replicator); });
  }

  void Fail(const absl::Status& status) { lifecycle_.Close(status); }

  void OnSendInitialMetadataDone(bool ok) override {
    if (!ok) return Fail(absl::CancelledError("the caller has disconnected"));
    // Fsyncs first. Otherwise the snapshot could contain writes that a power failure removes from this node,
    // and a later restore would bring back only some of them.
    if (absl::Status status = calls_->storage_->Fsync(); !status.ok()) return Fail(status);
    WriteNext();
  }

  void OnWriteDone(bool ok) override {
    if (!ok) return Fail(absl::CancelledError("the caller has disconnected"));
    WriteNext();
  }

  void OnDone() override {
    {
      absl::MutexLock lock(&mutex_);
      writer_.reset();
    }
    taken_.reset();
    calls_->Remove(this);
    delete this;
  }

  // Releases the snapshot if the caller has stalled. Returns true if the call must be cancelled, too: then
  // call Cancel, and the call does not end before that. Does not block.
  bool ReleaseIfStalled(uint64_t now_ms) {
    if (!mutex_.TryLock()) return false;
    const SnapshotCallsOptions& options = calls_->options_;
    const uint64_t allowed_ms = options.stall_ms_max + sent_bytes_ * 1000 / options.bytes_per_second_min;
    const bool is_late = begun_ms_ != 0 && now_ms > begun_ms_ + allowed_ms;
    if (writer_ != nullptr && (is_late || now_ms > last_message_ms_ + options.stall_ms_max)) {
      writer_.reset();
      released_ms_ = now_ms;
    }
    const bool is_due = released_ms_ != 0 && now_ms > released_ms_ + options.stall_ms_max;
    const bool must_cancel = is_due && lifecycle_.BeginLast();
    if (must_cancel) released_ms_ = 0;  // Cancels only once.
    mutex_.Unlock();
    return must_cancel;
  }

  // May delete this object.
  void Cancel() {
    context_->TryCancel();
    lifecycle_.End();
  }

 private:
  // A call in the driver's queue. Shared, because tasks are copied. If a stopping driver drops the task, the
  // destructor ends the call.
  struct QueuedCall {
    explicit QueuedCall(SnapshotStream* waiting) : stream(waiting) {}
    ~QueuedCall() {
      if (stream != nullptr) stream->Fail(ShuttingDown());
    }
    SnapshotStream* stream;
  };

  // A snapshot whose writes may not be confirmed yet.
  struct Taken {
    std::unique_ptr<SnapshotWriter> writer;
    uint64_t last_counter;  // Later writes of the node have greater ones.
    uint64_t undos;         // As in Undoer.
  };

  void AwaitSession() {
    if (!session_.ok()) return Fail(session_.status());
    const absl::Time deadline =
        std::min(absl::FromChrono(context_->deadline()), absl::Now() + kStreamSessionWaitMax);
    node_context_->sessions()->Wait(
        *session_, deadline, [this] { return context_->IsCancelled(); },
        [this](const absl::Status& status) { status.ok() ? PostStep() : Fail(status); });
  }

  // Runs on the driver's thread until the call has a confirmed snapshot. gRPC's threads do the rest.
  void Step(const ReplicatorView& replicator) {
    if (taken_ && taken_->undos != replicator.undoer().undos()) taken_.reset();
    const bool is_as_is = request_.condition() == v1::SNAPSHOT_CONDITION_NONE;
    if (!taken_ && !(is_as_is ? replicator.undoer().HasWork() : replicator.data().IsUndoing())) {
      const absl::Status status = CheckCondition(request_.condition(), replicator, *node_context_->driver());
      if (!status.ok()) return Fail(status);
      taken_ = Take(replicator);
    }
    if (taken_ && (is_as_is || taken_->last_counter < replicator.data().FirstUnconfirmed()))
      return BeginSending();
    if (context_->IsCancelled()) return Fail(absl::CancelledError("the caller has disconnected"));
    const std::optional<absl::Duration> patience =
        PatienceOf(replicator, node_context_->driver()->route().route());
    const absl::Time now = absl::Now();
    refusal_due_ = patience ? std::min(refusal_due_, now + *patience) : absl::InfiniteFuture();
    if (now >= refusal_due_)
      return Fail(RefuseSnapshotForNow(reasons::kNoPrimary,
                                       "it has unconfirmed writes that may still be rolled back"));
    if (!calls_->Postpone(this)) Fail(ShuttingDown());
  }

  Taken Take(const ReplicatorView& replicator) const {
    SnapshotHeader header;
    header.cluster = calls_->options_.cluster;
    header.node_id = replicator.me().node_id;
    header.created_unix_ms = UnixMs();
    header.state = replicator.state();
    header.users = calls_->options_.users();
    return {std::make_unique<SnapshotWriter>(std::move(header), calls_->storage_->Snapshot()),
            replicator.version_vector().Max(), replicator.undoer().undos()};
  }

  void BeginSending() {
    {
      absl::MutexLock lock(&mutex_);
      writer_ = std::move(taken_->writer);
      begun_ms_ = MonotonicMs();
      last_message_ms_ = begun_ms_;
    }
    StartSendInitialMetadata();
  }

  absl::StatusOr<std::string> NextChunk() {
    absl::MutexLock lock(&mutex_);
    if (writer_ != nullptr) return writer_->Next(calls_->options_.message_bytes_max);
    return MakeError(absl::StatusCode::kAborted, reasons::kSnapshotStalled,
                     "the caller was too slow to receive the snapshot");
  }

  void WriteNext() {
    if (ended_) return lifecycle_.Close(absl::OkStatus());
    if (calls_->IsDraining()) return Fail(ShuttingDown());
    if (absl::Status denied = authorizer_.Check(); !denied.ok()) return Fail(denied);
    absl::StatusOr<std::string> chunk = NextChunk();
    if (!chunk.ok()) return Fail(chunk.status());
    {
      absl::MutexLock lock(&mutex_);
      last_message_ms_ = MonotonicMs();
      sent_bytes_ += chunk->size();
    }
    v1::SnapshotResponse message;
    node_context_->ShowClock(message.mutable_clock());
    if (!begun_) message.set_estimated_bytes(calls_->options_.estimate_bytes());
    begun_ = true;
    ended_ = chunk->empty();
    message.set_chunk(*std::move(chunk));
    message_ = node_context_->ResponseBytes(*context_, message);
    StartWrite(&message_);
  }

  SnapshotCalls* const calls_;
  NodeContext* const node_context_;
  grpc::CallbackServerContext* const context_;
  v1::SnapshotRequest request_;
  absl::StatusOr<VersionVector> session_;
  security::StreamAuthorizer authorizer_;
  std::optional<Taken> taken_;
  absl::Time refusal_due_ = absl::InfiniteFuture();
  absl::Mutex mutex_;
  uint64_t begun_ms_ ABSL_GUARDED_BY(mutex_) = 0;         // When the sending began. 0: not yet.
  uint64_t last_message_ms_ ABSL_GUARDED_BY(mutex_) = 0;  // When the latest message was started.
  uint64_t released_ms_ ABSL_GUARDED_BY(mutex_) = 0;      // When a stalled snapshot was released. 0: not yet.
  uint64_t sent_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  std::unique_ptr<SnapshotWriter> writer_ ABSL_GUARDED_BY(mutex_);
  StreamLifecycle lifecycle_;
  grpc::ByteBuffer message_;  // Of the write in progress.
  bool begun_ = false;
  bool ended_ = false;
};

grpc::ServerWriteReactor<grpc::ByteBuffer>* SnapshotCalls::Start(grpc::CallbackServerContext* context,
                                                                 const grpc::ByteBuffer* request) {
  SnapshotStream* stream = nullptr;
  absl::Status refusal = node_context_->Authorize(*context, security::Right::kAdmin);
  if (refusal.ok() && node_context_->is_witness()) refusal = NodeIsWitness();
  if (refusal.ok()) {
    absl::MutexLock lock(&mutex_);
    if (draining_) {
      refusal = ShuttingDown();
    } else if (streams_.size() >= options_.calls_max) {
      refusal = MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kTooManySnapshots,
                                   "this node is already sending the maximum number of snapshots", 5000);
    } else {
      stream = new SnapshotStream(this, context);
      streams_.insert(stream);
    }
  }
  if (stream == nullptr)
    return new RefusedStream<grpc::ServerWriteReactor<grpc::ByteBuffer>>(
        node_context_->Failure(context, refusal));
  stream->Begin(*request);
  return stream;
}

void SnapshotCalls::Poll(uint64_t now_ms) {
  std::vector<SnapshotStream*> stalled;
  std::vector<SnapshotStream*> postponed;
  {
    absl::MutexLock lock(&mutex_);
    postponed.swap(postponed_);
    for (SnapshotStream* stream : streams_) {
      if (stream->ReleaseIfStalled(now_ms)) stalled.push_back(stream);
    }
  }
  for (SnapshotStream* stream : stalled) stream->Cancel();
  for (SnapshotStream* stream : postponed) stream->PostStep();
}

void SnapshotCalls::Drain() {
  std::vector<SnapshotStream*> postponed;
  {
    absl::MutexLock lock(&mutex_);
    draining_ = true;
    postponed.swap(postponed_);
  }
  for (SnapshotStream* stream : postponed) stream->Fail(ShuttingDown());
}

bool SnapshotCalls::Postpone(SnapshotStream* stream) {
  absl::MutexLock lock(&mutex_);
  if (!draining_) postponed_.push_back(stream);
  return !draining_;
}

void SnapshotCalls::AwaitEnd() {
  const auto ended = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return streams_.empty(); };
  absl::MutexLock lock(&mutex_);
  mutex_.Await(absl::Condition(&ended));
}

void SnapshotCalls::Remove(SnapshotStream* stream) {
  absl::MutexLock lock(&mutex_);
  streams_.erase(stream);
}

bool SnapshotCalls::IsDraining() const {
  absl::MutexLock lock(&mutex_);
  return draining_;
}

}  // namespace lamppost::kv
