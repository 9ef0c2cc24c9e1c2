#include "services/kv/core/replication/resolution.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The entries that one event can resolve.
constexpr size_t kResolvedMax = 1000;
constexpr size_t kResolvedBytesMax = size_t{2} << 20;

bool IsSamePlace(const Conflict& a, const Conflict& b) {
  return a.key == b.key && a.field == b.field && a.kind == b.kind;
}

bool CountFromSameBase(const Version& a, const Version& b) {
  const Amendments of_a = AmendmentsOf(a);
  const Amendments of_b = AmendmentsOf(b);
  return of_a.increments.Any() && of_b.increments.Any() && of_a.cutoff.base == of_b.cutoff.base;
}

// Whether the request has to choose between two adjacent entries.
//
// | the request keeps | two entries of one key exclude each other                                |
// | the winner        | never                                                                    |
// | the loser         | unless both concern elements, or both are counters with the same base    |
// | another value     | unless they concern the same element, or both the whole key              |
bool ExcludeEachOther(Resolution keep, const Conflict& a, const Conflict& b) {
  if (a.key != b.key || keep == Resolution::kWinnerKept) return false;
  if (keep == Resolution::kOtherValue) return !IsSamePlace(a, b);
  return a.field ? !b.field : b.field || !CountFromSameBase(a.loser, b.loser);
}

bool Selects(const ResolutionRequest& request, const Conflict& conflict) {
  const bool has_key =
      request.is_prefix ? absl::StartsWith(conflict.key, request.key) : conflict.key == request.key;
  return has_key && conflict.resolution == Resolution::kOpen &&
         (!request.field || (conflict.field && LabelOf(conflict) == *request.field));
}

// Returns the open entries that the request selects, up to the limit of one event.
absl::StatusOr<std::vector<Conflict>> FindOpen(const ResolutionRequest& request, const Ledger& ledger,
                                               Table* table, uint64_t now_unix_ms, bool* has_more) {
  const std::string start = request.loser ? ConflictKeyStart(*request.loser) : "";
  std::vector<Conflict> open;
  size_t bytes = 0;
  const auto add = [&](const std::string& stored_key) -> absl::Status {
    if (!absl::StartsWith(stored_key, start)) return absl::OkStatus();
    const absl::StatusOr<const Version*> record = table->Find(stored_key);
    if (!record.ok() || *record == nullptr || !(*record)->IsVisible(now_unix_ms)) return record.status();
    absl::StatusOr<Conflict> conflict = ReadConflict(stored_key, **record);
    if (!conflict.ok() || !Selects(request, *conflict)) return conflict.status();
    if (!open.empty() && ExcludeEachOther(request.keep, open.back(), *conflict)) {
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kConflictAmbiguous,
                       absl::StrCat("key ", conflict->key,
                                    " has more than one open conflict: specify the loser or the field"));
    }
    bytes += (*record)->value->bytes.size();
    *has_more = !open.empty() && (open.size() == kResolvedMax || bytes > kResolvedBytesMax);
    // The losers of one place stay together, unless they fill the whole event.
    if (*has_more && !IsSamePlace(open.front(), *conflict))
      std::erase_if(open, [&](const Conflict& other) { return IsSamePlace(other, *conflict); });
    if (!*has_more) open.push_back(*std::move(conflict));
    return absl::OkStatus();
  };
  absl::Status status;
  ledger.VisitOpen(request.key, request.is_prefix, [&](const std::string& stored_key) {
    status = add(stored_key);
    return status.ok() && !*has_more;
  });
  if (!status.ok()) return status;
  return open;
}

// Returns the value that the unexpired losers of one place have together, with the expiry of the latest one.
std::optional<Version> MergeLosers(absl::Span<const Conflict> conflicts, uint64_t now_unix_ms) {
  std::optional<Version> merged;
  for (const Conflict& conflict : conflicts) {
    if (conflict.loser.IsExpired(now_unix_ms)) continue;
    Version loser = conflict.loser;
    if (merged) {
      const auto ignore_loss = [](const Version&, const Version&) {};
      action::StoreMerge both = conflict.field
                                    ? MergeElements(*merged, loser, ignore_loss)
                                    : MergeAmendments(*merged, loser, /*now_unix_ms=*/0, ignore_loss);
      loser.value = std::move(both.value);
      loser.amendments = std::move(both.amendments);
    }
    merged = std::move(loser);
  }
  return merged;
}

// Whether the key or element still has the winner's value.
bool HasWinner(const Conflict& conflict, Table* table, Transaction* transaction) {
  const Transaction::Item* const present = transaction->Find(conflict.key);
  const Version& winner = conflict.winner;
  if (present == nullptr) return !winner.IsVisible(transaction->now_unix_ms());
  if (conflict.field) {
    return present->value.kind == conflict.kind &&
           transaction->Open(conflict.key, conflict.kind)->Find(*conflict.field) == winner.value;
  }
  // A header does not show whether its elements have changed. The transaction has just read the key.
  return present->value == winner.value &&
         (!winner.IsHeader() || LatestContent(**table->Find(conflict.key)).timestamp == winner.timestamp);
}

