// The checked command line of lamppost-kv.
#ifndef LAMPPOST_SERVICES_KV_SERVER_SETTINGS_H_
#define LAMPPOST_SERVICES_KV_SERVER_SETTINGS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "services/common/address.h"
#include "services/common/networks.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/server/server_flags.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

enum class FaultMode { kDisabled, kEnabled };

struct Settings : ServerSettings {
  std::string node_id;
  std::string cluster;
  std::vector<Address> peers;
  std::string data_directory;
  std::string backup_directory;  // For the status and the metrics. May be empty.
  Durability durability = Durability::kSync;
  ClockKind clock = ClockKind::kLogical;
  uint64_t value_bytes_max = 0;
  uint64_t disk_reserve_bytes = 0;
  uint64_t cache_bytes = 0;
  uint64_t memtable_bytes = 0;
  uint64_t queued_bytes_max = 0;   // Of writes that wait for a commit. Beyond it, writers have to slow down.
  uint64_t scrub_interval_ms = 0;  // 0: never.
  uint64_t tombstone_retention_ms = 0;
  FaultMode faults = FaultMode::kDisabled;
  std::optional<Address> redis;  // Of the Redis port; port 0 selects any free port.
  std::string redis_socket;      // The path of a Unix socket for the same clients. Empty: none.
  std::optional<Networks> redis_plain_text_networks;  // As in redis::Options.
  std::optional<Address> sentinel;                    // Of the Sentinel port. Only with `redis`.
  std::string sentinel_name;                          // These two are as in redis::SentinelOptions.
  std::optional<Address> sentinel_announced;
  int redis_threads = 1;
  uint64_t redis_command_timeout_ms = 0;
  EvictionOptions eviction;
  std::string redis_access_file;            // Without TLS: the users of that port. Empty: none.
  std::optional<FailoverOptions> failover;  // Set in a pair, and so whenever `redis` is.
  std::optional<Address> witness;           // Only with `failover`.
  bool is_witness = false;                  // Only without `failover` and `peers`.
};

std::variant<Settings, ExitNow> ParseCommandLine(int argc, const char* const* argv);

// Returns the options in which a client would notice a difference between two nodes, as in
// ShareSettingsRequest. Addresses, paths and amounts of memory belong to a host, so they are not among them.
std::map<std::string, std::string> OptionsThatClientsNotice(const Settings& settings);

// INVALID_ARGUMENT if the node belongs to a pair, and these entries of --peers name more than one other node.
// If one of two entries may be the node's own address, only their answers can tell, so they pass.
absl::Status CheckPeersFitShape(const std::vector<Address>& peers, const Settings& settings);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_SETTINGS_H_
