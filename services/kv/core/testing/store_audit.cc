#include "services/kv/core/testing/store_audit.h"

#include <algorithm>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/store/collections.h"
#include "services/kv/core/store/key_counts.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/write_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/group_element.h"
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

// Checks that each tombstone is in a TombstoneList, and that all lists together have `listed` keys.
std::string CompareTombstones(const StoreReader& store, const std::map<std::string, Version>& versions,
                              uint64_t listed) {
  std::set<std::string> named;
  for (const auto cursor = store.Scan(Space::kTombstones, "", ""); cursor->Valid(); cursor->Next()) {
    const absl::StatusOr<TombstoneList> list = DecodeTombstoneList(cursor->key(), cursor->value());
    if (!list.ok() || list->keys.empty()) return "the tombstone index has an invalid list";
    listed -= list->keys.size();
    for (const std::string& key : list->keys) {
      if (IsElementKey(key) != list->has_elements) return "the tombstone index has a key in the wrong list";
      const auto held = versions.find(key);
      if (held != versions.end() && list->Names(held->second.timestamp)) named.insert(key);
    }
  }
  for (const auto& [key, version] : versions) {
    if (version.IsTombstone() && !named.contains(key)) return "the tombstone index lacks a version";
  }
  return listed == 0 ? "" : "the state counts the listed tombstones wrongly";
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

using Elements = std::map<std::string, Version>;  // By name.

// Returns the cutoff of the key's header, or nothing unless the key has a header of this kind.
std::optional<Cutoff> CutoffOfHeader(const std::map<std::string, Version>& versions, const std::string& key,
                                     Value::Kind kind) {
  const auto header = versions.find(key);
  if (header == versions.end() || !header->second.value || header->second.value->kind != kind)
    return std::nullopt;
  return AmendmentsOf(header->second).cutoff;
}

// Returns whether each element is at the rank that the counts give it.
bool HasExactRanks(const CollectionIndex& index, Order order) {
  uint64_t rank = 0;
  const absl::Status status = index.Walk(order, {}, Direction::kForward, 0, [&](const IndexEntry& entry) {
    const std::string key =
        order == Order::kByScore ? ScoreKey(entry.score, entry.name) : std::string(entry.name);
    return index.Count(order, {key, ""}).value_or(0) == index.size() - rank && ++rank > 0;
  });
  return status.ok() && rank == index.size();
}

// Returns whether the index of a stream counts its group elements, and has each pending entry under its
// consumer.
bool HasExactGroups(const CollectionIndex& index) {
  uint64_t group_elements = 0;
  bool is_exact = true;
  const auto visit = [&](const IndexEntry& entry) {
    group_elements += IsGroupElement(Value::Kind::kStream, entry.name) ? 1 : 0;
    const std::optional<GroupElement> element = ParseGroupElement(entry.name, entry.bytes.value_or(""));
    if (!element || element->kind != GroupElement::Kind::kPending) return true;
    const std::string key = ConsumerOrderKey(element->group, element->consumer, element->id);
    return is_exact = index.Count(Order::kByConsumer, {key, key + '\0'}).value_or(0) == 1;
  };
  return index.Walk(Order::kNatural, {}, Direction::kForward, 0, visit).ok() && is_exact &&
         group_elements == index.group_elements();
}

// Checks the state and the index of one collection, and removes their keys from `index_keys`. Adds the
// collection to the hashes and counts. Removes each expected entry from a copy of the index, which must then
// be empty and free all of its records.
std::string AuditCollection(const StoreReader& store, const std::string& key, Value::Kind kind,
                            const std::optional<Cutoff>& header, const Elements& elements,
                            std::set<std::string>* index_keys, State* counted) {
  const std::string prefix = CollectionIndex::PrefixOf(key, kind);
  const std::optional<std::string> bytes = *store.Get(Space::kIndex, prefix);
  CollectionIndex::State index_state;
  CollectionState state;
  if (!bytes || !DecodeCollectionState(*bytes, /*only_for_reads=*/false, &index_state, &state).ok())
    return "has no state";
  if (state.has_header != header.has_value() || (header && *header != state.cutoff))
    return "has a state that differs from its header";
  const CollectionIndex index({&store}, key, kind, index_state);
  CollectionIndex rest({&store}, key, kind, index_state);
  index_keys->erase(prefix);
  std::set<std::string> stale;
  for (std::string from = state.stale_from; !from.empty();) {
    const std::vector<CollectionIndex::StaleEntry> entries = *index.ReadStale(from, SIZE_MAX);
    for (const CollectionIndex::StaleEntry& entry : entries) {
      if (!rest.RemoveStale(entry.tree_key).ok()) return "has a damaged index";
      if (entry.name) stale.insert(*entry.name);
    }
    from = entries.empty() ? "" : entries.back().tree_key + '\0';
  }
  uint64_t size = 0;
  uint64_t live_bytes = 0;
  uint64_t tombstones = 0;
  for (const auto& [name, version] : elements) {
    if (IsOrderedByName(kind) && !state.records.IsWithinBounds(name))
      return "has an element beyond its bounds";
    tombstones += version.IsTombstone() ? 1 : 0;
    if (version.IsTombstone()) continue;
    const std::optional<Value> shown = ShownValue(version, state.cutoff);
    const bool is_indexed = rest.Remove(name).value_or(false);
    (is_indexed && header ? counted->hash : counted->hidden_hash)
        .Add(key, *ContentHash::PartOf(EncodeElementKey({key, kind, name}), version));
    if (!is_indexed) {
      if (!stale.contains(name)) return "has an element without a present or stale entry";
      if (shown && !state.is_recounting) return "lacks a live element in its index";
      continue;
    }
    ++size;
    live_bytes += LiveBytesOf(key.size() + name.size(), version.value->bytes.size());
    std::string buffer;
    const std::optional<IndexEntry> entry = *index.Find(name, &buffer);
    if (!shown || !entry || entry->bytes.value_or(version.value->bytes) != shown->bytes)
      return "has an index entry that differs from its element";
  }
  if (tombstones != state.records.tombstones) return "counts its tombstones wrongly";
  if (live_bytes != state.indexed_bytes) return "counts its bytes wrongly";
  if (size != index.size()) return absl::StrCat("has ", size, " elements, but counts ", index.size());
  if (RankedOrderOf(kind) && !HasExactRanks(index, *RankedOrderOf(kind))) return "has a wrong rank";
  if (kind == Value::Kind::kStream && !HasExactGroups(index)) return "indexes its groups wrongly";
  if (!rest.state().tree.root.empty()) return "has an index entry without an element";
  WriteBatch removals;
  rest.WriteTo(&removals);
  for (const WriteBatch::Operation& removal : removals.operations()) index_keys->erase(removal.key);
  counted->recounts += state.is_recounting ? 1 : 0;
  const bool needs_sweep = Collections::Loaded{key, kind, index, state}.NeedsSweep();
  const std::string kinds = store.Get(Space::kIndex, SweepKey(key))->value_or("");
  if (needs_sweep != (kinds.find(static_cast<char>(kind)) != kinds.npos))
    return "is listed wrongly for the sweep";
  if (needs_sweep) counted->sweeps += index_keys->erase(SweepKey(key));
  return "";
}

std::string AuditCollections(const StoreReader& store, const std::map<std::string, Version>& versions,
                             State* counted) {
  std::map<std::pair<std::string, Value::Kind>, Elements> collections;
  for (const auto& [key, version] : versions) {
    if (version.IsHeader()) collections[{key, version.value->kind}];
    const std::optional<ElementKey> element = ParseElementKey(key);
    if (element) collections[{std::string(element->key), element->kind}].emplace(element->name, version);
  }
  std::set<std::string> index_keys;
  for (const auto cursor = store.Scan(Space::kIndex, "", ""); cursor->Valid(); cursor->Next()) {
    index_keys.emplace(cursor->key());
    const std::string stored_key = absl::StrCat(kElementKeyPrefix, cursor->key());
    const std::optional<ElementKey> owner = ParseElementKey(stored_key);
    if (owner && !owner->key.empty()) collections[{std::string(owner->key), owner->kind}];
  }
  for (const auto& [name, elements] : collections) {
    const auto& [key, kind] = name;
    const std::string wrong = AuditCollection(store, key, kind, CutoffOfHeader(versions, key, kind), elements,
                                              &index_keys, counted);
    if (!wrong.empty()) return absl::StrCat("the ", NameOf(kind), " ", key, " ", wrong);
  }
  return index_keys.empty() ? "" : "the index of the collections has a record without a use";
}

// REQUIRES: the collections have passed their audit.
uint64_t LiveBytesAt(const StoreReader& store, const std::map<std::string, Version>& versions,
                     uint64_t unix_ms) {
  uint64_t bytes = 0;
  for (const auto& [key, version] : versions) {
    if (!IsClientKey(key) || !DatabaseOf(key) || !version.IsVisible(unix_ms)) continue;
    CollectionState state;
    if (version.IsHeader()) {
      const Value::Kind kind = version.value->kind;
      CollectionIndex::State index;
      DecodeCollectionState(**store.Get(Space::kIndex, CollectionIndex::PrefixOf(key, kind)),
                            /*only_for_reads=*/false, &index, &state)
          .IgnoreError();
      if (index.size == 0 && !state.is_recounting && kind != Value::Kind::kStream) continue;
    }
    bytes += LiveBytesOf(key.size(), version.value->bytes.size()) + state.indexed_bytes;
  }
  return bytes;
}

// Compares the stored key counts with a recount, once before any value has expired, and once after all have.
std::string AuditKeyCounts(const StoreReader& store, const std::map<std::string, Version>& versions) {
  KeyCounts kept = KeyCounts::Read(store).value();
  KeyCounts counted = KeyCounts::Recount(store).value();
  const KeyCounts::OnPassed ignore = [](const std::string&, bool) {};
  for (const uint64_t unix_ms : {uint64_t{0}, kUnixMsMax}) {
    kept.MoveTo(store, unix_ms, SIZE_MAX, ignore).IgnoreError();
    if (unix_ms != 0) counted.MoveTo(store, unix_ms, SIZE_MAX, ignore).IgnoreError();
    const uint64_t live_bytes = LiveBytesAt(store, versions, unix_ms);
    if (kept.live_bytes() != live_bytes || counted.live_bytes() != live_bytes)
      return "the size of the live data is wrong";
    for (int database = 0; database < kDatabases; ++database) {
      if (kept.Of(database) != counted.Of(database)) return "the counts of the keys are wrong";
    }
  }
  return "";
}

}  // namespace

