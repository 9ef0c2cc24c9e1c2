#include "services/kv/driver/driver.h"

#include <algorithm>
#include <chrono>
#include <iterator>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/kv/core/failover/failover.h"
#include "services/kv/core/replication/commit_pipeline.h"
#include "services/kv/core/replication/replica.h"
#include "services/kv/core/replication/state_judge.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/version_vector.h"
#include "services/kv/driver/outbox.h"
#include "services/server/metrics.h"
#include "services/storage/data_directory.h"

namespace lamppost::kv {
namespace {

// After this time, a group takes no further Redis write, so that slow ones do not delay all replies.
constexpr uint64_t kGroupMs = 100;
// While no further flush can begin, or this many writes wait for one, new writes gather for a moment. A group
// and its flush take as much processor time as tens of writes.
constexpr size_t kBusyWrites = 8;
constexpr uint64_t kGatherMs = 2;
constexpr uint64_t kKeepAliveMs = 20;  // How often a long group looks after the heartbeats.
// A single step of a command or commit with this many bytes can take longer than that.
constexpr uint64_t kStandInBytes = uint64_t{8} << 20;
constexpr uint64_t kLongWriteWaitMs = 1000;
constexpr uint64_t kShortFlushMs = 5;
constexpr uint64_t kSlowFlushMs = 250;
constexpr uint64_t kSlowDiskWarningPauseMs = 60'000;
constexpr uint64_t kDiskCheckMs = 200;
constexpr uint64_t kDiskCheckBytes = uint64_t{256} << 10;
// While clients write, the reader pauses for this many times as long as its latest read had to wait for the
// processor or the disk, and its data for the driver's thread. So it uses what the clients leave over.
constexpr double kReaderPauseFactor = 10;
constexpr double kReaderPauseMaxSeconds = 0.15;
// Nor does it pause longer than this many times the duration of the commits and flushes since its previous
// pause began. So a light load hardly slows down a peer, which turns its own clients away until it has caught
// up.
constexpr double kReaderPausePerCommitTime = 2;

absl::Status Overloaded() {
  return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                            "too many requests are waiting for the storage engine", 100);
}

absl::Status DiskFull(uint64_t free_bytes, uint64_t spare_bytes, uint64_t reserve_bytes) {
  return MakeRetryableError(
      absl::StatusCode::kResourceExhausted, reasons::kDiskFull,
      absl::StrCat("the disk is full: ", free_bytes >> 20, " MiB are free, but the node needs ",
                   reserve_bytes >> 20, " MiB in reserve and ", (free_bytes - spare_bytes) >> 20,
                   " MiB to compact; delete keys, or enlarge the volume"),
      1000);
}

// Starts measuring when it is created.
class Stopwatch {
 public:
  double Seconds() const {
    return std::chrono::duration<double>(std::chrono::steady_clock::now() - began_).count();
  }

 private:
  const std::chrono::steady_clock::time_point began_ = std::chrono::steady_clock::now();
};

}  // namespace

size_t PeerCounts::Members() const {
  return replica_.member_count();
}

size_t PeerCounts::Answering() const {
  return std::ranges::count_if(replica_.peers(), [&](const Peer& peer) {
    return !peer.is_retired() && replica_.members().IsAnswering(peer);
  });
}

VersionVector PeerCounts::LastWrites() const {
  return replica_.LastWrites();
}

// A report from before the present link may come from a process with another disk.
size_t PeerCounts::Holding(const VersionVector& writes) const {
  const auto answers = [&](const Peer& peer) {
    return replica_.members().IsAnswering(peer) && peer.last_answer_ms() >= peer.link().up_since_ms();
  };
  VersionVector required;
  for (const auto& entry : writes) {
    const auto is_writer = [&](const Peer& peer) { return answers(peer) && peer.origin() == entry.first; };
    if (std::ranges::none_of(replica_.peers(), is_writer)) required.Raise(entry.first, entry.second);
  }
  return std::ranges::count_if(replica_.peers(), [&](const Peer& peer) {
    return answers(peer) && required.IsCoveredBy(peer.report().durable_version_vector);
  });
}

DriverMeter::DriverMeter()
    : commit_seconds(LatencyBounds()),
      flush_seconds(LatencyBounds()),
      commit_writes({1, 4, 16, 64, 256, 1024, 4096}) {}

Driver::Driver(DriverOptions options, Replica* replica, Storage* storage, Outbox* outbox)
    : options_(std::move(options)),
      replica_(replica),
      storage_(storage),
      outbox_(outbox),
      data_(replica, storage),
      pipeline_(std::make_unique<CommitPipeline>(replica, storage)) {}

Driver::~Driver() {
  Stop();
}

