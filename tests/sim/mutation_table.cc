#include "tests/sim/mutation_table.h"

#include "absl/strings/str_cat.h"
#include "tests/sim/draw_plan.h"
#include "tests/sim/plan_text.h"
#include "tests/sim/play.h"

namespace lamppost::sim {
namespace {

// Limits runs with a bug, because some bugs make nodes exchange messages forever.
constexpr uint64_t kEventsMax = 2'000'000;

std::vector<std::string> FailedChecks(const Played& played) {
  std::vector<std::string> failed;
  for (const history::Violation& violation : played.result.violations) failed.push_back(violation.invariant);
  return failed;
}

}  // namespace

MutationTable StoreMutations(const std::string& plans) {
  MutationTable table;
  table.part = mutation::Part::kStore;
  table.seeds_max = 2000;
  table.play = [](uint64_t seed) {
    Plan plan = DrawPlan(seed);
    if (!mutation::IsActive(Mutation::kNone)) plan.events_max = kEventsMax;
    return FailedChecks(Play(plan));
  };
  table.play_plan = [plans](const std::string& name) -> absl::StatusOr<std::vector<std::string>> {
    const absl::StatusOr<Plan> plan = ReadPlan(absl::StrCat(plans, "/", name));
    if (!plan.ok()) return plan.status();
    return FailedChecks(Play(*plan));
  };
  table.checks = {"I1",      "I2",       "I3",     "I4",         "I5",       "I6",        "I7",
                  "I8",      "I9",       "I10",    "I11",        "I12",      "I13",       "I14",
                  "I15",     "I16",      "I17",    "fences",     "replicas", "watch",     "expiry",
                  "members", "counters", "model",  "conditions", "hybrid",   "readiness", "elements",
                  "batches", "outputs",  "oracle", "stable",     "floors"};
  table.expectations = {
      {"no-tie-break", {"I3", "I4"}},
      {"last-arrival-wins", {"I3"}},
      {"ack-before-fsync", {"I5", "outputs"}},
      {"output-before-reservation", {"I1", "outputs"}},
      {"later-flush-trusted", {"outputs"}},
      {"failed-commit-ignored", {"I13"}, 1, "commit_fails.plan"},
      {"vector-before-data", {"I5"}},
      {"tombstone-by-age", {"I7"}, 1, "old_put_meets_a_tombstone.plan"},
      {"clock-not-reserved", {"I1", "I2"}, 1, "counter_issued_again_to_clients.plan"},
      {"observe-without-raise", {"I1"}},
      {"no-jump-limit", {"I15"}},
      {"jumps-add-up", {"I15"}},
      {"vector-by-chunk", {"I5"}},
      {"no-relay", {"I14"}, 1, "origin_loses_its_disk.plan"},
      {"no-fence", {"fences"}, 1, "message_from_an_old_incarnation.plan"},
      {"former-incarnation", {"fences"}, 1, "message_for_an_old_incarnation.plan"},
      {"no-incarnation-check", {"I5"}},
      {"covered-merged", {"I17", "I7"}},
      {"context-too-small", {"I17"}},
      {"context-too-large", {"I17"}},
      {"request-not-recorded", {"I10"}},
      {"fingerprint-ignored", {"I11"}},
      {"value-truncated", {"I6", "I12"}},
      {"damage-read-as-absent", {"I7"}, 1, "filling_after_a_failed_merge.plan"},
      {"checksum-ignored", {"I12"}},
      {"gap-ignored", {"I14"}},
      {"clock-follows-time", {"I16"}},
      {"durable-too-early", {"stable"}},
      {"batch-torn", {"I5", "batches"}},
      {"catch-up-within-to", {"I5"}},
      {"stale-snapshot", {"I5"}},
      {"live-gap", {"I5"}},
      {"urgency-ignored", {"I1", "outputs"}, 1, "urgency_ignored.plan"},
      {"context-without-replaced", {"I17"}},
      {"part-missing", {"I5"}, 1, "part_missing.plan"},
      {"clock-forgotten", {"I1", "I2"}},
      {"no-tombstones", {"I7"}},
      {"collected-unstable", {"I7"}},
      {"no-full-sync", {"I7"}, 1, "deleted_keys_on_an_old_disk.plan"},
      {"no-replace", {"I7"}, 1, "deleted_keys_on_an_old_disk.plan"},
      {"watermark-not-adopted", {"I5"}},
      {"stable-without-absent", {"I7", "stable"}},
      {"no-repair", {"I14"}, 1, "version_lost_without_a_trace.plan"},
      {"store-trusted", {"I5"}},
      {"partial-sync-kept", {"I5"}, 1, "partially_synced_deletion.plan"},
      {"catch-up-not-reconsidered", {"I5"}, 1, "catch_up_not_reconsidered.plan"},
      {"full-sync-halfway", {"I5"}, 1, "full_sync_halfway.plan"},
      {"loser-not-recorded", {"oracle"}},
      {"late-loser-not-recorded", {"oracle"}},
      {"resolution-lost", {"I17"}, 1, "late_record_of_a_resolved_conflict.plan"},
      {"ledger-unbounded", {"I17"}},
      {"watch-uncovered", {"watch"}},
      {"watch-ahead", {"watch"}},
      {"session-not-awaited", {"I8", "I9"}},
      {"session-not-in-context", {"I17"}},
      {"replicas-not-durable", {"replicas"}},
      {"replicas-ignored", {"replicas"}},
      {"expired-read", {"expiry"}},
      {"expiry-decides", {"I5"}, 1, "increments_around_an_expiry.plan"},
      {"removed-not-refused", {"members"}},
      {"member-ignored", {"I14"}},
      {"counters-not-merged", {"counters"}},
      {"older-part-kept", {"counters"}},
      {"folded-part-added", {"counters"}, 1, "increments_while_a_part_is_folded.plan"},
      {"folded-too-early", {"counters"}, 1, "increments_around_a_restore.plan"},
      {"replaced-increments-kept", {"model"}},
      {"lost-increments-not-recorded", {"oracle"}},
      {"expiry-competes", {"model"}},
      {"expiry-by-own-clock", {"model"}},
      {"horizon-too-early", {"model"}, 1, "extension_behind_a_slow_link.plan"},
      {"shortest-expiry-wins", {"model"}},
      {"renewal-is-base", {"model"}, 1, "renewal_loses_to_a_put.plan"},
      {"renewal-not-recorded", {"oracle"}, 1, "renewal_loses_to_a_put.plan"},
      {"replaced-expiry-kept", {"model"}},
      {"amendment-beats-delete", {"model"}},
      {"collected-key-amended", {"model"}, 1, "amendment_from_an_old_disk.plan"},
      {"condition-sees-expired", {"conditions"}},
      {"equal-values-recorded", {"I17"}, 1, "equal_values.plan"},
      {"expired-loser-recorded", {"I17"}},
      {"hybrid-not-advanced", {"hybrid"}},
      {"no-start-delay", {"hybrid"}, 1, "write_after_a_hybrid_crash.plan"},
      {"filling-serves", {"readiness"}},
      {"log-trusted", {"I5"}},
      {"later-passes-skipped", {"I5", "watch"}},
      {"floor-too-low", {"I17"}},
      {"floor-lists-too-much", {"floors"}},
      {"shortened-too-early", {"watch"}},
      {"field-sum-restarts", {"model"}},
      {"field-loser-not-recorded", {"oracle"}, 1, "two_fields_lose_at_once.plan"},
      {"past-expiry-spreads", {"model"}},
      {"delete-ends-later-elements", {"model"}},
      {"expired-elements-return", {"elements", "model"}},
      {"refill-closes", {"oracle"}},
      {"losing-type-not-closed", {"I7"}, 1, "set_loses_to_a_list.plan"},
      {"cutoff-not-joined", {"model"}},
      {"collected-cutoff-forgotten", {"model"}, 1, "created_during_a_slow_sweep.plan"},
      {"run-judged-by-its-end", {"model"}, 1, "run_spans_a_delete.plan"},
      {"run-survives-put", {"model"}},
      {"collection-not-recorded", {"oracle"}},
      {"only-fields-recorded", {"oracle"}},
      {"one-entry-for-all-sums", {"oracle"}, 1, "two_sums_with_one_latest_increment.plan"},
      {"no-recount", {"elements", "model"}},
      {"element-counted-twice", {"elements", "model"}},
      {"sweep-drops-live", {"I7"}},
      {"sweep-too-early", {"model"}, 1, "dead_element_beats_a_late_one.plan"},
      {"staged-elements-kept", {"conditions"}},
  };
  return table;
}

}  // namespace lamppost::sim
