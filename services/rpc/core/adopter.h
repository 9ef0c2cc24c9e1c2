// Finds the detached calls of dead servers, and hands them to the engine. With a local store, it does so
// once, at startup. With a shared store, it repeats a round every scan_interval_ms.
//
// A round scans the index of detached calls, checks their owners, and claims the calls of dead owners, one at
// a time and by compare-and-swap. Only after the last claim does the engine get the calls, in the order of
// their places. An interrupted run is queued again if it may be repeated, and otherwise gets its outcome.
//
// Three rules make one server adopt all calls that a dead server had for a function:
// 1. The calls are claimed from the last to the first, so competing servers begin with the same record.
// 2. A server that loses a compare-and-swap ends its round.
// 3. A claimed record names the dead server. While the live server that has claimed it is not this one, this
//    server leaves the rest of that queue alone. The claimed calls cannot start before the rest is claimed,
//    so they stay in the index for that long.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ADOPTER_H_
#define LAMPPOST_SERVICES_RPC_CORE_ADOPTER_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "services/rpc/core/engine_counts.h"
#include "services/rpc/core/engine_options.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/store_link.h"

namespace lamppost::rpc {

class Adopter {
 public:
  // A queued detached call.
  struct Call {
    CallInput input;
    Record record;
    uint64_t revision = 0;
  };

  class Listener {
   public:
    virtual ~Listener() = default;
    // True if a request in progress takes care of this server's record with this id.
    virtual bool IsResponsibleFor(const RequestId& id) const = 0;
    virtual bool HasFunction(const std::string& name) const = 0;
    // True if the server would accept a new call.
    virtual bool HasCapacity() const = 0;
    virtual void Adopt(Call call, const Times& now) = 0;
    // Reports the revisions of all unfinished detached calls in a shared store.
    virtual void Scanned(const std::map<RequestId, uint64_t>& revisions) = 0;
  };

  // `owner` is this server's RequestStore::owner. The pointers must outlive the adopter.
  Adopter(const EngineOptions* options, std::string owner, StoreLink* store, EngineCounts* counts,
          Listener* listener);

  void Tick(const Times& now);
  uint64_t NextTickMs() const;
  // Adopts no further calls, for a shutdown. The scans continue, so that runs can still be cancelled.
  void Stop() { is_stopped_ = true; }
  // As Engine::IsRestored.
  bool is_restored() const { return is_restored_; }

 private:
  struct Listed {
    RequestId id;
    Record head;
    uint64_t revision = 0;
  };
  struct Round {
    std::vector<Listed> listed;  // After Choose: the calls left to claim, ordered by place.
    std::set<std::string> unchecked_owners;
    std::set<std::string> dead_owners;
    std::vector<Call> claimed;  // From the last to the first.
  };

  void Submit(StoreOperation operation, StoreLink::OnAnswer next);
  void Scan(std::optional<RequestId> after);
  void CheckNextOwner(const Times& now);
  void Choose(const Times& now);
  void ReadNext(const Times& now);
  void Claim(const StoredRecord& stored, const Times& now);
  void EndRound(const Times& now);

  const EngineOptions& options_;
  const std::string owner_;
  StoreLink* const store_;
  EngineCounts* const counts_;
  Listener* const listener_;

  std::optional<Round> round_;
  uint64_t next_round_ms_ = 0;
  // For each function that this server lacks: since when it has seen orphaned calls of that function.
  std::map<std::string, uint64_t> missing_since_ms_;
  bool is_restored_;
  bool is_stopped_ = false;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ADOPTER_H_
