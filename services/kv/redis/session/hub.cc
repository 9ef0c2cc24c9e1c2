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
                  .recent_reads = options.driver->recent_reads(),
                  .reply_info =
                      [this](const Call& call) {
                        ReplyInfo(*this, call.request, call.context, &call.transaction, &call.reply);
                      }},
      sessions(post, &statistics),
      backpressure(options.budget.get()),
      reader_line(post),
      publisher(post, &sessions, &environment.subscriptions),
      replica_waits(options.driver, &sessions),
      executor(&options, post, &environment, &pause_watch),
      blocked_clients(&executor, &sessions, &backpressure, /*may_write=*/true),
      blocked_readers(&executor, &sessions, &backpressure, /*may_write=*/false) {}

void Hub::OnKeyChanges(absl::Span<const KeyChange> changes) {
  environment.watched_keys.Mark(changes);
  blocked_clients.OnKeyChanges(changes);
  blocked_readers.OnKeyChanges(changes);
}

void Hub::OnGroup(const PeerCounts& peers, absl::Span<const KeyChange> changes) {
  constexpr size_t kCollectedKeysMax = 2048;
  statistics.members.store(peers.Members(), std::memory_order_relaxed);
  statistics.answering_peers.store(peers.Answering(), std::memory_order_relaxed);
  replica_waits.OnGroup(peers);
  publisher.OnGroup(changes);
  const bool has_ended_watches = environment.watched_keys.Collect(kCollectedKeysMax);
  if (has_ended_watches || blocked_clients.IsPaused() || blocked_readers.IsPaused()) executor.RequestGroup();
}

}  // namespace lamppost::kv::redis
