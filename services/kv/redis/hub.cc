#include "services/kv/redis/hub.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "services/kv/redis/session.h"

namespace lamppost::kv::redis {
namespace {

// One offer to the driver stays far below the limits of its queue.
constexpr size_t kOfferWritesMax = 2048;
constexpr uint64_t kOfferBytesMax = uint64_t{1} << 20;
constexpr uint64_t kOfferRetryMs = 2;
constexpr size_t kUnpublishedBytesMax = size_t{16} << 20;
constexpr size_t kEventsInATurn = 500;
constexpr size_t kEventWorkInATurn = size_t{2} << 20;

size_t BytesOfEvent(const KeyEvent& event) {
  return sizeof(event) + event.key.size();
}

}  // namespace

Hub::Hub(Options options, Post post) : options_(std::move(options)), post_(std::move(post)) {
  for (const absl::Span<const Command> group : {StringCommands(), MapCommands(), KeyCommands()}) {
    for (const Command& command : group) commands_[command.name].command = command;
  }
  for (const SessionCommand& each : Session::Commands())
    static_cast<SessionCommand&>(commands_[each.command.name]) = each;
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
  statistics_.connections = sessions_.size();
}

void Hub::EnforceBufferLimit() {
  while (statistics_.buffer_bytes > options_.buffer_bytes_max) {
    const auto largest = std::max_element(
        sessions_.begin(), sessions_.end(),
        [](const auto& a, const auto& b) { return a.second->ClosingRank() < b.second->ClosingRank(); });
    largest->second->Abort("the buffers of all connections are full, and this one has the largest");
  }
}

void Hub::Propose(Driver::QueuedWrite write) {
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

absl::Status Hub::BeginWait(std::shared_ptr<ReplicaWait> wait) {
  return options_.driver->PostCall([this, wait = std::move(wait)](Replica*) { waits_.push_back(wait); });
}

void Hub::OnGroup(const PeerCounts& peers, std::vector<KeyEvent> events) {
  CountHolders(peers);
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

// Between two turns, the subscribers' connections send, and other clients are served.
void Hub::PublishSome() {
  size_t work = 0;
  for (size_t i = 0; i < kEventsInATurn && work < kEventWorkInATurn && !events_.empty(); ++i) {
    work += notifications_.Publish(events_.front(),
                                   [this](uint64_t client, const Notifications::Message& message) {
                                     sessions_.at(client)->Deliver(message);
                                   });
    unpublished_bytes_ -= BytesOfEvent(events_.front());
    events_.pop_front();
  }
  // Otherwise the patterns of one client could cost all subscribers their connections.
  if (work >= kEventWorkInATurn && unpublished_bytes_ > kUnpublishedBytesMax / 4) {
    if (const std::optional<uint64_t> client = notifications_.CostliestClient())
      sessions_.at(*client)->Abort("notifications fall behind, and this connection has the most patterns");
  }
  if (!events_.empty()) post_(0, [this] { PublishSome(); });
}

void Hub::CloseSubscribers() {
  for (const auto& [id, session] : sessions_) {
    if (session->subscriptions() > 0) session->Abort("keys change faster than notifications can be sent");
  }
}

}  // namespace lamppost::kv::redis