absl::Status Driver::Start() {
  absl::SleepFor(absl::Milliseconds(replica_->StartDelayMs(UnixUs())));
  judge_ = std::make_unique<StateJudge>(replica_, MonotonicMs());
  replica_->Begin(MonotonicMs(), UnixUs());
  flushers_.emplace(CommitPipeline::kFlushesMax);
  Output output = replica_->TakeOutput();
  if (absl::Status status = Commit(&output); !status.ok()) return status;
  PublishRoute();
  thread_ = std::thread([this] { Run(); });
  reader_ = std::thread([this] { RunReader(); });
  return absl::OkStatus();
}

void Driver::Stop() {
  {
    absl::MutexLock lock(&mutex_);
    stopping_ = true;
  }
  {
    absl::MutexLock lock(&reads_mutex_);
    reader_stopping_ = true;
  }
  if (thread_.joinable()) thread_.join();
  flushers_.reset();
  if (reader_.joinable()) reader_.join();
  data_.version_vectors()->Close();
}

NodeState Driver::health() const {
  const NodeState state = data_.state();
  const bool is_unresponsive = state == NodeState::kServing && MonotonicMs() > responsive_until_ms_;
  return is_unresponsive ? NodeState::kUnresponsive : state;
}

bool Driver::HasDiskStalled() const {
  return pipeline_->HasStalled(MonotonicMs());
}

Durability Driver::durability() const {
  return replica_->options().durability;
}

void Driver::Propose(Proposal proposal, uint64_t bytes, WriteWaiter* waiter) {
  if (absl::Status refusal = Offer(&proposal, bytes, waiter); !refusal.ok()) waiter->Done(refusal);
}

absl::Status Driver::Admit(size_t writes, uint64_t bytes) {
  if (stopping_) return ShuttingDown();
  const size_t waiting = queued_writes_ + deferred_writes_;
  const bool is_too_large =
      waiting > 0 && queued_bytes_ + deferred_bytes_ + bytes > options_.queued_bytes_max;
  if (waiting + writes > options_.queued_writes_max || is_too_large) {
    meter_.overloaded.fetch_add(1, std::memory_order_relaxed);
    return Overloaded();
  }
  queued_writes_ += writes;
  queued_bytes_ += bytes;
  return absl::OkStatus();
}

absl::Status Driver::Offer(Proposal* proposal, uint64_t bytes, WriteWaiter* waiter) {
  absl::MutexLock lock(&mutex_);
  if (absl::Status refusal = Admit(1, bytes); !refusal.ok()) return refusal;
  queue_.push_back(QueuedWrite{std::move(*proposal), bytes, waiter});
  return absl::OkStatus();
}

absl::Status Driver::OfferAll(absl::Span<QueuedWrite> writes) {
  uint64_t bytes = 0;
  for (const QueuedWrite& write : writes) bytes += write.bytes;
  absl::MutexLock lock(&mutex_);
  if (absl::Status refusal = Admit(writes.size(), bytes); !refusal.ok()) return refusal;
  queue_.insert(queue_.end(), std::make_move_iterator(writes.begin()), std::make_move_iterator(writes.end()));
  return absl::OkStatus();
}

Driver::Queued Driver::queued() const {
  absl::MutexLock lock(&mutex_);
  return {queued_writes_ + deferred_writes_, queued_bytes_ + deferred_bytes_};
}

void Driver::Post(Task task) {
  absl::MutexLock lock(&mutex_);
  if (!stopping_) queue_.push_back(std::move(task));
}

absl::Status Driver::PostCall(Task task) {
  absl::MutexLock lock(&mutex_);
  if (stopping_) return ShuttingDown();
  if (queue_.size() - queued_writes_ >= options_.queued_tasks_max) return Overloaded();
  queue_.push_back(std::move(task));
  return absl::OkStatus();
}

absl::Status Driver::PostQuery(std::function<void(const Replica&)> query) {
  absl::MutexLock lock(&mutex_);
  if (stopping_) return ShuttingDown();
  if (queries_.size() >= options_.queued_tasks_max) return Overloaded();
  queries_.push_back(std::move(query));
  return absl::OkStatus();
}

void Driver::RunQueries() {
  std::vector<std::function<void(const Replica&)>> queries;
  {
    absl::MutexLock lock(&mutex_);
    queries.swap(queries_);
  }
  if (failed_) return;
  for (const auto& query : queries) query(*replica_);
}

void Driver::PostBetweenGroups(Task task) {
  absl::MutexLock lock(&mutex_);
  if (!stopping_) between_groups_.push_back(std::move(task));
}

absl::Status Driver::PostToFailover(std::function<void(Failover*)> task) {
  absl::MutexLock lock(&mutex_);
  if (stopping_) return ShuttingDown();
  if (failover_tasks_.size() >= options_.queued_tasks_max) return Overloaded();
  failover_tasks_.push_back(std::move(task));
  return absl::OkStatus();
}

