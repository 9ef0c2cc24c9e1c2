#include "tests/failover_sim/witness_host.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "tests/mutations/mutation.h"

namespace lamppost::kv::failover_sim {

void WitnessHost::Call(NodeIndex from, const std::string& url, WitnessCall call,
                       std::function<void(WitnessAnswer)> on_answer) {
  const bool is_release = absl::StrContains(call.record.value_or(""), " ");
  Send(from, kCalls, is_release ? releases_held_until_ms_ : 0, [=, this] {
    Send(from, kAnswers, 0, [on_answer, answer = Serve(from, call, &stores_[url])] { on_answer(answer); });
  });
}

void WitnessHost::Send(NodeIndex node, Direction direction, uint64_t earliest_ms,
                       std::function<void()> arrive) {
  const Setup& setup = run_->setup;
  uint64_t delay_us = run_->random.Between(setup.delay_max_us / 4, setup.delay_max_us);
  if (node == slow_link_.first) delay_us += 1000 * slow_link_.second;
  if (run_->random.Percent(late_percent_)) delay_us += run_->random.Below(10'000'000);
  if (const uint64_t until_ms = cut_until_ms_[node][direction]; run_->now_ms() < until_ms) {
    if (run_->random.Percent(30)) return;
    delay_us += 1000 * (until_ms - run_->now_ms() + run_->random.Below(run_->random.Pick({1, 1500})));
  }
  if (earliest_ms > run_->now_ms()) delay_us += 1000 * (earliest_ms - run_->now_ms());
  if (direction == kCalls) last_arrival_us_ = std::max(last_arrival_us_, run_->scheduler.now_us() + delay_us);
  run_->scheduler.After(delay_us, std::move(arrive));
}

WitnessAnswer WitnessHost::Serve(NodeIndex from, const WitnessCall& call, Store* store) {
  if (run_->now_ms() < down_until_ms_) return {call.id, absl::UnavailableError("does not answer")};
  if (store->incarnation == 0) store->incarnation = ++incarnations_;
  Record& record = store->records[call.cluster_id];
  if (!call.record) return {call.id, absl::OkStatus(), store->incarnation, record.version, record.text};
  if (call.if_version != record.version) {
    run_->Count("event a write of the record fails its condition");
    return {call.id, absl::AbortedError("the record has changed")};
  }
  if (mutation::IsActive(Mutation::kEqualRecordKeepsVersion) && record.version && record.text == *call.record)
    return {call.id};
  record = {Timestamp{++store->counter, {"W", store->incarnation}}, *call.record};
  store->latest = record.text;
  run_->Log("the witness stores for ", NodeId(from), ": ", record.text);
  return {call.id};
}

// After a power failure, a node starts a new incarnation.
void WitnessHost::Stop(uint64_t duration_ms) {
  down_until_ms_ = std::max(down_until_ms_, run_->now_ms() + duration_ms);
  if (run_->random.Percent(50)) return;
  for (auto& [url, store] : stores_) store.incarnation = 0;
}

void WitnessHost::LoseDisk() {
  run_->Log("the witness loses its disk");
  for (auto& [url, store] : stores_) store = {};
}

void WitnessHost::Cut(NodeIndex node, Direction direction, uint64_t duration_ms) {
  uint64_t& until_ms = cut_until_ms_[node][direction];
  until_ms = std::max(until_ms, run_->now_ms() + duration_ms);
}

}  // namespace lamppost::kv::failover_sim
