// Adds up the sizes of keys for the du command, and formats them. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_PREFIX_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_BULK_PREFIX_COMMANDS_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <set>
#include <string>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/text_output.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

// Finds the largest groups and single keys of a scan with delimiters. Keeps at most `rows_max` of them in
// memory, and only the sum of the others.
class DiskUsage {
 public:
  explicit DiskUsage(size_t rows_max) : rows_max_(rows_max) {}

  // REQUIRES: the pages come in the order of the scan. The page without a next_page_token is the last one.
  void Add(const kv::v1::ScanResponse& page);
  // Lists the largest rows first. REQUIRES: the last page has been added.
  std::string Format(OutputFormat format, Colour colour) const;

 private:
  enum class Kind { kKey, kGroup };
  struct Row {
    Kind kind = Kind::kGroup;
    std::string name;  // The key, or the prefix of the group.
    uint64_t keys = 0;
    uint64_t bytes = 0;

    // Orders by descending size, then by name.
    bool operator<(const Row& other) const {
      return bytes != other.bytes ? bytes > other.bytes : name < other.name;
    }
  };

  void Rank(Row row);
  void CloseGroup();
  std::string Table(Colour colour) const;

  const size_t rows_max_;
  std::set<Row> largest_;
  std::optional<Row> open_group_;  // The latest group, which the next page can continue.
  Row others_;                     // The sum of the rows that largest_ has no room for.
  Row total_;                      // The sum of all rows.
  uint64_t absent_bytes_ = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_PREFIX_COMMANDS_H_
