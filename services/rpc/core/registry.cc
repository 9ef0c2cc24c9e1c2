#include "services/rpc/core/registry.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/string_view.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/rpc/core/function.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kDescriptionBytesMax = 1024;
constexpr uint64_t kTimeLimitMsMax = uint64_t{24} * 3600 * 1000;
constexpr uint64_t kAbandonGraceMsMax = 3600 * 1000;
constexpr size_t kConcurrencyMax = 1000;
constexpr size_t kQueueMax = 100'000;
constexpr size_t kResultBytesMax = size_t{3} << 20;  // A gRPC message has at most 4 MiB.
constexpr size_t kNearestMax = 3;

absl::Status Invalid(absl::string_view message) {
  return InvalidInput(reasons::kFunctionInvalid, message);
}

template <typename T>
absl::Status CheckRange(absl::string_view name, T value, T min, T max, absl::string_view unit = "") {
  if (value >= min && value <= max) return absl::OkStatus();
  return Invalid(absl::StrCat(name, " must be ", min, unit, " to ", max, unit, ", not ", value, unit));
}

absl::Status CheckSpec(const FunctionSpec& spec) {
  if (!IsName(spec.name, kFunctionNameBytesMax))
    return Invalid("a function's name must have 1 to 64 characters of A-Z a-z 0-9 . _ -");
  if (spec.description.size() > kDescriptionBytesMax)
    return Invalid(absl::StrCat("description must be at most ", kDescriptionBytesMax, " bytes"));
  for (const absl::Status& status :
       {CheckRange<uint64_t>("time_limit", spec.time_limit_ms, 1, kTimeLimitMsMax, "ms"),
        CheckRange<uint64_t>("abandon_grace", spec.abandon_grace_ms, 0, kAbandonGraceMsMax, "ms"),
        CheckRange<size_t>("concurrency_max", spec.concurrency_max, 1, kConcurrencyMax),
        CheckRange<size_t>("queue_max", spec.queue_max, 0, kQueueMax),
        CheckRange<size_t>("result_bytes_max", spec.result_bytes_max, 1, kResultBytesMax)}) {
    if (!status.ok()) return status;
  }
  return absl::OkStatus();
}

// True if the name could be a misspelling: at most a third of its characters differ.
bool IsNear(size_t distance, absl::string_view name) {
  return distance <= std::max<size_t>(1, name.size() / 3);
}

}  // namespace

absl::Status Registry::Add(FunctionPtr function) {
  if (function == nullptr || function->params == nullptr || function->runnable == nullptr)
    return Invalid("a function needs a schema of its params and a runnable");
  const FunctionSpec& spec = function->spec;
  if (absl::Status status = CheckSpec(spec); !status.ok()) return status;
  const auto [existing, added] = functions_.emplace(spec.name, function);
  if (added) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kAlreadyExists, reasons::kFunctionExists,
      absl::StrCat("there is already a function ", spec.name, " (", existing->second->spec.source, ")"));
}

Registry::FunctionPtr Registry::Find(absl::string_view name) const {
  const auto found = functions_.find(name);
  return found == functions_.end() ? nullptr : found->second;
}

absl::Status Registry::UnknownError(absl::string_view name) const {
  const std::string shown = absl::Utf8SafeCHexEscape(name.substr(0, kFunctionNameBytesMax));
  std::string hint = "ListFunctions returns the available functions";
  for (const FunctionProblem& problem : problems_) {
    const std::string explanation = absl::StrCat(problem.file, ": ", problem.message);
    if (problem.file == absl::StrCat(name, ".json")) {
      return MakeError(absl::StatusCode::kNotFound, reasons::kFunctionUnusable,
                       absl::StrCat("the function \"", shown, "\" cannot be called: ", explanation));
    }
    if (absl::StartsWith(problem.file, "/")) hint = explanation;  // The functions directory itself.
  }
  const std::string lower = absl::AsciiStrToLower(name.substr(0, 2 * kFunctionNameBytesMax));
  std::vector<std::pair<size_t, std::string>> near;
  for (const auto& [each, function] : functions_) {
    const size_t distance = EditDistance(lower, absl::AsciiStrToLower(each));
    if (IsNear(distance, lower)) near.emplace_back(distance, each);
  }
  std::sort(near.begin(), near.end());
  if (near.size() > kNearestMax) near.resize(kNearestMax);
  std::vector<std::string> names;
  for (const auto& [distance, each] : near) names.push_back(absl::StrCat("\"", each, "\""));
  if (!names.empty()) hint = absl::StrCat("did you mean ", absl::StrJoin(names, " or "), "?");
  return MakeError(absl::StatusCode::kNotFound, reasons::kFunctionUnknown,
                   absl::StrCat("unknown function \"", shown, "\"; ", hint));
}

size_t EditDistance(absl::string_view a, absl::string_view b) {
  // Three rows of the distance table for prefixes of a (rows) and b (columns).
  std::vector<size_t> before(b.size() + 1), last(b.size() + 1), now(b.size() + 1);
  for (size_t j = 0; j <= b.size(); ++j) now[j] = j;
  for (size_t i = 1; i <= a.size(); ++i) {
    before.swap(last);
    last.swap(now);
    now[0] = i;
    for (size_t j = 1; j <= b.size(); ++j) {
      const size_t change = last[j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1);
      now[j] = std::min({last[j] + 1, now[j - 1] + 1, change});
      const bool swapped = i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
      if (swapped) now[j] = std::min(now[j], before[j - 2] + 1);
    }
  }
  return now[b.size()];
}

}  // namespace lamppost::rpc
