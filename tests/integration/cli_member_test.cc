// `lamppost member` against real nodes: exit codes, and the resulting member lists.
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include <memory>
#include <nlohmann/json.hpp>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::HasSubstr;
using ::testing::StartsWith;

// A pseudo-terminal with pending input.
class Terminal {
 public:
  explicit Terminal(const std::string& typed) : master_(posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC)) {
    if (master_ < 0 || grantpt(master_) != 0 || unlockpt(master_) != 0) return;
    path_ = ptsname(master_);
    // Kept open, or the pending input would be lost.
    slave_ = open(path_.c_str(), O_RDWR | O_NOCTTY | O_CLOEXEC);
    works_ = slave_ >= 0 && write(master_, typed.data(), typed.size()) == static_cast<ssize_t>(typed.size());
  }
  ~Terminal() {
    if (slave_ >= 0) close(slave_);
    if (master_ >= 0) close(master_);
  }
  Terminal(const Terminal&) = delete;
  Terminal& operator=(const Terminal&) = delete;

  // False if the system provides no pseudo-terminals.
  bool works() const { return works_; }
  const std::string& path() const { return path_; }

 private:
  const int master_;
  int slave_ = -1;
  std::string path_;
  bool works_ = false;
};

class CliMember : public ::testing::Test {
 protected:
  void SetUp() override {
    ASSERT_OK(cluster_.StartAll());
    ASSERT_OK(cluster_.WaitConverged());
  }

  Finished RunAt(const std::string& id, const std::vector<std::string>& words,
                 const std::string& input_path = "") {
    return RunLamppostAt(cluster_.node(id)->address(), words, input_path);
  }
  // Returns the output of `member list` at the node without timestamps, such as
  // "A MEMBER_STATE_SEED self, B MEMBER_STATE_MEMBER at http://…".
  std::string ListAt(const std::string& id) {
    const Finished listed = RunAt(id, {"member", "list", "-o", "json"});
    EXPECT_EQ(listed.exit_code, 0) << listed.err;
    if (listed.exit_code != 0) return "";
    const json list = json::parse(listed.out);
    std::vector<std::string> members;
    for (const json& member : list.at("members")) {
      const std::string place =
          member.at("self") ? " self" : absl::StrCat(" at ", member.at("address").get<std::string>());
      members.push_back(absl::StrCat(member.at("node_id").get<std::string>(), " ",
                                     member.at("state").get<std::string>(), place));
    }
    return absl::StrJoin(members, ", ");
  }
  absl::Status AwaitListed(const std::string& id, const std::string& member) {
    return WaitFor(absl::StrCat(id, " to list ", member, " instead of ", ListAt(id)), absl::Seconds(15),
                   [&] { return ListAt(id).find(member) != std::string::npos; });
  }

  // Starts a fourth node, D, and adds it with `member add` at A.
  void AddFourthNode() {
    fourth_ = cluster_.NewNode({"D"});
    ASSERT_OK(fourth_->Launch());
    ASSERT_OK(WaitFor("D to answer", absl::Seconds(15), [&] { return fourth_->client()->Status().ok(); }));
    const std::string address = "http://" + fourth_->address();
    const Finished added = RunAt("A", {"member", "add", address});
    ASSERT_EQ(added.exit_code, 0) << added.err;
    EXPECT_EQ(added.out, absl::StrCat("OK D at ", address, " is a member\n"));
    for (const std::string& id : cluster_.ids())
      ASSERT_OK(AwaitListed(id, "D MEMBER_STATE_MEMBER at " + address));
  }

  Cluster cluster_{{}};
  std::unique_ptr<Node> fourth_;
};

TEST_F(CliMember, AddsAndRemovesAFourthNode) {
  EXPECT_THAT(ListAt("A"), StartsWith("A MEMBER_STATE_SEED self, B MEMBER_STATE_SEED at http://"));
  ASSERT_OK(cluster_.client("A")->Put("x", "1").status());
  ASSERT_NO_FATAL_FAILURE(AddFourthNode());
  ASSERT_OK(fourth_->WaitServing());
  EXPECT_OK(WaitFor("D to have x", absl::Seconds(15), [&] { return fourth_->client()->Text("x") == "1"; }));
  ASSERT_OK(WaitFor("B to be connected to D", absl::Seconds(15),
                    [&] { return cluster_.PeerOf("B", "D").state() == kv::v1::PEER_STATE_LIVE; }));

  const Finished live = RunAt("B", {"member", "remove", "D", "--yes"});
  EXPECT_EQ(live.exit_code, 3);
  EXPECT_THAT(live.err, HasSubstr("MEMBER_IS_LIVE"));
  const Finished removed = RunAt("B", {"member", "remove", "D", "--yes", "--force"});
  EXPECT_EQ(removed.exit_code, 0) << removed.err;
  for (const std::string& id : cluster_.ids()) EXPECT_OK(AwaitListed(id, "D MEMBER_STATE_REMOVED"));
  EXPECT_EQ(RunAt("B", {"member", "list", "-o", "raw"}).out, "A\nB\nC\n");
  EXPECT_EQ(RunAt("B", {"member", "remove", "D", "--yes"}).exit_code, 0)
      << "removing a removed member must succeed";
  EXPECT_OK(WaitFor("D to report that it was removed", absl::Seconds(10),
                    [&] { return fourth_->client()->Status()->state() == kv::v1::NODE_STATE_REMOVED; }));
}

TEST_F(CliMember, RemoveAsksForTheNodeIdOnlyOnATerminal) {
  const std::vector<std::string> remove = {"member", "remove", "C", "--force"};
  EXPECT_THAT(RunAt("A", remove).err, HasSubstr("--yes"));
  const Terminal terminal("C\n");
  if (!terminal.works()) GTEST_SKIP() << "this system provides no pseudo-terminals";
  const Finished removed = RunAt("A", remove, terminal.path());
  EXPECT_EQ(removed.exit_code, 0) << removed.err;
  EXPECT_THAT(removed.err, HasSubstr("Type its id to continue: "));
  EXPECT_OK(AwaitListed("A", "C MEMBER_STATE_REMOVED"));
}

}  // namespace
}  // namespace lamppost::testing
