// A library for LD_PRELOAD that lets a test move the wall clocks of running processes ahead, all at once.
//
// The file $WALL_CLOCK_FILE contains their lead in seconds, as an int64_t. libfaketime cannot do this job:
// Abseil passes its deadlines to the kernel directly, where they would lie years ahead.
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <unistd.h>

#include <cstdarg>
#include <cstdint>
#include <cstdlib>
#include <ctime>

namespace {

// Null until the library has started. The functions below may run earlier, within the allocator.
const volatile int64_t* lead_s = nullptr;
long (*real_syscall)(long, ...) = nullptr;

__attribute__((constructor)) void MapLead() {
  const int file = open(std::getenv("WALL_CLOCK_FILE"), O_RDONLY | O_CLOEXEC);
  void* const memory = mmap(nullptr, sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
  if (memory == MAP_FAILED) std::abort();
  close(file);
  lead_s = static_cast<int64_t*>(memory);
}

int64_t Lead() {
  return lead_s == nullptr ? 0 : *lead_s;
}

timespec ForKernel(const timespec& deadline) {
  return {deadline.tv_sec > Lead() ? deadline.tv_sec - Lead() : 0, deadline.tv_nsec};
}

}  // namespace

extern "C" long syscall(long number, ...) {
  if (real_syscall == nullptr)
    real_syscall = reinterpret_cast<long (*)(long, ...)>(dlsym(RTLD_NEXT, "syscall"));
  long words[6];
  va_list arguments;
  va_start(arguments, number);
  for (long& word : words) word = va_arg(arguments, long);
  va_end(arguments);
  timespec deadline;
  if (number == SYS_futex && (words[1] & FUTEX_CLOCK_REALTIME) != 0 && words[3] != 0) {
    deadline = ForKernel(*reinterpret_cast<const timespec*>(words[3]));
    words[3] = reinterpret_cast<long>(&deadline);
  }
  return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

extern "C" int clock_gettime(clockid_t clock, timespec* now) {
  const int result = static_cast<int>(syscall(SYS_clock_gettime, clock, now));
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += Lead();
  return result;
}

extern "C" int gettimeofday(timeval* now, void*) {
  timespec exact;
  clock_gettime(CLOCK_REALTIME, &exact);
  *now = {exact.tv_sec, exact.tv_nsec / 1000};
  return 0;
}

extern "C" time_t time(time_t* result) {
  timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (result != nullptr) *result = now.tv_sec;
  return now.tv_sec;
}

// A condition does not tell its clock, but no machine has run for 30 years.
extern "C" int pthread_cond_timedwait(pthread_cond_t* condition, pthread_mutex_t* mutex,
                                      const timespec* deadline) {
  if (deadline->tv_sec < 1'000'000'000)
    return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, deadline);
  const timespec real = ForKernel(*deadline);
  return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &real);
}
