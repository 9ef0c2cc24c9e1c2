// The program of ./run fuzz: runs libFuzzer on the target named by LAMPPOST_FUZZ_TARGET.
#include <cstdio>
#include <cstdlib>

#include "tests/fuzz/fuzz.h"
#include "third_party/compat/library_log.h"

namespace {

lamppost::fuzz::Target Chosen() {
  const char* const name = std::getenv("LAMPPOST_FUZZ_TARGET");
  const auto target = lamppost::fuzz::Targets().find(name == nullptr ? "" : name);
  if (target != lamppost::fuzz::Targets().end()) return target->second;
  std::fprintf(stderr, "LAMPPOST_FUZZ_TARGET does not name a target\n");
  std::exit(2);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  static const lamppost::fuzz::Target target = Chosen();
  target(data, size);
  return 0;
}

extern "C" int LLVMFuzzerInitialize(int*, char***) {
  // Protobuf would log every message that it cannot parse.
  lamppost::SetLibraryLogHandler(nullptr);
  return 0;
}
