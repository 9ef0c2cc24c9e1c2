#include "services/kv/core/store/page_tree.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/store/page.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// The first byte of the record of a large entry. A page begins with its level, which is never this high.
constexpr uint8_t kLargeEntryMark = 0xff;

// Thresholds, as divisors of the page size.
constexpr size_t kLargeEntryDivisor = 3;  // A larger entry gets a record of its own.
constexpr size_t kKeptKeyDivisor = 16;    // The cell of a large entry keeps this much of the key.
constexpr size_t kSparsePageDivisor = 4;  // A smaller page merges with its neighbour.

// A page does not split until it has this many cells, even if they are long, so that the tree stays shallow.
size_t UsualCellsMin(size_t page_bytes) {
  return std::min<size_t>(page_bytes / 64, 12);
}

size_t CellsMinOf(absl::string_view page) {
  return LevelOf(page) == 0 ? 1 : 2;
}

bool MustSplit(absl::string_view page, size_t page_bytes) {
  return page.size() > page_bytes &&
         CellsIn(page) >= std::max(2 * CellsMinOf(page), UsualCellsMin(page_bytes));
}

bool MustMerge(absl::string_view page, size_t page_bytes) {
  return page.size() < page_bytes / kSparsePageDivisor || CellsIn(page) < CellsMinOf(page);
}

std::string TreeRecordKey(const std::string& prefix, uint64_t number) {
  std::string key;
  key.reserve(prefix.size() + sizeof(number));
  PutBigEndian64(number, &key.append(prefix));
  return key;
}

void SetCount(size_t index, uint64_t count, std::string* page) {
  PageCell cell = CellAt(*page, index);
  cell.count = count;
  ReplaceCell(index, cell, page);
}

void SetSeparator(size_t index, const PageCell& separator, std::string* page) {
  PageCell cell = CellAt(*page, index);
  cell.record = separator.record;
  cell.key = separator.key;
  ReplaceCell(index, cell, page);
}

}  // namespace

struct PageTree::Entry {
  absl::string_view key;
  absl::string_view value = {};
};

struct PageTree::Edit {
  absl::string_view key;
  std::optional<absl::string_view> value = {};  // Unset: a removal.
  uint64_t count = 0;
  std::optional<std::string> old_value = {};
  uint64_t old_count = 0;
};

struct PageTree::Walker {
  const KeyRange& range;
  bool is_forward;
  uint64_t skips;
  Visit visit;
};

bool PageTree::State::IsValid() const {
  return IsValidPage(root) && last_number <= INT64_MAX;
}

PageTree::PageTree(const Options& options, std::string prefix, State state)
    : options_(options),
      prefix_(std::move(prefix)),
      state_(std::move(state)),
      last_stored_number_(state_.last_number) {
  LAMPPOST_CHECK(options.page_bytes >= 64 && options.page_bytes <= kPageBytesMax / 6,
                 "a page has room for a few cells, and stays valid with one more");
}

PageTree PageTree::Fork() const {
  PageTree fork({options_.store, options_.page_bytes}, prefix_, state_);
  fork.base_ = this;
  return fork;
}

// Reads.

// The result is empty after an error.
absl::string_view PageTree::Read(uint64_t number, std::string* buffer) const {
  for (const PageTree* tree = this; tree != nullptr; tree = tree->base_) {
    if (const auto it = tree->records_.find(number); it != tree->records_.end()) return it->second.bytes;
  }
  if (!status_.ok() || number > last_stored_number_) return {};
  absl::StatusOr<std::optional<std::string>> stored =
      options_.store->Get(Space::kIndex, TreeRecordKey(prefix_, number));
  status_.Update(stored.status());
  if (!stored.ok() || !*stored) return {};
  return *buffer = **std::move(stored);
}

