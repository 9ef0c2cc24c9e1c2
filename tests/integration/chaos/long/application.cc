#include "tests/integration/chaos/long/application.h"

#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "clients/cpp/client.h"
#include "services/common/error.h"

namespace lamppost::chaos {
namespace {

// No fault affects the links of clients, so only a slow machine causes a timeout. It is long because a write
// whose client has given up could otherwise take effect after the checkpoint.
constexpr int64_t kAttemptTimeoutMs = 60'000;
constexpr int kAttemptsMax = 4;
constexpr absl::Duration kReturnDelay = absl::Seconds(3);

client::ClientOptions ClientOptionsFor(std::vector<Address> nodes) {
  client::ClientOptions options;
  options.nodes = std::move(nodes);
  options.timeout_ms = std::nullopt;
  options.retry.attempt_timeout_ms = kAttemptTimeoutMs;
  options.retry.attempts_max = kAttemptsMax;
  return options;
}

class GrpcApplication final : public Application {
 public:
  explicit GrpcApplication(std::vector<Address> nodes) : client_(ClientOptionsFor(std::move(nodes))) {}

  absl::StatusOr<Answer> Perform(const Step& step) override {
    switch (step.verb) {
      case Verb::kLogin: {
        client::CallOptions call;
        call.ttl_ms = step.ttl_ms;
        return Written(client_.Put(step.key, client::TextValue(step.value), call).status);
      }
      case Verb::kRenew:
        return Found(client_.Expire(step.key, step.ttl_ms));
      case Verb::kLogout:
        return Written(client_.Delete(step.key).status);
      case Verb::kRead:
        return Found(client_.Get(step.key));
      case Verb::kIncrement:
        return Written(client_.Increment(step.key, step.delta).status);
      case Verb::kPutField: {
        client::MapUpdate update;
        update.put[step.field] = client::TextValue(step.value);
        return Written(client_.UpdateMap(step.key, update).status);
      }
      case Verb::kDeleteField:
        return Written(client_.UpdateMap(step.key, {.remove = {step.field}}).status);
      case Verb::kAdd:
        return Written(client_.UpdateSet(step.key, {.add = {step.field}}).status);
      case Verb::kRemove:
        return Written(client_.UpdateSet(step.key, {.remove = {step.field}}).status);
    }
    return absl::InternalError("unknown verb");
  }

 private:
  // The application does not use the results of its writes.
  static absl::StatusOr<Answer> Written(const absl::Status& status) {
    if (!status.ok() && ErrorReason(status) != "RESULT_UNAVAILABLE") return status;
    return Answer{};
  }

  template <typename Response>
  static absl::StatusOr<Answer> Found(const client::Result<Response>& result) {
    if (!result.ok()) return result.status;
    return Answer{result.response.found(), result.response.value().text()};
  }

  client::Client client_;
};

cli::RedisCommand RedisCommandOf(const Step& step) {
  switch (step.verb) {
    case Verb::kLogin:
      return {"SET", step.key, step.value, "PX", absl::StrCat(step.ttl_ms)};
    case Verb::kRenew:
      return {"PEXPIRE", step.key, absl::StrCat(step.ttl_ms)};
    case Verb::kLogout:
      return {"DEL", step.key};
    case Verb::kRead:
      return {"GET", step.key};
    case Verb::kIncrement:
      return {"INCRBY", step.key, absl::StrCat(step.delta)};
    case Verb::kPutField:
      return {"HSET", step.key, step.field, step.value};
    case Verb::kDeleteField:
      return {"HDEL", step.key, step.field};
    case Verb::kAdd:
      return {"SADD", step.key, step.field};
    case Verb::kRemove:
      return {"SREM", step.key, step.field};
  }
  return {};
}

class RedisApplication final : public Application {
 public:
  explicit RedisApplication(std::vector<Address> nodes) : client_(std::move(nodes)) {}

  absl::StatusOr<Answer> Perform(const Step& step) override {
    const absl::StatusOr<cli::RedisReply> reply = client_.Call(RedisCommandOf(step));
    if (!reply.ok()) return reply.status();
    // No session is empty, so an empty text is nil.
    return Answer{reply->integer == 1 || !reply->text.empty(), reply->text};
  }

 private:
  RedisClient client_;
};

StoredValue StoredValueOf(const kv::v1::KeyValue& entry) {
  StoredValue stored;
  stored.text = entry.value().text();
  for (const auto& field : entry.value().map().fields()) stored.fields[field.first] = field.second.text();
  for (const std::string& member : entry.value().set().members()) stored.fields[member] = "";
  if (entry.has_expires_at()) {
    stored.expires_at =
        absl::FromUnixSeconds(entry.expires_at().seconds()) + absl::Nanoseconds(entry.expires_at().nanos());
  }
  return stored;
}

}  // namespace

absl::StatusOr<cli::RedisReply> RedisClient::Call(const cli::RedisCommand& command) {
  if (node_ != 0 && absl::Now() > moved_at_ + kReturnDelay) MoveTo(0);
  absl::StatusOr<cli::RedisReply> reply = Exchange(command);
  if (!reply.ok()) MoveTo((node_ + 1) % nodes_.size());
  return reply;
}

absl::StatusOr<cli::RedisReply> RedisClient::Exchange(const cli::RedisCommand& command) {
  const absl::Duration timeout = absl::Milliseconds(kAttemptTimeoutMs);
  if (!socket_) {
    absl::StatusOr<cli::RedisSocket> opened = cli::RedisSocket::Open(nodes_[node_], /*tls=*/nullptr, timeout);
    if (!opened.ok()) return opened.status();
    socket_ = *std::move(opened);
  }
  absl::StatusOr<std::vector<cli::RedisReply>> replies = socket_->Exchange({command}, timeout);
  if (!replies.ok()) return replies.status();
  if (replies->front().is_error) return absl::UnavailableError(replies->front().text);
  return std::move(replies->front());
}

void RedisClient::MoveTo(size_t node) {
  socket_.reset();
  node_ = node;
  moved_at_ = absl::Now();
}

std::unique_ptr<Application> MakeGrpcApplication(std::vector<Address> nodes) {
  return std::make_unique<GrpcApplication>(std::move(nodes));
}

std::unique_ptr<Application> MakeRedisApplication(std::vector<Address> nodes) {
  return std::make_unique<RedisApplication>(std::move(nodes));
}

absl::StatusOr<NodeContents> ReadNodeContents(const Address& node) {
  client::Client client(ClientOptionsFor({node}));
  NodeContents contents;
  contents.begin = absl::Now();
  client::ScanIterator scan(&client, kv::v1::ScanRequest());
  while (scan.Next()) contents.keys[scan.entry().key()] = StoredValueOf(scan.entry());
  if (!scan.end().ok()) return scan.end().status;
  contents.end = absl::Now();
  return contents;
}

}  // namespace lamppost::chaos
