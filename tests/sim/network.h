// The simulated network between the nodes.
//
// Each node opens a link to each of its peers, like PeerLink in the server. Messages travel in one direction,
// and answers in the other. The plan's Carriage selects the type of the links. A stream keeps the order, and
// breaks if it loses a message. Datagrams may be lost, duplicated, reordered or very late. During a cut, a
// stream holds its messages until the cut ends or the link is given up, like TCP. Datagrams are lost.
//
// A pair also has *plain* streams for heartbeats and for the calls that a replica forwards, and datagrams to
// and from its witness. These carry actions instead of packets.
//
// The server's LinkFaults decides the faults of the links, with one instance for each sending node.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_SIM_NETWORK_H_
#define LAMPPOST_TESTS_SIM_NETWORK_H_

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <utility>
#include <variant>
#include <vector>

#include "services/kv/core/replication/link_faults.h"
#include "tests/sim/observer.h"
#include "tests/sim/plan.h"
#include "tests/sim/random.h"
#include "tests/sim/scheduler.h"
#include "tests/sim/tally.h"
#include "tests/sim/wire.h"

namespace lamppost::sim {

// A node, as the network sees it.
class Endpoint {
 public:
  virtual ~Endpoint() = default;
  // Whether the node has a process.
  virtual bool Listens() const = 0;
  // Whether the process accepts new links.
  virtual bool Accepts() const = 0;
  // The results of Network::Connect.
  virtual void OnConnected(NodeIndex to, kv::LinkId link) = 0;
  virtual void OnNotConnected(NodeIndex to) = 0;
  // A link has ended that this node (OnLinkDown) or another node (OnInboundDown) had opened.
  virtual void OnLinkDown(NodeIndex to, kv::LinkId link) = 0;
  virtual void OnInboundDown(kv::LinkId link) = 0;
  virtual void OnPacket(Packet packet) = 0;
  // On a narrow link: a frame of a large message has arrived, or the receipt for it.
  virtual void OnFrame(uint64_t /*frame*/) {}
  virtual void OnReceipt(NodeIndex /*from*/, uint64_t /*frame*/) {}
};

// When the other nodes notice that a process has ended.
enum class Notice {
  kNow,          // Immediately.
  kSoon,         // When its operating system has closed the connections.
  kByKeepalive,  // When their keepalive expires.
};

class Network {
 public:
  using Action = std::function<void()>;
  enum class Way { kForth, kBack };  // Seen from the node that has opened the link.

  static constexpr NodeIndex kWitness = 2;  // The host of a pair's witness.
  // How long the server keeps a silent link: the keepalive time plus the timeout.
  static constexpr uint64_t kKeepaliveMs = 8000;

  // All arguments must outlive this object.
  Network(const Plan& plan, Random random, Scheduler* scheduler, Tally* tally, Observer* observer);

  // Sets all nodes, by index. Call it before anything is sent.
  void Attach(std::vector<Endpoint*> nodes) { nodes_ = std::move(nodes); }

  // Opens a link. OnConnected or OnNotConnected follows later.
  void Connect(NodeIndex from, NodeIndex to);
  // Sends a message to the other end of its link, or an answer back. It is lost if the link is gone.
  void Send(Packet packet);
  // Opens a plain stream at once. Returns 0 if the other node is out of reach. on_broken runs after Break.
  kv::LinkId Open(NodeIndex from, NodeIndex to, Action on_broken);
  // Runs the action when a message on this stream arrives. It is lost if the link is gone by then.
  void Post(kv::LinkId link, Way way, Action arrive);
  // Ends a plain stream without a notice.
  void Close(kv::LinkId link) { links_.erase(link); }
  // Sends a datagram, which outlives its sender. A cut loses some, and holds the others beyond its end.
  void Throw(NodeIndex from, NodeIndex to, uint64_t extra_us, Action arrive);
  // Ends a link and notifies both ends.
  void Break(kv::LinkId link);
  // Ends the links of a node whose process is gone.
  void Gone(NodeIndex node, Notice notice);

