// One key of a damaged store, and the lines that write it to its cluster again. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_CLUSTER_RESCUED_KEY_H_
#define LAMPPOST_CLIENTS_CLI_CLUSTER_RESCUED_KEY_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "clients/cli/io/json_output.h"
#include "services/kv/core/value/version.h"

namespace lamppost::cli {

// In both structs, `own` is from the damaged store, and `held` from the node.
struct RescuedElement {
  kv::Version own;
  std::optional<kv::Version> held = {};
};

struct RescuedKey {
  // Notes a version of the node. REQUIRES: that of the key comes before those of its elements.
  void Hold(const std::string& stored_key, const kv::Version& version);
  void ForgetHeld();
  // Whether a read at the node finds the key.
  bool IsHeld(uint64_t now_unix_ms) const;

  std::optional<kv::Version> own;  // Unset: only elements are readable.
  bool may_be_outdated = false;    // Of `own`; see ReadableEntry.
  std::optional<kv::Version> held;
  bool holds_elements = false;                     // The node has a live element.
  std::map<std::string, RescuedElement> elements;  // Those that the node does not cover, by stored key.
};

struct RescuedLines {
  std::vector<Json> lines;  // For `load`, or a deletion. The first one has no condition yet.
  bool is_safe = true;  // The lines only add to the key or replace values; they remove and reorder nothing.
};

// Returns the lines that give the node the value of the damaged store, or none if it has that value. Of a
// collection, they have only the elements that neither the store nor the node has ended by a deletion or an
// expiry of the key.
RescuedLines LinesOf(const std::string& key, const RescuedKey& rescued, uint64_t now_unix_ms);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_CLUSTER_RESCUED_KEY_H_
