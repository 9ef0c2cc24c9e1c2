// The clocks, random numbers, name and files of this machine. Thread-safe. Pure code gets them as inputs.
#ifndef LAMPPOST_SERVICES_COMMON_HOST_H_
#define LAMPPOST_SERVICES_COMMON_HOST_H_

#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost {

// The time of std::chrono::steady_clock, which never falls.
uint64_t MonotonicUs();
uint64_t MonotonicMs();
// The time since 1970 by the wall clock, which may jump.
uint64_t UnixUs();
uint64_t UnixMs();
// The processor time of the calling thread.
double ThreadCpuSeconds();

// From the system's generator, so no two processes get the same sequence.
uint64_t RandomNumber();
std::string RandomName();  // 32 hexadecimal digits.

std::string HostName();  // Empty if it is unknown.

// Writes all bytes to a blocking descriptor, or returns false and sets errno. Safe in a signal handler.
bool WriteAll(int fd, absl::string_view bytes);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_HOST_H_
