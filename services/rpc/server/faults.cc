#include "services/rpc/server/faults.h"

#include <signal.h>
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/function.h"
#include "services/server/grpc/call_context.h"

namespace lamppost::rpc {
namespace {

absl::Status Invalid(absl::string_view message) {
  return InvalidInput(reasons::kFaultInvalid, message);
}

void Add(const Fault& fault, CallFaults* call_faults) {
  switch (fault.kind) {
    case FaultKind::kDelay:
      call_faults->delay_ms = std::max(call_faults->delay_ms, fault.delay_ms);
      break;
    case FaultKind::kFailBefore:
      call_faults->fails_before = true;
      break;
    case FaultKind::kLoseReply:
      call_faults->loses_reply = true;
      break;
    case FaultKind::kCrash:
      call_faults->crash_after_ms =
          std::min(call_faults->crash_after_ms.value_or(fault.delay_ms), fault.delay_ms);
      break;
  }
}

}  // namespace

absl::Status FaultTable::Add(Fault fault) {
  if (fault.delay_ms > kFaultDelayMsMax) {
    return Invalid("the delay must be at most an hour");
  }
  if (!(fault.probability > 0 && fault.probability <= 1)) {  // False for NaN, too.
    return Invalid("probability must be above 0 and at most 1");
  }
  if (fault.method.size() > kFunctionNameBytesMax) {
    return Invalid(
        absl::StrCat("a function's name must have at most ", kFunctionNameBytesMax, " characters"));
  }
  if (faults_.size() >= kFaultsMax) {
    return MakeError(absl::StatusCode::kResourceExhausted, reasons::kTooManyFaults,
                     absl::StrCat("there are already ", kFaultsMax, " faults; clear them first"));
  }
  faults_.push_back(std::move(fault));
  return absl::OkStatus();
}

size_t FaultTable::Clear() {
  return std::exchange(faults_, {}).size();
}

bool FaultTable::Applies(const Fault& fault, absl::string_view method) {
  if (!fault.method.empty() && fault.method != method) return false;
  // Uses 53 bits, the precision of a double, so that the result is the same on every system.
  return static_cast<double>(random_() >> 11) / static_cast<double>(uint64_t{1} << 53) < fault.probability;
}

CallFaults FaultTable::Draw(absl::string_view method) {
  CallFaults call_faults;
  for (auto it = faults_.begin(); it != faults_.end();) {
    if (!Applies(*it, method)) {
      ++it;
      continue;
    }
    rpc::Add(*it, &call_faults);
    const bool used_up = it->times == 1;
    if (it->times > 1) --it->times;
    it = used_up ? faults_.erase(it) : it + 1;
  }
  return call_faults;
}

absl::Status Faults::CheckEnabled() const {
  if (mode_ == Mode::kEnabled) return absl::OkStatus();
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kFaultsDisabled,
                   "fault injection is disabled; start the server with --enable-faults");
}

absl::Status Faults::Add(Fault fault) {
  if (absl::Status status = CheckEnabled(); !status.ok()) return status;
  absl::MutexLock lock(&mutex_);
  return table_.Add(std::move(fault));
}

absl::StatusOr<size_t> Faults::Clear() {
  if (absl::Status status = CheckEnabled(); !status.ok()) return status;
  absl::MutexLock lock(&mutex_);
  return table_.Clear();
}

absl::StatusOr<std::vector<Fault>> Faults::List() const {
  if (absl::Status status = CheckEnabled(); !status.ok()) return status;
  absl::MutexLock lock(&mutex_);
  return table_.faults();
}

CallFaults Faults::Draw(absl::string_view method) {
  if (mode_ == Mode::kDisabled) return CallFaults();
  absl::MutexLock lock(&mutex_);
  return table_.Draw(method);
}

void Faults::ArmCrash(const RequestId& id, uint64_t delay_ms) {
  absl::MutexLock lock(&mutex_);
  armed_[id] = delay_ms;
}

void Faults::DisarmCrash(const RequestId& id) {
  absl::MutexLock lock(&mutex_);
  armed_.erase(id);
}

void Faults::RunStarted(const RequestId& id) {
  std::optional<uint64_t> delay_ms;
  {
    absl::MutexLock lock(&mutex_);
    const auto it = armed_.find(id);
    if (it == armed_.end()) return;
    delay_ms = it->second;
    armed_.erase(it);
  }
  crash_(*delay_ms);
}

