#include "clients/cli/bulk/redis_connection.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "absl/time/clock.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

constexpr absl::Duration kRedisSilenceMax = absl::Seconds(30);
constexpr absl::Duration kRedisOutageMax = absl::Minutes(1);
constexpr absl::Duration kRedisRetryDelay = absl::Milliseconds(100);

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

bool IsTemporaryError(const RedisReply& reply) {
  if (!reply.is_error) return false;
  const std::string code = reply.text.substr(0, reply.text.find(' '));
  return code == "BUSY" || code == "LOADING" || code == "MASTERDOWN" || code == "CLUSTERDOWN";
}

RedisInfo ParseRedisInfo(const RedisReply& reply) {
  if (reply.is_error) return {reply.text, {}};
  RedisInfo info;
  for (const absl::string_view line : absl::StrSplit(reply.text, "\r\n"))
    info.fields.insert(std::pair<std::string, std::string>(absl::StrSplit(line, absl::MaxSplits(':', 1))));
  return info;
}

}  // namespace

std::string RedisInfo::Text(const std::string& field) const {
  const auto it = fields.find(field);
  return it == fields.end() ? "" : it->second;
}

int64_t RedisInfo::Number(const std::string& field) const {
  int64_t number = 0;
  return absl::SimpleAtoi(Text(field), &number) ? number : 0;
}

std::string Rejected(absl::string_view command, absl::string_view error) {
  return absl::StrCat("Redis rejected ", command, ": ", error.substr(0, error.find(", with args")));
}

bool IsMissingDatabase(const absl::Status& selected) {
  return absl::StrContains(selected.message(), "DB index") ||
         absl::StrContains(selected.message(), "SELECT is not allowed in cluster mode");
}

