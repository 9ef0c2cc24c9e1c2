// Keeps the ids of jobs unique while two nodes run commands.
//
// BullMQ and its relatives name each job after `INCR <queue>:id` in a script. Two sides of a cut would give
// the same name to different jobs, and the merge would keep only one of them. So while a member is not in
// sync, a node moves such a counter far ahead: before its first increment, and whenever increments of another
// node have arrived. Increments add up, so the merged counter is above all ids.
//
// Belongs to the driver's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_JOB_IDS_H_
#define LAMPPOST_SERVICES_KV_REDIS_JOB_IDS_H_

#include <cstdint>
#include <map>
#include <string>

#include "services/kv/redis/command.h"

namespace lamppost::kv::redis {

class JobIds {
 public:
  // Call it before a script increments the stored key by 1.
  void PrepareIncrement(const Call& call, const std::string& key);

 private:
  // The latest id that this node has given out in this generation of the route.
  uint64_t generation_ = 0;
  std::map<std::string, int64_t> latest_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_JOB_IDS_H_
