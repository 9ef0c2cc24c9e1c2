#include "services/kv/snapshot/backup_folder.h"

#include "gtest/gtest.h"
#include "services/kv/snapshot/restore.h"

namespace lamppost::kv {
namespace {

TEST(BackupFolderTest, TellsAnEmptyStartFromARestore) {
  const Origin first = {"A", 11}, second = {"A", 22}, third = {"A", 33};
  const BackupHistory of_first = {"first", 1, 1, {{first, 900}}};
  const BackupHistory of_second = {"second", 2, 2, {{second, 1900}}};
  for (const bool is_hybrid : {false, true}) {
    EXPECT_EQ(UnrestoredBackup({of_first}, {1, {{first, 1500}}, is_hybrid}), "");
    EXPECT_EQ(UnrestoredBackup({of_second, of_first}, {2, {{second, 2500}}, is_hybrid}), "first");
    EXPECT_EQ(UnrestoredBackup({of_second, of_first}, {3, {{third, 2500}}, is_hybrid}), "second");
    EXPECT_EQ(UnrestoredBackup({of_second, of_first}, {3, {{first, 900}, {third, 2500}}, is_hybrid}), "");
  }
  EXPECT_EQ(UnrestoredBackup({of_second}, {3, {{first, 900}, {third, 2500}}, true}), "");
  EXPECT_EQ(UnrestoredBackup({of_second}, {3, {{third, 5}}, false}), "second")
      << "a logical counter is no time";
}

TEST(BackupFolderTest, RestoreOfAnotherPairsBackupIsNoEmptyStart) {
  const BackupHistory local = {"local", 1, 1, {{{"A", 11}, 900}}};
  const VersionVector foreign = {{{"A", 22}, 2500}};
  EXPECT_EQ(UnrestoredBackup({local}, {2, foreign, true}), "local");
  EXPECT_EQ(UnrestoredBackup({local}, {RestoredClusterId(2), foreign, true}), "");
}

}  // namespace
}  // namespace lamppost::kv
