#include "services/server/limits/unread_answers.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/gate.h"

namespace lamppost {
namespace {

constexpr int64_t kRetryMs = 500;
// Every connection may have this many unread bytes, because clients send several requests before they read.
constexpr uint64_t kConnectionBytesMin = uint64_t{1} << 20;
// The same while the budget has no room, so that small calls still succeed.
constexpr uint64_t kBytesWithoutRoom = uint64_t{16} << 10;

constexpr size_t kSmallBytes = 1024;

}  // namespace

// The more bytes are unread in total, the fewer a single connection may have. So honest clients on slow links
// share the budget, and none of them is reset.
uint64_t UnreadAnswers::ConnectionBytesMax() const {
  const uint64_t free_bytes = budget_->bytes_max() - std::min(budget_->bytes(), budget_->bytes_max());
  return std::max(kConnectionBytesMin, free_bytes / 8);
}

absl::Status UnreadAnswers::Check(const grpc::ServerContextBase& caller, uint64_t response_bytes) const {
  const uint64_t bytes_max = ConnectionBytesMax();
  if (budget_->bytes() < bytes_max) return absl::OkStatus();
  const auto refuse = [](const std::string& why) {
    return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kAnswersUnread, why, kRetryMs);
  };
  const std::string peer = security::PeerOf(caller);
  absl::MutexLock lock(&mutex_);
  const auto it = accounts_.find(peer);
  const uint64_t bytes = it == accounts_.end() ? 0 : it->second.bytes();
  if ((bytes > 0 && it->second.IsEvicted()) ||
      (!budget_->HasRoom() && bytes + response_bytes > kBytesWithoutRoom))
    return refuse(budget_->DescribeLimit());
  if (bytes < bytes_max) return absl::OkStatus();
  return refuse(absl::StrCat(
      "this connection has ", bytes,
      " bytes of unread responses, more than its share of --memory-bytes-max; read them, then retry"));
}

std::shared_ptr<void> UnreadAnswers::Hold(const std::string& peer, uint64_t bytes) {
  LAMPPOST_CHECK(bytes > 0, "an account without bytes is removed");
  const auto evict = [this, peer] { close_(peer, budget_->DescribeLimit()); };
  const auto release = [this, self = shared_from_this(), peer, bytes](BufferBudget::Account* account) {
    absl::MutexLock lock(&mutex_);
    account->Set(account->bytes() - bytes);
    if (account->bytes() == 0) accounts_.erase(peer);
  };
  absl::MutexLock lock(&mutex_);
  BufferBudget::Account* const account = &accounts_.try_emplace(peer, budget_.get(), evict).first->second;
  account->Set(account->bytes() + bytes);
  // A new connection can have the address of an evicted one, and must not keep that account for ever.
  if (account->IsEvicted()) evict();
  return {account, release};
}

grpc::ByteBuffer UnreadAnswers::Count(const grpc::ServerContextBase& caller, grpc::ByteBuffer response) {
  struct Counted {
    std::shared_ptr<void> hold;
    grpc::Slice bytes;
  };
  grpc::Slice bytes;
  if (response.Length() < kSmallBytes || !response.TrySingleSlice(&bytes).ok()) return response;
  const auto free = [](void* counted) { delete static_cast<Counted*>(counted); };
  const grpc::Slice slice(const_cast<uint8_t*>(bytes.begin()), bytes.size(), free,
                          new Counted{Hold(security::PeerOf(caller), bytes.size()), bytes});
  return grpc::ByteBuffer(&slice, 1);
}

}  // namespace lamppost
