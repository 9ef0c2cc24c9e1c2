#include "tests/fuzz/replicator_driver.h"

#include <algorithm>
#include <utility>

#include "services/kv/core/replication/messages.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/sync_input.h"

namespace lamppost::fuzz {

kv::ReplicatorOptions ReplicatorDriver::Alone() {
  kv::ReplicatorOptions options;
  options.node_id = "B";
  options.cluster = "c";
  options.boot_id = 2;
  options.incarnation_seed = 7;
  options.requests_max = 4;
  options.chunk_bytes = 64;
  options.window_bytes = 512;
  options.live_gather_bytes = 128;
  return options;
}

kv::ReplicatorOptions ReplicatorDriver::WithPeers() {
  kv::ReplicatorOptions options = Alone();
  options.peer_addresses = {"a", "c"};
  return options;
}

ReplicatorDriver::ReplicatorDriver(const kv::ReplicatorOptions& options)
    : ReplicatorDriver(options, std::make_unique<kv::MemoryStorage>()) {
  FUZZ_CHECK(status_.ok(), "an empty store cannot be opened");
  store_is_sound_ = true;
}

ReplicatorDriver::ReplicatorDriver(const kv::ReplicatorOptions& options,
                                   std::unique_ptr<kv::MemoryStorage> storage)
    : storage_(std::move(storage)) {
  absl::StatusOr<std::unique_ptr<kv::RawNode>> node = kv::RawNode::Open(options, storage_.get());
  status_ = node.status();
  if (!node.ok()) return;
  node_ = *std::move(node);
  node_->Start({.now_us = [this] { return now_ms_ * 1000; }});
  Advance(0);  // The first group makes counters available.
  Advance(0);
}

void ReplicatorDriver::Advance(uint64_t duration_ms) {
  now_ms_ += duration_ms;
  Group([](kv::RawNode*) {});
}

kv::Output ReplicatorDriver::Group(absl::FunctionRef<void(kv::RawNode*)> inputs) {
  if (!node_) return {};
  node_->Begin(now_ms_ * 1000);
  inputs(node_.get());
  node_->RunWaitingWrites();
  kv::Output output = *node_->Stage();
  status_ = node_->CommitAndFsync();
  if (!status_.ok()) {
    node_.reset();
    return {};
  }
  if (store_is_sound_) Check(output);
  for (const auto& read : output.reads) read();
  return output;
}

bool ReplicatorDriver::Observe(uint64_t counter) {
  LamportClock* const clock = node_->clock();
  const uint64_t before = clock->now();
  if (!clock->Follow(counter)) {
    FUZZ_CHECK(clock->now() == before, "a rejected counter changed the clock");
    return false;
  }
  FUZZ_CHECK(clock->now() >= counter, "the clock is behind an accepted counter");
  return true;
}

// Checks that peers can read all messages, and that none is ahead of the clock.
void ReplicatorDriver::Check(const kv::Output& output) const {
  const uint64_t clock = counter();
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const auto got = SendAndDecode(outgoing.message);
    FUZZ_CHECK(got.ok() && Same(*got, outgoing.message), "a message changed after encoding and decoding");
    FUZZ_CHECK(outgoing.message.clock.counter <= clock, "a message is ahead of the clock");
  }
  for (const kv::OutgoingAnswer& outgoing : output.answers) {
    const auto got = SendAndDecode(outgoing.answer);
    FUZZ_CHECK(got.ok() && Same(*got, outgoing.answer), "an answer changed after encoding and decoding");
    FUZZ_CHECK(outgoing.answer.clock.counter <= clock, "an answer is ahead of the clock");
  }
}

}  // namespace lamppost::fuzz
