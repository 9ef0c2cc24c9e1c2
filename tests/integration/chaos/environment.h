// Chooses the network and the disk of a run from those that this machine can provide.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_ENVIRONMENT_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_ENVIRONMENT_H_

#include <functional>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "tests/integration/chaos/arena.h"
#include "tests/integration/chaos/network.h"
#include "tests/integration/chaos/options.h"

namespace lamppost::chaos {

struct RunEnvironment {
  std::unique_ptr<Network> network;
  SmallDisk small_disk = SmallDisk::kNone;
};

// Enters private namespaces if possible, so call it once, while the process has a single thread. `log`
// receives a line for each feature that the machine lacks.
absl::StatusOr<RunEnvironment> PrepareEnvironment(const Options& options,
                                                  const std::function<void(const std::string&)>& log);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_ENVIRONMENT_H_
