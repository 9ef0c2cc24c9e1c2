// The command line of the chaos program.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_OPTIONS_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_OPTIONS_H_

#include <cstdint>
#include <string>
#include <variant>

namespace lamppost::chaos {

enum class NetworkChoice { kAuto, kNamespaces, kProxy };

struct Options {
  int64_t seconds = 60;
  uint64_t seed = 1;
  int nodes = 3;
  bool has_witness = false;  // The last node is no member, but the witness of the others. Only in a long run.
  std::string durability = "sync";
  std::string history_path = {};  // Empty: the history is not written.
  NetworkChoice network = NetworkChoice::kAuto;
};

// Print the text and exit with the code.
struct ExitNow {
  int code = 0;
  std::string text;
};

std::variant<Options, ExitNow> ParseCommandLine(int argc, const char* const* argv);

// Returns the command that repeats the run.
std::string CommandOf(const Options& options);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_OPTIONS_H_
