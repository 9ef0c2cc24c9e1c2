// Ports for servers that a test restarts on the same port.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_PORTS_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_PORTS_H_

#include <vector>

#include "absl/status/statusor.h"

namespace lamppost::testing {

// Returns a free TCP port on loopback. It is outside the range from which the system assigns ports. No other
// test gets it while this process runs, because each port is claimed with a lock.
absl::StatusOr<int> ReservePort();
absl::StatusOr<std::vector<int>> ReservePorts(int count);

// Opens a listening socket on loopback and stores its port in *port. Returns -1 on failure.
int ListenOnLoopback(int* port);

// Connects from the address `source` to a port on loopback. Returns -1 if nothing listens there.
int ConnectToLoopback(int port, const char* source = "127.0.0.1");

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_PORTS_H_
