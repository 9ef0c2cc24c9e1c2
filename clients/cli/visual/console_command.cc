// The console command: serves a page that shows a cluster and changes it. The page calls the nodes' methods
// with the Connect protocol, and this process forwards these calls with the user's credentials. While a page
// shows the timeline, it also traces the nodes and draws their messages.
#include <google/protobuf/descriptor.h>
#include <google/protobuf/descriptor.pb.h>
#include <google/protobuf/util/json_util.h>
#include <grpcpp/generic/generic_stub.h>
#include <spawn.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdlib>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "absl/synchronization/mutex.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "clients/cli/cluster/verdict.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/visual/browser_ticket.h"
#include "clients/cli/visual/commands.h"
#include "clients/cli/visual/trace_command.h"
#include "clients/console/page.h"
#include "clients/cpp/grpc_stubs.h"
#include "clients/cpp/watcher.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"
#include "clients/diagram/svg.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "lamppost/rpc/v1/fault_service.grpc.pb.h"
#include "lamppost/rpc/v1/function_service.grpc.pb.h"
#include "services/common/host.h"
#include "services/common/signal_waiter.h"
#include "services/server/http/connect_caller.h"
#include "services/server/http/http_client.h"
#include "services/server/http/http_server.h"
#include "services/server/http/request_origin.h"
#include "services/server/net/worker_thread.h"

namespace lamppost::cli {
namespace {

using diagram::Event;

constexpr size_t kShownEventsMax = 1000;
constexpr char kTokenHeader[] = "x-lamppost-token";
constexpr size_t kNotesMax = 1000;
constexpr int64_t kMetricsTimeoutMs = 1500;
constexpr absl::Duration kTraceLease = absl::Seconds(10);
// A browser runs the timers of a hidden page only once a minute.
constexpr absl::Duration kHiddenTraceLease = absl::Seconds(70);

// The page loads nothing from other hosts, and other pages cannot embed it.
constexpr char kContentPolicy[] =
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri "
    "'none'; "
    "form-action 'none'; frame-ancestors 'none'";

// Traces the nodes for as long as a page asks for it. Tracing slows a busy node down, so under load it only
// takes a short sample every few seconds. Thread-safe.
class LiveTrace {
 public:
  LiveTrace(const std::vector<DirectoryEntry>& nodes, std::shared_ptr<grpc::ChannelCredentials> credentials)
      : recorder_(nodes, TraceRecorder::Keep::kLatest) {
    std::vector<Address> addresses;
    for (const DirectoryEntry& node : nodes) addresses.push_back(node.address);
    thread_ = std::thread([this, addresses, credentials = std::move(credentials)] {
      do {
        if (!IsWanted()) continue;
        client::TraceFeed feed(addresses, credentials, &recorder_);
        feed.Start();
        AwaitLoad();
        feed.Stop();
        recorder_.AddGaps();
      } while (!stop_.WaitForNotificationWithTimeout(is_sampled_ && IsWanted() ? kSamplePause : kPoll));
    });
  }
  ~LiveTrace() {
    stop_.Notify();
    thread_.join();
  }

  // Traces for at least `lease` from now. The first call waits briefly for the nodes. One call at a time.
  void Extend(absl::Duration lease) {
    const bool was_wanted = IsWanted();
    wanted_until_ =
        std::max(wanted_until_.load(), std::chrono::steady_clock::now() + absl::ToChronoSeconds(lease));
    if (!was_wanted) recorder_.AwaitAll(kStartMs);
  }

  const TraceRecorder& recorder() const { return recorder_; }
  bool is_sampled() const { return is_sampled_; }

 private:
  static constexpr size_t kEventsPerSecondMax = 500;  // Of TraceRecorder::Load.
  static constexpr absl::Duration kSamplePause = absl::Seconds(8);
  static constexpr absl::Duration kPoll = absl::Milliseconds(20);
  static constexpr int64_t kStartMs = 1000;

  bool IsWanted() const { return std::chrono::steady_clock::now() < wanted_until_.load(); }

  // Returns when there are too many events within a second, or when the trace stops or is no longer wanted.
  void AwaitLoad() {
    for (;; is_sampled_ = false) {
      const size_t limit = recorder_.Load() + kEventsPerSecondMax;
      for (const absl::Time end = absl::Now() + absl::Seconds(1); absl::Now() < end;) {
        if (stop_.WaitForNotificationWithTimeout(kPoll) || !IsWanted()) return;
        if (recorder_.Load() <= limit) continue;
        is_sampled_ = true;
        return;
      }
    }
  }

