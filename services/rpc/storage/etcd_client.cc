#include "services/rpc/storage/etcd_client.h"

#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>
#include <grpcpp/support/channel_arguments.h>

#include <algorithm>
#include <optional>
#include <utility>
#include <variant>

#include "absl/strings/escaping.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "services/clock/clock.h"
#include "services/common/error.h"
#include "services/rpc/storage/local_store.h"

namespace lamppost::rpc {
namespace {

// A page of the largest records that etcd accepts by default.
constexpr int kResponseBytesMax = 160 << 20;
// etcd closes connections that are pinged more often than every 5 s.
constexpr int kKeepaliveTimeMs = 10'000;
constexpr int kKeepaliveTimeoutMs = 3000;
constexpr int kBackoffMinMs = 100;
constexpr int kBackoffMaxMs = 1000;
constexpr int kConnectTimeoutMs = 1000;
constexpr int64_t kEtcdRetryDelayMs = 500;

std::shared_ptr<grpc::Channel> MakeChannel(const Address& address) {
  grpc::ChannelArguments arguments;
  arguments.SetMaxReceiveMessageSize(kResponseBytesMax);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, kKeepaliveTimeMs);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, kKeepaliveTimeoutMs);
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, kBackoffMinMs);
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, kConnectTimeoutMs);
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, kBackoffMaxMs);
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  // By default, gRPC would notice a member's new address only after 30 s.
  arguments.SetInt(GRPC_ARG_DNS_MIN_TIME_BETWEEN_RESOLUTIONS_MS, kBackoffMaxMs);
  return grpc::CreateCustomChannel(address.Target(), grpc::InsecureChannelCredentials(), arguments);
}

// True if etcd has understood and rejected the request. After any other error the result is unknown: a
// stopping member, a member without a leader and a broken connection use many codes.
bool IsRefusal(grpc::StatusCode code) {
  return code == grpc::StatusCode::INVALID_ARGUMENT || code == grpc::StatusCode::PERMISSION_DENIED ||
         code == grpc::StatusCode::UNAUTHENTICATED || code == grpc::StatusCode::UNIMPLEMENTED;
}

}  // namespace

EtcdChannels::EtcdChannels(const std::vector<Address>& addresses) {
  for (const Address& address : addresses) {
    const std::shared_ptr<grpc::Channel> channel = MakeChannel(address);
    endpoints_.push_back(
        {address.HostPort(), etcdserverpb::KV::NewStub(channel), etcdserverpb::Lease::NewStub(channel)});
  }
}

absl::Status EtcdChannels::CheckResult(size_t index, const grpc::Status& status) {
  if (status.ok()) return absl::OkStatus();
  const std::string message =
      absl::StrCat("etcd at ", endpoints_[index].address, ": ", status.error_message());
  if (IsRefusal(status.error_code())) {
    return MakeError(static_cast<absl::StatusCode>(status.error_code()), "REQUEST_STORE_REFUSED", message);
  }
  // Has no effect if another call has already switched to another endpoint.
  size_t expected = index;
  present_.compare_exchange_strong(expected, (index + 1) % endpoints_.size());
  return MakeRetryableError(absl::StatusCode::kUnavailable, "REQUEST_STORE_UNAVAILABLE", message,
                            kEtcdRetryDelayMs);
}

absl::Status EtcdChannels::Call(absl::Duration timeout, const CallFn& call) {
  const size_t index = present();
  grpc::ClientContext context;
  SetTimeout(timeout, &context);
  return CheckResult(index, call(endpoints_[index], &context));
}

absl::StatusOr<etcdserverpb::TxnResponse> EtcdChannels::Txn(absl::Duration timeout,
                                                            const etcdserverpb::TxnRequest& request) {
  etcdserverpb::TxnResponse response;
  // Uses gRPC's callbacks, whose threads also maintain the connections between calls. With occasional
  // synchronous calls, a connection would never be established, and each call would fail at once.
  const auto call = [&](const Endpoint& endpoint, grpc::ClientContext* context) {
    absl::Notification done;
    grpc::Status result;
    endpoint.kv->async()->Txn(context, &request, &response, [&](grpc::Status status) {
      result = std::move(status);
      done.Notify();
    });
    done.WaitForNotification();
    return result;
  };
  const absl::Status status = Call(timeout, call);
  if (!status.ok()) return status;
  return response;
}

std::string EtcdChannels::Describe() const {
  return absl::StrJoin(endpoints_, ", ", [](std::string* out, const Endpoint& endpoint) {
    absl::StrAppend(out, endpoint.address);
  });
}

