// The steps of a replicator_sync input. make_corpus writes them, and the target reads them.
#ifndef LAMPPOST_TESTS_FUZZ_REPLICATOR_STEPS_H_
#define LAMPPOST_TESTS_FUZZ_REPLICATOR_STEPS_H_

#include <cstdint>

namespace lamppost::fuzz {

// A step begins with a byte: its kind plus kStepKinds times the number of its link or peer.
enum class Step : uint8_t {
  kMessage,      // Frame: a kv::internal::v1::SyncRequest on an inbound link.
  kAnswer,       // Frame: a kv::internal::v1::SyncResponse from a peer.
  kTime,         // Two bytes: milliseconds.
  kWrite,        // Frame: the key.
  kLinkUp,       // To a peer.
  kLinkDown,     // To a peer.
  kInboundDown,  // An inbound link.
};
constexpr uint8_t kStepKinds = 7;

}  // namespace lamppost::fuzz

#endif  // LAMPPOST_TESTS_FUZZ_REPLICATOR_STEPS_H_
