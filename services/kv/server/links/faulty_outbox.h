// Injects faults into replication messages and calls to the witness: drops, delays and duplicates outgoing
// messages, and drops incoming messages while the node is paused. Only exists with --enable-faults.
//
// Driver thread only.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_FAULTY_OUTBOX_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_FAULTY_OUTBOX_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/link_faults.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/outbox.h"

namespace lamppost::kv {

class FaultyOutbox : public Outbox, public Ingress {
 public:
  // The maximum number of held messages. Further messages that should be held are dropped. The replicator's
  // windows also limit the messages with data.
  static constexpr size_t kHeldMax = 20000;
  // The destination that stands for the witness, unless a peer has this id.
  static constexpr char kWitness[] = "witness";

  using MarkFn = std::function<void(TracePoint)>;

  // replicator and `next` must outlive this object. `next`: receives the messages that are sent. mark: called
  // for each affected message of a traced node.
  FaultyOutbox(uint64_t seed, const ReplicatorView* replicator, Outbox* next, MarkFn mark)
      : faults_(seed), replicator_(replicator), next_(next), mark_(std::move(mark)) {}

  // The number of affected messages since the fault was set.
  struct Counts {
    uint64_t dropped = 0;
    uint64_t delayed = 0;
    uint64_t duplicated = 0;
  };
  struct Listed {
    std::string to;
    LinkFault fault;
    Counts counts;
  };

  // Replaces the fault on the link to this node.
  void Set(const std::string& to, const LinkFault& fault);
  // Disconnects the node from all others in both directions until then; 0: until ClearAll.
  void Pause(uint64_t until_ms);
  // Removes the fault and sends its held messages at once. Returns the number of removed faults.
  size_t Clear(const std::string& to);
  size_t ClearAll();

  // Returns the active faults by destination.
  std::vector<Listed> List();
  // The number of affected links. A pause counts as one.
  uint32_t count() { return static_cast<uint32_t>(List().size() + (IsPaused() ? 1 : 0)); }
  bool IsPaused() const;
  uint64_t paused_until_ms() const { return paused_until_ms_; }
  const Counts& pause_counts() const { return pause_counts_; }

  void Send(PeerIndex peer, SyncMessage message) override;
  void SendAnswer(const OutgoingAnswer& outgoing) override;
  void SendHeartbeat(PeerIndex peer, Heartbeat heartbeat) override;
  void CallWitness(const WitnessCall& call) override;
  void Poll(uint64_t now_ms) override;
  uint64_t NextTimeoutMs() const override;
  bool IsQuiet(uint64_t ms) const override {
    return held_.empty() && faulty_links_.empty() && !IsPaused() && next_->IsQuiet(ms);
  }

  bool Admits(const SyncMessage& message) override;
  bool Admits(const SyncAnswer&) override { return AdmitsAny(); }
  bool Admits(const Heartbeat&) { return AdmitsAny(); }

 private:
  struct HeldMessage {
    PeerIndex peer;
    uint64_t linked_ms;  // OutgoingLink::up_since_ms. The message must not be sent on a later link.
    SyncMessage message;
  };
  using Held = std::variant<HeldMessage, OutgoingAnswer, OutgoingHeartbeat, WitnessCall>;

  // Decides whether to drop, delay or duplicate the message. Counts and traces the decision.
  template <typename Message>
  Fate FateOf(const std::string& to, const Message& message);
  void Mark(TraceKind kind, const std::string& to, const SyncMessage& message, uint64_t delay_ms);
  // The other messages are no events, so they are not traced.
  template <typename Message>
  void Mark(TraceKind, const std::string&, const Message&, uint64_t) {}
  // Returns false, and counts a lost message, while the node is paused.
  bool AdmitsAny();
  void Hold(const std::string& to, uint64_t delay_ms, Held held);
  void Deliver(Held held);
  void Forward(const std::string& to, Held held);
  void ForwardDue(uint64_t now_ms);
  // Forwards the held messages of links without a fault.
  void ForwardEnded(uint64_t now_ms);

  LinkFaults faults_;
  const ReplicatorView* const replicator_;
  Outbox* const next_;
  const MarkFn mark_;
  std::map<std::string, Counts> counts_;
  std::multimap<uint64_t, std::pair<std::string, Held>> held_;  // By due time, with the destination.
  std::set<std::string> faulty_links_;                          // Links with a fault at the latest Poll.
  bool paused_ = false;
  uint64_t paused_until_ms_ = 0;  // 0: until ClearAll.
  Counts pause_counts_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_FAULTY_OUTBOX_H_
