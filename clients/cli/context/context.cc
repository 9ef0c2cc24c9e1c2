#include "clients/cli/context/context.h"

#include <grpc/grpc.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <limits>
#include <mutex>
#include <thread>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/terminal_output.h"
#include "clients/cli/io/text_output.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/security/secret.h"
#include "services/security/tls.h"

namespace lamppost::cli {
namespace {

// The timeout of each call, such as a page of dump, if the command itself has none.
constexpr int64_t kCallTimeoutMs = 60'000;
constexpr int kSnapshotAttemptsMax = 32;  // Without --timeout.

Json FailureJson(const Failure& failure) {
  Json error = ErrorJson(failure.status);
  error["outcome"] = std::string(ToString(failure.outcome));
  error["request_id"] = failure.request_id;
  if (!failure.retry_command.empty()) error["ask_again"] = failure.retry_command;
  if (const auto metadata = ErrorMetadata(failure.status); !metadata.empty()) error["details"] = metadata;
  error.update(failure.details);
  return {{"error", error}};
}

const char* OutcomeText(client::Outcome outcome) {
  if (outcome == client::Outcome::kUnknown) return "outcome unknown";
  if (outcome == client::Outcome::kPending) return "done, but not on all requested replicas";
  return outcome == client::Outcome::kResultUnavailable ? "done" : "failed";
}

std::string ClocksOf(uint64_t sent, std::optional<uint64_t> received) {
  return received ? absl::StrCat("clock ", sent, " -> ", *received) : absl::StrCat("clock ", sent);
}

std::string CodeAndReason(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  return absl::StrCat(absl::StatusCodeToString(status.code()), reason.empty() ? "" : "/", Printable(reason));
}

// Explains that the address belongs to another kind of server, or to an older node. gRPC itself then returns
// UNIMPLEMENTED, without a Lamppost reason. The client of functions has its own explanation.
void ExplainWrongServer(Verb verb, Failure* failure) {
  if (failure->status.code() != absl::StatusCode::kUnimplemented || !ErrorReason(failure->status).empty()) {
    return;
  }
  if (IsAboutFunctions(verb)) return;
  const std::string server =
      failure->server.empty() ? "a server" : absl::StrCat("the server at ", failure->server);
  failure->status = MakeError(
      absl::StatusCode::kUnimplemented, "",
      absl::StrCat(
          server,
          " is not a lamppost-kv, or is too old for this command; check the address, or upgrade the nodes"));
}

// Adds what the user can do if no server is reachable: correct the address, or wait for the server.
void ExplainNotConnected(const Arguments& arguments, Failure* failure) {
  if (ErrorReason(failure->status) != reasons::kNotConnected) return;
  const bool is_about_functions = IsAboutFunctions(arguments.verb);
  const bool gave_up = client::IsRefusal(failure->status) && arguments.refusal_timeout_ms;
  const absl::string_view server = is_about_functions ? "server" : "node";
  failure->status =
      WithMessage(failure->status, absl::StrCat(failure->status.message(), "; check --", server,
                                                gave_up ? ", or add --timeout 30s to wait for the " : "",
                                                gave_up ? server : ""));
}

// Without the defaults of its host, the command has called port 8000 in plain text.
void ExplainMissingSudo(const Arguments& arguments, Failure* failure) {
  constexpr char kAdvice[] =
      "only root can read the token for the node on this host; run the command with sudo";
  if (!arguments.lacks_sudo) return;
  const std::string reason = ErrorReason(failure->status);
  if (reason == reasons::kPlainText) failure->status = WithMessage(failure->status, kAdvice);
  if (reason == reasons::kNotConnected) failure->hint = kAdvice;
}

// Otherwise gRPC would stop its threads with the last client, just before the process exits. The threads must
// not take the signals that a command waits for later.
void KeepGrpcRunning() {
  static std::once_flag once;
  std::call_once(once, [] {
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &before);
    grpc_init();
    pthread_sigmask(SIG_SETMASK, &before, nullptr);
  });
}

}  // namespace

Context::Context(const Arguments& arguments, const Io& io)
    : arguments_(arguments),
      io_(io),
      deadline_ms_(arguments.timeout_ms ? std::optional<int64_t>(time().NowMs() + *arguments.timeout_ms)
                                        : std::nullopt) {}

client::ClientOptions Context::MakeOptions() {
  KeepGrpcRunning();
  client::ClientOptions options;
  options.credentials = credentials_;
  options.nodes = arguments_.nodes;
  options.timeout_ms = arguments_.timeout_ms ? arguments_.timeout_ms : kCallTimeoutMs;
  options.retry.attempt_timeout_ms = arguments_.attempt_timeout_ms;
  options.retry.refusal_timeout_ms = arguments_.refusal_timeout_ms;
  // A command without a timeout, such as a backup, must still give up on a hanging node.
  if (arguments_.timeout_ms) options.retry.attempts_max = std::numeric_limits<int>::max();
  options.session = session_;
  if (arguments_.verbosity == Verbosity::kEachAttempt) {
    options.observer = [this](const client::AttemptReport& report) { PrintAttempt(report); };
  }
  return options;
}

