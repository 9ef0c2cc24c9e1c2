// Reports the events of a node to callers of AdminService.Trace, and to the log.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_TRACE_CALLS_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_TRACE_CALLS_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/synchronization/mutex.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/trace.pb.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/server/admin/pair_tracer.h"
#include "services/kv/server/calls/node_context.h"

namespace lamppost::kv {

class TraceStream;

struct TraceCallsOptions {
  std::string node_id;
  uint64_t boot_id = 0;
  uint64_t started_unix_ms = 0;
  bool logs_events = false;  // At the level debug, with keys but without values.
  size_t calls_max = 8;      // Concurrent calls. Beyond it: RESOURCE_EXHAUSTED (TOO_MANY_TRACES).
  size_t queued_bytes_max = size_t{16} << 20;  // Size of the queued events of each caller.
  size_t message_events_max = 1000;
  uint64_t quiet_ms_max = 1000;  // Without events, how often an empty message is sent.
};

// Implements AdminService.Trace: streams the replicator's events as they happen.
//
// The replicator is traced while there is a caller, or if events are logged. Each caller has a bounded queue.
// A slow reader loses the oldest events; the next message contains their number.
//
// Thread-safe, except where noted.
class TraceCalls {
 public:
  // node_context must outlive this object, and must not have served a call yet.
  TraceCalls(TraceCallsOptions options, NodeContext* node_context);
  // All calls must have ended.
  ~TraceCalls() = default;

  grpc::ServerWriteReactor<grpc::ByteBuffer>* Start(grpc::CallbackServerContext* context,
                                                    const grpc::ByteBuffer* request);

  bool HasCallers() const { return has_callers_.load(std::memory_order_relaxed); }
  // Logs events, and queues them for all callers.
  void Publish(const Tracer::Points& points);
  // As the functions of DriverOptions, and only for the driver's thread.
  void OnCall(ProposalId id, const Proposal& proposal) {
    if (pair_) pair_->OnCall(id, proposal);
  }
  void OnUndo(const std::string& key) {
    if (pair_) pair_->OnUndo(key);
  }
  void OnDecided(const Output& output) {
    if (pair_) PublishEvents(pair_->OnDecided(output));
  }
  // Sends queued events to the callers. Call it periodically.
  void Poll(uint64_t now_ms);
  // Rejects new calls and ends the running calls.
  void Drain();

 private:
  friend class TraceStream;
  using Streams = absl::flat_hash_map<TraceStream*, std::shared_ptr<TraceStream>>;

  bool IsTracing() const { return options_.logs_events || HasCallers(); }
  void Remove(TraceStream* stream);
  void PublishEvents(std::vector<v1::TraceEvent> events, uint64_t left_out = 0);
  // Starts or stops the tracing of the replicator, on the driver's thread. At a pair, a new stream then
  // learns the primary.
  void UpdateTracing(std::shared_ptr<TraceStream> new_stream = nullptr);
  Streams streams() const;

  const TraceCallsOptions options_;
  NodeContext* const node_context_;
  const bool is_pair_;
  std::optional<PairTracer> pair_;  // While a pair is traced. Driver thread only.
  mutable absl::Mutex mutex_;
  Streams streams_ ABSL_GUARDED_BY(mutex_);
  std::atomic<bool> has_callers_{false};  // Follows streams_, so that ordinary calls need no lock.
  bool draining_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_TRACE_CALLS_H_
