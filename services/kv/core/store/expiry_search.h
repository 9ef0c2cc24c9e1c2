// Finds expired values in the index of expiries, which is ordered by writer and time.
//
// The search remembers for each writer where the index begins. It does not read below that point, where the
// store still has to skip the removed entries. So a value costs the same however many have expired before.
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

  // Call it for each version with an expiry that is stored, and with the time 0 for each writer whose
  // versions the store may already have.
  void Note(const std::string& node_id, uint64_t expires_unix_ms);

  // Makes the next sweep of each writer begin with its first entry.
  void Restart();

  // Continues the present sweep, or begins one. Returns up to visits_max entries that expire at or before
  // until_unix_ms. Skips damaged entries. Later sweeps omit the entries, so call Note for each that stays.
  std::vector<ExpiryKey> Sweep(const StoreReader& store, uint64_t until_unix_ms, size_t visits_max,
                               IsResponsible is_responsible);
  // Whether Sweep has stopped at visits_max.
  bool IsSweeping() const { return !position_.empty(); }

  // No value of this writer expires earlier.
  uint64_t FirstExpiryUnixMs(const std::string& node_id) const;

 private:
  struct Writer {
    uint64_t first_unix_ms = UINT64_MAX;  // No entry that needs a visit is earlier.
    bool is_guess = false;                // No entry is known to have that time.
  };

  // Returns false if it has used up `*room` before the end.
  bool SweepWriter(const StoreReader& store, const std::string& node_id, uint64_t until_unix_ms, size_t* room,
                   std::vector<ExpiryKey>* due);

  std::map<std::string, Writer> writers_;  // By node id.
  // Where the present sweep continues; an empty position: there is no sweep.
  std::string node_id_;
  std::string position_;
  uint64_t remaining_unix_ms_ = UINT64_MAX;  // The first entry of that writer that the sweep leaves behind.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_EXPIRY_SEARCH_H_