absl::Status Context::OpenSecurity() {
  const SecurityArguments& security = arguments_.security;
  if (security.transport == Transport::kPlainText || !UsesCredentials(arguments_.verb))
    return absl::OkStatus();
  absl::StatusOr<security::ClientMaterial> material = security::ReadClientFiles(security.files);
  if (!material.ok()) return material.status();
  absl::StatusOr<std::string> token = ReadToken(security);
  if (!token.ok()) return token.status();
  if (!security.secret_file.empty()) {
    const absl::StatusOr<security::Secrets> secrets = security::ReadSecretFile(security.secret_file);
    const absl::StatusOr<std::string> authorities =
        secrets.ok() ? security::AuthoritiesOf(*secrets) : secrets.status();
    if (!authorities.ok()) return authorities.status();
    material->authorities = *authorities;
    if (token->empty() && security.files.certificate.empty()) token = secrets->front().AdminToken();
  }
  const bool is_one_of_several = IsAboutFunctions(arguments_.verb) && arguments_.functions.servers.size() > 1;
  // The credentials start gRPC's threads. They must not take the signals that a command waits for later.
  sigset_t all, before;
  sigfillset(&all);
  pthread_sigmask(SIG_BLOCK, &all, &before);
  credentials_ = security::MakeClientCredentials(
      *material, *token,
      is_one_of_several ? security::ServerCheck::kFunctions : security::ServerCheck::kHost);
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
  return absl::OkStatus();
}

absl::Status Context::OpenSession() {
  if (arguments_.session_file.empty()) return absl::OkStatus();
  const absl::StatusOr<kv::v1::Session> stored = OpenSessionFile(arguments_.session_file);
  if (!stored.ok()) return stored.status();
  session_ = std::make_shared<client::ClientSession>(*stored);
  return absl::OkStatus();
}

void Context::SaveSession() {
  if (session_ == nullptr) return;
  const absl::Status status = AddToSessionFile(arguments_.session_file, session_->Get());
  if (!status.ok()) {
    *io_.err << "lamppost: cannot save the session: " << Printable(status.message()) << std::endl;
  }
}

std::unique_ptr<client::Client> Context::MakeClient() {
  return std::make_unique<client::Client>(MakeOptions(), environment_);
}

std::unique_ptr<client::Client> Context::MakeClientOf(const Address& node, int attempts_max) {
  client::ClientOptions options = MakeOptions();
  options.nodes = {node};
  options.retry.attempts_max = attempts_max;
  return std::make_unique<client::Client>(std::move(options), environment_);
}

std::unique_ptr<client::Client> Context::MakeClientOf(const Address& node, const kv::v1::Session& session) {
  client::ClientOptions options = MakeOptions();
  options.nodes = {node};
  options.session = std::make_shared<client::ClientSession>(session);
  return std::make_unique<client::Client>(std::move(options), environment_);
}

std::unique_ptr<client::AdminClient> Context::MakeAdminClient() {
  return std::make_unique<client::AdminClient>(MakeOptions(), environment_);
}

std::unique_ptr<client::AdminClient> Context::MakeAdminClientOf(const Address& node) {
  client::ClientOptions options = MakeOptions();
  options.nodes = {node};
  options.retry.attempts_max = 2;
  return std::make_unique<client::AdminClient>(options, environment_);
}

// Without --timeout, a snapshot has no time limit as long as data arrives.
std::unique_ptr<client::SnapshotClient> Context::MakeSnapshotClient(const std::vector<Address>& further) {
  client::ClientOptions options = MakeOptions();
  options.nodes.insert(options.nodes.end(), further.begin(), further.end());
  options.timeout_ms = arguments_.timeout_ms;
  if (!options.timeout_ms) options.retry.attempts_max = kSnapshotAttemptsMax;
  // A node that refuses is asked for a minute, which must not look like a hang.
  const auto say_why_waiting = [this](const client::AttemptReport& report) {
    constexpr int kQuietAttempts = 4;
    if (report.number == kQuietAttempts && report.retry_after_ms && report.reach == client::Reach::kSent)
      *io_.err << "retrying: " << Printable(report.status.message()) << std::endl;
  };
  if (!options.observer) options.observer = say_why_waiting;
  return std::make_unique<client::SnapshotClient>(options, environment_);
}

