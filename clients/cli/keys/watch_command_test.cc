#include "clients/cli/keys/watch_command.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <fstream>
#include <sstream>

#include "services/common/error.h"

namespace lamppost::cli {
namespace {

kv::v1::WatchEvent ExampleEvent() {
  kv::v1::WatchEvent event;
  event.set_key("it's");
  event.mutable_version()->set_counter(17);
  event.mutable_version()->set_node_id("A");
  event.mutable_version()->set_incarnation((uint64_t{2} << 32) + 1);
  return event;
}

class EventCommandTest : public ::testing::Test {
 protected:
  EventCommandTest() : path_(::testing::TempDir() + "/event_command_" + std::to_string(getpid())) {}
  ~EventCommandTest() override { unlink(path_.c_str()); }

  // Returns what the command has written to $OUT.
  std::string Out() const {
    std::ifstream file(path_, std::ios::binary);
    std::ostringstream text;
    text << file.rdbuf();
    return text.str();
  }
  absl::Status Run(const std::string& command, const kv::v1::WatchEvent& event) {
    setenv("OUT", path_.c_str(), 1);
    return RunEventCommand(command, event);
  }

  const std::string path_;
};

TEST_F(EventCommandTest, PassesTheEventInTheEnvironmentAndTheValueOnStdin) {
  kv::v1::WatchEvent event = ExampleEvent();
  event.mutable_value()->set_data(std::string("a\0b\n", 4));
  ASSERT_TRUE(
      Run("{ echo \"$LAMPPOST_EVENT,$LAMPPOST_KEY,$LAMPPOST_VERSION\"; cat; } >\"$OUT\"", event).ok());
  EXPECT_EQ(Out(), std::string("put,it's,17@A.2\na\0b\n", 20));
}

TEST_F(EventCommandTest, ProvidesEmptyStdinForADeletion) {
  kv::v1::WatchEvent event = ExampleEvent();
  event.set_deleted(true);
  ASSERT_TRUE(Run("{ echo \"$LAMPPOST_EVENT\"; cat; } >\"$OUT\"", event).ok());
  EXPECT_EQ(Out(), "delete\n");
}

// The value does not fit into a pipe, so writing it to a pipe would wait for a reader.
TEST_F(EventCommandTest, SucceedsIfTheCommandDoesNotReadALargeValue) {
  kv::v1::WatchEvent event = ExampleEvent();
  event.mutable_value()->set_text(std::string(1 << 20, 'x'));
  EXPECT_TRUE(Run("sleep 60 & exit 0", event).ok());
  ASSERT_TRUE(Run("wc -c >\"$OUT\"", event).ok());
  EXPECT_EQ(std::stoi(Out()), 1 << 20);
}

TEST_F(EventCommandTest, ReportsTheExitCodeOrSignalOfAFailedCommand) {
  const absl::Status code = Run("exit 7", ExampleEvent());
  EXPECT_EQ(ErrorReason(code), "COMMAND_FAILED");
  EXPECT_EQ(code.message(), "the command exited with code 7 on put of it's, version 17@A.2");
  EXPECT_EQ(Run("kill -9 $$", ExampleEvent()).message(),
            "the command was terminated by signal 9 on put of it's, version 17@A.2");
}

}  // namespace

// Golden outputs of `watch` in the formats that docs/reference/cli.md promises, byte for byte.
namespace {

kv::v1::WatchEvent ExampleEvent(const std::string& key) {
  kv::v1::WatchEvent event;
  event.set_key(key);
  event.mutable_version()->set_counter(17);
  event.mutable_version()->set_node_id("A");
  event.mutable_version()->set_incarnation((uint64_t{2} << 32) + 1);
  return event;
}

std::string Format(const kv::v1::WatchEvent& event, OutputFormat format) {
  return FormatEvent(event, format, Colour::kOff);
}

TEST(WatchFormatTest, FormatsPutEvents) {
  kv::v1::WatchEvent event = ExampleEvent("x");
  event.mutable_value()->set_text("1\n0");
  EXPECT_EQ(Format(event, OutputFormat::kTable), "put     x  1\\n0  17@A.2\n");
  EXPECT_EQ(Format(event, OutputFormat::kRaw), "put\tx\t1\n0\n");
  EXPECT_EQ(Format(event, OutputFormat::kJson),
            R"({"event":"put","key":"x","value":"1\n0",)"
            R"("version":{"counter":17,"node_id":"A","incarnation":"8589934593"}})"
            "\n");
  event.mutable_value()->set_data("\xff");
  event.mutable_expires_at()->set_seconds(1'800'000'000);
  event.mutable_expires_at()->set_nanos(500'000'000);
  EXPECT_EQ(Format(event, OutputFormat::kJson),
            R"({"event":"put","key":"x","data":"/w==",)"
            R"("version":{"counter":17,"node_id":"A","incarnation":"8589934593"},)"
            R"("expires_at":"2027-01-15T08:00:00.5Z"})"
            "\n");
}

TEST(WatchFormatTest, FormatsDeletionsAndEventsWithoutValues) {
  kv::v1::WatchEvent event = ExampleEvent("x");
  EXPECT_EQ(Format(event, OutputFormat::kTable), "put     x  17@A.2\n");
  EXPECT_EQ(Format(event, OutputFormat::kRaw), "put\tx\n");
  event.set_deleted(true);
  EXPECT_EQ(Format(event, OutputFormat::kTable), "delete  x  17@A.2\n");
  EXPECT_EQ(Format(event, OutputFormat::kRaw), "delete\tx\n");
  EXPECT_EQ(Format(event, OutputFormat::kJson),
            R"({"event":"delete","key":"x",)"
            R"("version":{"counter":17,"node_id":"A","incarnation":"8589934593"}})"
            "\n");
}

}  // namespace
}  // namespace lamppost::cli
