// Formats the output of the fault commands for links between nodes. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_CLUSTER_LINK_FAULT_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_CLUSTER_LINK_FAULT_COMMANDS_H_

#include <string>
#include <vector>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/client.h"
#include "lamppost/kv/v1/faults.pb.h"

namespace lamppost::cli {

// A fault that was set at a node.
struct PlacedFault {
  std::string node_id;  // The sending node.
  std::string address;  // host:port.
  kv::v1::LinkFault fault;
};

// One node's answer to a request.
template <typename Response>
struct NodeAnswer {
  std::string node_id;
  std::string address;  // host:port.
  client::Result<Response> result;
};

// Returns the effects of a fault, such as "delay 5s to 6s, drop 30%", "cut" or "pause".
std::string LinkFaultText(const kv::v1::LinkFault& fault);

std::string FormatPlacedFaults(const std::vector<PlacedFault>& faults, OutputFormat format);
// Omits nodes that have not answered, except in JSON, which contains their errors.
std::string FormatLinkFaults(const std::vector<NodeAnswer<kv::v1::ListLinkFaultsResponse>>& answers,
                             OutputFormat format, Colour colour);
std::string FormatClearedFaults(const std::vector<NodeAnswer<kv::v1::ClearLinkFaultsResponse>>& answers,
                                OutputFormat format);

// Returns a note that names the nodes that still relay writes around the requested delay or cut, or an empty
// text if no node does. `answers`: the faults of all nodes.
std::string RelayNote(const LinkFaultArguments& requested,
                      const std::vector<NodeAnswer<kv::v1::ListLinkFaultsResponse>>& answers);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_CLUSTER_LINK_FAULT_COMMANDS_H_
