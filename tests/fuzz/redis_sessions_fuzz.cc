// Up to four Redis clients of one node. Replies must be well-formed, each request must get exactly one, each
// session must end after its input, and ended sessions must leave nothing behind.
//
// The first byte of an input selects the settings (RedisSetting). Steps follow, separated by '|'. The first
// byte of a step names a client, and the second an action (RedisSessions::Step). The driver and the read
// pools run only when a step says so. An input therefore fixes the order of all events except expiries
// and the pauses of long scans.
#include <array>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/synchronization/mutex.h"
#include "services/common/log.h"
#include "services/kv/redis/protocol/request_parser.h"
#include "services/kv/redis/testing/test_node.h"
#include "services/security/gate.h"
#include "services/storage/testing/memory_storage.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

namespace redis = ::lamppost::kv::redis;

enum RedisSetting : uint8_t { kSmallBuffers = 1, kSmallGroups = 2, kNeedsToken = 4, kLargeValues = 8 };

// Holds another thread in Wait, except while this thread waits for it.
class Turnstile {
 public:
  void Wait() {
    absl::MutexLock lock(&mutex_);
    is_waiting_ = true;
    const auto may_pass = [this] { return !is_waiting_ || is_open_; };
    mutex_.Await(absl::Condition(&may_pass));
  }

  void AwaitArrival() {
    absl::MutexLock lock(&mutex_);
    mutex_.Await(absl::Condition(&is_waiting_));
  }

  // Lets the thread run until its next Wait. REQUIRES: it has arrived.
  void Pass() {
    absl::MutexLock lock(&mutex_);
    is_waiting_ = false;
    mutex_.Await(absl::Condition(&is_waiting_));
  }

  void Open() {
    absl::MutexLock lock(&mutex_);
    is_open_ = true;
  }

 private:
  absl::Mutex mutex_;
  bool is_waiting_ = false;
  bool is_open_ = false;
};

// The only user is "u", with the token "t".
std::shared_ptr<const security::Policy> PolicyWithRole(absl::string_view role) {
  const std::string users = absl::StrCat("u ", role, " ", security::TokenHash::Of("t").Text());
  return std::make_shared<security::Policy>(std::nullopt, security::AccessList::Parse(users).value());
}

bool MayBlock(absl::string_view command) {
  return absl::c_any_of(std::array{"bl", "br", "bz", "xread", "wait"},
                        [&](const char* prefix) { return absl::StartsWithIgnoreCase(command, prefix); });
}

// A client that ends its input while it is blocked gets no further reply. After a protocol error or a
// subscription, the number of replies does not follow from the requests.
bool IsRightNumberOfReplies(absl::string_view sent, size_t replies) {
  redis::RequestParser parser;
  for (size_t count = 0;; ++count) {
    const absl::StatusOr<std::optional<redis::Request>> request = parser.Parse(&sent, {});
    if (!request.ok()) return true;
    if (!*request) return replies == count;
    const std::string& name = (*request)->front();
    if (absl::EqualsIgnoreCase(name, "quit")) return replies == count + 1;
    if (absl::EndsWithIgnoreCase(name, "subscribe") || (MayBlock(name) && replies == count)) return true;
  }
}

class RedisSessions {
 public:
  explicit RedisSessions(uint8_t settings) : node_(SettingsOf(settings), &storage_) {
    node_.driver()->Post([](kv::RawNode*) {});
    groups_.AwaitArrival();
    for (const bool is_long : {false, true}) HoldPool(is_long).AwaitArrival();
    RunUntil([&] { return node_.IsPrimary(); });
  }

  ~RedisSessions() {
    groups_.Open();
    for (Turnstile& pool : pools_) pool.Open();
  }

  void Step(absl::string_view step) {
    Input input(step);
    std::optional<Client>& client = clients_[input.Byte() % clients_.size()];
    if (!client) client.emplace(&node_);
    switch (input.Byte()) {
      case 'e':
        return client->EndInput();
      case 'x':
        return client.reset();
      case 'p':
        return client->connection.SetReading(false);
      case 'r':
        return client->connection.SetReading(true);
      case 't':
        node_.Turn();
        return;
      case 'g':
        return RunGroup();
      case 's':
        return RunScans();
      case 'a':
        return RunAllThreads();
      case 'f':
        return node_.driver()->Post([](kv::RawNode* node) {
          node->ReportFreeSpace({.free_bytes = 0, .spare_bytes = 0, .reserve_bytes = 64});
        });
      case 'u':
        return gate_.Replace(PolicyWithRole(std::array{"read", "write", "admin"}[input.Byte() % 3]));
      case 'd':
        return Drain();
      default:
        return client->Send(input.rest());
    }
  }

