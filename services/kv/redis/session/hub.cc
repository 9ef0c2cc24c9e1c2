#include "services/kv/redis/session/hub.h"

#include <utility>

#include "services/kv/redis/session/dispatch.h"
#include "services/kv/redis/session/info.h"

namespace lamppost::kv::redis {

Hub::Hub(Options port_options, const Poster& post)
    : options(std::move(port_options)),
      pause_watch(options.failover_timeout_ms),
      environment{.commands = NewCommandTable(),
                  .value_bytes_max = options.value_bytes_max,
                  .cursors = ScanCursors(statistics.run_id),
                  .reply_info =
                      [this](const Call& call) {
                        ReplyInfo(*this, call.request, call.context.rights, &call.transaction, &call.reply);
                      }},
      sessions(post, &statistics),
      backpressure(options.budget.get()),
      publisher(post, &sessions, &environment.subscriptions),
      replica_waits(options.driver, &sessions),
      executor(&options, post, &environment, &pause_watch),
      blocked_clients(&executor, &sessions) {}

void Hub::OnGroup(const PeerCounts& peers, GroupChanges changes) {
  statistics.members.store(peers.Members(), std::memory_order_relaxed);
  statistics.answering_peers.store(peers.Answering(), std::memory_order_relaxed);
  replica_waits.OnGroup(peers);
  blocked_clients.OnGroup(changes.grown_keys);
  publisher.OnGroup(std::move(changes.key_events));
}

}  // namespace lamppost::kv::redis
