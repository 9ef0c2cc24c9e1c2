// The lamppost-kv program: runs a node, and replaces its store when that is damaged.
//
// | the damaged store | a peer vouches | action                                                       |
// | is open           | no             | serves the readable data, and asks again                     |
// | is open           | yes            | hands over its writes, closes the store, and asks again      |
// | is closed         | yes            | sets the store aside, and starts with an empty one           |
// | was just closed   | no             | opens it again                                               |
// | does not open     | no             | waits with closed ports; exits if the node has no peer       |
#ifndef LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_
#define LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_

namespace lamppost::kv {

// Serves until a signal arrives or the node can no longer store anything. Returns the exit code. Call it
// before any thread starts.
int RunServer(int argc, char** argv);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_
