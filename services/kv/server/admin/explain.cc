#include "services/kv/server/admin/explain.h"

#include <memory>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/clock_proto.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/codec/codec.h"
#include "services/kv/server/codec/collection_codec.h"

namespace lamppost::kv {
namespace {

v1::ArrivalWay WayToProto(Arrival::Way way) {
  switch (way) {
    case Arrival::Way::kUnknown:
      return v1::ARRIVAL_WAY_UNKNOWN;
    case Arrival::Way::kWritten:
      return v1::ARRIVAL_WAY_WRITTEN;
    case Arrival::Way::kLive:
      return v1::ARRIVAL_WAY_LIVE;
    case Arrival::Way::kCatchUp:
      return v1::ARRIVAL_WAY_CATCH_UP;
    case Arrival::Way::kFull:
      return v1::ARRIVAL_WAY_FULL;
    case Arrival::Way::kRepair:
      return v1::ARRIVAL_WAY_REPAIR;
    case Arrival::Way::kRestored:
      return v1::ARRIVAL_WAY_RESTORED;
  }
  return v1::ARRIVAL_WAY_UNSPECIFIED;
}

// Returns the size of the added writes.
size_t ExplainElement(const ElementKey& element, const Version& version, const Cutoff& cutoff,
                      v1::ExplainResponse* response) {
  const ElementState state = ElementStateOf(version);
  size_t bytes = state.value ? state.value->bytes.size() : 0;
  const auto add = [&](const Timestamp& shown, const Timestamp& judged) {
    bytes += element.name.size();
    v1::FieldWrite* const write = response->add_field_writes();
    write->set_field(std::string(element.name));
    lamppost::ToProto(shown, write->mutable_version());
    write->set_hidden(!cutoff.IsLive(judged));
    return write;
  };
  if (state.put.counter != 0) {
    v1::FieldWrite* const write = add(state.put, state.put);
    if (!state.value) write->set_removed(true);
    if (state.value && element.kind == Value::Kind::kMap) ToProto(*state.value, write->mutable_value());
  }
  for (const auto& [origin, run] : state.runs) {
    const auto& [integer, real] = run.sum;
    add({run.last, origin}, {run.first, origin})
        ->set_increments(real ? ScoreText(*real + static_cast<double>(integer)) : ToDecimal(integer));
  }
  return bytes;
}

absl::Status ExplainFields(const StoreReader& snapshot, const Version& header,
                           const v1::ExplainRequest& request, v1::ExplainResponse* response) {
  constexpr int kWritesMax = 1000;
  constexpr size_t kBytesMax = size_t{256} << 10;
  if (!header.value || !HasFields(header.value->kind)) return absl::OkStatus();
  const std::string first = EncodeElementKey({request.key(), header.value->kind, request.field()});
  const std::unique_ptr<Cursor> cursor =
      snapshot.Scan(Space::kData, first, request.has_field() ? first + '\0' : KeysWithPrefix(first).end);
  const Cutoff cutoff = AmendmentsOf(header).cutoff;
  VersionReader versions(&snapshot);
  for (size_t bytes = 0; cursor->Valid(); cursor->Next()) {
    if (response->field_writes_size() >= kWritesMax || bytes >= kBytesMax) {
      response->set_has_more_field_writes(true);
      break;
    }
    const absl::StatusOr<Version> version = versions.Decode(cursor->value());
    if (!version.ok()) return version.status();
    bytes += ExplainElement(*ParseElementKey(cursor->key()), *version, cutoff, response);
  }
  return cursor->status();
}

absl::Status ExplainCurrent(const StoreReader& snapshot, const v1::ExplainRequest& request,
                            v1::ExplainResponse* response) {
  absl::StatusOr<std::optional<Version>> found = VersionReader(&snapshot).Get(request.key());
  if (!found.ok() || !*found) return found.status();
  std::optional<Version>& version = *found;
  absl::Status status = ExplainFields(snapshot, *version, request, response);
  if (status.ok()) status = CompleteHeader(snapshot, request.key(), {.fields = true}, &*version);
  if (!status.ok()) return status;
  if (request.has_field() && version->value && !HasFields(version->value->kind))
    return WrongType(request.key(), version->value->kind, "a map or a set");
  ToProto(*version, response->mutable_current());
  response->set_expired(!response->current().deleted() && version->IsExpired(UnixMs()));
  v1::Arrival* const arrival = response->mutable_arrival();
  arrival->set_way(WayToProto(version->arrival.way));
  arrival->set_from(version->arrival.from);
  if (version->arrival.unix_ms != 0) ToProto(version->arrival.unix_ms, arrival->mutable_at());
  return absl::OkStatus();
}

// Adds the key's entries of the conflict ledger, the latest losers first.
absl::Status ExplainRivals(const Store& store, const std::string& key, v1::ExplainResponse* response) {
  std::string end(kConflictKeyPrefix);
  ++end.back();
  const std::unique_ptr<Cursor> cursor = store.ScanReverse(Space::kData, kConflictKeyPrefix, end);
  const std::string key_end = ConflictKeyEnd(key);
  uint64_t bytes = 0;
  VersionReader versions(&store);
  for (; cursor->Valid(); cursor->Next()) {
    if (response->rivals_size() >= kRivalsMax || bytes >= kConflictBytesMax) {
      response->set_has_more_rivals(true);  // The remaining entries may belong to other keys.
      break;
    }
    bytes += cursor->key().size();
    if (!absl::EndsWith(cursor->key(), key_end)) continue;
    const absl::StatusOr<Version> version = versions.Decode(cursor->value());
    if (!version.ok()) return version.status();
    if (!version->IsVisible(UnixMs())) continue;
    const absl::StatusOr<Conflict> conflict = ReadConflict(cursor->key(), *version);
    if (!conflict.ok()) return conflict.status();
    bytes += cursor->value().size();
    ToProto(*conflict, response->add_rivals());
  }
  return cursor->status();
}

void AddBlocker(const std::string& node_id, const std::string& address, std::string detail,
                v1::ExplainResponse* response) {
  v1::StabilityBlocker* const blocker = response->add_blocked_by();
  blocker->set_node_id(node_id);
  blocker->set_address(address);
  blocker->set_detail(std::move(detail));
}

}  // namespace

absl::Status ExplainStored(const Store& store, const v1::ExplainRequest& request,
                           v1::ExplainResponse* response) {
  if (absl::Status status = CheckPublicKey(request.key()); !status.ok()) return status;
  response->set_key(request.key());
  if (absl::Status status = ExplainCurrent(*store.Snapshot(), request, response); !status.ok()) return status;
  return ExplainRivals(store, request.key(), response);
}

void ExplainStability(const ReplicatorView& replicator, v1::ExplainResponse* response) {
  response->set_members(static_cast<uint32_t>(replicator.members().count()));
  if (!response->has_current()) return;
  const Timestamp version = lamppost::FromProto(response->current().version());
  const auto progress = [&](const VersionVector& version_vector) {
    return absl::StrCat("has ", ToString(version.origin), " up to ", version_vector.At(version.origin),
                        " only");
  };
  if (!replicator.data().durable().Covers(version)) {
    AddBlocker(replicator.me().node_id, "", progress(replicator.data().durable()), response);
  }
  for (const Peer& peer : replicator.peers()) {
    if (peer.is_retired() || (peer.has_answered() && peer.report().durable_version_vector.Covers(version)))
      continue;
    AddBlocker(peer.node_id(), peer.address(),
               peer.has_answered() ? progress(peer.report().durable_version_vector)
                                   : "has not responded since this node started",
               response);
  }
  response->set_stable(response->blocked_by().empty());
}

}  // namespace lamppost::kv
