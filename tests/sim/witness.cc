#include "tests/sim/witness.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "tests/mutations/mutation.h"

namespace lamppost::sim {
namespace {

// Returns the names of the stores in a record, with spaces between them.
std::string StoresIn(const std::string& record) {
  return std::pair<std::string, std::string>(absl::StrSplit(record, absl::MaxSplits(' ', 1))).second;
}

bool NamesBoth(const std::string& record) {
  return absl::StrContains(StoresIn(record), " ");
}

}  // namespace

void Witness::Call(NodeIndex from, const std::string& url, kv::WitnessCall call,
                   std::function<void(kv::WitnessAnswer)> on_answer) {
  const uint64_t now_ms = scheduler_->now_ms();
  const uint64_t held_ms =
      NamesBoth(call.record.value_or("")) ? std::max(releases_held_until_ms_, now_ms) - now_ms : 0;
  network_->Throw(from, Network::kWitness, 1000 * held_ms,
                  [=, this, token = call.record || call.registers ? write_token_ : nullptr] {
                    network_->Throw(
                        Network::kWitness, from, 0,
                        [on_answer, answer = Serve(from, call, &stores_[url])] { on_answer(answer); });
                  });
}

kv::WitnessAnswer Witness::Serve(NodeIndex from, const kv::WitnessCall& call, Store* store) {
  if (scheduler_->now_ms() < down_until_ms_) return {call.id, absl::UnavailableError("does not answer")};
  if (store->incarnation == 0) store->incarnation = ++incarnations_;
  const std::set<std::string> addresses(call.addresses.begin(), call.addresses.end());
  if (call.registers) {
    const bool is_new = store->registered.insert(addresses).second;
    return {call.id, is_new ? absl::OkStatus() : absl::AbortedError("the addresses are registered")};
  }
  Record& record = store->records[call.cluster_id];
  if (!call.record) {
    const auto is_registered =
        addresses.empty() ? std::nullopt : std::make_optional(store->registered.contains(addresses));
    return {call.id, absl::OkStatus(), store->incarnation, record.version, record.text, is_registered};
  }
  if (call.if_version != record.version) return {call.id, absl::AbortedError("the record has changed")};
  if (!StoresIn(*call.record).empty()) observer_->OnClaim(from, /*is_granted=*/!NamesBoth(*call.record));
  if (mutation::IsActive(Mutation::kEqualRecordKeepsVersion) && record.version && record.text == *call.record)
    return {call.id};
  record = {Timestamp{++store->counter, {kFirstUrl, store->incarnation}}, *call.record};
  store->latest = StoresIn(record.text);
  observer_->OnNote(absl::StrCat("the witness stores for ", NodeId(from), ": ", record.text));
  return {call.id};
}

void Witness::Stop(uint64_t for_ms, bool loses_power) {
  down_until_ms_ = std::max(down_until_ms_, scheduler_->now_ms() + for_ms);
  for (auto& [url, store] : stores_) {
    if (loses_power) store.incarnation = 0;
  }
}

}  // namespace lamppost::sim
