// Kills ReplaceStore before each of its system calls in turn.
#include <signal.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

#include <filesystem>
#include <set>
#include <string>

#include "gtest/gtest.h"
#include "services/storage/data_directory.h"
#include "services/storage/testing/test_files.h"

namespace lamppost::kv {
namespace {

// The parameter says whether the data directory is a symbolic link, which is treated like a mount point.
class ReplaceStoreTest : public ::testing::TestWithParam<bool> {
 protected:
  using Names = std::multiset<std::string>;
  static constexpr const char* kFiles[] = {"CURRENT", "MANIFEST-000001", "000002.log", "PEERS"};

  void Reset() {
    std::filesystem::remove_all(root_);
    std::filesystem::create_directories(root_ + "/volume");
    if (GetParam()) std::filesystem::create_directory_symlink(root_ + "/volume", directory_);
    WriteStore(directory_, "old");
  }

  // Each file holds the name of its store.
  static void WriteStore(const std::string& directory, const std::string& name) {
    std::filesystem::create_directories(directory);
    for (const char* file : kFiles) WriteBytes(directory + "/" + file, name);
  }

  // Returns the name of the store, "none", or "mixed" unless its files are complete and from one store.
  static std::string StoreIn(const std::string& directory) {
    std::set<std::string> names;
    for (const char* file : kFiles) {
      const std::string path = directory + "/" + file;
      names.insert(std::filesystem::exists(path) ? ReadBytes(path) : "none");
    }
    return names.size() == 1 ? *names.begin() : "mixed";
  }

  Names NamesOfFormerStores() const {
    Names names;
    for (const std::string& path : FormerStores(directory_)) names.insert(StoreIn(path));
    return names;
  }

  std::string FormerStore(const std::string& name) const {
    for (const std::string& path : FormerStores(directory_)) {
      if (StoreIn(path) == name) return path;
    }
    return "";
  }

  std::string Stage(const std::string& name) const {
    std::filesystem::remove_all(StagingDirectory(directory_));
    WriteStore(StagingDirectory(directory_), name);
    return StagingDirectory(directory_);
  }

  // Returns false if ReplaceStore has finished before that many system calls.
  bool ReplaceAndKill(const std::string& successor, int system_calls) const {
    const pid_t child = fork();
    if (child == 0) {
      if (ptrace(PTRACE_TRACEME, 0, nullptr, nullptr) != 0) _exit(2);
      raise(SIGSTOP);
      _exit(ReplaceStore(directory_, successor).ok() ? 0 : 1);
    }
    int status = 0;
    waitpid(child, &status, 0);
    // The child stops both before and after each call.
    for (int stop = 0; stop < 2 * system_calls && WIFSTOPPED(status); ++stop) {
      ptrace(PTRACE_SYSCALL, child, nullptr, nullptr);
      waitpid(child, &status, 0);
    }
    if (!WIFSTOPPED(status)) {
      EXPECT_EQ(status, 0);
      return false;
    }
    kill(child, SIGKILL);
    waitpid(child, &status, 0);
    return true;
  }

  // The files are no real store, so the check itself fails.
  void StartNode() const { CheckDataFiles(PrepareDataDirectory(directory_).value()).IgnoreError(); }

  const std::string root_ = ::testing::TempDir() + "/replace_store";
  const std::string directory_ = root_ + "/kv-A";
};

TEST_P(ReplaceStoreTest, KeepsBothStoresOnTheVolume) {
  Reset();
  const std::string former = ReplaceStore(directory_, Stage("new")).value();
  EXPECT_EQ(StoreIn(directory_), "new");
  EXPECT_EQ(StoreIn(former), "old");
  EXPECT_EQ(StoreIn(root_ + "/volume"), GetParam() ? "new" : "none");
  EXPECT_EQ(former.rfind(directory_ + (GetParam() ? "/before-" : ".before-"), 0), 0u) << former;

  ASSERT_TRUE(ReplaceStore(directory_, "").ok());
  EXPECT_TRUE(CheckDataFiles(PrepareDataDirectory(directory_).value()).ok()) << "a node can start empty";
  EXPECT_EQ(ReplaceStore(directory_, "").value(), "");
  EXPECT_EQ(NamesOfFormerStores(), (Names{"new", "old"}));
}

TEST_P(ReplaceStoreTest, KilledRestoreOrJoinCanBeRepeated) {
  for (const bool joins : {false, true}) {
    int system_calls = 0;
    for (bool is_killed = true; is_killed; ++system_calls) {
      SCOPED_TRACE(system_calls);
      Reset();
      is_killed = ReplaceAndKill(joins ? "" : Stage("new"), system_calls);
      ASSERT_TRUE(ReplaceStore(directory_, joins ? "" : Stage("again")).ok());
      ASSERT_EQ(StoreIn(directory_), joins ? "none" : "again");
      ASSERT_EQ(NamesOfFormerStores().count("old"), 1u);
      ASSERT_EQ(NamesOfFormerStores().count("mixed"), 0u);
    }
    EXPECT_GT(system_calls, 5);
  }
}

TEST_P(ReplaceStoreTest, KilledRestoreOrJoinLeavesAWholeStoreAndCanBeUndone) {
  for (const bool joins : {false, true}) {
    for (int system_calls = 0, is_killed = true; is_killed; ++system_calls) {
      SCOPED_TRACE(system_calls);
      Reset();
      is_killed = ReplaceAndKill(joins ? "" : Stage("new"), system_calls);
      StartNode();
      ASSERT_NE(StoreIn(directory_), "mixed");
      if (StoreIn(directory_) == "old") continue;
      ASSERT_TRUE(ReplaceStore(directory_, FormerStore("old")).ok());
      ASSERT_EQ(StoreIn(directory_), "old");
    }
  }
}

TEST_P(ReplaceStoreTest, KilledUndoLosesNeitherStore) {
  for (int system_calls = 0, is_killed = true; is_killed; ++system_calls) {
    SCOPED_TRACE(system_calls);
    Reset();
    const std::string former = ReplaceStore(directory_, Stage("new")).value();
    is_killed = ReplaceAndKill(former, system_calls);
    if (std::filesystem::exists(former)) {
      ASSERT_TRUE(ReplaceStore(directory_, former).ok());
    }
    StartNode();
    ASSERT_EQ(StoreIn(directory_), "old");
    ASSERT_EQ(NamesOfFormerStores(), Names{"new"});
  }
}

TEST_P(ReplaceStoreTest, UndoKeepsOtherEntriesOfTheFormerStore) {
  Reset();
  const std::string former = ReplaceStore(directory_, Stage("new")).value();
  std::filesystem::create_directory(former + "/lost+found");
  WriteStore(former + "/before-1", "older");
  ASSERT_TRUE(ReplaceStore(directory_, former).ok());
  EXPECT_EQ(StoreIn(directory_), "old");
  EXPECT_EQ(NamesOfFormerStores(), Names{"new"});
  const std::string rest = GetParam() ? RestoreLeftovers(root_ + "/volume").back() : directory_;
  EXPECT_EQ(StoreIn(rest + "/before-1"), "older");
}

INSTANTIATE_TEST_SUITE_P(DirectoryAndLink, ReplaceStoreTest, ::testing::Bool());

}  // namespace
}  // namespace lamppost::kv
