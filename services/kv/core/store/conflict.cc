#include "services/kv/core/store/conflict.h"

#include <xxhash.h>

#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/databases.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

constexpr uint8_t kUndoneBit = 0x80;  // In the byte of the resolution.

bool HasAmendments(const Conflict& conflict) {
  return !conflict.winner.amendments.empty() || !conflict.loser.amendments.empty();
}

bool IsValidCollection(Value::Kind kind) {
  return IsCollection(kind) && kind <= Value::Kind::kStream;
}

}  // namespace

DecidedBy RuleOf(const Conflict& conflict) {
  if (conflict.is_undone) return DecidedBy::kUndo;
  if (conflict.ended_by) return *conflict.ended_by;
  if (HasAmendments(conflict) && !conflict.field) {
    const Amendments won = AmendmentsOf(conflict.winner);
    const Amendments lost = AmendmentsOf(conflict.loser);
    const std::optional<Value>& winner = conflict.winner.value;
    const std::optional<Value>& loser = conflict.loser.value;
    const bool has_other_type = winner && loser && winner->kind != loser->kind &&
                                (IsCollection(winner->kind) || IsCollection(loser->kind));
    const bool outcounts_renewal = !lost.renewals.empty() && won.increments.Any() && won.base_has_value;
    if (lost.cutoff.base < won.cutoff.base || outcounts_renewal) return DecidedBy::kBase;
    return has_other_type ? DecidedBy::kType : DecidedBy::kExpiry;
  }
  const Timestamp& winner = conflict.winner.timestamp;
  const Timestamp& loser = conflict.loser.timestamp;
  if (winner < loser) return DecidedBy::kBase;  // Increments of a field have lost to its new value.
  if (winner.counter != loser.counter) return DecidedBy::kCounter;
  return winner.origin.node_id != loser.origin.node_id ? DecidedBy::kNodeId : DecidedBy::kIncarnation;
}

std::string LabelOf(const Conflict& conflict) {
  const std::string& name = *conflict.field;
  if (HasFields(conflict.kind)) return name;
  if (conflict.kind == Value::Kind::kSortedSet) return StoredField(name);
  if (conflict.kind == Value::Kind::kList) return absl::StrCat("#", ListNames::OrdinalOf(name));
  return StreamIdText(StreamIdOf(name));
}

bool IsConflictKey(absl::string_view key) {
  return absl::StartsWith(key, kConflictKeyPrefix);
}

bool IsLedgerKey(absl::string_view key) {
  return IsConflictKey(key) || IsEndedWritesKey(key) || absl::StartsWith(key, kLedgerDroppedPrefix);
}

// The entry's key contains a hash of the client's key, because several keys of a batch can lose with the same
// timestamp. It uses hashes because keys and fields may be too long for a system key, or contain characters
// that a system key cannot. It also contains a hash of the loser's amendments, because two losers with the
// same latest write can differ in their other increments.
std::string ConflictKey(const Conflict& conflict) {
  const std::string& amendments = conflict.loser.amendments;
  return absl::StrCat(ConflictKeyStart(conflict.loser.timestamp),
                      conflict.field ? ConflictKeyEnd(*conflict.field) : "",
                      amendments.empty() ? "" : ConflictKeyEnd(amendments), ConflictKeyEnd(conflict.key));
}

std::string ConflictKey(const Timestamp& loser, absl::string_view key) {
  return absl::StrCat(ConflictKeyStart(loser), ConflictKeyEnd(key));
}

std::string ConflictKeyStart(const Timestamp& loser) {
  return absl::StrCat(kConflictKeyPrefix, absl::Hex(loser.counter, absl::kZeroPad16), "/",
                      loser.origin.node_id, "/", absl::Hex(loser.origin.incarnation, absl::kZeroPad16));
}

std::string ConflictKeyEnd(absl::string_view key) {
  const XXH128_hash_t hash = XXH3_128bits(key.data(), key.size());
  return absl::StrCat("/", ToHex(Hash128{hash.high64, hash.low64}));
}

