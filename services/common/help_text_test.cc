#include "services/common/help_text.h"

#include <gtest/gtest.h>

#include <CLI/CLI.hpp>
#include <cstdlib>
#include <string>
#include <vector>

#include "services/common/byte_size.h"

namespace lamppost {
namespace {

TEST(HelpTextTest, GroupsAndWrapsTheOptions) {
  CLI::App app("Stores files.\n\nExample:\n  store --id A   a.txt", "store");
  std::string id, mode = "sync";
  std::vector<std::string> files;
  uint64_t cache_bytes = 64 << 20;
  app.add_option("--id", id, "Set the name")->required()->type_name("ID")->envname("STORE_ID");
  app.add_option("FILE", files, "The files");
  app.option_defaults()->group("Storage");
  app.add_option("-d,--durability", mode, "Choose when a write is on disk, which takes time")
      ->check(CLI::IsMember({"sync", "interval"}))
      ->capture_default_str();
  AddSizeOption(&app, "--cache", &cache_bytes, {1, 1 << 30}, "Cache this much");
  app.footer("The first line\nand the second line become one paragraph of the footer.");
  EXPECT_EQ(HelpText(app, 50), R"(Stores files.

Example:
  store --id A   a.txt

Usage: store --id ID [OPTIONS] [FILE...]

Arguments:
  FILE  The files

Storage:
  -d, --durability sync|interval
                  Choose when a write is on disk,
                  which takes time [sync]
  --cache SIZE    Cache this much [64MiB]

Options:
  --id ID     Set the name ($STORE_ID)
  -h, --help  Show this help

The first line and the second line become one
paragraph of the footer.
)");
}

TEST(HelpTextTest, TakesTheWidthFromTheEnvironment) {
  setenv("COLUMNS", "100", 1);
  EXPECT_EQ(HelpColumns(), 100u);
  setenv("COLUMNS", "3", 1);
  EXPECT_EQ(HelpColumns(), 40u);
  unsetenv("COLUMNS");
}

}  // namespace
}  // namespace lamppost
