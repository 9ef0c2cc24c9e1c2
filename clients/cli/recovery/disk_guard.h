// Keeps a backup from taking the free space that a node on the same disk needs.
//
// The guard asks the nodes of --node, their peers and their witness which disks they have, and how much room
// they need (services/kv/snapshot/backup_room.h). It repeats that regularly, because a store grows. Until
// each node of --node has answered, it assumes that the disk has a large store.
//
// Not thread-safe.
#ifndef LAMPPOST_CLIENTS_CLI_RECOVERY_DISK_GUARD_H_
#define LAMPPOST_CLIENTS_CLI_RECOVERY_DISK_GUARD_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "clients/cli/cluster/verdict.h"
#include "clients/cli/context/context.h"
#include "services/common/address.h"

namespace lamppost::cli {

// Returns the answers in the order of the addresses. Makes one short attempt at each node.
std::vector<StatusResult> AskBriefly(Context* context, const std::vector<Address>& nodes);

class DiskGuard {
 public:
  // fd: of a file or folder on the disk. A pipe or a device always has room. Both arguments must outlive the
  // guard.
  DiskGuard(Context* context, int fd) : context_(context), fd_(fd) {}

  // FAILED_PRECONDITION (FILE_NOT_WRITTEN) if this many further bytes would leave a node too little room. May
  // wait for the nodes for a few seconds.
  absl::Status CheckRoomFor(uint64_t bytes);

 private:
  void Survey();
  // Returns the addresses of the peers and witnesses that the nodes name.
  std::vector<Address> Ask(const std::vector<Address>& nodes);

  Context* const context_;
  const int fd_;
  absl::Time next_survey_ = absl::InfinitePast();
  std::set<std::string> answered_;                // host:port.
  std::map<std::string, uint64_t> needed_bytes_;  // Of the nodes on this disk, by their id.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RECOVERY_DISK_GUARD_H_
