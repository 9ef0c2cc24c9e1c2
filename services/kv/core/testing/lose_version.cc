#include "services/kv/core/testing/lose_version.h"

#include "services/common/check.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/table.h"

namespace lamppost::kv::testing {

WriteBatch LoseVersion(const StoreReader& store, const std::string& key) {
  State state = *ReadState(store);
  Table table(&store, &state, /*log_bytes_max=*/UINT64_MAX);
  LAMPPOST_CHECK(table.Load().ok() && table.Find(key).value_or(nullptr) != nullptr, "the key has no version");
  LAMPPOST_CHECK(table.Drop(key).ok(), "the version has just been read");
  WriteBatch batch;
  table.WriteTo(&batch);
  batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state));
  return batch;
}

}  // namespace lamppost::kv::testing
