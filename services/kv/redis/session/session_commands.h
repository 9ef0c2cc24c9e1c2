// The commands that concern a connection or the server rather than keys.
//
// They run on the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_COMMANDS_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_COMMANDS_H_

#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/session/client.h"
#include "services/kv/redis/session/hub.h"
#include "services/kv/redis/session/session.h"

namespace lamppost::kv::redis {

// One request of a session.
struct SessionCall {
  Request& request;
  Reply& reply;
  Client& client;
  Session& session;
  Hub& hub;
  TimeSlice& slice;
  // 0 at the first call. A command that has used up the slice sets it, and is called again with that value in
  // a later slice. It resets the value when it has finished.
  size_t& next_word;
  bool is_in_exec = false;  // It fills a Job::Gap, so it must reply at once.

  // Whether the client has the rights in these Command::Flags. Otherwise replies with an error.
  bool MayRun(absl::string_view name, int flags) const;
  // Shows a request of this client to the monitors.
  void Show(const Request& shown) const;
};

struct SessionCommand {
  Command command;  // Its function, if any, runs within jobs.
  void (*run)(const SessionCall&);
};

absl::Span<const SessionCommand> SessionCommands();

// The whole of CLIENT.
void ManageClients(const SessionCall& call);
// Checks a name that CLIENT LIST will show. Replies with an error if it returns false.
bool CheckClientAttribute(absl::string_view what, absl::string_view value, Reply* reply);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_SESSION_COMMANDS_H_