void SetTimeout(absl::Duration timeout, grpc::ClientContext* context) {
  context->set_deadline(absl::ToChronoTime(absl::Now() + timeout));
}

namespace {

using etcdserverpb::Compare;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

constexpr char kEtcdFormat[] = "1";
constexpr size_t kNumberDigits = 20;

// Padded, so that etcd's bytewise comparison orders numbers.
std::string NumberText(uint64_t number) {
  return absl::StrFormat("%020d", number);
}

absl::Status EtcdDamaged(absl::string_view problem) {
  return MakeError(absl::StatusCode::kDataLoss, "DATA_CORRUPT",
                   absl::StrCat("the request store in etcd is damaged: ", problem));
}

void IsMissing(const std::string& key, Compare* compare) {
  compare->set_key(key);
  compare->set_target(Compare::CREATE);
  compare->set_result(Compare::EQUAL);
  compare->set_create_revision(0);
}

void Exists(const std::string& key, Compare* compare) {
  IsMissing(key, compare);
  compare->set_result(Compare::GREATER);
}

void HasRevision(const std::string& key, uint64_t revision, Compare* compare) {
  compare->set_key(key);
  compare->set_target(Compare::MOD);
  compare->set_result(Compare::EQUAL);
  // A missing key has revision 0, which no record has.
  compare->set_mod_revision(revision == 0 ? -1 : static_cast<int64_t>(revision));
}

void IsLess(const std::string& key, uint64_t number, Compare* compare) {
  compare->set_key(key);
  compare->set_target(Compare::VALUE);
  compare->set_result(Compare::LESS);
  compare->set_value(NumberText(number));
}

void IsEmpty(const std::string& from, const std::string& end, Compare* compare) {
  IsMissing(from, compare);
  compare->set_range_end(end);
}

void Read(const std::string& key, RequestOp* op) {
  op->mutable_request_range()->set_key(key);
}

void Write(const std::string& key, const std::string& value, RequestOp* op) {
  op->mutable_request_put()->set_key(key);
  op->mutable_request_put()->set_value(value);
}

// Deletes one key, or a range if there is an end.
void Remove(const std::string& key, const std::string& end, RequestOp* op) {
  op->mutable_request_delete_range()->set_key(key);
  op->mutable_request_delete_range()->set_range_end(end);
}

// Returns the first key that the operation with this index has found, or null.
const mvccpb::KeyValue* Found(const TxnResponse& response, int index) {
  if (index >= response.responses_size()) return nullptr;
  const etcdserverpb::RangeResponse& range = response.responses(index).response_range();
  return range.kvs_size() == 0 ? nullptr : &range.kvs(0);
}

// Implements EtcdCodec::Encode for each kind of operation.
class Encoder {
 public:
  Encoder(const std::string& records_prefix, const std::string& owners_prefix,
          const std::string& expiry_bounds_prefix, const std::string& format_key,
          const std::string& clock_key)
      : records_prefix_(records_prefix),
        owners_prefix_(owners_prefix),
        expiry_bounds_prefix_(expiry_bounds_prefix),
        format_key_(format_key),
        clock_key_(clock_key) {}

  TxnRequest operator()(const GetRecord& get) const {
    TxnRequest request;
    IsNotExpired(get.id, &request);
    Read(RecordKey(get.id), request.add_success());
    Read(RecordKey(get.id), request.add_failure());
    return request;
  }

  TxnRequest operator()(const CreateRecord& create) const {
    TxnRequest request;
    IsMissing(RecordKey(create.id), request.add_compare());
    IsNotExpired(create.id, &request);
    Write(RecordKey(create.id), create.value, request.add_success());
    Read(RecordKey(create.id), request.add_failure());
    Read(format_key_, request.add_failure());
    return request;
  }

  TxnRequest operator()(const ReplaceRecord& replace) const {
    TxnRequest request;
    HasRevision(RecordKey(replace.id), replace.revision, request.add_compare());
    Write(RecordKey(replace.id), replace.value, request.add_success());
    Read(RecordKey(replace.id), request.add_failure());
    return request;
  }

