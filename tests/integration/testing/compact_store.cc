#include "tests/integration/testing/compact_store.h"

#include <memory>

#include "rocksdb/db.h"
#include "rocksdb/options.h"
#include "rocksdb/table.h"
#include "services/storage/record_edit.h"
#include "third_party/compat/rocksdb.h"

namespace lamppost::testing {

absl::Status CompactStore(const std::string& directory) {
  rocksdb::Options options;
  options.merge_operator = kv::NewEditOperator();
  options.compression = rocksdb::kNoCompression;
  options.level_compaction_dynamic_level_bytes = true;  // As in the node.
  rocksdb::BlockBasedTableOptions table;
  table.format_version = 5;  // As in the node.
  options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  std::unique_ptr<rocksdb::DB> db;
  rocksdb::Status status = OpenRocksDb(options, directory, &db);
  rocksdb::CompactRangeOptions all;
  all.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForce;
  if (status.ok()) status = db->CompactRange(all, nullptr, nullptr);
  if (status.ok()) status = db->Close();
  return status.ok() ? absl::OkStatus() : absl::InternalError(status.ToString());
}

}  // namespace lamppost::testing
