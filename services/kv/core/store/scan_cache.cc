#include "services/kv/core/store/scan_cache.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <map>

#include "absl/algorithm/container.h"

namespace lamppost::kv {
namespace {

constexpr size_t kWindowsMax = 32;
constexpr size_t kWindowBytesMax = size_t{64} << 10;
constexpr size_t kWindowEntryBytes = 128;  // Besides its key and value.
constexpr size_t kReadAheadEntries = 128;

}  // namespace

struct ScanCache::Window {
  using Entries = std::map<std::string, std::string, std::less<>>;

  void Put(absl::string_view key, absl::string_view value) {
    Remove(key);
    entries.emplace(key, value);
    bytes += kWindowEntryBytes + key.size() + value.size();
  }
  void Remove(absl::string_view key) {
    const auto it = entries.find(key);
    if (it == entries.end()) return;
    bytes -= kWindowEntryBytes + key.size() + it->second.size();
    entries.erase(it);
  }

  std::string start;  // `entries` has all entries of the store in [start, end).
  std::string end;
  Entries entries = {};
  size_t bytes = 0;
};

// Passes the window, extends it once, and then continues in the store.
class ScanCache::WindowCursor : public Cursor {
 public:
  WindowCursor(const ScanCache& cache, absl::string_view start, absl::string_view end, bool is_forward)
      : store_(cache.store_),
        window_(cache.WindowAt(is_forward ? start : end)),
        start_(start),
        end_(end),
        is_forward_(is_forward) {
    SeekFrom(is_forward ? start_ : end_);
    LeaveWindowIfPassed();
  }

  bool Valid() const override { return IsInWindow() || (rest_ != nullptr && rest_->Valid()); }
  void Next() override {
    if (!IsInWindow()) return rest_->Next();
    MoveTo(is_forward_ ? std::next(entry_) : Before(entry_));
    LeaveWindowIfPassed();
  }
  absl::string_view key() const override { return IsInWindow() ? entry_->first : rest_->key(); }
  absl::string_view value() const override { return IsInWindow() ? entry_->second : rest_->value(); }
  absl::Status status() const override {
    return IsInWindow() || rest_ == nullptr ? absl::OkStatus() : rest_->status();
  }

 private:
  using Iterator = Window::Entries::const_iterator;

  Iterator None() const { return window_->entries.end(); }
  bool IsInWindow() const { return entry_ != None(); }
  Iterator Before(Iterator entry) const {
    return entry == window_->entries.begin() ? None() : std::prev(entry);
  }
  void SeekFrom(absl::string_view bound) {
    const Iterator entry = window_->entries.lower_bound(bound);
    MoveTo(is_forward_ ? entry : Before(entry));
  }
  void MoveTo(Iterator entry) {
    const bool is_beyond = entry == None() || (is_forward_ ? entry->first >= end_ : entry->first < start_);
    entry_ = is_beyond ? None() : entry;
  }

  // A place that is scanned for the first time may never be scanned again, so its window gets one entry.
  void LeaveWindowIfPassed() {
    if (IsInWindow() || rest_ != nullptr) return;
    Window& window = *window_;
    std::string& edge = is_forward_ ? window.end : window.start;
    if (is_forward_ ? edge >= end_ : edge <= start_) return;
    const std::string passed = edge;
    rest_ = is_forward_ ? store_->Scan(Space::kIndex, edge, end_)
                        : store_->ScanReverse(Space::kIndex, start_, edge);
    for (size_t left = window.start == window.end ? 1 : kReadAheadEntries;
         rest_->Valid() && left > 0 && window.bytes < kWindowBytesMax / 2; rest_->Next(), --left) {
      window.Put(rest_->key(), rest_->value());
      edge = std::string(rest_->key());
      if (is_forward_) edge.push_back('\0');
    }
    if (!rest_->Valid() && rest_->status().ok()) edge = is_forward_ ? end_ : start_;
    (is_forward_ ? end_ : start_) = edge;
    SeekFrom(passed);
  }

  const StoreReader* const store_;
  const std::shared_ptr<Window> window_;
  // The range that comes from the window. Other cursors may extend that by entries that rest_ has, too.
  std::string start_;
  std::string end_;
  const bool is_forward_;
  Iterator entry_;
  std::unique_ptr<Cursor> rest_;  // Behind the window. Null until it is needed.
};

std::shared_ptr<ScanCache::Window> ScanCache::WindowAt(absl::string_view key) const {
  auto it = absl::c_find_if(
      windows_, [&](const std::shared_ptr<Window>& each) { return each->start <= key && key <= each->end; });
  if (it == windows_.end()) {
    if (windows_.size() == kWindowsMax) windows_.pop_back();
    it =
        windows_.insert(windows_.end(), std::make_shared<Window>(Window{std::string(key), std::string(key)}));
  }
  std::rotate(windows_.begin(), it, std::next(it));
  return windows_.front();
}

std::unique_ptr<Cursor> ScanCache::Scan(Space space, absl::string_view start, absl::string_view end) const {
  if (end.empty()) return store_->Scan(space, start, end);
  return std::make_unique<WindowCursor>(*this, start, end, /*is_forward=*/true);
}

std::unique_ptr<Cursor> ScanCache::ScanReverse(Space space, absl::string_view start,
                                               absl::string_view end) const {
  if (end.empty()) return store_->ScanReverse(space, start, end);
  return std::make_unique<WindowCursor>(*this, start, end, /*is_forward=*/false);
}

void ScanCache::Apply(absl::Span<const WriteBatch::Operation> changes) {
  for (const std::shared_ptr<Window>& window : windows_) {
    const auto is_before = [&](const WriteBatch::Operation& change) { return change.key < window->start; };
    for (auto change = absl::c_partition_point(changes, is_before);
         change != changes.end() && change->key < window->end && window->bytes <= kWindowBytesMax; ++change) {
      change->value ? window->Put(change->key, *change->value) : window->Remove(change->key);
    }
  }
  std::erase_if(windows_, [](const std::shared_ptr<Window>& each) { return each->bytes > kWindowBytesMax; });
}

}  // namespace lamppost::kv
