// The setup command: answers the questions of setup/plan.h for the real host, and carries the plan out.
#include <fcntl.h>
#include <ifaddrs.h>
#include <netdb.h>
#include <pwd.h>
#include <spawn.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <termios.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/setup/plan.h"
#include "clients/cli/setup/settings.h"
#include "clients/cpp/resolver.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/secret.h"
#include "services/security/tls.h"

namespace lamppost::cli {
namespace {

constexpr char kServiceUser[] = "lamppost";
constexpr int64_t kAnswerTimeoutMs = 5'000;
constexpr int64_t kStartTimeoutMs = 60'000;

enum class Patience { kNone, kWaitForStart };

absl::StatusOr<ServerFacts> FactsOfServer(const Address& address, const security::Secret& secret,
                                          Patience patience) {
  // A server with several secrets shows clients the certificate of the last one.
  security::Secrets trusted = security::ReadSecretFile(kSecretPath).value_or(security::Secrets());
  trusted.push_back(secret);
  const absl::StatusOr<std::string> authorities = security::AuthoritiesOf(trusted);
  if (!authorities.ok()) return authorities.status();
  security::ClientMaterial material;
  material.authorities = *authorities;
  client::ClientOptions options;
  options.credentials =
      security::MakeClientCredentials(material, secret.AdminToken(), security::ServerCheck::kHost);
  options.nodes = {address};
  options.timeout_ms = patience == Patience::kWaitForStart ? kStartTimeoutMs : kAnswerTimeoutMs;
  options.retry.attempts_max = patience == Patience::kWaitForStart ? 1000 : 3;
  options.retry.backoff_max_ms = 250;
  options.retry.budget_tokens_max = client::kNoRetryBudget;
  const client::Result<kv::v1::StatusResponse> status = client::Client(std::move(options)).Status();
  if (!status.ok()) return status.status;
  return ServerFacts{status.response.node_id(), status.response.has_redis(),
                     status.response.pair().has_witness(), status.response.has_pair()};
}

client::IpAddresses OwnAddresses() {
  client::IpAddresses addresses;
  ifaddrs* interfaces = nullptr;
  if (getifaddrs(&interfaces) != 0) return addresses;
  for (const ifaddrs* each = interfaces; each != nullptr; each = each->ifa_next) {
    if (each->ifa_addr == nullptr) continue;
    const socklen_t size = each->ifa_addr->sa_family == AF_INET ? sizeof(sockaddr_in) : sizeof(sockaddr_in6);
    char ip[NI_MAXHOST];
    if (getnameinfo(each->ifa_addr, size, ip, sizeof ip, nullptr, 0, NI_NUMERICHOST) == 0)
      addresses.insert(ip);
  }
  freeifaddrs(interfaces);
  return addresses;
}

// Returns 0 or errno.
int TryToConnect(const std::string& ip, int port) {
  addrinfo hints = {};
  hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* info = nullptr;
  if (getaddrinfo(ip.c_str(), absl::StrCat(port).c_str(), &hints, &info) != 0) return EINVAL;
  const int fd = socket(info->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const timeval limit{kAnswerTimeoutMs / 1000, 0};
  const bool is_connected = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) == 0 &&
                            connect(fd, info->ai_addr, info->ai_addrlen) == 0;
  const int error = is_connected ? 0 : errno;
  if (fd >= 0) close(fd);
  freeaddrinfo(info);
  return error == EINPROGRESS ? ETIMEDOUT : error;
}

class RealSetupHost : public SetupHost {
 public:
  explicit RealSetupHost(Context* context) : context_(context) {}

  std::optional<std::string> Read(const std::string& path) override {
    std::error_code error;
    if (!std::filesystem::exists(path, error)) return std::nullopt;
    return ReadFile(path).value_or("");
  }

  std::vector<std::string> List(const std::string& folder) override {
    std::vector<std::string> names;
    std::error_code error;
    for (const auto& entry : std::filesystem::directory_iterator(folder, error))
      names.push_back(entry.path().filename().string());
    return names;
  }

  bool HasAddress(const std::string& host) override {
    const client::IpAddresses own = OwnAddresses();
    for (const std::string& ip : client::LookUpHost(host)) {
      if (IsLoopback(ip) || own.contains(ip)) return true;
    }
    return false;
  }