std::unique_ptr<client::FunctionClient> Context::MakeFunctionClient(const std::vector<Address>& servers,
                                                                    int attempts_max) {
  KeepGrpcRunning();
  client::FunctionClientOptions options;
  options.credentials = credentials_;
  options.servers = servers;
  options.timeout_ms = arguments_.timeout_ms ? arguments_.timeout_ms : kCallTimeoutMs;
  options.retry.attempt_timeout_ms = arguments_.attempt_timeout_ms;
  options.retry.budget_tokens_max = client::kNoRetryBudget;
  if (arguments_.functions.retries) {
    options.retry.attempts_max = *arguments_.functions.retries + 1;
  } else {
    options.retry.refusal_timeout_ms = arguments_.refusal_timeout_ms;
  }
  if (attempts_max > 0) options.retry.attempts_max = attempts_max;
  if (arguments_.verbosity == Verbosity::kEachAttempt) {
    options.observer = [this](const client::AttemptReport& report) { PrintAttempt(report); };
  }
  client::FunctionEnvironment environment;
  environment.time = environment_.time;
  return std::make_unique<client::FunctionClient>(std::move(options), std::move(environment));
}

void Context::RestartDeadline() {
  if (arguments_.timeout_ms) deadline_ms_ = time().NowMs() + *arguments_.timeout_ms;
}

bool Context::Confirms(absl::string_view question) {
  *io_.err << question << " [y/N] " << std::flush;
  std::string typed;
  std::getline(*io_.in, typed);
  RestartDeadline();
  const std::string answer = absl::AsciiStrToLower(absl::StripAsciiWhitespace(typed));
  return answer == "y" || answer == "yes";
}

std::optional<int64_t> Context::RemainingMs() {
  if (!deadline_ms_) return std::nullopt;
  return std::max<int64_t>(0, *deadline_ms_ - time().NowMs());
}

void Context::PrintAttempt(const client::AttemptReport& report) {
  std::string line = absl::StrFormat("attempt %d: %s at %s: %s after %.1f ms, ", report.number, report.method,
                                     Printable(report.node), CodeAndReason(report.status),
                                     static_cast<double>(report.elapsed_us) / 1000);
  absl::StrAppend(&line, ClocksOf(report.clock_sent, report.clock_received));
  if (report.reach == client::Reach::kNotSent) absl::StrAppend(&line, ", request not sent");
  if (report.retry_after_ms) absl::StrAppend(&line, ", retrying in ", *report.retry_after_ms, " ms");
  absl::StrAppend(&line, "\n");
  *io_.err << line << std::flush;  // A single write, because several threads may report at the same time.
}

int Context::Print(absl::string_view text) {
  *io_.out << text << std::flush;
  return kExitDone;
}

int Context::PrintSummary(const std::string& file, absl::string_view text) {
  *(IsStandardOutput(file) ? io_.err : io_.out) << text << std::flush;
  return kExitDone;
}

int Context::Print(const google::protobuf::Message& response, absl::string_view text) {
  if (arguments_.format != OutputFormat::kJson) return Print(text);
  const absl::StatusOr<Json> json = MessageJson(response);
  return json.ok() ? Print(TerminalJson(*json) + "\n") : Report(json.status());
}

std::string Context::Describe(const Failure& failure) const {
  if (arguments_.format == OutputFormat::kJson) return Line(FailureJson(failure)) + "\n";
  std::string text =
      absl::StrCat(Styled("lamppost:", Style::kBad, io_.err_colour), " ", OutcomeText(failure.outcome), ": ",
                   CodeAndReason(failure.status), ": ", Printable(failure.status.message()));
  if (!failure.hint.empty()) absl::StrAppend(&text, " (", Printable(failure.hint), ")");
  text += "\n";
  if (!failure.retry_command.empty()) {
    absl::StrAppend(&text, "request id ", Printable(failure.request_id), "; to retry the same call, run:\n  ",
                    failure.retry_command, "\n");
  }
  return text;
}

int Context::Report(Failure failure) {
  ExplainWrongServer(arguments_.verb, &failure);
  if (ErrorReason(failure.status) == reasons::kSessionLost && !arguments_.session_file.empty())
    failure.hint = absl::StrCat("remove ", arguments_.session_file, " to start a new session");
  ExplainNotConnected(arguments_, &failure);
  ExplainMissingSudo(arguments_, &failure);
  *io_.err << Describe(failure) << std::flush;
  if (failure.outcome == client::Outcome::kResultUnavailable) return kExitResultUnavailable;
  if (failure.outcome != client::Outcome::kFailed) return kExitUnknown;
  return ErrorReason(failure.status) == reasons::kConditionFailed ? kExitConditionFailed : kExitFailed;
}

int Context::Report(const absl::Status& status) {
  return Report(Failure{status});
}

