#include "playground/views.h"

#include <algorithm>
#include <cstdlib>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "nlohmann/json.hpp"
#include "services/common/error.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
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

Json CollectionJson(kv::Value::Kind kind, uint64_t size) {
  const std::string type = absl::AsciiStrToUpper(absl::StrReplaceAll(NameOf(kind), {{" ", "_"}}));
  return {{"collection", {{"type", "VALUE_TYPE_" + type}, {"size", size}}}};
}

// Adds the writes of an element, as in ExplainResponse.field_writes.
void AddFieldWrites(const kv::ElementKey& element, const kv::ElementState& state, const kv::Cutoff& cutoff,
                    Json* writes) {
  const auto add = [&](const Timestamp& shown, const Timestamp& judged) -> Json& {
    writes->push_back({{"field", std::string(element.name)}, {"version", TimestampJson(shown)}});
    if (!cutoff.IsLive(judged)) writes->back()["hidden"] = true;
    return writes->back();
  };
  if (state.put.counter != 0) {
    Json& write = add(state.put, state.put);
    if (!state.value) write["removed"] = true;
    if (state.value && element.kind == kv::Value::Kind::kMap) write["value"]["text"] = state.value->bytes;
  }
  for (const auto& [origin, run] : state.runs)
    add({run.last, origin}, {run.first, origin})["increments"] = kv::ToDecimal(run.sum.integer);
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
  if (version.IsTombstone() || version.IsExpired(unix_ms)) return entry;
  const kv::Amendments amendments = kv::AmendmentsOf(version);
  entry["value"] = version.IsHeader() ? CollectionJson(version.value->kind, amendments.size)
                                      : Json{{"text", version.value->bytes}};
  if (version.expires_unix_ms != 0) entry["expiresAt"] = version.expires_unix_ms;
  if (IsMerge(version)) entry["merged"] = true;
  if (amendments.increments.Any()) entry["counter"] = IncrementsJson(amendments.increments);
  return entry;
}

using Versions = std::map<std::string, kv::Version>;

// As EntryJson, with the elements that this node has.
Json KeyJson(const std::string& key, const Versions& versions, uint64_t unix_ms) {
  const kv::Version& header = versions.at(key);
  Json entry = EntryJson(header, unix_ms);
  if (!header.IsHeader() || !entry.contains("value")) return entry;
  const kv::Value::Kind kind = header.value->kind;
  const kv::Cutoff cutoff = kv::AmendmentsOf(header).cutoff;
  const std::string prefix = kv::EncodeElementKey({key, kind, ""});
  Json value;
  uint64_t size = 0;
  for (auto it = versions.lower_bound(prefix); it != versions.end() && it->first.starts_with(prefix); ++it) {
    const kv::ElementKey element = *kv::ParseElementKey(it->first);
    if (HasFields(kind))
      AddFieldWrites(element, kv::ElementStateOf(it->second), cutoff, &entry["fieldWrites"]);
    const std::optional<kv::Value> shown = ShownValue(it->second, cutoff);
    if (!shown) continue;
    ++size;
    if (kind == kv::Value::Kind::kSet) value["set"]["members"].push_back(std::string(element.name));
    if (kind == kv::Value::Kind::kMap)
      value["map"]["fields"][std::string(element.name)]["text"] = shown->bytes;
  }
  if (size == 0 && kind != kv::Value::Kind::kStream) return {{"version", entry["version"]}};
  entry["value"] = HasFields(kind) ? std::move(value) : CollectionJson(kind, size);
  return entry;
}

Json ConflictJson(const kv::Conflict& conflict) {
  constexpr const char* kRules[] = {"COUNTER", "NODE_ID", "INCARNATION", "BASE", "EXPIRY", "TYPE", "UNDO"};
  Json json = {{"key", conflict.key},
               {"winner", EntryJson(conflict.winner)},
               {"loser", EntryJson(conflict.loser)},
               {"decidedBy", absl::StrCat("CONFLICT_RULE_", kRules[static_cast<int>(RuleOf(conflict))])},
               {"isOpen", conflict.resolution == kv::Resolution::kOpen}};
  if (conflict.field) json["field"] = LabelOf(conflict);
  return json;
}

