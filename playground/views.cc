#include "playground/views.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "nlohmann/json.hpp"
#include "services/common/error.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::playground {
namespace {

using diagram::Event;
using Json = nlohmann::ordered_json;

const char* WhatOf(kv::Carries carries) {
  switch (carries) {
    case kv::Carries::kGreeting:
      return "greeting";
    case kv::Carries::kHeartbeat:
      return "heartbeat";
    case kv::Carries::kPush:
      return "push";
    case kv::Carries::kCatchUp:
      return "catch-up";
    case kv::Carries::kFull:
      return "full";
    case kv::Carries::kRepair:
      return "repair";
    case kv::Carries::kAnswer:
      return "answer";
    case kv::Carries::kNothing:
      break;
  }
  return "";
}

Json OriginJson(const Origin& origin) {
  return {{"nodeId", origin.node_id}, {"incarnation", absl::StrCat(origin.incarnation)}};
}

Json TimestampJson(const Timestamp& timestamp) {
  Json json = OriginJson(timestamp.origin);
  json["counter"] = absl::StrCat(timestamp.counter);
  return json;
}

Json ValueJson(const kv::Value& value) {
  if (!HasFields(value.kind)) return {{"text", value.bytes}};
  Json json;
  for (const kv::Field& field : kv::FieldsOf(value.bytes)) {
    if (value.kind == kv::Value::Kind::kSet) {
      json["set"]["members"].push_back(std::string(field.name));
    } else {
      json["map"]["fields"][std::string(field.name)]["text"] = std::string(field.bytes);
    }
  }
  return json;
}

// As ExplainResponse.field_writes.
Json FieldWritesJson(const kv::MapState& state) {
  Json writes = Json::array();
  state.ForEachWrite([&writes](const kv::FieldWrite& write, bool is_hidden) {
    Json json = {{"field", std::string(write.field)}, {"version", TimestampJson(write.timestamp)}};
    if (write.IsValue()) json["value"]["text"] = std::string(write.bytes);
    if (write.kind == kv::FieldWrite::Kind::kIncrements) json["increments"] = kv::ToDecimal(write.sum);
    if (is_hidden) json["hidden"] = true;
    writes.push_back(std::move(json));
  });
  return writes;
}

Json IncrementsJson(const kv::Increments& state) {
  Json counter = {{"start", absl::StrCat(state.start.value_or(0))}};
  for (const auto& [node_id, sum] : state.folded)
    counter["parts"].push_back({{"nodeId", node_id}, {"sum", kv::ToDecimal(sum)}});
  for (const auto& [origin, part] : state.parts)
    counter["parts"].push_back({{"nodeId", origin.node_id}, {"sum", kv::ToDecimal(part.sum)}});
  return counter;
}

// Leaves out the value if it has expired by `unix_ms`. With 0, no value has expired.
Json EntryJson(const kv::Version& version, uint64_t unix_ms = 0) {
  Json entry = {{"version", TimestampJson(version.timestamp)}};
  if (version.IsTombstone() || version.IsEmptyMap() || version.IsExpired(unix_ms)) return entry;
  entry["value"] = ValueJson(*version.value);
  if (version.expires_unix_ms != 0) entry["expiresAt"] = version.expires_unix_ms;
  if (IsMerge(version)) entry["merged"] = true;
  const kv::Amendments amendments = kv::AmendmentsOf(version);
  if (HasFields(version.value->kind)) {
    entry["fieldWrites"] = FieldWritesJson(kv::MapStateOf(version, amendments));
  } else if (amendments.increments.Any()) {
    entry["counter"] = IncrementsJson(amendments.increments);
  }
  return entry;
}

Json ConflictJson(const kv::Conflict& conflict) {
  constexpr const char* kRules[] = {"COUNTER", "NODE_ID", "INCARNATION", "BASE", "GENERATION", "TYPE"};
  Json json = {{"key", conflict.key},
               {"winner", EntryJson(conflict.winner)},
               {"loser", EntryJson(conflict.loser)},
               {"decidedBy", absl::StrCat("CONFLICT_RULE_", kRules[static_cast<int>(RuleOf(conflict))])},
               {"isOpen", conflict.resolution == kv::Resolution::kOpen}};
  if (conflict.field) json["field"] = *conflict.field;
  return json;
}

Json PeerJson(const kv::Peer& peer, const std::vector<kv::Version>& versions, uint64_t unix_ms) {
  constexpr const char* kStates[] = {"DOWN", "PROBING", "LIVE", "CATCHING_UP", "REFUSED"};
  uint64_t missing = 0;
  uint64_t oldest_ms = unix_ms;
  for (const kv::Version& version : versions) {
    if (!peer.has_answered() || peer.report().version_vector.Covers(version.timestamp)) continue;
    ++missing;
    oldest_ms = std::min(oldest_ms, version.arrival.unix_ms);
  }
  return {{"nodeId", peer.address()},
          {"state", absl::StrCat("PEER_STATE_", kStates[static_cast<int>(peer.link().state())])},
          {"detail", peer.link().detail()},
          {"clockOffsetMs", peer.clock_offset().ms()},
          {"lagWrites", missing},
          {"lagMs", unix_ms - oldest_ms}};
}

}  // namespace

