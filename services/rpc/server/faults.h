// Injected faults: decides which faults affect a call.
#ifndef LAMPPOST_SERVICES_RPC_SERVER_FAULTS_H_
#define LAMPPOST_SERVICES_RPC_SERVER_FAULTS_H_

#include <grpcpp/alarm.h>

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "lamppost/rpc/v1/fault_service.grpc.pb.h"
#include "services/rpc/core/request_id.h"
#include "services/server/grpc/call_context.h"

namespace lamppost::rpc {

inline constexpr size_t kFaultsMax = 100;
inline constexpr uint64_t kFaultDelayMsMax = 3'600'000;

enum class FaultKind {
  kDelay,       // The call is delayed by delay_ms before it is processed.
  kFailBefore,  // The call is rejected before it is processed.
  kLoseReply,   // The outcome is stored, but the reply is lost.
  kCrash,       // The process is killed delay_ms after the start of the run.
};

struct Fault {
  FaultKind kind = FaultKind::kDelay;
  std::string method;  // Empty: all methods.
  uint64_t delay_ms = 0;
  uint32_t times = 0;  // Remaining uses; 0: until it is cleared.
  double probability = 1;
};

// The combined effect of all faults on one call.
struct CallFaults {
  uint64_t delay_ms = 0;
  bool fails_before = false;
  bool loses_reply = false;
  std::optional<uint64_t> crash_after_ms;
};

// The active faults in order. Pure: all random numbers come from the seed. Not thread-safe.
class FaultTable {
 public:
  explicit FaultTable(uint64_t seed) : random_(seed) {}

  // INVALID_ARGUMENT (FAULT_INVALID): a delay above kFaultDelayMsMax, an invalid probability, or a method
  // name above 64 bytes. RESOURCE_EXHAUSTED (TOO_MANY_FAULTS).
  absl::Status Add(Fault fault);
  // Returns the number of removed faults.
  size_t Clear();
  const std::vector<Fault>& faults() const { return faults_; }

  // Draws the faults for a call of the function, each independently of the others. Several delays become the
  // longest one, several crashes the earliest one.
  CallFaults Draw(absl::string_view method);

 private:
  bool Applies(const Fault& fault, absl::string_view method);

  std::vector<Fault> faults_;
  std::mt19937_64 random_;
};

// The faults of a server. Thread-safe.
class Faults {
 public:
  enum class Mode { kDisabled, kEnabled };
  // Ends the process with SIGKILL after the delay. Must not block.
  using CrashFn = std::function<void(uint64_t delay_ms)>;

  Faults(Mode mode, uint64_t seed, CrashFn crash) : mode_(mode), crash_(std::move(crash)), table_(seed) {}

  // Errors are FAILED_PRECONDITION (FAULTS_DISABLED) if faults are disabled, and those of FaultTable.
  absl::Status Add(Fault fault);
  absl::StatusOr<size_t> Clear();
  absl::StatusOr<std::vector<Fault>> List() const;

  CallFaults Draw(absl::string_view method);
  // The server crashes when the run for this id starts, unless DisarmCrash comes first.
  void ArmCrash(const RequestId& id, uint64_t delay_ms);
  void DisarmCrash(const RequestId& id);
  void RunStarted(const RequestId& id);

 private:
  absl::Status CheckEnabled() const;

  const Mode mode_;
  const CrashFn crash_;
  mutable absl::Mutex mutex_;
  FaultTable table_ ABSL_GUARDED_BY(mutex_);
  std::map<RequestId, uint64_t> armed_ ABSL_GUARDED_BY(mutex_);  // At most one for each call in progress.
};

// Implements FaultService with gRPC's callback API.

// All methods use raw bytes; see services/server/grpc/call_context.h.
using RawFaultService =
    v1::FaultService::WithRawCallbackMethod_AddFault<v1::FaultService::WithRawCallbackMethod_ClearFaults<
        v1::FaultService::WithRawCallbackMethod_ListFaults<v1::FaultService::Service>>>;

class FaultServiceImpl : public RawFaultService {
 public:
  using Context = grpc::CallbackServerContext;
  using Bytes = grpc::ByteBuffer;

  // Both must outlive the service.
  FaultServiceImpl(CallContext* call_context, Faults* faults)
      : call_context_(call_context), faults_(faults) {}

  grpc::ServerUnaryReactor* AddFault(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ClearFaults(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ListFaults(Context* context, const Bytes* in, Bytes* out) override;

 private:
  CallContext* const call_context_;
  Faults* const faults_;
};

// Ends the process with SIGKILL at a given time, like a crash.

// Thread-safe. The destructor cancels the crash.
class CrashTimer {
 public:
  // Crashes in delay_ms, or at the time of an earlier call if that is sooner.
  void CrashIn(uint64_t delay_ms);

 private:
  absl::Mutex mutex_;
  absl::Time when_ ABSL_GUARDED_BY(mutex_) = absl::InfiniteFuture();
  std::unique_ptr<grpc::Alarm> alarm_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_SERVER_FAULTS_H_
