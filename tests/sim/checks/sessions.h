// I8: sessions and their floor records. Also checks the number of nodes that store a write.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_SESSIONS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_SESSIONS_H_

#include <map>
#include <string>

#include "services/kv/core/store/session_floors.h"
#include "tests/sim/check.h"

namespace lamppost::sim {

// I8: for each key, a read returns the highest write that the request's or the answer's session covers, or a
// later one. The answer's session covers the request's session. The answer to a write covers the write, so
// that the client finds it at every node.
class ReadsCoverTheirSession : public Check {
 public:
  ReadsCoverTheirSession(const Facts* facts, Findings* findings) : Check("I8", facts, findings) {}
  void OnRead(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnStarted(NodeIndex node) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  void CheckRead(NodeIndex node, const Request& request, const Reply& reply);
  // Whether the answer contains this write of the key, or a later one.
  bool Contains(NodeIndex node, const Reply& reply, const Write& write, const Write::Change& change) const;

  kv::SessionFloors floors_;  // Of all nodes. The check takes a session with everything that it implies.
};

// A node that covers a floor record also covers the writes that the record lists, because a session that
// covers the record omits them.
class FloorRecordsAreComplete : public Check {
 public:
  FloorRecordsAreComplete(const Facts* facts, Findings* findings) : Check("floors", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  std::map<Timestamp, kv::VersionVector> lists_;  // By the timestamp of the record.
};

// A write is on stable storage on at least as many nodes as its client requested and as the answer reports.
// Nodes that have lost their disk are not checked.
class ReplicasHoldTheWrite : public Check {
 public:
  ReplicasHoldTheWrite(const Facts* facts, Findings* findings) : Check("replicas", facts, findings) {}
  void OnReleased(NodeIndex node) override;

 private:
  bool Holds(NodeIndex node, const Facts::Answered& answered) const;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_SESSIONS_H_
