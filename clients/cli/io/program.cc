#include "clients/cli/io/program.h"

#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"

namespace lamppost::cli {

absl::Status RunToItsEnd(std::vector<std::string> words) {
  const std::vector<char*> pointers = Pointers(&words);
  pid_t child = 0;
  int result = -1;
  if (posix_spawnp(&child, pointers[0], nullptr, nullptr, pointers.data(), environ) == 0)
    waitpid(child, &result, 0);
  if (result == 0) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat("'", absl::StrJoin(words, " "), "' failed"));
}

std::vector<std::string> EnvironmentWith(const std::map<std::string, std::string>& variables) {
  std::vector<std::string> all;
  for (char** entry = environ; *entry != nullptr; ++entry) {
    const std::string text = *entry;
    if (!variables.contains(text.substr(0, text.find('=')))) all.push_back(text);
  }
  for (const auto& [name, value] : variables) all.push_back(absl::StrCat(name, "=", value));
  return all;
}

std::vector<char*> Pointers(std::vector<std::string>* texts) {
  std::vector<char*> pointers;
  for (std::string& text : *texts) pointers.push_back(text.data());
  pointers.push_back(nullptr);
  return pointers;
}

}  // namespace lamppost::cli
