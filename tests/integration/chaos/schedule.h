// The schedule of a chaos run: which fault strikes which nodes, and when. The same seed gives the same
// schedule.
//
// Three lanes run in parallel, so that several things fail at once: one cuts the network, one ends or pauses
// processes, and one injects the faults that last long. To add a kind, give it a name here and a place in a
// lane.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_SCHEDULE_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_SCHEDULE_H_

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

namespace lamppost::chaos {

enum class StrikeKind {
  kKill,           // kill -9, then a restart.
  kStop,           // An orderly shutdown, then a restart.
  kPause,          // A short SIGSTOP.
  kKillAll,        // kill -9 of all nodes at once.
  kLongPause,      // SIGSTOP for longer than keepalive and heartbeat together.
  kWipe,           // kill -9, then a restart with an empty disk.
  kDiskFull,       // The node's small disk is full.
  kIsolate,        // One node is cut off from all others, in both directions.
  kOneWay,         // Whatever one node sends to one other node is lost.
  kHalves,         // Two groups of nodes cannot reach each other.
  kSlowLink,       // The link between two nodes is slow, in both directions.
  kLostResponses,  // Requests reach a node, but its responses to clients are lost.
};

// How a cut treats packets: kSilent drops them, kLoud answers with a reset. For kDiskFull see
// Arena::FillSmallDisk.
enum class Manner { kSilent, kLoud };

// For example "kill -9" or "one-way cut".
const char* ToString(StrikeKind kind);
const std::set<StrikeKind>& AllStrikeKinds();

struct Strike {
  StrikeKind kind;
  int64_t start_ms;
  int64_t end_ms;
  // The indexes of the affected nodes. For kOneWay: the sender and the receiver. For kSlowLink: both ends.
  // For kHalves: one of the groups. For kKillAll: all nodes.
  std::vector<int> nodes;
  Manner manner = Manner::kSilent;
};

// For the log, for example "2.3 s to 4.1 s: one-way cut, A, B, loud". Node 0 is A.
std::string ToString(const Strike& strike);

struct ScheduleOptions {
  uint64_t seed = 0;
  int nodes = 3;               // 3 to 26, or 2 if all strikes on processes are of one lane.
  int64_t length_ms = 0;       // At least kLengthMinMs.
  std::set<StrikeKind> kinds;  // At least one.
  int small_disk_node = 0;     // The node that kDiskFull strikes.
  // No strike on a single process chooses this node. It does not apply to kKillAll and kDiskFull.
  std::optional<int> spared_node = {};
};

// A schedule of this length has every kind at least once.
inline constexpr int64_t kLengthMinMs = 20'000;

// Returns the strikes ordered by start_ms. Each ends within length_ms. At most one strike at a time affects
// the process of a node, except that kKillAll may overlap with others.
std::vector<Strike> MakeSchedule(const ScheduleOptions& options);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_SCHEDULE_H_