// Reads a child of `page`, which may itself point into `buffer`. Returns an empty leaf after an error.
absl::string_view PageTree::ReadChild(absl::string_view page, size_t index, std::string* buffer) const {
  const uint64_t number = CellAt(page, index).child;
  const size_t level = LevelOf(page) - 1;
  const absl::string_view child = Read(number, buffer);
  const bool is_from_store = child.data() == buffer->data();
  if (child.empty() || LevelOf(child) != level || (is_from_store && !IsValidPage(child))) {
    status_.Update(DamagedRecord("index"));
    return {};
  }
  if (!is_from_store || options_.spare_bytes == nullptr || *options_.spare_bytes < child.size()) return child;
  *options_.spare_bytes -= child.size();
  return records_[number].bytes = std::move(*buffer);
}

PageTree::Entry PageTree::EntryOf(const PageCell& cell, std::string* buffer) const {
  if (cell.record == 0) return {cell.key, cell.value};
  Decoder decoder(Read(cell.record, buffer));
  const bool is_entry = decoder.Byte() == kLargeEntryMark;
  const Entry entry{decoder.StringView(), decoder.rest()};
  if (!is_entry || !decoder.ok()) status_.Update(DamagedRecord("index"));
  return entry;
}

int PageTree::Compare(const PageCell& cell, absl::string_view key) const {
  if (cell.record == 0) return cell.key.compare(key);
  if (const int order = cell.key.compare(key.substr(0, cell.key.size())); order != 0) return order;
  std::string buffer;
  return EntryOf(cell, &buffer).key.compare(key);
}

