// Answers questions about a request id (GetCall). A lookup reads the record. If the record has no outcome,
// the lookup checks its owner. If the owner is dead and the run may not be repeated, it stores "unknown".
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_LOOKUPS_H_
#define LAMPPOST_SERVICES_RPC_CORE_LOOKUPS_H_

#include <cstdint>
#include <map>

#include "absl/status/statusor.h"
#include "services/rpc/core/engine_counts.h"
#include "services/rpc/core/engine_options.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/requests.h"
#include "services/rpc/core/runs.h"
#include "services/rpc/core/store_link.h"
#include "services/rpc/core/sweeper.h"

namespace lamppost::rpc {

class Lookups {
 public:
  // The other parts of the engine, which must outlive the lookups.
  struct Parts {
    const EngineOptions* options;
    StoreLink* store;
    const Requests* requests;
    const Runs* runs;
    const Sweeper* sweeper;
    EngineCounts* counts;
    EngineOutput* output;
  };

  explicit Lookups(Parts parts) : parts_(parts) {}

  // As Engine::Look.
  void Look(CallerId caller, const RequestId& id);
  // Ends the caller's lookup without a reply. Returns false if the caller has none.
  bool Leave(CallerId caller) { return lookups_.erase(caller) > 0; }

 private:
  void Read(CallerId caller);
  bool Accept(CallerId caller, const StoreAnswer& answer);
  void Examine(CallerId caller, const StoreAnswer& answer, const Times& now);
  void ExplainMissingRecord(CallerId caller, const StoreAnswer& answer, const Times& now);
  void OwnerChecked(CallerId caller, Record record, uint64_t revision, bool is_alive);
  void Reply(CallerId caller, absl::StatusOr<CallInfo> reply);

  const Parts parts_;
  std::map<CallerId, RequestId> lookups_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_LOOKUPS_H_
