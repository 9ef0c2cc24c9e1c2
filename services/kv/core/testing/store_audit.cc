#include "services/kv/core/testing/store_audit.h"

#include <algorithm>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/write_log.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv::testing {

std::map<std::string, Version> Dump(const StoreReader& store, Tombstones tombstones) {
  std::map<std::string, Version> dump;
  VersionReader versions(&store);
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kData, "", "");
  for (; cursor->Valid(); cursor->Next()) {
    absl::StatusOr<Version> version = versions.Decode(cursor->value());
    LAMPPOST_CHECK(version.ok(), "a stored version cannot be read");
    if (version->IsTombstone() && tombstones == Tombstones::kLeftOut) continue;
    dump.emplace(std::string(cursor->key()), *std::move(version));
  }
  return dump;
}

Dictionary DictionaryOf(const WriteBatch& batch) {
  for (const WriteBatch::Operation& operation : batch.operations()) {
    if (operation.space == Space::kMeta && operation.key == kStateKey)
      return DecodeState(operation.value.value_or("")).value_or(State()).dictionary;
  }
  return {};
}

namespace {

// Checks that the space has exactly these keys. Returns the difference, or an empty string.
std::string Compare(const StoreReader& store, Space space, std::set<std::string> expected, const char* name) {
  const std::unique_ptr<Cursor> cursor = store.Scan(space, "", "");
  for (; cursor->Valid(); cursor->Next()) {
    if (expected.erase(std::string(cursor->key())) == 0)
      return absl::StrCat("the ", name, " has an entry without a version");
  }
  return expected.empty() ? "" : absl::StrCat("the ", name, " lacks a version");
}

// Checks that the log names these versions. Returns the difference, or an empty string.
std::string CompareLog(const StoreReader& store, const Dictionary& dictionary,
                       std::set<std::pair<Timestamp, std::string>> expected) {
  for (const auto cursor = store.Scan(Space::kLog, "", ""); cursor->Valid(); cursor->Next()) {
    const absl::StatusOr<SegmentKey> segment = DecodeSegmentKey(cursor->key());
    if (!segment.ok() || segment->origin >= dictionary.origins.size()) return "the log has an invalid key";
    const absl::Status status = ReadSegment(cursor->value(), [&](uint64_t counter, absl::string_view key) {
      if (counter > segment->last_counter) return;
      expected.erase({{counter, dictionary.origins[segment->origin]}, std::string(key)});
    });
    if (!status.ok()) return "a segment of the log cannot be read";
  }
  return expected.empty() ? "" : "the log lacks a version";
}

}  // namespace

std::string Audit(const StoreReader& store) {
  const auto bytes = store.Get(Space::kMeta, kStateKey);
  if (!bytes.ok() || !*bytes) return "there is no state record";
  const absl::StatusOr<State> state = DecodeState(**bytes);
  if (!state.ok()) return "the state record cannot be read";

  State counted;
  std::set<std::pair<Timestamp, std::string>> unlogged;
  std::set<std::string> tombstones;
  std::set<std::string> expiries;
  for (const auto& [key, version] : Dump(store, Tombstones::kIncluded)) {
    if (!IsSystemKey(key)) ++(version.IsTombstone() ? counted.tombstones : counted.keys);
    if (version.expires_unix_ms != 0) {
      expiries.insert(EncodeExpiryKey(version.timestamp.origin.node_id, version.expires_unix_ms, key));
    }
    counted.max_write = std::max(counted.max_write, version.timestamp.counter);
    if (const auto part = ContentHash::PartOf(key, version)) counted.hash.Add(key, *part);
    if (!state->log_start.Covers(version.timestamp)) unlogged.emplace(version.timestamp, key);
    if (!state->version_vector.Covers(version.timestamp) && !state->received.Covers(version.timestamp))
      return "the state does not account for a partially synced version";
    if (version.IsTombstone()) tombstones.insert(EncodeTombstoneKey(version.timestamp.counter, key));
  }
  std::string wrong = CompareLog(store, state->dictionary, std::move(unlogged));
  if (wrong.empty()) wrong = Compare(store, Space::kTombstones, std::move(tombstones), "tombstone index");
  if (wrong.empty()) wrong = Compare(store, Space::kExpiries, std::move(expiries), "expiry index");
  if (!wrong.empty()) return wrong;
  if (counted.keys != state->keys || counted.tombstones != state->tombstones) {
    return absl::StrCat("the state counts ", state->keys, " keys and ", state->tombstones,
                        " tombstones, but the store has ", counted.keys, " and ", counted.tombstones);
  }
  if (!(counted.hash == state->hash)) return "the content hash does not match the stored versions";
  if (counted.max_write > state->max_write)
    return "a version has a higher counter than the latest known write";
  return "";
}

}  // namespace lamppost::kv::testing
