#include "clients/cpp/multiplexer.h"

#include <grpcpp/client_context.h>
#include <grpcpp/support/async_stream.h>
#include <semaphore.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstddef>
#include <ctime>
#include <deque>
#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cpp/outcome.h"
#include "clients/cpp/primary_tracker.h"
#include "services/common/multiplex.h"

namespace lamppost::client {
namespace {

// A stream is closed after one to two such periods without a new call, or without the node's first message.
constexpr std::chrono::seconds kStreamIdlePeriod{1};
constexpr std::chrono::seconds kPauseAfterRefusedStream{1};
constexpr std::chrono::seconds kPauseAfterMissingMethod{60};
constexpr std::chrono::seconds kPauseAfterLargeResponse{1};
// gRPC's frame header and the clock, with room to spare.
constexpr size_t kStreamMessageOverheadBytes = 16;

Multiplexer::Time SteadyNow() {
  return std::chrono::steady_clock::now();
}

// Returns the status of the calls that a stream has sent and not answered. They may have run, so they must
// not get a status of the stream that excludes an effect. Unless the connection has failed, assumes that a
// proxy has ended the stream, because a retry could then reach another node.
absl::Status StatusOfLostCalls(const grpc::Status& stream_status) {
  absl::Status status = StatusOfRpc(stream_status);
  if (IsUnanswered(status) && NodeIsInTrouble(status)) return status;
  return AsProxyFailure(absl::UnavailableError(absl::StrCat("the stream of calls ended without a response",
                                                            status.ok() ? "" : ": ", status.message())));
}

AttemptEnd EndOfResult(const v1::MultiplexedResult& result, google::protobuf::MessageLite* response) {
  AttemptEnd end;
  end.store_id = result.store_id();
  if (result.has_error()) {
    const v1::MultiplexedError& error = result.error();
    const bool is_error_code = error.code() > 0 && error.code() <= grpc::StatusCode::UNAUTHENTICATED;
    const auto code = is_error_code ? static_cast<grpc::StatusCode>(error.code()) : grpc::StatusCode::UNKNOWN;
    end.status = StatusOfRpc(grpc::Status(code, error.message(), error.details()));
    if (error.has_clock()) end.server_clock = error.clock().counter();
  } else if (result.response().empty() || !response->ParseFromString(result.response())) {
    end.status = StatusOfRpc(grpc::Status(grpc::StatusCode::INTERNAL, "the response is missing or invalid"));
  }
  return end;
}

}  // namespace

// Shared by its caller and its stream, because the caller may stop waiting at any time.
struct Multiplexer::Call {
  enum class State { kWaiting, kAnswered, kLost, kNotRun };

  Call() { sem_init(&ended, /*pshared=*/0, /*value=*/0); }
  ~Call() { sem_destroy(&ended); }
  Call(const Call&) = delete;
  Call& operator=(const Call&) = delete;

  void End(State end) {
    state = end;
    sem_post(&ended);
  }

  // Returns kWaiting if the call has not ended by that time.
  State Await(Time until) {
    const timespec monotonic = absl::ToTimespec(absl::FromChrono(until.time_since_epoch()));
    while (sem_clockwait(&ended, CLOCK_MONOTONIC, &monotonic) != 0 && errno == EINTR) {
    }
    return state;
  }

  v1::MultiplexedMethod method = v1::MULTIPLEXED_METHOD_UNSPECIFIED;
  std::string request;  // Until it is written.
  std::optional<uint64_t> store_id;
  Time deadline;
  uint64_t id = 0;
  std::atomic<bool> is_cancelled = false;
  v1::MultiplexedResult result;  // Valid in the state kAnswered.
  absl::Status loss;             // Valid in the state kLost.

