// Finds expired values in the expiry index (Space::kExpiries), which is ordered by writer and time. The
// *writer* of a value is the node id in its timestamp.
//
// For each writer, the search remembers the time of the first remaining entry, and seeks directly to it.
// A scan from an earlier time would make RocksDB skip the deletion markers of the removed entries. So finding
// a value costs the same however many have expired before.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_EXPIRY_SEARCH_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_EXPIRY_SEARCH_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "services/kv/core/store/record.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class ExpirySearch {
 public:
  // Whether this node removes the expired values of a writer.
  using IsResponsible = absl::FunctionRef<bool(const std::string& node_id)>;

  // Call it whenever a version with an expiry is stored. At startup, call it with the time 0 for each writer
  // whose versions the store may have.
  void Note(const std::string& node_id, uint64_t expires_unix_ms);

  // Makes the next sweep of each writer begin with its first entry.
  void Restart();

  // Continues the current sweep, or begins one. Returns up to visits_max entries that expire at or before
  // until_unix_ms. Skips corrupt entries. Later sweeps do not return these entries again, so call Note for
  // each entry that the caller leaves in the index.
  std::vector<ExpiryKey> Sweep(const StoreReader& store, uint64_t until_unix_ms, size_t visits_max,
                               IsResponsible is_responsible);
  // Whether Sweep has stopped at visits_max.
  bool IsSweeping() const { return !position_.empty(); }

  // Returns a lower bound of the expiry times of this writer's values.
  uint64_t FirstExpiryUnixMs(const std::string& node_id) const;

 private:
  struct Writer {
    uint64_t first_unix_ms = UINT64_MAX;  // A lower bound of the entries that still need a visit.
    bool is_guess = false;                // first_unix_ms is only a bound, and not the time of a known entry.
  };

  // Decrements `*room` for each entry. Returns false if it reaches 0 before the writer's entries are done.
  bool SweepWriter(const StoreReader& store, const std::string& node_id, uint64_t until_unix_ms, size_t* room,
                   std::vector<ExpiryKey>* due);

  std::map<std::string, Writer> writers_;  // By node id.
  // The writer and the index key at which the current sweep continues. position_ is empty if there is no
  // sweep.
  std::string node_id_;
  std::string position_;
  // The earliest time that Note has reported for node_id_ during this sweep.
  uint64_t remaining_unix_ms_ = UINT64_MAX;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_EXPIRY_SEARCH_H_
