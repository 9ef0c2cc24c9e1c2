// Formats the output of the conflicts and explain commands as a table or raw. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_

#include <string>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/client.h"
#include "lamppost/kv/v1/conflicts.pb.h"

namespace lamppost::cli {

std::string FormatConflicts(const kv::v1::ListConflictsResponse& ledger, OutputFormat format, Colour colour);
// Describes each conflict on several lines, for people only.
std::string DescribeConflicts(const kv::v1::ListConflictsResponse& ledger, Colour colour);
// Formats a conflict on one line, also as JSON.
std::string FormatConflict(const kv::v1::Conflict& conflict, OutputFormat format, Colour colour);

std::string FormatResolved(const kv::v1::ResolveConflictResponse& response, OutputFormat format);

std::string FormatExplanation(const client::Result<kv::v1::ExplainResponse>& result, OutputFormat format,
                              Colour colour);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_KEYS_CONFLICT_COMMANDS_H_
