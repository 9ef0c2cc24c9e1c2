#include "tests/sim/mutation_table.h"

#include "absl/strings/str_cat.h"
#include "tests/sim/check.h"
#include "tests/sim/draw_plan.h"
#include "tests/sim/plan_text.h"
#include "tests/sim/play.h"

namespace lamppost::sim {
namespace {

// Limits runs with a bug, because some bugs make nodes exchange messages forever.
constexpr uint64_t kEventsMax = 2'000'000;
// The first seed of each shape. The first one is the default. A row with a number begins at a seed that has
// revealed its bug.
constexpr uint64_t kCluster = 0;
constexpr uint64_t kPair = 1;
constexpr uint64_t kWitness = 2;

std::vector<std::string> FailedChecks(const Played& played) {
  std::vector<std::string> failed;
  for (const history::Violation& violation : played.result.violations) failed.push_back(violation.invariant);
  return failed;
}

}  // namespace

MutationTable StoreMutations(const std::string& plans) {
  MutationTable table;
  table.part = mutation::Part::kStore;
  table.seeds_max = 3000;
  table.stride = kShapes;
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
  table.checks = CheckNames();
  table.expectations = {
      {"no-tie-break", {"I3", "I4"}},
      {"last-arrival-wins", {"I3"}},
      {"ack-before-fsync", {"I5", "outputs"}},
      {"output-before-reservation", {"I1", "outputs"}},
      {"later-fsync-trusted", {"outputs"}},
      {"failed-commit-ignored", {"I13"}, kCluster, "commit_fails.plan"},
      {"vector-before-data", {"I5"}},
      {"tombstone-by-age", {"I7"}, kCluster, "old_put_meets_a_tombstone.plan"},
      {"clock-not-reserved", {"I1", "I2"}, kCluster, "counter_issued_again_to_clients.plan"},
      {"observe-without-raise", {"I1"}},
      {"no-jump-limit", {"I15"}},
      {"jumps-add-up", {"I15"}},
      {"vector-by-chunk", {"I5"}},
      {"no-relay", {"I14"}, kCluster, "origin_loses_its_disk.plan"},
      {"no-fence", {"fences"}, kCluster, "message_from_an_old_incarnation.plan"},
      {"former-incarnation", {"fences"}, kCluster, "message_for_an_old_incarnation.plan"},
      {"no-incarnation-check", {"I5"}},
      {"covered-merged", {"I17", "I7"}},
      {"context-too-small", {"I17"}},
      {"context-too-large", {"I17"}},
      {"request-not-recorded", {"I10"}},
      {"fingerprint-ignored", {"I11"}},
      {"value-truncated", {"I6", "I12"}},
      {"damage-read-as-absent", {"I7"}, kCluster, "filling_after_a_failed_merge.plan"},
      {"checksum-ignored", {"I12"}},
      {"gap-ignored", {"I14"}},
      {"clock-follows-time", {"I16"}},
      {"durable-too-early", {"stable"}},
      {"batch-torn", {"I5", "batches"}},
      {"catch-up-within-to", {"I5"}},
      {"stale-snapshot", {"I5"}},
      {"live-gap", {"I5"}},
      {"urgency-ignored", {"I1", "outputs"}, kCluster, "urgency_ignored.plan"},
      {"context-without-replaced", {"I17"}},
      {"part-missing", {"I5"}, kCluster, "part_missing.plan"},
      {"clock-forgotten", {"I1", "I2"}},
      {"no-tombstones", {"I7"}},
      {"collected-unstable", {"I7"}},
      {"no-full-sync", {"I7"}, kCluster, "deleted_keys_on_an_old_disk.plan"},
      {"no-replace", {"I7"}, kCluster, "deleted_keys_on_an_old_disk.plan"},
      {"watermark-not-adopted", {"I5"}},
      {"stable-without-absent", {"I7", "stable"}},
      {"no-repair", {"I14"}, kCluster, "version_lost_without_a_trace.plan"},
      {"store-trusted", {"I5"}},
      {"partial-sync-kept", {"I5"}, kCluster, "partially_synced_deletion.plan"},
      {"catch-up-not-reconsidered", {"I5"}, kCluster, "catch_up_not_reconsidered.plan"},
      {"full-sync-halfway", {"I5"}, kCluster, "full_sync_halfway.plan"},
      {"loser-not-recorded", {"oracle"}},
      {"late-loser-not-recorded", {"oracle"}},
      {"resolution-lost", {"I17"}, kCluster, "late_record_of_a_resolved_conflict.plan"},
      {"ledger-unbounded", {"I17"}},
      {"watch-uncovered", {"watch"}},
      {"watch-ahead", {"watch"}},
      {"listing-needs-tombstones", {"watch"}, kWitness},
      {"listing-ignores-deletions", {"watch"}},
      {"mark-keeps-expired", {"watch"}, kWitness},
      {"parts-unwatched", {"watch"}, kPair, "force_during_a_catch_up.plan"},
      {"watch-resumes-early", {"watch"}, 7315},
      {"session-not-awaited", {"I8", "I9"}},
      {"session-not-in-context", {"I17"}},
      {"replicas-not-durable", {"replicas"}},
      {"replicas-ignored", {"replicas"}},
      {"expired-read", {"expiry"}},
      {"expiry-decides", {"I5"}, kCluster, "increments_around_an_expiry.plan"},
      {"removed-not-refused", {"members"}},
      {"member-ignored", {"I14"}},
      {"counters-not-merged", {"counters"}},
      {"older-part-kept", {"counters"}},
      {"folded-part-added", {"counters"}, kCluster, "increments_while_a_part_is_folded.plan"},
      {"folded-too-early", {"counters"}, kCluster, "increments_around_a_restore.plan"},
      {"replaced-increments-kept", {"model"}},
      {"lost-increments-not-recorded", {"oracle"}},
      {"expiry-competes", {"model"}},
      {"expiry-by-own-clock", {"model"}},
      {"horizon-too-early", {"model"}, kCluster, "extension_behind_a_slow_link.plan"},
      {"shortest-expiry-wins", {"model"}},
      {"renewal-is-base", {"model"}, kPair, "renewal_loses_to_a_put.plan"},
      {"renewal-not-recorded", {"oracle"}, kPair, "renewal_loses_to_a_put.plan"},
      {"replaced-expiry-kept", {"model"}},
      {"amendment-beats-delete", {"model"}},
      {"collected-key-amended", {"model"}, kCluster, "amendment_from_an_old_disk.plan"},
      {"condition-sees-expired", {"conditions"}},
      {"equal-values-recorded", {"I17"}, kCluster, "equal_values.plan"},
      {"expired-loser-recorded", {"I17"}},
      {"hybrid-not-advanced", {"hybrid"}},
      {"no-start-delay", {"hybrid"}, kCluster, "write_after_a_hybrid_crash.plan"},
      {"filling-serves", {"readiness"}},
      {"log-trusted", {"I5"}},
      {"later-passes-skipped", {"I5", "watch"}},
      {"floor-too-low", {"I17"}},
      {"floor-lists-too-much", {"floors"}},
      {"shortened-too-early", {"watch"}},
      {"field-sum-restarts", {"model"}},
      {"field-loser-not-recorded", {"oracle"}, kCluster, "two_fields_lose_at_once.plan"},
      {"past-expiry-spreads", {"model"}},
      {"delete-ends-later-elements", {"model"}},
      {"expired-elements-return", {"elements", "model"}},
      {"refill-closes", {"oracle"}, 1539},
      {"losing-type-not-closed", {"I7"}, kPair, "set_loses_to_a_list.plan"},
      {"cutoff-not-joined", {"model"}},
      {"collected-cutoff-forgotten", {"model"}, kCluster, "created_during_a_slow_sweep.plan"},
      {"run-judged-by-its-end", {"model"}, kCluster, "run_spans_a_delete.plan"},
      {"run-survives-put", {"model"}},
      {"collection-not-recorded", {"oracle"}},
      {"only-fields-recorded", {"oracle"}},
      {"one-entry-for-all-sums", {"oracle"}, kCluster, "two_sums_with_one_latest_increment.plan"},
      {"no-recount", {"elements", "model"}},
      {"element-counted-twice", {"elements", "model"}},
      {"sweep-drops-live", {"I7"}},
      {"sweep-too-early", {"model"}, kCluster, "dead_element_beats_a_late_one.plan"},
      {"staged-elements-kept", {"conditions"}},
      {"no-undo", {"linearizable"}, kPair},
      {"no-fencing", {"linearizable"}, kPair},
      {"reads-not-held", {"linearizable"}, 125},
      {"no-lease", {"linearizable"}, kPair, "read_at_a_hung_primary.plan"},
      {"timeout-counts-pause", {"steady"}, kPair},
      {"no-election", {"linearizable"}, 70},
      {"catch-up-in-sync", {"whole", "linearizable"}, kPair},
      {"chunk-before-drop", {"whole"}, kPair, "catch_up_of_an_in_sync_replica.plan"},
      {"trust-after-pause", {"linearizable"}, 613},
      {"own-timeout", {"linearizable"}, kPair, "primary_with_a_longer_timeout.plan"},
      {"deletions-not-held", {"linearizable"}, kWitness, "read_of_an_unconfirmed_deletion.plan"},
      {"confirm-before-fsync", {"durable"}, kPair},
      {"reply-before-fsync", {"durable"}, kPair},
      {"late-echo-counts", {"serves"}, kWitness, "echo_after_its_lease.plan"},
      {"hint-skips-lease", {"lease", "linearizable"}, 551},
      {"hint-waits-in-running-time", {"lease"}, 1721},
      {"hint-without-witness", {"linearizable"}, 5341},
      {"busy-peer-is-absent", {"linearizable"}, kPair},
      {"deaf-node-gives-up", {"steady"}, 859},
      {"dropped-replica-claims", {"steady"}, kPair, "replica_is_dropped_again.plan"},
      {"final-eviction", {"linearizable"}, 8558},
      {"expired-keys-count", {"evicts"}, kPair},
      {"crash-ends-undo", {"linearizable", "whole"}, 875},
      {"losing-elements-vanish", {"oracle"}, kPair},
      {"overwritten-elements-vanish", {"oracle"}, kCluster, "element_written_before_its_sweep.plan"},
      {"retry-runs-in-cut", {"once"}, kPair},
      {"deletion-skipped-in-cut", {"absent"}, kPair},
      {"claim-unnamed", {"linearizable"}, kWitness},
      {"claim-absent", {"vouch"}, kWitness, "claim_at_an_empty_witness.plan"},
      {"read-wins-claim", {"linearizable"}, kWitness},
      {"equal-record-keeps-version", {"linearizable"}, kWitness},
      {"claim-outlasts-return", {"linearizable"}, kWitness},
      {"release-without-echo", {"linearizable"}, kWitness},
      {"name-outlasts-lost-tail", {"linearizable"}, 6035},
      {"early-sync-keeps-mark", {"linearizable"}, kWitness, "sync_leaves_before_a_lost_commit.plan"},
      {"claims-do-not-fence", {"linearizable"}, kWitness, "cut_in_an_election.plan"},
      {"candidate-confirms", {"linearizable"}, kWitness, "cut_in_an_election.plan"},
      {"reply-without-claim", {"linearizable"}, kWitness},
      {"gives-up-without-claim", {"causes"}, kWitness},
      {"loss-goes-unnoticed", {"asks"}, 953},
      {"undo-keeps-ids", {"once"}, kWitness},
      {"retry-not-held", {"once"}, kWitness},
      {"catch-up-skips-ids", {"once"}, kWitness},
      {"gives-up-with-room", {"causes"}},
      {"gives-up-at-once", {"causes"}},
      {"never-waits-again", {"causes"}},
      {"healthy-replica-dropped", {"causes"}, kPair},
      {"absent-member-dropped", {"causes"}},
      {"expires-without-witness", {"causes"}, kPair},
      {"evicts-below-limit", {"evicts"}, kPair},
      {"undoes-too-much", {"undo", "repair"}, kWitness},
      {"sweeps-unconfirmed", {"sweep"}, kWitness},
      {"readers-unshared", {"share"}, kPair},
      {"replica-not-awaited", {"complete"}, kWitness, "primary_is_lost_in_a_cut.plan"},
      {"replica-expires", {"versions"}, kWitness},
      {"final-removal", {"versions"}, 890},
      {"removal-not-held", {"sessions"}, kWitness},
      {"declined-retry-forgotten", {"once"}, kWitness},
      {"declined-batch-forgotten", {"I10"}},
      {"outcome-stays-local", {"once"}, kWitness},
      {"outcome-not-held", {"once"}, kWitness, "retry_declined_in_a_cut.plan"},
      {"voter-stays-entitled", {"linearizable"}, kPair, "cut_after_a_vote.plan"},
      {"power-loss-keeps-entitlement", {"linearizable"}, kPair, "primary_loses_its_last_write.plan"},
      {"lost-primary-unnoticed", {"asks"}, kPair},
      {"forgets-without-bound", {"once"}, kWitness},
      {"catch-up-skips-bound", {"once"}, kPair, "retry_after_a_catch_up.plan"},
      {"request-key-unread", {"once"}, kWitness},
      {"takeover-ignores-renewals", {"locks"}, kWitness},
      {"new-primary-takes-over-at-once", {"locks"}, kWitness},
      {"late-acquire-granted", {"locks"}, kWitness},
      {"repeated-acquire-loses-place", {"queue"}, kWitness},
  };
  return table;
}

}  // namespace lamppost::sim
