// The network between the nodes of a chaos run, and its faults.
//
// There are two implementations: network namespaces joined by a router that filters packets (needs root), and
// a TCP proxy for each direction.
//
// Not thread-safe; for the thread that starts the processes.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_NETWORK_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_NETWORK_H_

#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace lamppost::chaos {

// Stands for all clients where a node index is expected.
inline constexpr int kClients = -1;

// A fault that affects what `from` sends to `to`. Both are nodes; with kDrop, `to` may also be kClients.
struct LinkFault {
  enum class Kind {
    kDrop,    // Packets vanish.
    kReject,  // Packets are answered with a TCP reset.
    kSlow,    // Packets are delayed, or the rate is limited; see Network::slowness.
  };
  Kind kind;
  int from;
  int to;
};

// How to start and reach a node.
struct Location {
  std::string control_host;  // For the run itself; not subject to faults.
  int port = 0;
  std::string client_address;         // host:port, for clients.
  std::vector<std::string> peers;     // The value of --peers.
  std::vector<std::string> launcher;  // For testing::NodeOptions::launcher.
};

class Network {
 public:
  virtual ~Network() = default;

  virtual std::string name() const = 0;
  // Describes the effect of LinkFault::Kind::kSlow, for the log.
  virtual std::string slowness() const = 0;
  virtual Location LocationOf(int node) const = 0;
  // Replaces all current faults.
  virtual absl::Status Apply(const std::vector<LinkFault>& faults) = 0;
};

// Creates a network of namespaces. The process must be in a private network (testing/namespaces.h).
absl::StatusOr<std::unique_ptr<Network>> MakeNamespaceNetwork(int nodes);

// Creates a network on loopback, with a proxy for each direction.
absl::StatusOr<std::unique_ptr<Network>> MakeProxyNetwork(int nodes);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_NETWORK_H_