  absl::Status CheckPortIsFree(int port) override {
    return ProbePort({AddressScheme::kNone, "0.0.0.0", port});
  }

  absl::StatusOr<bool> IsListening(const Address& address) override {
    absl::StatusOr<bool> result = absl::NotFoundError("its name is unknown");
    for (const std::string& ip : client::LookUpHost(address.host)) {
      const int error = TryToConnect(ip, address.port);
      if (error == 0) return true;
      if (error == ECONNREFUSED) result = false;
      if (!result.ok()) result = absl::UnavailableError(std::strerror(error));
    }
    return result;
  }

  absl::StatusOr<ServerFacts> AskServer(const Address& address, const security::Secret& secret) override {
    return FactsOfServer(address, secret, Patience::kNone);
  }

  absl::StatusOr<std::string> AskUserForSecret() override {
    const std::string& path = context_->arguments().setup.secret_file;
    return path.empty() ? AskUser("secret") : ReadInput(path, context_->io().in);
  }

  absl::StatusOr<std::string> AskUserForPassword() override {
    if (const char* password = std::getenv("REDISCLI_AUTH")) return std::string(password);
    return AskUser("application's password");
  }

 private:
  // Reads a line from stdin. A terminal does not show it.
  absl::StatusOr<std::string> AskUser(absl::string_view what) {
    const Io& io = context_->io();
    termios before = {};
    const bool is_terminal = tcgetattr(io.in_fd, &before) == 0;
    if (is_terminal) {
      termios hidden = before;
      hidden.c_lflag = (hidden.c_lflag & ~tcflag_t{ECHO}) | ECHONL;
      tcsetattr(io.in_fd, TCSANOW, &hidden);
      *io.err << "Paste the " << what << " (it stays hidden): " << std::flush;
    }
    std::string line;
    const bool has_line = static_cast<bool>(std::getline(*io.in, line));
    if (is_terminal) tcsetattr(io.in_fd, TCSANOW, &before);
    if (!has_line) return absl::InvalidArgumentError(absl::StrCat("expected the ", what, " on stdin"));
    return std::string(absl::StripSuffix(line, "\r"));
  }

  Context* const context_;
};

// The file has its final owner and mode before it gets its name. `service`: the user of the unit.
absl::Status InstallFile(const SetupFile& file, uid_t service) {
  using Reader = SetupFile::Reader;
  std::string temporary = file.path + ".XXXXXX";
  const int fd = mkostemp(temporary.data(), O_CLOEXEC);
  // The group gets no rights, because applications join it for the Unix socket.
  const bool is_written =
      fd >= 0 && write(fd, file.text.data(), file.text.size()) == static_cast<ssize_t>(file.text.size()) &&
      fchown(fd, file.reader == Reader::kService ? service : 0, 0) == 0 &&
      fchmod(fd, file.reader == Reader::kEveryone ? 0644 : 0600) == 0 && fsync(fd) == 0 &&
      rename(temporary.c_str(), file.path.c_str()) == 0 && syncfs(fd) == 0;
  const std::string reason = std::strerror(errno);
  if (fd >= 0) close(fd);
  if (is_written) return absl::OkStatus();
  unlink(temporary.c_str());
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kFileNotWritten,
      absl::StrCat("cannot write ", file.path, ": ", reason, "; correct that, and run setup again"));
}

absl::Status RunToItsEnd(std::vector<std::string> words) {
  std::vector<char*> pointers;
  for (std::string& word : words) pointers.push_back(word.data());
  pointers.push_back(nullptr);
  pid_t child = 0;
  int result = -1;
  if (posix_spawnp(&child, pointers[0], nullptr, nullptr, pointers.data(), environ) == 0)
    waitpid(child, &result, 0);
  if (result == 0) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat("'", absl::StrJoin(words, " "), "' has failed"));
}

absl::Status StartUnits(const SetupPlan& plan) {
  for (const std::vector<std::string>& command : plan.commands) {
    if (absl::Status status = RunToItsEnd(command); !status.ok()) return status;
  }
  return FactsOfServer(plan.LocalAddress(), plan.secrets.secret, Patience::kWaitForStart).status();
}