std::string Audit(const StoreReader& store) {
  const auto bytes = store.Get(Space::kMeta, kStateKey);
  if (!bytes.ok() || !*bytes) return "there is no state record";
  const absl::StatusOr<State> state = DecodeState(**bytes);
  if (!state.ok()) return "the state record cannot be read";
  VersionReader reader(&store);
  for (const auto cursor = store.Scan(Space::kData, "", ""); cursor->Valid(); cursor->Next()) {
    if (!reader.Decode(cursor->value()).ok()) return "a version cannot be read";
  }

  State counted;
  std::set<std::pair<Timestamp, std::string>> unlogged;
  std::set<std::string> expiries;
  const KeyCounts counts = KeyCounts::Read(store).value();
  const std::map<std::string, Version> versions = Dump(store, Tombstones::kIncluded);
  for (const auto& [key, version] : versions) {
    if (!IsValidVersionOf(key, version)) return "a version does not fit its key";
    if (!IsSystemKey(key) && version.IsTombstone()) ++counted.tombstones;
    if (IsClientKey(key)) ++(version.value ? counted.keys : counted.key_tombstones);
    if (version.expires_unix_ms != 0) {
      const KeyCounts::Entry entry = {key, version.timestamp.origin.node_id, version.expires_unix_ms,
                                      ParseRecord(**store.Get(Space::kData, key))->extension_ms};
      if (entry.extension_ms != 0 && counts.HasPassed(entry))
        return "an extended value has kept an old entry";
      expiries.insert(EncodeExpiryKey(entry.writer, entry.IndexedUnixMs(), key));
    }
    counted.max_write = std::max(counted.max_write, version.timestamp.counter);
    if (const auto part = ContentHash::PartOf(key, version); part && !IsElementKey(key))
      counted.hash.Add(key, *part);
    if (!state->log_start.Covers(version.timestamp)) unlogged.emplace(version.timestamp, key);
    if (!state->version_vector.Covers(version.timestamp) && !state->received.Covers(version.timestamp))
      return "the state does not account for a partially synced version";
  }
  std::string wrong = CompareLog(store, state->dictionary, std::move(unlogged));
  if (wrong.empty()) wrong = CompareTombstones(store, versions, state->listed_tombstones);
  if (wrong.empty()) wrong = Compare(store, Space::kExpiries, std::move(expiries), "expiry index");
  if (wrong.empty()) wrong = AuditCollections(store, versions, &counted);
  if (wrong.empty()) wrong = AuditKeyCounts(store, versions);
  if (!wrong.empty()) return wrong;
  if (counted.recounts != state->recounts || counted.sweeps != state->sweeps)
    return "the state counts the recounts or sweeps wrongly";
  if (counted.key_tombstones != state->key_tombstones) return "the state counts the deleted keys wrongly";
  if (counted.keys != state->keys || counted.tombstones != state->tombstones) {
    return absl::StrCat("the state counts ", state->keys, " keys and ", state->tombstones,
                        " tombstones, but the store has ", counted.keys, " and ", counted.tombstones);
  }
  if (counted.hash != state->hash || counted.hidden_hash != state->hidden_hash)
    return "the content hash does not match the stored versions";
  if (counted.max_write > state->max_write)
    return "a version has a higher counter than the latest known write";
  return "";
}

}  // namespace lamppost::kv::testing
