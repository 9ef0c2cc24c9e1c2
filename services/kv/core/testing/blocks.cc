#include "services/kv/core/testing/blocks.h"

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"

namespace lamppost::kv::testing {

std::string PlayBlocks(const std::string& text,
                       absl::FunctionRef<absl::StatusOr<std::string>(const std::string&)> run) {
  std::string output;
  std::string result;
  bool has_error = false;  // In the current block, which may lack its line of dashes.
  bool in_expectation = false;
  for (absl::string_view line : absl::StrSplit(absl::StripSuffix(text, "\n"), '\n')) {
    if (line.empty()) in_expectation = false;
    if (in_expectation) continue;
    absl::StrAppend(&result, line, "\n");
    if (line == "----") {
      in_expectation = true;
      absl::StrAppend(&result, output.empty() ? "ok\n" : output);
      output.clear();
      has_error = false;
    } else if (!line.empty() && line[0] != '#') {
      const absl::StatusOr<std::string> printed = run(std::string(line));
      has_error |= !printed.ok();
      output += printed.ok() ? *printed : absl::StrCat(printed.status().message(), "\n");
    }
  }
  return has_error ? result + output : result;
}

}  // namespace lamppost::kv::testing
