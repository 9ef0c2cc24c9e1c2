#include "services/kv/core/store/record.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/key_sequence.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// Flags in the encoded State.
constexpr uint8_t kRemoved = 0x01;
constexpr uint8_t kHasKeyTombstones = 0x02;
constexpr uint8_t kJoined = 0x04;
constexpr uint8_t kFilling = 0x08;
constexpr uint8_t kHasHiddenHash = 0x10;
constexpr uint8_t kHasClusterId = 0x20;
constexpr uint8_t kClusterIdIsFinal = 0x40;
constexpr uint8_t kHasKeyGcWatermark = 0x80;  // Otherwise it equals the GC watermark.
// A second byte of flags, which is omitted if none of them is set.
constexpr uint8_t kIsPair = 0x01;
constexpr uint8_t kHasClientWrites = 0x02;

void PutTimestamp(const Timestamp& timestamp, std::string* out) {
  PutVarint(timestamp.counter, out);
  PutOrigin(timestamp.origin, out);
}

Timestamp GetTimestamp(Decoder* decoder) {
  Timestamp timestamp;
  timestamp.counter = decoder->Varint();
  timestamp.origin = decoder->GetOrigin();
  return timestamp;
}

}  // namespace

KeyRange KeysWithPrefix(absl::string_view prefix) {
  KeyRange range{std::string(prefix), std::string(prefix)};
  while (!range.end.empty() && range.end.back() == '\xff') range.end.pop_back();
  if (!range.end.empty()) range.end.back() = static_cast<char>(static_cast<uint8_t>(range.end.back()) + 1);
  return range;
}

void PutRequestTag(const RequestTag& tag, std::string* out) {
  PutString(tag.id, out);
  PutBigEndian64(tag.fingerprint, out);
  out->push_back(static_cast<char>(tag.before));
}

void PutVersionVector(const VersionVector& version_vector, std::string* out) {
  PutVarint(version_vector.size(), out);
  for (const auto& [origin, counter] : version_vector) {
    PutOrigin(origin, out);
    PutVarint(counter, out);
  }
}

VersionVector GetVersionVector(Decoder* decoder) {
  VersionVector version_vector;
  for (uint64_t left = decoder->Count(); left > 0; --left) {
    const Origin origin = decoder->GetOrigin();
    version_vector.Raise(origin, decoder->Varint());
  }
  return version_vector;
}

RequestTag GetRequestTag(Decoder* decoder) {
  RequestTag tag;
  tag.id = decoder->String();
  tag.fingerprint = decoder->BigEndian64();
  tag.before = decoder->Byte() == 0 ? RequestTag::Before::kAbsent : RequestTag::Before::kPresent;
  return tag;
}

absl::Status DamagedRecord(absl::string_view kind) {
  return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                   absl::StrCat("a stored ", kind, " record cannot be read: the data is corrupt"));
}

std::string EncodeDictionary(const Dictionary& dictionary) {
  std::string out;
  PutVarint(dictionary.origins.size(), &out);
  for (const Origin& origin : dictionary.origins) PutOrigin(origin, &out);
  PutVarint(dictionary.floor.size(), &out);
  for (const Dictionary::FloorEntry& entry : dictionary.floor) {
    PutVarint(entry.origin, &out);
    PutVarint(entry.counter, &out);
  }
  return out;
}

absl::StatusOr<Dictionary> DecodeDictionary(absl::string_view bytes) {
  Decoder decoder(bytes);
  Dictionary dictionary;
  dictionary.origins.resize(decoder.Count());
  for (Origin& origin : dictionary.origins) origin = decoder.GetOrigin();
  dictionary.floor.resize(decoder.Count());
  for (Dictionary::FloorEntry& entry : dictionary.floor) {
    const uint64_t origin = decoder.Varint();
    if (origin >= dictionary.origins.size()) return DamagedRecord("dictionary");
    entry = {static_cast<OriginNumber>(origin), decoder.Varint()};
  }
  std::vector<Origin> sorted = dictionary.origins;
  std::sort(sorted.begin(), sorted.end());
  if (!decoder.Done() || std::adjacent_find(sorted.begin(), sorted.end()) != sorted.end())
    return DamagedRecord("dictionary");
  return dictionary;
}

