#include "services/kv/redis/session/session_list.h"

#include "services/kv/redis/session/session.h"

namespace lamppost::kv::redis {

uint64_t SessionList::Add(Session* session) {
  const uint64_t id = ++statistics_->sessions_begun;
  sessions_[id] = session;
  statistics_->connections = sessions_.size();
  return id;
}

void SessionList::Remove(uint64_t id) {
  sessions_.erase(id);
  statistics_->connections = sessions_.size();
}

Session* SessionList::Find(uint64_t id) const {
  const auto it = sessions_.find(id);
  return it == sessions_.end() ? nullptr : it->second;
}

void SessionList::Wake(uint64_t id) {
  post_(0, [this, id] {
    if (Session* const session = Find(id)) session->Wake();
  });
}

}  // namespace lamppost::kv::redis
