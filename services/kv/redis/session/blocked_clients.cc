#include "services/kv/redis/session/blocked_clients.h"

namespace lamppost::kv::redis {
namespace {

// The memory of one entry in the line of a key, besides the copies of the key.
constexpr size_t kBytesForAKey = 256;

}  // namespace

BlockedCommand::BlockedCommand(Executor* executor, uint64_t client, Validity validity, Job job, Resp version,
                               uint64_t since_ms)
    : client_(client),
      validity_(validity),
      version_(version),
      command_(*job.invocations[0].command),
      bytes_(3 * job.bytes + kBytesForAKey * job.invocations[0].request.size()),
      since_ms_(since_ms),
      job_(std::move(job)),
      finished_bytes_(&executor->finished_bytes(Runner::kDriver)) {}

// One run of a command. Done destroys it.
class BlockedClients::Attempt final : public WriteWaiter {
 public:
  Attempt(BlockedClients* clients, std::shared_ptr<BlockedCommand> command, bool is_retry)
      : clients_(*clients), command_(std::move(command)), is_retry_(is_retry) {}

  absl::StatusOr<std::vector<Operation>> Transact(Transaction* transaction) {
    const bool was_over = command_->is_over_;
    const uint64_t began_us = MonotonicUs();
    absl::StatusOr<std::vector<Operation>> operations = clients_.Run(command_, transaction);
    command_->rank_ = TimeShare::RankAfter(MonotonicUs() - began_us, MonotonicUs());
    ends_command_ = !was_over && command_->is_over_;
    if (std::exchange(is_retry_, false)) clients_.is_retrying_ = false;
    return operations;
  }

  // The driver may also reject the write without Transact.
  void Done(const absl::StatusOr<WriteResult>& result) override {
    const std::unique_ptr<Attempt> self(this);
    if (is_retry_) clients_.is_retrying_ = false;
    if (!ends_command_ && (result.ok() || command_->is_over_)) return;
    if (!result.ok()) {
      clients_.End(command_.get());
      command_->job_.context.failure = result.status();
      command_->reply_.clear();
      Reply(&command_->reply_, command_->version_).Error(ErrorText(result.status()));
    }
    command_->has_reply_ = true;
    clients_.sessions_->Wake(command_->client_);
  }

  bool SendsAnswer() const override { return false; }

