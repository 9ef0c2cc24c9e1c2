// The registry: all functions by name.
#ifndef LAMPPOST_SERVICES_RPC_CORE_REGISTRY_H_
#define LAMPPOST_SERVICES_RPC_CORE_REGISTRY_H_

#include <cstddef>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/rpc/core/function.h"

namespace lamppost::rpc {

// Why a manifest does not define a function.
struct FunctionProblem {
  // The name of the manifest, or the path of the functions directory if that is unreadable.
  std::string file;
  std::string message;
};

// Built once and then shared as `const Registry`, which is immutable and thread-safe.
class Registry {
 public:
  using FunctionPtr = std::shared_ptr<const Function>;

  // INVALID_ARGUMENT (FUNCTION_INVALID): the name or a limit is out of range. ALREADY_EXISTS
  // (FUNCTION_EXISTS).
  absl::Status Add(FunctionPtr function);
  void AddProblem(FunctionProblem problem) { problems_.push_back(std::move(problem)); }

  // Returns null if there is no function with this name.
  FunctionPtr Find(absl::string_view name) const;
  // Explains why Find returns null. NOT_FOUND: FUNCTION_UNUSABLE with the error in its manifest or program,
  // or FUNCTION_UNKNOWN with the most similar names.
  absl::Status UnknownError(absl::string_view name) const;
  const std::map<std::string, FunctionPtr, std::less<>>& functions() const { return functions_; }
  const std::vector<FunctionProblem>& problems() const { return problems_; }

 private:
  std::map<std::string, FunctionPtr, std::less<>> functions_;
  std::vector<FunctionProblem> problems_;
};

// The number of insertions, deletions, substitutions and swaps that turn one text into the other.
size_t EditDistance(absl::string_view a, absl::string_view b);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_REGISTRY_H_
