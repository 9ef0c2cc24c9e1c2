// Tracks which pairs are using a witness. Every running node reads its pair's record about once a second, so
// a pair is *active* if one of its nodes has done so recently.
//
// `lamppost setup --restore` must not displace an active pair, but has no credentials for the witness yet. So
// the witness also reports each pair through gRPC's health check, which is open to everyone. The name of the
// service is the key of the pair's record, and SERVING means active. A caller must know the random cluster
// id.
//
// Thread-safe. Times are monotonic.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_ACTIVE_PAIRS_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_ACTIVE_PAIRS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"

namespace lamppost::kv {

class ActivePairs {
 public:
  // Ignores a key that is not that of a record. Ignores further pairs while kPairsMax are active.
  void NoteRead(absl::string_view key, uint64_t now_ms);

  // Returns nothing if the key is not that of a record.
  std::optional<bool> IsActive(absl::string_view key, uint64_t now_ms) const;
  // Returns the cluster ids of the active pairs.
  std::vector<std::string> ClusterIds(uint64_t now_ms) const;

 private:
  static constexpr uint64_t kActiveMs = 5'000;
  static constexpr size_t kPairsMax = 4096;

  mutable absl::Mutex mutex_;
  std::map<std::string, uint64_t, std::less<>> active_until_ms_ ABSL_GUARDED_BY(mutex_);  // By cluster id.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_ACTIVE_PAIRS_H_
