#include "services/rpc/storage/etcd_store.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <variant>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/storage/etcd_channels.h"
#include "services/rpc/storage/etcd_lease.h"
#include "services/rpc/storage/operation_order.h"

namespace lamppost::rpc {
namespace {

constexpr absl::Duration kSetUpCallTimeout =
    absl::Seconds(1);  // Short, so that a dead endpoint leaves time for others.
constexpr absl::Duration kSetUpRetryInterval = absl::Milliseconds(50);
constexpr int64_t kLeaseTtlMaxS = 3600;

absl::Status CheckOptions(const EtcdOptions& options) {
  if (!options.address.endpoints.empty() && options.lease_ttl_s >= 1 &&
      options.lease_ttl_s <= kLeaseTtlMaxS && options.call_timeout_ms > 0 && options.calls_max > 0) {
    return absl::OkStatus();
  }
  return InvalidInput(reasons::kRequestStoreOptionsInvalid,
                      absl::StrCat("the etcd options need an endpoint, a lease_ttl_s from 1 to ",
                                   kLeaseTtlMaxS, ", and a call_timeout_ms and a calls_max above 0"));
}

}  // namespace

// One operation in progress.
struct EtcdRequestStore::Call {
  uint64_t sequence = 0;
  NumberedOperation operation;
  absl::Status refusal;  // Of the CreateRecord that this GetRecord follows, because etcd is full.
  size_t endpoint = 0;
  grpc::ClientContext context;
  etcdserverpb::TxnRequest request;
  etcdserverpb::TxnResponse response;
};

EtcdRequestStore::EtcdRequestStore(EtcdOptions options)
    : options_(std::move(options)),
      codec_(options_.address.name),
      channels_(options_.address.endpoints),
      lease_(&channels_, &codec_, options_.lease_ttl_s),
      order_(options_.calls_max) {}

EtcdRequestStore::~EtcdRequestStore() {
  Finish(EtcdLease::End::kAbandon);
}

absl::Status EtcdRequestStore::Start(AnswerFn on_answers) {
  if (absl::Status status = CheckOptions(options_); !status.ok()) return status;
  on_answers_ = std::move(on_answers);
  const absl::Time deadline = absl::Now() + absl::Milliseconds(options_.start_timeout_ms);
  while (true) {
    absl::Status status = SetUp();
    if (status.ok()) status = lease_.Start();
    if (status.code() != absl::StatusCode::kUnavailable) return status;
    if (absl::Now() >= deadline) {
      return MakeError(absl::StatusCode::kUnavailable, reasons::kRequestStoreUnavailable,
                       absl::StrCat("no etcd endpoint (", channels_.Describe(), ") responded within ",
                                    options_.start_timeout_ms, " ms; last error: ", status.message()));
    }
    absl::SleepFor(kSetUpRetryInterval);
  }
}

absl::Status EtcdRequestStore::SetUp() {
  const auto made = channels_.Txn(kSetUpCallTimeout, codec_.EncodeSetUp(RandomName()));
  if (!made.ok()) return made.status();
  const auto read = channels_.Txn(kSetUpCallTimeout, codec_.EncodeReadClock());
  if (!read.ok()) return read.status();
  const absl::StatusOr<uint64_t> limit = codec_.DecodeReadClock(*read);
  if (!limit.ok()) return limit.status();
  const absl::StatusOr<std::string> id = codec_.DecodeStoreId(*read);
  if (!id.ok()) return id.status();
  id_ = *id;
  clock_start_ = *limit;
  reservations_ = codec_.DecodeReservations(*read);
  return absl::OkStatus();
}

// Reservations from before this server's start lie below all of its counters. A later one of another server,
// or one of this server with an unknown outcome, makes the count differ, and the limit stays.
void EtcdRequestStore::Stop() {
  Finish(EtcdLease::End::kRevoke);
  if (const std::optional<uint64_t> counter = std::exchange(last_counter_, std::nullopt))
    channels_.Txn(kSetUpCallTimeout, codec_.EncodeReleaseClock(*counter, id_, reservations_)).IgnoreError();
}

// Ends the lease last, so that operations in progress belong to a live server.
void EtcdRequestStore::Finish(EtcdLease::End end) {
  {
    absl::MutexLock lock(&mutex_);
    send_until_ = std::min(send_until_, absl::Now() + absl::Milliseconds(options_.stop_timeout_ms));
    const auto is_idle = [this]()
                             ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return calls_ == 0 && order_.empty(); };
    mutex_.Await(absl::Condition(&is_idle));
  }
  lease_.Stop(end);
}

