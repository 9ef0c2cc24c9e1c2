#include "services/kv/core/sender.h"

#include <algorithm>
#include <bitset>
#include <utility>

#include "absl/strings/str_cat.h"

namespace lamppost::kv {
namespace {

// A push ends after the write that reaches this size.
constexpr uint64_t kPushBytesMax = uint64_t{1} << 20;
// The limit for the backlog, as a multiple of `window_bytes`.
constexpr uint64_t kBacklogWindows = 4;
// The approximate overhead of an entry besides its key and value, so that the window also limits small ones.
constexpr uint64_t kEntryOverheadBytes = 64;
constexpr uint64_t kCausalContextEntryBytes = 4;  // For each origin in the causal context.
constexpr uint64_t kRepairPauseMaxMs = 60000;

// Moves the entries of a chunk into a message for the peer.
template <typename Chunk>
SyncMessage MessageWith(Chunk* chunk, const Peer& peer) {
  SyncMessage message;
  message.receiver_incarnation = peer.incarnation;
  message.entries = std::make_shared<const std::vector<KeyedVersion>>(std::move(chunk->entries));
  message.last = chunk->last;
  return message;
}

}  // namespace

void Sender::LinkUp(PeerIndex index) {
  Peer& peer = peers()[index];
  if (peer.retired) return;
  peer.ResetLink(LinkState::kProbing, "");
  peer.linked_ms = group_->now_ms;
  Send(&peer, SyncMessage(), 0);
}

void Sender::LinkDown(PeerIndex index, std::string why) {
  Peer& peer = peers()[index];
  if (!peer.retired) peer.ResetLink(LinkState::kDown, std::move(why));
}

void Sender::Continue(bool is_receiving) {
  for (Peer& peer : peers()) {
    if (node_->IsDecided()) {
      ConsiderRelay(&peer, is_receiving);
      ContinueCatchUp(&peer);
      ConsiderRepair(&peer, is_receiving);
      ContinueRepair(&peer);
    }
    Heartbeat(&peer);
  }
}

void Sender::Send(Peer* peer, SyncMessage message, uint64_t bytes) {
  node_->Sign(peer->node_id, !EntriesOf(message).empty(), &message);
  message.sequence = ++peer->last_sequence;
  peer->Sent(bytes, group_->now_ms);
  group_->output.messages.push_back({static_cast<PeerIndex>(peer - peers().data()), std::move(message)});
}

// Sends this node's writes since the previous push.
void Sender::SendPush(Peer* peer, const Push& push) {
  const Origin self = node_->me();
  SyncMessage message;
  message.receiver_incarnation = peer->incarnation;
  message.from = {{self, peer->live_sent}};
  message.to = {{self, push.to}};
  message.entries = push.entries;
  peer->live_sent = push.to;
  Send(peer, std::move(message), push.bytes);
}

// Sends a message of a catch-up, which names its predecessor.
void Sender::SendPart(Peer* peer, SyncMessage message, uint64_t bytes) {
  message.after = peer->round_sequence;
  peer->catch_up_bytes_sent += bytes;
  Send(peer, std::move(message), bytes);
  peer->round_sequence = peer->last_sequence;
}

// Requests an answer from a peer that was sent nothing for a while. If the peer has been sent all writes of
// this node, also announces its latest counter.
void Sender::Heartbeat(Peer* peer) {
  if (!peer->IsLinked()) return;
  uint64_t pause_ms = peer->state == LinkState::kRefused ? options_.refused_retry_ms : options_.heartbeat_ms;
  if (!node_->IsDecided()) pause_ms = std::min(pause_ms, options_.undecided_retry_ms);
  if (group_->now_ms - peer->last_sent_ms < pause_ms) return;
  if (peer->state != LinkState::kLive) return Send(peer, SyncMessage(), 0);
  const bool has_unsent = !own_writes_.empty() || (!backlog_.empty() && peer->live_sent < backlog_.back().to);
  SendPush(peer, {nullptr, 0, has_unsent ? peer->live_sent : data_->version_vector().At(node_->me())});
}

void Sender::Add(std::vector<KeyedVersion> writes) {
  for (KeyedVersion& write : writes) {
    const Version& version = write.version;
    own_bytes_ += kEntryOverheadBytes + kCausalContextEntryBytes * version.causal_context.lags().size() +
                  write.key.size() + version.amendments.size() +
                  (version.value ? version.value->bytes.size() : 0);
    own_writes_.push_back(std::move(write));
  }
  if (own_bytes_ >= kPushBytesMax) CompletePush();
}

void Sender::CompletePush() {
  auto entries = std::make_shared<const std::vector<KeyedVersion>>(std::exchange(own_writes_, {}));
  backlog_bytes_ += own_bytes_;
  backlog_.push_back(
      {std::move(entries), std::exchange(own_bytes_, 0), data_->version_vector().At(node_->me())});
}

// The peers get the collected writes from the store.
void Sender::StartIncarnation() {
  own_writes_.clear();
  backlog_.clear();
  own_bytes_ = backlog_bytes_ = 0;
  backlog_start_ = data_->version_vector().At(node_->me());
  RestartCatchUps();
}

bool Sender::IsPushDue() const {
  if (own_writes_.empty()) return false;
  if (own_bytes_ >= options_.live_gather_bytes) return true;
  if (group_->now_ms - last_push_ms_ >= options_.live_gather_ms) return true;
  return std::none_of(peers().begin(), peers().end(), [](const Peer& peer) {
    return peer.state == LinkState::kLive && !peer.in_flight.empty();
  });
}

void Sender::PushWrites() {
  if (IsPushDue()) {
    last_push_ms_ = group_->now_ms;
    CompletePush();
  }
  for (Peer& peer : peers()) {
    if (peer.state != LinkState::kLive) continue;
    auto push = std::partition_point(backlog_.begin(), backlog_.end(),
                                     [&](const Push& earlier) { return earlier.to <= peer.live_sent; });
    for (; push != backlog_.end() && peer.in_flight_bytes < options_.window_bytes; ++push)
      SendPush(&peer, *push);
  }
  TrimBacklog();
  for (Peer& peer : peers()) {
    if (peer.state == LinkState::kLive && peer.live_sent < backlog_start_)
      BeginCatchUp(&peer, StartFor(peer));
  }
}

// Keeps the pushes that some peer still has to receive. Beyond the limit, the slowest peers get them from the
// store instead.
void Sender::TrimBacklog() {
  uint64_t sent = UINT64_MAX;
  for (const Peer& peer : peers()) {
    const bool will_get_pushes = peer.state == LinkState::kLive || peer.round || peer.full.walk;
    if (will_get_pushes && peer.live_sent >= backlog_start_) sent = std::min(sent, peer.live_sent);
  }
  const uint64_t bytes_max = kBacklogWindows * options_.window_bytes;
  while (!backlog_.empty() && (backlog_.front().to <= sent || backlog_bytes_ > bytes_max)) {
    backlog_start_ = backlog_.front().to;
    backlog_bytes_ -= backlog_.front().bytes;
    backlog_.pop_front();
  }
}

uint64_t Sender::PatienceMs() const {
  const bool can_send = std::any_of(peers().begin(), peers().end(), [&](const Peer& peer) {
    const bool catches_up =
        peer.state == LinkState::kCatchingUp && (peer.round || peer.wanted || peer.full.walk);
    return (catches_up || peer.divergence.IsBeingRepaired()) && !peer.IsReading() &&
           peer.in_flight_bytes < options_.window_bytes && node_->IsDecided();
  });
  if (can_send) return 0;
  if (own_writes_.empty()) return UINT64_MAX;
  const uint64_t waited_ms = group_->now_ms - last_push_ms_;
  return options_.live_gather_ms - std::min(waited_ms, options_.live_gather_ms);
}

void Sender::FollowUp(PeerIndex index, const SyncAnswer& answer, bool is_receiving) {
  Peer& peer = peers()[index];
  const bool other_incarnation = answer.clock.origin.incarnation != peer.incarnation;
  peer.incarnation = answer.clock.origin.incarnation;
  if (ImpliesMembership(answer.refusal)) peer.duplicate_since_ms = 0;
  switch (answer.refusal) {
    case Refusal::kNone:
      if (peer.state == LinkState::kProbing || peer.state == LinkState::kRefused || other_incarnation) {
        if (peer.incarnation == 0) break;  // The peer is still deciding; a later greeting learns the result.
        if (other_incarnation) peer.covered = VersionVector();
        BeginCatchUp(&peer, StartFor(peer));
      }
      break;
    case Refusal::kGap:
    case Refusal::kOtherIncarnation:
      if (peer.incarnation == 0) {
        peer.state = LinkState::kProbing;
        return;
      }
      // Every message in flight is answered with the same gap. Reacts only to the first answer.
      if (answer.sequence >= peer.restart_sequence || other_incarnation) {
        peer.state = LinkState::kProbing;
        peer.covered = VersionVector();
        // If nothing was accepted since the full Sync was resumed, resuming it again is pointless.
        if (!peer.full.moved) peer.full.is_resumable = false;
        BeginCatchUp(&peer, StartFor(peer));
      }
      return;
    case Refusal::kBusy:
      if (answer.sequence < peer.restart_sequence) return;
      if (peer.detail != ToString(answer.refusal))
        group_->Note(absl::StrCat("peer ", peer.node_id, ": ", ToString(answer.refusal)));
      Postpone(&peer, ToString(answer.refusal));
      peer.covered = VersionVector();
      peer.restart_sequence = peer.last_sequence + 1;
      return;
    case Refusal::kFenced:
      return;
    case Refusal::kUnknownMember:
    case Refusal::kNotAMember:
    case Refusal::kNotAtAddress:
      // A peer learns through its own link which process this is, which takes a moment after a start.
      if (group_->now_ms - peer.linked_ms < options_.incarnation_wait_ms) {
        peer.state = LinkState::kProbing;
        return;
      }
      return members_->Refuse(&peer, ToString(answer.refusal));
    case Refusal::kDuplicateNodeId:
      if (peer.duplicate_since_ms == 0) peer.duplicate_since_ms = group_->now_ms;
      [[fallthrough]];
    default:
      return members_->Refuse(&peer, ToString(answer.refusal));
  }
  if (answer.buckets && IsComparable(peer, is_receiving)) CompareBuckets(&peer, answer);
}

// Returns where a catch-up of this peer begins: after everything that the peer has acknowledged or been sent
// on this link.
VersionVector Sender::StartFor(const Peer& peer) const {
  VersionVector start = peer.version_vector;
  start.RaiseAll(peer.progress);
  start.RaiseAll(peer.covered);
  if (peer.state == LinkState::kLive) start.Raise(node_->me(), peer.live_sent);
  return start;
}

// Uses a full Sync if the peer may hold deleted keys. A removed node sends nothing: the peer may not know
// about the removal yet, but the other members would reject this data.
void Sender::BeginCatchUp(Peer* peer, VersionVector start) {
  if (node_->state().removed) return Postpone(peer, "this node was removed");
  if (NeedsFull(*peer)) return peer->BeginFullSync();
  peer->BeginCatchUp(std::move(start));
}

void Sender::RestartCatchUps() {
  for (Peer& peer : peers()) {
    if (peer.state == LinkState::kLive || peer.state == LinkState::kCatchingUp)
      BeginCatchUp(&peer, peer.version_vector);
  }
}

// A later greeting checks whether there is something to send.
void Sender::Postpone(Peer* peer, std::string why) {
  peer->StopCatchUp();
  peer->state = LinkState::kProbing;
  peer->detail = std::move(why);
}

// Lets the driver read the next chunk while it processes other groups.
template <typename Scan>
void Sender::ReadInBackground(ReadAhead<Scan>* scan) {
  group_->output.reads.push_back(scan->ReadNext(options_.chunk_bytes));
}

// Sends the next chunk to a peer that catches up, if its window has room.
//
// The first chunk of a round is always read here. If it is also the last one, no write can come in between,
// and the peer becomes live.
void Sender::ContinueCatchUp(Peer* peer) {
  if (peer->state != LinkState::kCatchingUp || peer->IsReading()) return;
  if (peer->in_flight_bytes >= options_.window_bytes) return;
  if (peer->sends_all) return ContinueFull(peer);
  if (!peer->round) {
    if (!peer->wanted) return;
    // The GC watermark may have risen since the catch-up was requested.
    if (NeedsFull(*peer)) return BeginCatchUp(peer, {});
    if (data_->state().refilling && data_->HasReplacedOwn())
      return Postpone(peer, "this node has lost data and is copying it from a peer");
    // Partially synced versions are included once. Otherwise, with many of them and a steady load, each round
    // would repeat them and cause another round.
    const bool has_partial = peer->follows_round && peer->round_partial == data_->partial_merged();
    peer->round.emplace(OpenRound(*std::move(peer->wanted), !has_partial));
    peer->wanted.reset();
    if (!has_partial) peer->round_sequence = 0;
    peer->round_partial = data_->state().refilling ? 0 : data_->partial_merged();
    peer->live_sent = peer->round->scan().to().At(node_->me());
  }
  absl::StatusOr<CatchUp::Chunk> chunk = peer->round->Next(options_.chunk_bytes);
  if (!chunk.ok()) return GiveUpReading(peer, chunk.status());
  SyncMessage message = MessageWith(&*chunk, *peer);
  message.from = std::move(chunk->from);
  message.to = peer->round->scan().to();
  message.progress = chunk->progress;
  const VersionVector to = message.to;
  SendPart(peer, std::move(message), chunk->bytes);
  if (chunk->last) return FinishRound(peer, to);
  if (peer->TakeBackgroundRead()) ReadInBackground(&*peer->round);
}

// At the start of a group, the store contains exactly what is committed. Only this node's idle counter may
// have changed, which does not concern any entries. A refilling node can only send its own writes.
std::unique_ptr<CatchUp> Sender::OpenRound(VersionVector from, bool sends_partial) const {
  VersionVector to = data_->version_vector();
  CatchUpOptions options;
  if (data_->state().refilling) {
    const Origin self = node_->me();
    from = {{self, from.At(self)}};
    to = {{self, to.At(self)}};
    options.only = self;
  } else if (!sends_partial) {
    options.uncovered = CatchUpOptions::Uncovered::kLeftOut;
  }
  return std::make_unique<CatchUp>(data_->Snapshot(), std::move(from), std::move(to), std::move(options));
}

// The peer gets the writes that were committed meanwhile from the backlog or, if it no longer contains all of
// them, in another round.
void Sender::FinishRound(Peer* peer, const VersionVector& to) {
  peer->round.reset();
  peer->partial_sent = peer->round_partial;
  if (peer->live_sent < backlog_start_) {
    peer->wanted = to;
    peer->follows_round = true;
    peer->sends_all = false;
    return;
  }
  peer->state = LinkState::kLive;
  peer->relay_mark = VersionVector();
}

void Sender::GiveUpReading(Peer* peer, const absl::Status& why) {
  group_->Note(absl::StrCat("cannot read the data for peer ", peer->node_id, ": ", why.message()));
  members_->Refuse(peer, std::string(why.message()));
}

// Relays writes of other nodes. A peer normally gets them from their origin. If the peer still lacks writes
// that this node had one period ago, and has received none of that origin since then, the origin may be down
// or disconnected.
void Sender::ConsiderRelay(Peer* peer, bool is_receiving) {
  if (peer->state != LinkState::kLive || peer->relay_due_ms > group_->now_ms) return;
  if (data_->state().refilling || peer->divergence.IsBeingRepaired()) return;
  peer->relay_due_ms = group_->now_ms + options_.relay_ms;
  bool lacks = false;
  for (const auto& [origin, counter] : peer->relay_mark) {
    if (origin == node_->me()) continue;
    const uint64_t known = peer->version_vector.At(origin);
    // For this node's own previous incarnations, `pending` also includes partially synced writes, which no
    // node may be sending.
    const bool is_catching_up = origin.node_id != options_.node_id && peer->pending.At(origin) > known;
    const bool is_receiving_them = is_catching_up || known > peer->relay_known.At(origin);
    lacks |= std::max(known, peer->covered.At(origin)) < counter && !is_receiving_them;
  }
  // Versions that no version vector covers are invisible in the comparison above.
  lacks |= data_->HasPartialSync() && peer->partial_sent < data_->partial_merged() && !is_receiving;
  peer->relay_mark = data_->version_vector();
  peer->relay_known = peer->version_vector;
  if (lacks) BeginCatchUp(peer, StartFor(*peer));
}

// A peer whose version vector is below the GC watermark may hold deleted keys. A peer with an empty version
// vector has lost part of its data, so its contents are unreliable.
bool Sender::NeedsFull(const Peer& peer) const {
  if (data_->state().refilling) return false;
  // The peer has just been sent everything.
  if (!peer.covered.empty() && data_->CappedGcWatermark().IsCoveredBy(peer.covered)) return false;
  if (peer.version_vector.empty() && peer.covered.empty()) return true;
  VersionVector known = peer.version_vector;
  known.RaiseAll(peer.covered);
  return !data_->state().gc_watermark.IsCoveredBy(known);
}

// Whether this node may send a full Sync. A node without data must not tell a peer that there is none if a
// third node may have some. A node that is receiving a full Sync must not send one either, because only part
// of its store matches its version vector.
bool Sender::CanSendFull(const Peer& peer) const {
  if (data_->IsHalfway() && members_->OthersMayKnowMore()) return false;
  if (!peer.version_vector.empty() || members_->count() == 2) return true;
  const VersionVector& known = data_->version_vector();
  return std::any_of(known.begin(), known.end(), [&](const VersionVector::Entry& entry) {
    return entry.first != node_->me() && entry.first != peer.origin();
  });
}

void Sender::ContinueFull(Peer* peer) {
  OutgoingFullSync& full = peer->full;
  if (!full.walk) {
    if (!peer->wanted) return;
    if (!CanSendFull(*peer)) return Postpone(peer, "the peer has lost data that this node does not have");
    peer->wanted.reset();
    // If tombstones above `to` have been collected since then, the receiver may have missed these deletions.
    const bool resumes = full.is_resumable && full.boot_id == peer->boot_id &&
                         full.incarnation == peer->incarnation &&
                         data_->CappedGcWatermark().IsCoveredBy(full.to);
    if (!resumes) {
      full.to = data_->version_vector();
      full.partial = data_->partial_merged();
      full.reached.clear();
    }
    full.boot_id = peer->boot_id;
    full.incarnation = peer->incarnation;
    full.is_resumable = true;
    full.moved = false;
    full.walk.emplace(std::make_unique<FullSync>(data_->Snapshot(), full.reached, FullSync::kAllBuckets));
    // The snapshot still contains all tombstones that are collected from now on.
    full.gc_watermark = data_->CappedGcWatermark();
    peer->round_sequence = 0;
    peer->round_partial = full.partial;
    peer->live_sent = full.to.At(node_->me());
  }
  absl::StatusOr<FullSync::Chunk> chunk = full.walk->Next(options_.chunk_bytes);
  if (!chunk.ok()) return GiveUpReading(peer, chunk.status());
  SyncMessage message = MessageWith(&*chunk, *peer);
  message.to = full.to;
  message.full = chunk->range;
  message.gc_watermark = full.gc_watermark;
  SendPart(peer, std::move(message), chunk->bytes);
  full.sent.push_back({peer->last_sequence, chunk->range.end, chunk->last});
  if (!chunk->last) {
    if (peer->TakeBackgroundRead()) ReadInBackground(&*full.walk);
    return;
  }
  ++peer->full_syncs_sent;
  peer->covered = full.to;
  full.walk.reset();
  FinishRound(peer, full.to);
}

// Repair of different contents. Nodes with the same version vector must hold the same data. If they do not,
// something other than replication has failed. Each node first verifies its own buckets against its content
// hash. If they are intact, it sends them, and the higher version of each key stays. If not, it sends
// nothing, so that damage does not spread, and reports the damage to the driver.

// Whether the content hash in the peer's latest answer must equal this node's.
bool Sender::IsComparable(const Peer& peer, bool is_receiving) const {
  if (peer.state != LinkState::kLive || is_receiving || !members_->IsAnswering(peer)) return false;
  for (const auto& [origin, counter] : peer.pending) {
    if (origin.node_id != options_.node_id && peer.version_vector.At(origin) < counter) return false;
  }
  return Agree(peer.version_vector, data_->version_vector());
}

void Sender::ConsiderRepair(Peer* peer, bool is_receiving) {
  Divergence& divergence = peer->divergence;
  if (data_->state().refilling || divergence.IsBeingRepaired() || !IsComparable(*peer, is_receiving)) return;
  if (peer->content_hash == data_->state().hash.Total()) {
    if (peer->divergent_buckets > 0)
      group_->Note(absl::StrCat("has the same data as ", peer->node_id, " again"));
    peer->divergent_buckets = 0;
    divergence.since_ms = divergence.pause_ms = 0;
    return;
  }
  if (divergence.since_ms == 0) {
    divergence.since_ms = group_->now_ms;
    divergence.due_ms = group_->now_ms + options_.repair_after_ms;
    return;
  }
  if (group_->now_ms < divergence.due_ms) return;
  divergence.pause_ms =
      std::min(std::max(2 * divergence.pause_ms, options_.repair_after_ms), kRepairPauseMaxMs);
  divergence.due_ms = group_->now_ms + divergence.pause_ms;
  SyncMessage greeting;
  greeting.wants_buckets = true;
  Send(peer, std::move(greeting), 0);
}

void Sender::CompareBuckets(Peer* peer, const SyncAnswer& answer) {
  if (peer->divergence.IsBeingRepaired()) return;
  uint64_t differing = 0;
  for (int bucket = 0; bucket < ContentHash::kBuckets; ++bucket) {
    if ((*answer.buckets)[bucket] != data_->state().hash.buckets()[bucket])
      differing |= uint64_t{1} << bucket;
  }
  const auto count = static_cast<uint32_t>(std::bitset<64>(differing).count());
  if (count > 0 && peer->divergent_buckets == 0) {
    group_->Warn(absl::StrCat("has the same writes as ", peer->node_id, " but different data in ", count,
                              " of ", ContentHash::kBuckets, " buckets: repairing them"));
  }
  peer->divergent_buckets = count;
  peer->divergence.buckets = differing;
}

void Sender::ContinueRepair(Peer* peer) {
  Divergence& divergence = peer->divergence;
  if (!divergence.IsBeingRepaired() || peer->state != LinkState::kLive || peer->IsReading()) return;
  if (peer->in_flight_bytes >= options_.window_bytes) return;
  if (!divergence.walk) {
    // At the start of a group, state and store match.
    divergence.walk.emplace(std::make_unique<FullSync>(data_->Snapshot(), "", divergence.buckets));
    divergence.from = data_->version_vector();
    divergence.hash = data_->state().hash;
  }
  absl::StatusOr<FullSync::Chunk> chunk = divergence.walk->Next(options_.chunk_bytes);
  if (!chunk.ok()) {
    group_->Note(absl::StrCat("cannot read the data to be repaired: ", chunk.status().message()));
    return divergence.Interrupt();
  }
  if (!chunk->last) ReadInBackground(&*divergence.walk);
  if (!divergence.is_sound) {
    if (!chunk->last) return;
    const absl::Status status = divergence.walk->scan().Verify(divergence.hash);
    if (!status.ok()) {
      group_->output.damage = status;
      return divergence.Interrupt();
    }
    divergence.is_sound = true;
    return divergence.walk.reset();
  }
  if (!chunk->entries.empty() || chunk->last) {
    SyncMessage message = MessageWith(&*chunk, *peer);
    message.from = divergence.from;
    message.repair_buckets = divergence.buckets;
    Send(peer, std::move(message), chunk->bytes);
  }
  if (!chunk->last) return;
  peer->repaired_buckets += std::bitset<64>(divergence.buckets).count();
  divergence.Interrupt();
}

}  // namespace lamppost::kv