void Driver::RunFailoverTasks() {
  std::vector<std::function<void(Failover*)>> tasks;
  {
    absl::MutexLock lock(&mutex_);
    tasks.swap(failover_tasks_);
  }
  if (failed_) return;
  for (const auto& task : tasks) task(options_.failover);
}

void Driver::NoteNewLink() {
  if (options_.failover == nullptr) return;
  PostToFailover([](Failover* failover) { failover->NoteNewLink(MonotonicMs()); }).IgnoreError();
}

void Driver::ReportDamage() {
  Post([this](Replica*) { judge_->ReportDamage(); });
}

void Driver::RunBetweenGroups() {
  std::vector<Task> tasks;
  {
    absl::MutexLock lock(&mutex_);
    tasks.swap(between_groups_);
  }
  if (failed_) return;
  for (const Task& task : tasks) task(replica_);
}

// A call that waits for counters. If it is destroyed before End, it fails the call, so that no call hangs.
class Driver::Reservation {
 public:
  Reservation(uint64_t counter, std::function<void(absl::Status)> next)
      : counter_(counter), next_(std::move(next)) {}
  ~Reservation() { End(ShuttingDown()); }
  Reservation(const Reservation&) = delete;
  Reservation& operator=(const Reservation&) = delete;

  uint64_t counter() const { return counter_; }
  void End(const absl::Status& status) {
    if (const auto next = std::exchange(next_, nullptr)) next(status);
  }

 private:
  const uint64_t counter_;
  std::function<void(absl::Status)> next_;
};

void Driver::ReserveThen(uint64_t counter, std::function<void(absl::Status)> next) {
  auto reservation = std::make_unique<Reservation>(counter, std::move(next));
  absl::Status refusal;
  {
    absl::MutexLock lock(&mutex_);
    if (stopping_) {
      refusal = ShuttingDown();
    } else if (reservations_.size() >= options_.queued_tasks_max) {
      refusal = Overloaded();
    } else {
      reservations_.push_back(std::move(reservation));
      return;
    }
  }
  reservation->End(refusal);
}

// A single reservation serves all waiting calls.
void Driver::ReserveCounters() {
  std::vector<std::unique_ptr<Reservation>> waiting;
  {
    absl::MutexLock lock(&mutex_);
    waiting.swap(reservations_);
  }
  if (waiting.empty() || failed_) return;
  uint64_t greatest = 0;
  for (const auto& reservation : waiting) greatest = std::max(greatest, reservation->counter());
  replica_->ReserveClock(greatest);
  reserving_ = std::move(waiting);
}

// Each group sends the heartbeats that are due, so this is also the time between the heartbeats of a quiet
// node. One of them may stay unanswered before a peer counts as silent.
uint64_t Driver::QuietTickMs() const {
  return replica_->options().answer_fresh_ms / 2;
}

void Driver::AwaitInputs() {
  const uint64_t tick_ms = is_quiet_ ? QuietTickMs() : options_.tick_ms;
  const uint64_t failover_ms =
      options_.failover == nullptr || HasDiskStalled() ? UINT64_MAX : options_.failover->NextTimeoutMs();
  const uint64_t read_only_ms = read_only_.empty() ? UINT64_MAX : read_only_share_.WaitMs();
  const uint64_t timeout_ms =
      failed_ ? tick_ms
              : std::min({tick_ms, replica_->NextTimeoutMs(), outbox_->NextTimeoutMs(), failover_ms,
                          read_only_ms, pipeline_->NextTimeoutMs(MonotonicMs())});
  if (timeout_ms == 0 || (!deferred_.empty() && !replica_->IsCongested() && !DoesLongWriteWait())) return;
  const auto has_more_than_writes = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) {
    return queue_.size() > queued_writes_ || !flush_results_.empty() || !between_groups_.empty() ||
           !reservations_.empty() || !failover_tasks_.empty() || !queries_.empty() || stopping_;
  };
  const auto ready = [&]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) {
    return !queue_.empty() || has_more_than_writes();
  };
  mutex_.AwaitWithTimeout(absl::Condition(&ready), absl::Milliseconds(timeout_ms));
  const bool is_busy = waiters_.size() >= kBusyWrites && pipeline_->awaited() > pipeline_->flushed();
  if (!queue_.empty() && (is_busy || pipeline_->IsSaturated()))
    mutex_.AwaitWithTimeout(absl::Condition(&has_more_than_writes), absl::Milliseconds(kGatherMs));
}

