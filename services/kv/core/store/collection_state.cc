#include "services/kv/core/store/collection_state.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::kv {
namespace {

constexpr size_t kBoundBytesMax = 32;

}  // namespace

void CollectionState::Records::AddName(absl::string_view name) {
  name = name.substr(0, kBoundBytesMax);
  if (greatest.empty() || name < least) least.assign(name.data(), name.size());
  if (name > greatest) greatest.assign(name.data(), name.size());
}

bool CollectionState::Records::IsWithinBounds(absl::string_view name) const {
  name = name.substr(0, kBoundBytesMax);
  return name.empty() || (least <= name && name <= greatest);
}

std::string EncodeCollectionState(const CollectionIndex::State& index, const CollectionState& state) {
  constexpr size_t kUsualBytes = 128;
  std::string out;
  out.reserve(kUsualBytes + index.tree.root.size());
  PutVarint(index.generation, &out);
  PutVarint(index.size, &out);
  PutVarint(index.group_elements, &out);
  PutVarint(index.tree.last_number, &out);
  PutString(index.tree.root, &out);
  out.push_back(state.is_recounting ? 1 : 0);
  out.push_back(state.has_header ? 1 : 0);
  PutCutoff(state.cutoff, &out);
  PutVarint(state.cutoff_counter, &out);
  PutVarint(state.indexed_writes.size(), &out);
  for (const auto& [origin, counters] : state.indexed_writes) {
    PutTimestampOrNone({counters.newest, origin}, &out);
    PutVarint(counters.oldest, &out);
  }
  PutVersionVector(state.stale_writes, &out);
  PutBigEndian64(state.indexed_hash.high, &out);
  PutBigEndian64(state.indexed_hash.low, &out);
  PutVarint(state.indexed_bytes, &out);
  PutString(state.stale_from, &out);
  PutString(state.cursor, &out);
  PutVarint(state.awaited_counter, &out);
  PutVarint(state.records.tombstones, &out);
  PutString(state.records.least, &out);
  PutString(state.records.greatest, &out);
  return out;
}

absl::Status DecodeCollectionState(absl::string_view bytes, bool only_for_reads,
                                   CollectionIndex::State* index, CollectionState* state) {
  TimestampDecoder decoder(bytes);
  index->generation = decoder.Varint();
  index->size = decoder.Varint();
  index->group_elements = decoder.Varint();
  PageTree::State tree;
  tree.last_number = decoder.Varint();
  tree.root = decoder.String();
  if (!tree.IsValid() || index->group_elements > index->size) return DamagedRecord("collection");
  index->tree = std::move(tree);
  state->is_recounting = decoder.Byte() != 0;
  if (only_for_reads && !state->is_recounting && decoder.ok()) return absl::OkStatus();
  state->has_header = decoder.Byte() != 0;
  state->cutoff = decoder.GetCutoff();
  state->cutoff_counter = decoder.Varint();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    const Timestamp newest = decoder.GetTimestamp();
    state->indexed_writes[newest.origin] = {decoder.Varint(), newest.counter};
  }
  state->stale_writes = GetVersionVector(&decoder);
  state->indexed_hash = {decoder.BigEndian64(), decoder.BigEndian64()};
  state->indexed_bytes = decoder.Varint();
  state->stale_from = decoder.String();
  state->cursor = decoder.String();
  state->awaited_counter = decoder.Varint();
  state->records = {decoder.Varint(), decoder.String(), decoder.String()};
  return decoder.IsValid() ? absl::OkStatus() : DamagedRecord("collection");
}

// Copies short values into the index. A long value is copied in two cases: if the element was incremented,
// because its version may then hold a value other than `shown`; and if a second order (collection_index.h) is
// derived from the value.
IndexEntry IndexEntryOf(absl::string_view name, const Version& version, const Value& shown,
                        Value::Kind kind) {
  const bool is_copied = shown.bytes.size() <= CollectionIndex::kCopiedBytesMax ||
                         !version.amendments.empty() || kind == Value::Kind::kSortedSet ||
                         IsGroupElement(kind, name);
  return {name, version.timestamp.counter, shown.kind,
          is_copied ? std::make_optional<absl::string_view>(shown.bytes) : std::nullopt};
}

// Skipping an entry by its counter is safe even if the element has a newer version by now: when the element
// changed, it was indexed again or got a new stale entry.
absl::Status ContinueRecount(Value::Kind kind, FindElement find, OnRecounted on_recounted,
                             CollectionIndex* index, CollectionState* state, size_t* budget) {
  constexpr size_t kEntriesAtOnce = 1024;
  constexpr size_t kSkippedForOne = 16;
  constexpr size_t kBytesForOne = 4096;
  while (state->is_recounting && *budget > 0) {
    const absl::StatusOr<std::vector<CollectionIndex::StaleEntry>> stale =
        index->ReadStale(state->cursor, std::min(*budget, kEntriesAtOnce));
    if (!stale.ok()) return stale.status();
    size_t cost = 1 + stale->size() / kSkippedForOne;
    size_t bytes = 0;
    absl::string_view last_tree_key;
    for (const auto& [tree_key, name, counter] : *stale) {
      if (bytes / kBytesForOne >= *budget) break;
      last_tree_key = tree_key;
      bytes += tree_key.size();
      if (!name || state->cutoff.EndsAllUpTo(counter)) continue;
      ++cost;
      const absl::StatusOr<const Version*> version = find(*name);
      if (!version.ok()) return version.status();
      if (*version != nullptr && (*version)->value) bytes += (*version)->value->bytes.size();
      const std::optional<Value> shown = *version ? ShownValue(**version, state->cutoff) : std::nullopt;
      if (!shown) continue;
      const absl::StatusOr<bool> existed = index->Put(IndexEntryOf(*name, **version, *shown, kind));
      if (!existed.ok()) return existed.status();
      if (!*existed) on_recounted(*name, **version);
    }
    state->is_recounting = !stale->empty();
    state->cursor = stale->empty() ? "" : std::string(last_tree_key) + '\0';
    *budget -= std::min(*budget, cost + bytes / kBytesForOne);
  }
  return absl::OkStatus();
}

}  // namespace lamppost::kv
