// The statistics and the load of an engine, for metrics. Plain values.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ENGINE_COUNTS_H_
#define LAMPPOST_SERVICES_RPC_CORE_ENGINE_COUNTS_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>

#include "services/rpc/core/record.h"

namespace lamppost::rpc {

// Statistics of an engine since its start.
class EngineCounts {
 public:
  struct Function {
    uint64_t started = 0;
    uint64_t results = 0;
    uint64_t errors = 0;    // Failures reported by the function.
    uint64_t unknowns = 0;  // Unknown outcomes that this server has recorded.
    uint64_t run_ms = 0;    // Total duration of completed runs.
  };

  // Reloading manifests can add function names without bound. Beyond this many names, further functions are
  // counted together as "other".
  static constexpr size_t kFunctionsMax = 1000;

  void Started(const std::string& function) { ++Of(function)->started; }
  void Ended(const std::string& function, const Outcome& outcome) {
    Function* const counts = Of(function);
    counts->run_ms += outcome.elapsed_ms;
    switch (outcome.kind) {
      case Outcome::Kind::kResult:
        ++counts->results;
        return;
      case Outcome::Kind::kError:
        ++counts->errors;
        return;
      case Outcome::Kind::kUnknown:
        ++counts->unknowns;
        return;
    }
  }

  const std::map<std::string, Function>& functions() const { return functions_; }

  uint64_t joined = 0;       // Calls that joined a request in progress on this server.
  uint64_t found = 0;        // Calls with an id that was already recorded, here or on another server.
  uint64_t replayed = 0;     // Replies that were marked as replayed.
  uint64_t interrupted = 0;  // Idempotent runs that a shutdown has interrupted. A retry repeats them.

 private:
  Function* Of(const std::string& function) {
    const auto it = functions_.find(function);
    if (it != functions_.end()) return &it->second;
    return &functions_[functions_.size() < kFunctionsMax ? function : "other"];
  }

  std::map<std::string, Function> functions_;
};

// The current load and its limits.
struct EngineLoad {
  size_t requests = 0;  // In progress.
  size_t requests_max = 0;
  uint64_t params_bytes = 0;
  uint64_t params_bytes_max = 0;
  size_t records = 0;  // Stored records: the count of the sweeper's latest scan, plus those created since.
  size_t records_max = 0;
  size_t marks = 0;  // Marks: records that only say that an id without a creation time has expired.
  size_t marks_max = 0;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_COUNTS_H_
