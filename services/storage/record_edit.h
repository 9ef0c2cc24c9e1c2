// Stores a changed value as its difference from the previous one, in a merge operand of RocksDB.
//
// One new element changes a few bytes of a page of an index. Writing the whole page would take ten times as
// much room in the log, the memtable and the tables. An *edit* is the new value, compressed by LZ4 with the
// old value as its dictionary. So the store needs to know nothing about pages.
#ifndef LAMPPOST_SERVICES_STORAGE_RECORD_EDIT_H_
#define LAMPPOST_SERVICES_STORAGE_RECORD_EDIT_H_

#include <memory>
#include <string>

#include "absl/strings/string_view.h"

union LZ4_stream_u;
namespace rocksdb {
class MergeOperator;
}

namespace lamppost::kv {

// Not thread-safe.
class RecordEditor {
 public:
  RecordEditor();
  ~RecordEditor();

  // Returns the edit that turns one value into the other, or an empty view unless it saves much. The result
  // is valid until the next call.
  absl::string_view Edit(absl::string_view before, absl::string_view after);

 private:
  const std::unique_ptr<LZ4_stream_u> stream_;
  std::string edit_;
};

// Returns the Options::merge_operator that applies edits. Every program that opens a store needs it. An edit
// that does not give its value counts as corruption.
std::shared_ptr<rocksdb::MergeOperator> NewEditOperator();

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_RECORD_EDIT_H_
