// Decides what becomes of a request: it is rejected, queued for EXEC, answered by a SessionCommand, or run as
// a job.
//
// Belongs to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_DISPATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_DISPATCH_H_

#include "services/kv/redis/commands/command_table.h"
#include "services/kv/redis/session/batch.h"
#include "services/kv/redis/session/multi.h"
#include "services/kv/redis/session/session_commands.h"

namespace lamppost::kv::redis {

// Returns all commands of a port. The other functions take only commands of such a table.
CommandTable NewCommandTable();

// Whether the session's batch has to finish before the command is dispatched.
bool MustAwaitBatch(const Command& command, const Multi& multi, const Batch& batch);

// command: null if the request names no supported one. May move from the request, unless it sets
// SessionCall::next_word.
void Dispatch(const Command* command, const SessionCall& call);
// For a command that has set SessionCall::next_word, and for a Job::Gap.
void RunSessionCommand(const Command& command, const SessionCall& call);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_DISPATCH_H_