  TraceRecorder recorder_;
  std::atomic<std::chrono::steady_clock::time_point> wanted_until_{};
  std::atomic<bool> is_sampled_{false};
  absl::Notification stop_;
  std::thread thread_;
};

// The page sends the statuses that it shows, so its headline agrees with its tables: [{"address", "status" or
// "error"}, …]. Returns VerdictJson, and as "advice" the next step that `lamppost health` prints.
HttpAnswer AnswerWithVerdict(const std::string& body) {
  const absl::StatusOr<Json> list = ParseJson(body);
  if (!list.ok() || !list->is_array() || list->empty())
    return TextAnswer(400, "The request is not a list of nodes.\n");
  std::vector<NodeStatus> nodes;
  try {
    for (const Json& json : *list) {
      NodeStatus& node = nodes.emplace_back();
      node.address = json.at("address").get<std::string>();
      if (json.contains("error")) {
        node.result.status = absl::UnavailableError(json.at("error").get<std::string>());
      } else if (!google::protobuf::util::JsonStringToMessage(Line(json.at("status")), &node.result.response)
                      .ok()) {
        return TextAnswer(400, "The request has an invalid status.\n");
      }
    }
  } catch (const Json::exception& error) {
    return TextAnswer(400, absl::StrCat(error.what(), "\n"));
  }
  const Verdict verdict = JudgeCluster(nodes);
  Json answer = VerdictJson(verdict);
  answer["advice"] = std::string(absl::StripSuffix(NextStep(verdict), "\n"));
  return {200, "application/json", Line(answer), {}};
}

using MetricsAddresses = std::map<std::string, Address>;  // By node id.

class Console {
 public:
  // `ticket` is null, or outlives the console.
  Console(Context* context, const Directory& directory, MetricsAddresses metrics, BrowserTicket* ticket)
      : context_(context),
        ticket_(ticket),
        metrics_(std::move(metrics)),
        caller_({kv::v1::KvService::service_full_name(), kv::v1::AdminService::service_full_name(),
                 rpc::v1::FunctionService::service_full_name(), rpc::v1::FaultService::service_full_name()}),
        server_([this](HttpRequest request,
                       const HttpExchange& exchange) { return Handle(std::move(request), exchange); },
                Limits()) {
    for (const Address& server : context->arguments().functions.servers)
      servers_.emplace(absl::StrCat(servers_.size()), Connect(server));
    Follow(directory);
  }
  ~Console() {
    server_.Close();
    caller_.AwaitEnd();
  }

  HttpServer* server() { return &server_; }
  const std::string& token() const { return token_; }

 private:
  using Link = client::ReadyLink<grpc::GenericStub>;
  struct Node {
    Address address;
    std::shared_ptr<Link> link;
  };
  using Nodes = std::map<std::string, Node>;  // By id.

  static HttpLimits Limits() {
    HttpLimits limits;
    limits.body_bytes_max = kConnectBodyBytesMax;
    limits.clients_max = 100;
    return limits;
  }

  std::function<void()> Handle(HttpRequest request, HttpExchange exchange) {
    exchange.AddHeader("content-security-policy", kContentPolicy);
    exchange.AddHeader("x-content-type-options", "nosniff");
    exchange.AddHeader("cache-control", "no-store");
    const auto answer = [&exchange](HttpAnswer answer) {
      exchange.Send(std::move(answer));
      return nullptr;
    };
    if (!IsFromOwnPage(request) || !IsLocalName(request.Header("host")))
      return answer(TextAnswer(403, "This request may come from another site.\n"));
    if (request.method == "GET") {
      const auto file = files_.find(request.path);
      if (file == files_.end()) return answer(TextAnswer(404, "There is no such file.\n"));
      return answer({200, file->second.content_type, file->second.text, {}});
    }
    if (request.path == "/token" && ticket_ != nullptr &&
        ticket_->Redeem(request.Header(kTokenHeader), absl::Now())) {
      return answer({200, "application/json", Line(token_), {}});
    }
    if (request.Header(kTokenHeader) != token_)
      return answer(TextAnswer(401, "Open the address that lamppost console has printed.\n"));
    if (request.path == "/cluster") {
      Post(&directory_worker_, exchange, [this] { return Cluster(); });
    } else if (request.path == "/verdict") {
      return answer(AnswerWithVerdict(request.body));
    } else if (request.path == "/metrics") {
      Post(&metrics_worker_, exchange, [this] { return ReadMetrics(); });
    } else if (request.path == "/trace" || request.path == "/trace/hidden") {
      const absl::Duration lease = request.path == "/trace" ? kTraceLease : kHiddenTraceLease;
      Post(&drawing_worker_, exchange, [this, lease] { return ExtendTrace(lease); });
    } else if (request.path == "/diagram") {
      Post(&drawing_worker_, exchange, [this, body = std::move(request.body)] { return Draw(body); });
    } else {
      return Forward(std::move(request), exchange);
    }
    return nullptr;
  }

