#include "services/kv/server/links/witness_link.h"

#include <openssl/sha.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/reasons.h"
#include "services/kv/server/calls/witness_record.h"
#include "services/security/tls.h"

namespace lamppost::kv {
namespace {

absl::Status Unfit(absl::string_view why) {
  return absl::FailedPreconditionError(why);
}

// Quotes no message of gRPC or of the witness, because those change from call to call.
// cause: as WitnessLink::cause_.
absl::Status ExplainWitnessError(const absl::Status& error, const char* cause) {
  const std::string reason = absl::CHexEscape(ErrorReason(error));
  if (reason == reasons::kConditionFailed) return absl::AbortedError("has a newer record");
  if (reason == reasons::kPlainText)
    return Unfit("uses TLS, but this node does not; use TLS on both nodes and the witness");
  if (absl::IsUnauthenticated(error) || absl::IsPermissionDenied(error)) {
    return Unfit(absl::StrCat("denies access to this node (", reason,
                              "); give it the output of 'lamppost secret witness' or a certificate from the "
                              "nodes' CA, and --as-witness"));
  }
  if (!reason.empty()) return Unfit(absl::StrCat("rejects calls (", reason, "); see its status and its log"));
  if (absl::StrContains(error.message(), reasons::kCertificateOfAnother)) {
    return Unfit(
        "has the cluster's secret, which gives its host full access; replace the secret, and give the "
        "witness only "
        "the output of 'lamppost secret witness'");
  }
  // The name of a host can contain "ssl", too.
  if (!CauseOfUnavailability(error.message()) &&
      absl::StrContains(absl::AsciiStrToLower(error.message()), "ssl"))
    return Unfit(
        "fails the TLS handshake; give it the output of 'lamppost secret witness', or a valid certificate "
        "from the nodes' CA");
  if (absl::IsUnavailable(error) || absl::IsDeadlineExceeded(error) || absl::IsCancelled(error))
    return absl::UnavailableError(cause ? absl::StrCat("does not respond: ", cause) : "does not respond");
  return Unfit("is not a lamppost-kv; set --witness to the --port of one");
}

// Returns the keys in a file of certificates, which a renewal leaves as they are. Empty on errors.
std::vector<std::string> ReadPublicKeys(const std::string& path) {
  const auto certificates = security::ParseCertificates(security::ReadTextFile(path).value_or(""));
  if (!certificates.ok()) return {};
  std::vector<std::string> keys;
  for (const security::CertificatePtr& certificate : *certificates) {
    const ASN1_BIT_STRING* const key = X509_get0_pubkey_bitstr(certificate.get());
    keys.emplace_back(reinterpret_cast<const char*>(ASN1_STRING_get0_data(key)),
                      static_cast<size_t>(ASN1_STRING_length(key)));
  }
  return keys;
}

std::shared_ptr<grpc::Channel> NewWitnessChannel(const std::string& target,
                                                 const WitnessLinkOptions& options) {
  constexpr int kResponseBytesMax = 4 << 20;
  grpc::ChannelArguments arguments;
  arguments.SetString(GRPC_ARG_DEFAULT_AUTHORITY, options.address.HostPort());
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  arguments.SetInt(GRPC_ARG_HTTP2_BDP_PROBE, 0);
  arguments.SetMaxReceiveMessageSize(kResponseBytesMax);
  return grpc::CreateCustomChannel(
      target, options.credentials == nullptr ? grpc::InsecureChannelCredentials() : options.credentials,
      arguments);
}

}  // namespace

absl::Status CheckFitAsWitness(const v1::StatusResponse& status, const WitnessCaller& caller) {
  if (status.cluster() == caller.cluster) {
    if (status.node_id() == caller.node_id)
      return Unfit("is this node itself, or has its --id; use a third lamppost-kv with an --id of its own");
    if (std::ranges::count(caller.peer_ids, status.node_id()) > 0)
      return Unfit("is a member of this cluster, or has the --id of one; use a third lamppost-kv");
  }
  if (status.shape() != v1::SHAPE_WITNESS)
    return Unfit("runs without --as-witness, so it would serve clients; use a lamppost-kv with that option");
  if (!status.peers().empty())
    return Unfit("has the members of a cluster in its store; restart it with an empty data directory");
  if (status.write_refusal() == v1::WRITE_REFUSAL_DISK_FULL && status.disk().out_of_inodes())
    return Unfit(
        "rejects writes, because its disk has run out of inodes; delete files of other programs there");
  if (status.write_refusal() == v1::WRITE_REFUSAL_DISK_FULL)
    return Unfit("rejects writes, because its disk is full; free some disk space there");
  if (status.has_write_refusal() || !status.damage().empty())
    return Unfit(
        "rejects writes or has a corrupt store; once 'lamppost status' shows both nodes in sync, restart it "
        "with an empty data directory");
  return status.incarnation() == 0 ? Unfit("is still starting") : absl::OkStatus();
}

// The key reveals nothing of the secret, because every client gets the authority's public key.
std::string RegistrationKey(const std::string& cluster, const std::vector<std::string>& addresses,
                            absl::string_view authority) {
  constexpr size_t kHashBytes = 16;
  std::vector<std::string> places;
  for (const std::string& text : addresses) {
    const absl::StatusOr<Address> address = ParseAddress(text);
    places.push_back(absl::AsciiStrToLower(address.ok() ? address->HostPort() : text));
  }
  std::ranges::sort(places);
  const std::string pair = absl::StrCat(cluster, "\n", absl::StrJoin(places, " "), "\n", authority);
  std::string hash(SHA256_DIGEST_LENGTH, '\0');
  SHA256(reinterpret_cast<const unsigned char*>(pair.data()), pair.size(),
         reinterpret_cast<unsigned char*>(hash.data()));
  return absl::StrCat(kWitnessKeyPrefix, "addresses-", absl::BytesToHexString(hash.substr(0, kHashBytes)));
}

const char* CauseOfUnavailability(absl::string_view grpc_message) {
  const std::string message = absl::AsciiStrToLower(grpc_message);
  const auto says = [&](absl::string_view words) { return absl::StrContains(message, words); };
  if (says("dns resolution failed") || says("errors resolving")) return "name not found";
  return says("connection refused") ? "connection refused" : nullptr;
}

// Owns itself until its last RPC has ended.
class WitnessLink::Call {
 public:
  Call(WitnessLink* link, uint64_t id, WitnessCaller caller)
      : link_(link), id_(id), caller_(std::move(caller)), stub_(v1::KvService::NewStub(link->channel_)) {}

