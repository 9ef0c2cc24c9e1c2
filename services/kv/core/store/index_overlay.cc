#include "services/kv/core/store/index_overlay.h"

#include <iterator>
#include <utility>

namespace lamppost::kv {
namespace {

// Merges a range of changes with a cursor of the base, which may be null. Both go in the order of IsBefore.
template <typename Iterator, typename IsBefore>
class OverlayCursor : public Cursor {
 public:
  OverlayCursor(std::unique_ptr<Cursor> base, Iterator change, Iterator end, size_t* skips)
      : base_(std::move(base)), change_(change), end_(end), skips_(skips) {
    SkipRemoved();
  }

  bool Valid() const override { return (is_at_change_ && status().ok()) || HasBase(); }
  void Next() override {
    Advance();
    SkipRemoved();
  }
  absl::string_view key() const override { return is_at_change_ ? change_->first : base_->key(); }
  absl::string_view value() const override { return is_at_change_ ? *change_->second.value : base_->value(); }
  absl::Status status() const override { return base_ == nullptr ? absl::OkStatus() : base_->status(); }

 private:
  bool HasBase() const { return base_ != nullptr && base_->Valid(); }
  void Advance() {
    if (HasBase() && (!is_at_change_ || base_->key() == change_->first)) base_->Next();
    if (is_at_change_) ++change_;
  }
  void SkipRemoved() {
    for (;; Advance()) {
      is_at_change_ = change_ != end_ && (!HasBase() || !IsBefore()(base_->key(), change_->first));
      if (!is_at_change_ || change_->second.value) return;
      ++*skips_;
    }
  }

  const std::unique_ptr<Cursor> base_;
  Iterator change_;
  const Iterator end_;
  size_t* const skips_;
  bool is_at_change_ = false;
};

template <typename IsBefore, typename Iterator>
std::unique_ptr<Cursor> CursorOver(std::unique_ptr<Cursor> base, Iterator first, Iterator end,
                                   size_t* skips) {
  if (first == end && base != nullptr) return base;
  return std::make_unique<OverlayCursor<Iterator, IsBefore>>(std::move(base), first, end, skips);
}

}  // namespace

absl::StatusOr<std::optional<std::string>> IndexOverlay::Get(Space space, absl::string_view key) const {
  if (const auto it = changes_.find(key); it != changes_.end()) return it->second.value;
  if (base_ == nullptr) return std::nullopt;
  if (last_read_ && last_read_->first == key) return last_read_->second;
  absl::StatusOr<std::optional<std::string>> value = base_->Get(space, key);
  if (value.ok()) last_read_.emplace(key, *value);
  return value;
}

std::unique_ptr<Cursor> IndexOverlay::Scan(Space space, absl::string_view start,
                                           absl::string_view end) const {
  return CursorOver<std::less<absl::string_view>>(
      base_ == nullptr ? nullptr : base_->Scan(space, start, end), changes_.lower_bound(start),
      end.empty() ? changes_.end() : changes_.lower_bound(std::max(start, end)), &skips_);
}

std::unique_ptr<Cursor> IndexOverlay::ScanReverse(Space space, absl::string_view start,
                                                  absl::string_view end) const {
  return CursorOver<std::greater<absl::string_view>>(
      base_ == nullptr ? nullptr : base_->ScanReverse(space, start, end),
      std::make_reverse_iterator(end.empty() ? changes_.end() : changes_.lower_bound(std::max(start, end))),
      std::make_reverse_iterator(changes_.lower_bound(start)), &skips_);
}

void IndexOverlay::Put(std::string key, std::string value, bool is_new) {
  changes_.try_emplace(std::move(key), Change{std::nullopt, is_new}).first->second.value = std::move(value);
}

void IndexOverlay::Remove(std::string key) {
  const auto it = changes_.try_emplace(std::move(key)).first;
  it->second.value.reset();
  if (it->second.is_new) changes_.erase(it);
}

void IndexOverlay::WriteTo(WriteBatch* batch) {
  last_read_.reset();
  while (!changes_.empty()) {
    auto change = changes_.extract(changes_.begin());
    if (change.mapped().value) {
      batch->Put(Space::kIndex, std::move(change.key()), *std::move(change.mapped().value));
    } else {
      batch->Remove(Space::kIndex, std::move(change.key()));
    }
  }
}

}  // namespace lamppost::kv
