#include "services/kv/redis/session/info.h"

#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/resources.h"
#include "services/common/version.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {
namespace {

// The following functions return the lines of one section, each with a line feed.

std::string ServerLines(const Hub& hub) {
  const uint64_t seconds = (MonotonicMs() - hub.statistics.started_ms) / 1000;
  utsname system = {};
  uname(&system);
  return absl::StrFormat(
      "redis_version:%s\nredis_mode:standalone\nos:%s %s %s\narch_bits:64\nprocess_id:%d\nrun_id:%040x\n"
      "tcp_port:%d\nserver_time_usec:%d\nuptime_in_seconds:%d\nuptime_in_days:%d\n",
      kRedisVersion, system.sysname, system.release, system.machine, getpid(), hub.statistics.run_id,
      hub.statistics.tcp_port.load(), absl::ToUnixMicros(absl::Now()), seconds, seconds / (24 * 3600));
}

// Such as "0B" or "1.50M".
std::string HumanBytes(uint64_t bytes) {
  if (bytes < 1024) return absl::StrCat(bytes, "B");
  absl::string_view units = "KMGTPE";
  double number = static_cast<double>(bytes) / 1024;
  for (; number >= 1024; number /= 1024) units.remove_prefix(1);
  return absl::StrFormat("%.2f%c", number, units[0]);
}

// Dashboards compare used_memory with maxmemory, so with a limit it is the size of the live data.
std::string MemoryLines(const Driver& driver, const rusage& usage) {
  const uint64_t live_bytes = driver.meter().live_bytes;
  const uint64_t limit_bytes = driver.eviction().live_bytes_max;
  const uint64_t resident_bytes = ResidentBytes();
  const uint64_t used_bytes = limit_bytes == 0 ? resident_bytes : live_bytes;
  const uint64_t peak_bytes =
      std::max<uint64_t>({used_bytes, resident_bytes, static_cast<uint64_t>(usage.ru_maxrss) * 1024});
  const uint64_t host_bytes = sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE);
  std::string lines;
  for (const auto& [name, bytes] : {std::pair("used_memory", used_bytes),
                                    {"used_memory_rss", resident_bytes},
                                    {"used_memory_peak", peak_bytes},
                                    {"total_system_memory", host_bytes},
                                    {"maxmemory", limit_bytes}})
    absl::StrAppend(&lines, name, ":", bytes, "\n", name, "_human:", HumanBytes(bytes), "\n");
  return lines + absl::StrFormat(
                     "used_memory_peak_perc:%.2f%%\nused_memory_dataset:%d\nmaxmemory_policy:%s\n"
                     "mem_fragmentation_ratio:1.00\n",
                     100 * static_cast<double>(used_bytes) / static_cast<double>(peak_bytes), live_bytes,
                     NameOf(driver.eviction().policy));
}

std::string StatisticsLines(const Hub& hub, const KeyCounts& counts) {
  const Statistics& statistics = hub.statistics;
  uint64_t calls = 0;
  for (const Command& command : hub.environment.commands.all()) calls += command.statistics->calls;
  const Subscriptions& subscriptions = hub.environment.subscriptions;
  return absl::StrFormat(
      "total_connections_received:%d\ntotal_commands_processed:%d\nexpired_keys:%d\nevicted_keys:%d\n"
      "keyspace_hits:%d\nkeyspace_misses:%d\npubsub_channels:%d\npubsub_patterns:%d\n"
      "pubsubshard_channels:%d\ntotal_error_replies:%d\nrejected_connections:%d\n",
      statistics.sessions_begun.load(), calls, counts.expired(),
      hub.options.driver->meter().evicted_keys.load(), statistics.hits.load(), statistics.misses.load(),
      subscriptions.CountNames(Topic::kChannel), subscriptions.CountNames(Topic::kPattern),
      subscriptions.CountNames(Topic::kShard), statistics.errors.load(), statistics.rejected.load());
}

std::string WitnessLines(const WitnessStatus& witness) {
  return absl::StrCat("lamppost_witness:", witness.url.empty() ? "none" : witness.url,
                      "\nlamppost_witness_named:", absl::StrJoin(witness.named, ","),
                      "\nlamppost_witness_protected:", witness.problem.empty() ? 1 : 0,
                      "\nlamppost_witness_problem:", witness.problem, "\n");
}

// Reports the same role as the command ROLE.
std::string ReplicationLines(const Hub& hub, bool is_refused) {
  const FailoverStatus status = hub.route().status().value_or(FailoverStatus());
  return absl::StrCat(is_refused ? "role:slave\nmaster_link_status:down" : "role:master",
                      "\nconnected_slaves:", hub.statistics.answering_peers.load(),
                      "\nlamppost_primary:", status.primary, "\nlamppost_epoch:", status.epoch,
                      "\nlamppost_in_sync:", absl::StrJoin(status.in_sync, ","), "\n",
                      status.witness ? WitnessLines(*status.witness) : "");
}