  void Begin(const WitnessCall& call, std::shared_ptr<Call> self) {
    self_ = std::move(self);
    link_->streams_.Add();
    const std::string key = absl::StrCat(kWitnessKeyPrefix, ClusterId{call.cluster_id}.ToHex());
    const std::vector<std::string>& authorities = link_->authority_keys_;
    const std::string registration_key =
        RegistrationKey(caller_.cluster, call.addresses, authorities.empty() ? "" : authorities.front());
    is_write_ = call.record || call.registers;
    has_addresses_ = !call.addresses.empty();
    running_ = is_write_ ? 1 : has_addresses_ ? 3 : 2;
    if (!is_write_) {
      if (has_addresses_) {
        registration_.request.set_key(registration_key);
        stub_->async()->Get(&registration_.context, &registration_.request, &registration_.response,
                            Prepare(&registration_));
      }
      get_.request.set_key(key);
      stub_->async()->Get(&get_.context, &get_.request, &get_.response, Prepare(&get_));
      stub_->async()->Status(&status_.context, &status_.request, &status_.response, Prepare(&status_));
      return;
    }
    put_.request.set_key(call.registers ? registration_key : key);
    put_.request.mutable_value()->set_text(call.record.value_or(""));
    v1::Condition* const condition = put_.request.mutable_condition();
    call.if_version ? lamppost::ToProto(*call.if_version, condition->mutable_version())
                    : condition->set_exists(false);
    stub_->async()->Put(&put_.context, &put_.request, &put_.response, Prepare(&put_));
  }

  void Cancel() {
    for (grpc::ClientContext* const context :
         {&get_.context, &registration_.context, &status_.context, &put_.context})
      context->TryCancel();
  }

  // A failed condition counts as a success of the connection.
  bool has_succeeded() const { return has_succeeded_; }

 private:
  template <typename Request, typename Response>
  struct Rpc {
    grpc::ClientContext context;
    Request request;
    Response response;
    absl::Status result;
  };

  // Completes the request, and returns the callback of the RPC.
  template <typename AnyRpc>
  std::function<void(grpc::Status)> Prepare(AnyRpc* rpc) {
    rpc->request.mutable_clock()->set_counter(link_->witness_counter_);
    rpc->context.set_deadline(std::chrono::system_clock::now() +
                              std::chrono::milliseconds(link_->options_.call_ms));
    return [this, rpc](const grpc::Status& status) {
      if (status.error_code() != grpc::StatusCode::UNAVAILABLE) {
        link_->cause_ = nullptr;
      } else if (const char* const cause = CauseOfUnavailability(status.error_message())) {
        link_->cause_ = cause;
      }
      rpc->result = status.ok() ? CheckCertificate(rpc->context, rpc->response.clock().node_id())
                                : ExplainWitnessError(FromGrpcStatus(status), link_->cause_);
      if (--running_ == 0) End();
    };
  }

  // The credentials accept every certificate of the authority, also that of a user.
  absl::Status CheckCertificate(const grpc::ClientContext& context, const std::string& node_id) const {
    if (link_->options_.credentials == nullptr) return absl::OkStatus();
    const absl::StatusOr<security::Identity> identity = security::PeerIdentity(*context.auth_context());
    if (identity.ok() && identity->kind != security::Identity::Kind::kUser && identity->name == node_id)
      return absl::OkStatus();
    return Unfit("has an unacceptable certificate; give it one for lamppost://server/ID with its own --id");
  }