// Returns the child that the key belongs to, or in a leaf the first entry that is not below the key.
size_t PageTree::Seek(absl::string_view page, absl::string_view key) const {
  const size_t first = LevelOf(page) == 0 ? 0 : 1;
  size_t low = first;
  for (size_t high = CellsIn(page); low < high;) {
    const size_t middle = (low + high) / 2;
    const int order = Compare(CellAt(page, middle), key);
    if (order == 0) return middle;
    if (order < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low - first;
}

absl::StatusOr<std::optional<std::string>> PageTree::Find(absl::string_view key) const {
  std::string buffer;
  absl::string_view page = state_.root;
  while (LevelOf(page) > 0) page = ReadChild(page, Seek(page, key), &buffer);
  std::optional<std::string> value;
  if (const size_t index = Seek(page, key); index < CellsIn(page) && Compare(CellAt(page, index), key) == 0)
    value.emplace(EntryOf(CellAt(page, index), &buffer).value);
  if (!status_.ok()) return std::exchange(status_, {});
  return value;
}

absl::StatusOr<uint64_t> PageTree::CountFrom(absl::string_view key) const {
  std::string buffer;
  absl::string_view page = state_.root;
  uint64_t count = 0;
  while (LevelOf(page) > 0) {
    const size_t index = Seek(page, key);
    count += SumOfCounts(page, index + 1);
    page = ReadChild(page, index, &buffer);
  }
  count += SumOfCounts(page, Seek(page, key));
  if (!status_.ok()) return std::exchange(status_, {});
  return count;
}

// Returns whether the walk should continue. `is_first` means that the range starts within this page, so its
// first child is only partly in the range, and cannot be skipped by its count.
bool PageTree::WalkPage(absl::string_view page, bool is_first, Walker* walker) const {
  auto& [range, is_forward, skips, visit] = *walker;
  const bool is_leaf = LevelOf(page) == 0;
  size_t first = 0;
  size_t end = CellsIn(page);
  if (is_first && is_forward) first = Seek(page, range.start);
  if (is_first && !is_forward) end = Seek(page, range.end) + (is_leaf ? 0 : 1);
  std::string buffer;
  for (; first < end && status_.ok(); is_first = false) {
    const size_t index = is_forward ? first++ : --end;
    const PageCell cell = CellAt(page, index);
    if (skips > 0 && skips >= cell.count && (is_leaf || !is_first)) {
      skips -= cell.count;
    } else if (!is_leaf) {
      if (!WalkPage(ReadChild(page, index, &buffer), is_first, walker)) return false;
    } else {
      if (is_forward ? Compare(cell, range.end) >= 0 : Compare(cell, range.start) < 0) return false;
      const Entry entry = EntryOf(cell, &buffer);
      if (!status_.ok() || !visit(entry.key, entry.value)) return false;
    }
  }
  return status_.ok();
}

absl::Status PageTree::Walk(const KeyRange& range, Direction direction, uint64_t skips, Visit visit) const {
  LAMPPOST_CHECK(!range.end.empty(), "the range of a walk has an end");
  Walker walker{range, direction == Direction::kForward, skips, visit};
  WalkPage(state_.root, /*is_first=*/true, &walker);
  return std::exchange(status_, {});
}

// Changes.

// Returns null after an error.
PageTree::Record* PageTree::EditChild(absl::string_view page, size_t index) {
  std::string buffer;
  const absl::string_view child = ReadChild(page, index, &buffer);
  if (!status_.ok()) return nullptr;
  const auto [it, is_new] = records_.try_emplace(CellAt(page, index).child);
  if (is_new) it->second.bytes = buffer.empty() ? std::string(child) : std::move(buffer);
  return &it->second;
}

uint64_t PageTree::Add(std::string bytes) {
  records_[++state_.last_number] = {std::move(bytes), /*is_changed=*/true};
  return state_.last_number;
}

void PageTree::Free(uint64_t number) {
  if (number == 0) return;
  records_.erase(number);
  if (number <= last_stored_number_) records_[number].is_changed = true;
}

// The result points into the entry.
PageCell PageTree::CellOf(const Entry& entry) {
  if (entry.key.size() + entry.value.size() <= options_.page_bytes / kLargeEntryDivisor)
    return {.key = entry.key, .value = entry.value};
  std::string head(1, static_cast<char>(kLargeEntryMark));
  PutVarint(entry.key.size(), &head);
  return {.record = Add(absl::StrCat(head, entry.key, entry.value)),
          .key = entry.key.substr(0, options_.page_bytes / kKeptKeyDivisor)};
}

bool PageTree::ChangeLeaf(std::string* page, size_t index, Edit* edit) {
  if (index < CellsIn(*page) && Compare(CellAt(*page, index), edit->key) == 0) {
    const PageCell old = CellAt(*page, index);
    std::string buffer;
    edit->old_value.emplace(EntryOf(old, &buffer).value);
    edit->old_count = old.count;
    if (!status_.ok()) return false;
    Free(old.record);
    if (!edit->value) EraseCell(index, page);
  }
  if (!edit->value) return edit->old_value.has_value();
  PageCell cell = CellOf({edit->key, *edit->value});
  cell.count = edit->count;
  (edit->old_value ? ReplaceCell : InsertCell)(index, cell, page);
  return true;
}

// Applies the edit below this page. Returns whether the page itself has changed. If so, the caller splits or
// merges it as needed.
bool PageTree::ChangePage(std::string* page, Edit* edit) {
  size_t index = Seek(*page, edit->key);
  if (LevelOf(*page) == 0) return ChangeLeaf(page, index, edit);
  Record* child = EditChild(*page, index);
  if (child == nullptr || !ChangePage(&child->bytes, edit)) return false;
  child->is_changed = true;
  const bool counts = edit->count != edit->old_count;
  if (counts) SetCount(index, CellAt(*page, index).count + edit->count - edit->old_count, page);
  const bool merges = MustMerge(child->bytes, options_.page_bytes) && CellsIn(*page) > 1;
  if (merges) {
    if (index > 0) --index;
    child = MergeChildren(page, index);
  }
  const bool splits = child != nullptr && MustSplit(child->bytes, options_.page_bytes);
  if (splits) SplitChild(page, index, &child->bytes);
  return counts || merges || splits;
}

// Appends the child at index + 1 to the child at `index`, and returns the result, or null after an error. If
// the children are inner pages, their separator key moves down into the merged page.
PageTree::Record* PageTree::MergeChildren(std::string* page, size_t index) {
  Record* const left = EditChild(*page, index);
  const Record* const right = EditChild(*page, index + 1);
  const PageCell separator = CellAt(*page, index + 1);
  std::string buffer;
  EntryOf(separator, &buffer);  // Validates the record, so that corruption cannot make Free release a page.
  if (left == right) status_.Update(DamagedRecord("index"));
  if (!status_.ok()) return nullptr;
  const size_t seam = CellsIn(left->bytes);
  AppendCells(right->bytes, 0, CellsIn(right->bytes), &left->bytes);
  left->is_changed = true;
  if (LevelOf(left->bytes) > 0) {
    SetSeparator(seam, separator, &left->bytes);
  } else {
    Free(separator.record);
  }
  Free(separator.child);
  EraseCell(index + 1, page);
  SetCount(index, CellAt(*page, index).count + separator.count, page);
  return left;
}

// Splits a child in two. For an inner page, the middle separator moves up to the parent. For a leaf, the
// parent gets the shortest key that separates the two halves.
void PageTree::SplitChild(std::string* page, size_t index, std::string* child) {
  const std::string whole = std::exchange(*child, NewPage(LevelOf(*child)));
  const size_t middle = std::clamp(MiddleOf(whole), CellsMinOf(whole), CellsIn(whole) - CellsMinOf(whole));
  std::string right = NewPage(LevelOf(whole));
  AppendCells(whole, 0, middle, child);
  AppendCells(whole, middle, CellsIn(whole), &right);
  PageCell separator = CellAt(whole, middle);
  std::string buffers[2];
  if (LevelOf(whole) > 0) {
    SetSeparator(0, {}, &right);
  } else {
    const absl::string_view below = EntryOf(CellAt(whole, middle - 1), &buffers[0]).key;
    const absl::string_view above = EntryOf(separator, &buffers[1]).key;
    const size_t shared = absl::c_mismatch(above, below).first - above.begin();
    separator = CellOf({above.substr(0, shared + 1)});
  }
  separator.count = SumOfCounts(right);
  separator.child = Add(std::move(right));
  SetCount(index, SumOfCounts(*child), page);
  InsertCell(index + 1, separator, page);
}

// The tree grows and shrinks at its root.
absl::StatusOr<std::optional<std::string>> PageTree::Change(Edit edit) {
  std::string& root = state_.root;
  ChangePage(&root, &edit);
  if (MustSplit(root, options_.page_bytes)) {
    const uint64_t child = Add(std::exchange(root, NewPage(LevelOf(root) + 1)));
    InsertCell(0, {.child = child}, &root);
    SplitChild(&root, 0, &records_[child].bytes);
  } else if (Record* const only = LevelOf(root) > 0 && CellsIn(root) == 1 ? EditChild(root, 0) : nullptr) {
    root.swap(only->bytes);
    Free(CellAt(only->bytes, 0).child);
  }
  if (CellsIn(root) == 0) root.clear();
  if (!status_.ok()) return std::exchange(status_, {});
  return std::move(edit.old_value);
}

absl::StatusOr<std::optional<std::string>> PageTree::Put(absl::string_view key, absl::string_view value,
                                                         Weight weight) {
  return Change({key, value, weight == Weight::kCounted ? 1u : 0u});
}

absl::StatusOr<std::optional<std::string>> PageTree::Remove(absl::string_view key) {
  return Change({key});
}

// Writes the records in sorted order, so that simulations are deterministic.
void PageTree::WriteTo(WriteBatch* batch) {
  LAMPPOST_CHECK(base_ == nullptr, "a fork is never stored");
  std::vector<std::pair<uint64_t, std::string*>> changed;
  for (auto& [number, record] : records_) {
    if (record.is_changed) changed.emplace_back(number, &record.bytes);
  }
  absl::c_sort(changed);
  for (const auto& [number, bytes] : changed) {
    if (bytes->empty()) {
      batch->Remove(Space::kIndex, TreeRecordKey(prefix_, number));
    } else {
      batch->Put(Space::kIndex, TreeRecordKey(prefix_, number), std::move(*bytes));
    }
  }
  records_.clear();
  last_stored_number_ = state_.last_number;
}

}  // namespace lamppost::kv
