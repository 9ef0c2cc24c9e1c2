// Reads all stored data periodically and slowly, to find damage before clients do.
#ifndef LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_
#define LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_

#include <cstdint>
#include <functional>
#include <thread>

#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/driver/driver.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/table_check.h"

namespace lamppost::kv {

struct ScrubberOptions {
  // The pause between two passes. The first pass starts sooner.
  uint64_t interval_ms = 0;
  uint64_t first_ms_max = 300'000;
  uint64_t bytes_per_second = uint64_t{16} << 20;
  // Reports damage on the scrubber's thread: DATA_CORRUPT for a table, CONTENT_DAMAGED for versions in intact
  // tables that contradict the replica's state. Must not call back.
  std::function<void(const absl::Status&)> on_damage;
};

// Starts its own thread. Thread-safe.
class Scrubber {
 public:
  // Both must outlive the scrubber.
  Scrubber(ScrubberOptions options, const RocksDbStorage* storage, Driver* driver);
  // Aborts a pass in progress.
  ~Scrubber();
  Scrubber(const Scrubber&) = delete;
  Scrubber& operator=(const Scrubber&) = delete;

 private:
  struct PendingSnapshot;

  void Run();
  // Returns false once the scrubber is being destroyed.
  bool Sleep(uint64_t duration_ms);
  // Checks all data once.
  void RunPass();
  // Compares the stored versions with the replica's content hash.
  absl::Status CheckContent();

  const ScrubberOptions options_;
  const RocksDbStorage* const storage_;
  Driver* const driver_;
  Pace pace_;
  absl::Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_SCRUBBER_H_
