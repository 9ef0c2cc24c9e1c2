#include "tests/integration/testing/cluster.h"

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <set>
#include <system_error>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

std::vector<std::string> TlsFlags(const std::string& directory, const std::string& id) {
  const std::string stem = absl::StrCat(directory, "/node-", id);
  return {"--tls-cert", stem + ".crt",         "--tls-key",     stem + ".key",
          "--tls-ca",   directory + "/ca.crt", "--access-file", directory + "/access"};
}

// Removes the small file in memory that a node leaves for its next process. It proves that the data on disk
// is the latest.
void RemoveMark(const std::string& data_directory) {
  std::string id;
  std::ifstream file(data_directory + "/IDENTITY");
  std::error_code error;
  if (std::getline(file, id)) std::filesystem::remove("/dev/shm/lamppost-" + id, error);
}

}  // namespace

Node::Node(NodeOptions options)
    : ServerProcess("node-" + options.id, options.host, options.port, options.data_directory),
      options_(std::move(options)),
      client_(ClientWith(options_.credentials)) {}

Node::~Node() {
  Kill();
  RemoveMark(data_directory());
}

std::unique_ptr<KvClient> Node::ClientWith(const KvClient::Credentials& credentials) const {
  return std::make_unique<KvClient>(address(), absl::Seconds(10), credentials);
}

std::vector<std::string> Node::Command() const {
  std::vector<std::string> command = options_.launcher;
  command.insert(command.end(),
                 {kNodeProgram, "--id", id(), "--tombstone-retention", options_.tombstone_retention});
  if (!peers_.empty()) command.insert(command.end(), {"--peers", absl::StrJoin(peers_, ",")});
  command.insert(command.end(), options_.flags.begin(), options_.flags.end());
  return command;
}

bool Node::IsServing() {
  return client_->IsServing("lamppost.kv.v1.AdminService");
}

void Node::RebootHost() {
  RemoveMark(data_directory());
}

void Node::WipeDisk() {
  RemoveMark(data_directory());
  std::error_code error;
  std::filesystem::remove_all(data_directory(), error);
}

absl::Status WaitConverged(const std::vector<Node*>& nodes, absl::Duration limit) {
  std::string last;
  const absl::Status status = WaitFor("the nodes to converge", limit, [&nodes, &last] {
    std::set<std::string> contents;
    last.clear();
    bool converged = true;
    for (Node* node : nodes) {
      const absl::StatusOr<kv::v1::StatusResponse> response = node->client()->Status();
      if (!response.ok()) return false;
      converged &= response->converged();
      contents.insert(absl::StrCat(response->content_hash(), "/", response->keys()));
      absl::StrAppend(&last, "\n", node->id(), ": ", response->ShortDebugString());
    }
    return converged && contents.size() == 1;
  });
  if (status.ok()) return status;
  return absl::DeadlineExceededError(absl::StrCat(status.message(), last));
}

Cluster::Cluster(const ClusterOptions& options) {
  for (const std::string& id : options.ids) {
    NodeOptions node{.id = id, .flags = options.flags, .tombstone_retention = options.tombstone_retention};
    if (!options.tls_directory.empty()) {
      const std::vector<std::string> tls = TlsFlags(options.tls_directory, id);
      node.flags.insert(node.flags.end(), tls.begin(), tls.end());
      node.credentials = options.credentials;
    }
    nodes_[id] = std::make_unique<Node>(std::move(node));
  }
  for (const auto& [id, node] : nodes_) {
    std::vector<std::string> peers;
    for (const auto& [other, other_node] : nodes_) {
      if (other == id) continue;
      int port = other_node->port();
      if (options.links == Links::kProxied) {
        auto& link = links_[{id, other}];
        link = std::make_unique<LinkProxy>(port);
        port = link->port();
      }
      peers.push_back(absl::StrCat(options.tls_directory.empty() ? "http" : "https", "://127.0.0.1:", port));
    }
    node->set_peers(std::move(peers));
  }
}

absl::Status Cluster::StartAll() {
  for (const auto& [id, node] : nodes_) {
    if (absl::Status status = node->Launch(); !status.ok()) return status;
  }
  for (const auto& [id, node] : nodes_) {
    if (absl::Status status = node->WaitServing(); !status.ok()) return status;
  }
  if (absl::Status status = WaitConverged(); !status.ok()) return status;
  return WaitFor("all nodes to be healthy", absl::Seconds(30), [this] {
    return std::all_of(nodes_.begin(), nodes_.end(),
                       [](const auto& entry) { return entry.second->client()->IsServing(); });
  });
}

std::unique_ptr<Node> Cluster::NewNode(NodeOptions options) const {
  std::vector<std::string> peers;
  for (const auto& [id, member] : nodes_) peers.push_back("http://" + member->address());
  auto node = std::make_unique<Node>(std::move(options));
  node->set_peers(std::move(peers));
  return node;
}

std::vector<std::string> Cluster::ids() const {
  std::vector<std::string> ids;
  for (const auto& [id, node] : nodes_) ids.push_back(id);
  return ids;
}

std::string Cluster::Addresses() const {
  std::vector<std::string> addresses;
  for (const auto& [id, node] : nodes_) addresses.push_back(node->address());
  return absl::StrJoin(addresses, ",");
}

void Cluster::SetBoth(const std::string& one, const std::string& other, LinkProxy::Mode mode) {
  link(one, other)->SetMode(mode);
  link(other, one)->SetMode(mode);
}

absl::Status Cluster::WaitConverged(absl::Duration limit) {
  std::vector<Node*> nodes;
  for (const auto& [id, node] : nodes_) nodes.push_back(node.get());
  return testing::WaitConverged(nodes, limit);
}

absl::Status Cluster::WaitText(const std::string& id, const std::string& key, const std::string& text,
                               absl::Duration limit) {
  return WaitFor(absl::StrCat(key, "=", text, " at ", id), limit,
                 [&] { return client(id)->Text(key) == text; });
}

kv::v1::PeerStatus Cluster::PeerOf(const std::string& of, const std::string& peer) {
  const absl::StatusOr<kv::v1::StatusResponse> response = client(of)->Status();
  if (!response.ok()) return {};
  for (const kv::v1::PeerStatus& status : response->peers()) {
    if (status.node_id() == peer) return status;
  }
  return {};
}

}  // namespace lamppost::testing
