#include "services/kv/redis/session/publisher.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/kv/redis/session/session.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kUnpublishedBytesMax = size_t{16} << 20;
constexpr size_t kEventsInATurn = 500;
constexpr size_t kEventWorkInATurn = size_t{2} << 20;

}  // namespace

void Publisher::Publish(const Publication& publication) {
  subscriptions_.Publish(publication, std::bind_front(&Publisher::Deliver, this));
}

void Publisher::OnGroup(absl::Span<const KeyChange> changes) {
  std::vector<Notification> events;
  for (const KeyChange& change : changes) {
    for (const KeyEvent& event : change.events) events.push_back({change.key, event});
  }
  if (events.empty()) return;
  largest_bytes_ = std::min<size_t>(largest_bytes_, unpublished_bytes_);
  // Subscribers lose their connections rather than events, so that they notice.
  if (unpublished_bytes_ > largest_bytes_ + kUnpublishedBytesMax)
    return post_(0, [this] { CloseSubscribers(); });
  size_t bytes = 0;
  for (const Notification& event : events) bytes += event.bytes();
  unpublished_bytes_ += bytes;
  largest_bytes_ = std::max(largest_bytes_, bytes);
  post_(0, [this, events = std::move(events)] {
    const bool is_publishing = !events_.empty();
    events_.insert(events_.end(), events.begin(), events.end());
    if (!is_publishing) PublishSome();
  });
}

void Publisher::Show(absl::string_view lines) {
  for (const uint64_t client : monitors_) {
    for (const absl::string_view line : absl::StrSplit(lines, '\n', absl::SkipEmpty()))
      sessions_.all().at(client)->Push(Command::kAdministers, [&](Reply* reply) { reply->Simple(line); });
  }
}

void Publisher::Dismiss(Subscriber subscriber) {
  size_t work_ns = 0;
  if (subscriber.RemoveSome(&work_ns)) return;
  if (leaving_.empty()) post_(0, [this] { DismissSome(); });
  leaving_.push_back(std::move(subscriber));
}

void Publisher::DismissSome() {
  for (size_t work_ns = 0; !leaving_.empty() && leaving_.front().RemoveSome(&work_ns);) leaving_.pop_front();
  if (!leaving_.empty()) post_(0, [this] { DismissSome(); });
}

// A node that may not serve sends no notifications, because the changes that it sees may be outdated.
void Publisher::Deliver(uint64_t client, const Subscriptions::Message& message) {
  Session* const session = sessions_.Find(client);
  if (session == nullptr || session->is_refused()) return;
  session->Push(Command::kReads, [&](Reply* reply) {
    reply->Push(message.topic == Topic::kPattern ? 4 : 3);
    reply->Bulk(absl::StrCat(PrefixOf(message.topic), "message"));
    if (message.topic == Topic::kPattern) reply->Bulk(message.name);
    reply->Bulk(message.channel);
    reply->Bulk(message.payload);
  });
}

// Between two turns, the subscribers' connections send, and other clients are served.
void Publisher::PublishSome() {
  size_t work = 0;
  for (size_t i = 0; i < kEventsInATurn && work < kEventWorkInATurn && !events_.empty(); ++i) {
    work += subscriptions_.Publish(events_.front().key, events_.front().event,
                                   std::bind_front(&Publisher::Deliver, this));
    unpublished_bytes_ -= events_.front().bytes();
    events_.pop_front();
  }
  // Otherwise the patterns of one client could cost all subscribers their connections.
  if (work >= kEventWorkInATurn && unpublished_bytes_ > kUnpublishedBytesMax / 4) {
    const std::optional<uint64_t> client = subscriptions_.CostliestClient();
    if (Session* const session = client ? sessions_.Find(*client) : nullptr)
      session->Fail(
          absl::StrCat("more than ", kUnpublishedBytesMax / 4,
                       " bytes of notifications are waiting, and this connection has the most patterns"));
  }
  if (!events_.empty()) post_(0, [this] { PublishSome(); });
}

void Publisher::CloseSubscribers() {
  for (const auto& [id, session] : sessions_.all()) {
    if (session->client().subscriber.WantsKeyEvents())
      session->Fail(absl::StrCat("keys change so fast that more than ", kUnpublishedBytesMax,
                                 " bytes of notifications are waiting"));
  }
}

}  // namespace lamppost::kv::redis
