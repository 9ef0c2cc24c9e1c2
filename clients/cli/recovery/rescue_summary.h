// The output of the command rescue.
//
// Pure and thread-safe.
#ifndef LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUE_SUMMARY_H_
#define LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUE_SUMMARY_H_

#include <cstdint>
#include <string>
#include <vector>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/recovery/readable_store.h"
#include "clients/cli/recovery/rescue_plan.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

enum class RescueOutcome {
  kNothingLacking,  // The nodes have all readable writes.
  kMerged,
  kNotMerged,     // Clients have written since, so the nodes have stayed as they were.
  kPartlyMerged,  // The same, but in the middle of a rescue that was too large to merge at once.
  kExported,      // With --all.
};

// Both sides of a key, as from WholeValueOf.
struct RescuedKey {
  std::string key;
  kv::v1::WriteOperation in_store;
  kv::v1::WriteOperation at_nodes;
};

struct RescueSummary {
  RescueOutcome outcome = RescueOutcome::kNothingLacking;
  uint64_t keys = 0;  // Those that were merged or exported, or else those of the two lists.
  std::string node_id;
  std::string file;  // Empty: none was written.
  // The keys that were not merged: those in the file, and those that only the nodes still have.
  std::vector<RescuedKey> values;
  std::vector<RescuedKey> deletions;
  bool may_lose_writes = true;  // As in RescuePlan::Result.
  Shortcomings shortcomings;
};

// The text for people abridges long lists and values. JSON has all of them.
std::string FormatRescue(const RescueSummary& summary, const ReadableStore& store, OutputFormat format);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUE_SUMMARY_H_
