#include "services/common/resources.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <stdlib.h>

#include <filesystem>
#include <fstream>
#include <string>

namespace lamppost {
namespace {

TEST(AllowedBytesTest, AppliesTheLowestLimitOfAllControlGroupsAboveTheProcess) {
  const std::string root = ::testing::TempDir() + "/machine";
  const auto write_file = [&](const std::string& path, const std::string& text) {
    std::filesystem::create_directories(std::filesystem::path(root + path).parent_path());
    std::ofstream(root + path) << text << "\n";
  };
  write_file("/proc/self/cgroup", "0::/a.slice/b.service");
  write_file("/sys/fs/cgroup/a.slice/b.service/memory.max", "max");
  write_file("/sys/fs/cgroup/a.slice/memory.max", "2000000");
  write_file("/sys/fs/cgroup/memory.max", "3000000");
  EXPECT_EQ(AllowedBytes(root), 2'000'000u);
  write_file("/sys/fs/cgroup/memory.max", "1000000");  // The limit of a container.
  for (const char* own : {"0::/a.slice/b.service", "0::/"}) {
    write_file("/proc/self/cgroup", own);
    EXPECT_EQ(AllowedBytes(root), 1'000'000u) << own;
  }
  // A container on a machine with version 1 of control groups. The group's path exists only outside.
  write_file("/proc/self/cgroup", "4:memory:/docker/1\n0::/");
  write_file("/sys/fs/cgroup/memory/memory.limit_in_bytes", "500000");
  EXPECT_EQ(AllowedBytes(root), 500'000u);
}

}  // namespace
}  // namespace lamppost