  void Finish() {
    for (std::optional<Client>& client : clients_) {
      if (!client) continue;
      client->connection.SetReading(true);
      client->EndInput();
    }
    const redis::Statistics& statistics = node_.hub()->statistics;
    RunUntil([&] { return statistics.connections == 0; });
    for (std::optional<Client>& client : clients_) {
      if (client && statistics.closed == 0 && !has_drained_) {
        FUZZ_CHECK(IsRightNumberOfReplies(client->sent, client->connection.replies().size()),
                   "a request has no reply, or two");
      }
      client.reset();
    }
    RunUntil([&] { return !node_.HasSessions(); });
    // If a client gives up a blocking command that has just got its reply, the driver holds the command
    // until its next group.
    RunGroup();
    FUZZ_CHECK(statistics.buffer_bytes == 0, "the buffers of an ended session still count");
    for (const redis::Runner runner : {redis::Runner::kPool, redis::Runner::kDriver})
      FUZZ_CHECK(node_.hub()->executor.finished_bytes(runner) == 0,
                 "the memory of an ended batch still counts");
    const redis::Subscriptions& subscriptions = node_.hub()->environment.subscriptions;
    for (const redis::Topic topic : {redis::Topic::kChannel, redis::Topic::kPattern, redis::Topic::kShard})
      FUZZ_CHECK(subscriptions.CountNames(topic) == 0, "a subscription outlives its session");
    FUZZ_CHECK(subscriptions.pattern_bytes() == 0, "the patterns of an ended session still count");
  }

 private:
  struct Client {
    explicit Client(redis::TestNode* node) : connection(node) {}

    void Send(absl::string_view bytes) {
      if (!has_ended) absl::StrAppend(&sent, bytes);
      connection.Send(bytes);
    }
    void EndInput() {
      has_ended = true;
      connection.EndInput();
    }

    redis::TestClient connection;
    std::string sent;
    bool has_ended = false;
  };

  redis::TestNode::Settings SettingsOf(uint8_t bits) {
    redis::TestNode::Settings settings;
    settings.replicator.node_id = "A";
    settings.replicator.cluster = "c";
    settings.replicator.durability = kv::Durability::kInterval;  // The input does not schedule the fsyncs.
    settings.after_group = [this] { groups_.Wait(); };
    if ((bits & kSmallBuffers) != 0) settings.port.budget = std::make_shared<BufferBudget>(4096);
    if ((bits & kSmallGroups) != 0) {
      settings.driver.group_inputs_max = 2;
      settings.driver.queued_bytes_max = 1;
    }
    if ((bits & kNeedsToken) != 0) settings.port.gate = &gate_;
    settings.port.command_timeout_ms = 400;
    if ((bits & kLargeValues) == 0) settings.port.value_bytes_max = 1024;
    return settings;
  }

  // Without an input, the driver would wait for its next tick.
  void RunGroup() {
    node_.driver()->PostBetweenGroups([](const kv::ReplicatorView&) {});
    groups_.Pass();
  }

  // Lets the pool's only thread wait after its present work.
  Turnstile& HoldPool(bool is_long) {
    Turnstile& pool = pools_[is_long];
    node_.hub()->executor.RunInPool(is_long, [&pool] { pool.Wait(); });
    return pool;
  }

  void RunScans() {
    for (const bool is_long : {false, true}) HoldPool(is_long).Pass();
  }

  // The last two turns take the batches back and wake their sessions.
  void RunAllThreads() {
    node_.Turn();
    RunGroup();
    RunScans();
    node_.Turn();
    node_.Turn();
  }

  void RunUntil(absl::FunctionRef<bool()> is_done) {
    constexpr int kRoundsMax = 50000;  // An input has far fewer commands.
    for (int round = 0; !is_done(); ++round) {
      FUZZ_CHECK(round < kRoundsMax, "a session does not end");
      RunAllThreads();
    }
  }

  void Drain() {
    has_drained_ = true;
    for (const auto& [id, session] : node_.hub()->sessions.all()) session->Drain();
  }

  kv::MemoryStorage storage_;
  security::Gate gate_{PolicyWithRole("admin")};
  Turnstile groups_;
  std::array<Turnstile, 2> pools_;  // For short and for long reads.
  redis::TestNode node_;
  std::array<std::optional<Client>, 4> clients_;
  bool has_drained_ = false;
};

FUZZ_TARGET(redis_sessions) {
  SetLogOptions({.level = LogLevel::kError});
  Input input(BytesOf(data, size));
  RedisSessions sessions(input.Byte());
  for (const absl::string_view step : absl::StrSplit(input.rest(), '|')) sessions.Step(step);
  sessions.Finish();
}

}  // namespace
}  // namespace lamppost::fuzz
