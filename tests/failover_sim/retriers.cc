#include "tests/failover_sim/retriers.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/transaction.h"
#include "tests/failover_sim/port.h"

namespace lamppost::kv::failover_sim {
namespace {

// As for the accounts, no eviction may take these keys.
constexpr char kCounter[] = "@db0/c";
constexpr char kMap[] = "@db0/m";
constexpr char kLockPrefix[] = "@db0/l";
constexpr char kCounterField[] = "n";
constexpr size_t kDigitBits = 20;

int64_t DigitOf(int64_t sum, size_t client) {
  return (sum >> (kDigitBits * client)) % (int64_t{1} << kDigitBits);
}

Operation ChangeOf(FieldChange field) {
  return {kMap, action::ChangeFields{{Value::Kind::kMap, {std::move(field)}}}};
}

Operation SwitchLock(const std::string& key, bool is_on) {
  Operation operation(key, is_on ? kv::Action(action::Put{{Value::Kind::kText, "1"}}) : action::Delete());
  operation.condition.kind = is_on ? WriteCondition::Kind::kAbsent : WriteCondition::Kind::kPresent;
  return operation;
}

std::string ToText(const WriteResult& result) {
  return absl::StrCat("version ", ToString(result.version), ", sum ", result.sum.value_or(0), ", found ",
                      result.found ? 1 : 0, ", added ", result.added, ", removed ", result.removed);
}

}  // namespace

Retriers::Retriers(Cluster* cluster, std::function<uint64_t()> pause_us, std::function<uint64_t()> next_id)
    : cluster_(cluster), run_(&cluster->run), pause_us_(std::move(pause_us)), next_id_(std::move(next_id)) {
  for (size_t i = 0; i < run_->setup.retriers; ++i) Pause(&clients_.emplace_back(Client{.index = i}));
}

void Retriers::Hurry() {
  for (Client& client : clients_) {
    if (client.is_idle) Pause(&client);
  }
}

void Retriers::Pause(Client* client) {
  Plan(client, pause_us_());
  client->is_idle = true;
}

void Retriers::Plan(Client* client, uint64_t delay_us) {
  run_->scheduler.After(delay_us, [this, client, turn = ++client->turn] {
    if (client->turn == turn && !is_stopped_) Send(client);
  });
}

// Suppose that both sides of a cut create the map, and that one of them has a short disk. The other side's
// fields then go to the ledger, as merging.md says. The oracle checks that with other keys.
bool Retriers::HaveBothNodesTheMap() const {
  const std::deque<Write>& writes = clients_.front().writes;
  return !writes.empty() && writes.front().version.counter != 0 &&
         std::ranges::all_of(cluster_->nodes, [&](const auto& node) {
           return node->published().version_vector.Covers(writes.front().version);
         });
}

Retriers::Write* Retriers::NextWrite(Client* client) {
  if (!client->writes.empty() && run_->random.Percent(30)) {
    Write& old = client->writes[run_->random.Below(client->writes.size())];
    if (!old.first_result.empty()) return &old;
  }
  Kind kind = run_->random.Pick({kIncrement, kIncrement, kFieldIncrement, kLock, kField});
  if (!run_->setup.KeepsPromises() && !HaveBothNodesTheMap())
    kind = client->index == 0 && client->writes.empty() ? kFieldIncrement : kIncrement;
  Write& write = client->writes.emplace_back(Write{.kind = kind, .number = ++client->counts[kind]});
  const int64_t delta = int64_t{1} << (kDigitBits * client->index);
  const bool is_on = write.number % 2 == 1;
  const std::string name = absl::StrCat(client->index);
  std::vector<Operation>& operations = write.proposal.operations;
  if (kind == kIncrement) operations.emplace_back(kCounter, action::Increment{delta});
  if (kind == kFieldIncrement) operations.push_back(ChangeOf({kCounterField, std::nullopt, delta}));
  if (kind == kLock) operations.push_back(SwitchLock(kLockPrefix + name, is_on));
  if (kind == kField)
    operations.push_back(is_on ? ChangeOf({name, Value{Value::Kind::kText, "1"}}) : ChangeOf({name}));
  write.proposal.request_id = absl::StrCat("r", name, "-", client->writes.size());
  return &write;
}

// Some attempts time out so soon that the retry meets an unconfirmed write.
void Retriers::Send(Client* client) {
  client->is_idle = false;
  if (client->pending == nullptr) client->pending = NextWrite(client);
  Write& write = *client->pending;
  const CallPtr call = write.attempts.emplace_back(std::make_shared<Call>());
  call->id = next_id_();
  call->request = write.proposal;
  Node* const node = cluster_->nodes[run_->random.Below(run_->setup.nodes)].get();
  const bool is_sent = SendRequest(
      call, node, run_->random.Pick<uint64_t>({5, 300, 2000, 2000}),
      [this, client, call] { OnEnd(client, *call); }, cluster_);
  if (!is_sent) return Plan(client, 100'000);
  write.proposal.may_have_run_elsewhere = true;
}

void Retriers::OnEnd(Client* client, const Call& call) {
  Write& write = *client->pending;
  const std::string reason = call.is_answered ? ErrorReason(call.result.status()) : "";
  if (reason == reasons::kOutcomeUnknown) run_->Count("event a retry may have run elsewhere");
  if (reason == reasons::kConditionFailed) {
    if (run_->KeepsPromises()) run_->Fail("once", write.proposal.request_id + " fails its condition");
  } else if (!call.reply) {
    return Plan(client, run_->random.Below(call.is_answered ? 600'000 : 200'000));
  } else {
    Check(*client, *call.result, &write);
    if (run_->random.Percent(15))
      return Plan(client, 1000 * run_->random.Below(run_->random.Pick<uint64_t>({30, 30, 4000})));
  }
  client->pending = nullptr;
  Pause(client);
}

bool Retriers::RunsAtMostOnce() const {
  return run_->KeepsPromises() || (!run_->setup.has_witness && !cluster_->has_lost_disk);
}

void Retriers::Check(const Client& client, const WriteResult& result, Write* write) {
  const std::string text = ToText(result);
  const auto fail = [&](const std::string& expected) {
    run_->Fail("once", absl::StrCat(write->proposal.request_id, " gets ", text, " instead of ", expected));
  };
  // Without a witness, a write that neither counts nor decides runs again at the other side of a cut.
  const bool runs_once = write->kind == kField ? run_->KeepsPromises() : RunsAtMostOnce();
  write->version = result.version;
  for (const CallPtr& attempt : write->attempts) {
    if (attempt->write != result.version || attempt->reply) continue;
    Acknowledge("", attempt.get(), cluster_);
    if (!attempt->result.ok() || ToText(*attempt->result) == text || !runs_once) continue;
    fail(ToText(*attempt->result));
  }
  if (!runs_once) return;
  run_->Count("check once");
  if (result.replayed) run_->Count("event a retry gets the first result");
  if (!write->first_result.empty()) {
    if (text != write->first_result) fail(write->first_result);
    return;
  }
  if (result.version.counter != 0) write->first_result = text;
  const bool is_on = write->number % 2 == 1;
  if (write->kind == kIncrement || write->kind == kFieldIncrement) {
    const int64_t digit = DigitOf(result.sum.value_or(0), client.index);
    if (run_->KeepsPromises() ? digit != write->number : digit > write->number)
      fail(absl::StrCat("the digit ", write->number));
  } else if (write->kind == kField && (is_on ? result.added : result.removed) != 1) {
    fail("one changed field");
  }
}

void Retriers::CheckCounters(const Node& primary) const {
  if (!RunsAtMostOnce()) return;
  Transaction transaction(&primary.disk(), nullptr, /*now_unix_ms=*/0);
  const Transaction::Item* const counter = transaction.Find(kCounter);
  const std::optional<Value> field = transaction.Open(kMap, Value::Kind::kMap)->Find(kCounterField);
  const int64_t sums[] = {counter == nullptr ? 0 : std::stoll(counter->value.bytes),
                          field ? std::stoll(field->bytes) : 0};
  for (const Client& client : clients_) {
    for (const Kind kind : {kIncrement, kFieldIncrement}) {
      const Write* const pending = client.pending;
      const bool is_open = pending != nullptr && pending->kind == kind && pending->first_result.empty();
      const int64_t missing = client.counts[kind] - DigitOf(sums[kind], client.index);
      if (missing == 0 || (missing == 1 && is_open)) continue;
      run_->Fail("once", absl::StrCat("client ", client.index, " has made ", client.counts[kind],
                                      " increments, but ", client.counts[kind] - missing, " have counted"));
    }
  }
}

}  // namespace lamppost::kv::failover_sim
