#include "services/kv/server/settings.h"

#include <CLI/CLI.hpp>
#include <algorithm>
#include <filesystem>
#include <set>
#include <system_error>
#include <thread>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/time.h"
#include "services/common/byte_size.h"
#include "services/common/options.h"
#include "services/common/spelling.h"
#include "services/common/text.h"
#include "services/kv/core/store/recent_reads.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/server.h"
#include "services/kv/redis/session/limits.h"
#include "services/security/secret.h"

namespace lamppost::kv {
namespace {

constexpr char kProgram[] = "lamppost-kv";
constexpr char kDescription[] =
    R"(lamppost-kv: a node of a replicated key-value store.

Example: start a single node, write a key and read it.
  lamppost-kv &
  lamppost put x 10
  lamppost get x

Example: start a cluster of two nodes on this machine. Both accept writes, and replicate them asynchronously.
  lamppost-kv --id A --port 8000 --peers http://127.0.0.1:8001 &
  lamppost-kv --id B --port 8001 --peers http://127.0.0.1:8000 &

For a primary and a replica that keep locks and counters linearizable, add --pair to both nodes from their
first start. Add --witness URL instead for automatic failover.)";

// No example uses this name, so a node that was started without options never shares a data directory with
// one.
constexpr char kDefaultNodeId[] = "solo";
constexpr char kDefaultSentinelName[] = "mymaster";
constexpr absl::Duration kDurationMax = absl::Hours(24 * 365);

// The command line as given.
struct Flags {
  ServerFlags server;
  std::string id = kDefaultNodeId;
  bool has_id = false;  // Whether --id or its variable was given.
  std::string peers;
  std::string data_dir;
  std::string backup_dir;
  std::string cluster = "lamppost";
  std::string durability = "sync";
  bool pair = false;
  bool as_witness = false;
  bool allow_split_brain = false;
  bool await_first_sync = false;
  int redis_port = -1;                // -1: not given.
  std::string redis_socket;           // Empty: not given.
  std::string redis_plain_text_from;  // Empty: not given.
  int redis_threads = 0;              // 0: not given.
  std::string failover_timeout;       // Empty: not given.
  std::string redis_command_timeout;  // Empty: not given.
  std::string redis_policy;           // Empty: not given.
  uint64_t redis_maxmemory = 0;       // 0: not given.
  std::string failover_wait;          // Empty: not given.
  std::string witness;                // Empty: not given.
  int sentinel_port = 0;              // 0: not given.
  std::string sentinel_name;          // Empty: not given.
  std::string sentinel_announce;      // Empty: not given.
  std::string clock;                  // Empty: not given.
  uint64_t value_bytes_max = 0;       // 0: not given.
  uint64_t disk_reserve_bytes = uint64_t{64} << 20;
  uint64_t cache_bytes = 0;     // 0: not given.
  uint64_t memtable_bytes = 0;  // 0: not given.
  std::string scrub_interval = "24h";
  std::string tombstone_retention = "1h";
  bool enable_faults = false;
};

constexpr uint64_t kCacheBytesMin = uint64_t{2} << 20;

void DeclarePair(CLI::App* app, Flags* flags) {
  app->option_defaults()->group("Pair");
  app->add_flag("--pair", flags->pair,
                "Run as a node of a pair: at most two nodes, a primary that serves all clients and a "
                "replica, with manual failover; --witness and --redis-port imply this option");
  app->add_option(
         "--witness", flags->witness,
         "Fail over automatically, with the witness at URL as a tiebreaker: a node needs its consent to "
         "start serving without the other node; the witness is a lamppost-kv with "
         "--as-witness on a third host")
      ->type_name("URL");
  app->add_flag(
      "--as-witness", flags->as_witness,
      "Run as a witness for pairs: store only the records that decide their failovers, and reject clients");
  app->add_option("--failover-timeout", flags->failover_timeout,
                  "Treat the other node as failed if it has not responded for this long, from "
                  "1s to 30s; if the nodes have different values, the longer one applies; if not given, 1s "
                  "with --witness, and 2s without")
      ->type_name("DURATION");
  app->add_flag("--allow-split-brain", flags->allow_split_brain,
                "Fail over automatically without a witness; during a network partition, both nodes then "
                "serve, and acknowledged writes can be lost or repeated; give it to both nodes");
  app->add_option("--failover-wait", flags->failover_wait,
                  "With --allow-split-brain: wait this long for a peer that may have newer writes, and then "
                  "serve clients without it; at least --failover-timeout; if not given, 30s")
      ->type_name("DURATION|forever");
  app->add_flag("--await-first-sync", flags->await_first_sync,
                "With --allow-split-brain: serve no clients from an empty or restored store until the other "
                "node responds, as every other pair does");
}

void DeclareSentinel(CLI::App* app, Flags* flags) {
  app->add_option("--redis-sentinel-port", flags->sentinel_port,
                  "Serve clients that expect Redis Sentinel on this port, such as 26379, without a password")
      ->check(InRange(1, 65535))
      ->type_name("PORT");
  app->add_option("--redis-sentinel-name", flags->sentinel_name,
                  "Report NAME as the master's name to Sentinel clients that do not say which name they "
                  "expect, such as redis-py; if not given, mymaster")
      ->type_name("NAME");
  app->add_option("--redis-sentinel-announce", flags->sentinel_announce,
                  "Tell Sentinel clients that this node's Redis port is at HOST:PORT; if not given, "
                  "--redis-port on the host at which the other node reaches this node")
      ->type_name("ADDRESS");
}

// The policies of Redis that a node lacks. Each acts like the lru policy for the same keys.
constexpr absl::string_view kOtherPolicyNames[] = {"allkeys-lfu", "allkeys-random", "volatile-lfu",
                                                   "volatile-random"};

std::vector<std::string> PolicyNames() {
  std::vector<std::string> names(kEvictionPolicyNames.begin(), kEvictionPolicyNames.end());
  for (const absl::string_view name : kOtherPolicyNames) names.emplace_back(name);
  return names;
}

std::string OwnPolicyName(const std::string& name) {
  return std::ranges::count(kOtherPolicyNames, name) == 0 ? name : name.substr(0, name.find('-')) + "-lru";
}

void DeclareStorage(CLI::App* app, Flags* flags) {
  app->option_defaults()->group("Storage");
  app->add_option("--data-dir", flags->data_dir,
                  "Store data in DIR; if not given, in $STATE_DIRECTORY or else ./ID.lamppost")
      ->type_name("DIR");
  app->add_option("--backup-dir", flags->backup_dir,
                  "Report in 'lamppost health' and in the metrics whether the backups in DIR are overdue, "
                  "have failed, or have data that the node has started without")
      ->type_name("DIR");
  app->add_option(
         "--durability", flags->durability,
         "Choose when a write is on disk. sync: before it is acknowledged; interval: within a second")
      ->check(CLI::IsMember({"sync", "interval"}))
      ->capture_default_str();
  app->add_option("--scrub-interval", flags->scrub_interval,
                  "Check all stored data for corruption at this interval, such as 12h; 0 disables the check")
      ->capture_default_str()
      ->type_name("DURATION");
  app->add_option(
         "--tombstone-retention", flags->tombstone_retention,
         "Keep the tombstone of a deleted key for this long after every member has it, such as 30m, so that "
         "interrupted watches can resume; if there are very many tombstones, they are kept for less time")
      ->capture_default_str()
      ->type_name("DURATION");
}

void DeclareLimits(CLI::App* app, Flags* flags) {
  app->option_defaults()->group("Limits");
  AddSizeOption(
      app, "--value-bytes-max", &flags->value_bytes_max, {1, kValueBytesMax},
      "Reject values that are larger than this, at most 32MiB; if not given, 1MiB, or 32MiB in a pair");
  AddSizeOption(app, "--disk-reserve-bytes", &flags->disk_reserve_bytes, {},
                "Accept only deletions while less than this much disk space is free, not counting the space "
                "needed for compactions");
  AddSizeOption(
      app, "--redis-maxmemory", &flags->redis_maxmemory, {},
      "Limit the live data on the disk to this size, by evicting keys or else by rejecting writes; if "
      "not given or 0, there is no limit, and no key is evicted");
  app->add_option(
         "--redis-maxmemory-policy", flags->redis_policy,
         "Choose the keys to evict at that limit. allkeys-lru: those used least recently; volatile-lru: "
         "the same among those with an expiry; volatile-ttl: those that expire first; the lfu and "
         "random policies of Redis act like their lru forms; if not given, noeviction")
      ->transform(CLI::IsMember(PolicyNames(), CLI::ignore_case).description(""))
      ->type_name("POLICY");
  AddSizeOption(app, "--cache-bytes", &flags->cache_bytes, {kCacheBytesMin, uint64_t{1} << 40},
                "Keep this much data in memory, at least 2MiB, half as records and half as blocks of files; "
                "if not given, an eighth of --memory-bytes-max beyond 64MiB");
  AddSizeOption(app, "--memtable-bytes", &flags->memtable_bytes, {uint64_t{1} << 20, uint64_t{1} << 33},
                "Use this much memory for each of the two write buffers; if not given, a sixteenth of "
                "--memory-bytes-max beyond 64MiB, but at most 64MiB");
}

void Declare(CLI::App* app, Flags* flags) {
  app->description(kDescription);
  app->option_defaults()->group("Cluster");
  app->add_option("--id", flags->id,
                  "Name this node, with 1 to 32 characters of A-Z a-z 0-9 . _ -; required for a node with "
                  "peers, a node of a pair and a witness")
      ->capture_default_str()
      ->type_name("ID");
  app->add_option("--peers", flags->peers,
                  "Replicate with these nodes, given as https://HOST:PORT,https://HOST:PORT for TLS; with "
                  "http:// instead, the node accepts plain text from its members and from private networks; "
                  "the same list works on every host, since a node skips its own address")
      ->type_name("URL,...");
  app->add_option("--cluster", flags->cluster,
                  "Name the cluster or pair; all of its nodes must use the same name")
      ->capture_default_str()
      ->type_name("NAME");
  app->add_option("--clock", flags->clock,
                  "Choose the clock that orders concurrent writes (last-writer-wins). logical: a Lamport "
                  "clock that counts events; hybrid: a Lamport clock that follows the wall clock, so that "
                  "the later write wins, as applications expect; if not given, logical, or hybrid in a pair")
      ->check(CLI::IsMember({"logical", "hybrid"}));

  DeclarePair(app, flags);

  app->option_defaults()->group("Network");
  DeclarePort(app, /*default_port=*/8000, &flags->server);
  app->add_option(
         "--redis-port", flags->redis_port,
         "Also serve Redis clients on this port, such as 6379; only on loopback unless there is TLS, "
         "--access-file or --insecure")
      ->check(InRange(0, 65535))
      ->type_name("PORT");
  app->add_option("--redis-socket", flags->redis_socket,
                  "Also serve Redis clients at this Unix socket, for the user and the group of the node")
      ->type_name("PATH");
  app->add_option(
         "--redis-plain-text-from", flags->redis_plain_text_from,
         "Accept plain text from Redis and Sentinel clients only on this host and in these networks, such as "
         "172.17.0.0/16; requires TLS; localhost adds no network, and anywhere adds all; if not given, "
         "private, which means all private networks")
      ->type_name("NETWORK,...");
  app->add_option("--redis-threads", flags->redis_threads,
                  "Serve the sockets of Redis clients with this many threads, and their scans and reads from "
                  "disk with twice as many; if not given, one for every two CPUs")
      ->check(InRange(1, 64))
      ->type_name("N");
  app->add_option("--redis-command-timeout", flags->redis_command_timeout,
                  "Abort a Redis command, transaction or script that runs for this long, so that it has no "
                  "effect; other writes wait while it runs; if not given, 30s")
      ->type_name("DURATION");
  DeclareSentinel(app, flags);
  app->add_flag("--list-redis-commands")->description("List the commands of the Redis port, and exit");

  DeclareStorage(app, flags);
  DeclareLimits(app, flags);

  app->option_defaults()->group("Experiments");
  app->add_flag("--enable-faults", flags->enable_faults,
                "Allow clients to inject faults into the links between nodes");
  DeclareServerFlags(
      app, "every interface with TLS, --insecure or an http:// peer on another host, otherwise only loopback",
      &flags->server);
  IgnoreEmptyVariables(
      app, {"--allow-split-brain", "--backup-dir", "--cache-bytes", "--disk-reserve-bytes", "--durability",
            "--enable-faults", "--failover-timeout", "--list-redis-commands", "--memtable-bytes",
            "--redis-command-timeout", "--redis-plain-text-from", "--redis-threads", "--scrub-interval"});
}

// Keeps the node's own address if the list contains it. The node can recognise its address only by an answer
// from there, because an address has many spellings, and one port can serve a different node on each address
// of a machine.
absl::Status TakePeers(const Flags& flags, Settings* settings) {
  if (flags.peers.empty()) return absl::OkStatus();
  const absl::StatusOr<std::vector<Address>> peers = ParseAddresses(flags.peers);
  if (!peers.ok()) return UsageError(absl::StrCat("--peers: ", peers.status().message()));
  std::set<std::string> seen;
  for (const Address& peer : *peers) {
    if (seen.insert(peer.HostPort()).second) settings->peers.push_back(peer);
  }
  return absl::OkStatus();
}

// Whether the entry of --peers names another host, but does not choose plain text for it.
bool LacksHttpScheme(const Address& peer) {
  return !IsLoopback(peer.host) && peer.scheme != AddressScheme::kHttp;
}

// An operator who writes http:// has chosen plain text. Peers on other hosts must be able to reach the node.
PlainText PlainTextFor(const std::vector<Address>& peers) {
  if (std::ranges::count(peers, AddressScheme::kHttp, &Address::scheme) == 0 ||
      std::ranges::any_of(peers, LacksHttpScheme))
    return PlainText::kNotChosen;
  const bool are_local = std::ranges::all_of(peers, IsLoopback, &Address::host);
  return are_local ? PlainText::kChosen : PlainText::kChosenForOtherHosts;
}

// With --listen on loopback, the operator has another way for the peers to come in, such as a tunnel.
absl::Status CheckPeersCanConnect(const Flags& flags, const Settings& settings) {
  const auto peer = std::ranges::find_if(settings.peers, LacksHttpScheme);
  if (peer == settings.peers.end() || settings.audience != Audience::kThisHost ||
      !flags.server.listen.empty())
    return absl::OkStatus();
  return UsageError(absl::StrCat("--peers: ", peer->HostPort(),
                                 " is on another host, but this node has no authentication; ",
                                 WaysToAcceptOtherHosts(flags.server),
                                 ", or write http:// before each address to accept plain text only from "
                                 "members and private networks"));
}

// Lets nodes on one machine stand for hosts at 127.0.0.1, 127.0.0.2 and so on. A node cannot tell which of
// these addresses the others use for it, so it listens on the first nine. Nodes that share a port need
// --listen instead.
void AddLoopbackAddresses(const Flags& flags, Settings* settings) {
  const Address first = settings->listen[0];
  if (!flags.server.listen.empty() || !IsLoopback(first.host) || first.port == 0) return;
  std::set<std::string> hosts;
  for (int number = 2; number <= 9; ++number) hosts.insert(absl::StrCat("127.0.0.", number));
  bool is_needed = false;
  size_t same_port = 0;
  for (const Address& peer : settings->peers) {
    if (hosts.contains(peer.host)) is_needed = true;
    if (peer.port == first.port) ++same_port;
  }
  const size_t own_entries_max = settings->peers.size() > 1 ? 1 : 0;  // The list may name this node, too.
  if (!is_needed || same_port > own_entries_max) return;
  for (const std::string& host : hosts) settings->listen.push_back({first.scheme, host, first.port});
}

absl::Status CheckSchemes(absl::string_view flag, const std::vector<Address>& nodes,
                          const Settings& settings) {
  for (const Address& peer : nodes) {
    if (settings.tls.empty() && peer.scheme == AddressScheme::kHttps) {
      return UsageError(absl::StrCat(flag, ": ", peer.Url(Transport::kTls),
                                     " requires TLS: set --secret-file or --tls-cert"));
    }
    if (!settings.tls.empty() && peer.scheme == AddressScheme::kHttp) {
      return UsageError(absl::StrCat(flag, ": ", peer.Url(Transport::kPlainText),
                                     " is plain text, but this node uses TLS: write https://"));
    }
  }
  return absl::OkStatus();
}

// Parses a duration in milliseconds: 0, or from `least` to a year.
absl::StatusOr<uint64_t> ParseMs(absl::string_view flag, const std::string& text, absl::Duration least) {
  if (DurationFromText(text).value_or(least) == absl::ZeroDuration()) return uint64_t{0};
  return MillisecondsOf(flag, text, least, kDurationMax);
}

// The caches get up to a quarter of the memory that the program itself leaves. The rest is for the copies of
// a write on its way to the disk and to the peers, and for connections.
absl::Status DivideMemory(const Flags& flags, Settings* settings) {
  constexpr uint64_t kProgramBytes = uint64_t{64} << 20;  // An empty node has 52 MiB, most of it code.
  const auto clamp = [](uint64_t bytes) { return std::clamp(bytes, uint64_t{1} << 20, uint64_t{64} << 20); };
  const uint64_t left_bytes = std::max(settings->memory_bytes_max, kProgramBytes) - kProgramBytes;
  settings->cache_bytes =
      flags.cache_bytes > 0 ? flags.cache_bytes : std::max(kCacheBytesMin, left_bytes / 8);
  settings->memtable_bytes = flags.memtable_bytes > 0 ? flags.memtable_bytes : clamp(left_bytes / 16);
  settings->queued_bytes_max = clamp(settings->memory_bytes_max / 32);
  const uint64_t cache_bytes = settings->cache_bytes + 2 * settings->memtable_bytes;
  if (cache_bytes <= settings->memory_bytes_max / 4 * 3) return absl::OkStatus();
  return UsageError(absl::StrCat("--cache-bytes and two times --memtable-bytes need ", cache_bytes >> 20,
                                 " MiB, which leaves too little of the node's ",
                                 settings->memory_bytes_max >> 20, " MiB for clients: reduce them to ",
                                 settings->memory_bytes_max / 4 * 3 >> 20,
                                 " MiB, or raise --memory-bytes-max"));
}

// Peers on other hosts open the gRPC port, but not this one: scanners look for Redis without a password.
absl::Status TakeRedisPort(const Flags& flags, Settings* settings) {
  if (flags.redis_port < 0) return absl::OkStatus();
  const ServerFlags& server = flags.server;
  if (flags.redis_port != 0 && (flags.redis_port == server.port || flags.redis_port == server.metrics_port))
    return UsageError(absl::StrCat("--redis-port: another option already uses port ", flags.redis_port));
  const bool has_credentials = !settings->tls.empty() || !settings->redis_access_file.empty();
  std::string host = server.listen.empty() ? "0.0.0.0" : server.listen;
  if (!has_credentials && !server.insecure && !IsLoopback(host)) host = "localhost";
  absl::StatusOr<Address> address = ListenAddressOf("--listen", host, flags.redis_port);
  if (!address.ok()) return address.status();
  if (!has_credentials && !IsLoopback(address->host)) {
    settings->warnings.push_back(
        absl::StrCat("serving Redis clients without a password on ", address->HostPort(),
                     ": everyone who can reach this port can read and write everything"));
  }
  if (!settings->redis_access_file.empty()) {
    settings->warnings.push_back(
        "without TLS, --access-file protects only the Redis port; keep clients away from --port");
  }
  settings->redis = *std::move(address);
  return absl::OkStatus();
}

absl::StatusOr<uint64_t> ParseFailoverTimeoutMs(const std::string& text) {
  return MillisecondsOf("--failover-timeout", text, absl::Milliseconds(FailoverOptions::kTimeoutMinMs),
                        absl::Milliseconds(FailoverOptions::kTimeoutMaxMs));
}

absl::StatusOr<uint64_t> ParseCommandTimeoutMs(const std::string& text) {
  if (text.empty()) return uint64_t{redis::kCommandTimeoutMs};
  return MillisecondsOf("--redis-command-timeout", text, absl::Milliseconds(100), absl::Hours(1));
}

// The times of recent reads get a 64th of the memory.
EvictionOptions EvictionOptionsOf(const Flags& flags, uint64_t memory_bytes_max) {
  constexpr uint64_t kReadsBytesMax = uint64_t{256} << 20;
  EvictionOptions options;
  for (size_t i = 0; i < kEvictionPolicyNames.size(); ++i) {
    if (OwnPolicyName(flags.redis_policy) == kEvictionPolicyNames[i])
      options.policy = static_cast<EvictionPolicy>(i);
  }
  options.live_bytes_max = flags.redis_maxmemory;
  options.recent_reads_max = std::min(memory_bytes_max / 64, kReadsBytesMax) / RecentReads::kSlotBytes;
  return options;
}

absl::Status TakeRedisOptions(const Flags& flags, Settings* settings) {
  if (!settings->redis) {
    for (const auto& [name, value] : {std::pair("--redis-command-timeout", flags.redis_command_timeout),
                                      {"--redis-maxmemory-policy", flags.redis_policy},
                                      {"--redis-plain-text-from", flags.redis_plain_text_from},
                                      {"--redis-socket", flags.redis_socket}}) {
      if (!value.empty()) return UsageError(absl::StrCat(name, " requires --redis-port"));
    }
    if (flags.redis_maxmemory != 0) return UsageError("--redis-maxmemory requires --redis-port");
    return flags.redis_threads == 0 ? absl::OkStatus() : UsageError("--redis-threads requires --redis-port");
  }
  settings->redis_socket = flags.redis_socket;
  settings->eviction = EvictionOptionsOf(flags, settings->memory_bytes_max);
  if (const std::string own = OwnPolicyName(flags.redis_policy); own != flags.redis_policy) {
    settings->warnings.push_back(absl::StrCat("--redis-maxmemory-policy ", flags.redis_policy, " acts like ",
                                              own,
                                              ": the node evicts the keys that were used least recently"));
  }
  if (settings->eviction.policy != EvictionPolicy::kNoEviction && !settings->eviction.MayEvict()) {
    settings->warnings.push_back(absl::StrCat(
        "--redis-maxmemory-policy ", flags.redis_policy,
        " evicts nothing, because the data has no limit; add --redis-maxmemory, or the disk can fill"));
  }
  const int processors = static_cast<int>(std::thread::hardware_concurrency());
  settings->redis_threads = flags.redis_threads > 0 ? flags.redis_threads : std::clamp(processors / 2, 1, 16);
  const absl::StatusOr<uint64_t> command_timeout_ms = ParseCommandTimeoutMs(flags.redis_command_timeout);
  if (!command_timeout_ms.ok()) return command_timeout_ms.status();
  settings->redis_command_timeout_ms = *command_timeout_ms;
  return absl::OkStatus();
}

absl::Status TakePlainTextNetworks(const Flags& flags, Settings* settings) {
  if (!settings->tls.empty()) settings->redis_plain_text_networks = Networks::Private();
  if (flags.redis_plain_text_from.empty()) return absl::OkStatus();
  if (settings->tls.empty())
    return UsageError("--redis-plain-text-from requires TLS: set --secret-file or --tls-cert");
  absl::StatusOr<Networks> networks = Networks::Parse(flags.redis_plain_text_from);
  if (!networks.ok())
    return UsageError(absl::StrCat("--redis-plain-text-from: ", networks.status().message()));
  settings->redis_plain_text_networks = *std::move(networks);
  return absl::OkStatus();
}

absl::Status TakePair(const Flags& flags, Settings* settings) {
  if (!flags.pair && flags.witness.empty() && !settings->redis) {
    if (flags.await_first_sync) return UsageError("--await-first-sync requires --pair");
    if (flags.allow_split_brain) return UsageError("--allow-split-brain requires --pair");
    if (flags.failover_timeout.empty() && flags.failover_wait.empty()) return absl::OkStatus();
    return UsageError("--failover-timeout and --failover-wait require --pair");
  }
  FailoverOptions options = flags.witness.empty() ? FailoverOptions() : FailoverOptions::ForWitness();
  if (flags.allow_split_brain && !flags.witness.empty())
    return UsageError(
        "--allow-split-brain contradicts --witness, which prevents split brain; remove one of them");
  options.allows_split_brain = flags.allow_split_brain;
  options.awaits_first_sync = flags.await_first_sync;
  if (!flags.failover_timeout.empty()) {
    const absl::StatusOr<uint64_t> timeout_ms = ParseFailoverTimeoutMs(flags.failover_timeout);
    if (!timeout_ms.ok()) return timeout_ms.status();
    options.timeout_ms = *timeout_ms;
  }
  if (flags.failover_wait == "forever") {
    options.wait_ms = UINT64_MAX;
  } else if (!flags.failover_wait.empty()) {
    const absl::StatusOr<uint64_t> wait_ms =
        ParseMs("--failover-wait", flags.failover_wait, absl::Milliseconds(1));
    if (!wait_ms.ok()) return wait_ms.status();
    options.wait_ms = *wait_ms;
  }
  if (flags.allow_split_brain && options.wait_ms < options.timeout_ms) {
    return UsageError(
        absl::StrCat("--failover-wait is shorter than --failover-timeout, so a restarted node could become a "
                     "second primary (split brain); raise --failover-wait to at least ",
                     absl::FormatDuration(absl::Milliseconds(options.timeout_ms))));
  }
  settings->failover = options;
  return absl::OkStatus();
}

absl::Status TakeSentinel(const Flags& flags, Settings* settings) {
  const int port = flags.sentinel_port;
  if (port == 0) {
    if (flags.sentinel_name.empty() && flags.sentinel_announce.empty()) return absl::OkStatus();
    return UsageError("--redis-sentinel-name and --redis-sentinel-announce require --redis-sentinel-port");
  }
  if (!settings->redis) return UsageError("--redis-sentinel-port requires --redis-port");
  if (port == flags.redis_port || port == flags.server.port || port == flags.server.metrics_port)
    return UsageError(absl::StrCat("--redis-sentinel-port: another option already uses port ", port));
  settings->sentinel = {.host = settings->redis->host, .port = port};
  settings->sentinel_name = flags.sentinel_name.empty() ? kDefaultSentinelName : flags.sentinel_name;
  if (!IsName(settings->sentinel_name, /*bytes_max=*/128))
    return UsageError("--redis-sentinel-name: use at most 128 characters of A-Z a-z 0-9 . _ -");
  if (flags.sentinel_announce.empty()) return absl::OkStatus();
  const absl::StatusOr<Address> announced = ParseAddress(flags.sentinel_announce);
  if (!announced.ok())
    return UsageError(absl::StrCat("--redis-sentinel-announce: ", announced.status().message()));
  settings->sentinel_announced = *announced;
  settings->tls.hosts.push_back(announced->host);
  return absl::OkStatus();
}

// Recognises only the usual spellings. WitnessLink finds all others by the answer of the witness.
absl::Status CheckIsThirdNode(const Address& witness, const Settings& settings) {
  const auto spelling = [](const Address& address) {
    return address.host == "localhost" ? "127.0.0.1" : absl::AsciiStrToLower(address.host);
  };
  const auto is_witness = [&](const Address& node) {
    const bool is_everywhere = node.host == "0.0.0.0" || node.host == "::";
    return node.port == witness.port &&
           (is_everywhere ? IsLoopback(witness.host) : spelling(node) == spelling(witness));
  };
  const bool is_self = std::ranges::any_of(settings.listen, is_witness);
  if (!is_self && std::ranges::none_of(settings.peers, is_witness)) return absl::OkStatus();
  return UsageError(
      absl::StrCat("--witness: ", witness.HostPort(), is_self ? " is this node" : " is one of --peers",
                   ", but a witness cannot be a member: use a third lamppost-kv with --as-witness"));
}

// A store may know more members than --peers, or fewer. So Node checks --peers when it has opened its store.
absl::Status CheckPeersOfNewNode(const Settings& settings) {
  std::error_code error;
  const bool has_store = std::ranges::any_of(
      std::filesystem::directory_iterator(settings.data_directory, error),
      [](const auto& entry) { return entry.path().filename() != security::kIssuedFolder; });
  if (has_store) return absl::OkStatus();
  if (settings.witness && settings.peers.empty())
    return UsageError("--witness needs exactly two members: name the other node with --peers");
  return CheckPeersFitShape(settings.peers, settings);
}

absl::Status TakeWitnessRole(const Flags& flags, Settings* settings) {
  settings->is_witness = flags.as_witness;
  if (!flags.as_witness) return absl::OkStatus();
  if (!settings->peers.empty() || settings->failover) {
    return UsageError(
        "--as-witness: a witness is not a member and serves no clients; remove --peers, --pair, --witness "
        "and --redis-port");
  }
  if (flags.durability != "sync")
    return UsageError(
        "--as-witness: with --durability interval, a witness could forget a decision; remove --durability");
  return absl::OkStatus();
}

absl::Status TakeWitness(const Flags& flags, Settings* settings) {
  if (flags.witness.empty()) return absl::OkStatus();
  absl::StatusOr<Address> witness = ParseAddress(flags.witness);
  if (!witness.ok()) return UsageError(absl::StrCat("--witness: ", witness.status().message()));
  absl::AsciiStrToLower(&witness->host);  // The nodes compare their URLs.
  absl::Status status = CheckSchemes("--witness", {*witness}, *settings);
  status.Update(CheckIsThirdNode(*witness, *settings));
  settings->witness = *std::move(witness);
  return status;
}

// An operator who lists users expects protection, also in a private network.
absl::Status CheckAccessFileIsEnforced(const Settings& settings) {
  if (settings.redis_access_file.empty() || settings.audience != Audience::kNeighbors)
    return absl::OkStatus();
  return UsageError(absl::StrCat("--access-file protects only the Redis port without TLS, but ",
                                 settings.listen[0].HostPort(),
                                 " would give other hosts full access: set --secret-file or --tls-cert, or "
                                 "block that port for clients and add --insecure"));
}

// Nodes that work together need different ids, so only a node that runs by itself may use the default.
absl::Status CheckIdIsGiven(const Flags& flags) {
  if (flags.has_id) return absl::OkStatus();
  const char* const option = flags.as_witness         ? "--as-witness"
                             : !flags.peers.empty()   ? "--peers"
                             : !flags.witness.empty() ? "--witness"
                             : flags.pair             ? "--pair"
                             : flags.redis_port >= 0  ? "--redis-port"
                                                      : nullptr;
  if (option == nullptr) return absl::OkStatus();
  return UsageError(absl::StrCat(
      "--id is required with ", option,
      ", because each node and witness needs a unique name; add one, such as --id ",
      flags.as_witness ? "W" : "A",
      flags.as_witness ? ""
                       : absl::StrCat(". To keep the data of a node that ran without --id, use --id ",
                                      kDefaultNodeId, " from now on")));
}

absl::StatusOr<Settings> Check(Flags flags) {
  if (absl::Status status = CheckIdIsGiven(flags); !status.ok()) return status;
  Settings settings;
  security::TlsFiles& files = flags.server.tls;
  if (flags.redis_port >= 0 && files.certificate.empty() && files.key.empty() && files.authorities.empty() &&
      files.secret.empty())
    settings.redis_access_file = std::exchange(files.access, "");
  if (absl::Status status = CheckNodeId(flags.id); !status.ok())
    return UsageError(absl::StrCat("--id: ", status.message()));
  if (absl::Status status = CheckCluster(flags.cluster); !status.ok()) {
    return UsageError(absl::StrCat("--cluster: ", status.message()));
  }
  if (absl::Status status = TakePeers(flags, &settings); !status.ok()) return status;
  const absl::Status status =
      CheckServerFlags(flags.server, PlainTextFor(settings.peers), "read and write everything", &settings);
  if (!status.ok()) return status;
  AddLoopbackAddresses(flags, &settings);
  if (absl::Status schemes = CheckSchemes("--peers", settings.peers, settings); !schemes.ok()) return schemes;
  if (absl::Status peers = CheckPeersCanConnect(flags, settings); !peers.ok()) return peers;
  if (absl::Status access = CheckAccessFileIsEnforced(settings); !access.ok()) return access;
  if (absl::Status redis = TakeRedisPort(flags, &settings); !redis.ok()) return redis;
  if (absl::Status redis = TakeRedisOptions(flags, &settings); !redis.ok()) return redis;
  if (absl::Status plain = TakePlainTextNetworks(flags, &settings); !plain.ok()) return plain;
  if (absl::Status pair = TakePair(flags, &settings); !pair.ok()) return pair;
  if (absl::Status sentinel = TakeSentinel(flags, &settings); !sentinel.ok()) return sentinel;
  settings.node_id = flags.id;
  settings.cluster = flags.cluster;
  settings.backup_directory = flags.backup_dir;
  settings.data_directory =
      flags.data_dir.empty() ? DefaultDataDirectory(absl::StrCat(flags.id, ".lamppost")) : flags.data_dir;
  PlaceIssuedFiles(settings.data_directory, &settings);
  // The list may name this node, and the node cannot tell by which entry.
  for (const Address& peer : settings.peers) settings.tls.hosts.push_back(peer.host);
  if (absl::Status role = TakeWitnessRole(flags, &settings); !role.ok()) return role;
  if (absl::Status witness = TakeWitness(flags, &settings); !witness.ok()) return witness;
  if (absl::Status peers = CheckPeersOfNewNode(settings); !peers.ok()) return peers;
  settings.durability = flags.durability == "sync" ? Durability::kSync : Durability::kInterval;
  const bool is_pair = settings.failover.has_value();
  const bool is_hybrid = flags.clock.empty() ? is_pair : flags.clock == "hybrid";
  settings.clock = is_hybrid ? ClockKind::kHybrid : ClockKind::kLogical;
  const uint64_t default_value_bytes_max = is_pair ? kValueBytesMax : uint64_t{1} << 20;
  settings.value_bytes_max = flags.value_bytes_max != 0 ? flags.value_bytes_max : default_value_bytes_max;
  settings.disk_reserve_bytes = flags.disk_reserve_bytes;
  if (absl::Status memory = DivideMemory(flags, &settings); !memory.ok()) return memory;
  const auto scrub_interval_ms = ParseMs("--scrub-interval", flags.scrub_interval, absl::Seconds(1));
  if (!scrub_interval_ms.ok()) return scrub_interval_ms.status();
  settings.scrub_interval_ms = *scrub_interval_ms;
  const auto retention_ms =
      ParseMs("--tombstone-retention", flags.tombstone_retention, absl::Milliseconds(1));
  if (!retention_ms.ok()) return retention_ms.status();
  settings.tombstone_retention_ms = *retention_ms;
  settings.faults = flags.enable_faults ? FaultMode::kEnabled : FaultMode::kDisabled;
  if (flags.enable_faults) WarnAboutRemoteFaults("disrupt replication", &settings);
  return settings;
}

}  // namespace

