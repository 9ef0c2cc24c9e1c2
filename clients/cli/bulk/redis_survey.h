// Finds the features besides its keys that a Redis uses, and that will not work the same at the nodes.
//
// Managed servers reject some of the necessary commands. The report then names the features as not checked.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_REDIS_SURVEY_H_
#define LAMPPOST_CLIENTS_CLI_BULK_REDIS_SURVEY_H_

#include <cstddef>
#include <functional>
#include <set>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "clients/cli/bulk/redis_connection.h"
#include "clients/cli/bulk/redis_copy.h"

namespace lamppost::cli {

// Reports the state and the settings that an import does not copy. `info`: the reply to INFO ALL. Only reads.
// Errors as for RedisConnection::Pipeline.
absl::Status SurveyState(RedisConnection* redis, const RedisInfo& info, CopyReport* report);

// Reports the commands that a node lacks, and other reliance on Redis that its statistics show. Needs no
// running node: it asks the program lamppost-kv, beside this program or else in PATH, for its commands.
void SurveyUse(const RedisInfo& info, CopyReport* report);

// Finds the strings whose changes will be slow, because a node rewrites a whole string to change a part of it
// or its expiry. The statistics of Redis show only whether such commands have run, not on which keys.
class LargeStrings {
 public:
  void Add(const std::string& key, size_t bytes);
  // Names the largest strings, if Redis has counted such a command.
  void Report(const RedisInfo& info, CopyReport* report) const;

 private:
  std::set<std::pair<size_t, std::string>, std::greater<>> largest_;  // Bytes and key.
  size_t unnamed_ = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_REDIS_SURVEY_H_