std::string ClusterId::ToHex() const {
  return absl::StrCat(absl::Hex(value, absl::kZeroPad16));
}

std::string EncodeIdentity(const Identity& identity) {
  std::string out;
  PutString(identity.node_id, &out);
  PutString(identity.cluster, &out);
  return out;
}

absl::StatusOr<Identity> DecodeIdentity(absl::string_view bytes) {
  Decoder decoder(bytes);
  Identity identity;
  identity.node_id = decoder.String();
  identity.cluster = decoder.String();
  if (!decoder.Done()) return DamagedRecord("identity");
  return identity;
}

std::string EncodeState(const State& state) {
  return EncodeStateOf(state, state);
}

ContentHash DataState::StoredHash() const {
  ContentHash stored = hash;
  stored.AddAll(hidden_hash);
  return stored;
}

std::string EncodeStateOf(const LocalState& node, const DataState& data) {
  std::string out;
  PutVarint(node.clock_limit, &out);
  PutBigEndian64(node.incarnation, &out);
  PutVarint(data.keys, &out);
  PutVarint(data.tombstones, &out);
  PutVarint(data.max_write, &out);
  PutVersionVector(data.version_vector, &out);
  PutVersionVector(data.gc_watermark, &out);
  VersionVector partial;
  for (const auto& [origin, counter] : data.received) {
    if (counter > data.version_vector.At(origin)) partial.Raise(origin, counter);
  }
  PutVersionVector(partial, &out);
  PutVersionVector(data.log_start, &out);
  PutString(EncodeDictionary(data.dictionary), &out);
  PutBigEndian64(node.birth, &out);
  const bool has_hidden_hash = data.hidden_hash != ContentHash();
  const bool has_key_gc_watermark = data.key_gc_watermark != data.gc_watermark;
  out.push_back(static_cast<char>(
      (node.removed ? kRemoved : 0) | (node.joined ? kJoined : 0) | (data.filling ? kFilling : 0) |
      (has_hidden_hash ? kHasHiddenHash : 0) | (node.cluster_id.value != 0 ? kHasClusterId : 0) |
      (node.cluster_id.is_final ? kClusterIdIsFinal : 0) | (has_key_gc_watermark ? kHasKeyGcWatermark : 0) |
      (data.key_tombstones != 0 ? kHasKeyTombstones : 0)));
  if (node.cluster_id.value != 0) PutBigEndian64(node.cluster_id.value, &out);
  if (has_key_gc_watermark) PutVersionVector(data.key_gc_watermark, &out);
  if (data.key_tombstones != 0) PutVarint(data.key_tombstones, &out);
  data.hash.EncodeTo(&out);
  if (has_hidden_hash) data.hidden_hash.EncodeTo(&out);
  for (const uint64_t number : {data.recounts, data.sweeps, data.tombstone_lists, data.listed_tombstones})
    PutVarint(number, &out);
  const uint8_t later_flags =
      (node.shape == Shape::kPair ? kIsPair : 0) | (data.client_writes.empty() ? 0 : kHasClientWrites);
  if (data.undoable_writes.empty() && later_flags == 0) return out;
  PutVersionVector(data.undoable_writes, &out);
  PutVarint(data.final_undoable_counter, &out);
  if (later_flags != 0) out.push_back(static_cast<char>(later_flags));
  if (later_flags & kHasClientWrites) PutVersionVector(data.client_writes, &out);
  return out;
}

