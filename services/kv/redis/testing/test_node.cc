#include "services/kv/redis/testing/test_node.h"

#include <deque>
#include <thread>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/strip.h"
#include "services/common/check.h"

namespace lamppost::kv::redis {
namespace {

void Follow(RawNode* node, const Timestamp& clock) {
  LAMPPOST_CHECK(node->clock()->Follow(clock.counter), "the counters of a test are valid");
}

DriverOptions DriverOptionsOf(const TestNode::Settings& settings, Hub* hub) {
  DriverOptions options = settings.driver;
  options.has_redis_port = true;
  options.on_key_changes = std::bind_front(&Hub::OnKeyChanges, hub);
  options.on_group = [hub, after = settings.after_group, starter = std::this_thread::get_id()](
                         const PeerCounts& peers, absl::Span<const KeyChange> changes) {
    hub->OnGroup(peers, changes);
    // The first group runs within the constructor.
    if (after && std::this_thread::get_id() != starter) after();
  };
  return options;
}

Options PortOptionsOf(const TestNode::Settings& settings, Driver* driver, const Store* store) {
  Options options = settings.port;
  options.driver = driver;
  options.store = store;
  return options;
}

}  // namespace

bool SkipValue(absl::string_view* bytes) {
  const absl::string_view line = bytes->substr(0, bytes->find_first_of("\r\n"));
  bytes->remove_prefix(line.size());
  if (line.empty() || !absl::ConsumePrefix(bytes, "\r\n")) return false;
  const char type = line[0];
  if (absl::StrContains("+-,(#", type) || line == "_" || line == "$-1" || line == "*-1") return true;
  int64_t number = 0;
  if (!absl::SimpleAtoi(line.substr(1), &number)) return false;
  if (type == ':') return true;
  if (static_cast<uint64_t>(number) > bytes->size()) return false;
  if (type == '$' || type == '=') {
    bytes->remove_prefix(number);
    return absl::ConsumePrefix(bytes, "\r\n");
  }
  for (int64_t left = type == '%' ? 2 * number : number; left > 0; --left) {
    if (!SkipValue(bytes)) return false;
  }
  return absl::StrContains("*%~>", type);
}

TestNode::TestNode(Settings settings, Storage* storage)
    : node_(RawNode::Open(settings.replicator, storage, settings.failover).value()),
      driver_(DriverOptionsOf(settings, &hub_), node_.get(), storage, this),
      hub_(PortOptionsOf(settings, &driver_, storage),
           [this](uint64_t /*delay_ms*/, std::function<void()> work) { Post(std::move(work)); }) {
  LAMPPOST_CHECK(driver_.Start().ok(), "the first commit succeeds");
}

TestNode::~TestNode() {
  while (HasSessions()) LAMPPOST_CHECK(Turn(absl::Minutes(1)), "every batch returns");
  driver_.Stop();
}

// Both nodes know their peer before the first message needs an answer.
void TestNode::Link(TestNode* a, TestNode* b) {
  a->driver_.Post([a, b](RawNode*) { a->peer_ = &b->driver_; });
  b->driver_.Post([a, b](RawNode*) { b->peer_ = &a->driver_; });
  for (TestNode* const node : {a, b}) node->driver_.Post([](RawNode* raw) { raw->exchange()->LinkUp(0); });
}

void TestNode::Send(PeerIndex peer, SyncMessage message) {
  message.reached_at = node_->replicator().options().peer_addresses[peer];
  peer_.load()->Post([message = std::move(message)](RawNode* node) {
    Follow(node, message.clock);
    node->Receive(/*link=*/1, message);
  });
}

void TestNode::SendAnswer(const OutgoingAnswer& outgoing) {
  peer_.load()->Post([answer = outgoing.answer](RawNode* node) {
    Follow(node, answer.clock);
    node->exchange()->ReceiveAnswer(/*peer=*/0, answer);
  });
}

void TestNode::SendHeartbeat(PeerIndex /*peer*/, Heartbeat heartbeat) {
  if (Driver* const peer = peer_)
    peer->PostToFailover([heartbeat](RawNode* node) { node->failover_inputs()->Receive(heartbeat); })
        .IgnoreError();
}

void TestNode::Post(std::function<void()> work) {
  absl::MutexLock lock(&mutex_);
  work_.push_back(std::move(work));
}

bool TestNode::Turn(absl::Duration timeout) {
  std::vector<std::function<void()>> queued;
  {
    const auto has_work = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return !work_.empty(); };
    absl::MutexLock lock(&mutex_);
    if (timeout > absl::ZeroDuration()) mutex_.AwaitWithTimeout(absl::Condition(&has_work), timeout);
    queued.swap(work_);
  }
  // Destroys each function at once, because it may be the last owner of a session.
  for (std::function<void()>& work : queued) std::exchange(work, nullptr)();
  return !queued.empty();
}

