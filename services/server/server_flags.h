// Command line options of all servers.
#ifndef LAMPPOST_SERVICES_SERVER_SERVER_FLAGS_H_
#define LAMPPOST_SERVICES_SERVER_SERVER_FLAGS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/common/address.h"
#include "services/common/log.h"
#include "services/security/tls.h"

namespace CLI {
class App;
}

namespace lamppost {

// Tells a program to print the text and exit instead of serving. The code is 0 after --help and --version,
// and 2 after wrong usage.
struct ExitNow {
  int code = 0;
  std::string text;
};

// The options as given on the command line.
struct ServerFlags {
  std::string program;  // Such as lamppost-kv. ParseFlags sets it.
  int port = -1;
  std::string listen;
  bool insecure = false;
  security::TlsFiles tls;
  std::vector<std::string> allowed_origins;
  std::string drain_timeout = "5s";
  uint64_t memory_bytes_max = 0;
  int metrics_port = -1;  // -1: not given.
  std::string metrics_listen;
  std::string log_level = "info";
  std::string log_format = "logfmt";
  std::vector<std::string> warnings;  // About environment variables that ParseFlags has ignored.
};

// The checked options.
struct ServerSettings {
  std::vector<Address> listen;               // Port 0 selects any free port.
  security::TlsFiles tls;                    // Empty: plain text.
  std::vector<std::string> allowed_origins;  // See HttpGatewayOptions.
  uint64_t drain_ms = 0;
  uint64_t memory_bytes_max = 0;   // See ServerOptions::process_bytes_max.
  std::optional<Address> metrics;  // The address for metrics; port 0 selects any free port.
  LogOptions log;
  std::vector<std::string> warnings;  // The program logs them at its start.
  // If the server listens on loopback only by default: how to accept other clients. Otherwise empty.
  std::string listen_hint;
};

// Whether other options than --insecure require plain text beyond this machine.
enum class PlainText { kNotRequested, kRequested };

// Declares --port. Separate from the other options, so that it comes first in the help. default_port must be
// the port that the `lamppost` command uses by default. It must also equal the option's variable in the
// Dockerfile, because it applies when Kubernetes or Docker overwrites that variable with a service's address.
void DeclarePort(CLI::App* app, int default_port, ServerFlags* flags);
// Declares all options but --port. listen_default: describes the default of --listen.
void DeclareServerFlags(CLI::App* app, absl::string_view listen_default, ServerFlags* flags);

// Parses the command line. Takes missing options from the environment: --data-dir of lamppost-kv from
// LAMPPOST_KV_DATA_DIR. Ignores empty variables, and those that Kubernetes and Docker set for services with
// names such as lamppost-kv. Returns nothing on success; the caller then checks the values.
std::optional<ExitNow> ParseFlags(CLI::App* app, absl::string_view program, int argc, const char* const* argv,
                                  ServerFlags* flags);

// Checks the options and fills in the settings. TLS needs a secret or all three files, and makes the server
// listen on every interface. Plain text beyond this machine requires an explicit option. callers_can:
// describes the access of callers in the warning about plain text, such as "read and write everything".
// Errors are UsageErrors.
absl::Status CheckServerFlags(const ServerFlags& flags, PlainText plain_text, absl::string_view callers_can,
                              ServerSettings* settings);

// With a secret, selects the place of the files that the server issues: $RUNTIME_DIRECTORY, which systemd
// sets, or else the data directory.
void PlaceIssuedFiles(const std::string& data_directory, ServerSettings* settings);

// Returns the address for the value of an option such as --listen. Errors are UsageErrors.
absl::StatusOr<Address> ListenAddressOf(absl::string_view option, std::string host, int port);

// Adds a warning if --enable-faults lets clients on other hosts inject faults. On loopback, the field in the
// server's start line is enough. callers_can: the effect of a fault, such as "make calls fail".
void WarnAboutRemoteFaults(absl::string_view callers_can, ServerSettings* settings);

// Logs an error that makes the server exit, with advice if a port is in use.
void LogFatalError(absl::string_view message, const absl::Status& error);

absl::Status UsageError(absl::string_view message);
ExitNow WrongUsage(absl::string_view program, const absl::Status& error);

// Returns the default data directory: $STATE_DIRECTORY, which systemd sets, or else `otherwise`.
std::string DefaultDataDirectory(absl::string_view otherwise);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_SERVER_FLAGS_H_
