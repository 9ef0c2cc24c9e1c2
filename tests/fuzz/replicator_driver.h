// Hosts one RawNode on an in-memory store, and checks the output of each group.
#ifndef LAMPPOST_TESTS_FUZZ_REPLICATOR_DRIVER_H_
#define LAMPPOST_TESTS_FUZZ_REPLICATOR_DRIVER_H_

#include <cstdint>
#include <memory>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "services/kv/core/node/raw_node.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::fuzz {

// Not thread-safe.
class ReplicatorDriver {
 public:
  // Options for node B of cluster "c", without peers or with members at the addresses "a" and "c".
  static kv::ReplicatorOptions Alone();
  static kv::ReplicatorOptions WithPeers();

  // Opens the replicator on an empty store. With peers, it chooses its incarnation once they have answered,
  // or after a timeout.
  explicit ReplicatorDriver(const kv::ReplicatorOptions& options);
  // Opens the replicator on an existing store. If that fails, replicator() is null and status() contains the
  // error. The replicator's output is not checked, because the store may contain keys that cannot be sent.
  ReplicatorDriver(const kv::ReplicatorOptions& options, std::unique_ptr<kv::MemoryStorage> storage);

  const absl::Status& status() const { return status_; }
  const kv::ReplicatorView* replicator() const { return node_ == nullptr ? nullptr : &node_->replicator(); }
  uint64_t counter() const { return node_->clock()->now(); }
  const kv::MemoryStorage* store() const { return storage_.get(); }

  // Advances time, and runs one group for everything that is due.
  void Advance(uint64_t duration_ms);
  // Runs one group with these inputs, and checks its output. After a failed commit, status() is not OK, the
  // output is empty, and the replicator is gone, just as the process would end.
  kv::Output Group(absl::FunctionRef<void(kv::RawNode*)> inputs);
  // Advances the clock as the server does before it passes a message to the replicator. Returns false if the
  // counter is rejected.
  bool Observe(uint64_t counter);

 private:
  void Check(const kv::Output& output) const;

  const std::unique_ptr<kv::MemoryStorage> storage_;
  absl::Status status_;
  std::unique_ptr<kv::RawNode> node_;
  bool store_is_sound_ = false;
  uint64_t now_ms_ = 1000;
};

}  // namespace lamppost::fuzz

#endif  // LAMPPOST_TESTS_FUZZ_REPLICATOR_DRIVER_H_