  // etcd accepts 128 operations in a transaction, including those of the longest nested one.
  TxnRequest operator()(const ExpireRecords& expiration) const {
    TxnRequest request;
    // Requires the store's own keys. Without them, a record that is deleted here could be created again.
    Exists(format_key_, request.add_compare());
    if (expiration.expiry_bound_ms != 0) {
      // Deletes lower bounds of the same day, which are redundant. A higher bound may remain.
      const std::string key = ExpiryBoundKey(expiration.expiry_bound_ms);
      const std::string first = ExpiryBoundKey(NextDayMs(expiration.expiry_bound_ms) - kExpiryDayMs);
      Write(key, "", request.add_success());
      if (first < key) Remove(first, key, request.add_success());
    }
    for (const auto& [id, revision] : expiration.records) {
      TxnRequest* const remove = request.add_success()->mutable_request_txn();
      HasRevision(RecordKey(id), revision, remove->add_compare());
      Remove(RecordKey(id), "", remove->add_success());
    }
    return request;
  }

  TxnRequest operator()(const ScanRecords& scan) const {
    TxnRequest request;
    RangeRequest* const range = request.add_success()->mutable_request_range();
    // The next key after an id is the id with a NUL byte.
    range->set_key(scan.after ? RecordKey(*scan.after) + '\0' : records_prefix_);
    std::string end = records_prefix_;
    ++end.back();  // '/'.
    range->set_range_end(end);
    range->set_limit(static_cast<int64_t>(std::max<size_t>(scan.records_max, 1)));  // 0 would mean no limit.
    range->set_sort_order(RangeRequest::ASCEND);
    range->set_sort_target(RangeRequest::KEY);
    return request;
  }

  TxnRequest operator()(const FindOwner& find) const {
    TxnRequest request;
    Read(owners_prefix_ + find.owner, request.add_success());
    return request;
  }

  TxnRequest operator()(const ReserveClock& reserve) const {
    TxnRequest request;
    IsLess(clock_key_, reserve.limit, request.add_compare());
    Write(clock_key_, NumberText(reserve.limit), request.add_success());
    Read(clock_key_, request.add_failure());
    return request;
  }

 private:
  static uint64_t NextDayMs(uint64_t ms) { return (ms / kExpiryDayMs + 1) * kExpiryDayMs; }
  std::string ExpiryBoundKey(uint64_t ms) const { return expiry_bounds_prefix_ + NumberText(ms); }
  void IsNotExpired(const RequestId& id, TxnRequest* request) const {
    const std::optional<uint64_t> minted_ms = id.minted_ms();
    if (!minted_ms) return;
    // If the keys of the store have been deleted, a missing bound proves nothing.
    Exists(format_key_, request->add_compare());
    IsEmpty(ExpiryBoundKey(*minted_ms), ExpiryBoundKey(NextDayMs(*minted_ms)), request->add_compare());
  }
  std::string RecordKey(const RequestId& id) const { return records_prefix_ + ToString(id); }

  const std::string& records_prefix_;
  const std::string& owners_prefix_;
  const std::string& expiry_bounds_prefix_;
  const std::string& format_key_;
  const std::string& clock_key_;
};

// Implements EtcdCodec::Decode.
class Decoder {
 public:
  Decoder(const std::string& records_prefix, const TxnResponse& response, StoreAnswer* answer)
      : records_prefix_(records_prefix), response_(response), answer_(answer) {}

  absl::Status operator()(const GetRecord&) const {
    const mvccpb::KeyValue* const record = Found(response_, 0);
    if (record == nullptr && !response_.succeeded()) answer_->verdict = StoreAnswer::Verdict::kExpired;
    return TakeRecord(record);
  }

  absl::Status operator()(const CreateRecord& create) const {
    if (response_.succeeded()) return TakeRevision();
    if (const mvccpb::KeyValue* record = Found(response_, 0)) {
      answer_->verdict = StoreAnswer::Verdict::kConflict;
      return TakeRecord(record);
    }
    if (Found(response_, 1) == nullptr || !create.id.minted_ms()) return EtcdDamaged("its format is missing");
    answer_->verdict = StoreAnswer::Verdict::kExpired;
    return absl::OkStatus();
  }

  absl::Status operator()(const ReplaceRecord&) const {
    if (response_.succeeded()) return TakeRevision();
    answer_->verdict = StoreAnswer::Verdict::kConflict;
    return TakeRecord(Found(response_, 0));
  }

  absl::Status operator()(const ExpireRecords&) const {
    return response_.succeeded() ? absl::OkStatus() : EtcdDamaged("its format is missing");
  }

  absl::Status operator()(const ScanRecords& scan) const {
    if (response_.responses_size() != 1) return EtcdDamaged("a scan was not answered");
    for (const mvccpb::KeyValue& found : response_.responses(0).response_range().kvs()) {
      if (answer_->records.size() == scan.records_max) break;
      absl::StatusOr<StoredRecord> stored = ToStored(found);
      if (!stored.ok()) return stored.status();
      answer_->records.push_back(*std::move(stored));
    }
    return absl::OkStatus();
  }

