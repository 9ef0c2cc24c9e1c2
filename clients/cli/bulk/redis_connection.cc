#include "clients/cli/bulk/redis_connection.h"

#include <hiredis/hiredis.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "absl/time/time.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

std::string PercentDecoded(absl::string_view text) {
  std::string decoded;
  while (!text.empty()) {
    const bool is_escape =
        text.size() >= 3 && text[0] == '%' && absl::ascii_isxdigit(text[1]) && absl::ascii_isxdigit(text[2]);
    decoded += is_escape ? absl::HexStringToBytes(text.substr(1, 2)) : std::string(1, text[0]);
    text.remove_prefix(is_escape ? 3 : 1);
  }
  return decoded;
}

RedisReply CopyOf(const redisReply& reply) {
  RedisReply copy;
  copy.is_error = reply.type == REDIS_REPLY_ERROR;
  if (reply.str != nullptr) copy.text.assign(reply.str, reply.len);
  copy.integer = reply.integer;
  for (size_t i = 0; i < reply.elements; ++i) copy.elements.push_back(CopyOf(*reply.element[i]));
  return copy;
}

}  // namespace

absl::StatusOr<RedisUrl> ParseRedisUrl(absl::string_view text) {
  if (absl::StartsWith(text, "rediss://")) {
    return absl::InvalidArgumentError(
        "import cannot use TLS to Redis; use redis:// through a tunnel, such as stunnel or ssh -L");
  }
  constexpr char kExpected[] = "expected redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]";
  if (!absl::ConsumePrefix(&text, "redis://"))
    return absl::InvalidArgumentError(absl::StrCat(kExpected, "; for a file, use load"));
  RedisUrl url;
  if (const size_t at = text.rfind('@'); at != absl::string_view::npos) {
    const std::pair<absl::string_view, absl::string_view> login =
        absl::StrSplit(text.substr(0, at), absl::MaxSplits(':', 1));
    url.user = PercentDecoded(login.first);
    url.password = PercentDecoded(login.second);
    text.remove_prefix(at + 1);
  }
  const std::pair<std::string, std::string> parts = absl::StrSplit(text, absl::MaxSplits('/', 1));
  const auto& [server, database] = parts;
  const bool has_port = absl::StrContains(server, ':') && !absl::EndsWith(server, "]");
  const absl::StatusOr<Address> address = ParseAddress(has_port ? server : server + ":6379");
  if (!address.ok()) return absl::InvalidArgumentError(absl::StrCat("invalid host or port; ", kExpected));
  url.address = *address;
  if (database.empty()) return url;
  if (!absl::SimpleAtoi(database, &url.database.emplace()) || *url.database < 0)
    return absl::InvalidArgumentError(absl::StrCat("the database is not a number such as 0; ", kExpected));
  return url;
}

RedisConnection::RedisConnection(redisContext* context, std::string server)
    : context_(context, redisFree), server_(std::move(server)) {
  LAMPPOST_CHECK(context != nullptr, "hiredis is out of memory");
}

absl::StatusOr<RedisConnection> RedisConnection::Open(const RedisUrl& url, int64_t timeout_ms) {
  // For a socket, 0 would mean no limit.
  const timeval timeout = absl::ToTimeval(absl::Milliseconds(std::max<int64_t>(1, timeout_ms)));
  RedisConnection connection(redisConnectWithTimeout(url.address.host.c_str(), url.address.port, timeout),
                             url.address.HostPort());
  if (connection.context_->err != 0 || redisSetTimeout(connection.context_.get(), timeout) != REDIS_OK)
    return connection.NoAnswer();
  if (url.user.empty() && url.password.empty()) return connection;
  // Before version 6, Redis has no users.
  const auto reply = connection.Call(url.user.empty() ? RedisCommand{"AUTH", url.password}
                                                      : RedisCommand{"AUTH", url.user, url.password});
  if (!reply.ok()) return reply.status();
  return connection;
}

absl::StatusOr<std::vector<RedisReply>> RedisConnection::Pipeline(const std::vector<RedisCommand>& commands) {
  for (const RedisCommand& command : commands) {
    std::vector<const char*> words;
    std::vector<size_t> sizes;
    for (const std::string& word : command) {
      words.push_back(word.data());
      sizes.push_back(word.size());
    }
    if (redisAppendCommandArgv(context_.get(), static_cast<int>(words.size()), words.data(), sizes.data()) !=
        REDIS_OK)
      return NoAnswer();
  }
  std::vector<RedisReply> replies;
  while (replies.size() < commands.size()) {
    void* reply = nullptr;
    if (redisGetReply(context_.get(), &reply) != REDIS_OK) return NoAnswer();
    replies.push_back(CopyOf(*static_cast<const redisReply*>(reply)));
    freeReplyObject(reply);
  }
  return replies;
}

absl::StatusOr<RedisReply> RedisConnection::Call(const RedisCommand& command) {
  absl::StatusOr<std::vector<RedisReply>> replies = Pipeline({command});
  if (!replies.ok()) return replies.status();
  RedisReply& reply = replies->front();
  if (!reply.is_error) return std::move(reply);
  const bool needs_password = absl::StartsWith(reply.text, "NOAUTH");
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kBadAnswer,
                   absl::StrCat("Redis at ", server_, " has rejected ", command[0], ": ", reply.text,
                                needs_password ? " Set REDISCLI_AUTH to the password." : ""));
}

absl::Status RedisConnection::NoAnswer() const {
  const bool is_timeout = context_->err == REDIS_ERR_IO && errno == EAGAIN;
  return MakeError(
      absl::StatusCode::kUnavailable, reasons::kNoAnswer,
      absl::StrCat("no answer from Redis at ", server_, ": ", is_timeout ? "timed out" : context_->errstr));
}

}  // namespace lamppost::cli