std::vector<Driver::Input> Driver::NextInputs() {
  absl::MutexLock lock(&mutex_);
  AwaitInputs();
  std::vector<Input> inputs;
  if (queue_.size() <= options_.group_inputs_max && queued_bytes_ <= options_.group_bytes_max) {
    inputs.swap(queue_);
    queue_.reserve(inputs.size());
    queued_writes_ = 0;
    queued_bytes_ = 0;
    return inputs;
  }
  uint64_t bytes = 0;
  auto it = queue_.begin();
  for (; it != queue_.end() && inputs.size() < options_.group_inputs_max && bytes < options_.group_bytes_max;
       ++it) {
    if (const auto* write = std::get_if<QueuedWrite>(&*it)) {
      bytes += write->bytes;
      queued_bytes_ -= write->bytes;
      --queued_writes_;
    }
    inputs.push_back(std::move(*it));
  }
  queue_.erase(queue_.begin(), it);
  return inputs;
}

void Driver::Run() {
  replica_->ObserveProgress([this] { KeepAlive(); });
  while (true) {
    std::vector<Input> inputs = NextInputs();
    absl::Span<Input> rest(inputs);
    do {
      RunGroup(&rest);
    } while (!rest.empty());
    if (!inputs.empty()) continue;
    absl::MutexLock lock(&mutex_);
    if (stopping_ && queue_.empty() && queries_.empty()) break;
  }
  std::vector<Task> dropped;
  std::vector<std::unique_ptr<Reservation>> failed;
  {
    absl::MutexLock lock(&mutex_);
    dropped.swap(between_groups_);
    failed.swap(reservations_);
  }
  dropped.clear();
  failed.clear();
  replica_->ObserveProgress(nullptr);
  Finish();
}

// Runs after all users of the clock have stopped; see Stop. Answers the waiting writes before it releases the
// clock, because each answer takes a counter.
void Driver::Finish() {
  if (failed_) return;
  replica_->EndReplicaWaits();
  Output output = replica_->TakeOutput();
  output.urgency = Urgency::kMustBeStable;
  if (absl::Status status = Commit(&output); !status.ok()) return Fail(status);
  Dispatch(std::move(output));
  FailWaiters(ShuttingDown());
  replica_->ReleaseClock();
  if (absl::Status status = replica_->CommitAndFlush(replica_->TakeOutput(), storage_); !status.ok())
    Fail(status);
}

void Driver::RunGroup(absl::Span<Input>* inputs) {
  const uint64_t flushed = pipeline_->flushed();
  if (absl::Status status = AdvancePipeline(); !status.ok()) Fail(status);
  // The end of a short flush needs no group. Any other reason for one ends the next wait.
  const bool was_short_flush =
      pipeline_->flushed() > flushed && MonotonicMs() < group_began_ms_ + kShortFlushMs;
  if (was_short_flush && inputs->empty() && !failed_ && replica_->held_replies().empty()) {
    PublishRoute();
    return NoteResponsiveness();
  }
  RunBetweenGroups();
  const uint64_t now_ms = group_began_ms_ = MonotonicMs();
  next_keep_alive_ms_ = now_ms + kKeepAliveMs;
  if (now_ms >= next_disk_check_ms_ || meter_.committed_bytes >= next_disk_check_bytes_) {
    next_disk_check_bytes_ = meter_.committed_bytes + kDiskCheckBytes;
    next_disk_check_ms_ = now_ms + kDiskCheckMs;
    CheckDisk();
  }
  replica_->key_changes()->set_has_events(reports_key_events_);
  data_.BeginGroup();
  if (!failed_) replica_->Begin(now_ms, read_clock_.BeginGroup());
  AnnounceKeyChanges();
  // The outbox measures how long peers lag behind. So after a long pause, it must see the state before the
  // inputs, too.
  bool has_polled = std::exchange(is_quiet_, false);
  if (has_polled) Poll(now_ms);
  if (!failed_ && !MustDefer()) Prefetch(*inputs);
  size_t writes = 0;
  const uint64_t full_at_bytes = replica_->written_bytes() + options_.group_bytes_max;
  for (; !inputs->empty() && replica_->written_bytes() <= full_at_bytes; inputs->remove_prefix(1)) {
    if (std::holds_alternative<QueuedWrite>(inputs->front())) ++writes;
    Apply(std::move(inputs->front()));
    ApplyReadOnly();
  }
  while (!deferred_.empty() && !MustDefer() && !DoesLongWriteWait() &&
         replica_->written_bytes() <= full_at_bytes) {
    ApplyWrite(TakeDeferred());
    ApplyReadOnly();
  }
  ApplyReadOnly();
  undoable_writes_ = 0;
  ReserveCounters();
  RunQueries();
  RunFailoverTasks();
  if (failed_) return;
  const bool has_stalled = HasDiskStalled();
  if (has_stalled) WarnOfSlowDisk(CommitPipeline::kStallMs);
  Failover* const failover = has_stalled ? nullptr : options_.failover;
  if (failover != nullptr) {
    is_deciding_ = true;
    failover->Step(MonotonicMs(), judge_->service_level());
    is_deciding_ = false;
  }
  if (now_ms >= next_poll_ms_ || outbox_->NextTimeoutMs() == 0) {
    Poll(now_ms);
    has_polled = true;
  }
  Output output = replica_->TakeOutput();
  if (failover != nullptr) failover->WriteTo(&output);
  if (absl::Status status = Commit(&output); !status.ok()) return Fail(status);
  PublishRoute();
  if (failover != nullptr) {
    for (OutgoingHeartbeat& outgoing : failover->TakeHeartbeats())
      outbox_->SendHeartbeat(outgoing.peer, std::move(outgoing.heartbeat));
    if (const std::optional<WitnessCall> call = failover->TakeWitnessCall()) outbox_->CallWitness(*call);
  }
  if (writes > 0) meter_.commit_writes.Observe(static_cast<double>(writes));
  Dispatch(std::move(output));
  is_quiet_ = has_polled && outbox_->IsQuiet(QuietTickMs());
}

