#include "services/kv/core/replication/resolution.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/algorithm/container.h"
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

// The number and total size of the ledger entries that one event can resolve.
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

// Whether two adjacent entries of one key are alternatives, so that the request is ambiguous unless it
// selects one of them.
//
// | the request                      | two entries of one key exclude each other                          |
// | names an element, or a new value | unless both concern the same element, or both the whole key        |
// | keeps the winner                 | never                                                              |
// | keeps the loser                  | unless both concern elements, or are counters with the same base   |
bool ExcludeEachOther(const ResolutionRequest& request, const Conflict& a, const Conflict& b) {
  if (a.key != b.key) return false;
  if (request.field || request.keep == Resolution::kOtherValue) return !IsSamePlace(a, b);
  if (request.keep == Resolution::kWinnerKept) return false;
  return a.field ? !b.field : b.field || !CountFromSameBase(a.loser, b.loser);
}

bool Selects(const ResolutionRequest& request, const Conflict& conflict) {
  const bool has_key =
      request.is_prefix ? absl::StartsWith(conflict.key, request.key) : conflict.key == request.key;
  return has_key && conflict.resolution == Resolution::kOpen &&
         (!request.field || (conflict.field && LabelOf(conflict) == *request.field));
}

// Combines the unexpired losers of one key or element into one version, which has the expiry of the latest
// loser. Returns nullopt if all have expired.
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
  // Equal collection headers do not prove equal elements, so also compare the timestamps. Find cannot fail,
  // because the transaction has just read the key.
  return present->value == winner.value &&
         (!winner.IsHeader() || LatestContent(**table->Find(conflict.key)).timestamp == winner.timestamp);
}

// Sets the key or element of a conflict to `value`, or deletes it if `value` is unset. For an element,
// `expires_unix_ms` applies only if the write creates the key.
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

absl::Status HasChanged(const Conflict& conflict) {
  const std::string element =
      conflict.field ? absl::StrCat("element ", Printable(LabelOf(conflict)), " of ") : "";
  return WithMetadata(MakeError(absl::StatusCode::kFailedPrecondition, reasons::kConditionFailed,
                                absl::StrCat("nothing was resolved, because ", element, "key ",
                                             Printable(conflict.key), " has changed since the conflict")),
                      "key", conflict.key);
}

// Collects the open entries that a request selects, up to the limit of one event, and writes their values.
class Resolver {
 public:
  // All pointers must outlive this object.
  Resolver(const ResolutionRequest* request, Table* table, uint64_t now_unix_ms)
      : request_(*request),
        start_(request->loser ? ConflictKeyStart(*request->loser) : ""),
        table_(table),
        transaction_(table->store(), table, now_unix_ms) {}

  // Processes one entry; call it in the order of Ledger::VisitOpen. Returns whether to continue with the next
  // entry.
  bool Visit(const std::string& stored_key) {
    if (absl::StartsWith(stored_key, start_)) transaction_.Fail(Read(stored_key));
    return transaction_.status().ok() && !is_full_;
  }
  // Returns the writes of the values, or the first error.
  absl::StatusOr<std::vector<Operation>> Finish() {
    ResolvePlace();
    return transaction_.TakeOperations(SIZE_MAX);
  }

  const std::vector<Conflict>& resolved() const { return resolved_; }
  size_t spared() const { return spared_; }
  bool is_full() const { return is_full_; }

 private:
  absl::Status Read(const std::string& stored_key) {
    const absl::StatusOr<const Version*> record = table_->Find(stored_key);
    if (!record.ok() || *record == nullptr || !(*record)->IsVisible(transaction_.now_unix_ms()))
      return record.status();
    absl::StatusOr<Conflict> conflict = ReadConflict(stored_key, **record);
    if (!conflict.ok() || !Selects(request_, *conflict)) return conflict.status();
    if (!place_.empty() && ExcludeEachOther(request_, place_.back(), *conflict)) {
      return MakeError(
          absl::StatusCode::kFailedPrecondition, reasons::kConflictAmbiguous,
          absl::StrCat("key ", conflict->key, " has more than one open conflict: specify the loser",
                       request_.field ? "" : " or the field"));
    }
    const size_t bytes = (*record)->value->bytes.size();
    if (!place_.empty() && !IsSamePlace(place_.back(), *conflict)) ResolvePlace();
    const size_t count = resolved_.size() + place_.size();
    is_full_ =
        count > 0 && (count == kResolvedMax || resolved_bytes_ + place_bytes_ + bytes > kResolvedBytesMax);
    // Resolve the losers of one key or element together. If they do not fit, leave them all for the next
    // request, unless they alone fill the event.
    if (is_full_ && !resolved_.empty()) place_.clear();
    if (is_full_) return absl::OkStatus();
    place_.push_back(*std::move(conflict));
    place_bytes_ += bytes;
    return absl::OkStatus();
  }

