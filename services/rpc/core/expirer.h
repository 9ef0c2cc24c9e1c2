// Executes the sweeper's scans and decisions (sweeper.h), and cleans up the records without an outcome that
// the scans find. Failed operations are not repeated, because the next scan finds the same records again.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_EXPIRER_H_
#define LAMPPOST_SERVICES_RPC_CORE_EXPIRER_H_

#include <cstdint>
#include <string>
#include <utility>

#include "services/rpc/core/messages.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/requests.h"
#include "services/rpc/core/store_link.h"
#include "services/rpc/core/sweeper.h"

namespace lamppost::rpc {

class Expirer {
 public:
  // `owner` is this server's RequestStore::owner. The pointers must outlive the expirer.
  Expirer(SweeperOptions options, std::string owner, StoreLink* store, const Requests* requests)
      : sweeper_(options), owner_(std::move(owner)), store_(store), requests_(*requests) {}

  void Tick(const Times& now);
  uint64_t NextTickMs() const;

  void CountCreated() { sweeper_.CountCreated(); }
  const Sweeper& sweeper() const { return sweeper_; }

 private:
  void PageAnswered(const StoreAnswer& answer, const Times& now);
  void EndIfStray(const StoredRecord& stored, const Times& now);
  void ExpireIfOwnerIsDead(const StoredRecord& stored);

  Sweeper sweeper_;
  const std::string owner_;
  StoreLink* const store_;
  const Requests& requests_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_EXPIRER_H_
