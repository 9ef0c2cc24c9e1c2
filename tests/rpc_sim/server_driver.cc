// Executes the output of a simulated server's engine.
#include <utility>

#include "services/common/error.h"
#include "tests/rpc_sim/server.h"
#include "tests/rpc_sim/server_incarnation.h"

namespace lamppost::rpc::sim {

// Takes one output at a time. The next one contains everything that the engine adds in the meantime.
void Server::PlanTake() {
  if (incarnation_->take_planned || !incarnation_->outbox.empty()) return;
  incarnation_->take_planned = true;
  const uint64_t delay_us = random_.Percent(50) ? 0 : random_.Below(1500);
  env_.scheduler->After(delay_us, [this, incarnation = incarnation_->number] {
    if (incarnation_ == nullptr || incarnation_->number != incarnation) return;
    incarnation_->take_planned = false;
    if (!IsPaused()) Take();
  });
}

// The order of slots can be checked only if it is known which input has caused which output.
void Server::Collect() {
  incarnation_->outputs.push_back(incarnation_->engine.TakeOutput());
  incarnation_->order.Produced(incarnation_->outputs.back(), Now().steady_ms);
}

void Server::Take() {
  Collect();
  ++incarnation_->takes;
  for (const EngineOutput& output : std::exchange(incarnation_->outputs, {})) Queue(output);
  PlanExecution();
}

void Server::Queue(const EngineOutput& output) {
  Incarnation* const incarnation = incarnation_.get();
  for (const NumberedOperation& operation : output.operations) {
    incarnation->outbox.push_back([this, operation] { env_.store->Submit(index_, operation); });
  }
  for (const EngineOutput::Start& start : output.starts) {
    incarnation->outbox.push_back(
        [incarnation, start] { start.function->runnable->Start(start.request, &incarnation->sink); });
  }
  for (const EngineOutput::Kill& kill : output.kills) {
    incarnation->outbox.push_back([kill] { kill.function->runnable->Kill(kill.run); });
  }
  for (const EngineOutput::Reply& reply : output.replies) {
    if (ExpectCaller(reply.caller)) incarnation->outbox.push_back([this, reply] { Answer(reply); });
  }
  for (const EngineOutput::LookReply& reply : output.look_replies) {
    if (ExpectCaller(reply.caller)) incarnation->outbox.push_back([this, reply] { Answer(reply); });
  }
}

void Server::PlanExecution() {
  if (incarnation_->outbox.empty()) return;
  const uint64_t delay_us = random_.Percent(70) ? 0 : random_.Below(300);
  env_.scheduler->After(delay_us, [this, incarnation = incarnation_->number] {
    if (incarnation_ != nullptr && incarnation_->number == incarnation && !IsPaused()) ExecuteNext();
  });
}

void Server::ExecuteNext() {
  if (incarnation_->outbox.empty() || CrashesNow(Fault::kCrashBeforeOutput)) return;
  const auto execute = std::move(incarnation_->outbox.front());
  incarnation_->outbox.pop_front();
  execute();
  if (CrashesNow(Fault::kCrashAfterOutput)) return;
  if (incarnation_->outbox.empty()) return PlanTake();
  PlanExecution();
}

// Checks that each waiting caller gets one reply. After a caller has left, only the next output may still
// contain a reply to it.
bool Server::ExpectCaller(CallerId number) {
  const auto it = incarnation_->callers.find(number);
  if (it == incarnation_->callers.end() || it->second.answered) {
    env_.journal->Violated(CheckId::kReplies,
                           absl::StrCat("S", index_, " answers caller ", number, ", which is not waiting"));
    return false;
  }
  Caller& caller = it->second;
  caller.answered = true;
  env_.journal->Expect(CheckId::kReplies, !caller.left || incarnation_->takes <= caller.left_at_take + 1, "S",
                       index_, " answers caller ", number, ", which has left");
  return true;
}

void Server::Answer(const EngineOutput::Reply& reply) {
  const Caller caller = std::move(incarnation_->callers.extract(reply.caller).mapped());
  const std::optional<uint64_t> clock = incarnation_->clock.Tick();
  if (caller.left || !clock) return;
  env_.oracle->CallReplied(facts_, caller.request, reply.reply, *clock);
  const bool done = !reply.reply.ok() || reply.reply->state == CallInfo::State::kDone;
  Respond(caller.request, *clock, reply.reply.status(), done ? Final::kYes : Final::kDetached);
}

void Server::Answer(const EngineOutput::LookReply& reply) {
  const Caller caller = std::move(incarnation_->callers.extract(reply.caller).mapped());
  const std::optional<uint64_t> clock = incarnation_->clock.Tick();
  if (caller.left || !clock) return;
  env_.oracle->LookReplied(facts_, caller.request, reply.reply, *clock);
  const bool done = !reply.reply.ok() || reply.reply->state == CallInfo::State::kDone;
  Respond(caller.request, *clock, reply.reply.status(), done ? Final::kYes : Final::kNotYet);
}

void Server::Respond(const Request& request, uint64_t clock, const absl::Status& status, Final final) {
  env_.journal->Log("S", index_, " answers attempt ", request.attempt, " at ", clock, ": ",
                    !status.ok()           ? ErrorReason(status)
                    : final == Final::kYes ? "an outcome"
                                           : "not done yet");
  env_.send({request.client, request.attempt, clock, status, final});
}

}  // namespace lamppost::rpc::sim