  // Whether the request has selected this key or element, rather than a prefix or all elements of a key.
  bool IsNamed(const Conflict& conflict) const {
    return !request_.is_prefix &&
           (!conflict.field || request_.field || request_.loser || request_.keep == Resolution::kOtherValue);
  }

  // Whether the request may overwrite the current value: only the conflict's winner, unless it names the key
  // or element and is forced. If a request for one key finds that key with another type than its element
  // needs, this function returns true so that WriteValue reports the error. A request for all elements may
  // also create the key again.
  bool MayReplace(const std::vector<Conflict>& place) {
    const Conflict& first = place.front();
    if (request_.is_forced && IsNamed(first)) return true;
    if (!request_.is_prefix && first.field) {
      const std::optional<Value::Kind> kind = transaction_.KindOf(first.key);
      if (kind ? kind != first.kind : !IsNamed(first)) return true;
    }
    return absl::c_any_of(place,
                          [&](const Conflict& each) { return HasWinner(each, table_, &transaction_); });
  }

  // Resolves the entries in place_. A winner that is kept is not written again, because that new write would
  // overwrite concurrent writes, such as the deletion of a user's login token.
  void ResolvePlace() {
    std::vector<Conflict> place = std::exchange(place_, {});
    const size_t bytes = std::exchange(place_bytes_, 0);
    if (place.empty()) return;
    Resolution resolution = request_.keep;
    std::optional<Version> loser;
    if (resolution == Resolution::kLoserKept) {
      loser = MergeLosers(place, transaction_.now_unix_ms());
      if (!loser) resolution = Resolution::kWinnerKept;
    }
    if (resolution != Resolution::kWinnerKept && !MayReplace(place)) {
      if (IsNamed(place.front())) transaction_.Fail(HasChanged(place.front()));
      spared_ += place.size();
      return;
    }
    if (resolution == Resolution::kOtherValue) WriteOtherValue(place.front(), request_.value, &transaction_);
    if (loser) WriteValue(place.front(), loser->value, loser->expires_unix_ms, &transaction_);
    for (Conflict& conflict : place) resolved_.emplace_back(std::move(conflict)).resolution = resolution;
    resolved_bytes_ += bytes;
  }

  const ResolutionRequest& request_;
  const std::string start_;  // The prefix of the stored keys of the selected entries.
  Table* const table_;
  Transaction transaction_;
  std::vector<Conflict> place_;  // The latest entries, which all concern the same key or element.
  size_t place_bytes_ = 0;
  std::vector<Conflict> resolved_;
  size_t resolved_bytes_ = 0;
  size_t spared_ = 0;  // The number of selected entries that stay open.
  bool is_full_ = false;
};

absl::Status NothingToResolve(const ResolutionRequest& request, size_t spared) {
  const std::string scope = absl::StrCat(request.is_prefix ? "with the prefix " : "of key ",
                                         Printable(request.key.substr(0, kKeyBytesMax)));
  return MakeError(
      absl::StatusCode::kNotFound, reasons::kConflictUnknown,
      spared == 0
          ? absl::StrCat("the ledger has no open conflict ", scope, request.field ? " for this element" : "",
                         request.loser ? " with this loser" : "")
          : absl::StrCat(spared, spared == 1 ? " conflict stays" : " conflicts stay",
                         " open, because the value or its type has changed since; to "
                         "replace it anyway, name the key and the field or loser, and use force"));
}

}  // namespace

absl::StatusOr<PlannedResolution> PlanResolution(const Proposal& request, const Ledger& ledger, Table* table,
                                                 const VersionVector& version_vector, uint64_t now_unix_ms) {
  const ResolutionRequest& resolution = *request.resolution_request;
  Resolver resolver(&resolution, table, now_unix_ms);
  ledger.VisitOpen(resolution.key, resolution.is_prefix, std::bind_front(&Resolver::Visit, &resolver));
  absl::StatusOr<std::vector<Operation>> operations = resolver.Finish();
  if (!operations.ok()) return operations.status();
  if (resolver.resolved().empty() && !request.session.IsCoveredBy(version_vector)) {
    return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kSessionAhead,
                              "this node is behind the session, so the conflict may still arrive", 100);
  }
  if (resolver.resolved().empty()) return NothingToResolve(resolution, resolver.spared());
  PlannedResolution plan;
  plan.conflicts = resolver.resolved().size();
  plan.has_more = resolver.is_full() || resolver.spared() > 0;
  plan.proposal.operations = *std::move(operations);
  plan.proposal.session = request.session;
  for (const Conflict& conflict : resolver.resolved()) {
    plan.proposal.session =
        RaisedBy(conflict.winner, RaisedBy(conflict.loser, std::move(plan.proposal.session)));
    plan.proposal.operations.push_back(ledger.EntryOf(conflict));
  }
  return plan;
}

}  // namespace lamppost::kv
