// For tests: two connected replicators, A and B, and forged messages from B to A.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_REPLICATOR_FIXTURE_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_REPLICATOR_FIXTURE_H_

#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/store_audit.h"

namespace lamppost::kv::testing {

// Keeps the last answer and reply, and for each output its urgency and the state that it stored.
class Recorder : public Observer {
 public:
  using KeyEvents = std::vector<std::pair<std::string, KeyEvent::Kind>>;
  struct Commit {
    Urgency urgency;
    std::optional<State> state;
  };

  void OnCommitted(NodeIndex node, const Output& output, CrashPoint) override {
    outputs.push_back({output.urgency, StateIn(output.batch)});
    for (const OutgoingAnswer& answer : output.answers) last_answer = answer.answer;
    for (const Reply& reply : output.replies) last_reply = reply.result;
    for (const KeyChange& change : output.key_changes) {
      for (const KeyEvent& event : change.events) key_events.emplace_back(change.key, event.kind);
    }
  }
  void OnReceived(NodeIndex, const Packet&) override {}

  std::vector<Commit> outputs;
  KeyEvents key_events;
  SyncAnswer last_answer;
  absl::StatusOr<WriteResult> last_reply;

 private:
  static std::optional<State> StateIn(const WriteBatch& batch) {
    for (const WriteBatch::Operation& operation : batch.operations()) {
      if (operation.space == Space::kMeta && operation.key == kStateKey)
        return *DecodeState(*operation.value);
    }
    return std::nullopt;
  }
};

inline std::vector<NodeSpec> TwoNodes(Shape shape) {
  std::vector<NodeSpec> nodes = FullMesh({"A", "B"});
  for (NodeSpec& node : nodes) node.shape = shape;
  return nodes;
}

class ReplicatorTest : public ::testing::Test {
 protected:
  explicit ReplicatorTest(const Tuning& tuning = Tuning(), Shape shape = Shape::kCluster)
      : cluster_(TwoNodes(shape), tuning, &recorder_) {
    EXPECT_TRUE(cluster_.Start(0).ok());
    EXPECT_TRUE(cluster_.Start(1).ok());
    Settle();
  }

  // Makes B report this ReplicatorOptions::memory_bytes_max to A.
  void ReportMemoryOfB(uint64_t bytes) {
    cluster_.Advance(250);
    cluster_.RunUntilIdle(0);
    while (!cluster_.wire().empty()) {
      Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      if (packet.IsAnswer() && packet.to == 0) std::get<SyncAnswer>(packet.body).memory_bytes_max = bytes;
      cluster_.Receive(packet.to, {packet});
    }
  }

  void Settle() {
    for (int round = 0; round < 20; ++round) {
      while (!cluster_.wire().empty()) {
        const Packet packet = cluster_.wire().front();
        cluster_.wire().pop_front();
        cluster_.Receive(packet.to, {packet});
      }
      cluster_.Advance(250);
      for (NodeIndex node = 0; node < 2; ++node) cluster_.RunUntilIdle(node);
    }
  }

  // Returns a valid message from B to A with one write.
  SyncMessage ValidMessage() const {
    SyncMessage message;
    message.clock = {cluster_.replicator(0).state().max_write + 1000, cluster_.replicator(1).me()};
    message.cluster = "test";
    message.boot_id = cluster_.replicator(0).peers()[0].report().boot_id;
    message.receiver_incarnation = cluster_.replicator(0).me().incarnation;
    const uint64_t counter = message.clock.counter - 1;
    message.from = {{message.clock.origin, cluster_.replicator(0).version_vector().At(message.clock.origin)}};
    message.to = {{message.clock.origin, counter}};
    Version version;
    version.timestamp = {counter, message.clock.origin};
    version.value = Value{Value::Kind::kText, "forged"};
    message.entries = std::make_shared<std::vector<KeyedVersion>>(1, KeyedVersion{"x", version});
    return message;
  }

  static void Change(SyncMessage* message, const std::function<void(KeyedVersion*)>& change) {
    KeyedVersion entry = message->entries->front();
    change(&entry);
    message->entries = std::make_shared<std::vector<KeyedVersion>>(1, entry);
  }

  // Delivers the message to A and returns A's answer. Checks that a rejected message changes nothing.
  Refusal SendToA(const SyncMessage& message) {
    const VersionVector version_vector = cluster_.replicator(0).version_vector();
    cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), message}});
    const Refusal refusal = recorder_.last_answer.refusal;
    if (refusal != Refusal::kNone) {
      EXPECT_EQ(cluster_.replicator(0).version_vector(), version_vector);
      EXPECT_TRUE(Dump(cluster_.disk(0), Tombstones::kIncluded).empty());
    }
    return refusal;
  }

  Recorder recorder_;
  Cluster cluster_;
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_REPLICATOR_FIXTURE_H_
