#include "tests/sim/client.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/common/error.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/value/map_value.h"
#include "tests/sim/transactions.h"

namespace lamppost::sim {
namespace {

constexpr uint64_t kBackoffMs = 50;

std::string KeyName(size_t key) {
  return absl::StrCat("k", key);
}

// Most values are integers, so that increments can follow. name: makes the others unique.
kv::Value FieldValueOf(const ClientOperation& planned, const std::string& name) {
  if (planned.kind == kv::Value::Kind::kSet) return {};
  if (planned.is_common) return {kv::Value::Kind::kText, "7"};
  if (planned.at_ms % 8 == 7) return {kv::Value::Kind::kData, name};
  return {kv::Value::Kind::kText, absl::StrCat(planned.at_ms)};
}

kv::MapChange MapChangeOf(const ClientOperation& planned, const std::string& name) {
  constexpr Act kMixture[] = {Act::kPutFields, Act::kDeleteFields, Act::kIncrementFields};
  kv::MapChange change{planned.kind, {}};
  for (const char letter : planned.fields) {
    const Act act = planned.act == Act::kChangeFields ? kMixture[(planned.at_ms + letter) % 3] : planned.act;
    kv::FieldChange& field = change.fields.emplace_back(kv::FieldChange{{letter}});
    if (act == Act::kIncrementFields) {
      field.delta = DeltaOf(planned);
    } else if (act != Act::kDeleteFields) {
      field.value = FieldValueOf(planned, name);
    }
  }
  return change;
}

// For a resolution, the operation describes its effect on the key, unless that depends on the ledger.
kv::ResolutionRequest ResolutionOf(const ClientOperation& planned, kv::Operation* operation) {
  kv::testing::AskForExpiry({}, /*if_no_expiry=*/false, &operation->action);
  kv::ResolutionRequest request{operation->key, std::nullopt, kv::Resolution::kOtherValue,
                                kv::testing::ValuePutBy(*operation)};
  request.is_forced = true;
  if (auto* change = std::get_if<kv::action::ChangeFields>(&operation->action)) {
    change->map.fields.resize(1);
    request.field = change->map.fields.front().name;
    request.value = change->map.fields.front().value;
  }
  if (planned.act == Act::kKeepLoser) {
    request.keep = kv::Resolution::kLoserKept;
    request.value.reset();
  }
  return request;
}

// Whether the write was applied, but is not yet on the requested number of nodes.
bool IsPending(const absl::Status& status) {
  return ErrorReason(status) == "REPLICAS_PENDING";
}

history::Outcome OutcomeOf(const absl::Status& status) {
  if (status.ok()) return history::Outcome::kOk;
  const bool is_unknown =
      IsPending(status) || ErrorReason(status) == "PRIMARY_LOST" || absl::IsUnknown(status);
  return is_unknown ? history::Outcome::kUnknown : history::Outcome::kFailed;
}

bool IsTemporary(const absl::Status& status) {
  if (IsPending(status)) return true;
  return status.code() == absl::StatusCode::kUnavailable ||
         status.code() == absl::StatusCode::kResourceExhausted;
}

}  // namespace

void Client::Take(const ClientOperation& client_operation) {
  waiting_.push_back(client_operation);
  Begin();
}

void Client::Take(const ClientOperation& client_operation,
                  std::function<void(const history::Operation&)> on_end) {
  on_end_ = std::move(on_end);
  Take(client_operation);
}

void Client::Begin() {
  if (job_ || down_ || waiting_.empty()) return;
  if (waiting_.front().act == Act::kRepeat && !acknowledged_.empty()) {
    job_ = acknowledged_[random_.Below(acknowledged_.size())];
    job_->attempts = 0;
    if (plan_.IsPair()) job_->node = waiting_.front().node;
  } else {
    job_ = Prepare(waiting_.front());
  }
  waiting_.pop_front();
  Try();
}

kv::WriteCondition Client::ConditionOf(Guard guard, const std::string& key) const {
  using Kind = kv::WriteCondition::Kind;
  if (guard == Guard::kNone) return {};
  if (guard == Guard::kPresent) return {Kind::kPresent, {}};
  const auto seen = versions_.find(key);
  if (guard == Guard::kAbsent || seen == versions_.end()) return {Kind::kAbsent, {}};
  return {Kind::kVersion, seen->second};
}

// name: makes the value unique.
kv::Operation Client::OperationOf(const ClientOperation& planned, size_t key, const std::string& name) const {
  kv::Operation operation{KeyName(key), kv::action::Delete()};
  if (IsTransaction(planned.act)) return operation;
  operation.condition = ConditionOf(planned.guard, operation.key);
  if (planned.act == Act::kDelete || (planned.act == Act::kWrite && (planned.at_ms + key) % 3 == 0))
    return operation;
  if (planned.act == Act::kIncrement) {
    operation.action = kv::action::Increment{DeltaOf(planned)};
  } else if (planned.act == Act::kExpire) {
    operation.action = kv::action::Expire{.returns_value = true};
  } else if (planned.act == Act::kPut && !planned.fields.empty()) {
    operation.action = kv::action::Put{WholeMapOf(MapChangeOf(planned, name))};
  } else if (!planned.fields.empty()) {
    operation.action = kv::action::ChangeFields{MapChangeOf(planned, name)};
  } else if (planned.is_common) {
    operation.action = kv::testing::PutText("7");
  } else {
    const bool is_integer = key >= kFirstCounterKey && planned.at_ms % 8 != 0;
    operation.action = kv::testing::PutText(
        is_integer ? absl::StrCat(planned.at_ms)
                   : absl::StrCat(name, "-", key, std::string(planned.padding_bytes, '.')));
  }
  const kv::Expiry expiry = planned.until_ms != 0 ? kv::Expiry::At(kStartUnixMs + planned.until_ms)
                                                  : kv::Expiry::After(planned.ttl_ms);
  kv::testing::AskForExpiry(expiry, planned.if_no_expiry, &operation.action);
  return operation;
}

std::string Client::RequestIdFor(const std::string& name) const {
  if (((next_number_ + index_) * 37) % 100 >= plan_.timed_id_percent) return name;
  const uint64_t unix_ms =
      kStartUnixMs + env_.scheduler->now_ms() + (index_ < plan_.fast_clients ? 3'600'000 : 0);
  return absl::StrFormat("%08x-%04x-7000-8%03x-%012x", unix_ms >> 16, unix_ms & 0xffff, index_ & 0xfff,
                         next_number_);
}

Client::Job Client::Prepare(const ClientOperation& client_operation) {
  Job job;
  job.client_operation = client_operation;
  job.node = client_operation.node;
  const std::string name = absl::StrCat("c", index_, "-", next_number_++);
  for (const size_t key : client_operation.keys) {
    if (client_operation.act == Act::kGet) {
      job.keys.push_back(KeyName(key));
    } else {
      job.proposal.operations.push_back(OperationOf(client_operation, key, name));
    }
  }
  if (client_operation.act == Act::kResolve || client_operation.act == Act::kKeepLoser)
    job.proposal.resolution_request = ResolutionOf(client_operation, &job.proposal.operations.front());
  if (client_operation.may_renew) kv::testing::RunAsSet(&job.proposal);
  if (client_operation.named) job.proposal.request_id = RequestIdFor(name);
  job.proposal.is_undoable = plan_.IsPair();
  job.proposal.shows_version = plan_.IsPair() && !IsTransaction(client_operation.act);
  job.proposal.replicas = client_operation.replicas;
  if (client_operation.act == Act::kReuse && !last_id_.empty()) {
    job.proposal.request_id = last_id_;
    job.node = last_id_node_;
    job.client_operation.named = false;  // Not retried.
  }
  return job;
}

void Client::Try() {
  ++job_->attempts;
  job_->attempt = next_number_++;
  job_->start_us = env_.scheduler->now_us();
  Request request;
  request.client = index_;
  request.attempt = job_->attempt;
  request.clock = ++clock_;
  request.proposal = job_->proposal;
  if (job_->client_operation.is_pipelined) request.proposal.pipeline = std::make_shared<kv::Pipeline>();
  if (IsTransaction(job_->client_operation.act)) request.transaction = job_->client_operation;
  request.keys = job_->keys;
  const ClientOperation& planned = job_->client_operation;
  request.is_redis = job_->is_redis =
      plan_.IsPair() && (request.transaction || planned.may_renew || (!IsWrite() && !HasSession()));
  request.cannot_wait = planned.cannot_wait;
  if (!job_->proposal.is_retry) request.delay_ms = planned.late_ms;
  request.deadline_us = job_->start_us + 1000 * (request.delay_ms + planned.timeout_ms);
  job_->proposal.is_retry = true;
  if (HasSession() && !request.is_redis) job_->session = session_;
  (IsWrite() ? request.proposal.session : request.session) = job_->session;
  env_.scheduler->AfterMs(planned.timeout_ms, [this, attempt = job_->attempt] { TimedOut(attempt); });
  env_.send(job_->node, std::move(request));
}

void Client::Record(history::Outcome outcome, const Reply* reply) {
  job_->stays |= !plan_.IsPair() && job_->client_operation.act == Act::kIncrement &&
                 outcome == history::Outcome::kUnknown;
  history::Operation operation;
  operation.kind = IsWrite() ? history::Kind::kWrite : history::Kind::kRead;
  // A Redis request carries no clock and no session, so nothing ties it to the client's other requests.
  operation.client = job_->is_redis ? index_ + (next_number_ << 16) : index_;
  if (!plan_.IsPair()) operation.node = NodeId(job_->node);
  if (plan_.IsPair() && outcome != history::Outcome::kUnknown) operation.node = NodeId(reply->node);
  operation.start_us = job_->start_us;
  operation.end_us = env_.scheduler->now_us();
  operation.outcome = outcome;
  operation.request_id = job_->proposal.request_id;
  operation.may_share_event = job_->proposal.is_undoable && !job_->proposal.shows_version;
  operation.session = job_->session;
  for (const kv::Operation& change : job_->proposal.operations) {
    history::Item item;
    item.key = change.key;
    item.expires = !kv::testing::ExpiryAskedBy(change).IsNever();
    if (const auto* put = change.As<kv::action::Put>()) {
      item.value = kv::ToString(put->value);
      if (job_->client_operation.may_renew) item.amendment = history::Amendment::kRenewal;
    } else if (const auto* increment = change.As<kv::action::Increment>()) {
      item.value = absl::StrCat("(add ", increment->delta, ")");
      item.amendment = history::Amendment::kIncrement;
    } else if (change.Is<kv::action::Expire>()) {
      item.value = "(expire)";
      item.amendment = history::Amendment::kExpiry;
    }
    const ClientOperation& planned = job_->client_operation;
    const bool has_fields = !planned.fields.empty() &&
                            !change.Is<kv::action::Delete, kv::action::Expire, kv::action::Increment>();
    if (has_fields || planned.act == Act::kKeepLoser || IsTransaction(planned.act)) {
      item.value = absl::StrCat("(", NameOf(planned.act), " ", planned.fields, ")");
      item.amendment = history::Amendment::kFields;
    }
    operation.items.push_back(std::move(item));
  }
  if (reply != nullptr) {
    operation.error = std::string(ErrorReason(reply->status));
    operation.version = reply->written.version;
    operation.replayed = reply->written.replayed;
    if (!IsWrite()) operation.items = reply->items;
  }
  for (const history::Item& item : operation.items) {
    const Timestamp& version = IsWrite() ? operation.version : item.version;
    if (version.counter != 0) versions_[item.key] = version;
  }
  env_.observer->OnOperation(operation);
  if (on_end_) std::exchange(on_end_, nullptr)(operation);
}

void Client::OnReply(const Reply& reply) {
  clock_ = std::max(clock_, reply.clock) + 1;
  if (!job_ || job_->attempt != reply.attempt || down_) return;
  job_->attempt = 0;
  if (HasSession()) session_.RaiseAll(reply.session);
  Record(OutcomeOf(reply.status), &reply);
  if (ErrorReason(reply.status) == "SESSION_AHEAD" && job_->attempts >= kAttemptsMax)
    session_ = kv::VersionVector();
  if (!reply.status.ok() && IsTemporary(reply.status)) return TryAgainOrGiveUp();
  if (job_->client_operation.named && reply.written.version.counter != 0) {
    last_id_ = job_->proposal.request_id;
    last_id_node_ = job_->node;
  }
  if (job_->client_operation.named &&
      (reply.written.version.counter != 0 || job_->client_operation.is_pipelined)) {
    acknowledged_.push_back(*job_);
    acknowledged_.back().stays = !plan_.IsPair();
  }
  job_.reset();
  Begin();
}

void Client::TimedOut(uint64_t attempt) {
  if (!job_ || job_->attempt != attempt || down_) return;
  job_->attempt = 0;
  Record(history::Outcome::kUnknown, nullptr);
  TryAgainOrGiveUp();
}

void Client::TryAgainOrGiveUp() {
  if (!MayRetry() || job_->attempts >= kAttemptsMax) {
    job_.reset();
    return Begin();
  }
  if (!job_->stays && random_.Percent(plan_.IsPair() ? 80 : 30)) job_->node = random_.Below(plan_.machines());
  const uint64_t backoff_ms = random_.Below(kBackoffMs << std::min(job_->attempts, 5)) + 1;
  env_.scheduler->AfterMs(backoff_ms, [this, number = job_->attempts] {
    if (job_ && job_->attempts == number && job_->attempt == 0 && !down_) Try();
  });
}

void Client::Crash(uint64_t for_ms) {
  if (down_) return;
  if (job_ && job_->attempt != 0) {
    job_->attempt = 0;
    Record(history::Outcome::kUnknown, nullptr);
  }
  down_ = true;
  env_.scheduler->AfterMs(for_ms, [this] {
    down_ = false;
    if (!job_) return Begin();
    if (!MayRetry()) {
      job_.reset();
      return Begin();
    }
    job_->attempts = 0;
    Try();
  });
}

}  // namespace lamppost::sim