// A proposal with several operations reads its keys together by itself.
void Driver::Prefetch(absl::Span<const Input> inputs) {
  std::vector<absl::string_view> keys;
  keys.reserve(inputs.size());
  for (const Input& input : inputs) {
    const auto* write = std::get_if<QueuedWrite>(&input);
    if (write == nullptr || write->read_only_rank) continue;
    if (write->proposal.operations.size() == 1) keys.push_back(write->proposal.operations[0].key);
    if (!write->key.empty()) keys.push_back(write->key);
  }
  replica_->Prefetch(keys);
}

void Driver::Poll(uint64_t now_ms) {
  next_poll_ms_ = now_ms + options_.tick_ms;
  data_.version_vectors()->SetClusterWriteBound(replica_->ClusterWriteBound());
  outbox_->Poll(now_ms);
}

bool Driver::MustDefer() const {
  return replica_->IsCongested() || (undoable_writes_ > 0 && MonotonicMs() >= group_began_ms_ + kGroupMs);
}

// Writes over gRPC and those of peers may keep some commit unconfirmed all the time. REQUIRES: a write is
// deferred.
bool Driver::DoesLongWriteWait() {
  if (!deferred_.front().is_long) return false;
  if (!long_write_due_ms_) long_write_due_ms_ = MonotonicMs() + kLongWriteWaitMs;
  return undoable_writes_ > 0 || (route_.HasUnconfirmed() && MonotonicMs() < *long_write_due_ms_);
}

void Driver::Apply(Input&& input) {
  if (auto* task = std::get_if<Task>(&input)) {
    if (!failed_) (*task)(replica_);
    return AnnounceKeyChanges();
  }
  auto& write = std::get<QueuedWrite>(input);
  if (failed_) return write.waiter->Done(ShuttingDown());
  if (write.read_only_rank) return ProposeFirst(std::move(write));
  const bool waits = write.proposal.is_undoable ? !deferred_.empty() || write.is_long || MustDefer()
                                                : deferred_writes_ > 0 || replica_->IsCongested();
  if (!waits) return ApplyWrite(std::move(write));
  if (!write.proposal.is_undoable) {
    ++deferred_writes_;
    deferred_bytes_ += write.bytes;
  }
  deferred_.push_back(std::move(write));
}

void Driver::ProposeFirst(QueuedWrite write) {
  if (!write.read_only_rank) return deferred_.push_front(std::move(write));
  const TimeShare::Rank rank = *write.read_only_rank;
  read_only_.emplace(rank, std::move(write));
}

Driver::QueuedWrite Driver::TakeDeferred() {
  QueuedWrite write = std::move(deferred_.front());
  deferred_.pop_front();
  if (write.is_long) long_write_due_ms_.reset();
  if (!write.proposal.is_undoable) {
    --deferred_writes_;
    deferred_bytes_ -= write.bytes;
  }
  return write;
}

void Driver::ApplyWrite(QueuedWrite&& write) {
  if (write.proposal.is_undoable) ++undoable_writes_;
  write.proposal.id = next_proposal_++;
  waiters_.emplace(write.proposal.id, AppliedWrite{write.waiter, write.began});
  replica_->Propose(std::move(write.proposal));
  AnnounceKeyChanges();
}

// Runs after each write, so that a blocked reader sees an entry that the next write removes.
void Driver::ApplyReadOnly() {
  while (!read_only_.empty() && read_only_share_.WaitMs() == 0) {
    const TimeShare::Clock::time_point began = TimeShare::Clock::now();
    ApplyWrite(std::move(read_only_.extract(read_only_.begin()).mapped()));
    read_only_share_.Spend(began);
  }
}