std::map<std::string, std::string> OptionsThatClientsNotice(const Settings& settings) {
  const auto duration = [](uint64_t ms) { return absl::FormatDuration(absl::Milliseconds(ms)); };
  const auto size = [](uint64_t bytes) { return absl::StrCat(bytes, " bytes"); };
  std::map<std::string, std::string> options = {
      {"--durability", settings.durability == Durability::kSync ? "sync" : "interval"},
      {"--tombstone-retention", duration(settings.tombstone_retention_ms)},
      {"--value-bytes-max", size(settings.value_bytes_max)}};
  if (!settings.tls.access.empty() || !settings.redis_access_file.empty()) options["--access-file"] = "";
  const std::set origins(settings.allowed_origins.begin(), settings.allowed_origins.end());
  if (!origins.empty()) options["--allow-origins"] = absl::StrJoin(origins, ",");
  if (settings.failover && settings.failover->allows_split_brain) options["--allow-split-brain"] = "";
  if (!settings.redis) return options;
  options["--redis-port"] = "";
  if (settings.redis_command_timeout_ms != redis::kCommandTimeoutMs)
    options["--redis-command-timeout"] = duration(settings.redis_command_timeout_ms);
  if (settings.eviction.live_bytes_max != 0)
    options["--redis-maxmemory"] = size(settings.eviction.live_bytes_max);
  if (settings.eviction.policy != EvictionPolicy::kNoEviction)
    options["--redis-maxmemory-policy"] = NameOf(settings.eviction.policy);
  // The default has no entry, as in earlier releases, so that a rolling upgrade shows no difference.
  if (const auto& networks = settings.redis_plain_text_networks; networks && *networks != Networks::Private())
    options["--redis-plain-text-from"] = networks->Text();
  if (!settings.sentinel) return options;
  options["--redis-sentinel-port"] = "";
  if (settings.sentinel_name != kDefaultSentinelName)
    options["--redis-sentinel-name"] = settings.sentinel_name;
  return options;
}