  void Post(WorkerThread* worker, const HttpExchange& exchange, std::function<HttpAnswer()> work) {
    if (posted_ >= Limits().clients_max)
      return exchange.Send(TextAnswer(503, "The console is busy. Try again.\n"));
    ++posted_;
    worker->Post([this, exchange, work = std::move(work)] {
      exchange.Send(work());
      --posted_;
    });
  }

  std::shared_ptr<Link> FindLink(const std::string& kind, const std::string& id) {
    if (kind == "servers" && servers_.count(id) > 0) return servers_.at(id);
    absl::MutexLock lock(&mutex_);
    return kind == "nodes" && nodes_.count(id) > 0 ? nodes_.at(id).link : nullptr;
  }

  // Forwards a request such as /nodes/A/lamppost.kv.v1.KvService/Get or /servers/0/….
  std::function<void()> Forward(HttpRequest request, const HttpExchange& exchange) {
    std::vector<std::string> parts = absl::StrSplit(request.path, absl::MaxSplits('/', 3));
    parts.resize(4);
    const std::shared_ptr<Link> link = FindLink(parts[1], parts[2]);
    if (link == nullptr) {
      exchange.Send(TextAnswer(404, "There is no such node or server.\n"));
      return nullptr;
    }
    request.path = "/" + parts[3];
    const google::protobuf::MethodDescriptor* const method = caller_.FindMethod(request.path);
    const bool is_read = method != nullptr && method->options().idempotency_level() ==
                                                  google::protobuf::MethodOptions::NO_SIDE_EFFECTS;
    if (!is_read && IsReadOnly()) {
      exchange.Send(TextAnswer(403, "This console was started with --read-only.\n"));
      return nullptr;
    }
    // Cannot fail, because the link has a single address.
    return caller_.Call(std::move(request), exchange, link->GetUnconnected().value(),
                        std::make_shared<grpc::ClientContext>());
  }

  bool IsReadOnly() const { return context_->arguments().console.access == ConsoleAccess::kReadOnly; }

  bool IsGiven(const Address& address) const {
    return absl::c_any_of(context_->arguments().nodes,
                          [&](const Address& node) { return node.HostPort() == address.HostPort(); });
  }

  // Connects to the members. A peer address replaces an address from --node only if another member answers
  // there now.
  void Follow(const Directory& directory) {
    Nodes before;
    {
      absl::MutexLock lock(&mutex_);
      before = nodes_;
    }
    Nodes nodes;
    std::vector<DirectoryEntry> entries;
    bool is_same = before.size() == directory.entries().size();
    for (const DirectoryEntry& entry : directory.entries()) {
      Node& node = nodes[entry.node_id];
      node = before[entry.node_id];
      const bool is_better = IsGiven(entry.address) || !IsGiven(node.address) ||
                             absl::c_any_of(directory.entries(), [&](const DirectoryEntry& other) {
                               return other.address.HostPort() == node.address.HostPort();
                             });
      if (node.link == nullptr || (is_better && node.address.HostPort() != entry.address.HostPort())) {
        node = {entry.address, Connect(entry.address)};
        is_same = false;
      }
      entries.push_back({entry.node_id, node.address});
    }
    if (is_same) return;
    auto trace = std::make_shared<LiveTrace>(entries, context_->credentials());
    absl::MutexLock lock(&mutex_);
    nodes_ = std::move(nodes);
    trace_.swap(trace);  // The old trace ends after the lock is released.
  }

  std::shared_ptr<Link> Connect(const Address& address) const {
    return std::make_shared<Link>(address, context_->credentials());
  }

