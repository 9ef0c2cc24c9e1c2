// The interfaces between a driver and the links to its peers.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_OUTBOX_H_
#define LAMPPOST_SERVICES_KV_DRIVER_OUTBOX_H_

#include <cstdint>

#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/replication/messages.h"

namespace lamppost::kv {

struct WitnessCall;

// Sends the replicator's messages. Called on the driver's thread. Must not block.
class Outbox {
 public:
  virtual ~Outbox() = default;
  virtual void Send(PeerIndex peer, SyncMessage message) = 0;
  virtual void SendAnswer(const OutgoingAnswer& outgoing) = 0;
  // Only if the driver has a Failover.
  virtual void SendHeartbeat(PeerIndex /*peer*/, Heartbeat /*heartbeat*/) {}
  // Only if that Failover has a witness. The answer returns through Driver::PostToFailover.
  virtual void CallWitness(const WitnessCall& /*call*/) {}
  // Called about every tick_ms for periodic work such as reconnecting; sooner if NextTimeoutMs asks for it,
  // and later while IsQuiet allows it.
  virtual void Poll(uint64_t now_ms) = 0;
  // The longest time until the next Poll.
  virtual uint64_t NextTimeoutMs() const { return UINT64_MAX; }
  // Whether nothing but heartbeats is due within the next `ms` milliseconds, unless an input arrives. Called
  // at the end of a group, after its Poll.
  virtual bool IsQuiet(uint64_t /*ms*/) const { return false; }
};

// A filter between the links and the replicator, for injected faults. Called on the driver's thread.
class Ingress {
 public:
  virtual ~Ingress() = default;
  // Whether the replicator receives the message; otherwise it is lost.
  virtual bool Admits(const SyncMessage& message) = 0;
  virtual bool Admits(const SyncAnswer& answer) = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_OUTBOX_H_
