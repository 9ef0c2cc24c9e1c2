#include "clients/cli/bulk/prefix_commands.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost::cli {
namespace {

void AddKeyGroup(const std::string& prefix, uint64_t keys, uint64_t bytes, kv::v1::ScanResponse* page) {
  kv::v1::KeyGroup* group = page->add_groups();
  group->set_prefix(prefix);
  group->set_keys(keys);
  group->set_stored_bytes(bytes);
}

// The group c/ is the largest only as the sum of its parts on the first and the third page.
DiskUsage UsageOfThreePages(size_t rows_max) {
  kv::v1::ScanResponse first, only_deleted, last;
  AddKeyGroup("a/", 5, 100, &first);
  kv::v1::KeyValue* entry = first.add_entries();
  entry->set_key("b\n");
  entry->set_stored_bytes(1500);
  AddKeyGroup("c/", 1, 1024, &first);
  first.set_absent_bytes(10);
  first.set_next_page_token("1");
  only_deleted.set_absent_bytes(20);
  only_deleted.set_next_page_token("2");
  AddKeyGroup("c/", 2, 1024, &last);
  AddKeyGroup("d:", 7, 200, &last);
  DiskUsage usage(rows_max);
  for (const kv::v1::ScanResponse& page : {first, only_deleted, last}) usage.Add(page);
  return usage;
}

TEST(DiskUsageTest, ListsTheLargestFirstAndAddsUpTheOthers) {
  EXPECT_EQ(UsageOfThreePages(2).Format(OutputFormat::kTable, Colour::kOff),
            "SIZE     KEYS  PREFIX OR KEY\n"
            "2.0 KiB  3     c/\n"
            "1.5 KiB  1     b\\n\n"
            "300 B    12    (others; --limit shows more)\n"
            "3.8 KiB  16    (total)\n"
            "30 B     -     (deleted and expired keys)\n");
}

TEST(DiskUsageTest, FormatsForPrograms) {
  EXPECT_EQ(UsageOfThreePages(1).Format(OutputFormat::kRaw, Colour::kOff), "2048\t3\tc/\n");
  EXPECT_EQ(UsageOfThreePages(2).Format(OutputFormat::kJson, Colour::kOff),
            R"({"largest":[{"prefix":"c/","keys":3,"stored_bytes":2048},)"
            R"({"key":"b\n","keys":1,"stored_bytes":1500}],"keys":16,"stored_bytes":3848,"absent_bytes":30})"
            "\n");
}

}  // namespace
}  // namespace lamppost::cli
