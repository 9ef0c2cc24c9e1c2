// The built-in functions of every server.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_BUILTINS_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_BUILTINS_H_

#include <string>
#include <vector>

#include "services/rpc/functions/builtin_definition.h"

namespace lamppost::rpc {

// echo, add, sum, reverse, uppercase, hash, sleep, uptime and host. All are idempotent.
std::vector<BuiltIn> PlainBuiltIns();

// "counter", which is not idempotent: it appends the request id to directory/NAME and returns the number of
// lines, {"count": 3}. A repeated run would show up in `sort NAME | uniq -d`. Several processes may share the
// directory, which is created on demand. Without a directory, every call fails (COUNTER_UNAVAILABLE).
BuiltIn CounterBuiltIn(std::string directory);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_BUILTINS_H_
