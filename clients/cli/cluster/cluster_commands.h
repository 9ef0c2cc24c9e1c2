// Formats the output of the status and member commands as a table or raw. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_CLUSTER_CLUSTER_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_CLUSTER_CLUSTER_COMMANDS_H_

#include <string>
#include <vector>

#include "absl/time/time.h"
#include "clients/cli/arguments/arguments.h"
#include "clients/cli/cluster/verdict.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/client.h"
#include "lamppost/kv/v1/admin_service.pb.h"

namespace lamppost::cli {

// Shows one node with a table of its peers.
std::string FormatStatus(const kv::v1::StatusResponse& status, const std::string& address, Colour colour);

// Shows one row for each node, including nodes that did not answer.
std::string FormatStatuses(const std::vector<NodeStatus>& nodes, Colour colour);

// `status`: of the same node, for the health of its peers. `now`: to compute the time since each member's
// last answer.
std::string FormatMembers(const client::Result<kv::v1::ListMembersResponse>& result,
                          const kv::v1::StatusResponse& status, absl::Time now, OutputFormat format,
                          Colour colour);
std::string FormatAdded(const client::Result<kv::v1::AddMemberResponse>& result, OutputFormat format);
std::string FormatRemoved(const std::string& node_id, OutputFormat format);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_CLUSTER_CLUSTER_COMMANDS_H_