 private:
  BlockedClients& clients_;
  const std::shared_ptr<BlockedCommand> command_;
  bool is_retry_;
  bool ends_command_ = false;
};

Driver::QueuedWrite BlockedClients::WriteOf(std::shared_ptr<BlockedCommand> command, bool is_retry) {
  const size_t bytes = command->job_.bytes;
  const auto rank = may_write_ ? std::nullopt : std::make_optional(command->rank_);
  auto* const attempt = new Attempt(this, std::move(command), is_retry);
  Proposal proposal;
  proposal.is_undoable = true;
  proposal.transact = [attempt](Transaction* transaction) { return attempt->Transact(transaction); };
  return {.proposal = std::move(proposal), .bytes = bytes, .waiter = attempt, .read_only_rank = rank};
}

void BlockedClients::Begin(std::shared_ptr<BlockedCommand> command) {
  executor_->Propose(WriteOf(std::move(command), /*is_retry=*/false));
}

// The flag takes effect at once, so that a retry that is already on its way pops nothing. The first run
// still pops what is there, unless it has had to wait for longer than kClosedClientWaitMs.
void BlockedClients::GiveUp(std::shared_ptr<BlockedCommand> command) {
  if (command->is_given_up_.exchange(true)) return;
  Driver* const driver = executor_->options().driver;
  driver->Post([this, driver, command = std::move(command)](RawNode*) {
    if (command->arrival_ != 0) driver->ProposeFirst(WriteOf(command, /*is_retry=*/false));
  });
}

absl::StatusOr<std::vector<Operation>> BlockedClients::Run(const std::shared_ptr<BlockedCommand>& command,
                                                           Transaction* transaction) {
  absl::StatusOr<std::vector<Operation>> operations = std::vector<Operation>();
  if (command->is_over_) return operations;
  if (executor_->IsOutdated(command->validity_)) {
    End(command.get());
    return operations;
  }
  const Options& options = executor_->options();
  Reply reply(&command->reply_, command->version_, options.limits().reply_bytes());
  Block& block = command->job_.block;
  block = {.is_retry = command->arrival_ != 0};
  block.must_yield = [&](const std::string& key, Value::Kind kind) {
    return MustYield(*command, {key, kind});
  };
  block.may_have_grown = [&](const std::string& key, Value::Kind kind) {
    const auto line = lines_.find({key, kind});
    return line != lines_.end() && line->second.next.has_value();
  };
  const bool is_wanted = !command->is_given_up_ ||
                         (!block.is_retry && MonotonicMs() <= command->since_ms_ + kClosedClientWaitMs);
  if (is_wanted) {
    operations = *executor_->Run(Runner::kDriver, /*may_start_over=*/false, &command->job_, transaction,
                                 executor_->NewTurn(), &reply);
    transaction->RecordKeysIn(nullptr);
    command->job_.context.keys.RemoveRepetitions();
  }
  if (!operations.ok() || reply.bytes() > 0 || command->is_given_up_) {
    command->has_found_nothing_ = operations.ok() && reply.bytes() == 0;
    if (reply.bytes() == 0) reply.NullArray();
    command->finished_bytes_.Set(reply.bytes());
    End(command.get());
  } else if (!block.is_retry) {
    Join(command);
  } else {
    SkipEmptyLine(transaction);
  }
  block = {};
  return operations;
}

// Whether an earlier command waits in this line. If so, schedules the retries of the line, which may be
// paused.
bool BlockedClients::MustYield(const BlockedCommand& command, const LineName& name) {
  const auto line = lines_.find(name);
  if (line == lines_.end() || line->second.commands.begin()->first == command.arrival_) return false;
  NoteGrowth(name.first);
  return true;
}

void BlockedClients::Join(const std::shared_ptr<BlockedCommand>& command) {
  Block& block = command->job_.block;
  command->arrival_ = ++arrivals_;
  for (std::string& key : block.keys) {
    command->lines_.emplace_back(std::move(key), block.kind);
    lines_[command->lines_.back()].commands.emplace(command->arrival_, command);
  }
  // Adds 1 ms, because a part of the present millisecond has already passed.
  command->until_ms_ = block.timeout_ms == 0 ? UINT64_MAX : MonotonicMs() + block.timeout_ms + 1;
  sessions_->Wake(command->client_);
}

void BlockedClients::End(BlockedCommand* command) {
  command->is_over_ = true;
  for (const LineName& name : std::exchange(command->lines_, {})) {
    const auto line = lines_.find(name);
    if (line == lines_.end()) continue;  // The command has named the key twice.
    line->second.commands.erase(command->arrival_);
    if (line->second.commands.empty()) lines_.erase(line);
  }
}

// The rest of a line need not run if its key is empty again. But the readers of a consumer group must learn
// that their stream is gone.
void BlockedClients::SkipEmptyLine(Transaction* transaction) {
  if (grown_.empty() || grown_.front().second == Value::Kind::kStream) return;
  const auto line = lines_.find(grown_.front());
  if (line != lines_.end() && transaction->KindOf(line->first.first) != line->first.second)
    line->second.next.reset();
}

void BlockedClients::NoteGrowth(const std::string& key) {
  for (auto line = lines_.lower_bound({key, {}}); line != lines_.end() && line->first.first == key; ++line) {
    if (!std::exchange(line->second.next, 0)) grown_.push_back(line->first);
  }
}

void BlockedClients::OnKeyChanges(absl::Span<const KeyChange> changes) {
  if (!lines_.empty()) {
    for (const KeyChange& change : changes) {
      if (change.has_grown) NoteGrowth(change.key);
    }
  }
  RetryNext();
}

// One entry of a stream may go to thousands of readers. So the retries pause while their replies take up the
// memory.
void BlockedClients::RetryNext() {
  while (!is_retrying_ && !grown_.empty()) {
    if (executor_->IsSaturated(Runner::kDriver) || !backpressure_.HasRoom(may_write_)) return;
    const auto found = lines_.find(grown_.front());
    if (found != lines_.end() && found->second.next) {
      Line& line = found->second;
      if (const auto next = line.commands.lower_bound(*line.next); next != line.commands.end()) {
        line.next = next->first + 1;
        is_retrying_ = true;
        return executor_->options().driver->ProposeFirst(WriteOf(next->second, /*is_retry=*/true));
      }
      line.next.reset();
    }
    grown_.pop_front();
  }
}

}  // namespace lamppost::kv::redis
