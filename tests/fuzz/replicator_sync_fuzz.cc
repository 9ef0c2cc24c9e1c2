// A replicator with hostile or broken peers.
//
// An input is a list of steps (replicator_steps.h): messages, answers, writes, link changes and time. A
// rejected message must change nothing, and the clock must follow its rules. In the end, the records in the
// store must be consistent, and a restart must succeed.
#include <string>
#include <utility>

#include "services/kv/core/replication/messages.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/limits.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/replicator_driver.h"
#include "tests/fuzz/replicator_steps.h"
#include "tests/fuzz/sync_input.h"

namespace lamppost::fuzz {
namespace {

constexpr int kStepsMax = 40;

// The state before a step.
struct Before {
  explicit Before(const ReplicatorDriver& driver)
      : state(driver.replicator()->state()), clock(driver.counter()) {}

  const kv::State state;
  const uint64_t clock;
};

void CheckGrown(const Before& before, const ReplicatorDriver& driver) {
  const kv::ReplicatorView& replicator = *driver.replicator();
  const kv::State& state = replicator.state();
  FUZZ_CHECK(before.state.version_vector.IsCoveredBy(state.version_vector), "the version vector decreased");
  FUZZ_CHECK(before.state.incarnation <= state.incarnation, "the incarnation decreased");
  FUZZ_CHECK(before.state.clock_limit <= state.clock_limit, "the clock reservation decreased");
  FUZZ_CHECK(before.state.max_write <= state.max_write, "max_write decreased");
  const uint64_t clock = driver.counter();
  FUZZ_CHECK(before.clock <= clock && clock <= state.clock_limit,
             "the clock decreased or exceeded its reservation");
  FUZZ_CHECK(state.version_vector.Max() <= clock, "the version vector is ahead of the clock");
  FUZZ_CHECK(state.max_write <= clock, "max_write is ahead of the clock");
  for (const auto& [origin, counter] : state.version_vector) {
    FUZZ_CHECK(kv::CheckNodeId(origin.node_id).ok(), "the version vector has an invalid node id");
  }
  for (const kv::Peer& peer : replicator.peers()) {
    FUZZ_CHECK(peer.node_id().empty() || kv::CheckNodeId(peer.node_id()).ok(),
               "a peer has an invalid node id");
  }
}

void CheckUnchanged(const Before& before, const kv::ReplicatorView& replicator, const kv::Output& output) {
  const kv::State& state = replicator.state();
  FUZZ_CHECK(before.state.version_vector == state.version_vector,
             "a rejected message changed the version vector");
  FUZZ_CHECK(before.state.hash == state.hash, "a rejected message changed the content hash");
  FUZZ_CHECK(before.state.incarnation == state.incarnation, "a rejected message changed the incarnation");
  for (const kv::WriteBatch::Operation& operation : output.batch.operations()) {
    FUZZ_CHECK(operation.space == kv::Space::kMeta, "a rejected message wrote data");
  }
}

// Checks that the clock has advanced by at most one for each event. Events are messages, answers, and the
// node's own writes, such as ledger entries.
void CheckTicks(const Before& before, const ReplicatorDriver& driver, const kv::Output& output) {
  uint64_t events = output.messages.size() + output.answers.size() + 1;
  for (const kv::WriteBatch::Operation& operation : output.batch.operations()) {
    events += operation.space == kv::Space::kData && kv::IsSystemKey(operation.key) ? 1 : 0;
  }
  FUZZ_CHECK(driver.counter() <= before.clock + events, "the clock advanced without an event");
}

void Receive(ReplicatorDriver* driver, kv::LinkId link, absl::string_view bytes) {
  const auto message = MessageFrom(bytes);
  if (!message.ok() || !driver->Observe(message->clock.counter)) return;
  driver->Advance(0);  // Does all due work, so that it is not attributed to the message.
  const Before before(*driver);
  const kv::Output output = driver->Group([&](kv::RawNode* node) { node->Receive(link, *message); });
  FUZZ_CHECK(driver->status().ok(), "a batch cannot be committed");
  FUZZ_CHECK(output.answers.size() == 1, "a message did not get exactly one answer");
  if (output.answers[0].answer.refusal != kv::Refusal::kNone) {
    CheckUnchanged(before, *driver->replicator(), output);
  }
  CheckTicks(before, *driver, output);
}

void ReceiveAnswer(ReplicatorDriver* driver, kv::PeerIndex peer, absl::string_view bytes) {
  const auto answer = AnswerFrom(bytes);
  if (!answer.ok() || !driver->Observe(answer->clock.counter)) return;
  driver->Advance(0);
  const Before before(*driver);
  const kv::Output output =
      driver->Group([&](kv::RawNode* node) { node->exchange()->ReceiveAnswer(peer, *answer); });
  FUZZ_CHECK(before.state.hash == driver->replicator()->state().hash, "an answer changed the content hash");
  CheckTicks(before, *driver, output);
}

void Write(ReplicatorDriver* driver, absl::string_view key) {
  kv::Proposal proposal;
  proposal.operations.push_back({std::string(key), kv::action::Put{{kv::Value::Kind::kText, "v"}}});
  if (kv::CheckProposal(proposal, kv::Limits()).ok()) {
    driver->Group([&](kv::RawNode* node) { node->Propose({proposal}); });
  }
}

void TakeStep(ReplicatorDriver* driver, Input* input) {
  const uint8_t byte = input->Byte();
  const uint8_t which = byte / kStepKinds % 4;
  const kv::PeerIndex peer = which % 2;
  switch (static_cast<Step>(byte % kStepKinds)) {
    case Step::kMessage:
      return Receive(driver, which, input->Frame());
    case Step::kAnswer:
      return ReceiveAnswer(driver, peer, input->Frame());
    case Step::kTime:
      return driver->Advance(input->Number16());
    case Step::kWrite:
      return Write(driver, input->Frame());
    case Step::kLinkUp:
      driver->Group([=](kv::RawNode* node) { node->exchange()->LinkUp(peer); });
      return;
    case Step::kLinkDown:
      driver->Group([=](kv::RawNode* node) { node->exchange()->LinkDown(peer, "cut"); });
      return;
    case Step::kInboundDown:
      driver->Group([=](kv::RawNode* node) { node->exchange()->InboundDown(which); });
      return;
  }
}

// Checks that a restart on this store restores the same state.
void CheckRestart(const ReplicatorDriver& driver) {
  const auto again = kv::Replicator::Open(ReplicatorDriver::WithPeers(), driver.store());
  FUZZ_CHECK(again.ok(), "the store cannot be reopened");
  const kv::State& state = driver.replicator()->state();
  FUZZ_CHECK((*again)->view().version_vector() == state.version_vector &&
                 (*again)->view().state().hash == state.hash,
             "reopening the store changed the state");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(replicator_sync) {
  using namespace lamppost::fuzz;
  Input input(BytesOf(data, size));
  ReplicatorDriver driver(ReplicatorDriver::WithPeers());
  for (int i = 0; i < kStepsMax && !input.empty(); ++i) {
    const Before before(driver);
    TakeStep(&driver, &input);
    FUZZ_CHECK(driver.status().ok(), "a batch cannot be committed");
    CheckGrown(before, driver);
  }
  FUZZ_CHECK(lamppost::kv::testing::Audit(*driver.store()).empty(),
             "the records in the store are inconsistent");
  CheckRestart(driver);
}
