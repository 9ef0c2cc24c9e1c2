// The lamppost-kv program: runs a node, and replaces its store when that is damaged.
//
// A peer *vouches* if it is ready and undamaged, and has the writes that the store owes (owed_writes.h). A
// store is *stuck* if all peers that take its writes need unreadable ones. The first row that applies
// decides:
//
// | the store                      | the node                                                            |
// | is open, but has lost files    | keeps it open, because it may be the last copy                      |
// | is open, stuck and owes writes | closes it for good                                                  |
// | is open, and a peer vouches    | hands over its latest writes, and closes it                         |
// | is open                        | serves the readable data, and asks again                            |
// | fails a commit                 | closes it, and the second time for good if a peer lacks its writes  |
// | is closed, and a peer vouches  | sets it aside, and starts with an empty one                         |
// | was just closed, not for good  | opens it again                                                      |
// | stays closed, or does not open | names the command for a rescue, and asks again                      |
//
// A node without a peer exits in place of the fifth and the last row.
#ifndef LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_
#define LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_

namespace lamppost::kv {

// Serves until a signal arrives or the node can no longer store anything. Returns the exit code. Call it
// before any thread starts.
int RunServer(int argc, char** argv);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_SUPERVISOR_H_