absl::StatusOr<RedisUrl> ParseRedisUrl(absl::string_view text) {
  constexpr char kExpected[] = "expected redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]";
  RedisUrl url;
  if (absl::ConsumePrefix(&text, "rediss://")) {
    url.transport = Transport::kTls;
  } else if (!absl::ConsumePrefix(&text, "redis://")) {
    return absl::InvalidArgumentError(kExpected);
  }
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

absl::StatusOr<std::vector<RedisReply>> RedisConnection::Pipeline(const std::vector<RedisCommand>& commands) {
  const absl::Time give_up = std::min(deadline_, absl::Now() + kRedisOutageMax);
  while (true) {
    const absl::Status connected = socket_ ? absl::OkStatus() : Connect();
    if (!connected.ok()) socket_.reset();
    absl::StatusOr<std::vector<RedisReply>> replies = connected.ok() ? Exchange(commands) : connected;
    if (!has_answered_) {
      const char* const advice =
          tls_ ? "check the URL, --redis-ca and --redis-cert" : "check the URL (rediss:// for TLS)";
      return WithMessage(replies.status(), absl::StrCat(replies.status().message(), "; ", advice));
    }
    // The last attempt needs time, too. Otherwise its timeout would hide the reason of the outage.
    const bool has_time = absl::Now() + 2 * kRedisRetryDelay < give_up;
    if (!absl::IsUnavailable(replies.status()) || !has_time) return replies;
    absl::SleepFor(kRedisRetryDelay);
  }
}

absl::StatusOr<RedisReply> RedisConnection::Call(const RedisCommand& command) {
  absl::StatusOr<std::vector<RedisReply>> replies = Pipeline({command});
  if (!replies.ok()) return replies.status();
  if (replies->front().is_error) return Rejection(command, replies->front());
  return std::move(replies->front());
}

absl::Status RedisConnection::Select(int database) {
  const absl::Status status = Call({"SELECT", absl::StrCat(database)}).status();
  if (status.ok()) database_ = database;
  return status;
}

absl::StatusOr<std::vector<RedisReply>> RedisConnection::Transact(std::vector<RedisCommand> commands) {
  if (absl::Status status = socket_ ? absl::OkStatus() : Connect(); !status.ok()) {
    socket_.reset();
    return status;
  }
  commands.insert(commands.begin(), RedisCommand{"MULTI"});
  commands.push_back({"EXEC"});
  absl::StatusOr<std::vector<RedisReply>> replies = Exchange(commands);
  if (!replies.ok()) return replies;
  for (size_t i = 0; i < commands.size(); ++i) {
    if ((*replies)[i].is_error) return Rejection(commands[i], (*replies)[i]);
  }
  return std::move(replies->back().elements);
}

absl::StatusOr<RedisInfo> RedisConnection::Info(const std::string& section) {
  const absl::StatusOr<std::vector<RedisReply>> replies = Pipeline({{"INFO", section}});
  if (!replies.ok()) return replies.status();
  return ParseRedisInfo(replies->front());
}

absl::StatusOr<std::optional<absl::Duration>> RedisConnection::ClockLead() {
  const absl::StatusOr<std::vector<RedisReply>> replies = Pipeline({{"TIME"}});
  if (!replies.ok()) return replies.status();
  const std::vector<RedisReply>& words = replies->front().elements;
  int64_t seconds = 0;
  int64_t microseconds = 0;
  if (words.size() != 2 || !absl::SimpleAtoi(words[0].text, &seconds) ||
      !absl::SimpleAtoi(words[1].text, &microseconds))
    return std::optional<absl::Duration>();
  const absl::Time theirs = absl::FromUnixSeconds(seconds) + absl::Microseconds(microseconds);
  const absl::Duration lead = theirs - std::clamp(theirs, last_sent_, std::max(last_sent_, absl::Now()));
  return std::optional(absl::AbsDuration(lead) < absl::Seconds(1) ? absl::ZeroDuration() : lead);
}

absl::Status RedisConnection::Connect() {
  absl::StatusOr<RedisSocket> socket = url_.socket_path.empty()
                                           ? RedisSocket::Open(url_.address, tls_.get(), Timeout())
                                           : RedisSocket::OpenPath(url_.socket_path, Timeout());
  if (!socket.ok()) return socket.status();
  socket_.emplace(*std::move(socket));
  std::vector<RedisCommand> commands;
  if (!url_.user.empty()) {
    commands.push_back({"AUTH", url_.user, url_.password});
  } else if (!url_.password.empty()) {
    commands.push_back({"AUTH", url_.password});  // Before version 6, Redis has no users.
  }
  commands.push_back({"SELECT", absl::StrCat(database_)});
  const size_t required = commands.size();
  commands.push_back({"CLIENT", "NO-TOUCH", "ON"});  // Keeps the order of eviction. Needs Redis 7.2.
  commands.push_back({"INFO", "server"});            // Needs more rights than reading does.
  const absl::StatusOr<std::vector<RedisReply>> replies = Exchange(commands);
  if (!replies.ok()) return replies.status();
  if (ParseRedisInfo(replies->back()).Text("redis_mode") == "sentinel") {
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kBadAnswer,
        absl::StrCat(url_.Place(), " is a Sentinel, which has no keys; give the address of its master"));
  }
  for (size_t i = 0; i < required; ++i) {
    if ((*replies)[i].is_error) return Rejection(commands[i], (*replies)[i]);
  }
  const std::string earlier = std::exchange(run_id_, ParseRedisInfo(replies->back()).Text("run_id"));
  if (run_id_.empty() || run_id_ != earlier) ++process_number_;
  return absl::OkStatus();
}

absl::StatusOr<std::vector<RedisReply>> RedisConnection::Exchange(const std::vector<RedisCommand>& commands) {
  LAMPPOST_CHECK(socket_.has_value(), "not connected");
  last_sent_ = absl::Now();
  absl::StatusOr<std::vector<RedisReply>> replies = socket_->Exchange(commands, Timeout());
  if (!replies.ok()) {
    socket_.reset();
    return replies;
  }
  has_answered_ = true;
  const auto error = std::ranges::find_if(*replies, IsTemporaryError);
  if (error == replies->end()) return replies;
  return MakeError(absl::StatusCode::kUnavailable, reasons::kNoAnswer,
                   absl::StrCat("Redis at ", url_.Place(), " is still not ready: ", error->text));
}

absl::Status RedisConnection::Rejection(const RedisCommand& command, const RedisReply& reply) const {
  const bool needs_password = absl::StartsWith(reply.text, "NOAUTH");
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kBadAnswer,
                   absl::StrCat("Redis at ", url_.Place(), " rejected ", command[0], ": ", reply.text,
                                needs_password ? " Set REDISCLI_AUTH to the password." : ""));
}

absl::Duration RedisConnection::Timeout() const {
  return std::min(kRedisSilenceMax, deadline_ - absl::Now());
}

}  // namespace lamppost::cli