  HttpAnswer Cluster() {
    context_->RestartDeadline();  // The console runs for longer than --timeout.
    if (const absl::StatusOr<Directory> directory = Directory::Fetch(context_); directory.ok())
      Follow(*directory);
    Json json;
    json["read_only"] = IsReadOnly();
    for (const Address& server : context_->arguments().functions.servers)
      json["servers"].push_back(server.HostPort());
    absl::MutexLock lock(&mutex_);
    for (const auto& [id, node] : nodes_)
      json["nodes"].push_back({{"id", id}, {"address", node.address.HostPort()}});
    return {200, "application/json", Line(json), {}};
  }

  // Returns {"A": {"text": the page of metrics} or {"error": why it is missing}, …}.
  HttpAnswer ReadMetrics() const {
    Json json = Json::object();
    for (const auto& [id, address] : metrics_) {
      const absl::StatusOr<std::string> page =
          HttpGet(address.host, address.port, "/metrics", kMetricsTimeoutMs);
      json[id] = page.ok() ? Json{{"text", *page}}
                           : Json{{"error", absl::StrCat(address.HostPort(), ": ", page.status().message())}};
    }
    return {200, "application/json", Line(json), {}};
  }

  HttpAnswer ExtendTrace(absl::Duration lease) {
    std::shared_ptr<LiveTrace> trace;
    {
      absl::MutexLock lock(&mutex_);
      trace = trace_;
    }
    trace->Extend(lease);
    return {200, "application/json", "{}\n", {}};
  }

  // clients/console/backend.js describes the request and the answer at `draw`.
  HttpAnswer Draw(const std::string& body) {
    const absl::StatusOr<Json> parsed = ParseJson(body);
    if (!parsed.ok() || !parsed->is_object()) return TextAnswer(400, "The request is not a JSON object.\n");
    try {
      return Draw(*parsed);
    } catch (const Json::exception& error) {
      return TextAnswer(400, absl::StrCat(error.what(), "\n"));
    }
  }

  HttpAnswer Draw(const Json& request) {
    const int64_t now_ms = absl::ToUnixMillis(absl::Now());
    std::shared_ptr<const LiveTrace> trace;
    std::vector<std::string> ids;
    {
      absl::MutexLock lock(&mutex_);
      trace = trace_;
      for (const auto& [id, node] : nodes_) ids.push_back(id);
    }
    if (const auto untraced = trace->recorder().UntracedNodes(); untraced.size() == ids.size()) {
      return TextAnswer(503,
                        absl::StrCat("No node can be traced: ", untraced.begin()->second.message(), "\n"));
    }
    const int64_t until_ms = std::clamp<int64_t>(request.value("until", now_ms), 0, now_ms);
    diagram::DrawOptions options;
    options.quiet = request.value("allEvents", false) ? diagram::Quiet::kShown : diagram::Quiet::kHidden;
    options.keys = diagram::ParseKeyFilter(request.value("key", ""));
    options.width = request.value("width", options.width);
    options.window = {std::min(request.value("events", kShownEventsMax), kShownEventsMax), until_ms * 1000,
                      request.value("steps", 0)};
    std::vector<Event> events = trace->recorder().Events(options.quiet);
    const Json notes = request.value("notes", Json::array());
    if (notes.size() > kNotesMax) return TextAnswer(400, "The request has too many notes.\n");
    for (const Json& json : notes) {
      Event note = diagram::MakeNote(json.at("node"), json.at("counter"), json.at("text"));
      note.unix_us = (now_ms - json.at("age_ms").get<uint32_t>()) * 1000;
      if (json.value("is_fault", false)) trace->recorder().MoveToFaultCall(&note);
      diagram::InsertNote(std::move(note), &events);
    }
    absl::StatusOr<diagram::History> history = diagram::Build(std::move(events), ids);
    if (!history.ok()) return TextAnswer(500, absl::StrCat(history.status().message(), "\n"));
    diagram::OrderByVectors(&*history);
    Json update = Json::parse(diagram::RenderUpdate(*history, options));
    update["until"] = until_ms;
    update["isSampled"] = trace->is_sampled();
    if (request.value("files", false)) {
      update["svg"] = diagram::RenderSvg(*history, options);
      update["html"] = diagram::RenderHtml(*history, options);
    }
    return {200, "application/json", Line(update), {}};
  }

