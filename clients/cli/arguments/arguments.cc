#include "clients/cli/arguments/arguments.h"

#include <CLI/CLI.hpp>
#include <algorithm>
#include <map>
#include <memory>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "clients/cli/arguments/completion.h"
#include "clients/cli/arguments/help_pages.h"
#include "clients/cli/arguments/stream_arguments.h"
#include "clients/cli/io/exit_code.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/io/version_text.h"
#include "services/common/byte_size.h"
#include "services/common/help_text.h"
#include "services/common/library_versions.h"
#include "services/common/options.h"
#include "services/common/usage_error.h"

namespace lamppost::cli {
namespace {

void AddMemberVerbs(CLI::App* app, MemberArguments* arguments) {
  CLI::App* member = app->add_subcommand("member", "List, add and remove members of the cluster");
  member->require_subcommand(1);
  CLI::App* list = member->add_subcommand("list", "List the members, including removed members");
  list->final_callback([arguments] { arguments->action = MemberAction::kList; });

  CLI::App* add = member->add_subcommand("add", "Add a node to the cluster");
  add->add_option("ADDRESS", arguments->address,
                  "The node's address for the other members, such as http://10.0.0.4:8003")
      ->required();
  add->add_option("--id", arguments->node_id, "Set the node's --id [queried from the node at ADDRESS]")
      ->type_name("ID");
  add->final_callback([arguments] { arguments->action = MemberAction::kAdd; });
  add->footer(
      "Start the new node with the current members as its --peers. It copies their data (initial sync) while "
      "writes continue.");

  CLI::App* remove = member->add_subcommand("remove", "Remove a node from the cluster");
  remove->add_option("ID", arguments->node_id, "The node's --id")->required();
  remove->add_flag_callback(
      "--yes", [arguments] { arguments->confirmation = Confirmation::kGiven; }, "Skip the confirmation");
  remove->add_flag_callback(
      "--force", [arguments] { arguments->force = client::Force::kYes; },
      "Remove the node even if it is responding; writes that it has not replicated yet are lost");
  remove->final_callback([arguments] { arguments->action = MemberAction::kRemove; });
  remove->footer(
      "The node can return with an empty data directory and 'member add'. Before you empty the directory, "
      "check with 'lamppost status' that another member has the keys.");

  CLI::App* hand_over =
      app->add_subcommand("hand-over", "Make a node the primary of its pair (a switchover)");
  hand_over
      ->add_option("NODE", arguments->node_id,
                   "The --id of a node that is in sync, or of the survivor with --force")
      ->required();
  CLI::Option* force = hand_over->add_flag_callback(
      "--force", [arguments] { arguments->force = client::Force::kYes; },
      "Force a failover to NODE even though it may be missing writes; use it if the other node or its disk "
      "is permanently lost. Writes that only the other node had are lost");
  hand_over
      ->add_flag_callback(
          "--yes", [arguments] { arguments->confirmation = Confirmation::kGiven; },
          "Skip the confirmation of --force")
      ->needs(force);
  hand_over->footer("Without --force, no write is lost. Connections to the Redis port are closed.");
}

void AddScenarioVerb(CLI::App* app, ScenarioArguments* arguments) {
  CLI::App* scenario =
      app->add_subcommand("scenario", "Inject faults into a cluster or pair, and check its guarantees");
  scenario
      ->add_option(
          "NAME", arguments->name,
          "A: delayed replication; B: two nodes write the same key during a network partition; C: "
          "an outage of one node; all: these three; failover: a pair loses its primary, and a client retries")
      ->required()
      ->check(CLI::IsMember({"A", "B", "C", "all", "failover"}))
      ->type_name("A|B|C|all|failover");
  scenario
      ->add_option("--draw", arguments->draw_directory,
                   "Draw each scenario as DIR/scenario-NAME.svg, .html, .shiviz and .jsonl")
      ->type_name("DIR");
  scenario->footer(
      "The nodes must have been started with --enable-faults. Scenarios A, B and C need three members. The "
      "failover scenario needs a pair with a witness, and changes the primary. Each scenario writes keys "
      "that begin with scenario/. At the end, it deletes these keys and removes its faults. Exit code 3: the "
      "scenario could not run, or a guarantee was violated.");
}

void AddConsoleVerb(CLI::App* app, ConsoleArguments* arguments) {
  CLI::App* console = app->add_subcommand("console", "Monitor and manage the cluster in a browser");
  console->add_option("--listen", arguments->listen, "Serve the page at this address")
      ->type_name("ADDRESS")
      ->capture_default_str();
  console->add_flag_callback(
      "--read-only", [arguments] { arguments->access = ConsoleAccess::kReadOnly; },
      "Reject all changes to the cluster");
  console->add_flag("--open", arguments->opens_browser, "Open the page with $BROWSER or xdg-open");
  AddListOption(console, "--metrics", &arguments->metrics,
                "Read error counts, commits, memory usage and certificate expiry from these "
                "--metrics-port addresses, such as A=127.0.0.1:9100,B=127.0.0.1:9101")
      ->type_name("LIST");
  console->footer(
      "Runs until interrupted. The page has the same permissions as this command, so its URL contains a "
      "secret.");
}

constexpr char kRestoreFooter[] =
    "Works without a running node. Verifies the whole file before it creates anything. The restored\n"
    "node starts a new cluster, which the old cluster's nodes cannot join. Restore the snapshot on one\n"
    "node only, and start the others with empty data directories.\n"
    "With --same-cluster, the node joins the snapshot's cluster like a node that was offline: it receives\n"
    "the writes that it is missing, and keys that were deleted in the meantime stay deleted.";

void AddSnapshotVerbs(CLI::App* app, SnapshotArguments* arguments) {
  CLI::App* snapshot = app->add_subcommand("snapshot", "Save, verify and restore backups");
  snapshot->require_subcommand(1);
  const auto add = [&](const char* name, const char* description, SnapshotAction action) {
    CLI::App* verb = snapshot->add_subcommand(name, description);
    verb->final_callback([arguments, action] { arguments->action = action; });
    return verb;
  };
  CLI::App* save = add("save", "Save a consistent copy of a node's data to a file", SnapshotAction::kSave);
  save->add_option("FILE", arguments->file,
                   "The file to create, or to replace once the snapshot is verified; - writes to stdout")
      ->required();
  save->add_flag("--as-is", arguments->is_as_is,
                 "Save the named node's data even if it is missing writes or has unconfirmed writes; use it "
                 "only as a last resort");
  CLI::App* rotate = add("rotate", "Save a snapshot in a directory, and delete the oldest snapshots",
                         SnapshotAction::kRotate);
  rotate->add_option("DIR", arguments->file, "The backup directory")
      ->required()
      ->check(CLI::ExistingDirectory.description(""));
  rotate
      ->add_option("--keep", arguments->keep,
                   "Keep the newest N backups that contain keys, the last such backup of each of N days, and "
                   "an unrestored backup that health names")
      ->envname("LAMPPOST_BACKUP_KEEP")
      ->type_name("N")
      ->capture_default_str();
  rotate
      ->add_option("--command", arguments->command,
                   "Run CMD with sh -c after the backup is saved; the backup's path is $1, or is appended as "
                   "the last argument if CMD does not use it")
      ->envname("LAMPPOST_BACKUP_COMMAND")
      ->check(AnyText())
      ->type_name("CMD");
  rotate
      ->add_option("--command-timeout", arguments->command_timeout,
                   "Terminate CMD after DURATION, such as 30m, and treat the backup as failed")
      ->envname("LAMPPOST_BACKUP_COMMAND_TIMEOUT")
      ->check(EmptyVariableIsUnset())
      ->type_name("DURATION")
      ->capture_default_str();
  rotate->footer(
      "The daily backup runs this command. A node started with --backup-dir DIR reports a failed backup.");
  CLI::App* verify = add("verify", "Verify a snapshot file and show its contents", SnapshotAction::kVerify);
  verify->add_option("FILE", arguments->file, "The snapshot; - reads stdin")->required();
  CLI::App* restore =
      add("restore", "Create a node's data directory from a snapshot file", SnapshotAction::kRestore);
  restore->add_option("FILE", arguments->file, "The snapshot; - reads stdin")->required();
  restore->add_option("--data-dir", arguments->data_directory, "The new directory; must be missing or empty")
      ->required()
      ->type_name("DIR");
  restore->add_option("--id", arguments->node_id, "The --id that the node will be started with")
      ->required()
      ->type_name("ID");
  restore->add_option("--cluster", arguments->cluster, "Set the name of the cluster [as in the snapshot]")
      ->type_name("NAME");
  restore
      ->add_flag("--same-cluster", arguments->is_same_cluster,
                 "Rejoin the snapshot's cluster, whose other members still have their data")
      ->excludes("--cluster");
  restore->footer(kRestoreFooter);
}

constexpr char kDefaultNode[] = "127.0.0.1:8000";
constexpr char kMisplacedCommand[] = "the command must follow --: lamppost lock NAME -- COMMAND";
constexpr char kWriteFooter[] =
    R"(A line sets, increments or deletes a key, or changes its expiry:
  {"key":"x","value":"10","ttl":"60s"}
  {"key":"x","delta":5}
  {"event":"delete","key":"x"}
  {"event":"expire","key":"x","ttl":"60s"}
  {"event":"persist","key":"x"}
A line can also set a whole map or set, as in load, or change one:
  {"event":"update_map","key":"x","put":{"a":"1"},"remove":["b"]}
  {"event":"update_map","key":"x","increment":{"n":5}}
  {"event":"update_set","key":"x","add":["a"],"remove":["b"]}
A line can have a condition, which is not a lock in a cluster:
  "if_absent":true, "if_present":true, "if_version":"17@A.1" or "if_value":"10"
A line can also check a key without changing it:
  {"event":"check","key":"x","if_value":"10"}
A batch has 1 to 1000 lines with distinct keys; use load for more.)";

constexpr char kCompletionFooter[] =
    "The Debian package installs completions. To enable them elsewhere:\n"
    "  source <(lamppost completion bash)\n"
    "  source <(lamppost completion zsh)\n"
    "  lamppost completion fish | source";

// The values that CLI11 fills in, before they are checked.
struct RawArguments {
  std::string nodes = kDefaultNode;
  std::string format = "table";
  std::string timeout;
  std::string attempt_timeout;
  std::optional<std::string> wait;
  std::optional<std::string> ttl;
  std::optional<std::string> if_version;
  std::string delta = "1";
  std::vector<std::string> help_topic;
  std::string shell;
  bool verbose = false;
  bool bytes = false;
  bool renew = false;
  bool guard = false;
  bool keys_only = false;
  bool one_key = false;
  bool from_beginning = false;
  bool count = false;
  bool reverse = false;
  bool every_node = false;
  uint64_t limit = 0;  // 0: not given.
  RawFunctionArguments functions;
  RawLinkFaultArguments link_fault;
  RawTraceArguments trace;
  RawLockArguments lock;
  Arguments arguments;
};

void AddCommonOptions(CLI::App* app, RawArguments* raw) {
  app->add_option("--node,--nodes", raw->nodes,
                  "Connect to these nodes, in order of preference, separated by commas")
      ->envname("LAMPPOST_NODE")
      ->type_name("LIST")
      ->capture_default_str();
  AddServerOption(app, &raw->functions);
  AddSecurityOptions(app, &raw->arguments.security);
  app->add_option("-o,--output", raw->format, "Select the output format")
      ->check(CLI::IsMember({"table", "json", "raw"}))
      ->type_name("FORMAT")
      ->capture_default_str();
  app->add_option("--timeout", raw->timeout,
                  "Limit the duration of the whole command [10s; call: 30s; del --prefix, du, load, dump, "
                  "import, export, rescue, watch, conflicts --watch, snapshot, trace, scenario and console: "
                  "none; lock and holder: each call]")
      ->type_name("DURATION");
  app->add_option("--attempt-timeout", raw->attempt_timeout,
                  "Limit the duration of each attempt [2s; functions: 5s]")
      ->type_name("DURATION");
  app->add_flag("-v,--verbose", raw->verbose, "Log each attempt on stderr");
  app->set_version_flag("--version", VersionWithLibraries("lamppost"), "Show the version");
}

// For commands that read or write keys, except watch.
void AddSessionOption(CLI::App* verb, RawArguments* raw) {
  verb->add_option("--session", raw->arguments.session_file,
                   "Read your own writes: keep the session in FILE across commands and nodes")
      ->type_name("FILE");
}

// For commands that write.
void AddReplicasOption(CLI::App* verb, RawArguments* raw) {
  constexpr uint32_t kReplicasMax = 1000;  // Far above any number of members.
  verb->add_option("--replicas", raw->arguments.replicas, "Wait until N members have the write on disk [1]")
      ->check(InRange(1, kReplicasMax))
      ->type_name("N");
}

// For commands that write, except load.
void AddRequestIdOption(CLI::App* verb, RawArguments* raw) {
  verb->add_option(
          "--request-id", raw->arguments.request_id,
          absl::StrCat("Set the request id; reuse the id of an earlier ", verb->get_name(), " to retry it"))
      ->type_name("ID");
}

void AddWriteOptions(CLI::App* verb, RawArguments* raw) {
  AddRequestIdOption(verb, raw);
  AddReplicasOption(verb, raw);
  AddSessionOption(verb, raw);
}

CLI::Option* AddTtlOption(CLI::App* verb, const char* name, const char* description, RawArguments* raw) {
  return verb
      ->add_option_function<std::string>(
          name, [raw](const std::string& ttl) { raw->ttl = ttl; }, description)
      ->type_name("DURATION");
}

// The conditions that a command offers. Each value includes the previous ones.
enum class Conditions { kVersion, kPresent, kAbsent };

void AddConditionOptions(CLI::App* verb, Conditions offered, RawArguments* raw) {
  verb->add_option_function<std::string>(
          "--if-version", [raw](const std::string& version) { raw->if_version = version; },
          "Write only if the key has VERSION, such as 17@A.1; not a lock in a cluster")
      ->type_name("VERSION");
  verb->add_option_function<std::string>(
          "--if-value",
          [raw](const std::string& value) {
            raw->arguments.condition = client::IfValue(client::DataValue(value));
          },
          "Write only if the key has exactly VALUE; not a lock in a cluster")
      ->type_name("VALUE")
      ->check(AnyTextOrEmpty())
      ->excludes("--if-version");
  if (offered == Conditions::kVersion) return;
  verb->add_flag_callback(
          "--if-present", [raw] { raw->arguments.condition = client::IfPresent(); },
          "Write only if the key has a value; not a lock in a cluster")
      ->excludes("--if-version", "--if-value");
  if (offered == Conditions::kPresent) return;
  verb->add_flag_callback(
          "--if-absent", [raw] { raw->arguments.condition = client::IfAbsent(); },
          "Write only if the key has no value; not a lock in a cluster")
      ->excludes("--if-version", "--if-value", "--if-present");
}

void AddGuardOption(CLI::App* verb, RawArguments* raw) {
  verb->add_flag("--guard", raw->guard, "Write only while each enclosing 'lamppost lock' holds its lock");
}

CLI::App* AddKeyVerb(CLI::App* app, const char* name, const char* description, RawArguments* raw) {
  CLI::App* verb = app->add_subcommand(name, description);
  verb->add_option("KEY", raw->arguments.key)->required()->check(AnyText());
  return verb;
}

// For incr and map incr.
void AddIncrementOptions(CLI::App* verb, RawArguments* raw) {
  verb->add_option("N", raw->delta, "The integer to add, such as 5 or -1 [1]");
  AddTtlOption(verb, "--ttl", "Expire the key after DURATION, such as 90s, unless it has an expiry", raw);
  verb->add_flag("--renew", raw->renew, "Apply --ttl even if the key has an expiry")->needs("--ttl");
  AddConditionOptions(verb, Conditions::kPresent, raw);
  AddWriteOptions(verb, raw);
}

void AddDeleteVerb(CLI::App* app, RawArguments* raw) {
  CLI::App* del = app->add_subcommand("del", "Delete a key, or all keys with a prefix");
  del->add_option("KEY", raw->arguments.key)->check(AnyText());
  CLI::Option* prefix = del->add_option("--prefix", raw->arguments.prefix,
                                        "Count the keys with PREFIX, ask for confirmation, and delete them");
  del->add_flag_callback(
         "--yes", [raw] { raw->arguments.confirmation = Confirmation::kGiven; },
         "Skip the confirmation of --prefix")
      ->needs(prefix);
  AddConditionOptions(del, Conditions::kPresent, raw);
  AddGuardOption(del, raw);
  AddWriteOptions(del, raw);
  prefix->type_name("PREFIX")->check(AnyText());
  prefix->excludes("KEY", "--if-version", "--if-value", "--if-present", "--guard", "--request-id");
}

void AddKeyVerbs(CLI::App* app, RawArguments* raw) {
  Arguments* arguments = &raw->arguments;
  CLI::App* put = AddKeyVerb(app, "put", "Set a key", raw);
  put->add_option("VALUE", arguments->value,
                  "The value; - reads stdin, @FILE reads a file, @@x is the text @x")
      ->required()
      ->check(AnyTextOrEmpty());
  put->add_flag("--bytes", raw->bytes, "Store bytes instead of text");
  AddTtlOption(put, "--ttl", "Expire the key after DURATION, such as 90s or 2h [never]", raw);
  AddConditionOptions(put, Conditions::kAbsent, raw);
  AddGuardOption(put, raw);
  AddWriteOptions(put, raw);
  CLI::App* get = AddKeyVerb(app, "get", "Print a key's value", raw);
  AddTtlOption(get, "--ttl", "Also reset the key's expiry to DURATION, such as 30m", raw);
  get->add_option("--limit", raw->limit, "Print only the first N elements of a list, sorted set or stream")
      ->check(InRange(1))
      ->type_name("N");
  AddSessionOption(get, raw);
  CLI::App* mget = app->add_subcommand("mget", "Print the values that several keys had at one instant");
  mget->add_option("KEY", arguments->keys, "1 to 1000 distinct keys")->required()->check(AnyText());
  AddSessionOption(mget, raw);
  mget->footer("Exits with 1 if a key has no value.");
  AddDeleteVerb(app, raw);
  CLI::App* incr = AddKeyVerb(app, "incr", "Add to a counter, and print its new value", raw);
  AddIncrementOptions(incr, raw);
  incr->footer(
      "Concurrent increments on different nodes are all counted. A missing key starts at 0. In a cluster, a "
      "command with --request-id uses only the first node.");
  CLI::App* write = app->add_subcommand("write", "Change several keys atomically");
  write->add_option("FILE", arguments->file, "A file of JSON lines; - reads stdin [-]");
  write->add_flag("--return-increments", arguments->returns_increments,
                  "Print the new value of each line with a delta");
  AddGuardOption(write, raw);
  AddWriteOptions(write, raw);
  write->footer(kWriteFooter);
}

void AddExpiryVerbs(CLI::App* app, RawArguments* raw) {
  CLI::App* expire = AddKeyVerb(app, "expire", "Set a key's expiry and keep its value", raw);
  AddTtlOption(expire, "DURATION", "The time to live, such as 90s or 2h; 0 or less deletes the key", raw)
      ->required();
  expire->add_flag("--if-no-expiry", raw->arguments.if_no_expiry,
                   "Keep the expiry if the key has one; not a lock in a cluster");
  CLI::App* persist = AddKeyVerb(app, "persist", "Remove a key's expiry", raw);
  for (CLI::App* verb : {expire, persist}) {
    AddConditionOptions(verb, Conditions::kVersion, raw);
    AddWriteOptions(verb, raw);
  }
  CLI::App* ttl = AddKeyVerb(app, "ttl", "Print the seconds until a key expires", raw);
  AddSessionOption(ttl, raw);
  ttl->footer("Prints -1 if the key has no expiry. Prints -2 and exits with 1 if the key has no value.");
}

void AddMapOptions(CLI::App* map, CLI::App* set, RawArguments* raw) {
  const auto add_update_options = [raw](CLI::App* verb, Conditions offered) {
    AddTtlOption(verb, "--ttl", "Expire the whole key after DURATION, such as 2h [keep its expiry]", raw);
    verb->add_flag("--if-no-expiry", raw->arguments.if_no_expiry, "Apply --ttl only if the key has no expiry")
        ->needs("--ttl");
    AddConditionOptions(verb, offered, raw);
    AddWriteOptions(verb, raw);
  };
  map->get_subcommand("put")->add_flag("--bytes", raw->bytes, "Store bytes instead of text");
  add_update_options(map->get_subcommand("put"), Conditions::kAbsent);
  add_update_options(set->get_subcommand("add"), Conditions::kAbsent);
  AddIncrementOptions(map->get_subcommand("incr"), raw);
  for (CLI::App* parent : {map, set}) {
    add_update_options(parent->get_subcommand("del"), Conditions::kPresent);
    AddSessionOption(parent->get_subcommand("get"), raw);
  }
}

void AddOtherVerbs(CLI::App* app, RawArguments* raw) {
  Arguments* arguments = &raw->arguments;
  CLI::App* scan = app->add_subcommand("scan", "List all keys, or those with a prefix");
  scan->add_option("PREFIX", arguments->prefix)->check(AnyTextOrEmpty());
  scan->add_option("--start", arguments->start_key, "Start at this key")
      ->type_name("KEY")
      ->check(AnyTextOrEmpty());
  scan->add_option("--end", arguments->end_key, "Stop before this key")
      ->type_name("KEY")
      ->check(AnyTextOrEmpty());
  scan->add_option("--limit", raw->limit, "Print at most N keys")->check(InRange(1))->type_name("N");
  scan->add_flag("--keys-only", raw->keys_only, "Omit the values");
  scan->add_flag("--count", raw->count, "Print only the number of keys")
      ->excludes("--keys-only")
      ->excludes("--limit");
  scan->add_flag("--reverse", raw->reverse, "Print the keys in descending order");
  AddSessionOption(scan, raw);
  CLI::App* du = app->add_subcommand("du", "Show which prefixes and keys take the most space");
  du->add_option("PREFIX", arguments->prefix, "Look only at keys with this prefix [all keys]")
      ->check(AnyTextOrEmpty());
  du->add_option("--limit", raw->limit, "List the N largest prefixes or keys")
      ->check(InRange(1, 100'000))
      ->type_name("N")
      ->default_str(absl::StrCat(kDefaultUsageRows));
  AddSessionOption(du, raw);
  du->footer("Groups the keys up to the next / or : after PREFIX. Sizes are measured before compression.");
  CLI::App* load = app->add_subcommand("load", "Load keys from a file of JSON lines");
  load->add_option("FILE", arguments->file, "The file to load; - reads stdin")->required();
  load->add_option("--in-flight", arguments->in_flight, "Send N batches concurrently")
      ->check(InRange(1, kInFlightMax))
      ->type_name("N")
      ->capture_default_str();
  AddReplicasOption(load, raw);
  AddSessionOption(load, raw);
  CLI::App* dump = app->add_subcommand("dump", "Save keys in a file of JSON lines");
  dump->add_option("FILE", arguments->file, "The file to create or replace; - writes to stdout")->required();
  dump->add_option("--prefix", arguments->prefix, "Save only keys with PREFIX")
      ->type_name("PREFIX")
      ->check(AnyTextOrEmpty());
  AddSessionOption(dump, raw);
  CLI::App* rescue =
      app->add_subcommand("rescue", "Recover writes that exist only in a corrupt or lost store");
  rescue
      ->add_option("DIR", arguments->rescue.directory,
                   "A quarantined store (a directory named damaged-N), or a stopped node's data directory")
      ->required();
  CLI::Option* const file = rescue->add_option(
      "FILE", arguments->file,
      "Save the keys here if they cannot be merged; - writes to stdout [rescued-TIME.jsonl]");
  CLI::Option* const all = rescue->add_flag("--all", arguments->rescue.all,
                                            "Export all readable keys to FILE, without contacting a node");
  all->needs(file);
  rescue->final_callback([arguments, file] {
    if (file->empty()) arguments->file.clear();
  });
}

void AddHealthVerbs(CLI::App* app, RawArguments* raw) {
  const std::string footer =
      "Exit codes: 0 Healthy, 8 Degraded (serving, but a further failure could stop the service or lose "
      "writes), 9 Unavailable, 10 Needs attention (serving, but the nodes' settings differ or a backup is "
      "overdue).";
  CLI::App* health = app->add_subcommand("health", "Check whether the nodes are serving and healthy");
  health
      ->add_option_function<std::string>(
          "--wait", [raw](const std::string& wait) { raw->wait = wait; },
          "Wait for up to DURATION, such as 90s, until the verdict is Healthy or Needs attention, and then "
          "exit with 0")
      ->type_name("DURATION");
  health->footer(
      "Queries the nodes in --node and their peers. Stop a node only while the verdict is Healthy.\n\n" +
      footer);
  CLI::App* status = app->add_subcommand("status", "Show the health and the state of the nodes");
  status->add_flag("--all", raw->every_node, "With -o json: show every node in --node, as {\"nodes\":[...]}");
  status->footer(footer + " If no node responds: 3.");
}

void AddRedisOptions(CLI::App* verb, RawArguments* raw) {
  RedisArguments* arguments = &raw->arguments.redis;
  verb->add_option("URL", arguments->url,
                   "redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS")
      ->required();
  verb->add_option("--redis-ca", arguments->tls.authorities,
                   "Verify the Redis server with the CA certificates in FILE (PEM) [the system's CAs]")
      ->type_name("FILE");
  CLI::Option* certificate = verb->add_option("--redis-cert", arguments->tls.certificate,
                                              "Present this client certificate (PEM) to Redis");
  CLI::Option* key =
      verb->add_option("--redis-key", arguments->tls.key, "Use this private key for --redis-cert (PEM)");
  certificate->type_name("FILE")->needs(key);
  key->type_name("FILE")->needs(certificate);
  AddSizeOption(verb, "--value-bytes-max", &arguments->value_bytes_max, {.bytes_min = 1},
                "Skip keys with a value or element larger than SIZE");
  verb->add_flag("--dry-run", arguments->is_dry_run, "Write nothing, and only list the differences");
  verb->add_flag_callback(
      "--yes", [raw] { raw->arguments.confirmation = Confirmation::kGiven; },
      "Skip the confirmation if the target already has keys");
  AddReplicasOption(verb, raw);
  AddSessionOption(verb, raw);
}

void AddRedisVerbs(CLI::App* app, RawArguments* raw) {
  const std::string footer =
      "Copies all databases unless the URL names one. Replaces keys that exist, so it asks first unless the\n"
      "target is empty. REDISCLI_AUTH can hold the password. Lists the keys and features that will not work\n"
      "the same, and then exits with 7.\n";
  CLI::App* in =
      app->add_subcommand("import", "Copy the keys from a running Redis server, or from its files");
  AddRedisOptions(in, raw);
  in->get_option("URL")->description(
      "redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or a dump.rdb, an AOF or their directory");
  in->footer(
      footer +
      "--dry-run needs no node, and also checks the commands and the eviction policy that Redis uses.\n"
      "Importing a file requires redis-server or valkey-server, which loads a copy of the file in TMPDIR.");
  CLI::App* out = app->add_subcommand("export", "Copy the keys to a running Redis server");
  AddRedisOptions(out, raw);
  out->get_option("--replicas")
      ->description("Wait until N Redis servers, including the master, have the keys [1]");
  out->footer(footer + "Each key appears in Redis completely or not at all. To export to a file, use dump.");
}

void AddWatchVerb(CLI::App* app, RawArguments* raw) {
  Arguments* arguments = &raw->arguments;
  CLI::App* watch = app->add_subcommand("watch", "Print changes as they happen");
  watch->add_option("PREFIX", arguments->prefix, "Watch only keys with this prefix [all keys]")
      ->check(AnyTextOrEmpty());
  watch->add_flag("--key", raw->one_key, "Watch the single key PREFIX");
  watch->add_flag("--from-beginning", raw->from_beginning, "Begin with all existing keys");
  watch->add_option("--session", arguments->watch_file, "Resume where the previous watch with FILE stopped")
      ->type_name("FILE");
  watch->add_option("--exec", arguments->exec, "Run CMD with sh -c for each event instead of printing it")
      ->type_name("CMD")
      ->check(AnyText());
  watch->add_option("--limit", raw->limit, "Stop after N events")->check(InRange(1))->type_name("N");
  watch->add_flag("--keys-only", raw->keys_only, "Omit the values");
}

void AddConflictsVerb(CLI::App* app, RawArguments* raw) {
  const auto add_field = [raw](CLI::App* verb, const char* description) {
    return verb
        ->add_option_function<std::string>(
            "--field", [raw](const std::string& field) { raw->arguments.field = field; }, description)
        ->type_name("FIELD")
        ->check(AnyTextOrEmpty());
  };
  CLI::App* explain =
      app->add_subcommand("explain", "Explain a key's value: its origin, replication and conflicts");
  explain->add_option("KEY", raw->arguments.key)->required()->check(AnyText());
  add_field(explain, "Show only the writes of this field or member");
  CLI::App* resolve = AddConflictVerbs(app, &raw->arguments.conflicts);
  add_field(resolve, "Resolve only the conflicts of this element, such as tea, or '#0' in a list")
      ->excludes("--prefix", "--all");
  resolve->add_flag("--bytes", raw->bytes, "Store bytes instead of text");
  AddRequestIdOption(resolve, raw);
  AddReplicasOption(resolve, raw);
}

void AddHelpVerbs(CLI::App* app, RawArguments* raw) {
  CLI::App* completion = app->add_subcommand("completion", "Print a completion script for a shell");
  completion->add_option("SHELL", raw->shell)->check(CLI::IsMember({"bash", "zsh", "fish"}))->required();
  completion->footer(kCompletionFooter);
  CLI::App* help = app->add_subcommand("help", "Show this help, or the help for a command");
  help->add_option("COMMAND", raw->help_topic);
}

enum class Purpose { kParse, kDescribe };

std::unique_ptr<CLI::App> MakeApp(RawArguments* raw, Purpose purpose) {
  auto app =
      std::make_unique<CLI::App>("Reads and writes a Lamppost cluster, and calls functions.", "lamppost");
  app->require_subcommand(1);
  // Allows common options after the command. Current versions of CLI11 would list them for every command.
  app->fallthrough(purpose == Purpose::kParse);
  app->footer(
      "Exit codes: 0 success, 1 key not found, 2 usage error, 3 failed without effect, 4 outcome unknown, 5 "
      "the function failed, 6 the condition does not hold, 7 import or export found differences, 8 Degraded, "
      "9 Unavailable, 10 Needs attention, 11 written, but the result is unavailable, 75 the lock was not "
      "acquired, 76 the lock was lost.");
  AddCommonOptions(app.get(), raw);
  AddKeyVerbs(app.get(), raw);
  AddExpiryVerbs(app.get(), raw);
  AddMapVerbs(app.get(), &raw->arguments.key, &raw->arguments.map);
  AddMapOptions(app->get_subcommand("map"), app->get_subcommand("set"), raw);
  AddLockVerbs(app.get(), &raw->lock);
  AddOtherVerbs(app.get(), raw);
  AddHealthVerbs(app.get(), raw);
  AddRedisVerbs(app.get(), raw);
  AddSetupVerb(app.get(), &raw->arguments.setup);
  AddRestoreVerb(app.get(), &raw->arguments.restore);
  AddMemberVerbs(app.get(), &raw->arguments.member);
  AddWatchVerb(app.get(), raw);
  AddSnapshotVerbs(app.get(), &raw->arguments.snapshot);
  AddSessionOption(app->get_subcommand("snapshot")->get_subcommand("save"), raw);
  AddConflictsVerb(app.get(), raw);
  AddTraceVerb(app.get(), &raw->trace);
  AddScenarioVerb(app.get(), &raw->arguments.scenario);
  AddConsoleVerb(app.get(), &raw->arguments.console);
  AddSecretVerbs(app.get(), &raw->arguments.secret);
  AddTlsVerbs(app.get(), &raw->arguments.tls);
  AddFunctionVerbs(app.get(), &raw->functions);
  AddLinkFaultVerbs(app->get_subcommand("fault"), &raw->link_fault);
  AddHelpVerbs(app.get(), raw);
  return app;
}

ParsedArguments UsageError(absl::string_view message) {
  ParsedArguments parsed;
  parsed.exit_code = kExitUsage;
  parsed.error = absl::StrCat("lamppost: ", message, "\nTry 'lamppost help'.\n");
  return parsed;
}

// `topic`: the command and its subcommands.
ParsedArguments Help(const std::vector<std::string>& topic) {
  RawArguments raw;
  const std::unique_ptr<CLI::App> app = MakeApp(&raw, Purpose::kDescribe);
  AddTopicsAndExamples(app.get());
  ParsedArguments parsed;
  const CLI::App* verb = app.get();
  for (const std::string& word : topic) {
    const auto verbs =
        verb->get_subcommands([&word](const CLI::App* each) { return each->get_name() == word; });
    if (verbs.empty()) {
      return UsageError(absl::StrCat("unknown command '", absl::StrJoin(topic, " "), "'"));
    }
    verb = verbs[0];
  }
  parsed.output = HelpText(*verb, HelpColumns());
  if (!topic.empty()) absl::StrAppend(&parsed.output, "\n'lamppost help' shows the global options.\n");
  return parsed;
}

ParsedArguments Completion(const std::string& shell) {
  RawArguments raw;
  const std::unique_ptr<CLI::App> app = MakeApp(&raw, Purpose::kDescribe);
  const Shell kind = shell == "bash" ? Shell::kBash : shell == "zsh" ? Shell::kZsh : Shell::kFish;
  ParsedArguments parsed;
  parsed.output = CompletionScript(kind, app->get_name(), DescribeCommands(*app));
  return parsed;
}

// Returns the command, with its subcommands, that was being parsed.
std::vector<std::string> ParsedVerbs(const CLI::App& app) {
  std::vector<std::string> words;
  for (const CLI::App* verb = &app; !verb->get_subcommands().empty();) {
    verb = verb->get_subcommands()[0];
    words.push_back(verb->get_name());
  }
  return words;
}

// For the lock command, returns the position of the first --, and otherwise argc. CLI11 must not get the
// words from there on, because it would interpret some of them, such as {}.
int CountOwnWords(int argc, const char* const* argv) {
  const int dashes = static_cast<int>(std::find(argv, argv + argc, std::string("--")) - argv);
  if (dashes == argc) return argc;
  RawArguments raw;
  const std::unique_ptr<CLI::App> app = MakeApp(&raw, Purpose::kParse);
  try {
    ParseOptions(app.get(), dashes, argv);
  } catch (const CLI::ParseError&) {  // The caller parses the words again.
  }
  return app->got_subcommand("lock") ? dashes : argc;
}

// Rejects --node for commands that use --server, and vice versa. Otherwise the command would silently use
// another address than the user has typed. The environment may set both, and is not checked.
absl::Status CheckDestination(const CLI::App& app, Verb verb) {
  for (const CLI::Option* option : app.parse_order()) {
    if (IsAboutFunctions(verb) && option->check_lname("node")) {
      return absl::InvalidArgumentError(
          "--node selects key-value nodes, but this command uses function servers; use --server");
    }
    if (!IsAboutFunctions(verb) && verb != Verb::kConsole && option->check_lname("server")) {
      return absl::InvalidArgumentError(
          "--server selects function servers, but this command uses key-value nodes; use --node");
    }
  }
  return absl::OkStatus();
}

absl::Status CheckTimes(const RawArguments& raw, Arguments* arguments) {
  const bool watches =
      arguments->verb == Verb::kConflicts && arguments->conflicts.action == ConflictAction::kWatch;
  const bool bulk = watches || arguments->verb == Verb::kLoad || arguments->verb == Verb::kDump ||
                    arguments->verb == Verb::kWatch || arguments->verb == Verb::kSnapshot ||
                    arguments->verb == Verb::kTrace || arguments->verb == Verb::kScenario ||
                    arguments->verb == Verb::kConsole || arguments->verb == Verb::kImport ||
                    arguments->verb == Verb::kExport || arguments->verb == Verb::kRescue ||
                    arguments->verb == Verb::kDiskUsage || arguments->verb == Verb::kDeletePrefix;
  if (!raw.timeout.empty()) {
    const auto timeout_ms = ParseDurationMs(raw.timeout);
    if (!timeout_ms.ok()) {
      return absl::InvalidArgumentError(absl::StrCat("--timeout: ", timeout_ms.status().message()));
    }
    arguments->timeout_ms = *timeout_ms;
  } else {
    arguments->refusal_timeout_ms = kRefusalTimeoutMs;
    if (!bulk) {
      const bool outlasts_restart = arguments->verb == Verb::kCall || raw.functions.arguments.follow;
      arguments->timeout_ms = outlasts_restart ? kDefaultCallTimeoutMs : kDefaultTimeoutMs;
    }
  }
  if (raw.wait) {
    const auto wait_ms = ParseDurationMs(*raw.wait);
    if (!wait_ms.ok())
      return absl::InvalidArgumentError(absl::StrCat("--wait: ", wait_ms.status().message()));
    arguments->wait_ms = *wait_ms;
  }
  if (raw.attempt_timeout.empty()) {
    const bool functions = IsAboutFunctions(arguments->verb);
    arguments->attempt_timeout_ms = functions ? kDefaultCallAttemptTimeoutMs : kDefaultAttemptTimeoutMs;
    return absl::OkStatus();
  }
  const auto attempt_timeout_ms = ParseDurationMs(raw.attempt_timeout);
  if (!attempt_timeout_ms.ok()) {
    return absl::InvalidArgumentError(
        absl::StrCat("--attempt-timeout: ", attempt_timeout_ms.status().message()));
  }
  arguments->attempt_timeout_ms = *attempt_timeout_ms;
  return absl::OkStatus();
}

absl::Status CheckKeyArguments(const RawArguments& raw, Arguments* arguments) {
  if (!absl::SimpleAtoi(raw.delta, &arguments->delta)) {
    return absl::InvalidArgumentError(
        absl::StrCat("N: expected a 64-bit integer such as 5 or -1, not '", raw.delta, "'"));
  }
  if (raw.ttl) {
    const bool is_expire = arguments->verb == Verb::kExpire;
    const auto ttl_ms = is_expire ? ParseNewTtlMs(*raw.ttl) : ParseTtlMs(*raw.ttl);
    if (!ttl_ms.ok())
      return absl::InvalidArgumentError(absl::StrCat(is_expire ? "" : "--ttl: ", ttl_ms.status().message()));
    arguments->ttl_ms = *ttl_ms;
    if (arguments->verb == Verb::kIncrement || arguments->verb == Verb::kMapIncrement)
      arguments->if_no_expiry = !raw.renew;
  }
  if (raw.if_version) {
    const auto version = ParseVersion(*raw.if_version);
    if (!version.ok())
      return absl::InvalidArgumentError(absl::StrCat("--if-version: ", version.status().message()));
    arguments->condition = client::IfVersion(*version);
  }
  if (raw.guard) {
    const auto guards = GuardsOfEnvironment();
    if (!guards.ok()) return guards.status();
    arguments->guards = *guards;
  }
  return arguments->verb == Verb::kMapPut ? CheckMapPutArguments(arguments->map) : absl::OkStatus();
}

// Selects between the two forms of del.
absl::Status CheckDeleteArguments(const CLI::App& del, Arguments* arguments) {
  if (del.count("KEY") > 0) return absl::OkStatus();
  if (del.count("--prefix") == 0) return absl::InvalidArgumentError("del needs a KEY or --prefix");
  arguments->verb = Verb::kDeletePrefix;
  return absl::OkStatus();
}

ParsedArguments Check(const CLI::App& app, RawArguments raw, const std::string& verb,
                      const HostDefaults& defaults) {
  static const auto* const kCommands = new std::map<std::string, Verb>{{"put", Verb::kPut},
                                                                       {"get", Verb::kGet},
                                                                       {"mget", Verb::kGetMany},
                                                                       {"del", Verb::kDelete},
                                                                       {"incr", Verb::kIncrement},
                                                                       {"expire", Verb::kExpire},
                                                                       {"persist", Verb::kPersist},
                                                                       {"ttl", Verb::kTtl},
                                                                       {"map put", Verb::kMapPut},
                                                                       {"map get", Verb::kMapGet},
                                                                       {"map del", Verb::kMapDelete},
                                                                       {"map incr", Verb::kMapIncrement},
                                                                       {"set add", Verb::kSetAdd},
                                                                       {"set get", Verb::kSetGet},
                                                                       {"set del", Verb::kSetDelete},
                                                                       {"write", Verb::kWrite},
                                                                       {"scan", Verb::kScan},
                                                                       {"du", Verb::kDiskUsage},
                                                                       {"health", Verb::kHealth},
                                                                       {"status", Verb::kStatus},
                                                                       {"load", Verb::kLoad},
                                                                       {"dump", Verb::kDump},
                                                                       {"import", Verb::kImport},
                                                                       {"export", Verb::kExport},
                                                                       {"watch", Verb::kWatch},
                                                                       {"lock", Verb::kLock},
                                                                       {"holder", Verb::kHolder},
                                                                       {"setup", Verb::kSetup},
                                                                       {"restore", Verb::kRestore},
                                                                       {"member", Verb::kMember},
                                                                       {"hand-over", Verb::kHandOver},
                                                                       {"call", Verb::kCall},
                                                                       {"functions", Verb::kFunctions},
                                                                       {"calls", Verb::kCalls},
                                                                       {"logs", Verb::kLogs},
                                                                       {"outcome", Verb::kOutcome},
                                                                       {"release", Verb::kRelease},
                                                                       {"cancel", Verb::kCancel},
                                                                       {"fault", Verb::kFaultLink},
                                                                       {"fault rpc", Verb::kFaultRpc},
                                                                       {"snapshot", Verb::kSnapshot},
                                                                       {"rescue", Verb::kRescue},
                                                                       {"conflicts", Verb::kConflicts},
                                                                       {"explain", Verb::kExplain},
                                                                       {"trace", Verb::kTrace},
                                                                       {"scenario", Verb::kScenario},
                                                                       {"console", Verb::kConsole},
                                                                       {"secret", Verb::kSecret},
                                                                       {"tls", Verb::kTls}};
  Arguments arguments = std::move(raw.arguments);
  const std::vector<std::string> verbs = ParsedVerbs(app);
  const std::string subcommand = verbs.size() > 1 ? absl::StrCat(verb, " ", verbs[1]) : verb;
  arguments.verb = kCommands->at(kCommands->contains(subcommand) ? subcommand : verb);
  if (arguments.verb == Verb::kDelete) {
    const absl::Status status = CheckDeleteArguments(*app.get_subcommands()[0], &arguments);
    if (!status.ok()) return UsageError(status.message());
  }
  if (const absl::Status status = CheckDestination(app, arguments.verb); !status.ok()) {
    return UsageError(status.message());
  }
  auto nodes = ParseAddresses(raw.nodes);
  if (!nodes.ok()) return UsageError(absl::StrCat("--node: ", nodes.status().message()));
  arguments.nodes = *std::move(nodes);
  if (!IsAboutFunctions(arguments.verb)) {
    const NodeChoice choice = app.count("--node") > 0 ? NodeChoice::kNamed : NodeChoice::kDefault;
    const absl::Status applied = ApplyHostDefaults(defaults, choice, &arguments.nodes, &arguments.security);
    if (!applied.ok() && UsesCredentials(arguments.verb)) return UsageError(applied.message());
    arguments.lacks_sudo = defaults.needs_root && choice == NodeChoice::kDefault;
    if (choice == NodeChoice::kDefault) arguments.peers_of_host = defaults.peers;
  }
  if (arguments.verb == Verb::kLock || arguments.verb == Verb::kHolder) {
    if (const auto status = CheckLockArguments(&raw.lock); !status.ok()) return UsageError(status.message());
    arguments.lock = std::move(raw.lock.arguments);
  }
  // Adds the peers, so that the holder keeps its lock, and its script goes on, if the node of this host
  // fails.
  const bool is_under_lock = std::getenv(kLockNameVariable) != nullptr;
  if (arguments.verb == Verb::kLock || arguments.lock.watches_holder ||
      (is_under_lock && IsAboutKeys(arguments.verb))) {
    arguments.nodes.insert(arguments.nodes.end(), arguments.peers_of_host.begin(),
                           arguments.peers_of_host.end());
  }
  if (const absl::Status status = CheckTimes(raw, &arguments); !status.ok()) {
    return UsageError(status.message());
  }
  if (const absl::Status status = CheckKeyArguments(raw, &arguments); !status.ok()) {
    return UsageError(status.message());
  }
  if (const absl::Status status = CheckConflictArguments(arguments.conflicts); !status.ok()) {
    return UsageError(status.message());
  }
  raw.functions.arguments.timeout = raw.timeout;
  if (raw.format != "table") raw.functions.arguments.output = raw.format;
  if (const absl::Status status = CheckFunctionArguments(&raw.functions); !status.ok()) {
    return UsageError(status.message());
  }
  arguments.functions = std::move(raw.functions.arguments);
  if (const absl::Status status = CheckTlsArguments(&arguments.tls); !status.ok()) {
    return UsageError(status.message());
  }
  const bool is_about_functions = IsAboutFunctions(arguments.verb);
  const absl::Status secured =
      CheckSecurity(is_about_functions ? arguments.functions.servers : arguments.nodes, &arguments.security);
  if (!secured.ok() && arguments.verb != Verb::kSecret && arguments.verb != Verb::kTls)
    return UsageError(secured.message());
  arguments.functions.security = SecurityWords(arguments.security);
  if (arguments.verb == Verb::kFaultLink) {
    if (const absl::Status status = CheckLinkFaultArguments(&raw.link_fault); !status.ok()) {
      return UsageError(status.message());
    }
    arguments.link_fault = std::move(raw.link_fault.arguments);
  }
  if (const absl::Status status = CheckTraceArguments(&raw.trace); !status.ok()) {
    return UsageError(status.message());
  }
  arguments.trace = std::move(raw.trace.arguments);
  if (!arguments.prefix.empty() && (!arguments.start_key.empty() || !arguments.end_key.empty())) {
    return UsageError("scan takes either a PREFIX or --start and --end");
  }
  if (raw.format == "json") arguments.format = OutputFormat::kJson;
  if (raw.format == "raw") arguments.format = OutputFormat::kRaw;
  if (raw.verbose) arguments.verbosity = Verbosity::kEachAttempt;
  if (raw.bytes) arguments.value_kind = ValueKind::kData;
  if (raw.keys_only) arguments.scan_content = ScanContent::kKeysOnly;
  if (raw.count) arguments.scan_content = ScanContent::kCount;
  if (raw.reverse) arguments.scan_order = ScanOrder::kDescending;
  if (raw.every_node) arguments.status_scope = StatusScope::kEveryNode;
  if (raw.one_key) arguments.watch_scope = WatchScope::kKey;
  if (raw.from_beginning) arguments.watch_start = WatchStart::kBeginning;
  if (arguments.conflicts.action == ConflictAction::kWatch) {
    arguments.watch_scope = WatchScope::kConflicts;
    arguments.prefix = arguments.conflicts.key;
  }
  if (raw.one_key && arguments.prefix.empty()) return UsageError("watch --key needs the key as PREFIX");
  if (raw.limit > 0) arguments.limit = raw.limit;
  if (const auto status = CheckStreamArguments(arguments); !status.ok()) return UsageError(status.message());
  ParsedArguments parsed;
  parsed.arguments = std::move(arguments);
  return parsed;
}

}  // namespace

ParsedArguments ParseArguments(int argc, const char* const* argv, const HostDefaults& defaults) {
  RawArguments raw;
  const std::unique_ptr<CLI::App> app = MakeApp(&raw, Purpose::kParse);
  const int own_words = CountOwnWords(argc, argv);
  if (own_words < argc) raw.lock.arguments.command.assign(argv + own_words + 1, argv + argc);
  const auto has_misplaced_command = [&] {
    return own_words == argc - 1 || app->get_subcommand("lock")->count("COMMAND") > 0;
  };
  try {
    ParseOptions(app.get(), own_words, argv);
  } catch (const CLI::CallForHelp&) {
    return Help(ParsedVerbs(*app));
  } catch (const CLI::CallForVersion& version) {
    ParsedArguments parsed;
    parsed.output = absl::StrCat(version.what(), "\n");
    return parsed;
  } catch (const CLI::ParseError& error) {
    if (has_misplaced_command()) return UsageError(kMisplacedCommand);
    if (ParsedVerbs(*app) == std::vector<std::string>{"set"})  // As users of Redis type it.
      return UsageError("set needs add, get or del, for the members of a set (did you mean put?)");
    return UsageError(DescribeUsageError(*app, error, Synonyms()));
  }
  if (has_misplaced_command()) return UsageError(kMisplacedCommand);
  const CLI::App* verb = app->get_subcommands()[0];
  if (verb->get_name() == "help") return Help(raw.help_topic);
  if (verb->get_name() == "completion") return Completion(raw.shell);
  if (const absl::Status status = ReadVariables(app.get()); !status.ok()) return UsageError(status.message());
  const std::string name = verb->get_name();
  return Check(*app, std::move(raw), name, defaults);
}

}  // namespace lamppost::cli
