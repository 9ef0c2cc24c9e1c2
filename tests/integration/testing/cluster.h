// Real nodes on loopback. Each is a process with its own data directory.
//
// Peers reach each other directly, or through one LinkProxy for each direction. Not thread-safe, but the
// clients of the nodes are. If the test has failed, the end of every node's log is printed.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_CLUSTER_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_CLUSTER_H_

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "tests/integration/testing/kv_client.h"
#include "tests/integration/testing/link_proxy.h"
#include "tests/integration/testing/process.h"
#include "tests/integration/testing/server_process.h"

namespace lamppost::testing {

// The program under test, relative to Bazel's working directory.
inline constexpr char kNodeProgram[] = "services/kv/server/lamppost-kv";

// The memory limit for a node in tests, even if peers and clients do not read its messages.
inline constexpr uint64_t kMemoryBytesMax = uint64_t{300} << 20;

struct NodeOptions {
  std::string id;
  std::string host = "127.0.0.1";       // The address at which the test reaches the node.
  int port = 0;                         // 0: a free port.
  std::string data_directory = {};      // Empty: a new directory.
  std::vector<std::string> flags = {};  // Added to --id, --port, --peers and --data-dir.
  // Words before the program: a command that replaces itself with it, such as prlimit.
  std::vector<std::string> launcher = {};
  KvClient::Credentials credentials = {};  // For the node's client. Null: plain text.
  // By default, nodes collect a tombstone as soon as it is causally stable, so that tests cover what follows.
  std::string tombstone_retention = "0s";
};

// A lamppost-kv process and its client.
class Node : public ServerProcess {
 public:
  explicit Node(NodeOptions options);
  ~Node() override;

  // Simulates a reboot of the machine while the node is down. This removes the proof that the node's data is
  // the latest.
  void RebootHost();
  // Removes the data directory. The node must not be running.
  void WipeDisk();

  const std::string& id() const { return options_.id; }
  KvClient* client() { return client_.get(); }
  // Returns another client, with these credentials. Null: plain text.
  std::unique_ptr<KvClient> ClientWith(const KvClient::Credentials& credentials) const;
  void set_peers(std::vector<std::string> addresses) { peers_ = std::move(addresses); }
  std::vector<std::string>* flags() { return &options_.flags; }

 private:
  std::vector<std::string> Command() const override;
  bool IsServing() override;  // The node is ready, but may still be catching up.

  NodeOptions options_;
  std::vector<std::string> peers_;
  const std::unique_ptr<KvClient> client_;
};

// Waits until every node reports that it has converged and all have the same contents.
absl::Status WaitConverged(const std::vector<Node*>& nodes, absl::Duration limit);

enum class Links { kDirect, kProxied };

struct ClusterOptions {
  std::vector<std::string> ids = {"A", "B", "C"};
  Links links = Links::kDirect;
  std::vector<std::string> flags;  // For every node.
  std::string tombstone_retention = "0s";
  // A directory from `lamppost tls init` with a certificate for each node and 127.0.0.1. Empty: plain text.
  std::string tls_directory;
  KvClient::Credentials credentials;  // For the nodes' clients. Used only with TLS.
};

inline ClusterOptions OneNode() {
  ClusterOptions options;
  options.ids = {"A"};
  return options;
}

// For ClusterOptions::flags.
inline constexpr char kEnableFaults[] = "--enable-faults";

class Cluster {
 public:
  // Chooses ports and directories. Starts nothing.
  explicit Cluster(const ClusterOptions& options);

  // Starts all nodes, and waits until they have converged and are healthy.
  absl::Status StartAll();
  // Returns another node, which has all nodes of the cluster as its peers but is no member. Does not start
  // it. REQUIRES: the cluster uses plain text.
  std::unique_ptr<Node> NewNode(NodeOptions options) const;
  Node* node(const std::string& id) { return nodes_.at(id).get(); }
  KvClient* client(const std::string& id) { return node(id)->client(); }
  std::vector<std::string> ids() const;
  // The addresses of all nodes, as a value for --node.
  std::string Addresses() const;

  // The proxy for connections that `from` opens to `to`. Only with Links::kProxied.
  LinkProxy* link(const std::string& from, const std::string& to) { return links_.at({from, to}).get(); }
  // Sets the mode of both proxies between the two nodes.
  void SetBoth(const std::string& one, const std::string& other, LinkProxy::Mode mode);

  absl::Status WaitConverged(absl::Duration limit = absl::Seconds(30));
  // Waits until the node has this text for the key.
  absl::Status WaitText(const std::string& id, const std::string& key, const std::string& text,
                        absl::Duration limit);
  // The state of `peer` as reported by the node `of`. Empty if there is none.
  kv::v1::PeerStatus PeerOf(const std::string& of, const std::string& peer);

 private:
  std::map<std::pair<std::string, std::string>, std::unique_ptr<LinkProxy>> links_;
  std::map<std::string, std::unique_ptr<Node>> nodes_;
};

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_CLUSTER_H_