void Driver::AnnounceKeyChanges() {
  if (!options_.on_key_changes || failed_) return;
  KeyChanges* const changes = replica_->key_changes();
  options_.on_key_changes(changes->From(std::exchange(announced_key_changes_, changes->Seal())));
}

absl::Status Driver::Commit(Output* output) {
  const Failover* const failover = options_.failover;
  if (options_.has_redis_port) {
    const Route independent;
    route_.AddCommit({WrittenKeys(output->key_changes), pipeline_->awaited_by_next_writes(),
                      failover == nullptr ? 0 : failover->position()},
                     failover == nullptr ? independent : failover->route());
  }
  NodeState state = judge_->Update(MonotonicMs(), output->answers);
  if (state == NodeState::kServing && failover != nullptr && !failover->status().is_ready)
    state = NodeState::kJoining;
  for (OutgoingAnswer& outgoing : output->answers) outgoing.answer.service_level = judge_->service_level();

  read_clock_.StayBefore(output->next_expiry_unix_ms);
  const Stopwatch stopwatch;
  KeepAliveWhileHandling(output->batch.bytes());
  if (absl::Status status = pipeline_->Commit(output, [this] { stand_in_.reset(); }); !status.ok())
    return status;
  read_clock_.EndGroup();
  if (!output->batch.empty()) {
    meter_.commit_seconds.Observe(stopwatch.Seconds());
    meter_.committed_bytes.fetch_add(output->batch.bytes(), std::memory_order_relaxed);
  }
  // Before the messages leave, because the outbox may trace their fate.
  if (options_.on_trace && !output->trace.points.empty()) options_.on_trace(*output);
  data_.Add(*output, state, pipeline_->awaited());
  absl::Status status = AdvancePipeline();
  while (status.ok() && pipeline_->IsBlocked()) status = AwaitFlush();
  return status;
}

// Returns after a moment at the latest.
absl::Status Driver::AwaitFlush() {
  KeepAlive();
  {
    const auto has_ended = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return !flush_results_.empty(); };
    absl::MutexLock lock(&mutex_);
    mutex_.AwaitWithTimeout(absl::Condition(&has_ended), absl::Milliseconds(kKeepAliveMs));
  }
  return AdvancePipeline();
}

absl::Status Driver::EndFlushes() {
  std::vector<FlushResult> results;
  {
    absl::MutexLock lock(&mutex_);
    results.swap(flush_results_);
  }
  for (const FlushResult& result : results) {
    flush_status_.Update(result.status);
    if (!flush_status_.ok()) break;
    pipeline_->EndFlush(result.commit, MonotonicMs());
    if (result.duration_ms >= kSlowFlushMs) WarnOfSlowDisk(result.duration_ms);
  }
  return flush_status_;
}

absl::Status Driver::AdvancePipeline() {
  const absl::Status status = EndFlushes();
  if (failed_) return absl::OkStatus();
  if (!status.ok()) return status;
  data_.Publish(pipeline_->flushed());
  CommitPipeline::Released released = pipeline_->TakeReleased();
  for (OutgoingMessage& outgoing : released.messages)
    outbox_->Send(outgoing.peer, std::move(outgoing.message));
  // After the Syncs, because the replicas have the longer way to their flush.
  if (const std::optional<uint64_t> commit = pipeline_->BeginFlush(MonotonicMs()))
    flushers_->Post([this, commit] { Flush(*commit); });
  for (const OutgoingAnswer& outgoing : released.answers) outbox_->SendAnswer(outgoing);
  SendReplies(released.replies);
  return absl::OkStatus();
}

// Runs on one of flushers_.
void Driver::Flush(uint64_t commit) {
  const Stopwatch stopwatch;
  absl::Status status = storage_->Flush();
  const double seconds = stopwatch.Seconds();
  meter_.flush_seconds.Observe(seconds);
  absl::MutexLock lock(&mutex_);
  flush_results_.push_back({commit, std::move(status), static_cast<uint64_t>(1000 * seconds)});
}

void Driver::WarnOfSlowDisk(uint64_t flush_ms) {
  if (MonotonicMs() < next_slow_disk_warning_ms_) return;
  next_slow_disk_warning_ms_ = MonotonicMs() + kSlowDiskWarningPauseMs;
  Log(LogLevel::kWarn, "the disk is slow; check its load and its limits (not logged again for a minute)",
      {{"fsync_ms_min", flush_ms}});
}

