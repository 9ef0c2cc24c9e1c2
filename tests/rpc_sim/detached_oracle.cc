#include "tests/rpc_sim/detached_oracle.h"

#include <algorithm>

namespace lamppost::rpc::sim {

void DetachedOracle::Received(const RequestId& id) {
  Call& call = calls_[id];
  if (call.arrived == 0) call.arrived = ++events_;
}

void DetachedOracle::Stored(const RequestId& id, const Record& record) {
  if (record.state == Record::State::kExpired) return;
  Call& call = calls_[id];
  if (call.record && call.record->is_cancelled && record.state != Record::State::kDone) {
    journal_.Expect(CheckId::kCancelled, record.is_cancelled && IsSameRun(*call.record, record), ToString(id),
                    " is recorded for another run after its cancellation");
  }
  if (record.is_cancelled) journal_.Count("cancelled during a run");
  if (record.outcome.error.reason == "CANCELLED_BEFORE_START") {
    journal_.Count("cancelled before the start");
    journal_.Expect(CheckId::kCancelled, !call.has_started, ToString(id),
                    " had started before its cancellation");
    call.must_not_start = true;
  }
  if (record.detached) {
    journal_.Expect(CheckId::kBounds,
                    record.interruptions <= setup_.engine.reruns_max || !call.record ||
                        !call.record->detached || record.interruptions == call.record->interruptions,
                    ToString(id), " is repeated too often");
    if (call.record && call.record->detached && call.record->owner != record.owner)
      CheckAdoption(id, *call.record, record);
    if (call.owners.empty()) call.was_queued = record.state == Record::State::kQueued;
    if (call.owners.empty() || call.owners.back() != record.owner) call.owners.push_back(record.owner);
  }
  call.record = record;
}

// The check is about servers that are dead. A server that has only lost its lease for a while keeps whichever
// calls nobody has claimed yet.
void DetachedOracle::CheckAdoption(const RequestId& id, const Record& before, const Record& record) {
  journal_.Count("calls adopted");
  if (calls_[id].acknowledged == 0 || calls_[id].owners.size() > 1 || returned_owners_.contains(before.owner))
    return;
  for (const auto& [other_id, other] : calls_) {
    if (other.acknowledged == 0 || other.IsDone() || other.record->method != record.method) continue;
    if (other.owners.size() != 2 || other.owners[0] != before.owner) continue;
    const std::string& heir = other.owners[1];
    if (!is_alive_(heir) || returned_owners_.contains(heir) || returned_owners_.contains(record.owner))
      continue;
    journal_.Expect(CheckId::kAdopted, heir == record.owner, record.owner, " adopts ", ToString(id), " from ",
                    before.owner, ", but ", heir, " has adopted ", ToString(other_id));
  }
}

// With a local store, every later call waits for a detached one. With a shared store, only the calls that
// were queued on one server keep their order, for as long as they change owners together.
bool DetachedOracle::MustPrecede(const Call& earlier, const Call& later, size_t server) const {
  if (earlier.acknowledged == 0 || earlier.acknowledged > later.arrived) return false;
  if (setup_.store == StoreKind::kLocal) return earlier.server == server;
  if (!earlier.was_queued || later.owners.empty() || earlier.owners[0] != later.owners[0]) return false;
  if (later.owners.size() == 1) return earlier.owners.size() == 1;
  if (std::any_of(later.owners.begin(), later.owners.end(),
                  [this](const std::string& owner) { return returned_owners_.contains(owner); })) {
    return false;
  }
  return earlier.owners == later.owners ||
         (later.acknowledged != 0 && later.owners.size() == 2 && earlier.owners.size() == 1);
}

// The order is visible only with one slot: a call then starts only after all earlier calls have their
// outcomes.
void DetachedOracle::Started(size_t server, const std::string& owner, const FunctionSpec& spec,
                             const RequestId& id) {
  Call& call = calls_[id];
  call.has_started = true;
  journal_.Expect(CheckId::kCancelled, !call.must_not_start, ToString(id), " starts after its cancellation");
  // A paused server can start a run that another server has already taken from it.
  if (setup_.ConcurrencyMax(spec) > 1 || !call.record || call.record->owner != owner) return;
  for (const auto& [other_id, other] : calls_) {
    if (!MustPrecede(other, call, server) || other.record->method != spec.name) continue;
    journal_.Expect(CheckId::kQueueOrder, other.IsDone(), ToString(id), " starts before ", ToString(other_id),
                    ", which was detached earlier, has finished");
  }
}

void DetachedOracle::Acknowledged(size_t server, const Request& request) {
  Call& call = calls_[request.id];
  const bool is_durable =
      !call.owners.empty() &&
      call.record->fingerprint == Fingerprint(request.method, CanonicalText(request.params));
  journal_.Expect(CheckId::kDetached, is_durable, ToString(request.id),
                  " is acknowledged, but not durably detached");
  if (!is_durable || call.acknowledged != 0) return;
  call.acknowledged = ++events_;
  call.server = server;
}

void DetachedOracle::CancelReplied(const RequestId& id, const CallInfo& info) {
  Call& call = calls_[id];
  journal_.Expect(CheckId::kCancelled, call.IsDone() || (call.record && call.record->is_cancelled),
                  ToString(id), " is reported as cancelled, but the cancellation is not durable");
  if (info.outcome && info.outcome->error.reason == "CANCELLED_BEFORE_START") call.must_not_start = true;
}

// Oracle checks that an id never gets a second outcome.
void DetachedOracle::Settled() {
  for (const auto& [id, call] : calls_) {
    if (call.owners.empty()) continue;
    journal_.Expect(CheckId::kDetached, call.IsDone(), ToString(id), " was detached, but has no outcome");
  }
}

}  // namespace lamppost::rpc::sim