absl::StatusOr<State> DecodeState(absl::string_view bytes) {
  Decoder decoder(bytes);
  State state;
  state.clock_limit = decoder.Varint();
  state.incarnation = decoder.BigEndian64();
  state.keys = decoder.Varint();
  state.tombstones = decoder.Varint();
  state.max_write = decoder.Varint();
  state.version_vector = GetVersionVector(&decoder);
  state.gc_watermark = GetVersionVector(&decoder);
  state.received = GetVersionVector(&decoder);
  state.log_start = GetVersionVector(&decoder);
  absl::StatusOr<Dictionary> dictionary = DecodeDictionary(decoder.StringView());
  if (!dictionary.ok()) return DamagedRecord("state");
  state.dictionary = *std::move(dictionary);
  state.birth = decoder.BigEndian64();
  const uint8_t flags = decoder.Byte();
  state.removed = (flags & kRemoved) != 0;
  state.joined = (flags & kJoined) != 0;
  state.filling = (flags & kFilling) != 0;
  if (flags & kHasClusterId) state.cluster_id.value = decoder.BigEndian64();
  state.cluster_id.is_final = (flags & kClusterIdIsFinal) != 0;
  if ((flags & (kHasClusterId | kClusterIdIsFinal)) != 0 && state.cluster_id.value == 0)
    return DamagedRecord("state");
  state.key_gc_watermark =
      (flags & kHasKeyGcWatermark) != 0 ? GetVersionVector(&decoder) : state.gc_watermark;
  if (flags & kHasKeyTombstones) state.key_tombstones = decoder.Varint();
  state.hash.DecodeFrom(&decoder);
  if (flags & kHasHiddenHash) state.hidden_hash.DecodeFrom(&decoder);
  for (uint64_t* number : {&state.recounts, &state.sweeps, &state.tombstone_lists, &state.listed_tombstones})
    *number = decoder.Varint();
  if (!decoder.Done()) {
    state.undoable_writes = GetVersionVector(&decoder);
    state.final_undoable_counter = decoder.Varint();
    if (!decoder.rest().empty()) {
      const uint8_t later_flags = decoder.Byte();
      if (later_flags == 0 || later_flags > (kIsPair | kHasClientWrites)) return DamagedRecord("state");
      if (later_flags & kIsPair) state.shape = Shape::kPair;
      if (later_flags & kHasClientWrites) state.client_writes = GetVersionVector(&decoder);
      if ((later_flags & kHasClientWrites) && state.client_writes.empty()) return DamagedRecord("state");
    } else if (state.undoable_writes.empty()) {
      return DamagedRecord("state");
    }
  }
  if (!decoder.Done()) return DamagedRecord("state");
  return state;
}

absl::StatusOr<State> ReadState(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kStateKey);
  if (!bytes.ok()) return bytes.status();
  return DecodeState(*bytes ? absl::string_view(**bytes) : "");
}

std::string EncodeMembers(const std::vector<Member>& members) {
  std::string out;
  PutVarint(members.size(), &out);
  for (const Member& member : members) {
    PutString(member.address, &out);
    PutString(member.node_id, &out);
  }
  return out;
}

absl::StatusOr<std::vector<Member>> DecodeMembers(absl::string_view bytes) {
  Decoder decoder(bytes);
  std::vector<Member> members(decoder.Count());
  for (Member& member : members) {
    member.address = decoder.String();
    member.node_id = decoder.String();
  }
  if (!decoder.Done()) return DamagedRecord("members");
  return members;
}

std::string EncodeMemberRecord(const MemberRecord& record) {
  std::string out;
  out.push_back(static_cast<char>(record.state));
  PutString(record.address, &out);
  PutBigEndian64(record.barred_birth, &out);
  return out;
}

absl::StatusOr<MemberRecord> DecodeMemberRecord(absl::string_view bytes) {
  Decoder decoder(bytes);
  MemberRecord record;
  const uint8_t state = decoder.Byte();
  record.address = decoder.String();
  record.barred_birth = decoder.BigEndian64();
  if (!decoder.Done() || state > static_cast<uint8_t>(MemberState::kRemoved)) return DamagedRecord("member");
  record.state = static_cast<MemberState>(state);
  return record;
}