namespace {

absl::StatusOr<Fault> FromProto(const v1::Fault& message) {
  Fault fault;
  switch (message.kind()) {
    case v1::FAULT_KIND_DELAY:
      fault.kind = FaultKind::kDelay;
      break;
    case v1::FAULT_KIND_FAIL_BEFORE:
      fault.kind = FaultKind::kFailBefore;
      break;
    case v1::FAULT_KIND_LOSE_REPLY:
      fault.kind = FaultKind::kLoseReply;
      break;
    case v1::FAULT_KIND_CRASH:
      fault.kind = FaultKind::kCrash;
      break;
    default:
      return Invalid("the kind of the fault is missing or unknown");
  }
  if (SignedMsOf(message.delay()) < 0) return Invalid("the delay must not be negative");
  fault.method = message.method();
  fault.delay_ms = MsOf(message.delay());
  fault.times = message.times();
  if (message.probability() != 0) fault.probability = message.probability();
  return fault;
}

v1::FaultKind KindOf(FaultKind kind) {
  switch (kind) {
    case FaultKind::kDelay:
      return v1::FAULT_KIND_DELAY;
    case FaultKind::kFailBefore:
      return v1::FAULT_KIND_FAIL_BEFORE;
    case FaultKind::kLoseReply:
      return v1::FAULT_KIND_LOSE_REPLY;
    case FaultKind::kCrash:
      return v1::FAULT_KIND_CRASH;
  }
  return v1::FAULT_KIND_UNSPECIFIED;
}

void ToProto(const Fault& fault, v1::Fault* message) {
  message->set_kind(KindOf(fault.kind));
  message->set_method(fault.method);
  if (fault.delay_ms > 0) *message->mutable_delay() = DurationOfMs(fault.delay_ms);
  message->set_times(fault.times);
  message->set_probability(fault.probability);
}

}  // namespace

grpc::ServerUnaryReactor* FaultServiceImpl::AddFault(Context* context, const Bytes* in, Bytes* out) {
  using Call = RawCall<v1::AddFaultRequest, v1::AddFaultResponse>;
  return BeginCall<v1::AddFaultRequest, v1::AddFaultResponse>(
      call_context_, context, in, out, security::Right::kAdmin, [this](std::unique_ptr<Call> call) {
        absl::StatusOr<Fault> fault = FromProto(call->request().fault());
        // First checks whether faults are enabled at all.
        absl::Status status = faults_->List().status();
        if (status.ok()) status = fault.ok() ? faults_->Add(*std::move(fault)) : fault.status();
        if (!status.ok()) return Call::Fail(std::move(call), status);
        Call::Answer(std::move(call));
      });
}

grpc::ServerUnaryReactor* FaultServiceImpl::ClearFaults(Context* context, const Bytes* in, Bytes* out) {
  using Call = RawCall<v1::ClearFaultsRequest, v1::ClearFaultsResponse>;
  return BeginCall<v1::ClearFaultsRequest, v1::ClearFaultsResponse>(
      call_context_, context, in, out, security::Right::kAdmin, [this](std::unique_ptr<Call> call) {
        const absl::StatusOr<size_t> cleared = faults_->Clear();
        if (!cleared.ok()) return Call::Fail(std::move(call), cleared.status());
        call->response()->set_cleared(static_cast<uint32_t>(*cleared));
        Call::Answer(std::move(call));
      });
}

grpc::ServerUnaryReactor* FaultServiceImpl::ListFaults(Context* context, const Bytes* in, Bytes* out) {
  using Call = RawCall<v1::ListFaultsRequest, v1::ListFaultsResponse>;
  return BeginCall<v1::ListFaultsRequest, v1::ListFaultsResponse>(
      call_context_, context, in, out, security::Right::kAdmin,
      [this](std::unique_ptr<Call> call) {
        const absl::StatusOr<std::vector<Fault>> faults = faults_->List();
        if (!faults.ok()) return Call::Fail(std::move(call), faults.status());
        for (const Fault& fault : *faults) ToProto(fault, call->response()->add_faults());
        Call::Answer(std::move(call));
      },
      Inspection());
}

void CrashTimer::CrashIn(uint64_t delay_ms) {
  if (delay_ms == 0) kill(getpid(), SIGKILL);
  absl::MutexLock lock(&mutex_);
  const absl::Time when = absl::Now() + absl::Milliseconds(delay_ms);
  if (when >= when_) return;
  when_ = when;
  alarm_ = std::make_unique<grpc::Alarm>();  // Cancels the previous one.
  const gpr_timespec delay = gpr_time_from_millis(static_cast<int64_t>(delay_ms), GPR_TIMESPAN);
  alarm_->Set(gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), delay), [](bool in_time) {
    if (in_time) kill(getpid(), SIGKILL);
  });
}

}  // namespace lamppost::rpc
