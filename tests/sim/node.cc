#include "tests/sim/node.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/replication/membership.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"
#include "tests/sim/transactions.h"

namespace lamppost::sim {
namespace {

constexpr uint64_t kBackoffMinMs = 100;
constexpr uint64_t kBackoffMaxMs = 2000;
constexpr uint64_t kTimeBaseMs = 1000;
// How long a write waits for other members. Shorter than the client's timeout.
constexpr uint64_t kReplicasWaitMs = 600;

// Has its own random source, so that the rest of the run does not depend on it.
int64_t SkewOf(NodeIndex node, const Plan& plan) {
  const uint64_t shifted_ms = Random(plan.seed + node).Below(2 * plan.wall_skew_ms + 1);
  return static_cast<int64_t>(shifted_ms) - static_cast<int64_t>(plan.wall_skew_ms);
}

}  // namespace

Node::Node(NodeIndex index, const Plan& plan, Random random, Environment environment)
    : index_(index),
      plan_(plan),
      random_(random),
      env_(std::move(environment)),
      disk_(std::make_unique<Disk>()),
      wall_skew_ms_(SkewOf(index, plan)),
      starts_hybrid_((plan.hybrid_nodes >> index) % 2 == 1) {}

uint64_t Node::NodeMs() const {
  const uint64_t since_us = env_.scheduler->now_us() - time_changed_us_;
  return kTimeBaseMs + (leapt_us_ + since_us * time_percent_ / 100) / 1000;
}

uint64_t Node::WallUs() const {
  const int64_t start_ms = static_cast<int64_t>(kStartUnixMs) + wall_skew_ms_ + wall_jumps_ms_;
  return static_cast<uint64_t>(start_ms) * 1000 + env_.scheduler->now_us();
}

void Node::JumpWall(int64_t by_ms) {
  highest_wall_ms_ = HighestWallMs();
  wall_jumps_ms_ += by_ms;
}

std::optional<kv::PeerIndex> Node::PeerOf(NodeIndex node) const {
  const std::vector<kv::Peer>& peers = replica_->peers();
  for (kv::PeerIndex peer = 0; peer < peers.size(); ++peer) {
    if (!peers[peer].is_retired() && NodeOf(peer) == node) return peer;
  }
  return std::nullopt;
}

NodeIndex Node::NodeOf(kv::PeerIndex peer) const {
  return NodeOfId(replica_->peers()[peer].address());
}

bool RecordsMember(const Disk& disk, NodeIndex member) {
  const auto bytes = disk.Get(kv::Space::kData, kv::MemberKey(NodeId(member)));
  if (!bytes.ok() || !*bytes) return false;
  const auto version = kv::VersionReader(&disk.undamaged()).Decode(**bytes);
  if (!version.ok() || !version->value) return false;
  const auto record = kv::DecodeMemberRecord(version->value->bytes);
  return record.ok() && record->state == kv::MemberState::kMember;
}

bool Node::HasMember(NodeIndex other) const {
  return IsUp() && (other == index_ || PeerOf(other).has_value());
}

void Node::RunTimeAt(uint64_t percent) {
  const uint64_t now_us = env_.scheduler->now_us();
  leapt_us_ += (now_us - time_changed_us_) * time_percent_ / 100;
  time_changed_us_ = now_us;
  time_percent_ = percent;
}

absl::Status Node::Start() {
  LAMPPOST_CHECK(!IsUp(), "the node is already running");
  env_.network->Gone(index_, Notice::kNow);  // Ends the remaining links of the previous process.
  disk_->Restarted();
  kv::ReplicaOptions options;
  options.node_id = NodeId(index_);
  options.cluster = "sim";
  for (NodeIndex peer = 0; peer < plan_.nodes; ++peer) {
    if (peer != index_) options.peer_addresses.push_back(NodeId(peer));
  }
  options.replaces_store = disk_->is_replacement();
  options.boot_id = random_.Next();
  options.incarnation_seed = random_.Next();
  options.clock = starts_hybrid_ ? kv::ClockKind::kHybrid : kv::ClockKind::kLogical;
  options.chunk_bytes = plan_.chunk_bytes;
  // Limits the chunks in flight. Otherwise one lost chunk could cause thousands to be sent again.
  options.window_bytes = std::min(plan_.window_bytes, 500 * plan_.chunk_bytes);
  options.live_gather_ms = plan_.live_gather_ms;
  options.ledger.entries_max = plan_.ledger_entries_max;
  options.tombstone_retention_ms = plan_.tombstone_retention_ms;
  options.tombstones_max = plan_.tombstones_max;
  options.absence_ms = 200;
  options.log_bytes_max = plan_.log_bytes_max;
  options.search_visits_max = plan_.search_visits_max;
  options.search_bytes_max = plan_.search_bytes_max;
  options.full_sync_keys_min = plan_.full_sync_keys_min;
  options.floor_entries_min = plan_.floor_entries_min;
  options.element_visits_max = plan_.element_visits_max;
  options.index_page_bytes = plan_.index_page_bytes;
  if (disk_->IsLatest() && plan_.commit_marks != 0) options.continuity = kv::Continuity::kProven;
  options.durability = plan_.durability;
  options.eviction = {
      .policy = static_cast<kv::EvictionPolicy>(plan_.eviction_policy % kv::kEvictionPolicyNames.size()),
      .live_bytes_max = plan_.live_bytes_max,
      .visits_max = plan_.search_visits_max};
  auto node = kv::RawNode::Open(std::move(options), disk_.get());
  if (!node.ok()) return node.status();
  ++process_;
  node_ = *std::move(node);
  replica_ = node_->replica();
  replica_->ObserveMerges(
      [this](const std::string& key, const std::optional<Timestamp>& held, const kv::Version& version) {
        env_.observer->OnMerge(index_, key, held, version);
      });
  node_->Start({.now_us = [this] { return NodeMs() * 1000; }});
  client_jumps_.emplace();
  peer_jumps_.emplace();
  links_.clear();
  wake_us_ = UINT64_MAX;
  replica_->SetDiskShort((plan_.short_disks >> index_ & 1) != 0);
  if (disk_full_) replica_->RefuseWrites(disk_full_, exempt_);
  env_.observer->OnStarted(index_);
  const uint64_t delay_ms = replica_->StartDelayMs(WallUs());
  first_group_us_ = env_.scheduler->now_us() + 1000 * delay_ms;
  if (delay_ms == 0) {
    RunGroup();
  } else {
    Wake(0);
  }
  return absl::OkStatus();
}

void Node::Crash(Loss loss, Notice notice) {
  if (!IsUp()) return;
  in_flight_ = nullptr;
  ended_flushes_.clear();
  unreleased_.clear();
  view_.reset();
  readiness_ = kv::Readiness::kStarting;
  replica_ = nullptr;
  node_.reset();
  ++process_;
  serving_ = paused_ = stopping_ = ending_ = is_flush_failing_ = false;
  trap_.reset();
  held_.clear();
  inputs_.clear();
  after_reservation_.clear();
  waiting_.clear();
  waiting_reads_.clear();
  size_t lost = 0;
  if (loss == Loss::kPower) {
    lost = random_.Below(disk_->unflushed() + 1);
    disk_->LosePower(lost);
  }
  env_.observer->OnStopped(index_, loss, lost);
  env_.network->Gone(index_, notice);
}

void Node::Stop() {
  if (!IsUp() || stopping_) return;
  stopping_ = true;  // It accepts no more inputs.
  env_.network->Gone(index_, Notice::kSoon);
  WhenRunning([this] { Wake(0); });
}

void Node::EndByItself(Loss loss) {
  Crash(loss, Notice::kSoon);
  env_.on_self_stop(index_, loss);
}

void Node::Pause() {
  paused_ = true;
  env_.scheduler->AfterMs(Network::kKeepaliveMs, [this, process = process_] {
    if (process == process_ && paused_) env_.network->Gone(index_, Notice::kNow);
  });
}

void Node::Resume() {
  if (!IsUp() || !paused_) return;
  paused_ = false;
  std::vector<std::function<void()>> held;
  held.swap(held_);
  for (std::function<void()>& action : held) {
    if (IsUp()) action();
  }
}

void Node::WhenRunning(std::function<void()> action) {
  if (!IsUp()) return;
  if (paused_) {
    held_.push_back(std::move(action));
  } else {
    action();
  }
}

bool Node::IsSettled() const {
  return IsUp() && !paused_ && waiting_.empty() && waiting_reads_.empty() && replica_->Converged() &&
         readiness_ == kv::Readiness::kReady;
}

void Node::ExchangeDisk(std::unique_ptr<Disk> disk) {
  LAMPPOST_CHECK(!IsUp(), "the disk of a running node must not be exchanged");
  disk_ = std::move(disk);
  ++disk_exchanges_;
  env_.observer->OnDiskExchanged(index_);
}

void Node::SetDiskFull(std::optional<absl::Status> refusal, kv::Exempt exempt) {
  exempt_ = exempt;
  disk_full_ = std::move(refusal);
  WhenRunning(
      [this] { Enqueue([this](kv::Replica* replica) { replica->RefuseWrites(disk_full_, exempt_); }); });
}

// ---- Inputs

// As in the server's CallContext.
void Node::Observe(uint64_t counter, std::function<void()> on_done, std::function<void()> on_refused) {
  switch (replica_->clock()->Observe(counter)) {
    case LamportClock::Observed::kOk:
      return on_done();
    case LamportClock::Observed::kBeyondMax:
      return on_refused();
    case LamportClock::Observed::kNeedsReservation:
      Enqueue([=, this](kv::Replica* replica) {
        replica->ReserveClock(counter);
        after_reservation_.push_back([=, this] { Observe(counter, on_done, on_refused); });
      });
  }
}

void Node::OnPacket(Packet packet) {
  if (stopping_) return;
  WhenRunning([this, packet = std::move(packet)] {
    const uint64_t counter = packet.clock().counter;
    const auto refuse = [this, counter, link = packet.link] {
      env_.observer->OnRefused(index_, kUnknownClient, counter, replica_->clock()->now());
      env_.network->Break(link);
    };
    // The budget does not apply to answers, because this node has contacted their sender itself.
    if (!packet.IsAnswer() && !peer_jumps_->Allows(counter, replica_->clock()->now(), NodeMs(), WallUs()))
      return refuse();
    if (!replica_->clock()->Follow(counter)) return refuse();
    Take(packet);
  });
}

void Node::Take(const Packet& packet) {
  env_.observer->OnReceived(index_, packet, replica_->clock()->now());
  if (!packet.IsAnswer()) {
    Enqueue([this, packet](kv::Replica* replica) {
      replica->Receive(packet.link, std::get<kv::SyncMessage>(packet.body));
      env_.observer->OnMessageMerged(index_);
    });
    return;
  }
  Enqueue([this, packet](kv::Replica* replica) {
    const std::optional<kv::PeerIndex> peer = PeerOf(packet.from);
    if (!peer || *peer >= links_.size()) return;
    if (links_[*peer].state != PeerLink::State::kUp || links_[*peer].link != packet.link) return;
    replica->ReceiveAnswer(*peer, std::get<kv::SyncAnswer>(packet.body));
  });
}

void Node::OnRequest(Request request) {
  if (stopping_) return;
  WhenRunning([this, request = std::move(request)] {
    const uint64_t counter = std::max({request.clock, request.session.Max(), request.proposal.session.Max()});
    const auto refuse = [this, request, counter] {
      env_.observer->OnRefused(index_, request.client, counter, replica_->clock()->now());
      Reply reply;
      reply.status =
          MakeError(absl::StatusCode::kOutOfRange, "CLOCK_TOO_FAR_AHEAD", "the counter is too far ahead");
      Answer(request, std::move(reply));
    };
    const auto admit = [this, request] {
      env_.observer->OnRequest(index_, request, replica_->clock()->now());
      if (request.IsWrite()) {
        Propose(request);
      } else {
        ReadOnceCaughtUp(request);
      }
    };
    if (!client_jumps_->Allows(counter, replica_->clock()->now(), NodeMs(), WallUs())) return refuse();
    env_.observer->OnAllowed(index_, request.client, counter);
    Observe(counter, admit, refuse);
  });
}

void Node::Propose(Request request) {
  Reply refusal;
  refusal.status = kv::CheckProposal(request.proposal, kv::Limits());
  if (refusal.status.ok() && waiting_.size() >= plan_.queued_writes_max) {
    refusal.status = MakeRetryableError(absl::StatusCode::kResourceExhausted, "OVERLOADED",
                                        "too many writes are waiting", 100);
  }
  if (!refusal.status.ok()) return Answer(request, std::move(refusal));
  const kv::ProposalId id = next_proposal_++;
  request.proposal.id = id;
  request.proposal.replicas_until_ms = NodeMs() + kReplicasWaitMs;
  waiting_[id] = request;
  if (request.transaction) {
    const auto on_described = [this, id](const std::vector<kv::Operation>& operations) {
      env_.observer->OnDescribed(index_, id, operations);
    };
    RunAsTransaction(*request.transaction, on_described, &request.proposal);
  }
  const bool may_share = request.proposal.is_undoable;
  Input input = [this, proposal = std::move(request.proposal)](kv::Replica* replica) {
    env_.observer->OnProposed(index_, proposal, replica->version_vector());
    const bool may_read = replica->readiness() == kv::Readiness::kReady && replica->IsIncarnationDecided() &&
                          proposal.session.IsCoveredBy(replica->version_vector());
    node_->Propose({may_read && proposal.id % 2 == 0 ? AsTransaction(proposal) : proposal});
  };
  if (!may_share) return Enqueue(std::move(input));
  const uint64_t period_us = 1000 * plan_.share_ms;
  env_.scheduler->After(period_us - env_.scheduler->now_us() % period_us, [=, this, process = process_] {
    if (process == process_ && waiting_.contains(id)) Enqueue(input);
  });
}

// As in the server's AdminService: the change is a write like any other.
void Node::ChangeMembers(NodeIndex other, Change change) {
  if (!serving_ || stopping_) return;
  WhenRunning([this, other, change] {
    Enqueue([this, other, change](kv::Replica* replica) {
      const std::string id = NodeId(other);
      absl::StatusOr<kv::Proposal> proposal = change == Change::kAdd
                                                  ? replica->members().PlanAddition(id, id)
                                                  : replica->members().PlanRemoval(id, kv::Removal::kForced);
      if (!proposal.ok() || proposal->operations.empty()) return;
      proposal->id = next_proposal_++;
      Request request;
      request.client = kUnknownClient;
      request.proposal = *proposal;
      waiting_[proposal->id] = request;
      env_.observer->OnProposed(index_, *proposal, replica->version_vector());
      node_->Propose({*std::move(proposal)});
    });
  });
}

// Of a collection, a client reads only the header; the checks read
// the elements after each commit.
void Node::Read(const Request& request) {
  Reply reply;
  reply.status = kv::CheckReady(readiness_);
  if (!reply.status.ok()) return Answer(request, std::move(reply));
  reply.session = view_->version_vector;
  kv::RecordDecoder decoder(&replica_->data_state().dictionary);
  const auto add = [&](std::string key, absl::string_view bytes) {
    absl::StatusOr<kv::Version> version = decoder.Decode(bytes);
    if (!version.ok()) {
      reply.status = version.status();
    } else if (version->IsVisible(WallMs())) {
      history::Item item;
      item.key = std::move(key);
      item.value = kv::ToString(*version->value);
      item.version = version->timestamp;
      reply.items.push_back(std::move(item));
      kv::RaiseByRead(version->timestamp, view_->version_vector, &reply.session);
    }
  };
  const std::unique_ptr<kv::StoreReader> store = disk_->ReaderOf(view_->snapshot);
  for (const std::string& key : request.keys) {
    const auto bytes = store->Get(kv::Space::kData, key);
    if (!bytes.ok()) {
      reply.status = bytes.status();
    } else if (*bytes) {
      add(key, **bytes);
    } else {
      continue;
    }
  }
  if (request.keys.empty()) {
    const auto cursor = store->Scan(kv::Space::kData, "", "");
    for (; cursor->Valid(); cursor->Next()) {
      if (kv::IsClientKey(cursor->key())) add(std::string(cursor->key()), cursor->value());
    }
    if (!cursor->status().ok()) reply.status = cursor->status();
  }
  Answer(request, std::move(reply));
}

void Node::Answer(const Request& request, Reply reply) {
  reply.session = replica_->floors().Shorten(reply.session);
  reply.client = request.client;
  reply.attempt = request.attempt;
  reply.clock = replica_->clock()->Stamp();
  env_.observer->OnReply(index_, request, reply);
  env_.reply(std::move(reply));
}

// ---- Links

void Node::PollLinks() {
  const uint64_t now_ms = env_.scheduler->now_ms();
  if (now_ms < next_poll_ms_ || !serving_ || stopping_) return;
  next_poll_ms_ = now_ms + kTickMs;
  links_.resize(replica_->peers().size());
  for (kv::PeerIndex peer = 0; peer < links_.size(); ++peer) PollLink(peer, now_ms);
}

// As in the server's PeerLinks.
void Node::PollLink(kv::PeerIndex peer, uint64_t now_ms) {
  PeerLink& link = links_[peer];
  const kv::Peer& of = replica_->peers()[peer];
  if (std::exchange(link.reconnect_requests, of.reconnect_requests()) != of.reconnect_requests()) {
    const bool was_up = std::exchange(link.state, PeerLink::State::kNone) == PeerLink::State::kUp;
    if (was_up) env_.network->Break(link.link);
  }
  if (of.is_retired()) return;
  if (link.state != PeerLink::State::kNone || now_ms < link.next_attempt_ms) return;
  link.state = PeerLink::State::kConnecting;
  env_.network->Connect(index_, NodeOf(peer));
}

void Node::OnConnected(NodeIndex to, kv::LinkId id) {
  const std::optional<kv::PeerIndex> found = PeerOf(to);
  if (!found || *found >= links_.size()) return env_.network->Break(id);  // It is no longer a member.
  const kv::PeerIndex peer = *found;
  PeerLink& link = links_[peer];
  // Requested by an earlier process.
  if (link.state != PeerLink::State::kConnecting) return env_.network->Break(id);
  link.state = PeerLink::State::kUp;
  link.link = id;
  link.backoff_ms = 0;
  WhenRunning([this, peer, id] {
    Enqueue([this, peer, id](kv::Replica* replica) {
      links_[peer].announced = id;
      replica->LinkUp(peer);
    });
  });
}

void Node::OnNotConnected(NodeIndex to) {
  const std::optional<kv::PeerIndex> peer = PeerOf(to);
  if (!peer || *peer >= links_.size()) return;
  PeerLink& link = links_[*peer];
  link.state = PeerLink::State::kNone;
  link.backoff_ms = std::min(std::max(link.backoff_ms * 2, kBackoffMinMs), kBackoffMaxMs);
  link.next_attempt_ms =
      env_.scheduler->now_ms() + link.backoff_ms / 2 + random_.Below(link.backoff_ms / 2 + 1);
}

void Node::OnLinkDown(NodeIndex to, kv::LinkId id) {
  if (!IsUp()) return;
  const std::optional<kv::PeerIndex> found = PeerOf(to);
  if (!found || *found >= links_.size() || links_[*found].link != id) return;
  const kv::PeerIndex peer = *found;
  WhenRunning([this, peer, id] {
    PeerLink& link = links_[peer];
    if (link.link != id || link.state != PeerLink::State::kUp) return;
    link.state = PeerLink::State::kNone;
    link.next_attempt_ms = env_.scheduler->now_ms() + kBackoffMinMs / 2;
    Enqueue([peer](kv::Replica* replica) { replica->LinkDown(peer, "the connection is lost"); });
  });
}

void Node::OnInboundDown(kv::LinkId link) {
  WhenRunning([this, link] { Enqueue([link](kv::Replica* replica) { replica->InboundDown(link); }); });
}

}  // namespace lamppost::sim
