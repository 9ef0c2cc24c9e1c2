#include "services/kv/core/store/salvage.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "services/common/check.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

constexpr size_t kOperationsPerBatch = 1000;
constexpr size_t kBytesPerBatch = size_t{4} << 20;

bool IsFull(const WriteBatch& batch) {
  return batch.operations().size() >= kOperationsPerBatch || batch.bytes() >= kBytesPerBatch;
}

}  // namespace

void Salvage::NextStep() {
  step_ = static_cast<Step>(static_cast<int>(step_) + 1);
  position_.clear();
}

absl::StatusOr<bool> Salvage::Next(WriteBatch* batch) {
  LAMPPOST_CHECK(batch->empty(), "each step of a salvage gets an empty batch");
  while (batch->empty() && step_ != Step::kDone) {
    absl::Status status;
    switch (step_) {
      case Step::kBegin:
        status = Begin(batch);
        break;
      case Step::kClear:
        status = Clear(batch);
        break;
      case Step::kVersions:
        status = Rebuild(batch);
        break;
      case Step::kEnd:
        state_.log_start = state_.received;
        batch->Put(Space::kMeta, std::string(kDictionaryKey), EncodeDictionary(state_.dictionary));
        batch->Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
        batch->Remove(Space::kMeta, std::string(kSalvageKey));
        NextStep();
        break;
      case Step::kDone:
        break;
    }
    if (!status.ok()) return status;
  }
  return !batch->empty();
}

// Keeps the facts that the versions do not contain: used counters, the GC watermark, and whether the node was
// removed. If the state is lost, derives lower bounds from the versions.
absl::Status Salvage::Begin(WriteBatch* batch) {
  const absl::StatusOr<std::optional<std::string>> identity_bytes = store_->Get(Space::kMeta, kIdentityKey);
  if (!identity_bytes.ok()) return identity_bytes.status();
  const absl::StatusOr<Identity> identity = DecodeIdentity(identity_bytes->value_or(""));
  if (!identity.ok()) return identity.status();
  node_id_ = identity->node_id;
  if (absl::StatusOr<State> state = ReadState(*store_); state.ok()) state_ = *std::move(state);
  // Either copy of the dictionary may be lost or outdated. The longer one includes the other.
  if (const auto bytes = store_->Get(Space::kMeta, kDictionaryKey); bytes.ok() && *bytes) {
    absl::StatusOr<Dictionary> copy = DecodeDictionary(**bytes);
    if (copy.ok() && (*bytes)->size() > EncodeDictionary(state_.dictionary).size())
      state_.dictionary = *std::move(copy);
  }
  state_.version_vector = VersionVector();
  state_.received = VersionVector();
  state_.keys = 0;
  state_.tombstones = 0;
  state_.hash = ContentHash();
  state_.refilling = true;
  batch->Put(Space::kMeta, std::string(kFormatKey), std::to_string(kFormatVersion));
  batch->Put(Space::kMeta, std::string(kSalvageKey), "");
  NextStep();
  return absl::OkStatus();
}

// Starts over until nothing is left, because removing an entry can uncover another one whose deletion was in
// a lost file. The results of requests may be missing, too, so their retries have to write again.
absl::Status Salvage::Clear(WriteBatch* batch) {
  for (const Space space : {Space::kLog, Space::kTombstones, Space::kExpiries, Space::kRequests}) {
    const std::unique_ptr<Cursor> cursor = store_->Scan(space, "", "");
    for (; cursor->Valid() && !IsFull(*batch); cursor->Next())
      batch->Remove(space, std::string(cursor->key()));
    if (!batch->empty() || !cursor->status().ok()) return cursor->status();
  }
  NextStep();
  return absl::OkStatus();
}

absl::Status Salvage::Rebuild(WriteBatch* batch) {
  const std::unique_ptr<Cursor> cursor = store_->Scan(Space::kData, position_, "");
  for (; cursor->Valid() && !IsFull(*batch); cursor->Next()) {
    const std::string key(cursor->key());
    position_ = key + '\0';
    const absl::StatusOr<Version> version = decoder_.Decode(cursor->value());
    if (version.ok() && CheckStoredKey(key).ok()) {
      Count(key, *version, batch);
    } else {
      batch->Remove(Space::kData, key);
      ++removed_;
    }
  }
  if (!cursor->Valid() && cursor->status().ok()) NextStep();
  return cursor->status();
}

void Salvage::Count(const std::string& key, const Version& version, WriteBatch* batch) {
  const Timestamp& timestamp = version.timestamp;
  state_.received.Raise(timestamp.origin, timestamp.counter);
  if (version.IsTombstone()) batch->Put(Space::kTombstones, EncodeTombstoneKey(timestamp.counter, key), "");
  if (version.expires_unix_ms != 0) {
    batch->Put(Space::kExpiries, EncodeExpiryKey(timestamp.origin.node_id, version.expires_unix_ms, key), "");
  }
  if (!IsSystemKey(key)) {
    uint64_t& count = version.IsTombstone() ? state_.tombstones : state_.keys;
    ++count;
  }
  if (const auto part = ContentHash::PartOf(key, version)) state_.hash.Add(key, *part);
  state_.max_write = std::max(state_.max_write, timestamp.counter);
  state_.clock_limit = std::max(state_.clock_limit, timestamp.counter);
  if (timestamp.origin.node_id != node_id_) return;
  state_.incarnation = std::max(state_.incarnation, timestamp.origin.incarnation);
  if (state_.birth == 0 || timestamp.origin.incarnation < state_.birth)
    state_.birth = timestamp.origin.incarnation;
}

}  // namespace lamppost::kv
