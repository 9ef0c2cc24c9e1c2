#include "services/kv/core/store/key_counts.h"

#include <algorithm>
#include <memory>
#include <optional>

#include "absl/algorithm/container.h"
#include "services/kv/core/store/collection_state.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// The facts about a value that the index of expiries lacks.
struct ValueFacts {
  uint64_t extension_ms = 0;
  uint64_t value_bytes = 0;
  uint64_t element_bytes = 0;
  bool is_empty = false;
};

absl::StatusOr<ValueFacts> FactsOf(const StoreReader& store, absl::string_view key,
                                   const RecordView& record) {
  ValueFacts facts = {record.extension_ms, record.value.size()};
  if (!IsCollection(*record.kind)) return facts;
  const auto bytes = store.Get(Space::kIndex, CollectionIndex::PrefixOf(key, *record.kind));
  if (!bytes.ok()) return bytes.status();
  CollectionIndex::State index;
  CollectionState state;
  if (!*bytes || !DecodeCollectionState(**bytes, /*only_for_reads=*/false, &index, &state).ok()) return facts;
  facts.element_bytes = state.ShownBytes();
  facts.is_empty = index.size == 0 && !state.is_recounting && record.kind != Value::Kind::kStream;
  return facts;
}

absl::StatusOr<ValueFacts> ReadValueFacts(const StoreReader& store, absl::string_view key) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kData, key);
  if (!bytes.ok()) return bytes.status();
  const absl::StatusOr<RecordView> record = ParseRecord(*bytes ? absl::string_view(**bytes) : "");
  return record.ok() && record->kind ? FactsOf(store, key, *record) : ValueFacts();
}

}  // namespace

absl::StatusOr<KeyCounts> KeyCounts::Read(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kCountsKey);
  if (!bytes.ok()) return bytes.status();
  KeyCounts counts;
  return *bytes && counts.Decode(**bytes) ? counts : Recount(store);
}

absl::StatusOr<KeyCounts> KeyCounts::Recount(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kDictionaryKey);
  if (!bytes.ok()) return bytes.status();
  const Dictionary dictionary = DecodeDictionary(bytes->value_or("")).value_or(Dictionary());
  KeyCounts counts;
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kData, "", kElementKeyPrefix);
  for (; cursor->Valid(); cursor->Next()) {
    const absl::StatusOr<RecordView> record = ParseRecord(cursor->value());
    if (!IsClientKey(cursor->key()) || !record.ok() || !record->kind ||
        record->origin >= dictionary.origins.size())
      continue;
    const Entry entry = {cursor->key(), dictionary.origins[record->origin].node_id, record->expires_unix_ms,
                         record->extension_ms, LiveBytesOf(cursor->key().size(), record->value.size())};
    const absl::StatusOr<ValueFacts> facts = FactsOf(store, entry.key, *record);
    if (!facts.ok()) return facts.status();
    counts.Add(entry, 1);
    counts.AddElements(entry, facts->element_bytes, 1);
    if (facts->is_empty) counts.AddEmptied(entry, 1);
  }
  if (!cursor->status().ok()) return cursor->status();
  return counts;
}

void KeyCounts::Change(absl::string_view key, uint64_t expires_unix_ms, uint64_t bytes, int sign) {
  const std::optional<int> database = DatabaseOf(key);
  if (!database) return;
  Count& count = counts_[*database];
  count.keys += sign;
  count.expiring += expires_unix_ms == 0 ? 0 : sign;
  count.expiry_sum_unix_ms += absl::int128(expires_unix_ms) * sign;
  live_bytes_ += bytes * sign;
  is_changed_ = true;
}

bool KeyCounts::HasPassed(const Entry& entry) const {
  const auto it = positions_.find(entry.writer);
  if (it == positions_.end()) return false;
  const auto& [unix_ms, key] = it->second;
  return entry.IndexedUnixMs() == unix_ms ? entry.key < key : entry.IndexedUnixMs() < unix_ms;
}

bool KeyCounts::Includes(const Entry& entry) const {
  return (entry.expires_unix_ms == 0 || !HasPassed(entry)) && DatabaseOf(entry.key);
}

void KeyCounts::Add(const Entry& entry, int sign) {
  if (entry.extension_ms != 0) extended_ += sign;
  AddUnlessPassed(entry, sign);
}

void KeyCounts::AddEmptied(const Entry& entry, int sign) {
  if (entry.expires_unix_ms != 0) expiring_emptied_ += sign;
  AddUnlessPassed(entry, -sign);
}

void KeyCounts::AddElements(const Entry& header, uint64_t bytes, int sign) {
  if (bytes == 0) return;
  is_changed_ = true;
  if (Includes(header)) live_bytes_ += bytes * sign;
}

// Sets is_changed_ even if the position has passed the value. The position in the stored counts may still be
// before the value, so the stored counts would be wrong unless they are written again.
void KeyCounts::AddUnlessPassed(const Entry& entry, int sign) {
  is_changed_ = true;
  if (entry.expires_unix_ms != 0) positions_.try_emplace(entry.writer);
  if (entry.expires_unix_ms == 0 || !HasPassed(entry))
    Change(entry.key, entry.expires_unix_ms, entry.bytes, sign);
}

