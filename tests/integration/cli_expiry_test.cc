// Changes of the expiry and conditions with `lamppost`, against a real node.
#include <fstream>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::HasSubstr;

class CliExpiry : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_OK(cluster_.StartAll()); }

  // Returns stdout, or stderr if stdout is empty.
  std::string Expect(int exit_code, std::vector<std::string> words) {
    words.insert(words.begin(), {"--node", cluster_.node("A")->address()});
    const Finished finished = RunLamppost(words);
    EXPECT_EQ(finished.exit_code, exit_code) << ::testing::PrintToString(words) << finished.err;
    return finished.out.empty() ? finished.err : finished.out;
  }

  // The time to live, rounded up.
  int HoursLeft(const std::string& key) { return (std::stoi(Expect(0, {"ttl", key})) + 3599) / 3600; }

  static std::string Lines(const std::string& lines) {
    const std::string path = NewTestPath("lines");
    std::ofstream(path) << lines;
    return path;
  }

  Cluster cluster_{OneNode()};
};

TEST_F(CliExpiry, ChangesTheExpiryAndKeepsTheValue) {
  Expect(0, {"put", "x", "10"});
  EXPECT_EQ(Expect(0, {"ttl", "x"}), "-1\n");
  Expect(0, {"expire", "x", "2h", "--if-no-expiry"});
  EXPECT_EQ(Expect(0, {"expire", "x", "5h", "--if-no-expiry"}), "OK (nothing changed)\n");
  EXPECT_EQ(HoursLeft("x"), 2);
  EXPECT_EQ(Expect(0, {"get", "x", "--ttl", "3h"}), "10\n");
  EXPECT_EQ(HoursLeft("x"), 3);
  EXPECT_THAT(Expect(0, {"explain", "x"}), HasSubstr("  expiry   set to "));
  Expect(0, {"persist", "x"});
  EXPECT_EQ(Expect(0, {"ttl", "x"}), "-1\n");
  EXPECT_EQ(Expect(0, {"get", "x"}), "10\n");
  Expect(0, {"expire", "x", "-1s"});
  Expect(1, {"get", "x"});
}

TEST_F(CliExpiry, NeverCreatesAKey) {
  EXPECT_EQ(Expect(1, {"expire", "x", "1h"}), "key not found: x\n");
  Expect(1, {"persist", "x"});
  Expect(1, {"get", "x", "--ttl", "1h"});
  EXPECT_EQ(Expect(0, {"write", Lines(R"({"event":"persist","key":"x"})")}), "OK (nothing changed)\n");
  EXPECT_EQ(Expect(1, {"ttl", "x"}), "-2\n");
}

TEST_F(CliExpiry, IncrementsRenewTheExpiryOnlyOnRequest) {
  Expect(0, {"incr", "x", "--ttl", "1h"});
  Expect(0, {"incr", "x", "--ttl", "2h"});
  EXPECT_EQ(HoursLeft("x"), 1);
  EXPECT_EQ(Expect(0, {"incr", "x", "--ttl", "2h", "--renew"}), "3\n");
  EXPECT_EQ(HoursLeft("x"), 2);
}

TEST_F(CliExpiry, AFailedConditionWritesNothingAndExitsWith6) {
  Expect(6, {"put", "x", "0", "--if-present"});
  Expect(6, {"incr", "x", "--if-present"});
  Expect(6, {"del", "x", "--if-present"});
  Expect(0, {"put", "x", "1", "--if-absent", "--request-id", "first"});
  EXPECT_THAT(Expect(6, {"put", "x", "2", "--if-absent"}), HasSubstr("CONDITION_FAILED"));
  EXPECT_THAT(Expect(0, {"put", "x", "1", "--if-absent", "--request-id", "first"}),
              HasSubstr("already written"));
  Expect(6, {"write", Lines(R"({"key":"y","value":"1"}
                               {"key":"x","value":"3","if_absent":true})")});
  EXPECT_EQ(Expect(0, {"scan", "-o", "raw"}), "x\t1\n");
}

TEST_F(CliExpiry, ComparesAndSetsWithThePrintedVersions) {
  std::string text = Expect(0, {"put", "x", "1", "-o", "raw"});
  text.pop_back();
  Expect(0, {"put", "x", "2", "--if-version", text});
  Expect(6, {"put", "x", "3", "--if-version", text});
  Expect(6, {"expire", "x", "0", "--if-version", text});
  const json read = json::parse(Expect(0, {"get", "x", "--ttl", "1h", "-o", "json"}));
  EXPECT_EQ(read.at("value"), "2");
  Expect(0, {"del", "x", "--if-version", read.at("version").dump()});
}

TEST_F(CliExpiry, LoadAppliesTheLinesOfAKeyInOrder) {
  Expect(0, {"load", Lines(R"({"key":"x","value":"1","if_absent":true}
                              {"key":"x","value":"2","if_present":true}
                              {"event":"expire","key":"x","ttl":"2h"}
                              {"key":"n","delta":1,"ttl":"1h"}
                              {"key":"n","delta":1,"ttl":"1h"}
                              {"key":"n","delta":1,"ttl":"3h"})")});
  EXPECT_EQ(Expect(0, {"scan", "-o", "raw"}), "n\t3\nx\t2\n");
  EXPECT_EQ(HoursLeft("x"), 2);
  EXPECT_EQ(HoursLeft("n"), 1);
  Expect(6, {"load", Lines(R"({"key":"x","value":"3","if_absent":true}
                              {"key":"x","value":"4"})")});
}

}  // namespace
}  // namespace lamppost::testing