void EtcdRequestStore::Submit(std::vector<NumberedOperation> operations) {
  std::vector<OperationOrder::Begun> begun;
  {
    absl::MutexLock lock(&mutex_);
    for (NumberedOperation& operation : operations) order_.Add(std::move(operation));
    begun = TakeReady();
  }
  Send(std::move(begun));
}

std::vector<OperationOrder::Begun> EtcdRequestStore::TakeReady() {
  std::vector<OperationOrder::Begun> taken;
  while (std::optional<OperationOrder::Begun> begun = order_.Begin()) {
    if (absl::Now() <= send_until_) {
      ++calls_;
      taken.push_back(*std::move(begun));
      continue;
    }
    StoreAnswer answer;
    answer.number = begun->operation.number;
    answer.status = MakeError(absl::StatusCode::kUnavailable, reasons::kRequestStoreUnavailable,
                              "the server stopped before it could send the operation to etcd");
    answers_.push_back(std::move(answer));
    order_.Done(begun->sequence);
  }
  return taken;
}

void EtcdRequestStore::Send(std::vector<OperationOrder::Begun> begun) {
  for (OperationOrder::Begun& next : begun) {
    auto call = std::make_shared<Call>();
    call->sequence = next.sequence;
    call->operation = std::move(next.operation);
    Send(std::move(call));
  }
}

void EtcdRequestStore::Send(std::shared_ptr<Call> call) {
  call->endpoint = channels_.present();
  call->request = codec_.Encode(call->operation.operation, id_);
  SetTimeout(absl::Milliseconds(options_.call_timeout_ms), &call->context);
  Call* const sent = call.get();
  channels_.endpoint(sent->endpoint)
      .kv->async()
      ->Txn(&sent->context, &sent->request, &sent->response,
            [this, call = std::move(call)](const grpc::Status& status) mutable {
              Answered(std::move(call), status);
            });
}

// Destroys the call before this object can be destroyed. The call's context holds the channel, and a thread
// of gRPC that releases the last reference to a channel would wait for itself.
void EtcdRequestStore::Answered(std::shared_ptr<Call> call, const grpc::Status& status) {
  StoreAnswer answer;
  if (absl::Status result = channels_.CheckResult(call->endpoint, status); result.ok()) {
    answer = codec_.Decode(call->operation, id_, call->response);
    if (std::holds_alternative<ReserveClock>(call->operation.operation)) ++reservations_;
  } else {
    answer.number = call->operation.number;
    answer.status = std::move(result);
  }
  // A full etcd refuses a creation even if the record exists, but a repeated call must get its outcome.
  const auto* create = std::get_if<CreateRecord>(&call->operation.operation);
  if (create != nullptr && absl::IsResourceExhausted(answer.status)) {
    auto read = std::make_shared<Call>();
    read->sequence = call->sequence;
    read->operation = {call->operation.number, GetRecord{create->id}};
    read->refusal = answer.status;
    call.reset();
    return Send(std::move(read));
  }
  if (!call->refusal.ok() && answer.status.ok()) {
    if (answer.record) answer.verdict = StoreAnswer::Verdict::kConflict;
    if (answer.verdict == StoreAnswer::Verdict::kDone) answer.status = call->refusal;
  }
  std::vector<OperationOrder::Begun> begun;
  {
    absl::MutexLock lock(&mutex_);
    answers_.push_back(std::move(answer));
    order_.Done(call->sequence);
    begun = TakeReady();
  }
  call.reset();
  Send(std::move(begun));
  Deliver();
  absl::MutexLock lock(&mutex_);
  --calls_;
}

// If another thread is already delivering answers, that thread delivers all of them.
void EtcdRequestStore::Deliver() {
  absl::MutexLock lock(&mutex_);
  if (delivering_) return;
  delivering_ = true;
  while (!answers_.empty()) {
    std::vector<StoreAnswer> answers = std::exchange(answers_, {});
    mutex_.Unlock();
    on_answers_(std::move(answers));
    mutex_.Lock();
  }
  delivering_ = false;
}

}  // namespace lamppost::rpc
