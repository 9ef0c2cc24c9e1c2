#include "services/server/unread_answers.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/gate.h"

namespace lamppost {
namespace {

constexpr int64_t kRetryMs = 500;
// Every connection may have this many unread bytes. Clients send several requests before they read a
// response.
constexpr uint64_t kConnectionBytesMin = uint64_t{1} << 20;

constexpr size_t kSmallBytes = 1024;

}  // namespace

struct UnreadAnswers::Response {
  const std::shared_ptr<UnreadAnswers> owner;
  const grpc::Slice bytes;
  std::list<std::string>::iterator peer;  // In peers_.
};

// The more bytes are unread in total, the fewer a single connection may have. So honest clients on slow links
// share the budget, and none of them is reset.
uint64_t UnreadAnswers::ConnectionBytesMax() const {
  const uint64_t all = bytes_.load(std::memory_order_relaxed);
  return std::max(kConnectionBytesMin, (bytes_max_ - std::min(all, bytes_max_)) / 8);
}

absl::Status UnreadAnswers::Check(const grpc::ServerContextBase& caller) const {
  const uint64_t bytes_max = ConnectionBytesMax();
  if (bytes_.load(std::memory_order_relaxed) < bytes_max) return absl::OkStatus();
  const std::string peer = security::PeerOf(caller);
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it == connections_.end()) return absl::OkStatus();
  if (it->second.bytes < bytes_max && !it->second.is_reset) return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kResourceExhausted, reasons::kAnswersUnread,
      absl::StrCat("the client has ", it->second.bytes,
                   " bytes of unread responses on this connection; read them, then retry"),
      kRetryMs);
}

grpc::ByteBuffer UnreadAnswers::Count(const grpc::ServerContextBase& caller, grpc::ByteBuffer response) {
  grpc::Slice bytes;
  if (response.Length() < kSmallBytes || !response.TrySingleSlice(&bytes).ok()) return response;
  auto* const counted = new Response{shared_from_this(), std::move(bytes), {}};
  std::vector<std::string> resets;
  {
    absl::MutexLock lock(&mutex_);
    counted->peer = peers_.insert(peers_.end(), security::PeerOf(caller));
    Connection& connection = connections_[*counted->peer];
    connection.bytes += counted->bytes.size();
    if (!connection.is_reset) bytes_ += counted->bytes.size();
    for (auto peer = peers_.begin(); peer != peers_.end() && bytes_ > bytes_max_; ++peer) {
      Connection& oldest = connections_[*peer];
      if (std::exchange(oldest.is_reset, true)) continue;
      bytes_ -= oldest.bytes;
      resets.push_back(*peer);
    }
  }
  for (const std::string& peer : resets) reset_(peer);
  const auto free = [](void* freed) {
    const std::unique_ptr<const Response> response(static_cast<const Response*>(freed));
    response->owner->Remove(*response);
  };
  const grpc::Slice slice(const_cast<uint8_t*>(counted->bytes.begin()), counted->bytes.size(), free, counted);
  return grpc::ByteBuffer(&slice, 1);
}

void UnreadAnswers::Remove(const Response& response) {
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(*response.peer);
  it->second.bytes -= response.bytes.size();
  if (!it->second.is_reset) bytes_ -= response.bytes.size();
  if (it->second.bytes == 0) connections_.erase(it);
  peers_.erase(response.peer);
}

}  // namespace lamppost
