// The client's half of at-most-once: decides which request store the attempts of one call may use.
//
// A store only recognises the request ids that it has recorded itself, and the same address can lead to
// different stores: behind a load balancer, or after its server was replaced. So every attempt names a store,
// and a server with any other store rejects it (see Engine::Call). Once an attempt may have started the
// function, the call is bound to that attempt's store for good.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_STORE_BINDING_H_
#define LAMPPOST_SERVICES_RPC_CORE_STORE_BINDING_H_

#include <string>

namespace lamppost::rpc {

class StoreBinding {
 public:
  // Returns the RequestStore::id that the next attempt must name. `offered` is the id that the attempt's
  // server has reported.
  std::string StoreForAttempt(const std::string& offered) const;
  // Records that the call may have run in this store. Only the first store that is not empty counts.
  void Bind(const std::string& store_id);

  bool is_bound() const { return !store_id_.empty(); }
  // Empty unless the call is bound.
  const std::string& store_id() const { return store_id_; }

 private:
  std::string store_id_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_STORE_BINDING_H_
