// The short form of FunctionService.Call and StartCall, for clients with only a socket
// (docs/reference/api.md#the-short-form):
//
//   {"request_id": 7, "method": "add", "params": [5, 7]}
//   {"request_id":7,"result":12,"clock":4}
#ifndef LAMPPOST_SERVICES_RPC_SERVER_SHORT_CALL_H_
#define LAMPPOST_SERVICES_RPC_SERVER_SHORT_CALL_H_

#include <functional>
#include <memory>

#include "services/clock/clock.h"
#include "services/rpc/core/registry.h"
#include "services/server/http/short_form.h"

namespace lamppost::rpc {

// registry: returns the present functions, on any thread. The clock must outlive all calls.
ShortForm ShortFormOfCall(std::function<std::shared_ptr<const Registry>()> registry,
                          const LamportClock* clock);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_SERVER_SHORT_CALL_H_
