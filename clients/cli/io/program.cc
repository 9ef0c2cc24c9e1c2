#include "clients/cli/io/program.h"

#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"

namespace lamppost::cli {

absl::Status RunToItsEnd(std::vector<std::string> words) {
  std::vector<char*> pointers;
  for (std::string& word : words) pointers.push_back(word.data());
  pointers.push_back(nullptr);
  pid_t child = 0;
  int result = -1;
  if (posix_spawnp(&child, pointers[0], nullptr, nullptr, pointers.data(), environ) == 0)
    waitpid(child, &result, 0);
  if (result == 0) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat("'", absl::StrJoin(words, " "), "' has failed"));
}

}  // namespace lamppost::cli