// Behind NAT, any address of another host may lead to this node. Only another port on loopback does not.
absl::Status CheckPeersFitShape(const std::vector<Address>& peers, const Settings& settings) {
  const auto may_be_self = [&](const Address& peer) {
    return !IsLoopback(peer.host) || peer.port == settings.listen[0].port;
  };
  const size_t others = peers.size() - (std::ranges::any_of(peers, may_be_self) ? 1 : 0);
  if (!settings.failover || others <= 1) return absl::OkStatus();
  return UsageError(
      "--peers lists more than one other node, but a pair has only two nodes: list only its peer, or run a "
      "cluster, without --pair, --witness and --redis-port");
}

std::variant<Settings, ExitNow> ParseCommandLine(int argc, const char* const* argv) {
  CLI::App app;
  Flags flags;
  Declare(&app, &flags);
  std::optional<ExitNow> exit_now = ParseFlags(&app, kProgram, argc, argv, &flags.server);
  // Like --version, this option ignores invalid options. After an error, CLI11 may have set no variable.
  if (app.count("--list-redis-commands") > 0) return ExitNow{0, redis::CommandNames()};
  if (exit_now) return *std::move(exit_now);
  flags.has_id = app.count("--id") > 0;
  absl::StatusOr<Settings> settings = Check(flags);
  if (!settings.ok()) return WrongUsage(kProgram, settings.status());
  return *std::move(settings);
}

}  // namespace lamppost::kv
