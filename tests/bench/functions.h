// Measures the calls a second of lamppost-rpc. The server has its defaults, so it records each call on its
// disk.
#ifndef LAMPPOST_TESTS_BENCH_FUNCTIONS_H_
#define LAMPPOST_TESTS_BENCH_FUNCTIONS_H_

#include <string>

#include "absl/status/status.h"
#include "tests/bench/report.h"

namespace lamppost::bench {

// Calls three functions that return their params: a built-in one, a worker in Python, and a process for each
// call. Starts the server below `directory`, and adds the ratios to the built-in function to the report.
absl::Status MeasureFunctions(const std::string& directory, Report* report);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_FUNCTIONS_H_