// Gives the key or element of a conflict a value, or none. An element changes the expiry only of a new key.
void WriteValue(const Conflict& conflict, const std::optional<Value>& value, uint64_t expires_unix_ms,
                Transaction* transaction) {
  const std::string& key = conflict.key;
  if (!conflict.field)
    return value ? transaction->Put(key, {*value, expires_unix_ms}) : transaction->Delete(key);
  const std::optional<Value::Kind> kind = transaction->KindOf(key);
  if (kind && kind != conflict.kind) {
    return transaction->Fail(
        MakeError(absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
                  absl::StrCat("cannot put an element into the lost ", NameOf(conflict.kind), " of key ", key,
                               ": the key now has the type ", NameOf(*kind), "; rename or delete it first")));
  }
  Collection* const collection = transaction->Open(key, conflict.kind);
  if (!value) return static_cast<void>(collection->Remove(*conflict.field));
  const bool is_new = collection->Put(*conflict.field, *value);
  if (conflict.kind == Value::Kind::kStream) {
    StreamState stream = collection->stream();
    stream.last_id = std::max(stream.last_id, StreamIdOf(*conflict.field));
    stream.entries_added += is_new ? 1 : 0;
    collection->SetStream(stream);
  }
  if (!kind) transaction->SetExpiry(key, expires_unix_ms);
}

void WriteOtherValue(const Conflict& conflict, const std::optional<Value>& value, Transaction* transaction) {
  if (conflict.field && (conflict.kind != Value::Kind::kMap || (value && IsCollection(value->kind)))) {
    return transaction->Fail(MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
        absl::StrCat(
            "cannot give an element of key ", conflict.key,
            " this value: only a field of a map takes a text or data; keep the loser or the winner")));
  }
  WriteValue(conflict, value, /*expires_unix_ms=*/0, transaction);
}

// An expired loser has nothing to give back. A request for many keys also spares the values that have changed
// since their conflict, because the ledger does not show the client these values.
void RestoreLosers(absl::Span<Conflict> conflicts, bool is_prefix, Table* table, Transaction* transaction) {
  while (!conflicts.empty()) {
    const auto is_other = [&](const Conflict& other) { return !IsSamePlace(other, conflicts.front()); };
    const absl::Span<Conflict> place =
        conflicts.first(std::ranges::find_if(conflicts, is_other) - conflicts.begin());
    conflicts.remove_prefix(place.size());
    const std::optional<Version> loser = MergeLosers(place, transaction->now_unix_ms());
    const auto has_winner = [&](const Conflict& conflict) { return HasWinner(conflict, table, transaction); };
    if (loser && (!is_prefix || std::ranges::any_of(place, has_winner))) {
      WriteValue(place.front(), loser->value, loser->expires_unix_ms, transaction);
    } else {
      for (Conflict& conflict : place) conflict.resolution = Resolution::kWinnerKept;
    }
  }
}

}  // namespace

absl::StatusOr<PlannedResolution> PlanResolution(const Proposal& request, const Ledger& ledger, Table* table,
                                                 const VersionVector& version_vector, uint64_t now_unix_ms) {
  const ResolutionRequest& resolution = *request.resolution_request;
  PlannedResolution plan;
  absl::StatusOr<std::vector<Conflict>> open =
      FindOpen(resolution, ledger, table, now_unix_ms, &plan.has_more);
  if (!open.ok()) return open.status();
  std::vector<Conflict>& conflicts = *open;
  if (conflicts.empty() && !request.session.IsCoveredBy(version_vector)) {
    return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kSessionAhead,
                              "this node is behind the session, so the conflict may still arrive", 100);
  }
  if (conflicts.empty()) {
    return MakeError(absl::StatusCode::kNotFound, reasons::kConflictUnknown,
                     absl::StrCat("the ledger has no open conflict ",
                                  resolution.is_prefix ? "with the prefix " : "of key ",
                                  Printable(resolution.key.substr(0, kKeyBytesMax)),
                                  resolution.loser ? " with this loser" : ""));
  }
  plan.conflicts = conflicts.size();
  for (Conflict& conflict : conflicts) conflict.resolution = resolution.keep;
  // The winner is not written again: as a new base, it would replace concurrent writes, such as a logout.
  Transaction transaction(table->store(), table, now_unix_ms);
  if (resolution.keep == Resolution::kOtherValue)
    WriteOtherValue(conflicts.front(), resolution.value, &transaction);
  if (resolution.keep == Resolution::kLoserKept)
    RestoreLosers(absl::MakeSpan(conflicts), resolution.is_prefix, table, &transaction);
  absl::StatusOr<std::vector<Operation>> operations = transaction.TakeOperations(SIZE_MAX);
  if (!operations.ok()) return operations.status();
  plan.proposal.operations = *std::move(operations);
  plan.proposal.session = request.session;
  for (const Conflict& conflict : conflicts) {
    plan.proposal.session =
        RaisedBy(conflict.winner, RaisedBy(conflict.loser, std::move(plan.proposal.session)));
    plan.proposal.operations.push_back(ledger.EntryOf(conflict));
  }
  return plan;
}

}  // namespace lamppost::kv
