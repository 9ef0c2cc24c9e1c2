// CLIENT and its subcommands.

#include <algorithm>
#include <set>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/kv/redis/session.h"

namespace lamppost::kv::redis {

// Selects the connections that fulfil all conditions.
struct Session::Filter {
  std::set<int64_t> ids;  // Empty: any.
  std::optional<std::string> type;
  std::optional<std::string> user;
  std::optional<std::string> address;
  std::optional<std::string> local_address;
  int64_t age_min_s = 0;
  bool skips_caller = true;

  // Returns the error for an invalid condition, or an empty string.
  std::string Add(const std::string& name, const std::string& value) {
    const std::string condition = absl::AsciiStrToLower(name);
    const std::string word = absl::AsciiStrToLower(value.substr(0, 128));
    const int64_t number = ParseInteger(value).value_or(0);
    if (condition == "id") {
      ids.insert(number);
      if (number <= 0) return "ERR client-id should be greater than 0";
    } else if (condition == "maxage") {
      age_min_s = number;
      if (number <= 0) return "ERR maxage should be greater than 0";
    } else if (condition == "type") {
      type = word;
      if (!IsOneOf(word, {"normal", "pubsub", "master", "replica", "slave"}))
        return absl::StrCat("ERR Unknown client type '", value.substr(0, 128), "'");
    } else if (condition == "skipme" && IsOneOf(word, {"yes", "no"})) {
      skips_caller = word == "yes";
    } else if (IsOneOf(condition, {"user", "addr", "laddr"})) {
      (condition == "user" ? user : condition == "addr" ? address : local_address) = value;
    } else {
      return std::string(kSyntaxError);
    }
    return "";
  }

