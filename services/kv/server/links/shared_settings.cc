#include "services/kv/server/links/shared_settings.h"

#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/codec/protocol_codec.h"
#include "services/server/grpc/message_bytes.h"

namespace lamppost::kv {
namespace {

using SettingValues = google::protobuf::Map<std::string, std::string>;

// Enough for security::kUsersMax users.
constexpr size_t kSettingsBytesMax = size_t{256} << 10;

std::set<std::string> DifferingNames(const SettingValues& one, const SettingValues& other) {
  std::set<std::string> names;
  for (const auto& [own, rest] : {std::pair(&one, &other), std::pair(&other, &one)}) {
    for (const auto& [name, value] : *own) {
      if (!rest->contains(name) || rest->at(name) != value) names.insert(name);
    }
  }
  return names;
}

}  // namespace

std::vector<std::string> DescribeDifferences(const internal::v1::ShareSettingsRequest& one,
                                             const internal::v1::ShareSettingsRequest& other) {
  const std::string& first = one.clock().node_id();
  const std::string& second = other.clock().node_id();
  if (second < first) return DescribeDifferences(other, one);
  std::vector<std::string> clauses;
  for (const std::string& name : DifferingNames(one.options(), other.options())) {
    const bool has_first = one.options().contains(name);
    clauses.push_back(has_first && other.options().contains(name)
                          ? absl::StrCat(name, " is ", one.options().at(name), " on ", first, ", but ",
                                         other.options().at(name), " on ", second)
                          : absl::StrCat(has_first ? first : second, " has ", name, ", but ",
                                         has_first ? second : first, " does not"));
  }
  for (const std::string& name : DifferingNames(one.users(), other.users())) {
    const bool has_first = one.users().contains(name);
    clauses.push_back(has_first && other.users().contains(name)
                          ? absl::StrCat("the user ", name, " has different passwords or roles on ", first,
                                         " than on ", second)
                          : absl::StrCat(has_first ? first : second, " has the user ", name, ", but ",
                                         has_first ? second : first, " does not"));
  }
  if (clauses.size() > kDifferencesMax) clauses.resize(kDifferencesMax);
  return clauses;
}

SharedSettings::SharedSettings(internal::v1::ShareSettingsRequest own, const security::Gate* users,
                               const security::ServerTls* tls, NodeContext* node_context,
                               OnReceive on_receive)
    : users_(users), tls_(tls), node_context_(node_context), on_receive_(std::move(on_receive)) {
  node_context->ShowClock(own.mutable_clock());
  ToProto(kProtocolVersion, own.mutable_protocol());
  own_ = std::make_shared<internal::v1::ShareSettingsRequest>(std::move(own));
}

const std::shared_ptr<const internal::v1::ShareSettingsRequest>& SharedSettings::Own() {
  if (users_ == nullptr || users_->policy_number() == policy_number_) return own_;
  policy_number_ = users_->policy_number();
  auto own = std::make_shared<internal::v1::ShareSettingsRequest>(*own_);
  own->clear_users();
  if (const auto policy = users_->policy(); policy->access()) {
    for (const auto& [name, user] : policy->access()->users())
      (*own->mutable_users())[name] = security::TokenHash::Of(user.Text()).Text();
  }
  own->clear_secret_tags();
  if (tls_ != nullptr) {
    for (const security::Secret& secret : tls_->secrets()) own->add_secret_tags(secret.Tag());
  }
  return own_ = std::move(own);
}

void SharedSettings::FillPeer(v1::PeerStatus* peer) {
  const auto found = of_peers_.find(peer->node_id());
  if (found == of_peers_.end()) return;
  for (const std::string& text : DescribeDifferences(*Own(), found->second)) peer->add_differences(text);
  *peer->mutable_secret_tags() = found->second.secret_tags();
  peer->set_files_deleted(found->second.files_deleted());
  peer->set_file_error(found->second.file_error());
}

void SharedSettings::NoteFilesDeleted() {
  auto own = std::make_shared<internal::v1::ShareSettingsRequest>(*own_);
  own->set_files_deleted(true);
  own_ = std::move(own);
}

void SharedSettings::SetFileError(const std::string& error) {
  if (own_->file_error() == error) return;
  auto own = std::make_shared<internal::v1::ShareSettingsRequest>(*own_);
  own->set_file_error(error);
  own_ = std::move(own);
}

absl::Status SharedSettings::Receive(const grpc::CallbackServerContext& context, const grpc::ByteBuffer& in,
                                     grpc::ByteBuffer* out) {
  security::Gate* const gate = node_context_->gate();
  const absl::StatusOr<std::string> certified = gate ? gate->AuthorizeNode(context) : std::string();
  if (!certified.ok()) return certified.status();
  if (in.Length() > kSettingsBytesMax)
    return InvalidInput(reasons::kMessageInvalid, "the settings are too large");
  internal::v1::ShareSettingsRequest request;
  absl::Status status = ParseMessage(in, &request);
  if (status.ok() && gate != nullptr)
    status = gate->CheckSender(context, *certified, request.clock().node_id());
  if (status.ok()) status = CheckProtocol(request.protocol());
  if (!status.ok()) return status;
  internal::v1::ShareSettingsResponse response;
  node_context_->ShowClock(response.mutable_clock());
  *out = MessageBytes(response);
  return node_context_->driver()->PostCall([this, request = std::move(request)](RawNode* node) {
    const std::string& sender = request.clock().node_id();
    if (node->replicator().members().IsKnown(sender)) on_receive_(of_peers_[sender] = request);
  });
}

}  // namespace lamppost::kv