// Runs in the middle of a long group, or while its commit blocks the pipeline.
void Driver::KeepAlive() {
  absl::MutexLock lock(&keep_alive_mutex_);
  const uint64_t now_ms = MonotonicMs();
  if (now_ms < next_keep_alive_ms_) return;
  next_keep_alive_ms_ = now_ms + kKeepAliveMs;
  if (is_deciding_) return NoteResponsiveness();  // A large undo sends no heartbeats, but is no hang.
  if (!EndFlushes().ok()) return;
  if (pipeline_->HasStalled(now_ms)) return WarnOfSlowDisk(CommitPipeline::kStallMs);
  if (options_.failover != nullptr) {
    RunFailoverTasks();
    Failover::Liveness liveness = options_.failover->KeepAlive(MonotonicMs());
    if (liveness.lease_ends_ms) route_.ExtendLease(*liveness.lease_ends_ms);
    for (OutgoingHeartbeat& outgoing : liveness.heartbeats)
      outbox_->SendHeartbeat(outgoing.peer, std::move(outgoing.heartbeat));
  }
  NoteResponsiveness();
}

// Neither RocksDB nor Lua reports progress within one operation. KeepAlive uses no state that a command or
// the write of a batch changes.
void Driver::KeepAliveWhileHandling(uint64_t bytes) {
  if (bytes < kStandInBytes) return;
  if (!stand_in_) stand_in_.emplace(kKeepAliveMs, [this] { KeepAlive(); });
  stand_in_->Allow(bytes / CommitPipeline::kSlowDiskBytesPerMs);
}

const char* Driver::ContinueCommand(uint64_t memory_bytes) {
  KeepAlive();
  KeepAliveWhileHandling(memory_bytes);
  absl::MutexLock lock(&keep_alive_mutex_);
  RunQueries();
  return options_.failover == nullptr ? nullptr : options_.failover->WhyStepIsDue(MonotonicMs());
}

void Driver::PublishRoute() {
  const Failover* const failover = options_.failover;
  const Release release = failover == nullptr ? Release() : failover->release();
  if (failover != nullptr) route_.Publish(failover->route(), release.lease_ends_ms, failover->status());
  route_.Confirm(pipeline_->flushed(), release);
}

void Driver::NoteResponsiveness() {
  const uint64_t now_ms = MonotonicMs();
  const uint64_t timeout_ms = options_.failover == nullptr ? 0 : options_.failover->options().timeout_ms;
  if (route_.Serves(now_ms) && !pipeline_->HasStalled(now_ms))
    responsive_until_ms_ = now_ms + std::max(timeout_ms, 2 * QuietTickMs());
  if (options_.failover != nullptr && options_.failover->route().kind == Route::Kind::kRefuse)
    responsive_until_ms_ = 0;
  if (options_.on_publish) options_.on_publish();
}

void Driver::Dispatch(Output output) {
  if (!output.reads.empty()) {
    absl::MutexLock lock(&reads_mutex_);
    for (std::function<void()>& read : output.reads) reads_.push_back(std::move(read));
  }
  for (const std::string& note : output.notes) Log(LogLevel::kInfo, note);
  for (const std::string& warning : output.warnings) Log(LogLevel::kWarn, warning);
  if (!output.damage.ok() && options_.on_damage) options_.on_damage(output.damage);
  SendReplies(output.replies);
  for (const auto& reservation : std::exchange(reserving_, {})) reservation->End(absl::OkStatus());
  const absl::Span<const KeyChange> changes = output.key_changes;
  if (options_.on_key_changes)
    options_.on_key_changes(changes.subspan(std::exchange(announced_key_changes_, 0)));
  if (options_.on_group) options_.on_group(PeerCounts(replica_), changes);
  NoteResponsiveness();
}

void Driver::SendReplies(const std::vector<Reply>& replies) {
  if (replies.empty()) return;
  std::vector<WriteWaiter*> waiters;
  waiters.reserve(replies.size());
  const RequestMeter::Clock::time_point now = RequestMeter::Clock::now();
  for (const Reply& reply : replies) {
    const AppliedWrite write = waiters_.extract(reply.id).mapped();
    requests_.Record(now - write.began);
    waiters.push_back(write.waiter);
  }
  const size_t answers = std::count_if(waiters.begin(), waiters.end(),
                                       [](WriteWaiter* waiter) { return waiter->SendsAnswer(); });
  const auto reply_to_all = [&] {
    for (size_t i = 0; i < waiters.size(); ++i) waiters[i]->Done(replies[i].result);
  };
  if (options_.send_replies && answers > 0) {
    options_.send_replies(answers, reply_to_all);
  } else {
    reply_to_all();
  }
}

