#include "services/kv/core/store/page.h"

#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// The level is followed by *words*: first the number of cells, and then the end of each cell.
constexpr size_t kWordBytes = 2;
// No valid tree is higher: each inner page has at least two children, and counts have 64 bits.
constexpr size_t kLevelMax = 64;

size_t OffsetOfWord(size_t index) {
  return 1 + kWordBytes * index;
}

size_t WordAt(absl::string_view page, size_t index) {
  const char* const word = page.data() + OffsetOfWord(index);
  return static_cast<uint16_t>(static_cast<uint8_t>(word[0]) << 8 | static_cast<uint8_t>(word[1]));
}

void SetWord(size_t index, size_t number, std::string* page) {
  char* const word = page->data() + OffsetOfWord(index);
  word[0] = static_cast<char>(number >> 8);
  word[1] = static_cast<char>(number);
}

// Returns the offset of a cell, relative to the first cell.
size_t StartOfCell(absl::string_view page, size_t index) {
  return index == 0 ? 0 : WordAt(page, index);
}

inline absl::string_view BytesOfCells(absl::string_view page, size_t first, size_t end) {
  const size_t start = StartOfCell(page, first);
  return {page.data() + OffsetOfWord(CellsIn(page) + 1) + start, StartOfCell(page, end) - start};
}

// Reads a varint, with a fast path for the common case of one byte. Returns 0 for corrupt bytes.
inline uint64_t TakeCellNumber(absl::string_view* bytes) {
  if (bytes->empty()) return 0;
  if (const auto first = static_cast<uint8_t>(bytes->front()); first < 0x80) {
    bytes->remove_prefix(1);
    return first;
  }
  Decoder decoder(*bytes);
  const uint64_t number = decoder.Varint();
  *bytes = decoder.rest();
  return number;
}

std::string EncodeCell(const PageCell& cell, size_t level) {
  constexpr size_t kUsualNumberBytes = 6;
  std::string bytes;
  bytes.reserve(kUsualNumberBytes + cell.key.size() + cell.value.size());
  PutVarint(cell.count, &bytes);
  PutVarint(cell.record, &bytes);
  PutString(cell.key, &bytes);
  if (level > 0) PutVarint(cell.child, &bytes);
  bytes.append(cell.value.data(), cell.value.size());
  return bytes;
}

void SetCellBytes(size_t index, absl::string_view bytes, std::string* page) {
  const absl::string_view old = BytesOfCells(*page, index, index + 1);
  page->replace(old.data() - page->data(), old.size(), bytes.data(), bytes.size());
  if (old.size() == bytes.size()) return;
  for (size_t word = CellsIn(*page); word > index; --word)
    SetWord(word, WordAt(*page, word) + bytes.size() - old.size(), page);
}

}  // namespace

bool IsValidPage(absl::string_view page) {
  if (page.empty()) return true;
  if (page.size() < OffsetOfWord(1) || page.size() > kPageBytesMax || LevelOf(page) > kLevelMax) return false;
  const size_t cells = CellsIn(page);
  if (page.size() < OffsetOfWord(cells + 1) || (cells == 0 && LevelOf(page) > 0)) return false;
  size_t end = 0;
  for (size_t word = 1; word <= cells; ++word) {
    if (WordAt(page, word) < end) return false;
    end = WordAt(page, word);
  }
  return OffsetOfWord(cells + 1) + end == page.size();
}

std::string NewPage(size_t level) {
  return {static_cast<char>(level), 0, 0};
}

size_t LevelOf(absl::string_view page) {
  return page.empty() ? 0 : static_cast<uint8_t>(page[0]);
}

size_t CellsIn(absl::string_view page) {
  return page.empty() ? 0 : WordAt(page, 0);
}

PageCell CellAt(absl::string_view page, size_t index) {
  absl::string_view bytes = BytesOfCells(page, index, index + 1);
  PageCell cell{TakeCellNumber(&bytes), TakeCellNumber(&bytes)};
  const size_t key_bytes = TakeCellNumber(&bytes);
  cell.key = bytes.substr(0, key_bytes);
  bytes.remove_prefix(cell.key.size());
  if (LevelOf(page) > 0) cell.child = TakeCellNumber(&bytes);
  cell.value = bytes;
  return cell;
}

uint64_t SumOfCounts(absl::string_view page, size_t first) {
  uint64_t sum = 0;
  for (size_t i = first; i < CellsIn(page); ++i) {
    absl::string_view bytes = BytesOfCells(page, i, i + 1);
    sum += TakeCellNumber(&bytes);
  }
  return sum;
}

size_t MiddleOf(absl::string_view page) {
  size_t index = 0;
  while (2 * StartOfCell(page, index + 1) < StartOfCell(page, CellsIn(page))) ++index;
  return index;
}

void InsertCell(size_t index, const PageCell& cell, std::string* page) {
  const std::string bytes = EncodeCell(cell, LevelOf(*page));
  if (page->empty()) *page = NewPage(0);
  page->insert(OffsetOfWord(index + 1), kWordBytes, '\0');
  SetWord(index + 1, StartOfCell(*page, index), page);
  SetWord(0, CellsIn(*page) + 1, page);
  SetCellBytes(index, bytes, page);
}

void ReplaceCell(size_t index, const PageCell& cell, std::string* page) {
  SetCellBytes(index, EncodeCell(cell, LevelOf(*page)), page);
}

void EraseCell(size_t index, std::string* page) {
  SetCellBytes(index, "", page);
  page->erase(OffsetOfWord(index + 1), kWordBytes);
  SetWord(0, CellsIn(*page) - 1, page);
}

void AppendCells(absl::string_view from, size_t first, size_t end, std::string* page) {
  const absl::string_view bytes = BytesOfCells(from, first, end);
  size_t cells = CellsIn(*page);
  const size_t start = StartOfCell(*page, cells);
  page->reserve(page->size() + kWordBytes * (end - first) + bytes.size());
  page->insert(OffsetOfWord(cells + 1), kWordBytes * (end - first), '\0');
  for (size_t i = first; i < end; ++i)
    SetWord(++cells, start + StartOfCell(from, i + 1) - StartOfCell(from, first), page);
  SetWord(0, cells, page);
  page->append(bytes.data(), bytes.size());
}

}  // namespace lamppost::kv