absl::StatusOr<bool> KeyCounts::MoveTo(const StoreReader& store, uint64_t unix_ms, size_t visits_max,
                                       const OnPassed& on_passed) {
  const Position target = {unix_ms + 1, ""};
  const bool has_expiring =
      expiring_emptied_ > 0 || absl::c_any_of(counts_, [](const Count& each) { return each.expiring > 0; });
  for (auto& [writer, position] : positions_) {
    const bool may_pass_values = position > target || (position < target && has_expiring);
    const absl::StatusOr<bool> has_arrived =
        may_pass_values ? MoveWriter(store, writer, target, &visits_max, on_passed) : true;
    if (!has_arrived.value_or(false)) return has_arrived;
    position = target;
  }
  return true;
}

// The position moves backward if the wall clock has done so.
absl::StatusOr<bool> KeyCounts::MoveWriter(const StoreReader& store, const std::string& writer,
                                           const Position& target, size_t* room, const OnPassed& on_passed) {
  constexpr size_t kBytesForAVisit = 1024;
  Position& position = positions_.at(writer);
  const bool is_forward = position < target;
  const bool reads_values = expiring_emptied_ > 0 || extended_ > 0;
  const std::string from = EncodeExpiryKey(writer, position.first, position.second);
  const std::string to = EncodeExpiryKey(writer, target.first, target.second);
  const std::unique_ptr<Cursor> cursor =
      is_forward ? store.Scan(Space::kExpiries, from, to) : store.ScanReverse(Space::kExpiries, to, from);
  for (; cursor->Valid() && *room > 0; cursor->Next()) {
    const std::optional<uint64_t> value_bytes = DecodeExpiryValue(cursor->value());
    const bool reads = reads_values || (on_passed && !value_bytes);
    *room -= std::min(*room, reads && on_passed ? kVisitsForARead : 1);
    absl::StatusOr<ExpiryKey> entry = DecodeExpiryKey(cursor->key());
    if (!entry.ok()) continue;
    if (IsClientKey(entry->key)) {
      const absl::StatusOr<ValueFacts> facts =
          reads ? ReadValueFacts(store, entry->key) : ValueFacts{.value_bytes = value_bytes.value_or(0)};
      if (!facts.ok()) return facts.status();
      if (reads) *room -= std::min<uint64_t>(*room, facts->value_bytes / kBytesForAVisit);
      const uint64_t bytes = LiveBytesOf(entry->key.size(), facts->value_bytes) + facts->element_bytes;
      const uint64_t expires_unix_ms = entry->expires_unix_ms + facts->extension_ms;
      const bool stays = is_forward && !on_passed && expires_unix_ms >= target.first;
      if (!facts->is_empty && !stays) Change(entry->key, expires_unix_ms, bytes, is_forward ? -1 : 1);
      if (is_forward && on_passed) on_passed(entry->key, facts->extension_ms != 0);
    }
    position = {entry->expires_unix_ms, std::move(entry->key)};
    if (is_forward) position.second.push_back('\0');
  }
  if (!cursor->status().ok()) return cursor->status();
  return !cursor->Valid();
}

void KeyCounts::WriteTo(WriteBatch* batch) {
  if (!std::exchange(is_changed_, false)) return;
  std::string out;
  for (const Count& count : counts_) {
    PutVarint(count.keys, &out);
    PutVarint(count.expiring, &out);
    PutVarint(absl::Int128High64(count.expiry_sum_unix_ms), &out);
    PutVarint(absl::Int128Low64(count.expiry_sum_unix_ms), &out);
  }
  PutVarint(expiring_emptied_, &out);
  PutVarint(extended_, &out);
  PutVarint(expired_, &out);
  PutVarint(positions_.size(), &out);
  for (const auto& [writer, position] : positions_) {
    PutString(writer, &out);
    PutVarint(position.first, &out);
    PutString(position.second, &out);
  }
  PutVarint(live_bytes_, &out);
  batch->Put(Space::kMeta, std::string(kCountsKey), std::move(out));
}

bool KeyCounts::Decode(absl::string_view bytes) {
  Decoder decoder(bytes);
  bool is_plausible = true;
  const auto number = [&] {
    const uint64_t value = decoder.Varint();
    is_plausible &= value < uint64_t{1} << 48;
    return static_cast<int64_t>(value);
  };
  for (Count& count : counts_) {
    count.keys = number();
    count.expiring = number();
    const int64_t high = number();
    count.expiry_sum_unix_ms = absl::MakeInt128(high, decoder.Varint());
  }
  expiring_emptied_ = number();
  extended_ = number();
  expired_ = decoder.Varint();
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    Position& position = positions_[decoder.String()];
    position = {decoder.Varint(), decoder.String()};
  }
  live_bytes_ = number();
  return decoder.Done() && is_plausible;
}

}  // namespace lamppost::kv