  std::atomic<State> state = State::kWaiting;
  // A condition variable costs a third system call, and std::binary_semaphore yields before it sleeps.
  sem_t ended{};
};

struct Multiplexer::Stream {
  enum class Phase {
    kOpening,     // Awaits the node's first message.
    kOpen,        // Is the current stream.
    kRetired,     // Writes the calls that it has taken.
    kHalfClosed,  // Reads the remaining results.
    kEnded,       // Has read everything, and awaits the end of its write.
    kFinishing,   // Awaits its status.
  };
  enum class Operation { kStart, kRead, kWrite, kFinish };
  struct Tag {
    Stream* stream;
    Operation operation;
  };

  // Moves as many queued calls into `outgoing` as fit. Drops those that nobody waits for.
  void FillMessage() {
    const Time now = SteadyNow();
    outgoing.mutable_calls()->Clear();
    outgoing.mutable_clock();
    size_t message_bytes = kStreamMessageOverheadBytes;
    for (; !queued.empty(); queued.pop_front()) {
      Call& call = *queued.front();
      if (call.deadline <= now || call.is_cancelled) continue;
      message_bytes += call.request.size() + kMultiplexedCallOverheadBytes;
      if (message_bytes > kMultiplexMessageBytesMax) break;
      const int64_t timeout_ms = std::chrono::ceil<std::chrono::milliseconds>(call.deadline - now).count();
      v1::MultiplexedCall* const message = outgoing.add_calls();
      message->set_id(call.id);
      message->set_method(call.method);
      message->set_request(std::move(call.request));
      message->set_timeout_ms(
          static_cast<uint32_t>(std::min<int64_t>(timeout_ms, std::numeric_limits<uint32_t>::max())));
      if (call.store_id) message->set_store_id(*call.store_id);
      sent.emplace(message->id(), std::move(queued.front()));
    }
  }

  Tag start_tag{this, Operation::kStart};
  Tag read_tag{this, Operation::kRead};
  Tag write_tag{this, Operation::kWrite};
  Tag finish_tag{this, Operation::kFinish};
  grpc::ClientContext context;
  std::unique_ptr<grpc::ClientAsyncReaderWriter<v1::MultiplexRequest, v1::MultiplexResponse>> rpc;
  v1::MultiplexRequest outgoing;  // Belongs to the thread that has set is_writing.

  // Only the multiplexer's thread uses these.
  v1::MultiplexResponse incoming;
  grpc::Status status;
  bool was_accepted = false;
  bool has_last_message = false;  // The calls without a result have not run.

