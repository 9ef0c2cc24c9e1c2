// Formats the output of the conflicts and explain commands in the three output formats. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_

#include <cstdint>
#include <string>
#include <vector>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/client.h"
#include "lamppost/kv/v1/conflicts.pb.h"

namespace lamppost::cli {

// {"version", "deleted", the value, "expires_at" if the value expires, "causal_context"}, and
// the base and amendments if the version has them.
Json DetailedVersionJson(const kv::v1::DetailedVersion& version);
// {"key", "loser", "winner", "decided_by", "found_at", "resolution"}, and "field" if it concerns one.
Json ConflictJson(const kv::v1::Conflict& conflict);

// `dropped`: the number of entries that the ledger has dropped.
std::string FormatConflicts(const std::vector<kv::v1::Conflict>& conflicts, uint64_t dropped,
                            OutputFormat format, Colour colour);
// Describes each conflict on several lines, for people only.
std::string DescribeConflicts(const std::vector<kv::v1::Conflict>& conflicts, uint64_t dropped,
                              Colour colour);
// Formats a conflict on one line.
std::string FormatConflict(const kv::v1::Conflict& conflict, OutputFormat format, Colour colour);

// `resolved` is the number of resolved conflicts of all requests, `result` the response to the last request.
std::string FormatResolved(const ConflictArguments& arguments, uint64_t resolved,
                           const client::Result<kv::v1::ResolveConflictResponse>& result,
                           OutputFormat format);

std::string FormatExplanation(const client::Result<kv::v1::ExplainResponse>& result, OutputFormat format,
                              Colour colour);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_
