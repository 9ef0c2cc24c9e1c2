// The bytes of one page of a PageTree: a sequence of cells with a table of their ends. A search decodes only
// the cells that it compares, and a change moves bytes within the page.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv {

// An entry of a leaf, or a child of an inner page. The key of a child separates it from the previous one, so
// the first child has none.
struct PageCell {
  uint64_t count = 0;  // Of the counted entries.
  // Unless it is 0, this record has the key and the value, and `key` is only the beginning of the key.
  uint64_t record = 0;
  absl::string_view key = {};
  absl::string_view value = {};  // Only in a leaf.
  uint64_t child = 0;            // Only in an inner page.
};

// The ends have 16 bits, which leaves room for two merged pages of this size.
inline constexpr size_t kPageBytesMax = 24 << 10;

// The empty string is a leaf without cells. All other functions REQUIRE a valid page.
bool IsValidPage(absl::string_view page);
// Leaves have the level 0. An inner page is valid once it has a cell.
std::string NewPage(size_t level);
size_t LevelOf(absl::string_view page);
size_t CellsIn(absl::string_view page);
// The result points into the page.
PageCell CellAt(absl::string_view page, size_t index);
// Returns the sum of the counts from this cell on.
uint64_t SumOfCounts(absl::string_view page, size_t first = 0);
// Returns the first cell that ends in the second half of the bytes. REQUIRES: the page has a cell.
size_t MiddleOf(absl::string_view page);

// The cell may point into the page.
void InsertCell(size_t index, const PageCell& cell, std::string* page);
void ReplaceCell(size_t index, const PageCell& cell, std::string* page);
void EraseCell(size_t index, std::string* page);
// Appends the cells in [first, end) of another page with the same level.
void AppendCells(absl::string_view from, size_t first, size_t end, std::string* page);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PAGE_H_