  bool Selects(const Session& session) const {
    const auto is = [](const std::optional<std::string>& wanted, absl::string_view actual) {
      return !wanted || *wanted == actual;
    };
    return (ids.empty() || ids.contains(static_cast<int64_t>(session.id_))) &&
           is(type, session.subscription_count() > 0 ? "pubsub" : "normal") &&
           is(user, session.caller_ ? session.caller_->identity.name : "") &&
           is(address, session.Address()) && is(local_address, session.local_address_) &&
           static_cast<int64_t>((MonotonicMs() - session.started_ms_) / 1000) >= age_min_s;
  }
};

std::string Session::Address() const {
  return absl::StrCat(security::HostOfPeer(peer_), peer_.substr(std::min(peer_.rfind(':'), peer_.size())));
}

// Redis has two buffers for replies, and a session has only the kind that grows.
std::string Session::Describe() const {
  std::string flags;
  for (const auto& [letter, is_set] : {std::pair('O', is_monitor_),
                                       {'P', subscription_count() > 0},
                                       {'x', queue_.has_value()},
                                       {'b', IsWaiting()},
                                       {'U', absl::StartsWith(peer_, "unix:")}}) {
    if (is_set) flags.push_back(letter);
  }
  const uint64_t now_ms = MonotonicMs();
  const size_t unsent_bytes = output_.size() + writing_.size();
  return absl::StrFormat(
      "id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d "
      "qbuf=%d "
      "qbuf-free=0 argv-mem=%d multi-mem=%d rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d events=%s cmd=%s "
      "user=%s "
      "redir=-1 resp=%d lib-name=%s lib-ver=%s\n",
      id_, Address(), local_address_, fd_, name_, (now_ms - started_ms_) / 1000, (now_ms - active_ms_) / 1000,
      flags.empty() ? "N" : flags, database_, NamesOf(Topic::kChannel).size(),
      NamesOf(Topic::kPattern).size(), NamesOf(Topic::kShard).size(),
      queue_ ? std::ssize(queue_->job.invocations) : -1, input_.size(), parser_.bytes() + batch_.bytes(),
      queue_ ? queue_->job.bytes : 0, unsent_bytes > 0 ? 1 : 0, unsent_bytes, account_.bytes(),
      is_writing_ ? "rw" : "r", last_command_, caller_ ? caller_->identity.name : "",
      static_cast<int>(version_), library_name_, library_version_);
}

bool Session::CheckClientAttribute(absl::string_view what, absl::string_view value, Reply* reply) {
  constexpr size_t kAttributeBytesMax = 256;
  if (!std::all_of(value.begin(), value.end(), absl::ascii_isgraph)) {
    reply->Error(absl::StrCat("ERR ", what, " cannot contain spaces, newlines or special characters."));
    return false;
  }
  if (value.size() <= kAttributeBytesMax) return true;
  reply->Error(absl::StrCat("ERR ", what, " cannot have more than ", kAttributeBytesMax, " characters."));
  return false;
}

void Session::ListClients(const Request& request, Reply* reply) {
  if (const auto missing = MissingRight("client|list", Command::kAdministers)) return reply->Error(*missing);
  const bool has_ids = request.size() > 3 && absl::EqualsIgnoreCase(request[2], "id");
  const bool has_type = request.size() == 4 && absl::EqualsIgnoreCase(request[2], "type");
  if (request.size() > 2 && !has_ids && !has_type) return reply->Error(kSyntaxError);
  Filter filter;
  for (size_t i = 3; i < request.size(); ++i) {
    if (const std::string error = filter.Add(request[2], request[i]); !error.empty())
      return reply->Error(has_ids ? "ERR Invalid client ID" : error);
  }
  std::string lines;
  for (const auto& [id, session] : hub_->sessions()) {
    if (filter.Selects(*session)) lines += session->Describe();
  }
  reply->Verbatim(lines);
}

// The old form has only an address.
void Session::KillClients(const Request& request, Reply* reply) {
  if (const auto missing = MissingRight("client|kill", Command::kAdministers)) return reply->Error(*missing);
  const bool is_old_form = request.size() == 3;
  if (!is_old_form && request.size() % 2 != 0) return reply->Error(kSyntaxError);
  Filter filter;
  if (is_old_form) filter.address = request[2];
  for (size_t i = 2; i + 1 < request.size(); i += 2) {
    if (const std::string error = filter.Add(request[i], request[i + 1]); !error.empty())
      return reply->Error(error);
  }
  int64_t killed = 0;
  for (const auto& [id, session] : hub_->sessions()) {
    if (session->is_aborted_ || !filter.Selects(*session) ||
        (session == this && filter.skips_caller && !is_old_form))
      continue;
    ++killed;
    session->is_ending_ = true;
    session->is_aborted_ = session != this;
    session->Wake();
  }
  if (!is_old_form) return reply->Integer(killed);
  killed > 0 ? reply->Ok() : reply->Error("ERR No such client");
}

void Session::Client(const Request& request, Reply* reply) {
  Subcommand subcommand(request);
  if (subcommand.Is("id", 2)) return reply->Integer(static_cast<int64_t>(id_));
  if (subcommand.Is("getname", 2)) return name_.empty() ? reply->Null() : reply->Bulk(name_);
  if (subcommand.Is("info", 2)) return reply->Verbatim(Describe());
  if (subcommand.Is("list", -2)) return ListClients(request, reply);
  if (subcommand.Is("kill", -3)) return KillClients(request, reply);
  if (subcommand.Is("setname", 3)) {
    if (!CheckClientAttribute("Client names", request[2], reply)) return;
    name_ = request[2];
    return reply->Ok();
  }
  if (!subcommand.Is("setinfo", 4)) return subcommand.Reject(reply);
  const bool is_name = absl::EqualsIgnoreCase(request[2], "lib-name");
  if (!is_name && !absl::EqualsIgnoreCase(request[2], "lib-ver"))
    return reply->Error(absl::StrCat("ERR Unrecognized option '", request[2].substr(0, 128), "'"));
  if (!CheckClientAttribute(request[2], request[3], reply)) return;
  (is_name ? library_name_ : library_version_) = request[3];
  reply->Ok();
}

}  // namespace lamppost::kv::redis
