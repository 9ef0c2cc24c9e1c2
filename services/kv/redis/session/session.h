// One Redis client, from the bytes of its requests to the bytes of its replies. It knows no socket.
//
// Commands take effect in order, and their replies keep that order. So a session waits for at most one thing,
// and runs no command meanwhile:
//
// | transition    | from    | to          | when                                                       |
// | AwaitBatch    | Ready   | ForBatch    | its jobs go to the driver or to the read pool (executor.h) |
// | AwaitElements | Ready   | ForElements | a command such as BLPOP may have to wait                   |
// | AwaitReplicas | Ready   | ForReplicas | the client sends WAIT                                      |
// | Resume        | waiting | Ready       | the result is there                                        |
//
// A transition from any other state aborts the process. Independently of that, the session moves towards its
// end. Each of these transitions does nothing if the session is already in that phase, or in a later one:
//
// | transition | to        | the client still gets                  | when                                  |
// | Drain      | kDraining | the replies that need no waiting       | QUIT, end of input, hand-over, a stop |
// | Fail       | kFailing  | the same, and then an error            | it breaks the protocol or a limit     |
// | Kill       | kEnded    | nothing                                | CLIENT KILL, or no reply is possible  |
//
// Belongs to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <variant>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/kv/redis/commands/job.h"
#include "services/kv/redis/session/batch.h"
#include "services/kv/redis/session/client.h"
#include "services/kv/redis/session/hub.h"
#include "services/kv/redis/session/input_buffer.h"
#include "services/kv/redis/session/output_buffer.h"

namespace lamppost::kv::redis {

class Session {
 public:
  // The connection of a session.
  class Transport {
   public:
    virtual ~Transport() = default;
    // Must lead to a later call of Advance.
    virtual void Wake() = 0;
    // The same at this time of MonotonicMs. Replaces an earlier time.
    virtual void WakeAt(uint64_t ms) = 0;
    // Returns an owner of the session.
    virtual std::shared_ptr<void> KeepAlive() = 0;
  };

  enum class Phase { kOpen, kDraining, kFailing, kEnded };

  // certificates: as for Login. Both pointers must outlive the session.
  Session(Hub* hub, Transport* transport, SocketInfo socket, security::Chain certificates,
          uint64_t route_version);
  Session(const Session&) = delete;
  Session& operator=(const Session&) = delete;

  // For Route::Kind::kRefuse, before the first input. Commands without Command::kLoading then get LOADING,
  // and no reply waits for a lease.
  void Refuse();

  // For the transport. Call Advance after Receive, EndInput and EndWrite.
  void Receive(absl::string_view bytes);
  // No more input follows. The complete requests are still answered, but with an error if they are late
  // (Batch::EndInput). A command that has to wait gets no reply, and the later ones do not run.
  void EndInput();
  // Both as for OutputBuffer.
  void EndWrite() { output_.EndWrite(hub_->options.MayKeepBuffers(hub_->statistics.connections)); }
  absl::string_view BeginWrite() { return output_.BeginWrite(); }
  // Runs some commands. Returns how many of them came from an authenticated client.
  size_t Advance();
  // In kFailing, the session takes and discards input, so that a client which is still sending gets to read
  // the error.
  bool WantsInput() const;
  // Whether the transport should disconnect now.
  bool IsOver() const;
  // Call it once, when the client is disconnected.
  void Close();

  // The transitions of the phase. `why` is as for ClosingLog, and the default error quotes it.
  void Drain();
  void Fail(absl::string_view why, std::optional<std::string> error = std::nullopt);
  void Kill();

  // For the commands of this session. Run appends the job's reply if it is ready at once.
  void Run(Job&& job, TimeSlice* slice, Reply* reply);
  void AwaitReplicas(std::shared_ptr<ReplicaWait> wait);
  // Sets what a job knows of its client.
  void Describe(Context* context) const;

  // For the parts of the hub.
  void Wake() { transport_->Wake(); }
  // Appends output that no request has asked for, if the client has this right and keeps up with it.
  void Push(int right, absl::FunctionRef<void(Reply*)> write);

  Phase phase() const { return phase_; }
  bool is_refused() const { return is_refused_; }
  const Client& client() const { return client_; }
  const InputBuffer& input() const { return input_; }
  const Batch& batch() const { return batch_; }
  const OutputBuffer& output() const { return output_; }
  size_t memory_bytes() const { return account_.bytes(); }
  // Whether Redis would call the client blocked.
  bool IsBlocked() const;

 private:
  struct Ready {};
  struct ForBatch {};
  struct ForElements {
    BlockedClients* clients;
    std::shared_ptr<BlockedCommand> command;
  };
  struct ForReplicas {
    std::shared_ptr<ReplicaWait> wait;
  };
  using State = std::variant<Ready, ForBatch, ForElements, ForReplicas>;
  // A request that has left the input; see SessionCall::next_word.
  struct Running {
    const Command* command;
    Request request;
    size_t next_word = 0;
    size_t bytes = 0;  // Set once it needs a further slice.
  };

  template <typename Alternative>
  bool Is() const {
    return std::holds_alternative<Alternative>(state_);
  }
  void Await(State state);
  void AwaitBatch();
  bool AwaitsWrites() const;
  uint64_t ReadOnAtMs() const;
  void WakeAt(uint64_t ms);
  void AwaitElements(Job&& job);
  void Resume();
  void PollWait();
  bool MustStopWaiting() const;
  void Poll(ForElements waiting);
  void Poll(ForReplicas waiting);

  size_t RunInTurn();
  size_t RunCommands();
  bool TakeRequest();
  void FillGaps(Job* job, std::string* reply);
  const Request* NextRequest();
  void Finish(Context* context, uint64_t commit_number_max = UINT64_MAX);
  void RefreshLogin();
  void Disconnect(absl::string_view why);
  void DropRequests();

  bool IsOutputFull() const;
  size_t RequestBytes() const;
  bool AskForMemory();
  void CountBytes();
  void AnswerEviction();

  Hub* const hub_;
  Transport* const transport_;
  const uint64_t id_;
  const Validity validity_;
  Client client_;
  InputBuffer input_;
  std::optional<Running> running_;
  Batch batch_;  // Empty in ForElements and ForReplicas.
  OutputBuffer output_;

  State state_;
  Phase phase_ = Phase::kOpen;
  bool is_refused_ = false;
  uint64_t wake_ms_ = 0;       // Of the latest WakeAt.
  TimeShare::Rank rank_ = 0;   // In the ReaderLine.
  std::string last_error_;     // In kFailing, until the earlier replies are in the output.
  bool is_throttled_ = false;  // By Backpressure. The session neither reads nor starts commands.

  BufferBudget::Account account_;
  GaugeShare buffer_bytes_;
  GaugeShare blocked_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_H_
