#include "clients/cli/arguments/help_pages.h"

#include <CLI/CLI.hpp>
#include <string>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/common/help_text.h"

namespace lamppost::cli {
namespace {

struct HelpTopic {
  const char* title;
  const char* members;  // Separated by spaces.
};

// tools/run.d/lib/man_page.sh finds the commands under the titles that begin with "Commands".
constexpr HelpTopic kCommandTopics[] = {
    {"Commands for keys", "put get mget del incr write expire persist ttl map set lock holder"},
    {"Commands for many keys", "scan du load dump import export watch"},
    {"Commands for the cluster",
     "setup restore health status member hand-over snapshot rescue console secret tls"},
    {"Commands for conflicts", "explain conflicts"},
    {"Commands for experiments", "trace scenario fault"},
    {"Commands for functions", "call calls functions logs outcome cancel release"},
    {"Commands for help", "completion help"}};

constexpr HelpTopic kOptionTopics[] = {{"Connection", "--node --server --timeout --attempt-timeout"},
                                       {"Security", "--tls-ca --tls-cert --tls-key --token-file"},
                                       {"Output", "--output --verbose"}};

struct HelpExamples {
  const char* command;  // Empty: the program.
  const char* lines;    // Without the name of the program.
};

constexpr HelpExamples kHelpExamples[] = {
    {"", "put greeting hello\n--node 127.0.0.1:8001 get greeting\nstatus\nhelp put"},
    {"put", "put greeting hello\nput session/7 @session.json --ttl 30m"},
    {"get", "get greeting\nget jobs --limit 10"},
    {"mget", "mget stock/7 price/7"},
    {"del", "del greeting\ndel --prefix tmp/"},
    {"incr", "incr visits\nincr stock/7 -1"},
    {"write", "write batch.jsonl"},
    {"expire", "expire session/7 30m"},
    {"persist", "persist session/7"},
    {"ttl", "ttl session/7"},
    {"map", "map put user/7 name Alice city Oslo\nmap get user/7 name"},
    {"set", "set add tags/7 admin beta\nset get tags/7"},
    {"lock", "lock nightly-report --no-wait -- ./report.sh\nlock leader --ttl 1m -- ./server"},
    {"holder", "holder nightly-report\nholder leader --watch"},
    {"scan", "scan user/ --limit 10"},
    {"du", "du\ndu user/ --limit 5"},
    {"load", "load all.jsonl"},
    {"dump", "dump all.jsonl\ndump users.jsonl --prefix user/"},
    {"import", "import redis://127.0.0.1:6379 --dry-run\nimport redis://127.0.0.1:6379\nimport dump.rdb"},
    {"export", "export redis://127.0.0.1:6380"},
    {"watch", "watch user/"},
    {"health", "health\nhealth --wait 2m"},
    {"status", "--node 127.0.0.1:8000,127.0.0.1:8001 status"},
    {"setup",
     "setup 10.0.0.1 10.0.0.2 --witness 10.0.0.3 --redis-port 6379\n"
     "setup 10.0.0.1 10.0.0.2 10.0.0.3 --cluster\nsetup --replace A=10.0.0.4"},
    {"restore", "restore\nrestore 2027-01-31T000000Z-A.snapshot\nrestore --join"},
    {"member", "member list\nmember add http://10.0.0.4:8003"},
    {"hand-over", "hand-over B"},
    {"snapshot", "snapshot save backup.snap"},
    {"rescue", "rescue data-A/damaged-1\nrescue --all data-A rescued.jsonl"},
    {"console", "console --open"},
    {"secret", "secret new\nsecret witness cluster.secret\nsecret user access app read,write"},
    {"tls", "tls init tls node/A=10.0.0.1 user/alice=read,write"},
    {"explain", "explain greeting"},
    {"conflicts", "conflicts --open\nconflicts resolve greeting --keep loser"},
    {"trace", "trace --for 10s -o trace.html"},
    {"scenario", "scenario all --draw pictures"},
    {"fault",
     "fault delay A C 5s --jitter 1s\nfault drop A C 30% --for 1m\nfault cut A C --one-way\n"
     "fault cut A witness\nfault clear"},
    {"call",
     "call add a=1 b=2\ncall hash text=@README.md -o raw\ncall report year=2024 --stream --timeout 10m\n"
     "call deploy version=42 --detach --request-id deploy-42"},
    {"calls", "calls --state running\ncalls --method deploy --since 7d"},
    {"logs", "logs deploy-42\nlogs deploy-42 --follow"},
    {"release", "release deploy-41"},
    {"functions", "--server 10.0.0.1:5000 functions"},
    {"outcome", "outcome nightly-2026-12-18"},
    {"cancel", "cancel nightly-2026-12-18"}};

}  // namespace

void AddTopicsAndExamples(CLI::App* app) {
  for (const HelpTopic& topic : kCommandTopics) {
    for (const absl::string_view name : absl::StrSplit(topic.members, ' '))
      app->get_subcommand(std::string(name))->group(topic.title);
  }
  for (const HelpTopic& topic : kOptionTopics) {
    for (const absl::string_view name : absl::StrSplit(topic.members, ' '))
      app->get_option(std::string(name))->group(topic.title);
  }
  app->footer(absl::StrCat(kHelpLegend, "\n\n", app->get_footer(), "\n\n", kHelpPages));
  for (const HelpExamples& examples : kHelpExamples) {
    CLI::App* command = *examples.command == '\0' ? app : app->get_subcommand(examples.command);
    std::string description = command->get_description() + "\n\nExamples:";
    for (const absl::string_view line : absl::StrSplit(examples.lines, '\n'))
      absl::StrAppend(&description, "\n  lamppost ", line);
    command->description(description);
  }
}

const std::vector<CommandSynonyms>& Synonyms() {
  static const auto* const kSynonyms = new std::vector<CommandSynonyms>{
      {"put", {"set", "create", "replace", "update"}},
      {"put --ttl", {"setex", "psetex", "lease"}},
      {"put --if-absent", {"setnx"}},
      {"put --if-version", {"cas"}},
      {"lock", {"flock", "mutex", "elect"}},
      {"get --ttl", {"getex"}},
      {"expire", {"pexpire", "expireat", "touch"}},
      {"get", {"read", "cat", "exists", "lrange", "zrange", "xrange"}},
      {"del", {"delete", "rm", "remove", "unset", "unlink", "erase"}},
      {"incr", {"increment", "incrby", "inc"}},
      {"incr KEY -1", {"decr", "decrby", "decrement"}},
      {"map put", {"hset", "hmset"}},
      {"map get", {"hget", "hmget", "hgetall"}},
      {"map del", {"hdel"}},
      {"map incr", {"hincrby"}},
      {"set add", {"sadd"}},
      {"set get", {"smembers", "sismember"}},
      {"set del", {"srem"}},
      {"write", {"txn", "mset", "multi", "batch", "apply"}},
      {"scan", {"ls", "list", "keys", "range", "get-prefix", "getall", "find"}},
      {"scan --count", {"count", "dbsize"}},
      {"du", {"df", "usage", "bigkeys"}},
      {"watch", {"subscribe", "psubscribe", "monitor", "follow", "tail"}},
      {"health", {"ping", "check", "ready"}},
      {"status", {"info", "endpoint", "cluster-info", "nodes"}},
      {"import", {"migrate"}},
      {"setup", {"init", "install", "join"}},
      {"snapshot save", {"backup", "save", "bgsave"}},
      {"member list", {"members", "peers"}},
      {"hand-over", {"failover", "switchover", "promote"}},
      {"explain", {"describe", "why"}},
      {"call", {"run", "exec", "invoke", "rpc"}},
      {"--version", {"version"}},
      // For subcommands.
      {"remove", {"rm", "delete", "del"}},
      {"clear", {"rm", "delete", "del", "remove", "reset"}},
      {"list", {"ls", "show", "get"}},
      {"save", {"create", "take", "backup"}}};
  return *kSynonyms;
}

}  // namespace lamppost::cli