  // Begins and ends a cut: messages in this direction do not arrive. The other faults of the link stay, so
  // after the cut it is as slow or lossy as before.
  void Cut(NodeIndex from, NodeIndex to);
  void Mend(NodeIndex from, NodeIndex to);
  // The same for both ways of the links that `from` opens, as with a closed port of `to`.
  void Block(NodeIndex from, NodeIndex to);
  void Unblock(NodeIndex from, NodeIndex to);
  // Delays each message by half to one and a half times `extra_ms`; 0 ends the fault.
  void Slow(NodeIndex from, NodeIndex to, uint64_t extra_ms);
  // Loses, duplicates and reorders messages with these probabilities; {} ends the fault. The other fields of
  // `chances` are ignored. A stream only loses messages, which breaks it.
  void Spoil(NodeIndex from, NodeIndex to, const kv::LinkFault& chances);
  // Decides whether the fault of this rate affects a message, and counts the effect. One of the first
  // messages is always affected, so that no planned fault is missing in a run.
  bool Strikes(Rate rate);
  // Ends all faults.
  void Heal();
  // While it is on, Plan::late_witness_percent has no effect.
  void CalmWitness(bool is_on) { is_witness_calm_ = is_on; }
  // Delivers the copies that Rate::kLate has held back.
  void ReleaseLate();

 private:
  using Path = std::pair<NodeIndex, NodeIndex>;
  struct Waiting {
    kv::LinkId link;
    Way way;
    std::variant<Packet, Action> message;
    uint64_t since_us;
  };
  struct Link {
    NodeIndex from = 0;
    NodeIndex to = 0;
    uint64_t arrived_us[2] = {0, 0};  // The latest arrival in each direction.
    std::vector<Waiting> waiting;     // Held by a cut.
    Action on_broken = nullptr;       // Set for a plain stream.

    Path PathOf(Way way) const { return way == Way::kForth ? Path(from, to) : Path(to, from); }
  };

  // Returns a default LinkFault if there is no fault.
  kv::LinkFault FaultOf(NodeIndex from, NodeIndex to);
  void SetFault(NodeIndex from, NodeIndex to, const kv::LinkFault& fault);
  bool IsCut(NodeIndex from, NodeIndex to) { return FaultOf(from, to).cut; }
  bool IsCut(const Link& link, Way way);
  bool MayConnect(NodeIndex from, NodeIndex to);
  void Report(const Packet& packet, Mishap::Kind kind, Mishap::Cause cause, uint64_t delay_us = 0);
  void Lose(const Packet& packet, Mishap::Cause cause) { Report(packet, Mishap::Kind::kLost, cause); }
  // Loses a datagram, or breaks a stream.
  void Drop(const Packet& packet, Mishap::Cause cause);
  // Applies the link's faults to a packet and transmits it. The link must exist.
  void Carry(Packet packet);
  void ReleaseWaiting();
  void Resend(Waiting waiting);
  void Occupy(const Packet& packet);
  void Transmit(Packet packet, uint64_t extra_us);
  void Arrive(Packet packet);
  // Encodes and decodes the packet, with a flipped bit for Rate::kFlip. Returns false if it is unreadable.
  bool Recode(Packet* packet, Rate rate);
  void WatchCut(kv::LinkId link);

  const Plan& plan_;
  Random random_;
  Scheduler* const scheduler_;
  Tally* const tally_;
  Observer* const observer_;
  std::vector<Endpoint*> nodes_;
  std::map<kv::LinkId, Link> links_;
  kv::LinkId next_link_ = 1;
  std::vector<kv::LinkFaults> faults_;  // By sender.
  std::set<Path> blocked_;
  std::multimap<Path, Action> held_datagrams_;
  std::vector<Packet> late_;
  std::array<uint64_t, kRates> candidates_ = {};  // For each rate: the messages before its first effect.
  bool healed_ = false;
  bool is_witness_calm_ = false;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_NETWORK_H_
