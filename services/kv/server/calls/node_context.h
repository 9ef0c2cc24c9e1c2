// The clock, the driver and the session waits that all gRPC services of a node share.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_NODE_CONTEXT_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_NODE_CONTEXT_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "lamppost/kv/v1/types.pb.h"
#include "services/clock/clock.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/version_vector.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/outbox.h"
#include "services/kv/driver/published_version_vectors.h"
#include "services/kv/server/calls/active_pairs.h"
#include "services/kv/server/calls/batch_screen.h"
#include "services/kv/server/calls/proxy.h"
#include "services/kv/server/calls/session_gate.h"
#include "services/kv/server/calls/witness_record.h"
#include "services/kv/server/codec/codec.h"
#include "services/server/grpc/call_context.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The state of a node that its gRPC services share. Thread-safe.
class NodeContext : public CallContext {
 public:
  // All must outlive this object.
  NodeContext(std::string node_id, LamportClock* clock, Driver* driver, BatchScreen screen = BatchScreen())
      : CallContext(node_id, clock,
                    [driver](uint64_t counter, std::function<void(absl::Status)> next) {
                      driver->ReserveThen(counter, std::move(next));
                    }),
        own_id_(std::move(node_id)),
        driver_(driver),
        screen_(screen),
        sessions_(driver->published()),
        proxy_(driver->has_failover() ? std::make_unique<Proxy>(this, screen) : nullptr) {}

  const std::string& node_id() const { return own_id_; }
  Driver* driver() const { return driver_; }
  const BatchScreen& screen() const { return screen_; }
  // Errors as for CheckState. A node that is behind answers gRPC clients, which have sessions for that case,
  // unless its full disk keeps it from catching up.
  absl::Status CheckReadable(Need need = Need::kValues) const {
    const NodeState state = driver_->state();
    return state == NodeState::kDiskFullAndBehind ? CheckState(state, need)
                                                  : CheckReady(driver_->readiness());
  }
  // At a pair, returns the version of the route if this node is the primary, and its state meets the need.
  // Otherwise UNAVAILABLE (NO_PRIMARY), or an error of CheckState. In a cluster, every node runs calls.
  absl::StatusOr<RouteVersion> CheckPrimary(Need need) const;
  // Null in a cluster.
  Proxy* proxy() const { return proxy_.get(); }
  // Whether a call on keys belongs to the proxy.
  bool Forwards(const grpc::CallbackServerContext& context) const {
    return proxy_ != nullptr && !proxy_->RunsHere(context);
  }
  // Returns OK if a new write gets a higher timestamp than all writes of the session. Admit ensures this
  // unless the session LeadsTooFar; then UNAVAILABLE (SESSION_AHEAD) until a member has raised the clock.
  absl::Status CheckWritableAfter(const VersionVector& session) const;
  // Optional. Set it before the driver starts.
  void set_ingress(Ingress* ingress) { ingress_ = ingress; }
  // Whether the node runs with --as-witness. Set it before the first call.
  void set_is_witness(bool is_witness) { is_witness_ = is_witness; }
  bool is_witness() const { return is_witness_; }
  // Empty unless the node is a witness.
  ActivePairs* active_pairs() { return &active_pairs_; }
  // UNAVAILABLE (NODE_IS_WITNESS) if this node is a witness, and does not serve the request.
  template <typename Request>
  absl::Status CheckRole(const Request& request) const {
    return !is_witness_ || WitnessServes(request) ? absl::OkStatus() : NodeIsWitness();
  }
  // Whether the replicator receives the message. Driver thread only.
  template <typename Message>
  bool Admits(const Message& message) {
    return ingress_ == nullptr || ingress_->Admits(message);
  }
  // Delays calls until the node has caught up with their session. Drain it before the driver stops.
  SessionGate* sessions() { return &sessions_; }

 private:
  const std::string own_id_;
  Driver* const driver_;
  const BatchScreen screen_;
  SessionGate sessions_;
  const std::unique_ptr<Proxy> proxy_;
  Ingress* ingress_ = nullptr;
  bool is_witness_ = false;
  ActivePairs active_pairs_;
};

// A call that waits for the driver. Shared, because tasks are copied. If a stopping driver drops the task,
// the destructor fails the call. Move the call out to end it.
template <typename Call>
struct PendingCall {
  explicit PendingCall(std::unique_ptr<Call> pending) : call(std::move(pending)) {}
  PendingCall(const PendingCall&) = delete;
  PendingCall& operator=(const PendingCall&) = delete;
  ~PendingCall() {
    if (call == nullptr) return;
    Call::Fail(std::move(call), ShuttingDown());
  }

  std::unique_ptr<Call> call;
};

// Runs the task on the driver's thread, or fails the call if the driver rejects it.
template <typename Call>
void PostCall(Driver* driver, const std::shared_ptr<PendingCall<Call>>& pending, Driver::Task task) {
  const absl::Status refusal = driver->PostCall(std::move(task));
  if (!refusal.ok()) Call::Fail(std::move(pending->call), refusal);
}

// Fills in the session of a write's answer. It covers the committed writes of `view`, the session of the
// request, and the version, which has the counter 0 if nothing was written.
void FillWriteSession(const PublishedVersionVectors::View& view, VersionVector requested,
                      const Timestamp& version, v1::Session* session);

// Computes the session of a read's answer: the committed version vector, raised to the session of the request
// and to the versions that were read (core/value/version_vector.h explains why).
//
//   ReadSession session(published);  // Before the store is accessed.
//   ...                              // Read a single key, or any number of keys from a snapshot.
//   session.AddRead(version.timestamp, *snapshot);  // For each version in the answer.
//   ...
//   session.Fill(request.session(), response->mutable_session());
//
// Not thread-safe.
class ReadSession {
 public:
  explicit ReadSession(const PublishedVersionVectors* version_vector) : view_(version_vector->Now()) {}

  // Adds a version that was read from `store`. An answer with several keys needs a snapshot: without one, it
  // could lack writes that its session covers, and a watch that starts from the session would never report
  // them. Returns the store's errors.
  absl::Status AddRead(const Timestamp& version, const StoreReader& store);

  // As AddRead, for a record. Returns its timestamp.
  absl::StatusOr<Timestamp> AddRead(const RecordView& record, const StoreReader& store);

  // REQUIRES: the node has caught up with `requested`.
  void Fill(const v1::Session& requested, v1::Session* session) const;

 private:
  const PublishedVersionVectors::View view_;
  VersionVector stored_;                 // The version vector in the store. Set together with raised_.
  std::optional<VersionVector> raised_;  // Unset: the committed vector covers everything that was read.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_NODE_CONTEXT_H_
