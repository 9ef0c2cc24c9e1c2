#include "clients/cli/bulk/redis_survey.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <iterator>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <system_error>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"
#include "clients/cli/arguments/completion.h"
#include "services/common/byte_size.h"

namespace lamppost::cli {
namespace {

// An import, or redis-cli, sends these commands and does without them.
constexpr absl::string_view kCommandsOfTools[] = {"acl|users", "client|no-touch", "command|docs",
                                                  "ft._list",  "hpttl",           "xinfo|groups"};

// For Redis, these commands are cheap on a string of any size.
constexpr absl::string_view kRewritingCommands[] = {"append", "bitfield", "expire",  "expireat",
                                                    "getex",  "persist",  "pexpire", "pexpireat",
                                                    "setbit", "setrange"};
constexpr size_t kLargeStringKibibytes = 100;
constexpr size_t kNamedStringsMax = 100;

void ReportLibraries(const RedisReply& libraries, CopyReport* report) {
  for (const RedisReply& library : libraries.elements) {
    report->Differs(absl::StrCat("function library ", library.Member("library_name").text),
                    "is not copied: Lamppost does not support FCALL; run the code with EVAL");
  }
}

void ReportSearchIndexes(const RedisReply& names, CopyReport* report) {
  for (const RedisReply& name : names.elements)
    report->Differs(absl::StrCat("search index ", name.text),
                    "is not copied: Lamppost does not support modules");
}

void ReportRedisUsers(const RedisReply& names, CopyReport* report) {
  for (const RedisReply& name : names.elements) {
    if (name.text == "default") continue;
    report->Differs(absl::StrCat("user ", name.text),
                    "is not copied: add it to --access-file, whose roles apply to all keys");
  }
}

void ReportNotifications(const RedisReply& settings, CopyReport* report) {
  const std::string& classes = settings.Member("notify-keyspace-events").text;
  if (classes.find_first_of("KE") == std::string::npos) return;
  report->Differs(absl::StrCat("notify-keyspace-events ", classes),
                  "is not copied: Lamppost sends notifications by default, and they name the stored change, "
                  "not the command");
}

// Returns the number of calls of each command that has run, by its name in lower case.
std::map<std::string, int64_t> CommandCalls(const RedisInfo& info) {
  std::map<std::string, int64_t> calls;
  for (const auto& [field, text] : info.fields) {
    absl::string_view name = field;
    absl::string_view numbers = text;
    int64_t count = 0;
    if (absl::ConsumePrefix(&name, "cmdstat_") && absl::ConsumePrefix(&numbers, "calls=") &&
        absl::SimpleAtoi(numbers.substr(0, numbers.find(',')), &count) && count > 0)
      calls[absl::AsciiStrToLower(name)] = count;
  }
  return calls;
}

void ReportInfo(const RedisInfo& info, CopyReport* report) {
  if (!info.error.empty())
    return report->NotChecked("Cluster mode, replicas, client-side caching", Rejected("INFO", info.error));
  if (info.Number("cluster_enabled") != 0)
    report->Differs("Cluster mode",
                    "is not supported; import each master, and use clients for a standalone Redis server");
  if (info.Number("connected_slaves") != 0)
    report->Differs("replicas",
                    "cannot replicate from Lamppost; connect their clients to the Lamppost nodes");
  if (info.Text("master_link_status") == "down")
    report->Differs("replication",
                    "this replica has lost its master, so its keys may be stale; import the master");
  if (info.Number("tracking_clients") != 0)
    report->Differs("client-side caching",
                    "Lamppost does not support CLIENT TRACKING; turn it off in the clients");
}

std::optional<std::set<std::string>> CommandsOfNodes() {
  std::error_code error;
  const std::filesystem::path beside =
      std::filesystem::read_symlink("/proc/self/exe", error).replace_filename("lamppost-kv");
  const std::string program =
      !error && std::filesystem::exists(beside, error) ? beside.string() : "lamppost-kv";
  FILE* const pipe = popen((ShellQuote(program) + " --list-redis-commands 2>/dev/null").c_str(), "r");
  if (pipe == nullptr) return std::nullopt;
  std::set<std::string> names;
  for (char line[256]; std::fgets(line, sizeof(line), pipe) != nullptr;)
    names.emplace(absl::StripAsciiWhitespace(line));
  return pclose(pipe) == 0 ? std::optional(names) : std::nullopt;
}

void ReportCommands(const RedisInfo& info, CopyReport* report) {
  const std::map<std::string, int64_t> calls = CommandCalls(info);
  if (calls.empty()) return report->NotChecked("commands", "Redis does not show INFO commandstats");
  const std::optional<std::set<std::string>> supported = CommandsOfNodes();
  if (!supported) {
    return report->NotChecked("commands",
                              "lamppost-kv --list-redis-commands failed; add that program to PATH");
  }
  for (const auto& [name, count] : calls) {
    if (supported->contains(name) || std::ranges::count(kCommandsOfTools, name) > 0) continue;
    std::string words = absl::AsciiStrToUpper(name);
    std::ranges::replace(words, '|', ' ');
    report->Differs(absl::StrCat("command ", words), absl::StrCat("is not supported; Redis has counted ",
                                                                  count, count == 1 ? " call" : " calls"));
  }
}

void ReportEviction(const std::string& policy, int64_t bytes_max, CopyReport* report) {
  const bool is_replaced = absl::EndsWith(policy, "-lfu") || absl::EndsWith(policy, "-random");
  // A hosted Redis may hide its limit. Without one, a node would evict nothing.
  report->Differs(
      absl::StrCat("maxmemory-policy ", policy),
      absl::StrCat("start the nodes with --redis-maxmemory ",
                   bytes_max == 0 ? "SIZE" : ExactByteSize(bytes_max), " --redis-maxmemory-policy ", policy,
                   is_replaced ? ", which evicts the least recently used keys" : ""));
}

}  // namespace

absl::Status SurveyState(RedisConnection* redis, const RedisInfo& info, CopyReport* report) {
  struct Check {
    absl::string_view subject;
    RedisCommand command;
    void (*report)(const RedisReply&, CopyReport*);
    bool may_be_unknown = false;  // An unknown command then means that Redis lacks the feature.
  };
  int major_version = 0;
  const std::string version = info.Text("redis_version");
  const bool is_before_7 =
      absl::SimpleAtoi(version.substr(0, version.find('.')), &major_version) && major_version < 7;
  for (const Check& check : std::vector<Check>{
           {"function libraries", {"FUNCTION", "LIST"}, ReportLibraries, is_before_7},
           {"search indexes", {"FT._LIST"}, ReportSearchIndexes, true},
           {"users", {"ACL", "USERS"}, ReportRedisUsers},
           {"keyspace notifications", {"CONFIG", "GET", "notify-keyspace-events"}, ReportNotifications}}) {
    const absl::StatusOr<std::vector<RedisReply>> replies = redis->Pipeline({check.command});
    if (!replies.ok()) return replies.status();
    const RedisReply& reply = replies->front();
    if (!reply.is_error) {
      check.report(reply, report);
    } else if (!check.may_be_unknown || !reply.IsUnknownCommand()) {
      report->NotChecked(check.subject, Rejected(check.command[0], reply.text));
    }
  }
  ReportInfo(info, report);
  return absl::OkStatus();
}

void SurveyUse(const RedisInfo& info, CopyReport* report) {
  ReportCommands(info, report);
  const std::string policy = info.Text("maxmemory_policy");
  if (policy.empty()) {
    report->NotChecked("eviction", "Redis does not show INFO memory");
  } else if (info.Number("maxmemory") != 0 || (policy != "noeviction" && info.Number("evicted_keys") != 0)) {
    ReportEviction(policy, info.Number("maxmemory"), report);
  }
}

void LargeStrings::Add(const std::string& key, size_t bytes) {
  if (bytes < kLargeStringKibibytes << 10) return;
  largest_.emplace(bytes, key);
  if (largest_.size() <= kNamedStringsMax) return;
  largest_.erase(std::prev(largest_.end()));
  ++unnamed_;
}

void LargeStrings::Report(const RedisInfo& info, CopyReport* report) const {
  std::vector<std::string> counted;
  for (const auto& [name, count] : CommandCalls(info)) {
    if (std::ranges::count(kRewritingCommands, name) > 0) counted.push_back(absl::AsciiStrToUpper(name));
  }
  if (counted.empty()) return;
  for (const auto& [bytes, key] : largest_) {
    report->Differs(key,
                    absl::StrCat("has ", bytes >> 10, " KiB, which a node rewrites for each ",
                                 absl::StrJoin(counted, " or "),
                                 " of this key; Redis has counted such commands, but perhaps on other keys"));
  }
  if (unnamed_ > 0) {
    report->Differs("further large strings",
                    absl::StrCat("have ", kLargeStringKibibytes, " KiB or more, too; count: ", unnamed_));
  }
}

}  // namespace lamppost::cli