std::string EncodeConflict(const Conflict& conflict) {
  std::string out;
  out.push_back(
      static_cast<char>(static_cast<uint8_t>(conflict.resolution) | (conflict.is_undone ? kUndoneBit : 0)));
  PutVarint(conflict.found_unix_ms, &out);
  PutString(conflict.key, &out);
  PutString(EncodeVersion(conflict.loser), &out);
  PutString(EncodeVersion(conflict.winner), &out);
  if (!conflict.field) return out;
  PutString(*conflict.field, &out);
  if (conflict.kind != Value::Kind::kMap || conflict.ended_by)
    out.push_back(static_cast<char>(conflict.kind));
  if (conflict.ended_by) out.push_back(static_cast<char>(*conflict.ended_by));
  return out;
}

absl::StatusOr<Conflict> DecodeConflict(absl::string_view bytes) {
  Decoder decoder(bytes);
  Conflict conflict;
  const uint8_t first = decoder.Byte();
  const uint8_t resolution = first & ~kUndoneBit;
  conflict.is_undone = first != resolution;
  conflict.found_unix_ms = decoder.Varint();
  conflict.key = decoder.String();
  const std::string loser_bytes = decoder.String();
  const std::string winner_bytes = decoder.String();
  if (!decoder.rest().empty()) conflict.field = decoder.String();
  if (!decoder.rest().empty()) conflict.kind = static_cast<Value::Kind>(decoder.Byte());
  if (!decoder.rest().empty()) conflict.ended_by = static_cast<DecidedBy>(decoder.Byte());
  if (!decoder.Done() || resolution > static_cast<uint8_t>(Resolution::kOtherValue) ||
      !IsValidCollection(conflict.kind) || conflict.ended_by > DecidedBy::kType)
    return DamagedRecord("conflict");
  absl::StatusOr<Version> loser = DecodeVersion(loser_bytes);
  absl::StatusOr<Version> winner = DecodeVersion(winner_bytes);
  if (!loser.ok() || !winner.ok()) return DamagedRecord("conflict");
  conflict.resolution = static_cast<Resolution>(resolution);
  conflict.loser = *std::move(loser);
  conflict.winner = *std::move(winner);
  const bool is_by_timestamp = !conflict.field && !conflict.is_undone && !HasAmendments(conflict);
  // The two timestamps may be equal: a value with an extended expiry can lose to the tombstone of its own
  // base.
  if (is_by_timestamp && conflict.winner.timestamp < conflict.loser.timestamp)
    return DamagedRecord("conflict");
  return conflict;
}

absl::StatusOr<Conflict> ReadConflict(absl::string_view stored_key, const Version& stored) {
  if (!stored.value) return DamagedRecord("conflict");
  absl::StatusOr<Conflict> conflict = DecodeConflict(stored.value->bytes);
  if (!conflict.ok()) return conflict.status();
  if (ConflictKey(*conflict) != stored_key) return DamagedRecord("conflict");
  return conflict;
}

// If the winner's node missed an extension of the expiry, the winner's client saw the key as expired, and so
// saw none of the elements. `seen` is empty in that case.
EndedWrites EndedWrites::Of(std::string key, const Version& winner, const Version& loser, Cutoff merged) {
  const DecidedBy rule = RuleOf({.key = "", .loser = loser, .winner = winner});
  const Timestamp end = rule == DecidedBy::kBase ? merged.base : LatestContent(winner).timestamp;
  return {.key = std::move(key),
          .kind = loser.value->kind,
          .known = RaisedBy(loser, {}),
          .seen = MissesExpiryOf(loser, winner) ? VersionVector() : RaisedBy(winner, {}),
          .before = AmendmentsOf(loser).cutoff,
          .after = std::move(merged),
          .expires_unix_ms = loser.expires_unix_ms,
          .winner = end,
          .rule = rule};
}

bool EndedWrites::Includes(const ElementState& element) const {
  const auto includes = [this](const Timestamp& first, const Timestamp& last) {
    return known.Covers(first) && !seen.Covers(last) && before.IsLive(first) && !after.IsLive(first);
  };
  return (element.value && includes(element.put, element.put)) ||
         absl::c_any_of(element.runs, [&](const auto& entry) {
           const auto& [origin, run] = entry;
           return includes({run.first, origin}, {run.last, origin});
         });
}

