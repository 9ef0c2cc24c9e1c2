// The open sessions of a port by their ids.
//
// Belongs to the server's thread, except for Wake.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_LIST_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_LIST_H_

#include <cstdint>
#include <map>
#include <utility>

#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/statistics.h"

namespace lamppost::kv::redis {

class Session;

class SessionList {
 public:
  // The statistics must outlive the list.
  SessionList(Poster post, Statistics* statistics) : post_(std::move(post)), statistics_(statistics) {}

  // Returns the session's id. Remove the session before it is destroyed.
  uint64_t Add(Session* session);
  void Remove(uint64_t id);
  const std::map<uint64_t, Session*>& all() const { return sessions_; }
  // Returns null if the session has ended.
  Session* Find(uint64_t id) const;
  // Lets the session advance soon, if it still exists then.
  void Wake(uint64_t id);

 private:
  const Poster post_;
  Statistics* const statistics_;
  std::map<uint64_t, Session*> sessions_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_LIST_H_