// After a failed commit, it is unknown whether the disk has the group, so the node must not continue. Every
// waiting call gets an error, and the process ends. The next start reads the state from the disk.
void Driver::Fail(const absl::Status& status) {
  failed_ = true;
  Log(LogLevel::kError, "a commit failed; the node stops", {{"error", status.message()}});
  const absl::Status error =
      MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                absl::StrCat("the write may or may not have been stored: ", status.message()));
  FailWaiters(error);
  std::exchange(reserving_, {}).clear();
  if (options_.on_fatal_error) options_.on_fatal_error(status);
}

void Driver::FailWaiters(const absl::Status& why) {
  for (const auto& [id, write] : waiters_) write.waiter->Done(why);
  waiters_.clear();
  while (!deferred_.empty()) TakeDeferred().waiter->Done(why);
  for (const auto& [rank, write] : std::exchange(read_only_, {})) write.waiter->Done(why);
}

// | less than                          | the node stores only                              |
// | the reserve is spare               | deletions, and the writes of its peers            |
// | a quarter of the reserve is spare  | deletions                                         |
// | a 32nd of the reserve is even free | nothing, because a failed commit ends the process |
void Driver::CheckDisk() {
  if (options_.data_directory.empty() || failed_) return;
  const absl::StatusOr<uint64_t> free_bytes = FreeBytes(options_.data_directory);
  if (!free_bytes.ok()) return;  // Keeps the result of the previous check.
  meter_.disk_free_bytes.store(*free_bytes, std::memory_order_relaxed);
  const std::optional<absl::Status> refusal = replica_->WriteRefusal();
  if (refusal && ErrorReason(*refusal) == reasons::kShuttingDown) return;  // That refusal is final.
  const uint64_t spare_bytes = options_.spare_bytes ? options_.spare_bytes(*free_bytes) : *free_bytes;
  replica_->SetFreeDiskBytes(*free_bytes);
  const bool full = spare_bytes < options_.disk_reserve_bytes;
  if (full != disk_full_) {
    Log(full ? LogLevel::kError : LogLevel::kInfo,
        full ? "the disk is full: rejecting writes except deletions"
             : "the disk has free space again: accepting writes",
        {{"free_bytes", *free_bytes},
         {"compaction_bytes", *free_bytes - spare_bytes},
         {"reserve_bytes", options_.disk_reserve_bytes}});
  }
  if (full) {
    Exempt exempt = Exempt::kDeletionsAndPeers;
    if (spare_bytes < options_.disk_reserve_bytes / 4) exempt = Exempt::kDeletions;
    if (*free_bytes < options_.disk_reserve_bytes / 32) exempt = Exempt::kNothing;
    replica_->RefuseWrites(DiskFull(*free_bytes, spare_bytes, options_.disk_reserve_bytes), exempt);
  } else if (disk_full_) {
    replica_->RefuseWrites(std::nullopt);
  }
  disk_full_ = full;
}

void Driver::RunReader() {
  const auto ready = [this]() ABSL_SHARED_LOCKS_REQUIRED(reads_mutex_) {
    return reader_stopping_ || !reads_.empty();
  };
  double commit_seconds = 0;
  while (true) {
    std::function<void()> read;
    {
      absl::MutexLock lock(&reads_mutex_);
      reads_mutex_.Await(absl::Condition(&ready));
      if (reader_stopping_) return;
      read = std::move(reads_.front());
      reads_.pop_front();
    }
    const uint64_t committed_bytes = meter_.committed_bytes;
    const Stopwatch stopwatch;
    const double cpu_seconds = ThreadCpuSeconds();
    read();
    // Starts a group, which sends the data.
    Post([this](Replica*) {
      absl::MutexLock lock(&reads_mutex_);
      read_is_taken_ = true;
    });
    const auto taken = [this]() ABSL_SHARED_LOCKS_REQUIRED(reads_mutex_) {
      return reader_stopping_ || read_is_taken_;
    };
    absl::MutexLock lock(&reads_mutex_);
    reads_mutex_.Await(absl::Condition(&taken));
    read_is_taken_ = false;
    const double waited_seconds = stopwatch.Seconds() - (ThreadCpuSeconds() - cpu_seconds);
    const double earlier_seconds =
        std::exchange(commit_seconds, meter_.commit_seconds.Collect().histogram.sample_sum +
                                          meter_.flush_seconds.Collect().histogram.sample_sum);
    const double pause_seconds = std::min({kReaderPauseFactor * waited_seconds, kReaderPauseMaxSeconds,
                                           kReaderPausePerCommitTime * (commit_seconds - earlier_seconds)});
    const bool clients_write = meter_.committed_bytes != committed_bytes;
    if (clients_write)
      reads_mutex_.AwaitWithTimeout(absl::Condition(&reader_stopping_), absl::Seconds(pause_seconds));
  }
}

}  // namespace lamppost::kv