  // The members below are guarded by the multiplexer's mutex.
  Phase phase = Phase::kOpening;
  bool is_writing = false;
  bool was_used = true;  // In this idle period.
  size_t bytes = 0;      // An upper bound for all calls so far.
  std::deque<std::shared_ptr<Call>> queued;
  absl::flat_hash_map<uint64_t, std::shared_ptr<Call>> sent;  // By id, until their results arrive.
};

Multiplexer::Multiplexer(v1::KvService::Stub* stub) : stub_(stub) {}

Multiplexer::~Multiplexer() {
  {
    const std::scoped_lock lock(mutex_);
    for (Stream& stream : streams_) stream.context.TryCancel();
  }
  if (thread_.joinable()) thread_.join();
}

std::optional<WaitedAttempt> Multiplexer::Attempt(v1::MultiplexedMethod method,
                                                  const google::protobuf::MessageLite& request, Time deadline,
                                                  const AttemptLimit& limit,
                                                  google::protobuf::MessageLite* response) {
  if (request.ByteSizeLong() > kMultiplexedRequestBytesMax) return std::nullopt;
  const auto call = std::make_shared<Call>();
  call->method = method;
  call->store_id = limit.store_id;
  call->deadline = deadline;
  if (!request.SerializeToString(&call->request) || !Submit(call)) return std::nullopt;
  while (true) {
    const Time until =
        limit.should_cancel ? std::min(deadline, SteadyNow() + limit.check_interval) : deadline;
    switch (call->Await(until)) {
      case Call::State::kAnswered:
        return WaitedAttempt{.end = EndOfResult(call->result, response)};
      case Call::State::kLost:
        return WaitedAttempt{.end = {.status = call->loss}};
      case Call::State::kNotRun:
        return std::nullopt;
      case Call::State::kWaiting:
        break;
    }
    if (until == deadline) {
      return WaitedAttempt{.end = {.status = absl::DeadlineExceededError("Deadline Exceeded")},
                           .wait = WaitEnd::kTimedOut};
    }
    if (limit.should_cancel()) {
      call->is_cancelled = true;
      return WaitedAttempt{.end = {.status = absl::CancelledError()}, .wait = WaitEnd::kCancelled};
    }
  }
}

bool Multiplexer::Submit(const std::shared_ptr<Call>& call) {
  const Time now = SteadyNow();
  const size_t bytes = call->request.size() + kMultiplexedCallOverheadBytes + kStreamMessageOverheadBytes;
  Lock lock(mutex_);
  if (now < unary_until_[call->method]) return false;
  Stream* const stream = current_;
  const bool needs_stream = stream == nullptr || stream->bytes > kShortStreamBytesMax / 2;
  if (needs_stream && opening_ == nullptr && now >= open_from_) Open();
  if (stream == nullptr || stream->bytes + bytes > kShortStreamBytesMax ||
      stream->queued.size() + stream->sent.size() >= kMultiplexedCallsMax)
    return false;
  call->id = next_id_++;
  stream->bytes += bytes;
  stream->was_used = true;
  stream->queued.push_back(call);
  Advance(stream, std::move(lock));
  return true;
}

void Multiplexer::Open() {
  if (streams_.empty()) {
    if (thread_.joinable()) thread_.join();  // It no longer needs the lock.
    thread_ = StartBackgroundThread([this] { Run(); });
  }
  opening_ = &streams_.emplace_back();
  opening_->rpc = stub_->PrepareAsyncMultiplex(&opening_->context, &queue_);
  opening_->rpc->StartCall(&opening_->start_tag);
}

void Multiplexer::Retire(Stream* stream) {
  if (stream == current_) current_ = nullptr;
  if (stream == opening_) opening_ = nullptr;
  stream->phase = std::max(stream->phase, Stream::Phase::kRetired);
}

// The stream is removed only after the operation that starts here, so it may be used without the lock.
void Multiplexer::Advance(Stream* stream, Lock lock) {
  if (stream->is_writing) return;
  if (stream->phase == Stream::Phase::kEnded) {
    stream->phase = Stream::Phase::kFinishing;
    lock.unlock();
    stream->rpc->Finish(&stream->status, &stream->finish_tag);
    return;
  }
  stream->FillMessage();
  if (!stream->outgoing.calls().empty()) {
    stream->is_writing = true;
    lock.unlock();
    stream->rpc->Write(stream->outgoing, &stream->write_tag);
  } else if (stream->phase == Stream::Phase::kRetired) {
    stream->phase = Stream::Phase::kHalfClosed;
    stream->is_writing = true;
    lock.unlock();
    stream->rpc->WritesDone(&stream->write_tag);
  }
}

void Multiplexer::Run() {
  Time idle_check_at = SteadyNow() + kStreamIdlePeriod;
  while (true) {
    const Time now = SteadyNow();
    if (now >= idle_check_at) {
      CloseIdleStreams();
      idle_check_at = now + kStreamIdlePeriod;
    }
    void* tag = nullptr;
    bool ok = false;
    const auto until = std::chrono::system_clock::now() + (idle_check_at - now);
    if (queue_.AsyncNext(&tag, &ok, until) != grpc::CompletionQueue::GOT_EVENT) continue;
    const auto [stream, operation] = *static_cast<Stream::Tag*>(tag);
    switch (operation) {
      case Stream::Operation::kStart:
        stream->rpc->Read(&stream->incoming, &stream->read_tag);
        break;
      case Stream::Operation::kRead:
        ok ? OnMessage(stream) : OnReadFailed(stream);
        break;
      case Stream::Operation::kWrite: {
        Lock lock(mutex_);
        stream->is_writing = false;
        if (!ok) {  // The read fails, too, after the results that have arrived.
          Retire(stream);
          stream->phase = std::max(stream->phase, Stream::Phase::kHalfClosed);
          for (const auto& call : std::exchange(stream->queued, {})) call->End(Call::State::kNotRun);
        }
        Advance(stream, std::move(lock));
        break;
      }
      case Stream::Operation::kFinish:
        if (!OnFinished(stream)) return;
        break;
    }
  }
}

void Multiplexer::OnMessage(Stream* stream) {
  std::vector<std::shared_ptr<Call>> answered;
  answered.reserve(static_cast<size_t>(stream->incoming.results_size()));
  Stream* predecessor = nullptr;
  stream->was_accepted = true;
  stream->has_last_message |= stream->incoming.last();
  Lock lock(mutex_);
  for (v1::MultiplexedResult& result : *stream->incoming.mutable_results()) {
    auto entry = stream->sent.extract(result.id());
    if (entry.empty()) continue;
    Call& call = *answered.emplace_back(std::move(entry.mapped()));
    if (result.response().size() > kMultiplexedSharedResponseBytesMax)
      unary_until_[call.method] = SteadyNow() + kPauseAfterLargeResponse;
    call.result.Swap(&result);
  }
  if (stream->has_last_message) {
    Retire(stream);
  } else if (stream == opening_) {
    stream->phase = Stream::Phase::kOpen;
    predecessor = std::exchange(current_, std::exchange(opening_, nullptr));
  }
  if (predecessor != nullptr) {
    Retire(predecessor);
    Advance(predecessor, std::move(lock));
  } else {
    lock.unlock();
  }
  // The next calls of these callers collect until this thread sees the end of the first one's write.
  for (const std::shared_ptr<Call>& call : answered) call->End(Call::State::kAnswered);
  stream->rpc->Read(&stream->incoming, &stream->read_tag);
}

void Multiplexer::OnReadFailed(Stream* stream) {
  Lock lock(mutex_);
  if (stream->phase <= Stream::Phase::kOpen) open_from_ = SteadyNow() + kPauseAfterRefusedStream;
  Retire(stream);
  stream->phase = Stream::Phase::kEnded;
  stream->was_used = true;  // Leaves the status a period to arrive.
  for (const auto& call : std::exchange(stream->queued, {})) call->End(Call::State::kNotRun);
  Advance(stream, std::move(lock));
}

bool Multiplexer::OnFinished(Stream* stream) {
  const std::scoped_lock lock(mutex_);
  if (!stream->was_accepted && stream->status.error_code() == grpc::StatusCode::UNIMPLEMENTED)
    open_from_ = SteadyNow() + kPauseAfterMissingMethod;
  const absl::Status loss = stream->sent.empty() ? absl::OkStatus() : StatusOfLostCalls(stream->status);
  for (const auto& [id, call] : stream->sent) {
    call->loss = loss;
    call->End(stream->has_last_message ? Call::State::kNotRun : Call::State::kLost);
  }
  streams_.remove_if([stream](const Stream& each) { return &each == stream; });
  return !streams_.empty();
}

void Multiplexer::CloseIdleStreams() {
  Lock lock(mutex_);
  Stream* idle = nullptr;
  for (Stream& stream : streams_) {
    if (std::exchange(stream.was_used, false)) continue;
    if (&stream == current_) {
      idle = &stream;
    } else if (stream.phase == Stream::Phase::kOpening || stream.phase >= Stream::Phase::kEnded) {
      stream.context.TryCancel();  // A proxy holds the first message back, or a message was invalid.
    }
  }
  if (idle == nullptr) return;
  Retire(idle);
  Advance(idle, std::move(lock));
}

}  // namespace lamppost::client
