#include "services/kv/redis/session/session.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/redis/session/dispatch.h"

namespace lamppost::kv::redis {
namespace {

constexpr uint64_t kFirstCountPollMs = 100;

}  // namespace

Session::Session(Hub* hub, Transport* transport, SocketInfo socket, security::Chain certificates,
                 uint64_t route_version)
    : hub_(hub),
      transport_(transport),
      id_(hub->sessions.Add(this)),
      validity_{route_version, hub->pause_watch.pauses()},
      client_{id_, socket, Login(hub->options.gate, socket.peer, std::move(certificates)),
              Subscriber(id_, &hub->environment.subscriptions, hub->options.driver),
              Multi(&hub->environment.watched_keys)},
      batch_(&hub->executor, validity_),
      output_(&hub->route(), route_version),
      account_(hub->options.budget.get(), [hub, id = id_] { hub->sessions.Wake(id); }),
      buffer_bytes_(&hub->statistics.buffer_bytes),
      blocked_(&hub->statistics.blocked) {}

void Session::Refuse() {
  is_refused_ = true;
  output_.NeverHold();
}

void Session::Receive(absl::string_view bytes) {
  if (phase_ != Phase::kOpen) return;
  if (!bytes.empty()) batch_.NoteInput();
  input_.Append(bytes);
  if (!client_.login.IsKnown() && input_.unparsed_bytes() > kUnauthenticatedInputBytesMax)
    Fail(absl::StrCat("more than ", kUnauthenticatedInputBytesMax,
                      " bytes of requests are waiting; authenticate first"));
}

void Session::EndInput() {
  input_.End();
  batch_.EndInput();
}

// Many clients send a whole pipeline before they read, so a full output must not stop the input. Most clients
// send nothing while they wait for a commit, so a read would be in vain. During a scan, while a job waits
// for its turn, and once a write is slow, the session reads on, to notice if the client has gone.
bool Session::WantsInput() const {
  if (input_.has_ended()) return false;
  if (phase_ != Phase::kOpen) return phase_ == Phase::kFailing;
  if (is_throttled_ || (AwaitsWrites() && MonotonicMs() < ReadOnAtMs())) return false;
  return input_.unparsed_bytes() < kReadAheadBytes || IsOutputFull() || Is<ForElements>() ||
         Is<ForReplicas>();
}

bool Session::AwaitsWrites() const {
  return Is<ForBatch>() && batch_.NeedsDriver() && client_.login.MayWrite();
}

// Early enough to notice the end of the input before the batch counts as late. REQUIRES: AwaitsWrites.
uint64_t Session::ReadOnAtMs() const {
  return batch_.WaitingSinceMs() + kClosedClientWaitMs / 2;
}

void Session::WakeAt(uint64_t ms) {
  wake_ms_ = ms;
  transport_->WakeAt(ms);
}

bool Session::IsOver() const {
  if (phase_ == Phase::kOpen) return false;
  return phase_ == Phase::kEnded ||
         (Is<Ready>() && batch_.empty() && last_error_.empty() && output_.unsent_bytes() == 0);
}

bool Session::IsBlocked() const {
  return Is<ForReplicas>() || (Is<ForElements>() && std::get<ForElements>(state_).command->IsWaiting());
}

size_t Session::Advance() {
  AnswerEviction();
  RefreshLogin();
  if (phase_ == Phase::kEnded) return 0;
  is_throttled_ = !AskForMemory();
  const size_t commands = RunInTurn();
  // One batch may overlap with held replies, so a pipeline adds only few writes that may be undone.
  const bool awaits_clearance = output_.IsHeld() && !output_.tail()->empty();
  if (phase_ != Phase::kEnded && Is<Ready>() && !batch_.empty() && !IsOutputFull() && !is_throttled_ &&
      !awaits_clearance)
    AwaitBatch();
  if (phase_ == Phase::kFailing) DropRequests();
  if (!last_error_.empty() && Is<Ready>() && batch_.empty())
    Reply(output_.tail(), client_.version).Error(std::exchange(last_error_, {}));
  CountBytes();
  is_throttled_ |= !AskForMemory();
  if (is_throttled_) {
    WakeAt(MonotonicMs() + Backpressure::kRetryMs);
  } else if (AwaitsWrites()) {
    // An earlier timer leads back here. So a busy session sets its timer twice a second, not for each batch.
    const uint64_t now_ms = MonotonicMs();
    if (now_ms < ReadOnAtMs() && (wake_ms_ <= now_ms || wake_ms_ > ReadOnAtMs())) WakeAt(ReadOnAtMs());
  }
  return client_.login.IsKnown() ? commands : 0;
}

// As RunCommands, but a user who may not write has to wait for its turn.
size_t Session::RunInTurn() {
  PollWait();
  if (client_.login.MayWrite()) return RunCommands();
  const bool has_requests = running_ || input_.HasBytes();
  if (!has_requests || !Is<Ready>() || phase_ != Phase::kOpen) return RunCommands();
  ReaderLine& line = hub_->reader_line;
  if (!line.IsOpen()) {
    line.Join(rank_, id_, [this, owner = transport_->KeepAlive()] { Wake(); });
    return 0;
  }
  const uint64_t began_us = MonotonicUs();
  const size_t commands = RunCommands();
  rank_ = line.Spend(began_us);
  return commands;
}

// Returns the number of commands that it has run.
size_t Session::RunCommands() {
  TimeSlice slice;
  size_t commands = 0;
  std::string later_reply;
  for (; Is<Ready>() && phase_ == Phase::kOpen && !is_throttled_ && batch_.IsOpen() && !IsOutputFull();
       ++commands) {
    if (commands == kSliceCommandsMax || slice.work_ns >= kSliceWorkNs) {
      Wake();
      break;
    }
    if (!running_ && !TakeRequest()) break;
    Reply reply(batch_.empty() ? output_.tail() : &later_reply, client_.version,
                hub_->options.limits().reply_bytes());
    auto& [command, request, next_word, bytes] = *running_;
    const SessionCall call = {request, reply, client_, *this, *hub_, slice, next_word};
    next_word == 0 ? Dispatch(command, call) : RunSessionCommand(*command, call);
    if (next_word != 0 && bytes == 0) bytes = BytesOf(request);
    if (next_word == 0) running_.reset();
    if (reply.IsTooLarge()) {
      reply.Clear();
      Fail(absl::StrCat("a reply has more than the allowed ", reply.bytes_max(), " bytes"));
    }
    if (reply.errors() > 0) hub_->statistics.errors += reply.errors();
    if (!later_reply.empty()) batch_.AddReply(std::exchange(later_reply, {}));
  }
  if (commands == 0) return 0;
  client_.active_ms = MonotonicMs();
  if (Is<ForElements>() || Is<ForReplicas>()) Wake();  // For its first poll.
  return commands;
}

// Sets running_, unless no request can run yet.
bool Session::TakeRequest() {
  const Request* const next = NextRequest();
  if (next == nullptr) return false;
  const Command* const command = hub_->environment.commands.Find(next->front());
  if (command != nullptr && MustAwaitBatch(*command, client_.multi, batch_)) return false;
  running_ = {command, input_.Take()};
  return true;
}

// Returns null if there is none. Leaves kOpen if there will never be one.
const Request* Session::NextRequest() {
  RequestLimits limits = {.bytes_max = hub_->options.limits().request_bytes()};
  if (!client_.login.MayWrite()) limits.arguments_max = kReadOnlyArgumentsMax;
  const absl::StatusOr<const Request*> next =
      input_.Peek(client_.login.IsKnown() ? limits : kUnauthenticatedLimits);
  if (next.ok()) {
    if (*next == nullptr && input_.has_ended()) Drain();
    return *next;
  }
  if (absl::IsUnimplemented(next.status())) {
    Disconnect(next.status().message());
  } else {
    ++hub_->statistics.errors;
    absl::Status error = next.status();
    if (client_.login.IsKnown() && ErrorReason(error) == reasons::kBatchTooLarge) {
      error = TooLargeForBuffers("request", hub_->options.limits().request_bytes());
      hub_->limit_failures.Add(error, client_.socket.Address());
    }
    Fail(error.message(), ErrorText(error));
  }
  return nullptr;
}

void Session::Describe(Context* context) const {
  context->rights = client_.login.Rights();
  context->is_monitored = hub_->publisher.HasMonitors();
  context->is_refused = is_refused_;
}

void Session::Run(Job&& job, TimeSlice* slice, Reply* reply) {
  if (const absl::Status status = job.CheckAllowed(hub_->options.driver->state()); !status.ok())
    return reply->Error(ErrorText(status));
  job.database = client_.database;
  Describe(&job.context);
  if (job.NeedsDriver() && job.MayBlock()) return AwaitElements(std::move(job));
  const bool is_quick =
      (job.flags & (Command::kNeedsDriver | Command::kScans | Command::kNeedsSession)) == 0 &&
      job.bytes <= Backpressure::kSmallBytesMax;
  if (!is_quick || (job.UsesKeys() && !batch_.empty())) return batch_.Add(std::move(job), client_.version);

  const std::optional<absl::Status> status = hub_->executor.TryRead(&job, slice, reply);
  const size_t reply_bytes = reply->bytes();
  const bool is_large = reply_bytes > Backpressure::kSmallBytesMax;
  is_throttled_ = is_large && job.UsesKeys() &&
                  !hub_->backpressure.Admit(id_, Backpressure::Demand::kLargeReply, client_.login.MayWrite());
  if (!status || !status->ok() || is_throttled_) {
    reply->Clear();
    if (is_large) output_.tail()->shrink_to_fit();
    if (status && !status->ok()) {
      job.context.failure = *status;
      Finish(&job.context);
      return reply->Error(ErrorText(*status));
    }
    job.Rewind(client_.database);
    return batch_.Add(std::move(job), client_.version, is_large ? reply_bytes : 0);
  }
  if (!job.block.keys.empty()) return AwaitElements(std::move(job));
  client_.database = job.database;
  Finish(&job.context);
}

void Session::FillGaps(Job* job, std::string* reply) {
  if (phase_ == Phase::kEnded) return;
  std::string filled;
  size_t copied_bytes = 0;
  for (const Job::Gap& gap : job->gaps) {
    filled.append(*reply, copied_bytes, gap.reply_offset - copied_bytes);
    copied_bytes = gap.reply_offset;
    auto& [command, request] = job->invocations[gap.invocation];
    Reply part(&filled, client_.version);
    TimeSlice slice;
    size_t next_word = 0;
    RunSessionCommand(*command,
                      {request, part, client_, *this, *hub_, slice, next_word, /*is_in_exec=*/true});
    job->context.errors += part.errors();
  }
  *reply = std::move(filled.append(*reply, copied_bytes));
}

// Delivers the results of a job that has ended, and holds its reply. A message waits for all earlier writes,
// because it may announce one. Its publisher waits as long, so that the held messages stay few.
void Session::Finish(Context* context, uint64_t commit_number_max) {
  if (!context->publications.empty()) context->keys.AddAll();
  output_.HoldFor(std::min(hub_->route().CommitNumberFor(context->keys), commit_number_max));
  Statistics& statistics = hub_->statistics;
  if (!context->failure.ok()) hub_->limit_failures.Add(context->failure, client_.socket.Address());
  if (context->errors > 0) statistics.errors += context->errors;
  if (context->hits > 0) statistics.hits += context->hits;
  if (context->misses > 0) statistics.misses += context->misses;
  for (const Publication& publication : context->publications) {
    hub_->publisher.Publish(publication);
    hub_->pause_watch.NoteProgress(MonotonicMs());
  }
  hub_->publisher.Show(context->monitor_lines);
  for (SlowLog::Entry& entry : context->slow_commands) {
    entry.client_address = client_.socket.Address();
    entry.client_name = client_.name;
    hub_->environment.slow_log.Add(std::move(entry));
  }
}

void Session::Await(State state) {
  LAMPPOST_CHECK(Is<Ready>(), "a session waits for one thing at a time");
  state_ = std::move(state);
}

void Session::AwaitBatch() {
  Await(ForBatch());
  batch_.Start([this, owner = transport_->KeepAlive()](Batch::Outcome outcome) {
    Resume();
    if (outcome.is_outdated) Kill();
    batch_.TakeReplies(output_.tail(), &client_.database, std::bind_front(&Session::FillGaps, this),
                       [&](Job&& job) {
                         if (job.block.keys.empty()) return Finish(&job.context, outcome.commit_number);
                         if (phase_ != Phase::kEnded) AwaitElements(std::move(job));
                       });
    // Otherwise a long pipeline would keep its turn.
    if (batch_.empty()) hub_->backpressure.Leave(id_);
    CountBytes();
    Wake();
  });
}

void Session::AwaitElements(Job&& job) {
  if (batch_.HasClientLeft()) return Drain();
  BlockedClients* const clients = job.IsReadOnlyUser() ? &hub_->blocked_readers : &hub_->blocked_clients;
  const auto command = std::make_shared<BlockedCommand>(&hub_->executor, id_, validity_, std::move(job),
                                                        client_.version, batch_.WaitingSinceMs());
  Await(ForElements{clients, command});
  clients->Begin(command);
}

void Session::AwaitReplicas(std::shared_ptr<ReplicaWait> wait) {
  Await(ForReplicas{std::move(wait)});
}

void Session::Resume() {
  LAMPPOST_CHECK(!Is<Ready>(), "only a waiting session resumes");
  state_ = Ready();
}

// Resumes, or sets the timer. The timer runs even without a timeout, because it keeps the connection alive.
void Session::PollWait() {
  if (Is<ForElements>()) Poll(std::get<ForElements>(state_));
  if (Is<ForReplicas>()) Poll(std::get<ForReplicas>(state_));
}

// A client whose input has ended may be gone, and an element for it would be lost. So its wait ends, as it
// does when the session drains. A null reply would tell of a timeout that has not passed. As in Redis, the
// client gets no reply instead, and its later commands do not run, so that it can send them all again.
bool Session::MustStopWaiting() const {
  return phase_ != Phase::kOpen || input_.has_ended();
}

void Session::Poll(ForElements waiting) {
  constexpr uint64_t kDayMs = 24 * 3600 * 1000;
  BlockedCommand& blocked = *waiting.command;
  if (client_.login.MissingRight("", blocked.command().flags))
    return Disconnect("its user lost a role while the command was blocked");
  if (const std::string* const reply = blocked.reply()) {
    Resume();
    if (reply->empty()) return Kill();
    if (blocked.has_found_nothing() && MustStopWaiting()) return Drain();
    if (absl::StartsWith(*reply, "-")) ++hub_->statistics.errors;
    output_.tail()->append(*reply);
    return Finish(blocked.context());
  }
  const uint64_t now_ms = MonotonicMs();
  const uint64_t until_ms = blocked.IsWaiting() ? blocked.until_ms() : UINT64_MAX;
  const bool is_due = MustStopWaiting() || now_ms >= until_ms;
  if (is_due) waiting.clients->GiveUp(waiting.command);
  WakeAt(std::min(is_due ? UINT64_MAX : until_ms, now_ms + kDayMs));
}

void Session::Poll(ForReplicas waiting) {
  ReplicaWait& wait = *waiting.wait;
  const int64_t holders = wait.holders;
  if (holders < 0 && phase_ == Phase::kOpen) return WakeAt(MonotonicMs() + kFirstCountPollMs);
  const bool has_result = holders >= 0 && (holders >= wait.wanted || MonotonicMs() >= wait.until_ms);
  if (!has_result && !MustStopWaiting()) return WakeAt(wait.until_ms);
  wait.is_over = true;
  Resume();
  has_result ? Reply(output_.tail(), client_.version).Integer(holders) : Drain();
}

void Session::Push(int right, absl::FunctionRef<void(Reply*)> write) {
  if (phase_ != Phase::kOpen) return;
  RefreshLogin();
  if (client_.login.MissingRight("", right)) return Disconnect("its user has lost a role");
  if (account_.IsEvicted()) return Fail(hub_->options.budget->DescribeLimit());
  if (output_.tail()->size() > kSubscriberBytesMax)
    return Fail(absl::StrCat("more than ", kSubscriberBytesMax, " bytes of messages are unread"));
  Reply reply(output_.tail(), client_.version);
  write(&reply);
  output_.HoldFor(hub_->route().commit_number());
  CountBytes();
  Wake();
}

// A pool would keep a connection that only gets errors, although its application may have a new certificate.
void Session::RefreshLogin() {
  if (!client_.login.Refresh()) Disconnect("its certificate is not accepted; connect again with a new one");
}

void Session::Drain() {
  if (phase_ >= Phase::kDraining) return;
  phase_ = Phase::kDraining;
  Wake();
}

void Session::Fail(absl::string_view why, std::optional<std::string> error) {
  if (phase_ >= Phase::kFailing) return;
  phase_ = Phase::kFailing;
  last_error_ = error.value_or(absl::StrCat("ERR closing the connection: ", why));
  ++hub_->statistics.closed;
  hub_->closing_log.Add(client_.socket.peer, why);
  Wake();
}

void Session::Kill() {
  if (phase_ >= Phase::kEnded) return;
  phase_ = Phase::kEnded;
  Wake();
}

// As Kill, with a line in the log.
void Session::Disconnect(absl::string_view why) {
  Fail(why);
  Kill();
}

// A batch cannot be taken back, so the session stays in ForBatch until it returns.
void Session::Close() {
  phase_ = Phase::kEnded;
  if (Is<ForReplicas>()) std::get<ForReplicas>(state_).wait->is_over = true;
  if (const auto* waiting = std::get_if<ForElements>(&state_)) waiting->clients->GiveUp(waiting->command);
  if (Is<ForReplicas>() || Is<ForElements>()) Resume();
  batch_.Cancel();
  DropRequests();
  output_.DropTail();
  CountBytes();
  hub_->sessions.Remove(id_);
}

// Frees everything that only further commands would need.
void Session::DropRequests() {
  input_.Clear();
  running_.reset();
  client_.multi.Discard();
  hub_->publisher.Dismiss(client_.subscriber.Take());
  hub_->publisher.RemoveMonitor(id_);
  hub_->backpressure.Leave(id_);
}

bool Session::IsOutputFull() const {
  const bool may_be_large = client_.login.IsKnown() && !hub_->backpressure.IsTight();
  return output_.unsent_bytes() >= (may_be_large ? kOutputBytesMax : kTightOutputBytesMax);
}

size_t Session::RequestBytes() const {
  return input_.unparsed_bytes() + input_.parsed_bytes() + (running_ ? running_->bytes : 0) + batch_.bytes() +
         client_.multi.queued_bytes();
}

// Returns whether the session may go on.
bool Session::AskForMemory() {
  using enum Backpressure::Demand;
  Backpressure::Demand demand = kLittle;
  if (phase_ == Phase::kOpen && client_.login.IsKnown()) {
    if (batch_.expected_reply_bytes() > Backpressure::kSmallBytesMax) demand = kLargeReply;
    if (RequestBytes() > Backpressure::kSmallBytesMax) demand = kLargeRequests;
  }
  // An unauthenticated client needs little memory, and may be about to log in as a writer.
  return hub_->backpressure.Admit(id_, demand, client_.login.MayWrite() || !client_.login.IsKnown());
}

void Session::CountBytes() {
  size_t bytes =
      RequestBytes() + output_.memory_bytes() + client_.multi.watched_bytes() + client_.subscriber.bytes();
  if (Is<ForBatch>()) bytes += batch_.expected_reply_bytes();
  if (Is<ForElements>()) bytes += std::get<ForElements>(state_).command->bytes();
  account_.set_is_unauthenticated(!client_.login.IsKnown());
  account_.SetIsReader(client_.login.IsKnown() && !client_.login.MayWrite());
  account_.set_is_behind(output_.unsent_bytes() > Backpressure::kSmallBytesMax &&
                         (!client_.subscriber.empty() || hub_->publisher.IsMonitor(id_)));
  account_.Set(bytes);
  buffer_bytes_.Set(bytes);
  blocked_.Set(IsBlocked() ? 1 : 0);
}

// An error can only follow whole replies. If even they are too much for the budget, the client gets no error.
void Session::AnswerEviction() {
  if (!account_.IsEvicted() || phase_ == Phase::kEnded) return;
  const std::string why = hub_->options.budget->DescribeLimit();
  Fail(why);
  if (client_.OnlyListens()) output_.DropTail();
  DropRequests();
  CountBytes();
  if (Is<ForBatch>() || Is<ForElements>()) return;  // Disconnecting would not free its memory sooner.
  account_.Readmit();
  if (account_.IsEvicted()) Kill();
}

}  // namespace lamppost::kv::redis