std::string MemberKey(absl::string_view node_id) {
  return absl::StrCat(kMemberKeyPrefix, node_id);
}

std::string EncodeRequest(const RequestRecord& request) {
  std::string out;
  PutRequestTag(request.tag, &out);
  PutTimestamp(request.version, &out);
  PutVarint(request.added, &out);
  PutVarint(request.removed, &out);
  if (!request.HasEffect()) {
    out.push_back(static_cast<char>(request.outcome));
    PutBigEndian64(request.key_fingerprint, &out);
  } else if (request.sum) {
    PutBigEndian64(static_cast<uint64_t>(*request.sum), &out);
  }
  return out;
}

absl::StatusOr<RequestRecord> DecodeRequest(absl::string_view bytes) {
  Decoder decoder(bytes);
  RequestRecord request;
  request.tag = GetRequestTag(&decoder);
  request.version = GetTimestamp(&decoder);
  request.added = decoder.Varint();
  request.removed = decoder.Varint();
  if (decoder.rest().size() == sizeof(int64_t)) {
    request.sum = static_cast<int64_t>(decoder.BigEndian64());
  } else if (!decoder.rest().empty()) {
    request.outcome = static_cast<RequestRecord::Outcome>(decoder.Byte());
    request.key_fingerprint = decoder.BigEndian64();
    if (request.HasEffect() || request.outcome > RequestRecord::kLastOutcome) return DamagedRecord("request");
  }
  if (!decoder.Done()) return DamagedRecord("request");
  return request;
}

absl::string_view IdOfEncodedRequest(absl::string_view bytes) {
  return Decoder(bytes).StringView();
}

std::string FirstTombstoneListKey(uint64_t counter) {
  return BigEndian(counter);
}

std::string EncodeTombstoneListKey(uint64_t counter, bool has_elements, uint64_t number) {
  std::string out = FirstTombstoneListKey(counter);
  out.push_back(has_elements ? 1 : 0);
  PutBigEndian64(number, &out);
  return out;
}

absl::StatusOr<TombstoneList> DecodeTombstoneList(absl::string_view key, absl::string_view value) {
  Decoder key_decoder(key);
  TombstoneList list = {key_decoder.BigEndian64(), key_decoder.Byte() != 0};
  key_decoder.BigEndian64();
  Decoder decoder(value);
  for (KeySequence keys; !decoder.rest().empty();) list.keys.emplace_back(keys.Get(&decoder));
  if (!key_decoder.Done() || !decoder.ok()) return DamagedRecord("tombstone index");
  return list;
}

std::string EncodeExpiryKey(absl::string_view node_id, uint64_t expires_unix_ms, absl::string_view key) {
  std::string out(node_id);
  out.push_back('\0');  // A node id cannot contain it.
  PutBigEndian64(expires_unix_ms, &out);
  out.append(key.data(), key.size());
  return out;
}

absl::StatusOr<ExpiryKey> DecodeExpiryKey(absl::string_view bytes) {
  const size_t end_of_id = bytes.find('\0');
  if (end_of_id == absl::string_view::npos) return DamagedRecord("expiry");
  ExpiryKey expiry;
  expiry.node_id = std::string(bytes.substr(0, end_of_id));
  Decoder decoder(bytes.substr(end_of_id + 1));
  expiry.expires_unix_ms = decoder.BigEndian64();
  if (!decoder.ok()) return DamagedRecord("expiry");
  expiry.key = std::string(decoder.rest());
  return expiry;
}

std::string EncodeExpiryValue(Value::Kind kind, size_t value_bytes) {
  std::string out;
  if (!IsCollection(kind)) PutVarint(value_bytes, &out);
  return out;
}

std::optional<uint64_t> DecodeExpiryValue(absl::string_view bytes) {
  Decoder decoder(bytes);
  const uint64_t value_bytes = decoder.Varint();
  return decoder.Done() ? std::make_optional(value_bytes) : std::nullopt;
}

}  // namespace lamppost::kv