Json PeerJson(const kv::Peer& peer, const Versions& versions, uint64_t unix_ms) {
  constexpr const char* kStates[] = {"DOWN", "PROBING", "LIVE", "CATCHING_UP", "REFUSED"};
  uint64_t missing = 0;
  uint64_t oldest_ms = unix_ms;
  for (const auto& [key, version] : versions) {
    if (kv::IsElementKey(key)) break;
    if (!peer.has_answered() || peer.report().version_vector.Covers(version.timestamp)) continue;
    ++missing;
    oldest_ms = std::min(oldest_ms, version.arrival.unix_ms);
  }
  return {{"nodeId", peer.address()},
          {"state", absl::StrCat("PEER_STATE_", kStates[static_cast<int>(peer.link().state())])},
          {"detail", peer.link().detail()},
          {"clockOffset", DurationJson(peer.clock_offset().ms())},
          {"lagKeys", missing},
          {"lag", DurationJson(static_cast<int64_t>(unix_ms - oldest_ms))}};
}

}  // namespace

std::string DurationJson(int64_t ms) {
  return absl::StrCat(ms < 0 ? "-" : "", std::abs(ms) / 1000, ".",
                      absl::Dec(std::abs(ms) % 1000, absl::kZeroPad3), "s");
}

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

std::string NodeJson(const kv::ReplicatorView& replicator, uint64_t counter, kv::Cursor* data,
                     uint64_t unix_ms) {
  Json node = {{"unixMs", unix_ms}, {"entries", Json::array()}, {"conflicts", Json::array()}};
  kv::RecordDecoder decoder(&replicator.data_state().dictionary);
  Versions versions;
  for (; data->Valid(); data->Next()) {
    const std::string key(data->key());
    absl::StatusOr<kv::Version> version = decoder.Decode(data->value());
    if (!version.ok()) continue;
    if (!kv::IsSystemKey(key)) {
      versions.emplace(key, *std::move(version));
    } else if (kv::IsConflictKey(key) && version->value) {
      if (const auto conflict = kv::ReadConflict(key, *version); conflict.ok())
        node["conflicts"].push_back(ConflictJson(*conflict));
    }
  }
  for (const auto& [key, version] : versions) {
    if (kv::IsClientKey(key)) node["entries"].push_back(Json::array({key, KeyJson(key, versions, unix_ms)}));
  }
  Json& status = node["status"];
  status["clock"]["counter"] = absl::StrCat(counter);
  status["keys"] = replicator.data_state().keys;
  status["contentHash"] = ToHex(replicator.data_state().hash.Total());
  constexpr const char* kStates[] = {"NODE_STATE_SERVING", "NODE_STATE_DECIDING", "NODE_STATE_FILLING",
                                     "NODE_STATE_NOT_A_MEMBER"};
  status["state"] = kStates[static_cast<int>(replicator.readiness())];
  status["clockKind"] =
      replicator.options().clock == kv::ClockKind::kHybrid ? "CLOCK_KIND_HYBRID" : "CLOCK_KIND_LOGICAL";
  status["stable"] = replicator.members().Stable();
  status["incarnationNumber"] = replicator.IsIncarnationDecided() ? replicator.me().incarnation_number() : 0;
  if (const auto refusal = replicator.WriteRefusal())
    status["writeRefusal"] = absl::StrCat("WRITE_REFUSAL_", ErrorReason(*refusal));
  for (const auto& [origin, known] : replicator.data().LastWrites()) {
    status["versionVector"].push_back({{"origin", OriginJson(origin)}, {"counter", absl::StrCat(known)}});
  }
  for (const kv::Peer& peer : replicator.peers()) {
    if (!peer.is_retired()) status["peers"].push_back(PeerJson(peer, versions, unix_ms));
  }
  return node.dump(-1, ' ', false, Json::error_handler_t::replace);
}

}  // namespace lamppost::playground