Event EventOf(Event::Kind kind, kv::TracePoint point) {
  Event event;
  event.kind = kind;
  event.counter = point.counter;
  event.message.counter = point.counter;
  event.is_answer = point.carries == kv::Carries::kAnswer;
  event.is_quiet = point.keys.empty() && point.refusal == kv::Refusal::kNone;
  event.what = point.refusal == kv::Refusal::kNone ? WhatOf(point.carries)
                                                   : absl::StrCat("refusal: ", ToString(point.refusal));
  event.keys = std::move(point.keys);
  event.entries = point.entries;
  event.detail = std::move(point.detail);
  return event;
}

Event MarkOf(const kv::Conflict& conflict, uint64_t counter) {
  Event mark;
  mark.kind = Event::Kind::kConflict;
  mark.counter = counter;
  mark.keys = {conflict.key};
  mark.detail = absl::StrCat(conflict.key, ": ", ToString(conflict.loser.timestamp), " lost to ",
                             ToString(conflict.winner.timestamp));
  return mark;
}

std::map<uint64_t, std::vector<kv::KeyedVersion>> OwnWrites(const kv::WriteBatch& batch) {
  const kv::Dictionary dictionary = kv::testing::DictionaryOf(batch);
  kv::RecordDecoder decoder(&dictionary);
  std::map<uint64_t, std::vector<kv::KeyedVersion>> written;
  for (const kv::WriteBatch::Operation& operation : batch.operations()) {
    if (operation.space != kv::Space::kData || !operation.value) continue;
    absl::StatusOr<kv::Version> version = decoder.Decode(*operation.value);
    if (!version.ok() || version->arrival.way != kv::Arrival::Way::kWritten) continue;
    const uint64_t counter = version->timestamp.counter;
    written[counter].push_back({operation.key, *std::move(version)});
  }
  return written;
}

std::string NodeJson(const kv::Replica& replica, uint64_t counter, kv::Cursor* data, uint64_t unix_ms) {
  Json node = {{"unixMs", unix_ms}, {"entries", Json::array()}, {"conflicts", Json::array()}};
  kv::RecordDecoder decoder(&replica.data_state().dictionary);
  std::vector<kv::Version> versions;
  for (; data->Valid(); data->Next()) {
    const std::string key(data->key());
    absl::StatusOr<kv::Version> version = decoder.Decode(data->value());
    if (!version.ok()) continue;
    if (!kv::IsSystemKey(key)) {
      node["entries"].push_back(Json::array({key, EntryJson(*version, unix_ms)}));
      versions.push_back(*std::move(version));
    } else if (kv::IsConflictKey(key) && version->value) {
      if (const auto conflict = kv::ReadConflict(key, *version); conflict.ok())
        node["conflicts"].push_back(ConflictJson(*conflict));
    }
  }
  Json& status = node["status"];
  status["clock"]["counter"] = absl::StrCat(counter);
  status["keys"] = replica.data_state().keys;
  status["contentHash"] = ToHex(replica.data_state().hash.Total());
  constexpr const char* kStates[] = {"serving", "deciding", "filling", "not_a_member"};
  status["state"] = kStates[static_cast<int>(replica.readiness())];
  status["clockKind"] = replica.options().clock == kv::ClockKind::kHybrid ? "hybrid" : "logical";
  status["stable"] = replica.Stable();
  status["generation"] = replica.IsIncarnationDecided() ? replica.me().generation() : 0;
  if (const auto refusal = replica.WriteRefusal()) status["writeRefusal"] = ErrorReason(*refusal);
  for (const auto& [origin, known] : replica.LastWrites()) {
    status["versionVector"].push_back({{"origin", OriginJson(origin)}, {"counter", absl::StrCat(known)}});
  }
  for (const kv::Peer& peer : replica.peers()) {
    if (!peer.is_retired()) status["peers"].push_back(PeerJson(peer, versions, unix_ms));
  }
  return node.dump(-1, ' ', false, Json::error_handler_t::replace);
}

}  // namespace lamppost::playground