  absl::Status operator()(const FindOwner&) const {
    answer_->owner_is_alive = Found(response_, 0) != nullptr;
    return absl::OkStatus();
  }

  absl::Status operator()(const ReserveClock&) const {
    const bool exists = response_.succeeded() || Found(response_, 0) != nullptr;
    return exists ? absl::OkStatus() : EtcdDamaged("its clock is missing");
  }

 private:
  // Keys written by a transaction have the revision of the response.
  absl::Status TakeRevision() const {
    if (response_.header().revision() <= 0) return EtcdDamaged("a written record has no revision");
    answer_->revision = static_cast<uint64_t>(response_.header().revision());
    return absl::OkStatus();
  }

  absl::Status TakeRecord(const mvccpb::KeyValue* found) const {
    if (found == nullptr) return absl::OkStatus();
    absl::StatusOr<StoredRecord> stored = ToStored(*found);
    if (!stored.ok()) return stored.status();
    answer_->record = *std::move(stored);
    return absl::OkStatus();
  }

  absl::StatusOr<StoredRecord> ToStored(const mvccpb::KeyValue& found) const {
    const absl::StatusOr<RequestId> id = ParseRequestId(absl::StripPrefix(found.key(), records_prefix_));
    if (!id.ok() || ToString(*id) != absl::StripPrefix(found.key(), records_prefix_)) {
      return EtcdDamaged(absl::StrCat("the key \"", absl::CEscape(found.key()), "\" is not a record"));
    }
    if (found.mod_revision() <= 0) return EtcdDamaged("a record has no revision");
    return StoredRecord{*id, found.value(), static_cast<uint64_t>(found.mod_revision())};
  }

  const std::string& records_prefix_;
  const TxnResponse& response_;
  StoreAnswer* const answer_;
};

}  // namespace

EtcdCodec::EtcdCodec(absl::string_view name)
    : prefix_(absl::StrCat("/lamppost/rpc/", name, "/")),
      records_prefix_(prefix_ + "records/"),
      owners_prefix_(prefix_ + "owners/"),
      expiry_bounds_prefix_(prefix_ + "expiry_bounds/"),
      clock_key_(prefix_ + "clock"),
      format_key_(prefix_ + "format") {}

TxnRequest EtcdCodec::Encode(const StoreOperation& operation) const {
  return std::visit(Encoder(records_prefix_, owners_prefix_, expiry_bounds_prefix_, format_key_, clock_key_),
                    operation);
}

StoreAnswer EtcdCodec::Decode(const NumberedOperation& operation, const TxnResponse& response) const {
  StoreAnswer answer;
  answer.number = operation.number;
  answer.status = std::visit(Decoder(records_prefix_, response, &answer), operation.operation);
  return answer;
}

TxnRequest EtcdCodec::EncodeSetUp() const {
  TxnRequest request;
  IsMissing(format_key_, request.add_compare());
  Write(format_key_, kEtcdFormat, request.add_success());
  Write(clock_key_, NumberText(0), request.add_success());
  return request;
}

TxnRequest EtcdCodec::EncodeReadClock() const {
  TxnRequest request;
  Read(format_key_, request.add_success());
  Read(clock_key_, request.add_success());
  return request;
}

absl::StatusOr<uint64_t> EtcdCodec::DecodeReadClock(const TxnResponse& response) const {
  const mvccpb::KeyValue* const format = Found(response, 0);
  if (format == nullptr) return EtcdDamaged("its format is missing");
  if (format->value() != kEtcdFormat) {
    return MakeError(absl::StatusCode::kFailedPrecondition, "FORMAT_UNKNOWN",
                     absl::StrCat("the request store in etcd has format \"",
                                  absl::CEscape(format->value().substr(0, kShownFormatBytesMax)),
                                  "\"; this version only reads format ", kEtcdFormat));
  }
  const mvccpb::KeyValue* const clock = Found(response, 1);
  uint64_t limit = 0;
  if (clock == nullptr || clock->value().size() != kNumberDigits ||
      !absl::SimpleAtoi(clock->value(), &limit) || limit > LamportClock::kLimitMax) {
    return EtcdDamaged("its clock is missing or not a number");
  }
  return limit;
}

