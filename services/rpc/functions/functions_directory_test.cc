#include "services/rpc/functions/functions_directory.h"

#include <gtest/gtest.h>

#include <cstddef>
#include <fstream>
#include <string>

#include "absl/strings/str_cat.h"
#include "services/rpc/functions/testing/program_fixture.h"

namespace lamppost::rpc {
namespace {

TEST(FunctionsDirectoryTest, LoadsALimitedNumberOfManifests) {
  const std::string directory = NewDirectory();
  for (size_t i = 0; i <= kManifestsMax; ++i)
    std::ofstream(absl::StrCat(directory, "/f", i, ".json")) << R"({"command": ["sh"]})";
  const FunctionsDirectory::Contents contents = FunctionsDirectory(directory, "/work", nullptr).Load();
  EXPECT_EQ(contents.functions.size(), kManifestsMax);
  ASSERT_EQ(contents.problems.size(), 1u);
  EXPECT_EQ(contents.problems[0].message, "there are more than 1000 manifests");
}

}  // namespace
}  // namespace lamppost::rpc
