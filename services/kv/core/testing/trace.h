// For tests: describes the output and the state of replicators as text, for golden scripts and for replays of
// failing seeds.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_TRACE_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_TRACE_H_

#include <string>
#include <vector>

#include "services/kv/core/testing/cluster.h"

namespace lamppost::kv::testing {

// For example "x=10 @ 5@A.1" or "x deleted @ 5@A.1".
std::string Describe(const std::string& key, const Version& version);

// For example "sync 7@A.1 to B.1 {A.1:3}->{A.1:5} x=10 @ 5@A.1", "hello 2@A.0" or "answer 9@B.1 has {A.1:5}".
// `receiver`: the node id of the receiver.
std::string Describe(const SyncMessage& message, const std::string& receiver);
std::string Describe(const SyncAnswer& answer);
std::string Describe(const Packet& packet, const Cluster& cluster);

// For example "5@A.1", or the reason of the error.
std::string Describe(const absl::StatusOr<WriteResult>& result);

// How much of a group's output to describe.
enum class Detail {
  kAll,
  kEssential,  // Without greetings, heartbeats and answers that reject nothing.
};

// Returns a line for each note, stored version, message, answer and reply in a group's output.
std::vector<std::string> DescribeGroup(const Cluster& cluster, NodeIndex node, const Output& output,
                                       CrashPoint crash, Detail detail);

// Returns one line with the node's incarnation, version vector, contents and peers.
std::string DescribeNode(const Cluster& cluster, NodeIndex node);

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_TRACE_H_
