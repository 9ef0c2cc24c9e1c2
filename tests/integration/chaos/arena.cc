#include "tests/integration/chaos/arena.h"

#include <sys/stat.h>
#include <unistd.h>

#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/clock_proto.h"
#include "tests/integration/testing/namespaces.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::chaos {
namespace {

constexpr uint64_t kSmallDiskBytes = uint64_t{128} << 20;
constexpr uint64_t kReserveBytes = uint64_t{24} << 20;
constexpr absl::Duration kStatusTimeout = absl::Milliseconds(300);
constexpr absl::Duration kServeLimit = absl::Seconds(20);
constexpr absl::Duration kConvergeLimit = absl::Seconds(30);

// Deletes a key that does not exist, so the write leaves no trace in the contents.
absl::Status WaitForAWrite(testing::Node* node) {
  absl::Status last;
  const absl::Status status =
      testing::WaitFor(absl::StrCat("node ", node->id(), " to accept a write"), kServeLimit, [&] {
        last = node->client()->Delete("nonexistent").status();
        return last.ok();
      });
  if (status.ok()) return status;
  return absl::DeadlineExceededError(absl::StrCat(status.message(), ": ", last.ToString()));
}

absl::Status WaitForProtection(testing::Node* node) {
  return testing::WaitFor(absl::StrCat("the witness to protect node ", node->id()), kServeLimit, [&] {
    const absl::StatusOr<kv::v1::StatusResponse> status = node->client()->Status();
    return status.ok() && status->pair().has_witness() && status->pair().witness().problem().empty();
  });
}

absl::StatusOr<history::Contents> ContentsOf(testing::Node* node) {
  history::Contents contents;
  kv::v1::ScanRequest request;
  do {
    absl::StatusOr<kv::v1::ScanResponse> page = node->client()->Scan(request);
    if (!page.ok()) return page.status();
    for (const kv::v1::KeyValue& entry : page->entries()) {
      contents[entry.key()] = {entry.key(), entry.value().text(), FromProto(entry.version())};
    }
    request.set_page_token(page->next_page_token());
  } while (!request.page_token().empty());
  return contents;
}

}  // namespace

absl::StatusOr<std::unique_ptr<Arena>> Arena::Make(const Options& options, std::unique_ptr<Network> network,
                                                   SmallDisk small_disk,
                                                   const std::string& tombstone_retention) {
  std::unique_ptr<Arena> arena(new Arena);
  arena->network_ = std::move(network);
  arena->has_witness_ = options.has_witness;
  for (int i = 0; i < options.nodes; ++i) {
    Location location = arena->network_->LocationOf(i);
    testing::NodeOptions node;
    node.id = std::string(1, static_cast<char>('A' + i));
    node.host = location.control_host;
    node.port = location.port;
    node.launcher = location.launcher;
    node.tombstone_retention = tombstone_retention;
    // A small memtable causes flushes and compactions during the run.
    node.flags = {"--durability", options.durability, "--memtable-bytes", "2097152"};
    if (small_disk == SmallDisk::kMounted && i == options.nodes - 1) {
      const std::string& disk = arena->small_disk_path_ = testing::NewTestPath("small-disk");
      if (mkdir(disk.c_str(), 0700) != 0)
        return absl::InternalError(absl::StrCat("cannot create the directory ", disk));
      if (absl::Status status = testing::MountSmallDisk(disk, kSmallDiskBytes); !status.ok()) return status;
      node.data_directory = disk + "/data";
      node.flags.insert(node.flags.end(), {"--disk-reserve-bytes", absl::StrCat(kReserveBytes)});
    }
    if (options.has_witness && i == options.nodes - 1) {
      location.peers.clear();
      node.flags.push_back("--as-witness");
      // Without peers, a node listens only on loopback.
      if (!location.launcher.empty())
        node.flags.insert(node.flags.end(), {"--listen", "0.0.0.0", "--insecure"});
    } else if (options.has_witness) {
      node.flags.insert(node.flags.end(), {"--witness", location.peers.back()});
      location.peers.pop_back();
    }
    arena->version_vectors_.emplace_back();
    arena->version_vectors_.back().client =
        std::make_unique<testing::KvClient>(absl::StrCat(node.host, ":", node.port), kStatusTimeout);
    arena->nodes_.push_back(std::make_unique<testing::Node>(std::move(node)));
    arena->nodes_.back()->set_peers(location.peers);
  }
  return arena;
}

