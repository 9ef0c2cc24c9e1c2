// Decides what `lamppost setup` does at a host. Planning only asks questions, so a refusal changes nothing.
#ifndef LAMPPOST_CLIENTS_CLI_SETUP_PLAN_H_
#define LAMPPOST_CLIENTS_CLI_SETUP_PLAN_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "clients/cli/setup/join_secret.h"
#include "clients/cli/setup/layout.h"
#include "services/common/address.h"
#include "services/security/secret.h"

namespace lamppost::cli {

// The command line.
struct SetupRequest {
  std::vector<std::string> hosts;  // Empty: as installed.
  bool is_pair = false;
  std::string witness;
  int redis_port = 0;
  std::string id;  // Empty: the server whose address this host has.
  bool joins = false;
  std::string secret_file;  // Empty: the user types the secret.
  bool keeps_password = false;
  std::string user = "app";
};

// What a running server says about itself.
struct ServerFacts {
  std::string id;
  bool serves_redis = false;
  bool has_witness = false;
  bool is_pair = false;
};

// The questions to this host, its network and its user.
class SetupHost {
 public:
  virtual ~SetupHost() = default;

  // Returns nothing if there is no such file.
  virtual std::optional<std::string> Read(const std::string& path) = 0;
  // Returns the names in the folder, or none if it does not exist.
  virtual std::vector<std::string> List(const std::string& folder) = 0;
  // Whether the name or IP address belongs to an interface of this host.
  virtual bool HasAddress(const std::string& host) = 0;
  // Whether a server could listen on the port now.
  virtual absl::Status CheckPortIsFree(int port) = 0;
  // Returns whether a program listens at the address, or an error if its host does not answer.
  virtual absl::StatusOr<bool> IsListening(const Address& address) = 0;
  // Returns an error if no server with this secret answers at the address. With a witness's secret, a node of
  // its cluster passes the TLS handshake, and then answers UNAUTHENTICATED.
  virtual absl::StatusOr<ServerFacts> AskServer(const Address& address, const security::Secret& secret) = 0;
  virtual absl::StatusOr<std::string> AskUserForSecret() = 0;
  virtual absl::StatusOr<std::string> AskUserForPassword() = 0;
};

struct SetupFile {
  enum class Reader { kEveryone, kRoot, kService };

  std::string path;
  std::string text;
  Reader reader;
};

struct SetupPlan {
  // Where this host reaches its own server.
  Address LocalAddress() const { return {AddressScheme::kHttps, "127.0.0.1", self.address.port}; }
  std::string Unit() const { return "lamppost-kv@" + self.id; }
  // Returns the command for another host, and the text that this command asks for. REQUIRES: this host is not
  // the witness.
  std::string CommandFor(const Server& server) const;
  std::string SecretFor(const Server& server) const;

  Layout layout;
  Server self;
  JoinSecret secrets;
  std::string new_password = {};     // The application's password, if this run has generated it.
  bool names_ids = false;            // The hosts may not see their own addresses, so each command has --id.
  bool is_secret_unchecked = false;  // This host is the witness, and has reached no node.

  // Write the files in this order, and then run the commands.
  std::vector<SetupFile> files = {};
  std::vector<std::vector<std::string>> commands = {};
};

// Checks the request against the host, and returns the steps that are missing there. Except for the witness,
// it changes nothing of an installation. The message of an error says what the user has to do.
absl::StatusOr<SetupPlan> PlanSetup(const SetupRequest& request, SetupHost* host);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SETUP_PLAN_H_