std::string CommandLines(const Hub& hub) {
  std::vector<std::string> lines;
  for (const Command& command : hub.environment.commands.all()) {
    const uint64_t calls = command.statistics->calls;
    const uint64_t rejected = command.statistics->rejected_calls;
    const uint64_t duration_us = command.statistics->duration_ns / 1000;
    if (calls + rejected == 0) continue;
    lines.push_back(
        absl::StrFormat("cmdstat_%s:calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d\n",
                        command.name, calls, duration_us,
                        static_cast<double>(duration_us) / static_cast<double>(std::max<uint64_t>(calls, 1)),
                        rejected, command.statistics->failed_calls.load()));
  }
  std::ranges::sort(lines);
  return absl::StrJoin(lines, "");
}

std::string KeyspaceLines(const KeyCounts& counts, uint64_t now_unix_ms) {
  std::string lines;
  for (int database = 0; database < kDatabases; ++database) {
    const KeyCounts::Count& count = counts.Of(database);
    if (count.keys <= 0) continue;
    const absl::int128 ttl_ms =
        count.expiring <= 0 ? 0 : count.expiry_sum_unix_ms / count.expiring - now_unix_ms;
    absl::StrAppend(&lines, "db", database, ":keys=", count.keys, ",expires=", count.expiring,
                    ",avg_ttl=", std::max<int64_t>(static_cast<int64_t>(ttl_ms), 0), "\n");
  }
  return lines;
}

}  // namespace

void ReplyInfo(const Hub& hub, const Request& request, const Context& context, Transaction* transaction,
               Reply* reply) {
  const auto names = [&](absl::string_view section) { return HasOption(request, 1, section); };
  const bool wants_all = names("all") || names("everything");
  const bool wants_default = request.size() == 1 || names("default");
  const auto wants = [&](absl::string_view section) {
    return wants_all || names(section) || (wants_default && section != "Commandstats");
  };
  std::string text;
  const auto add = [&](absl::string_view section, absl::FunctionRef<std::string()> lines) {
    if (wants(section))
      absl::StrAppend(&text, text.empty() ? "" : "\r\n", "# ", section, "\r\n",
                      absl::StrReplaceAll(lines(), {{"\n", "\r\n"}}));
  };
  const Statistics& statistics = hub.statistics;
  const NodeState state = hub.options.driver->state();
  const bool is_refused = context.is_refused;
  const bool can_count =
      !is_refused && CheckState(state, Need::kKeys).ok() && (context.rights & Command::kReads) != 0;
  // Each visit may read the disk while all other clients wait. The stored counts are about 100 ms old.
  constexpr size_t kExpiredVisitsMax = 500;
  const KeyCounts counts = can_count && (wants("Stats") || wants("Keyspace"))
                               ? transaction->CountKeys(kExpiredVisitsMax)
                               : KeyCounts();
  rusage usage = {};
  getrusage(RUSAGE_SELF, &usage);
  const auto seconds = [](timeval time) { return absl::ToDoubleSeconds(absl::DurationFromTimeval(time)); };

  add("Server", [&] { return ServerLines(hub); });
  add("Clients", [&] {
    return absl::StrCat("connected_clients:", statistics.connections.load(),
                        "\nmaxclients:", hub.options.ClientsMax(),
                        "\nblocked_clients:", statistics.blocked.load(), "\n");
  });
  add("Memory", [&] { return MemoryLines(*hub.options.driver, usage); });
  add("Persistence", [&] {
    return absl::StrCat("loading:", state == NodeState::kServing && !is_refused ? 0 : 1,
                        "\nrdb_bgsave_in_progress:0\naof_enabled:1\naof_rewrite_in_progress:0\n");
  });
  add("Stats", [&] { return StatisticsLines(hub, counts); });
  add("Replication", [&] { return ReplicationLines(hub, is_refused); });
  add("CPU", [&] {
    return absl::StrFormat("used_cpu_sys:%.6f\nused_cpu_user:%.6f\n", seconds(usage.ru_stime),
                           seconds(usage.ru_utime));
  });
  add("Commandstats", [&] { return CommandLines(hub); });
  add("Cluster", [] { return "cluster_enabled:0\n"; });
  add("Lamppost", [&] {
    return absl::StrCat("lamppost_version:", kVersion, "\nnode_id:", hub.options.node_id,
                        "\nnode_state:", NameOf(state), "\nmembers:", statistics.members.load(), "\n");
  });
  if (can_count) add("Keyspace", [&] { return KeyspaceLines(counts, transaction->now_unix_ms()); });
  reply->Verbatim(text);
}

}  // namespace lamppost::kv::redis