// Treats its session as net/connection.cc does: a read that has begun ends even if the session no longer
// wants input, and Advance runs only after an event.
class TestClient::Connection : public Session::Transport, public std::enable_shared_from_this<Connection> {
 public:
  explicit Connection(TestNode* node)
      : node_(node),
        session_(std::make_shared<Session>(node->hub(), this, SocketInfo{"ipv4:127.0.0.1:1"},
                                           security::Chain(), node->driver()->route().version())) {
    ++node_->sessions_;
  }
  ~Connection() override { --node_->sessions_; }

  void Wake() override {
    if (std::exchange(is_woken_, true)) return;
    node_->Post([self = shared_from_this()] {
      self->is_woken_ = false;
      self->Pump();
      self->Transfer();
    });
  }
  void WakeAt(uint64_t ms) override {
    if (ms <= MonotonicMs() + Backpressure::kRetryMs) Wake();
  }
  std::shared_ptr<void> KeepAlive() override {
    return std::make_shared<std::pair<std::shared_ptr<void>, std::shared_ptr<void>>>(shared_from_this(),
                                                                                     session_);
  }

  // Ends the reads and writes that can end.
  void Transfer() {
    while (!is_closed && (EndWrite() || EndRead())) Pump();
  }

  void Close() {
    if (!std::exchange(is_closed, true)) std::exchange(session_, nullptr)->Close();
  }

  std::deque<std::string> pieces;  // Not received yet. An empty one ends the input.
  std::vector<std::string> replies;
  bool client_reads = true;
  bool is_closed = false;

 private:
  void Pump() {
    if (is_closed) return;
    session_->Advance();
    if (session_->IsOver()) return Close();
    if (writing_.empty()) writing_ = session_->BeginWrite();
    if (session_->output().IsHeld()) Wake();
    is_reading_ |= session_->WantsInput();
  }

  bool EndRead() {
    if (!is_reading_ || pieces.empty()) return false;
    is_reading_ = false;
    if (pieces.front().empty()) session_->EndInput();
    session_->Receive(pieces.front());
    pieces.pop_front();
    return true;
  }

  bool EndWrite() {
    if (writing_.empty() || !client_reads) return false;
    while (!writing_.empty()) {
      const char* const begin = writing_.data();
      LAMPPOST_CHECK(SkipValue(&writing_), "a session writes whole, well-formed replies");
      replies.emplace_back(begin, writing_.data());
    }
    session_->EndWrite();
    return true;
  }

  TestNode* const node_;
  // Null after Close, because the test may keep its client, and a session counts in the budget while it
  // exists.
  std::shared_ptr<Session> session_;
  absl::string_view writing_;
  bool is_reading_ = true;
  bool is_woken_ = false;
};

TestClient::TestClient(TestNode* node) : connection_(std::make_shared<Connection>(node)) {}

TestClient::~TestClient() {
  connection_->Close();
}

void TestClient::Send(absl::string_view bytes) {
  if (!bytes.empty()) connection_->pieces.emplace_back(bytes);
  connection_->Transfer();
}

void TestClient::EndInput() {
  connection_->pieces.emplace_back();
  connection_->Transfer();
}

void TestClient::SetReading(bool is_reading) {
  connection_->client_reads = is_reading;
  connection_->Transfer();
}

bool TestClient::IsClosed() const {
  return connection_->is_closed;
}

const std::vector<std::string>& TestClient::replies() const {
  return connection_->replies;
}

}  // namespace lamppost::kv::redis
