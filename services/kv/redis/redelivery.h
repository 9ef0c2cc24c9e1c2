// Returns a task of Celery to its queue if it was lost on the way to a worker.
//
// Celery takes a task with BRPOP, and only then notes it in its hash `unacked`. If the connection breaks in
// between, as it does in a fail-over, the task is nowhere. Most other queues move a job in one command.
//
// So the pop also stores a *receipt* in the map kReceiptsKey, under the task's delivery tag. The receipt goes
// when the tag is added to that hash, or when the same connection waits for the next task. If it is still
// there after kGraceMs, and its connection has ended, the primary pushes the task back.
#ifndef LAMPPOST_SERVICES_KV_REDIS_REDELIVERY_H_
#define LAMPPOST_SERVICES_KV_REDIS_REDELIVERY_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/redis/batch.h"
#include "services/kv/redis/command.h"

namespace lamppost::kv::redis {

// For BRPOP, with the stored key and the element. Does nothing unless the element is a task.
void KeepReceipt(const Call& call, const std::string& key, absl::string_view element);
// Whether Celery notes a task with this value of a hash. The name of that hash is a setting.
bool NotesTask(absl::string_view value);
// These do nothing if there is no such receipt. The second one is for FLUSHDB.
void DropReceipt(const Call& call, const std::string& tag);
void DropReceiptsOfDatabase(const Call& call);

// Belongs to the server's thread.
class Redelivery {
 public:
  static constexpr uint64_t kGraceMs = 10'000;
  static constexpr uint64_t kPollMs = 2000;

  // The hub must outlive this object, and this object must outlive the driver's thread.
  explicit Redelivery(Hub* hub) : hub_(hub) {}

  // Call it every kPollMs while the node runs commands in this generation of the route.
  void Poll(uint64_t generation);

 private:
  Hub* const hub_;
  std::optional<Batch> batch_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_REDELIVERY_H_
