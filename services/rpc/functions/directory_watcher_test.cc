#include "services/rpc/functions/directory_watcher.h"

#include <gtest/gtest.h>
#include <sys/resource.h>
#include <unistd.h>

#include <atomic>
#include <filesystem>
#include <string>

#include "services/rpc/functions/functions_directory.h"
#include "services/rpc/functions/testing/program_fixture.h"

namespace lamppost::rpc {
namespace {

TEST(DirectoryWatcherTest, NoticesARemovedDirectoryWithoutInotify) {
  const std::string directory = NewDirectory();
  std::atomic<bool> noticed{false};
  DirectoryWatcher::Hooks hooks;
  hooks.state = [&] { return FunctionsDirectory(directory, "/work", nullptr).State(); };
  // The first call removes the directory, which must cause a second one.
  hooks.changed = [&] { noticed = !std::filesystem::remove(directory); };
  rlimit before = {};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  const int next = dup(STDERR_FILENO);
  ASSERT_GE(next, 0);
  close(next);
  // The watcher needs one descriptor for itself and one for inotify.
  const rlimit one_left = {static_cast<rlim_t>(next) + 1, before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &one_left), 0);
  const auto watcher = DirectoryWatcher::Start(directory, hooks);
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  ASSERT_TRUE(watcher.ok()) << watcher.status();
  EXPECT_TRUE(Eventually([&] { return noticed.load(); }));
}

}  // namespace
}  // namespace lamppost::rpc
