// Records a run as events of a space-time diagram (clients/diagram), each with its node's Lamport counter.
//
// Writes are recorded once they are durable, and messages when they are sent. A node with a new disk may use
// lower counters again, so it continues as a separate node, "A, disk 2".
#ifndef LAMPPOST_TESTS_SIM_DIAGRAM_H_
#define LAMPPOST_TESTS_SIM_DIAGRAM_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "clients/diagram/event.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/core/store/conflict.h"
#include "tests/sim/plan.h"
#include "tests/sim/timed_observer.h"

namespace lamppost::sim {

// Not thread-safe.
class DiagramRecorder : public TimedObserver {
 public:
  // A run may have millions of events. The recording stops after this number.
  static constexpr size_t kEventsMax = 500'000;

  // The recorded part of the run, in virtual time.
  struct TimeRange {
    uint64_t from_us = 0;
    uint64_t until_us = UINT64_MAX;  // Exclusive.
  };

  DiagramRecorder(const Plan& plan, TimeRange time_range);

  // Removes and returns all events. Those of each node are in order.
  std::vector<diagram::Event> Take();
  // The time at which kEventsMax stopped the recording, if it did.
  std::optional<uint64_t> full_since_us() const { return full_since_us_; }

  void OnStarted(NodeIndex node) override;
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override;
  void OnSent(const Packet& packet) override;
  void OnMishap(const Packet& packet, const Mishap& mishap) override;
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnProposed(NodeIndex node, const kv::Proposal& proposal, const kv::VersionVector&) override;
  void OnAttempted(NodeIndex node, const kv::Output&, uint64_t) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  using SendId = std::pair<NodeIndex, uint64_t>;                      // The sending node and Packet::number.
  using Written = std::map<uint64_t, std::vector<kv::KeyedVersion>>;  // By counter.

  // The order of entries with the same counter.
  enum class Rank { kEvent, kMark, kProcess };
  struct Entry {
    uint64_t order;  // The entry's counter, or that of the previous event.
    Rank rank;
    diagram::Event event;  // Take() adds the nodes of its message.
    SendId send = {};      // Identifies its message.
  };
  // One lane of the diagram: a node with one of its disks.
  struct Lane {
    std::string name;
    std::vector<Entry> entries;
    uint64_t highest = 0;
    std::set<uint64_t> written;  // Counters of its writes, including those outside the time range.
  };
  struct Sent {
    size_t from;  // The sender's lane.
    size_t to;    // The lane of the first arrival, or of the receiver when the message was sent.
    bool has_arrived;
  };
  struct Arrived {
    uint64_t counter;
    kv::Entries entries;
  };
  struct Machine {
    size_t lane = 0;
    size_t disks = 1;
    std::vector<Arrived> arrived;  // Since the last group.
    std::vector<Arrived> taken;    // Being processed by the present group.
    std::map<kv::ProposalId, kv::Proposal> proposed;
  };

  static SendId SendOf(const Packet& packet) { return {packet.from, packet.number}; }

  Lane& LaneOf(NodeIndex node) { return lanes_[machines_[node].lane]; }
  bool IsInTimeRange() const {
    return time_range_.from_us <= now_us() && now_us() < time_range_.until_us && !full_since_us_;
  }
  void Add(Lane* lane, uint64_t order, Rank rank, diagram::Event event, SendId send = {});
  void AddOfProcess(NodeIndex node, diagram::Event::Kind kind, std::string detail);
  Written WrittenBy(NodeIndex node, const kv::Output& output);
  void AddWrites(NodeIndex node, const Written& written);
  void AddConflict(NodeIndex node, uint64_t counter, const kv::Conflict& conflict);
  std::optional<uint64_t> ArrivalOf(NodeIndex node, const kv::Conflict& conflict) const;
  static void SortLane(Lane* lane);
  void Renumber();

  const TimeRange time_range_;
  std::vector<Machine> machines_;
  std::vector<Lane> lanes_;
  std::map<SendId, Sent> sends_;
  size_t events_ = 0;
  std::optional<uint64_t> full_since_us_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_DIAGRAM_H_
