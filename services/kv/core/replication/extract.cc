#include "services/kv/core/replication/extract.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// In Space::kMeta. Only an extract has it.
constexpr absl::string_view kExtractBaseKey = "extract";

VersionVector CoveredByBoth(const VersionVector& a, const VersionVector& b) {
  VersionVector both;
  for (const auto& [origin, counter] : a) both.Raise(origin, std::min(counter, b.At(origin)));
  return both;
}

}  // namespace

absl::Status CheckCanInherit(const Replica& replica, const std::string& damaged_id, const Legacy& legacy) {
  const VersionVector& own = replica.version_vector();
  if (legacy.writes.IsCoveredBy(own)) return absl::OkStatus();
  if (const std::optional<absl::Status> refusal = replica.WriteRefusal()) return *refusal;
  // A node with a new disk knows only the address of a member whose ports are closed.
  bool is_identified = replica.members().IsKnown(damaged_id);
  for (const Peer& peer : replica.peers()) {
    if (peer.is_retired() || peer.node_id() == damaged_id) continue;
    if (peer.node_id().empty() && !std::exchange(is_identified, true)) continue;
    if (!replica.members().IsAnswering(peer)) {
      return MakeError(absl::StatusCode::kUnavailable, reasons::kMemberUnreachable,
                       absl::StrCat("it does not reach ", peer.name(),
                                    ", which may have the unreadable writes; start or remove that member"));
    }
    if (!CoveredByBoth(legacy.writes, peer.report().version_vector).IsCoveredBy(own)) {
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberNotInSync,
                       absl::StrCat("it has yet to catch up with ", peer.name()));
    }
  }
  if (legacy.gc_watermark.IsCoveredBy(own) || own.NewestIncarnation(damaged_id) == 0) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kMemberNotEmpty,
      "its data is so old that deleted keys would return; save what is readable here with 'lamppost rescue "
      "--all' before you move either data directory away");
}

absl::StatusOr<std::optional<VersionVector>> ReadExtractBase(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kExtractBaseKey);
  if (!bytes.ok()) return bytes.status();
  if (!*bytes) return std::optional<VersionVector>();
  Decoder decoder(**bytes);
  std::optional<VersionVector> base = GetVersionVector(&decoder);
  if (!decoder.Done()) return DamagedRecord("extract");
  return base;
}

ExtractBuilder::ExtractBuilder(Identity identity, VersionVector known, bool has_witness)
    : identity_(std::move(identity)), known_(std::move(known)), has_witness_(has_witness) {}

// The epoch and the undo log let a deposed primary take back its unconfirmed writes before it sends the rest.
//
// | the damage may hide a commit | witness | a record of the undo log | why                                   |
// | only before that record      | either  | stays                    | its writes are unconfirmed            |
// | between it and the state     | no      | goes                     | an undo could take back later writes  |
// | between it and the state     | yes     | stays                    | no undone write is acknowledged       |
// | after the state, too         | either  | stays                    | it matches the latest readable commit |
//
// A node with a witness undoes only writes that its peer lacks, and only after that peer has served alone.
// Such a peer has every acknowledged write.
void ExtractBuilder::AddMeta(absl::string_view key, absl::string_view value, bool may_be_outdated,
                             WriteBatch* batch) {
  if (key == kFormatKey) {
    is_foreign_ |= value != absl::StrCat(kFormatVersion);
  } else if (key == kIdentityKey) {
    is_foreign_ |= value != EncodeIdentity(identity_);
  } else if (key == kStateKey) {
    const absl::StatusOr<State> state = DecodeState(value);
    has_state_ = state.ok();
    may_state_be_outdated_ = may_be_outdated;
    if (has_state_) state_ = *state;
  } else if (key == kEpochKey) {
    batch->Put(Space::kMeta, std::string(key), std::string(value));
  } else if (absl::StartsWith(key, kUndoKeyPrefix)) {
    const bool is_doubtful = may_be_outdated && !has_witness_;
    (is_doubtful ? &doubtful_undo_ : batch)->Put(Space::kMeta, std::string(key), std::string(value));
  }
}

// The replica on the extract needs the records of all members.
bool ExtractBuilder::Wants(absl::string_view key, absl::string_view record) const {
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  if (!CanDecode() || !view.ok() || view->origin >= state_.dictionary.origins.size()) return false;
  return IsSystemKey(key) || view->counter > known_.At(state_.dictionary.origins[view->origin]);
}

// The version may be later than the latest readable state.
void ExtractBuilder::AddData(absl::string_view key, absl::string_view record, WriteBatch* batch) {
  if (!Wants(key, record)) return;
  const absl::StatusOr<Version> version = decoder_.Decode(record);
  if (!version.ok() || !IsValidVersionOf(key, *version)) return;
  const Timestamp& write = version->timestamp;
  const bool is_own = write.origin == Origin{identity_.node_id, state_.incarnation};
  (is_own ? state_.version_vector : state_.received).Raise(write.origin, write.counter);
  state_.max_write = std::max(state_.max_write, write.counter);
  state_.log_start.Raise(write.origin, write.counter);  // An extract has no log.
  if (!known_.Covers(write)) ++lacked_versions_;
  batch->Put(Space::kData, std::string(key), std::string(record));
}

Legacy ExtractBuilder::legacy() const {
  if (lacked_versions_ == 0) return {CoveredByBoth(state_.version_vector, known_), {}, state_.cluster_id};
  return {state_.version_vector, state_.gc_watermark, state_.cluster_id};
}

WriteBatch ExtractBuilder::Finish(VersionVector heir) const {
  LAMPPOST_CHECK(CanDecode(), "an extract has a state");
  State state = state_;
  state.incarnation = 0;  // The damaged store may open again, and continue in its incarnation.
  state.clock_limit = std::max(state.clock_limit, state.max_write);
  state.recounts = state.sweeps = 0;  // An extract has no indexes.
  heir.RaiseAll(known_);
  std::string base;
  PutVersionVector(CoveredByBoth(state.version_vector, heir), &base);
  WriteBatch batch = may_state_be_outdated_ ? doubtful_undo_ : WriteBatch();
  batch.Put(Space::kMeta, std::string(kExtractBaseKey), std::move(base));
  batch.Put(Space::kMeta, std::string(kFormatKey), absl::StrCat(kFormatVersion));
  batch.Put(Space::kMeta, std::string(kIdentityKey), EncodeIdentity(identity_));
  batch.Put(Space::kMeta, std::string(kDictionaryKey), EncodeDictionary(state.dictionary));
  batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state));
  return batch;
}

}  // namespace lamppost::kv