Arena::~Arena() {
  nodes_.clear();
  if (!small_disk_path_.empty()) testing::UnmountSmallDisk(small_disk_path_);
}

absl::Status Arena::Start() {
  for (const auto& node : nodes_) {
    if (absl::Status status = node->Launch(); !status.ok()) return status;
  }
  return WaitHealthy();
}

std::vector<Target> Arena::targets() const {
  std::vector<Target> targets;
  for (int i = 0; i < size(); ++i)
    targets.push_back({nodes_[i]->id(), network_->LocationOf(i).client_address});
  return targets;
}

// kSilent leaves half of the reserve free, so the node rejects writes. kLoud leaves too little even for what
// the node itself still has to write.
absl::Status Arena::FillSmallDisk(Manner manner) {
  return testing::FillDisk(BallastPath(), manner == Manner::kLoud ? uint64_t{1} << 20 : kReserveBytes / 2);
}

void Arena::FreeSmallDisk() {
  if (!small_disk_path_.empty()) unlink(BallastPath().c_str());
}

void Arena::PollVersionVector(int node) {
  NodeVersionVector& vector = version_vectors_[node];
  const absl::StatusOr<kv::v1::StatusResponse> status = vector.client->Status();
  if (!status.ok()) return;
  const int process = nodes_[node]->process()->pid();
  if (vector.reporter_pid == process) vector.durable.RaiseAll(vector.reported);
  vector.reported = kv::VersionVector();
  vector.reporter_pid = process;
  for (const auto& entry : status->version_vector())
    vector.reported.Raise(FromProto(entry.origin()), entry.counter());
}

// Uses the last known durable version vector of a node that cannot answer. It may be too low, which only
// makes the checks more lenient.
kv::VersionVector Arena::DurableWithout(int node) {
  kv::VersionVector durable;
  for (int i = 0; i < size(); ++i) {
    if (i == node) continue;
    for (int poll = 0; poll < 2 && nodes_[i]->process()->IsRunning(); ++poll) PollVersionVector(i);
    durable.RaiseAll(version_vectors_[i].durable);
  }
  return durable;
}

void Arena::WipeDisk(int node) {
  nodes_[node]->WipeDisk();
  version_vectors_[node].durable = kv::VersionVector();
  version_vectors_[node].reported = kv::VersionVector();
}

absl::Status Arena::WaitHealthy() {
  std::vector<testing::Node*> members;
  for (int i = 0; i < member_count(); ++i) {
    testing::Node* const member = members.emplace_back(node(i));
    absl::Status status = member->WaitServing(kServeLimit);
    if (status.ok()) status = WaitForAWrite(member);
    if (status.ok() && has_witness_) status = WaitForProtection(member);
    if (!status.ok()) return status;
  }
  return testing::WaitConverged(members, kConvergeLimit);
}

// A write whose client has hung up may still be in a queue. So the contents are read again until no hash has
// changed in the meantime.
absl::StatusOr<std::map<std::string, history::Contents>> Arena::ReadContents() {
  const auto hashes = [this] {
    std::string all;
    for (const auto& node : nodes_) {
      const auto status = node->client()->Status();
      if (status.ok()) absl::StrAppend(&all, status->content_hash(), " ");
    }
    return all;
  };
  constexpr int kReadingsMax = 10;
  std::map<std::string, history::Contents> all;
  std::string before = hashes();
  for (int reading = 0; reading < kReadingsMax; ++reading) {
    for (const auto& node : nodes_) {
      absl::StatusOr<history::Contents> contents = ContentsOf(node.get());
      if (!contents.ok()) return contents.status();
      all[node->id()] = *std::move(contents);
    }
    std::string after = hashes();
    if (after == before) break;
    before = std::move(after);
  }
  return all;
}

}  // namespace lamppost::chaos
