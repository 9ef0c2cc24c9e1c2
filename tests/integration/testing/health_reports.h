// Reads the health of a cluster as an operator does: from `lamppost status` and from the log.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_HEALTH_REPORTS_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_HEALTH_REPORTS_H_

#include <string>

#include "absl/status/status.h"
#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {

// Returns the row "health" of `lamppost status`, or the error of the command.
inline std::string ShownHealth(const Node& node) {
  const Finished status = RunLamppostAt(node.address(), {"status"});
  for (absl::string_view line : absl::StrSplit(status.out, '\n')) {
    if (absl::ConsumePrefix(&line, "health ")) return std::string(absl::StripAsciiWhitespace(line));
  }
  return status.err;
}

inline absl::Status WaitInSync(const Node& node) {
  return WaitFor(node.id() + " to be in sync", kPatience, [&] { return ShownHealth(node) == "in sync"; });
}

// Kills C, and waits until the status and the log of both A and B report it.
inline absl::Status KillAndWaitForReports(Cluster* cluster) {
  const Node& a = *cluster->node("A");
  const Node& b = *cluster->node("B");
  const size_t a_logged = a.Log().size();
  const size_t b_logged = b.Log().size();
  const auto reports = [](const Node& node, size_t logged_before) {
    return absl::StrContains(node.Log().substr(logged_before), "peer C is unreachable: ") &&
           ShownHealth(node) == "C is unreachable";
  };
  cluster->node("C")->Kill();
  return WaitFor("A and B to report C", kPatience,
                 [&] { return reports(a, a_logged) && reports(b, b_logged); });
}

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_HEALTH_REPORTS_H_