TxnRequest EtcdCodec::EncodeAddOwner(const std::string& owner, int64_t lease) const {
  TxnRequest request;
  IsMissing(OwnerKey(owner), request.add_compare());
  Write(OwnerKey(owner), "", request.add_success());
  request.mutable_success(0)->mutable_request_put()->set_lease(lease);
  return request;
}

std::string EtcdCodec::OwnerKey(absl::string_view owner) const {
  return absl::StrCat(owners_prefix_, owner);
}

std::string EtcdCodec::RecordKey(const RequestId& id) const {
  return records_prefix_ + ToString(id);
}

namespace {

constexpr absl::Duration kCallTimeout = absl::Seconds(2);
constexpr absl::Duration kRetryInterval = absl::Milliseconds(200);

}  // namespace

absl::Status EtcdLease::Start() {
  if (absl::Status status = TakeName(); !status.ok()) return status;
  thread_ = std::thread([this] { Run(); });
  return absl::OkStatus();
}

void EtcdLease::Stop(End end) {
  {
    absl::MutexLock lock(&mutex_);
    stopping_ = true;
  }
  if (!thread_.joinable()) return;
  thread_.join();
  if (end == End::kAbandon) return;
  etcdserverpb::LeaseRevokeRequest request;
  request.set_id(lease_);
  // If this fails, the lease expires by itself.
  channels_
      ->Call(kCallTimeout,
             [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
               etcdserverpb::LeaseRevokeResponse response;
               return endpoint.lease->LeaseRevoke(context, request, &response);
             })
      .IgnoreError();
}

std::string EtcdLease::owner() const {
  absl::MutexLock lock(&mutex_);
  return owner_;
}

// If the name cannot be written, its new lease expires by itself.
absl::Status EtcdLease::TakeName() {
  etcdserverpb::LeaseGrantRequest request;
  request.set_ttl(ttl_s_);
  etcdserverpb::LeaseGrantResponse granted;
  const absl::Status status = channels_->Call(
      kCallTimeout, [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
        return endpoint.lease->LeaseGrant(context, request, &granted);
      });
  if (!status.ok()) return status;
  const std::string name = MakeOwnerName();
  const auto added = channels_->Txn(kCallTimeout, codec_->EncodeAddOwner(name, granted.id()));
  if (!added.ok()) return added.status();
  if (!added->succeeded()) {
    return MakeError(absl::StatusCode::kUnavailable, "REQUEST_STORE_UNAVAILABLE",
                     "the random owner name already exists");
  }
  lease_ = granted.id();
  granted_ = absl::Seconds(std::max<int64_t>(granted.ttl(), 1));
  absl::MutexLock lock(&mutex_);
  owner_ = name;
  return absl::OkStatus();
}

absl::StatusOr<EtcdLease::LeaseState> EtcdLease::KeepAlive() {
  etcdserverpb::LeaseKeepAliveRequest request;
  request.set_id(lease_);
  etcdserverpb::LeaseKeepAliveResponse response;
  // Opens a stream for each request, so that it can go to any responding endpoint.
  const auto keep_alive = [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
    const auto stream = endpoint.lease->LeaseKeepAlive(context);
    const bool is_answered = stream->Write(request) && stream->Read(&response);
    stream->WritesDone();
    const grpc::Status status = stream->Finish();
    if (is_answered) return grpc::Status::OK;
    return status.ok() ? grpc::Status(grpc::StatusCode::UNAVAILABLE, "the stream ended") : status;
  };
  const absl::Status status = channels_->Call(std::min(kCallTimeout, granted_ / 3), keep_alive);
  if (!status.ok()) return status;
  return response.ttl() > 0 ? LeaseState::kActive : LeaseState::kExpired;
}

void EtcdLease::Run() {
  LeaseState state = LeaseState::kActive;
  absl::Duration pause = granted_ / 3;
  while (Wait(pause)) {
    pause = kRetryInterval;
    if (state == LeaseState::kActive) {
      const absl::StatusOr<LeaseState> renewed = KeepAlive();
      if (!renewed.ok()) continue;
      state = *renewed;
    }
    // Takes a new name immediately, because the other servers consider a server without a name dead.
    if (state == LeaseState::kExpired) {
      if (!TakeName().ok()) continue;
      state = LeaseState::kActive;
    }
    pause = granted_ / 3;
  }
}

bool EtcdLease::Wait(absl::Duration duration) {
  absl::MutexLock lock(&mutex_);
  return !mutex_.AwaitWithTimeout(absl::Condition(&stopping_), duration);
}

}  // namespace lamppost::rpc
