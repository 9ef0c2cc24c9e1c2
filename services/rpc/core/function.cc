#include "services/rpc/core/function.h"

#include <string>

#include "absl/strings/str_cat.h"
#include "services/common/reasons.h"
#include "services/rpc/core/json.h"

namespace lamppost::rpc {

RunResult MakeResult(const Json& result, size_t result_bytes_max) {
  FunctionError error;
  if (DepthOf(result) > kJsonDepthMax) {
    error.reason = reasons::kResultTooDeep;
    error.message = absl::StrCat("the result is nested more than ", kJsonDepthMax, " levels deep");
    return error;
  }
  if (!IsExact(result)) {
    error.reason = reasons::kResultNotExact;
    error.message =
        "the result contains a whole number beyond 2^53, which would be rounded; return it as a string";
    return error;
  }
  std::string text = CanonicalText(result);
  if (text.size() <= result_bytes_max) return text;
  error.reason = reasons::kResultTooLarge;
  error.message = absl::StrCat("the result has ", text.size(), " bytes; the limit is ", result_bytes_max,
                               " (result_bytes_max)");
  return error;
}

}  // namespace lamppost::rpc
