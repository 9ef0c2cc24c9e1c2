// Golden scripts (blocks.h): files with the commands that control a simulated cluster, and the expected
// output.
//
// docs/labs/teaching.md lists the commands. The playground speaks the same language.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_SCRIPT_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_SCRIPT_H_

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/trace.h"

namespace lamppost::kv::testing {

class Script : public Observer {
 public:
  // Runs all blocks of a file. Returns the file with the actual output.
  std::string Play(const std::string& text);
  // Runs one command and returns its output. Fails with INVALID_ARGUMENT, and changes nothing, if the command
  // is malformed or not possible in the node's current state.
  absl::StatusOr<std::string> Run(const std::string& line);

  void OnCommitted(NodeIndex node, const Output& output, CrashPoint crash) override;
  void OnReceived(NodeIndex node, const Packet& packet) override {}

 protected:
  using Words = std::vector<std::string>;

  // Switches a deliberate bug on. Returns false if this program does not contain it.
  virtual bool SwitchBugOn(const std::string& name) { return false; }
  // Called after each command that has used the cluster. `words` excludes prefixes such as "quietly".
  virtual void OnCommand(const Words& words) {}
  // Called when a node answers `get`. `version`: null if the node has none.
  virtual void OnRead(NodeIndex node, const std::string& key, const Version* version) {}

  // Creates the cluster from the specs when it is first used.
  Cluster& cluster();
  const std::deque<Packet>& held() const { return held_; }
  bool has_session() const { return session_.has_value(); }
  // Whether the node is up, and has everything that the session has seen.
  bool MayRead(NodeIndex node);

 private:
  absl::Status Command(const std::string& line);
  absl::Status CheckUsage(const Words& words) const;
  bool Fits(absl::string_view pattern, const std::string& word) const;
  bool Faults(const Words& words);
  void Handle(const std::string& verb, std::deque<Packet>* packets, size_t index);
  void RunUntil(uint64_t end_ms, const std::function<bool(const Packet&)>& is_last);
  void Propose(NodeIndex node, Proposal proposal, CrashPoint crash);
  bool SetUp(const Words& words);
  bool Process(const Words& words);
  bool Clocks(const Words& words);
  bool Disk(const Words& words);
  void Tamper(NodeIndex node, const std::string& key, const std::string& text);
  bool Client(const Words& words, CrashPoint crash);
  bool Fields(const Words& words, CrashPoint crash);
  void Submit(NodeIndex node, Proposal proposal, CrashPoint crash);
  bool Members(const Words& words);
  bool LedgerOf(const Words& words);
  bool Network(const Words& words);
  bool Wire(const Words& words);
  bool Inspect(const Words& words);
  void AddNode(const Words& words);
  void SetTuning(const Words& words);
  void Stabilize();
  bool IsSettled() const;
  bool IsReachable(NodeIndex node, const Peer& peer) const;
  void TickAll(uint64_t ms);
  NodeIndex Node(const std::string& address) { return cluster().Find(address); }
  void Print(const std::string& line);

  std::vector<NodeSpec> specs_;
  Tuning tuning_;
  std::unique_ptr<Cluster> cluster_;
  std::map<NodeIndex, std::unique_ptr<MemoryStorage>> saved_;
  std::deque<Packet> held_;
  std::optional<VersionVector> session_;
  ProposalId next_proposal_ = 1;
  Detail detail_ = Detail::kAll;
  bool is_quiet_ = false;
  std::string output_;
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_SCRIPT_H_