int Context::ReportUsage(absl::string_view message) {
  Failure failure;
  failure.status = InvalidInput(reasons::kUsage, message);
  *io_.err << Describe(failure) << std::flush;
  return kExitUsage;
}

void AskConcurrently(size_t count, const std::function<void(size_t)>& ask) {
  std::vector<std::jthread> threads;
  for (size_t i = 0; i < count; ++i) threads.emplace_back(ask, i);
}

namespace {

// Global, because a signal handler has no other access to the notice. The handler and the destructor both
// take the notice with an atomic exchange, so that only one of them uses it.
std::atomic<const InterruptNotice*> armed_notice{nullptr};
static_assert(std::atomic<const InterruptNotice*>::is_always_lock_free, "a signal handler must not lock");

void Install(int signal, void (*handler)(int), struct sigaction* old) {
  struct sigaction action = {};
  action.sa_handler = handler;
  action.sa_flags = SA_RESTART;
  sigemptyset(&action.sa_mask);
  sigaction(signal, &action, old);
  if (old->sa_handler == SIG_IGN) sigaction(signal, old, nullptr);  // Respects nohup.
}

}  // namespace

void InterruptNotice::Handle(int) {
  // This function may only call async-signal-safe functions.
  const InterruptNotice* notice = armed_notice.exchange(nullptr);
  if (notice == nullptr) return;  // Another signal is already ending the process.
  WriteAll(STDERR_FILENO, notice->text_);
  _exit(notice->exit_code_);
}

void InterruptNotice::Arm(absl::string_view text, int exit_code) {
  text_ = ForTerminal(text);
  exit_code_ = exit_code;
  armed_ = true;
  armed_notice.store(this);
  Install(SIGINT, Handle, &old_interrupt_);
  Install(SIGTERM, Handle, &old_terminate_);
}

InterruptNotice::~InterruptNotice() {
  if (!armed_) return;
  // If a handler on another thread has the notice, it still reads the text and will end the process.
  if (armed_notice.exchange(nullptr) == nullptr) {
    while (true) pause();
  }
  sigaction(SIGINT, &old_interrupt_, nullptr);
  sigaction(SIGTERM, &old_terminate_, nullptr);
}

void Directory::Add(const std::string& node_id, const Address& address) {
  const auto it =
      std::lower_bound(entries_.begin(), entries_.end(), node_id,
                       [](const DirectoryEntry& entry, const std::string& id) { return entry.node_id < id; });
  if (it != entries_.end() && it->node_id == node_id) return;
  entries_.insert(it, {node_id, address});
}

absl::StatusOr<Directory> Directory::Fetch(Context* context) {
  using List = client::Result<kv::v1::ListMembersResponse>;
  const std::vector<Address>& addresses = context->arguments().nodes;
  std::vector<List> lists(addresses.size());
  AskConcurrently(addresses.size(), [&](size_t i) {
    lists[i] = context->MakeAdminClientOf(addresses[i])->ListMembers({context->RemainingMs()});
  });

  Directory directory;
  absl::Status status;
  for (size_t i = 0; i < lists.size(); ++i) {
    if (!lists[i].ok()) status = lists[i].status;
    for (const kv::v1::Member& member : lists[i].response.members()) {
      if (member.self() && lists[i].ok()) directory.Add(member.node_id(), addresses[i]);
    }
  }
  for (const List& list : lists) {
    if (list.ok()) directory.AddOthers(list.response);
  }
  if (!directory.entries_.empty()) return directory;
  // These calls do not wait for a node to start. Without the mark of a refusal, the report of the error does
  // not suggest --timeout.
  if (client::IsRefusal(status)) return MakeError(status.code(), ErrorReason(status), status.message());
  return status;
}

void Directory::AddOthers(const kv::v1::ListMembersResponse& list) {
  for (const kv::v1::Member& member : list.members()) {
    if (member.self() || member.node_id().empty() || member.state() == kv::v1::MEMBER_STATE_REMOVED) continue;
    const absl::StatusOr<Address> address = ParseAddress(member.address());
    if (address.ok()) Add(member.node_id(), *address);
  }
}

absl::StatusOr<DirectoryEntry> Directory::Find(absl::string_view node_id) const {
  for (const DirectoryEntry& entry : entries_) {
    if (entry.node_id == node_id) return entry;
  }
  const std::string known = absl::StrJoin(entries_, ", ", [](std::string* out, const DirectoryEntry& entry) {
    absl::StrAppend(out, entry.node_id);
  });
  return MakeError(absl::StatusCode::kNotFound, reasons::kMemberUnknown,
                   absl::StrCat("there is no node '", node_id, "'; the nodes are ", known));
}

}  // namespace lamppost::cli
