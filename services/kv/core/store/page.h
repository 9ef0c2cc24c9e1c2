// The encoding of one page of a PageTree: a table of the cells' end offsets, followed by the cells. A search
// decodes only the cells that it compares, and a change moves bytes within the page.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv {

// A cell is an entry of a leaf, or a pointer to a child in an inner page. The key of a child separates it
// from the previous child, so the first child has no key.
struct PageCell {
  uint64_t count = 0;  // The number of counted entries (PageTree::Weight) in or below this cell.
  // For a large entry: the number of the separate record that holds its key and value. `key` is then only a
  // prefix of the key. Otherwise 0.
  uint64_t record = 0;
  absl::string_view key = {};
  absl::string_view value = {};  // Only in a leaf.
  uint64_t child = 0;            // Only in an inner page.
};

// Offsets have 16 bits, which is enough for the merge of two pages of this size.
inline constexpr size_t kPageBytesMax = 24 << 10;

// Whether the bytes are a well-formed page. The empty string is a leaf without cells. All other functions
// REQUIRE a valid page.
bool IsValidPage(absl::string_view page);
// Returns a page without cells. Leaves have the level 0. An inner page is valid only once it has a cell.
std::string NewPage(size_t level);
size_t LevelOf(absl::string_view page);
size_t CellsIn(absl::string_view page);
// The result points into the page.
PageCell CellAt(absl::string_view page, size_t index);
// Returns the sum of the counts from this cell on.
uint64_t SumOfCounts(absl::string_view page, size_t first = 0);
// Returns the first cell that ends in the second half of the bytes. REQUIRES: the page has a cell.
size_t MiddleOf(absl::string_view page);

// `cell` may point into `page` itself.
void InsertCell(size_t index, const PageCell& cell, std::string* page);
void ReplaceCell(size_t index, const PageCell& cell, std::string* page);
void EraseCell(size_t index, std::string* page);
// Appends the cells in [first, end) of another page with the same level.
void AppendCells(absl::string_view from, size_t first, size_t end, std::string* page);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_
