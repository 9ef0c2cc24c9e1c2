#include "services/server/limits/buffer_budget.h"

#include <algorithm>
#include <tuple>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"

namespace lamppost {

BufferBudget::Account::Account(BufferBudget* budget, std::function<void()> on_evict)
    : budget_(budget), on_evict_(std::move(on_evict)) {
  absl::MutexLock lock(&budget_->mutex_);
  budget_->admitted_.insert(this);
}

BufferBudget::Account::~Account() {
  absl::MutexLock lock(&budget_->mutex_);
  budget_->bytes_ -= bytes_;
  if (is_reader_) budget_->reader_bytes_ -= bytes_;
  if (budget_->admitted_.erase(this) > 0) budget_->admitted_bytes_ -= bytes_;
}

// With these bounds, no age outweighs a hundredfold size.
double BufferBudget::Account::AgeMs(double now_ms) const {
  return std::clamp(now_ms - added_ms_, 20.0, 2000.0);
}

void BufferBudget::Account::Set(uint64_t bytes) {
  if (bytes == bytes_) return;
  const auto now_ms = static_cast<double>(budget_->now_ms_());
  absl::MutexLock lock(&budget_->mutex_);
  if (bytes > bytes_) added_ms_ = now_ms - AgeMs(now_ms) * bytes_ / bytes;
  budget_->bytes_ += bytes - bytes_;
  if (is_reader_) budget_->reader_bytes_ += bytes - bytes_;
  if (!is_evicted_) budget_->admitted_bytes_ += bytes - bytes_;
  bytes_ = bytes;
  budget_->EvictExcess(now_ms);
}

void BufferBudget::Account::SetIsReader(bool is_reader) {
  if (is_reader == is_reader_) return;
  absl::MutexLock lock(&budget_->mutex_);
  is_reader_ = is_reader;
  is_reader ? budget_->reader_bytes_ += bytes_ : budget_->reader_bytes_ -= bytes_;
}

void BufferBudget::Account::Readmit() {
  absl::MutexLock lock(&budget_->mutex_);
  LAMPPOST_CHECK(is_evicted_, "only an evicted account is readmitted");
  is_evicted_ = false;
  budget_->admitted_.insert(this);
  budget_->admitted_bytes_ += bytes_;
  budget_->EvictExcess(static_cast<double>(budget_->now_ms_()));
}

void BufferBudget::EvictExcess(double now_ms) {
  constexpr uint64_t kUnauthenticatedBytesMax = 1024;
  while (admitted_bytes_ > bytes_max_) {
    uint64_t reader_bytes = 0;
    for (const Account* const account : admitted_) reader_bytes += account->is_reader_ ? account->bytes_ : 0;
    const auto rank = [&, average = admitted_bytes_ / admitted_.size()](const Account* account) {
      return std::tuple(account->is_unauthenticated_ && account->bytes_ > kUnauthenticatedBytesMax,
                        account->is_reader_ && reader_bytes > bytes_max_ / 2, account->bytes_ >= average / 2,
                        account->is_behind_.load(), account->bytes_ * account->AgeMs(now_ms));
    };
    Account* const victim =
        *std::max_element(admitted_.begin(), admitted_.end(),
                          [&](const Account* a, const Account* b) { return rank(a) < rank(b); });
    admitted_.erase(victim);
    admitted_bytes_ -= victim->bytes_;
    victim->is_evicted_ = true;
    victim->on_evict_();
  }
}

std::string BufferBudget::DescribeLimit() const {
  return absl::StrCat("the waiting requests and unread replies of all clients exceed ", bytes_max_,
                      " bytes, a quarter of --memory-bytes-max; read replies sooner, or raise that option");
}

}  // namespace lamppost