// The servers whose commands this run prints. A host that joins has got its own command from such a list.
std::vector<Server> InvitedServers(const SetupRequest& request, const SetupPlan& plan) {
  if (request.joins || plan.self.is_witness()) return {};
  std::vector<Server> servers = plan.layout.Servers();
  std::erase_if(servers, [&plan](const Server& server) { return server.id == plan.self.id; });
  return servers;
}

std::string RedisUrlOf(const SetupRequest& request, const SetupPlan& plan) {
  return absl::StrCat("redis://", request.user, ":", plan.new_password,
                      "@localhost:", plan.layout.redis_port);
}

std::string SetupJson(const SetupRequest& request, const SetupPlan& plan) {
  Json json = {{"id", plan.self.id}, {"hosts", Json::array()}};
  for (const Server& server : InvitedServers(request, plan)) {
    json["hosts"].push_back(Json{{"id", server.id},
                                 {"host", server.address.host},
                                 {"command", plan.CommandFor(server)},
                                 {"secret", plan.SecretFor(server)}});
  }
  if (!plan.new_password.empty()) json["password"] = plan.new_password;
  if (!plan.new_password.empty() && plan.layout.redis_port != 0) json["url"] = RedisUrlOf(request, plan);
  return Line(json) + "\n";
}

std::string SetupText(const SetupRequest& request, const SetupPlan& plan) {
  std::string text = absl::StrCat(plan.self.is_witness() ? "The witness " : "Node ", plan.self.id,
                                  plan.files.empty() ? " was already set up" : " is set up",
                                  plan.self.is_witness() ? ".\n" : ", with TLS and a daily backup.\n");
  if (plan.is_secret_unchecked) text += "Its secret is not checked yet, because this host reaches no node.\n";
  for (const Server& server : InvitedServers(request, plan)) {
    absl::StrAppend(&text, "\nAt ", server.address.host, " (", server.is_witness() ? "the witness " : "node ",
                    server.id, "), run:\n  ", plan.CommandFor(server), "\nIt asks for this secret:\n  ",
                    plan.SecretFor(server), "\n");
  }
  if (!plan.new_password.empty() && plan.layout.redis_port != 0) {
    absl::StrAppend(&text, "\nThe application connects to this URL. Save it now; it is not shown again:\n  ",
                    RedisUrlOf(request, plan), "\n");
  } else if (!plan.new_password.empty()) {
    absl::StrAppend(&text, "\nThe application connects to ", plan.self.address.Url(Transport::kTls),
                    " or another node with this token. Save it now; it is not shown again:\n  ",
                    plan.new_password,
                    "\nIt must trust the certificate that this command prints:\n  lamppost secret authority ",
                    kSecretPath, "\n");
  }
  return text + "\nWhen all hosts are set up, check at a node:\n  lamppost health --wait 1m\n";
}

}  // namespace

int RunSetup(Context* context) {
  if (geteuid() != 0) return context->ReportUsage("setup installs a service; run it as root, or with sudo");
  const passwd* const user = getpwnam(kServiceUser);
  if (user == nullptr || access("/run/systemd/system", F_OK) != 0)
    return context->ReportUsage("setup needs systemd and the installed package; see docs/packages.md");
  const uid_t service = user->pw_uid;
  const SetupRequest& request = context->arguments().setup;
  RealSetupHost host(context);
  const absl::StatusOr<SetupPlan> plan = PlanSetup(request, &host);
  if (!plan.ok())
    return context->ReportUsage(absl::StrCat(plan.status().message(), ". Nothing was changed."));

  // The archive does not bring the folder, and the service must be able to enter it with any umask.
  if (mkdir(kSettingsFolder, 0755) == 0) chmod(kSettingsFolder, 0755);
  for (const SetupFile& file : plan->files) {
    if (const absl::Status status = InstallFile(file, service); !status.ok()) return context->Report(status);
  }
  const absl::Status started = StartUnits(*plan);
  // Also after a failed start, because no later run knows the new password.
  const bool is_json = context->arguments().format == OutputFormat::kJson;
  context->Print(is_json ? SetupJson(request, *plan) : SetupText(request, *plan));
  if (started.ok()) return kExitDone;
  return context->Report(absl::UnavailableError(
      absl::StrCat("the settings are written, but the server does not run (", started.message(),
                   "); read 'journalctl -u ", plan->Unit(), "', and run setup again")));
}

}  // namespace lamppost::cli
