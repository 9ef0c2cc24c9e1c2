// An ordered map of strings in Space::kIndex, as a B+ tree whose pages are records of the store.
//
// The tree reads each page by its number and rewrites it under the same number. It never scans the store, so
// RocksDB's deletion markers do not slow it down. Entries can be marked as *counted*. An inner page holds the
// number of counted entries below each child, so finding a rank takes one descent (S. Tatham, "Counted
// B-Trees"). Adding or removing a counted entry rewrites a page at each level. Any other change usually
// rewrites only its leaf.
//
// A large entry has a record of its own, so no page grows with the size of a key or value. The root page is
// part of State, which the tree's user stores. docs/internals/on-disk-format.md specifies the bytes.
//
// Pure; not thread-safe, even for reads.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_TREE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_TREE_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/container/node_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

enum class Direction { kForward, kBackward };

struct PageCell;

// All functions can fail with the store's errors, or with DATA_LOSS. After a failed change, discard the tree.
class PageTree {
 public:
  struct State {
    std::string root;          // Empty: the tree has no entry.
    uint64_t last_number = 0;  // The highest record number that has been assigned.

    bool IsValid() const;
  };
  // The pointers must outlive the tree.
  struct Options {
    const StoreReader* store = nullptr;  // May be null if the tree begins empty.
    size_t page_bytes = 0;  // A larger page splits, unless it has few cells. Stored pages may have any size.
    // A budget for caching the pages that reads load; each cached page is subtracted from it. Null: no
    // caching.
    size_t* spare_bytes = nullptr;
  };
  enum class Weight { kUncounted, kCounted };

  // `prefix` is prepended to the store keys of all records. REQUIRES: the state is valid, and page_bytes is
  // 64 to 4,096.
  PageTree(const Options& options, std::string prefix, State state);
  // Returns a copy-on-write view of this tree. This tree must outlive the fork, and must not change in the
  // meantime.
  PageTree Fork() const;

  const State& state() const { return state_; }

  absl::StatusOr<std::optional<std::string>> Find(absl::string_view key) const;
  // Returns the number of counted entries with this key or a greater one.
  absl::StatusOr<uint64_t> CountFrom(absl::string_view key) const;
  // Visits the entries in the range, except for the first `skips`, until `visit` returns false. `visit` may
  // read the tree, but not change it. REQUIRES: the range has an end. If skips > 0, all entries in the range
  // are counted.
  using Visit = absl::FunctionRef<bool(absl::string_view key, absl::string_view value)>;
  absl::Status Walk(const KeyRange& range, Direction direction, uint64_t skips, Visit visit) const;

  // These two return the previous value.
  absl::StatusOr<std::optional<std::string>> Put(absl::string_view key, absl::string_view value,
                                                 Weight weight);
  absl::StatusOr<std::optional<std::string>> Remove(absl::string_view key);

  // Moves the changed records into the batch. Commit the batch together with state() before using the tree
  // again. REQUIRES: the tree is not a fork.
  void WriteTo(WriteBatch* batch);

 private:
  // A page, or a large entry.
  struct Record {
    std::string bytes;  // Empty: removed.
    bool is_changed = false;
  };
  struct Entry;
  struct Edit;
  struct Walker;

  // The results of these three may point into the buffer.
  absl::string_view Read(uint64_t number, std::string* buffer) const;
  absl::string_view ReadChild(absl::string_view page, size_t index, std::string* buffer) const;
  Entry EntryOf(const PageCell& cell, std::string* buffer) const;
  int Compare(const PageCell& cell, absl::string_view key) const;
  size_t Seek(absl::string_view page, absl::string_view key) const;
  bool WalkPage(absl::string_view page, bool is_first, Walker* walker) const;

  Record* EditChild(absl::string_view page, size_t index);
  uint64_t Add(std::string bytes);
  void Free(uint64_t number);
  PageCell CellOf(const Entry& entry);
  absl::StatusOr<std::optional<std::string>> Change(Edit edit);
  bool ChangePage(std::string* page, Edit* edit);
  bool ChangeLeaf(std::string* page, size_t index, Edit* edit);
  Record* MergeChildren(std::string* page, size_t index);
  void SplitChild(std::string* page, size_t index, std::string* child);

  Options options_;
  std::string prefix_;
  State state_;
  uint64_t last_stored_number_;
  const PageTree* base_ = nullptr;  // For a fork: the tree that it was forked from.
  mutable absl::node_hash_map<uint64_t, Record> records_;
  mutable absl::Status status_;  // The first error of the current call.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_TREE_H_
