// Reads all stored data to find damage: periodically and slowly, and at full speed on request.
#ifndef LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_
#define LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <thread>
#include <vector>

#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/driver/driver.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/table_check.h"

namespace lamppost::kv {

// Starts its own thread. Thread-safe.
class Scrubber {
 public:
  using Done = std::function<void(const absl::Status&)>;

  // interval_ms: the pause between two slow passes; 0: there are none. Both pointers must outlive the
  // scrubber.
  Scrubber(uint64_t interval_ms, RocksDbStorage* storage, Driver* driver);
  ~Scrubber() { Stop(); }

  // Calls `done` once, on any thread: with OK if a pass that begins after this call finds all data intact.
  // Otherwise with damage(), a read error, OVERLOADED or SHUTTING_DOWN.
  void Request(Done done);
  // The first damage that a pass has found, after which no pass runs; or OK. DATA_LOSS: DATA_CORRUPT for a
  // table, CONTENT_DAMAGED for versions in intact tables that contradict the replicator's state.
  absl::Status damage() const;
  // Aborts a pass in progress, and fails all requests. Only the owner may call it.
  void Stop();

 private:
  struct PendingSnapshot;

  void Run();
  // Returns false once the scrubber is stopped.
  bool Sleep(uint64_t duration_ms);
  // Checks all data once.
  absl::Status RunPass();
  // Compares the stored versions with the replicator's content hash.
  absl::Status CheckContent();

  const uint64_t interval_ms_;
  RocksDbStorage* const storage_;
  Driver* const driver_;
  mutable absl::Mutex mutex_;
  std::optional<Pace> pace_{std::in_place, 0};  // Of the latest pass. Only thread_ replaces it, with mutex_.
  bool is_slow_ ABSL_GUARDED_BY(mutex_) = false;
  std::vector<Done> requests_ ABSL_GUARDED_BY(mutex_);
  absl::Status damage_ ABSL_GUARDED_BY(mutex_);
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_
