#include "clients/cli/recovery/readable_store.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::cli {
namespace {

// Returns the bounds of the stored keys of all elements of a key. Neither is the key of an element.
kv::KeyRange ElementRangeOf(absl::string_view key) {
  return kv::KeysWithPrefix(absl::StrCat(kv::kElementKeyPrefix, key, absl::string_view("\0", 1)));
}

}  // namespace

std::optional<kv::Version> ReadableStore::Add(const kv::ReadableEntry& entry) {
  if (entry.space == kv::Space::kMeta) {
    AddMeta(entry);
    return std::nullopt;
  }
  std::optional<kv::Version> version = Decode(entry.key, entry.value);
  if (kv::IsSystemKey(entry.key)) return version;
  if (entry.may_be_outdated || !version) outdated_keys_.emplace(kv::OwnerOf(entry.key));
  if (!version) return version;
  if (version->value && kv::IsClientKey(entry.key)) ++keys_;
  if (version->value && kv::IsClientKey(entry.key) && !kv::IsInternalKey(entry.key)) ++public_keys_;
  if (!version->value && !entry.may_be_outdated) ++tombstones_;
  if (version->IsHeader()) collections_.emplace_back(entry.key);
  return version;
}

void ReadableStore::AddMeta(const kv::ReadableEntry& entry) {
  const auto adopt = [this](const kv::Dictionary& other) {
    if (other.origins.size() + other.floor.size() > dictionary_.origins.size() + dictionary_.floor.size())
      dictionary_ = other;
  };
  if (entry.key == kv::kIdentityKey) identity_ = kv::DecodeIdentity(entry.value).value_or(kv::Identity());
  if (entry.key == kv::kDictionaryKey) adopt(kv::DecodeDictionary(entry.value).value_or(kv::Dictionary()));
  if (absl::StartsWith(entry.key, kv::kUndoKeyPrefix)) undo_records_.emplace(entry.key, entry.value);
  if (entry.key != kv::kStateKey) return;
  const absl::StatusOr<kv::State> state = kv::DecodeState(entry.value);
  if (!state.ok()) return;
  state_ = *state;
  has_latest_state_ = !entry.may_be_outdated;
  adopt(state_.dictionary);
}

// Without its entries in the dictionary, a record still has a value and a counter.
std::optional<kv::Version> ReadableStore::Decode(absl::string_view stored_key, absl::string_view record) {
  const absl::StatusOr<kv::RecordView> view = kv::ParseRecord(record);
  if (!view.ok() || !kv::CheckStoredKey(stored_key).ok()) return std::nullopt;
  absl::StatusOr<kv::Version> version = decoder_.Decode(record);
  if (!version.ok()) {
    version = kv::Version();
    version->timestamp = {view->counter, {std::string(kUnknownNode), 0}};
    if (view->kind) version->value = kv::Value{*view->kind, std::string(view->value)};
    version->expires_unix_ms = view->expires_unix_ms;
    version->amendments = std::string(view->amendments);
  }
  if (!kv::IsValidVersionOf(stored_key, *version)) return std::nullopt;
  return *std::move(version);
}

// The identity is in the oldest file, and the state in the newest one.
Origin ReadableStore::Owner() const {
  for (const auto& [origin, counter] : state_.version_vector) {
    if (origin.incarnation == state_.incarnation) return origin;
  }
  return {identity_.node_id, state_.version_vector.NewestIncarnation(identity_.node_id)};
}

std::map<std::string, std::string> ReadableStore::RecordsBeforeUnconfirmed(uint64_t kept_counter) const {
  return kv::UndoLog::EarlierRecords(undo_records_, std::max(kept_counter, state_.final_undoable_counter));
}

std::optional<uint64_t> ReadableStore::Missing(uint64_t stored, uint64_t readable) const {
  return has_latest_state_ ? std::make_optional(stored - std::min(stored, readable)) : std::nullopt;
}

bool ReadableStore::MayHideBetween(absl::string_view first, absl::string_view last) const {
  return std::ranges::any_of(gaps_, [&](const kv::UnreadableKeys& gap) {
    return gap.first <= last && (!gap.last || first <= *gap.last);
  });
}

std::set<std::string> ReadableStore::AffectedKeys() const {
  std::set<std::string> keys = outdated_keys_;
  for (const std::string& key : collections_) {
    if (const kv::KeyRange range = ElementRangeOf(key); MayHideBetween(range.start, range.end))
      keys.insert(key);
  }
  return keys;
}

std::pair<Versions::const_iterator, Versions::const_iterator> ElementsOf(absl::string_view key,
                                                                         const Versions& versions) {
  const kv::KeyRange range = ElementRangeOf(key);
  return {versions.lower_bound(range.start), versions.lower_bound(range.end)};
}

std::optional<kv::Version> GuessHeader(absl::string_view key, const kv::Version* known,
                                       const Versions& versions) {
  kv::Amendments amendments = known == nullptr ? kv::Amendments() : kv::AmendmentsOf(*known);
  kv::Version header;
  Timestamp first;
  absl::uint128 last_id = 0;
  for (auto [it, end] = ElementsOf(key, versions); it != end; ++it) {
    const std::optional<kv::Version> live = kv::LiveContent(it->second, amendments.cutoff);
    if (!live || (known != nullptr && live->timestamp <= known->timestamp)) continue;
    const kv::ElementKey element = *kv::ParseElementKey(it->first);
    if (element.kind == kv::Value::Kind::kStream && !kv::IsGroupElement(element.kind, element.name))
      last_id = std::max(last_id, kv::StreamIdOf(element.name));
    if (first.counter == 0 || live->timestamp < first) first = live->timestamp;
    if (it->second.timestamp < header.timestamp) continue;
    header.timestamp = it->second.timestamp;
    header.causal_context = it->second.causal_context;
    header.value = kv::Value{element.kind, ""};
  }
  if (!header.value) return std::nullopt;
  if (known == nullptr || known->value != header.value) {
    const kv::Cutoff cutoff = std::exchange(amendments, {}).cutoff;
    amendments.cutoff = cutoff;
    amendments.created = first;
  }
  amendments.additions = {header.timestamp};
  amendments.size = std::max<uint64_t>(amendments.size, 1);
  amendments.is_take = false;
  if (header.value->kind == kv::Value::Kind::kStream)
    amendments.stream.last_id = std::max(amendments.stream.last_id, last_id);
  header.expires_unix_ms = amendments.ExpiresUnixMs();
  header.amendments = kv::EncodeAmendments(amendments);
  return header;
}

}  // namespace lamppost::cli