  absl::Status TakeRead(WitnessAnswer* answer) const {
    if (!status_.result.ok()) return status_.result;
    if (absl::Status fit = CheckFitAsWitness(status_.response, caller_); !fit.ok()) return fit;
    if (link_->options_.on_status) link_->options_.on_status(status_.response);
    if (!get_.result.ok()) return get_.result;
    if (!registration_.result.ok()) return registration_.result;
    answer->incarnation = status_.response.incarnation();
    if (has_addresses_) answer->is_registered = registration_.response.found();
    if (!get_.response.found()) return absl::OkStatus();
    if (!IsWitnessRecord(get_.response.value())) {
      return Unfit(absl::StrCat("has a foreign value in the key ", get_.request.key(),
                                "; restart it with an empty data directory"));
    }
    answer->version = lamppost::FromProto(get_.response.version());
    answer->record = get_.response.value().text();
    return absl::OkStatus();
  }

  void End() {
    WitnessAnswer answer = {.id = id_};
    answer.status = is_write_ ? put_.result : TakeRead(&answer);
    link_->witness_counter_ = (is_write_ ? put_.response.clock() : get_.response.clock()).counter();
    has_succeeded_ = answer.status.ok() || absl::IsAborted(answer.status);
    WitnessLink* const link = link_;
    link->options_.on_answer(std::move(answer));
    self_.reset();  // May delete this object.
    link->streams_.Remove();
  }

  WitnessLink* const link_;
  const uint64_t id_;
  const WitnessCaller caller_;
  const std::unique_ptr<v1::KvService::Stub> stub_;
  bool is_write_ = false;
  bool has_addresses_ = false;
  Rpc<v1::GetRequest, v1::GetResponse> get_;
  Rpc<v1::GetRequest, v1::GetResponse> registration_;
  Rpc<v1::StatusRequest, v1::StatusResponse> status_;
  Rpc<v1::PutRequest, v1::PutResponse> put_;
  std::shared_ptr<Call> self_;
  std::atomic<int> running_{0};
  std::atomic<bool> has_succeeded_{false};
};

WitnessLink::WitnessLink(WitnessLinkOptions options)
    : options_(std::move(options)), resolver_(options_.address) {}

WitnessLink::~WitnessLink() {
  if (call_ != nullptr) call_->Cancel();
  streams_.AwaitNone();
}

void WitnessLink::Send(const WitnessCall& call, WitnessCaller caller, uint64_t now_ms) {
  const std::shared_ptr<Call> previous = std::move(call_);
  const bool has_failed = previous != nullptr && !previous->has_succeeded();
  if (has_failed) previous->Cancel();
  // A node with an expired certificate sends no heartbeats, but could still claim over an open connection.
  if (options_.gate != nullptr && !options_.gate->CheckOwnCertificate().ok()) {
    channel_.reset();
    return options_.on_answer(
        {.id = call.id,
         .status = Unfit("is not contacted, because this node's certificate has expired; renew it")});
  }
  FollowAuthorities(now_ms);
  ChooseChannel(has_failed, now_ms);
  call_ = std::make_shared<Call>(this, call.id, std::move(caller));
  call_->Begin(call, call_);
}

// Only a handshake verifies the witness, so other authorities need a new connection.
void WitnessLink::FollowAuthorities(uint64_t now_ms) {
  if (options_.gate == nullptr || options_.gate->policy_number() == policy_number_) return;
  policy_number_ = options_.gate->policy_number();
  const std::vector<std::string> previous =
      std::exchange(authority_keys_, ReadPublicKeys(options_.authorities_file));
  if (authority_keys_ == previous || channel_ == nullptr) return;
  reconnect_ms_ = now_ms;
  reloaded_ms_ = now_ms + kReloadMsMax;
}

// After a failure, the next address of the name gets its turn. Until the name is resolved, gRPC tries that.
void WitnessLink::ChooseChannel(bool has_failed, uint64_t now_ms) {
  resolver_.Poll(now_ms);
  const std::vector<std::string> targets =
      resolver_.targets().value_or(std::vector{options_.address.Target()});
  auto target = std::ranges::find(targets, target_);
  const bool is_current = target != targets.end();
  if (channel_ != nullptr && is_current && !has_failed && now_ms < reconnect_ms_) return;
  if (is_current && has_failed) ++target;
  target_ = target == targets.end() ? targets.front() : *target;
  channel_ = NewWitnessChannel(target_, options_);
  reconnect_ms_ = now_ms < reloaded_ms_ ? reloaded_ms_ : now_ms + kConnectionMsMax;
}

}  // namespace lamppost::kv
