// Records the events of a node for traces, without any effect on its clock or its data.
//
// Each event has its Lamport counter. Writes and their messages also have a vector clock, which shows for any
// two such events whether one happened-before the other. The vector clock travels with these messages between
// traced nodes, and counts only the events that occur while tracing is on. Tracing costs nothing while it is
// off.
//
// C. Fidge, "Timestamps in message-passing systems that preserve the partial ordering", 1988; F. Mattern,
// "Virtual time and global states of distributed systems", 1989.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_TRACER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_TRACER_H_

#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "services/kv/core/replication/messages.h"

namespace lamppost::kv {

enum class TraceKind {
  kSend,  // The sending of a message with entries.
  kReceive,
  kWrite,
  kProgress,  // See DataSet::AdvanceIdleVersionVector.
  kRequest,   // These two are added by the code that serves the clients.
  kResponse,
  kFollow,  // Not an event: a message without entries has raised the clock.
  // The remaining kinds are marks, which add information to the previous event.
  kConflict,
  kDrop,  // These three are added by the code that carries the messages.
  kDelay,
  kDuplicate,
};

// The contents of a message.
enum class Carries { kNothing, kGreeting, kHeartbeat, kPush, kCatchUp, kFull, kRepair, kAnswer };
Carries CarriesOf(const SyncMessage& message);
inline Carries CarriesOf(const SyncAnswer&) {
  return Carries::kAnswer;
}

struct TracePoint {
  static constexpr size_t kKeysMax = 8;

  TraceKind kind = TraceKind::kSend;
  uint64_t counter = 0;           // The Lamport counter of the event, or of the marked event.
  uint64_t previous_counter = 0;  // The node's counter before the event. 0 for a mark.
  std::string peer = {};          // The other node, or empty if unknown.
  uint64_t sent_counter = 0;      // For kReceive, kRequest and kFollow: the sender's counter.
  Carries carries = Carries::kNothing;
  Refusal refusal = Refusal::kNone;    // The refusal of a received message, or the one in an answer.
  std::vector<std::string> keys = {};  // Client keys only, at most kKeysMax.
  uint64_t entries = 0;
  std::string detail = {};  // A description for humans, in UTF-8.
  uint64_t delay_ms = 0;
  Trace vector = {};  // Only for kSend, kReceive, kWrite and their marks; otherwise null.
};

// Adds these written or sent versions to the point's `keys`, `entries` and `detail`.
void Describe(const std::vector<KeyedVersion>& entries, TracePoint* point);
// Describes the sending of a message, without the peer and the vector.
TracePoint PointOf(const SyncMessage& message);
TracePoint PointOf(const SyncAnswer& answer);

class Tracer {
 public:
  // The maximum number of points in one group. Further points are only counted.
  static constexpr size_t kPointsMax = 20000;

  explicit Tracer(ProcessId self) : self_(std::move(self)) {}

  void Start();
  void Stop();
  bool IsOn() const { return vector_ != nullptr; }

  // REQUIRES for all that record or mark an event: IsOn().
  //
  // Records an event. Returns the new vector clock, which a sent message should carry.
  Trace Happened(TracePoint point);
  // Records the arrival of a message. The point replaces the kFollow point of the same message, and takes
  // over its previous_counter. `sender_vector`: the vector clock in the message, or null if the sender is not
  // traced.
  void Received(TracePoint point, const Trace& sender_vector);
  // Records a write. Consecutive writes with the same counter are one event.
  void Wrote(uint64_t counter, uint64_t previous_counter, const std::vector<KeyedVersion>& entries);
  // Records a point that the vector clock does not count.
  void Add(TracePoint point);
  // Adds information to the previous event.
  void Mark(TracePoint point);
  void MarkConflict(const std::string& key, const Version& winner, const Version& loser);

  struct Points {
    std::vector<TracePoint> points;
    uint64_t left_out = 0;
  };
  // Returns the points since the last call.
  Points Take() { return std::exchange(taken_, {}); }

 private:
  const ProcessId self_;
  Trace vector_;         // Null: off.
  uint64_t events_ = 0;  // The number of this process's events. Not reset when tracing is switched on again.
  uint64_t latest_ = 0;  // The counter of the latest event.
  Points taken_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_TRACER_H_
