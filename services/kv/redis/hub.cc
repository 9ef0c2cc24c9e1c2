#include "services/kv/redis/hub.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/kv/redis/session.h"

namespace lamppost::kv::redis {
namespace {

// One offer to the driver stays far below the limits of its queue.
constexpr size_t kOfferWritesMax = 2048;
constexpr uint64_t kOfferBytesMax = uint64_t{1} << 20;
constexpr uint64_t kOfferRetryMs = 2;
constexpr uint64_t kRoomPollMs = 1;
constexpr uint64_t kRushMs = 1000;
constexpr uint64_t kUploadWaitMaxMs = 5000;
constexpr size_t kUnpublishedBytesMax = size_t{16} << 20;
constexpr size_t kEventsInATurn = 500;
constexpr size_t kEventWorkInATurn = size_t{2} << 20;

size_t BytesOfEvent(const KeyEvent& event) {
  return sizeof(event) + event.key.size();
}

}  // namespace

Hub::Hub(Options options, Post post) : options_(std::move(options)), post_(std::move(post)) {
  for (const absl::Span<const Command> group :
       {StringCommands(), MapCommands(), ListCommands(), SortedSetCommands(), StreamCommands(), KeyCommands(),
        BitCommands(), ScriptCommands()}) {
    for (const Command& command : group) commands_[command.name].command = command;
  }
  for (const SessionCommand& each : Session::Commands())
    static_cast<SessionCommand&>(commands_[each.command.name]) = each;
  for (auto& [name, entry] : commands_) entry.command.statistics = &entry.statistics;
}

const Hub::Entry* Hub::Find(absl::string_view name) const {
  constexpr size_t kNameBytesMax = 32;
  const auto it = commands_.find(absl::AsciiStrToLower(name.substr(0, kNameBytesMax)));
  return it == commands_.end() ? nullptr : &it->second;
}

uint64_t Hub::Add(Session* session) {
  sessions_[++last_id_] = session;
  statistics_.connections = sessions_.size();
  return last_id_;
}

void Hub::Remove(uint64_t id) {
  sessions_.erase(id);
  SetMonitor(id, false);
  EndUpload(id);
  // The session may be the caller, so it must not be destroyed here.
  if (auto waiting = awaiting_room_.extract(id)) post_(0, [owner = std::move(waiting.mapped())] {});
  statistics_.connections = sessions_.size();
}

void Hub::Wake(uint64_t id) {
  post_(0, [this, id] {
    if (const auto it = sessions_.find(id); it != sessions_.end()) it->second->Wake();
  });
}

void Hub::AwaitRoom(uint64_t id, std::shared_ptr<void> owner) {
  if (!std::exchange(is_polling_room_, true)) post_(kRoomPollMs, [this] { PollRoom(); });
  awaiting_room_[id] = std::move(owner);
}

bool Hub::IsInRush() {
  if (options_.budget->bytes() < options_.budget->bytes_max() / 4 * 3) {
    rush_ends_ms_ = 0;
  } else if (rush_ends_ms_ == 0) {
    rush_ends_ms_ = MonotonicMs() + kRushMs;
  }
  return MonotonicMs() < rush_ends_ms_;
}

bool Hub::MayUpload(uint64_t id) {
  if (!IsMemoryTight()) {
    uploads_.clear();
    return true;
  }
  const uint64_t now_ms = MonotonicMs();
  if (std::ranges::find(uploads_, id, &Upload::session) == uploads_.end()) uploads_.push_back({id, now_ms});
  return uploads_.front().session == id || now_ms >= uploads_.front().since_ms + kUploadWaitMaxMs;
}

void Hub::EndUpload(uint64_t id) {
  const auto it = std::ranges::find(uploads_, id, &Upload::session);
  if (it == uploads_.end()) return;
  uploads_.erase(it);
  if (!uploads_.empty()) Wake(uploads_.front().session);
}

// The first session may take all the room, so the sessions take turns at being first.
void Hub::PollRoom() {
  if (!options_.budget->HasRoom()) return post_(kRoomPollMs, [this] { PollRoom(); });
  is_polling_room_ = false;
  std::vector<uint64_t> ids;
  for (const auto& [id, owner] : awaiting_room_) ids.push_back(id);
  std::rotate(ids.begin(), std::upper_bound(ids.begin(), ids.end(), first_woken_), ids.end());
  if (!ids.empty()) first_woken_ = ids.front();
  for (const uint64_t id : ids) sessions_.at(id)->Wake();
  awaiting_room_.clear();
}

void Hub::Propose(Driver::QueuedWrite&& write) {
  if (writes_.empty()) post_(0, [this] { OfferWrites(); });
  writes_.push_back(std::move(write));
}

// The driver stops only after all sessions have ended, so every refusal is temporary.
void Hub::OfferWrites() {
  size_t offered = 0;
  while (offered < writes_.size()) {
    size_t count = 0;
    for (uint64_t bytes = 0;
         offered + count < writes_.size() && count < kOfferWritesMax && bytes < kOfferBytesMax; ++count)
      bytes += writes_[offered + count].bytes;
    if (!options_.driver->OfferAll(absl::MakeSpan(writes_).subspan(offered, count)).ok()) break;
    offered += count;
  }
  writes_.erase(writes_.begin(), writes_.begin() + static_cast<ptrdiff_t>(offered));
  if (!writes_.empty()) post_(kOfferRetryMs, [this] { OfferWrites(); });
}

void Hub::Return(Batch* batch) {
  {
    absl::MutexLock lock(&returned_mutex_);
    returned_.push_back(batch);
    if (returned_.size() > 1) return;
  }
  post_(0, [this] {
    std::vector<Batch*> batches;
    {
      absl::MutexLock lock(&returned_mutex_);
      batches.swap(returned_);
    }
    for (Batch* const each : batches) each->Finish();
  });
}

void Hub::RequestGroup() {
  if (is_group_requested_.exchange(true)) return;
  post_(0, [this] {
    post_(kRoomPollMs, [this] {
      is_group_requested_ = false;
      options_.driver->Post([](Replica*) {});
    });
  });
}

absl::Status Hub::BeginWait(std::shared_ptr<ReplicaWait> wait) {
  return options_.driver->PostCall([this, wait = std::move(wait)](Replica*) { waits_.push_back(wait); });
}

void Hub::OnGroup(const PeerCounts& peers, GroupChanges changes) {
  CountHolders(peers);
  blocked_clients_.OnGroup(changes.grown_keys);
  std::vector<KeyEvent>& events = changes.key_events;
  if (events.empty()) return;
  // Subscribers lose their connections rather than events, so that they notice.
  if (unpublished_bytes_ > kUnpublishedBytesMax) return post_(0, [this] { CloseSubscribers(); });
  size_t bytes = 0;
  for (const KeyEvent& event : events) bytes += BytesOfEvent(event);
  unpublished_bytes_ += bytes;
  post_(0, [this, events = std::move(events)] {
    const bool is_publishing = !events_.empty();
    events_.insert(events_.end(), events.begin(), events.end());
    if (!is_publishing) PublishSome();
  });
}

void Hub::CountHolders(const PeerCounts& peers) {
  statistics_.members.store(peers.Members(), std::memory_order_relaxed);
  statistics_.answering_peers.store(peers.Answering(), std::memory_order_relaxed);
  std::erase_if(waits_, [](const auto& wait) { return wait->is_over.load(); });
  for (const std::shared_ptr<ReplicaWait>& wait : waits_) {
    if (!wait->writes) wait->writes = peers.LastWrites();
    const auto holders = static_cast<int64_t>(peers.Holding(*wait->writes));
    if (wait->holders.exchange(holders) == holders) continue;
    post_(0, [this, client = wait->client] {
      if (const auto it = sessions_.find(client); it != sessions_.end()) it->second->Wake();
    });
  }
}

void Hub::Finish(Context* context) {
  if (context->hits > 0) statistics_.hits += context->hits;
  if (context->misses > 0) statistics_.misses += context->misses;
  for (const Publication& publication : context->publications)
    subscriptions_.Publish(publication, std::bind_front(&Hub::Deliver, this));
  for (SlowLog::Entry& entry : context->slow_commands) {
    if (const auto it = sessions_.find(context->client); it != sessions_.end()) {
      entry.client_address = it->second->Address();
      entry.client_name = it->second->name();
    }
    slow_log_.Add(std::move(entry));
  }
  if (context->monitor_lines.empty()) return;
  for (const absl::string_view line : absl::StrSplit(context->monitor_lines, '\n', absl::SkipEmpty()))
    Show(line);
}

void Hub::SetMonitor(uint64_t id, bool is_monitor) {
  is_monitor ? void(monitors_.insert(id)) : void(monitors_.erase(id));
  has_monitors_ = !monitors_.empty();
}

void Hub::Show(absl::string_view line) {
  for (const uint64_t id : monitors_) sessions_.at(id)->Show(line);
}

void Hub::Deliver(uint64_t client, const Subscriptions::Message& message) {
  sessions_.at(client)->Deliver(message);
}

// Between two turns, the subscribers' connections send, and other clients are served.
void Hub::PublishSome() {
  size_t work = 0;
  for (size_t i = 0; i < kEventsInATurn && work < kEventWorkInATurn && !events_.empty(); ++i) {
    work += subscriptions_.Publish(events_.front(), std::bind_front(&Hub::Deliver, this));
    unpublished_bytes_ -= BytesOfEvent(events_.front());
    events_.pop_front();
  }
  // Otherwise the patterns of one client could cost all subscribers their connections.
  if (work >= kEventWorkInATurn && unpublished_bytes_ > kUnpublishedBytesMax / 4) {
    if (const std::optional<uint64_t> client = subscriptions_.CostliestClient())
      sessions_.at(*client)->Abort(
          absl::StrCat("more than ", kUnpublishedBytesMax / 4,
                       " bytes of notifications wait, and this connection has the most patterns"));
  }
  if (!events_.empty()) post_(0, [this] { PublishSome(); });
}

void Hub::CloseSubscribers() {
  for (const auto& [id, session] : sessions_) {
    if (session->WantsKeyEvents())
      session->Abort(absl::StrCat("keys change so fast that more than ", kUnpublishedBytesMax,
                                  " bytes of notifications wait"));
  }
}

}  // namespace lamppost::kv::redis