  Context* const context_;
  const std::string token_ = RandomName();
  BrowserTicket* const ticket_;  // Only for the thread of the server.
  const std::map<std::string, console::PageFile> files_ = console::PageFiles();
  const MetricsAddresses metrics_;
  std::map<std::string, std::shared_ptr<Link>> servers_;  // By their positions in --server.
  std::atomic<size_t> posted_{0};                         // Requests that wait for a worker.
  absl::Mutex mutex_;
  Nodes nodes_ ABSL_GUARDED_BY(mutex_);
  std::shared_ptr<LiveTrace> trace_ ABSL_GUARDED_BY(mutex_);
  ConnectCaller caller_;
  HttpServer server_;
  // Last, because their functions use the server.
  WorkerThread directory_worker_;  // Waits for nodes that do not answer.
  WorkerThread metrics_worker_;
  WorkerThread drawing_worker_;
};

absl::StatusOr<MetricsAddresses> ParseMetricsAddresses(const std::vector<std::string>& words) {
  MetricsAddresses addresses;
  for (const std::string& word : words) {
    const std::pair<std::string, std::string> parts = absl::StrSplit(word, absl::MaxSplits('=', 1));
    const absl::StatusOr<Address> address = ParseAddress(parts.second);
    if (!address.ok())
      return absl::InvalidArgumentError(absl::StrCat("'", word, "' is not of the form ID=HOST:PORT"));
    addresses[parts.first] = *address;
  }
  return addresses;
}

bool StartBrowser(std::string path) {
  const char* const chosen = std::getenv("BROWSER");
  std::string program = chosen != nullptr && *chosen != 0 ? chosen : "xdg-open";
  char* const words[] = {program.data(), path.data(), nullptr};
  // The browser must neither inherit the blocked signals nor receive the Ctrl-C that ends the console.
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none;
  sigemptyset(&none);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSID);
  posix_spawn_file_actions_t files;
  posix_spawn_file_actions_init(&files);
  posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
  const int error = posix_spawnp(nullptr, words[0], &files, &attributes, words, environ);
  posix_spawn_file_actions_destroy(&files);
  posix_spawnattr_destroy(&attributes);
  return error == 0;
}

}  // namespace

int RunConsole(Context* context) {
  SignalWaiter signals;  // Before gRPC starts threads.
  absl::StatusOr<Address> listen = ParseListenAddress(context->arguments().console.listen);
  if (!listen.ok() || listen->port == 0)
    return context->ReportUsage("--listen needs an IP address and a port, such as 127.0.0.1:8081");
  const auto metrics = ParseMetricsAddresses(context->arguments().console.metrics);
  if (!metrics.ok()) return context->ReportUsage(absl::StrCat("--metrics: ", metrics.status().message()));
  const absl::StatusOr<Directory> directory = Directory::Fetch(context);
  if (!directory.ok()) return context->Report(directory.status());
  const absl::StatusOr<std::vector<int>> port = BindPort(*listen);
  if (!port.ok()) {
    Failure failure;
    failure.status = port.status();
    failure.hint = "choose another address, such as --listen localhost:8081";
    return context->Report(failure);
  }
  // Browsers refuse the addresses that stand for every interface.
  if (listen->host == "0.0.0.0" || listen->host == "::") listen->host = "localhost";
  const std::string url = absl::StrCat("http://", listen->HostPort(), "/#");
  std::unique_ptr<BrowserTicket> ticket;
  if (context->arguments().console.opens_browser) {
    absl::StatusOr<std::unique_ptr<BrowserTicket>> created = BrowserTicket::Create(url, absl::Now());
    if (created.ok()) {
      ticket = *std::move(created);
    } else {
      *context->io().err << "lamppost: cannot start a browser: " << created.status().message()
                         << "; set $TMPDIR, or open the address yourself" << std::endl;
    }
  }
  Console console(context, *directory, *metrics, ticket.get());
  if (!console.server()->Listen(*port))
    return context->Report(absl::UnavailableError("cannot listen; choose another address with --listen"));
  *context->io().out << "Open " << url << console.token() << std::endl;
  if (ticket != nullptr && !StartBrowser(ticket->path())) {
    *context->io().err << "lamppost: cannot start a browser; set $BROWSER, or open the address yourself"
                       << std::endl;
  }
  signals.Wait();
  return kExitDone;
}

}  // namespace lamppost::cli