bool IsEndedWritesKey(absl::string_view key) {
  return absl::StartsWith(key, kEndedWritesPrefix);
}

std::string EndedWritesKey(absl::string_view bytes) {
  return absl::StrCat(kEndedWritesPrefix, ConflictKeyEnd(bytes).substr(1));
}

std::string EncodeEndedWrites(const EndedWrites& ended) {
  std::string out = {static_cast<char>(ended.kind), static_cast<char>(ended.rule)};
  PutString(ended.key, &out);
  PutVersionVector(ended.known, &out);
  PutVersionVector(ended.seen, &out);
  PutCutoff(ended.before, &out);
  PutCutoff(ended.after, &out);
  PutVarint(ended.expires_unix_ms, &out);
  PutTimestampOrNone(ended.winner, &out);
  return out;
}

absl::StatusOr<EndedWrites> ReadEndedWrites(absl::string_view stored_key, const Version& stored) {
  if (!stored.value || EndedWritesKey(stored.value->bytes) != stored_key) return DamagedRecord("ledger");
  TimestampDecoder decoder(stored.value->bytes, stored.timestamp.counter);
  EndedWrites ended;
  ended.kind = static_cast<Value::Kind>(decoder.Byte());
  ended.rule = static_cast<DecidedBy>(decoder.Byte());
  ended.key = decoder.String();
  ended.known = GetVersionVector(&decoder);
  ended.seen = GetVersionVector(&decoder);
  ended.before = decoder.GetCutoff();
  ended.after = decoder.GetCutoff();
  ended.expires_unix_ms = decoder.Varint();
  ended.winner = decoder.GetTimestamp();
  decoder.Require(IsValidCollection(ended.kind) && ended.rule <= DecidedBy::kType &&
                  ended.expires_unix_ms <= kUnixMsMax);
  if (!decoder.IsValid()) return DamagedRecord("ledger");
  return ended;
}

std::string LedgerDroppedKey(absl::string_view node_id) {
  return absl::StrCat(kLedgerDroppedPrefix, node_id);
}

std::string EncodeLedgerDropped(uint64_t dropped) {
  std::string out;
  PutVarint(dropped, &out);
  return out;
}

absl::StatusOr<uint64_t> DecodeLedgerDropped(absl::string_view bytes) {
  Decoder decoder(bytes);
  const uint64_t dropped = decoder.Varint();
  if (!decoder.Done()) return DamagedRecord("ledger count");
  return dropped;
}

std::string EncodeResolutionRequest(const ResolutionRequest& resolution_request) {
  std::string out;
  out.push_back(static_cast<char>(resolution_request.keep));
  out.push_back((resolution_request.is_prefix ? 1 : 0) | (resolution_request.is_forced ? 2 : 0));
  PutString(resolution_request.key, &out);
  PutString(resolution_request.loser ? ConflictKey(*resolution_request.loser, resolution_request.key) : "",
            &out);
  out.push_back(resolution_request.value ? static_cast<char>(resolution_request.value->kind) : '-');
  PutString(resolution_request.value ? resolution_request.value->bytes : "", &out);
  if (resolution_request.field) PutString(*resolution_request.field, &out);
  return out;
}

std::optional<std::string> CorrectedLedgerRecord(absl::string_view key, absl::string_view winner,
                                                 absl::string_view loser) {
  if (IsEndedWritesKey(key)) return std::nullopt;
  if (!IsConflictKey(key)) {
    const absl::StatusOr<uint64_t> won = DecodeLedgerDropped(winner);
    const absl::StatusOr<uint64_t> lost = DecodeLedgerDropped(loser);
    if (!won.ok() || !lost.ok() || *lost <= *won) return std::nullopt;
    return std::string(loser);
  }
  absl::StatusOr<Conflict> won = DecodeConflict(winner);
  const absl::StatusOr<Conflict> lost = DecodeConflict(loser);
  if (!won.ok() || !lost.ok()) return std::nullopt;
  if (won->resolution != Resolution::kOpen || lost->resolution == Resolution::kOpen) return std::nullopt;
  won->resolution = lost->resolution;
  return EncodeConflict(*won);
}

}  // namespace lamppost::kv
