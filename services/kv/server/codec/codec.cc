#include "services/kv/server/codec/codec.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/clock_proto.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/lock_value.h"
#include "services/kv/server/codec/collection_codec.h"

namespace lamppost::kv {

using lamppost::FromProto;
using lamppost::ToProto;

namespace {

absl::Status ValueMissing() {
  return InvalidInput(reasons::kValueMissing, "a value needs one of text, data, map and set");
}

// The result points into the arguments.
absl::StatusOr<Field> FieldOf(const std::string& name, const v1::Value& value) {
  if (value.has_text()) return Field{name, value.text(), Value::Kind::kText};
  if (value.has_data()) return Field{name, value.data(), Value::Kind::kData};
  if (value.kind_case() == v1::Value::KIND_NOT_SET) return ValueMissing();
  return InvalidInput(reasons::kFieldInvalid, "a field holds text or data; maps cannot be nested");
}

absl::StatusOr<Value> MapFromProto(const v1::MapValue& message) {
  std::vector<Field> fields;
  for (const auto& entry : message.fields()) {
    const absl::StatusOr<Field> field = FieldOf(entry.first, entry.second);
    if (!field.ok()) return field.status();
    fields.push_back(*field);
  }
  return MapOf(Value::Kind::kMap, std::move(fields));
}

Value SetFromProto(const v1::SetValue& message) {
  std::vector<Field> members;
  for (const std::string& member : message.members()) members.push_back({member});
  return MapOf(Value::Kind::kSet, std::move(members));
}

}  // namespace

absl::Status TooManyNames() {
  return InvalidInput(reasons::kBatchTooLarge,
                      absl::StrCat("the write names more than the allowed ", kNamesMax, " fields; split it"));
}

absl::StatusOr<Value> FromProto(const v1::Value& message) {
  switch (message.kind_case()) {
    case v1::Value::kText:
      return Value{Value::Kind::kText, message.text()};
    case v1::Value::kData:
      return Value{Value::Kind::kData, message.data()};
    case v1::Value::kMap:
      return MapFromProto(message.map());
    case v1::Value::kSet:
      return SetFromProto(message.set());
    case v1::Value::kCollection:
    case v1::Value::KIND_NOT_SET:
      break;
  }
  return ValueMissing();
}

void ToProto(const Value& value, v1::Value* message) {
  ToProto(value.kind, value.bytes, message);
}

void ToProto(Value::Kind kind, absl::string_view bytes, v1::Value* message) {
  if (kind == Value::Kind::kSet) {
    v1::SetValue* const set = message->mutable_set();
    for (const Field& field : FieldsOf(bytes)) set->add_members(std::string(field.name));
  } else if (kind == Value::Kind::kMap) {
    auto& by_name = *message->mutable_map()->mutable_fields();
    for (const Field& field : FieldsOf(bytes))
      ToProto(field.kind, field.bytes, &by_name[std::string(field.name)]);
  } else {
    std::string* const field = kind == Value::Kind::kText ? message->mutable_text() : message->mutable_data();
    field->assign(bytes.data(), bytes.size());
  }
}

v1::ValueType TypeOf(Value::Kind kind) {
  switch (kind) {
    case Value::Kind::kText:
      return v1::VALUE_TYPE_TEXT;
    case Value::Kind::kData:
      return v1::VALUE_TYPE_DATA;
    case Value::Kind::kMap:
      return v1::VALUE_TYPE_MAP;
    case Value::Kind::kSet:
      return v1::VALUE_TYPE_SET;
    case Value::Kind::kList:
      return v1::VALUE_TYPE_LIST;
    case Value::Kind::kSortedSet:
      return v1::VALUE_TYPE_SORTED_SET;
    case Value::Kind::kStream:
      return v1::VALUE_TYPE_STREAM;
  }
  return v1::VALUE_TYPE_UNSPECIFIED;
}

void ToProto(const Value& value, uint64_t size, v1::Value* message) {
  if (!IsCollection(value.kind) || !value.bytes.empty()) return ToProto(value, message);
  message->mutable_collection()->set_type(TypeOf(value.kind));
  message->mutable_collection()->set_size(size);
}

void ValueToProto(const Version& version, v1::Value* message) {
  ToProto(*version.value, version.IsHeader() ? AmendmentsOf(version).size : 0, message);
}

VersionVector FromProto(const VersionVectorField& field) {
  std::vector<VersionVector::Entry> entries;
  entries.reserve(field.size());
  for (const clock::v1::VersionVectorEntry& entry : field)
    entries.emplace_back(FromProto(entry.origin()), entry.counter());
  return VersionVector::Of(std::move(entries));
}

void ToProto(const VersionVector& version_vector, VersionVectorField* field) {
  for (const auto& [origin, counter] : version_vector) {
    clock::v1::VersionVectorEntry* entry = field->Add();
    ToProto(origin, entry->mutable_origin());
    entry->set_counter(counter);
  }
}

absl::StatusOr<VersionVector> FromProto(const v1::Session& message) {
  constexpr int kSessionEntriesMax = 10000;  // The same maximum as for a node's version vector.
  if (message.version_vector_size() > kSessionEntriesMax) {
    return InvalidInput(reasons::kSessionInvalid,
                        absl::StrCat("a session has at most ", kSessionEntriesMax, " entries"));
  }
  for (const clock::v1::VersionVectorEntry& entry : message.version_vector()) {
    const Origin origin = FromProto(entry.origin());
    const bool possible = CheckNodeId(origin.node_id).ok() && origin.incarnation != 0 && entry.counter() != 0;
    if (!possible)
      return InvalidInput(reasons::kSessionInvalid, "the session contains an invalid origin or counter");
  }
  VersionVector version_vector = FromProto(message.version_vector());
  if (version_vector.size() != static_cast<size_t>(message.version_vector_size())) {
    return InvalidInput(reasons::kSessionInvalid, "the session names an origin twice");
  }
  return version_vector;
}

void ToProto(const VersionVector& version_vector, v1::Session* message) {
  for (const auto& [origin, counter] : version_vector) {
    if (counter == 0) continue;
    clock::v1::VersionVectorEntry* entry = message->add_version_vector();
    ToProto(origin, entry->mutable_origin());
    entry->set_counter(counter);
  }
}

void ToProto(const VersionVector& version_vector, const SessionFloors& floors, v1::Session* message) {
  if (floors.size() == 0) return ToProto(version_vector, message);
  ToProto(floors.Shorten(version_vector), message);
}

absl::StatusOr<uint64_t> TtlMs(const google::protobuf::Duration& ttl) {
  constexpr int64_t kSecondsMax = int64_t{3650} * 24 * 3600;
  constexpr int32_t kNanosPerMs = 1'000'000;
  const bool is_too_short = ttl.seconds() < 0 || (ttl.seconds() == 0 && ttl.nanos() < kNanosPerMs);
  if (is_too_short || ttl.seconds() > kSecondsMax || (ttl.seconds() == kSecondsMax && ttl.nanos() > 0)) {
    return InvalidInput(reasons::kTtlInvalid, absl::StrCat("ttl must be 1 ms to 10 years (3650 days), not ",
                                                           ttl.seconds(), " s and ", ttl.nanos(),
                                                           " ns; omit it for a value that does not expire"));
  }
  if (ttl.nanos() < 0 || ttl.nanos() >= 1000 * kNanosPerMs) {
    return InvalidInput(reasons::kTtlInvalid,
                        absl::StrCat("the nanos of ttl must be 0 to 999,999,999, not ", ttl.nanos()));
  }
  return static_cast<uint64_t>(ttl.seconds() * 1000 + ttl.nanos() / kNanosPerMs);
}

absl::StatusOr<uint64_t> ExpiryUnixMs(const google::protobuf::Timestamp& time) {
  constexpr int64_t kSecondsMax = 253'402'300'799;  // 9999-12-31T23:59:59Z.
  constexpr int32_t kNanosPerMs = 1'000'000;
  if (time.nanos() < 0 || time.nanos() >= 1000 * kNanosPerMs) {
    return InvalidInput(reasons::kExpiresAtInvalid, "expires_at has nanos below 0 or above 999,999,999");
  }
  if (time.seconds() < 0 || time.seconds() > kSecondsMax) {
    return InvalidInput(reasons::kExpiresAtInvalid, "expires_at is not within the years 1970 to 9999");
  }
  // At least 1, because 0 means no expiry.
  return std::max<uint64_t>(1, static_cast<uint64_t>(time.seconds() * 1000 + time.nanos() / kNanosPerMs));
}

void ToProto(uint64_t unix_ms, google::protobuf::Timestamp* message) {
  message->set_seconds(static_cast<int64_t>(unix_ms / 1000));
  message->set_nanos(static_cast<int32_t>(unix_ms % 1000) * 1'000'000);
}

namespace {

// Sets the fields that all write requests have.
template <typename Request>
absl::StatusOr<Proposal> Complete(Proposal proposal, const Request& request) {
  absl::StatusOr<VersionVector> session = FromProto(request.session());
  if (!session.ok()) return session.status();
  proposal.session = *std::move(session);
  proposal.replicas = std::max<size_t>(request.replicas(), 1);
  proposal.request_id = request.request_id();
  proposal.shows_version = true;
  if constexpr (requires { request.retry(); }) proposal.is_retry = request.retry();
  return proposal;
}

template <typename Message>
absl::StatusOr<Operation> WithCondition(Action action, const Message& message) {
  Operation operation(message.key(), std::move(action));
  if (!message.has_condition()) return operation;
  using Kind = WriteCondition::Kind;
  const v1::Condition& condition = message.condition();
  if (condition.has_version()) {
    operation.condition = {Kind::kVersion, FromProto(condition.version())};
  } else if (condition.has_exists()) {
    operation.condition.kind = condition.exists() ? Kind::kPresent : Kind::kAbsent;
  } else if (const v1::Value& value = condition.value(); value.has_text() || value.has_data()) {
    operation.condition = {.kind = Kind::kValue, .bytes = value.has_text() ? value.text() : value.data()};
  } else if (condition.has_lock_id()) {
    absl::StatusOr<std::string> acquisition = AcquisitionOf(message.key(), condition.lock_id());
    if (!acquisition.ok()) return acquisition.status();
    operation.condition = {.kind = Kind::kLockHolder, .bytes = *std::move(acquisition)};
  } else if (condition.has_value()) {
    return InvalidInput(reasons::kConditionInvalid,
                        "a condition compares only text or data; for a collection, use its version");
  } else {
    return InvalidInput(
        reasons::kConditionInvalid,
        "the condition is empty: set exists, version, value or lock_id, or omit the condition");
  }
  return operation;
}

template <typename Message>
absl::StatusOr<Expiry> ExpiryIn(const Message& message) {
  if (!message.has_ttl() && !message.has_expires_at()) return Expiry();
  if (message.has_ttl() && message.has_expires_at())
    return InvalidInput(reasons::kExpiresAtInvalid, "set either ttl or expires_at, not both");
  const absl::StatusOr<uint64_t> ms =
      message.has_ttl() ? TtlMs(message.ttl()) : ExpiryUnixMs(message.expires_at());
  if (!ms.ok()) return ms.status();
  return message.has_ttl() ? Expiry::After(*ms) : Expiry::At(*ms);
}

// Completes an increment or a change of fields.
template <typename Amendment, typename Message>
absl::StatusOr<Operation> WithExpiryAndCondition(Amendment amendment, const Message& message) {
  const absl::StatusOr<Expiry> expiry = ExpiryIn(message);
  if (!expiry.ok()) return expiry.status();
  amendment.expiry = ChangeIfGiven(*expiry, message.if_no_expiry());
  return WithCondition(std::move(amendment), message);
}

// Converts a PutRequest or a PutOperation.
template <typename Put>
absl::StatusOr<Operation> PutOf(const Put& put) {
  absl::StatusOr<Value> value = FromProto(put.value());
  if (!value.ok()) return value.status();
  const absl::StatusOr<Expiry> expiry = ExpiryIn(put);
  if (!expiry.ok()) return expiry.status();
  return WithCondition(action::Put{*std::move(value), *expiry}, put);
}

// Converts an IncrementRequest or an IncrementOperation.
template <typename Increment>
absl::StatusOr<Operation> IncrementOf(const Increment& increment) {
  const int64_t delta = increment.has_delta() ? increment.delta() : 1;
  if (!increment.has_field()) return WithExpiryAndCondition(action::Increment{delta}, increment);
  MapChange change{Value::Kind::kMap, {{increment.field(), std::nullopt, delta}}};
  return WithExpiryAndCondition(action::ChangeFields{std::move(change)}, increment);
}

template <typename Update>
size_t NamesInMap(const Update& update) {
  return update.put().size() + update.increment().size() + update.remove_size();
}

template <typename Update>
size_t NamesInSet(const Update& update) {
  return static_cast<size_t>(update.add_size()) + update.remove_size();
}

// Runs before the conversion, in which a name takes many times its size in the request.
absl::Status CheckNames(size_t names) {
  return names <= kNamesMax ? absl::OkStatus() : TooManyNames();
}

// Completes the change of a map or set with what both have in common. Repeating a member has no effect.
template <typename Update>
absl::StatusOr<Operation> UpdateOf(MapChange change, const Update& update) {
  std::vector<FieldChange>& fields = change.fields;
  for (const std::string& name : update.remove()) fields.push_back({name});
  std::sort(fields.begin(), fields.end(),
            [](const FieldChange& a, const FieldChange& b) { return a.name < b.name; });
  fields.erase(std::unique(fields.begin(), fields.end()), fields.end());
  return WithExpiryAndCondition(action::ChangeFields{std::move(change)}, update);
}

// Converts an UpdateMapRequest or an UpdateMapOperation.
template <typename Update>
absl::StatusOr<Operation> MapUpdateOf(const Update& update) {
  MapChange change;
  for (const auto& entry : update.put()) {
    const absl::StatusOr<Field> field = FieldOf(entry.first, entry.second);
    if (!field.ok()) return field.status();
    change.fields.push_back({entry.first, field->ToValue()});
  }
  for (const auto& entry : update.increment())
    change.fields.push_back({entry.first, std::nullopt, entry.second});
  return UpdateOf(std::move(change), update);
}

// Converts an UpdateSetRequest or an UpdateSetOperation.
template <typename Update>
absl::StatusOr<Operation> SetUpdateOf(const Update& update) {
  MapChange change{Value::Kind::kSet, {}};
  for (const std::string& member : update.add()) change.fields.push_back({member, Value()});
  return UpdateOf(std::move(change), update);
}

// Converts an ExpireRequest or an ExpireOperation.
template <typename Expire>
absl::StatusOr<Operation> ExpireOf(const Expire& expire) {
  if (!expire.has_ttl() && !expire.has_expires_at() && !expire.persist())
    return InvalidInput(reasons::kExpiryMissing,
                        "the new expiry is missing: set one of ttl, expires_at and persist");
  const bool has_passed = expire.has_ttl() && expire.ttl().seconds() <= 0 && expire.ttl().nanos() <= 0;
  const absl::StatusOr<Expiry> expiry = has_passed ? Expiry::Passed() : ExpiryIn(expire);
  if (!expiry.ok()) return expiry.status();
  return WithCondition(action::Expire{{*expiry, expire.if_no_expiry()}}, expire);
}

// AddLoads completes the result.
absl::StatusOr<Operation> LoadOf(const v1::LoadOperation& load) {
  const absl::StatusOr<Expiry> expiry = ExpiryIn(load);
  if (!expiry.ok()) return expiry.status();
  return WithCondition(action::Put{DigestOf(load), *expiry}, load);
}

absl::StatusOr<Operation> CheckOf(const v1::CheckOperation& check) {
  if (!check.has_condition())
    return InvalidInput(reasons::kConditionInvalid,
                        "a check has no condition: set exists, version, value or lock_id");
  return WithCondition(action::Check(), check);
}

absl::StatusOr<Operation> OperationOf(const v1::WriteOperation& operation) {
  if (operation.has_put()) return PutOf(operation.put());
  if (operation.has_increment()) return IncrementOf(operation.increment());
  if (operation.has_delete_()) return WithCondition(action::Delete(), operation.delete_());
  if (operation.has_expire()) return ExpireOf(operation.expire());
  if (operation.has_update_map()) return MapUpdateOf(operation.update_map());
  if (operation.has_update_set()) return SetUpdateOf(operation.update_set());
  if (operation.has_load()) return LoadOf(operation.load());
  if (operation.has_check()) return CheckOf(operation.check());
  return InvalidInput(
      reasons::kOperationMissing,
      "each operation needs put, delete, increment, expire, update_map, update_set, load or check");
}

template <typename Request>
absl::StatusOr<Proposal> SingleWrite(absl::StatusOr<Operation> operation, const Request& request) {
  if (!operation.ok()) return operation.status();
  Proposal proposal;
  proposal.operations.push_back(*std::move(operation));
  return Complete(std::move(proposal), request);
}

}  // namespace

absl::StatusOr<Proposal> ToProposal(const v1::PutRequest& request) {
  return SingleWrite(PutOf(request), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::DeleteRequest& request) {
  return SingleWrite(WithCondition(action::Delete(), request), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::IncrementRequest& request) {
  return SingleWrite(IncrementOf(request), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::ExpireRequest& request) {
  absl::StatusOr<Operation> operation = ExpireOf(request);
  if (operation.ok()) std::get<action::Expire>(operation->action).returns_value = request.return_value();
  return SingleWrite(std::move(operation), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::UpdateMapRequest& request) {
  if (absl::Status status = CheckNames(NamesInMap(request)); !status.ok()) return status;
  return SingleWrite(MapUpdateOf(request), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::UpdateSetRequest& request) {
  if (absl::Status status = CheckNames(NamesInSet(request)); !status.ok()) return status;
  return SingleWrite(SetUpdateOf(request), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::WriteRequest& request, const Limits& limits) {
  Proposal proposal;
  proposal.operations.reserve(request.operations_size());
  size_t names = 0;
  for (const v1::WriteOperation& operation : request.operations()) {
    names += NamesInMap(operation.update_map()) + NamesInSet(operation.update_set()) +
             operation.load().elements().elements_size();
    if (absl::Status status = CheckNames(names); !status.ok()) return status;
    absl::StatusOr<Operation> converted = OperationOf(operation);
    if (!converted.ok()) return converted.status();
    converted->returns_sum = request.return_increments() && operation.has_increment();
    proposal.operations.push_back(*std::move(converted));
  }
  if (absl::Status status = AddLoads(request, limits, &proposal); !status.ok()) return status;
  return Complete(std::move(proposal), request);
}

absl::StatusOr<Proposal> ToProposal(const v1::ResolveConflictRequest& request) {
  ResolutionRequest resolution_request;
  if (request.has_prefix() &&
      (!request.key().empty() || request.has_loser() || request.has_field() || request.has_value()))
    return InvalidInput(reasons::kConflictScopeInvalid,
                        "prefix cannot be combined with key, loser, field or value");
  resolution_request.is_prefix = request.has_prefix();
  resolution_request.key = request.has_prefix() ? request.prefix() : request.key();
  if (request.has_loser()) resolution_request.loser = FromProto(request.loser());
  if (request.has_field()) resolution_request.field = request.field();
  resolution_request.is_forced = request.force();
  if (request.has_value()) {
    absl::StatusOr<Value> value = FromProto(request.value());
    if (!value.ok()) return value.status();
    resolution_request.keep = Resolution::kOtherValue;
    resolution_request.value = *std::move(value);
  } else if (request.keep_loser()) {
    resolution_request.keep = Resolution::kLoserKept;
  } else if (request.keep_winner()) {
    resolution_request.keep = Resolution::kWinnerKept;
  } else {
    return InvalidInput(reasons::kResolutionMissing, "set one of keep_loser, keep_winner and value");
  }
  Proposal proposal;
  proposal.resolution_request = std::move(resolution_request);
  return Complete(std::move(proposal), request);
}

namespace {

v1::TraceEventKind KindToProto(TraceKind kind) {
  switch (kind) {
    case TraceKind::kSend:
      return v1::TRACE_EVENT_KIND_SEND;
    case TraceKind::kReceive:
      return v1::TRACE_EVENT_KIND_RECEIVE;
    case TraceKind::kWrite:
      return v1::TRACE_EVENT_KIND_WRITE;
    case TraceKind::kProgress:
      return v1::TRACE_EVENT_KIND_PROGRESS;
    case TraceKind::kRequest:
      return v1::TRACE_EVENT_KIND_REQUEST;
    case TraceKind::kResponse:
      return v1::TRACE_EVENT_KIND_RESPONSE;
    case TraceKind::kFollow:
      return v1::TRACE_EVENT_KIND_FOLLOW;
    case TraceKind::kConflict:
      return v1::TRACE_EVENT_KIND_CONFLICT;
    case TraceKind::kDrop:
      return v1::TRACE_EVENT_KIND_DROP;
    case TraceKind::kDelay:
      return v1::TRACE_EVENT_KIND_DELAY;
    case TraceKind::kDuplicate:
      return v1::TRACE_EVENT_KIND_DUPLICATE;
  }
  return v1::TRACE_EVENT_KIND_UNSPECIFIED;
}

v1::TraceMessageKind MessageToProto(Carries carries) {
  switch (carries) {
    case Carries::kNothing:
      return v1::TRACE_MESSAGE_KIND_UNSPECIFIED;
    case Carries::kGreeting:
      return v1::TRACE_MESSAGE_KIND_GREETING;
    case Carries::kHeartbeat:
      return v1::TRACE_MESSAGE_KIND_HEARTBEAT;
    case Carries::kPush:
      return v1::TRACE_MESSAGE_KIND_PUSH;
    case Carries::kCatchUp:
      return v1::TRACE_MESSAGE_KIND_CATCH_UP;
    case Carries::kFull:
      return v1::TRACE_MESSAGE_KIND_FULL;
    case Carries::kRepair:
      return v1::TRACE_MESSAGE_KIND_REPAIR;
    case Carries::kAnswer:
      return v1::TRACE_MESSAGE_KIND_ANSWER;
  }
  return v1::TRACE_MESSAGE_KIND_UNSPECIFIED;
}

}  // namespace

void ToProto(const VectorClock& vector, VectorField* field) {
  for (const auto& [process, events] : vector) {
    v1::VectorEntry* entry = field->Add();
    entry->set_node_id(process.node_id);
    entry->set_boot_id(process.boot_id);
    entry->set_events(events);
  }
}

Trace TraceFromProto(const VectorField& field) {
  if (field.empty() || field.size() > static_cast<int>(kVectorEntriesMax)) return nullptr;
  auto vector = std::make_shared<VectorClock>();
  for (const v1::VectorEntry& entry : field) {
    if (!CheckNodeId(entry.node_id()).ok()) return nullptr;
    (*vector)[{entry.node_id(), entry.boot_id()}] = entry.events();
  }
  return vector;
}

void ToProto(const TracePoint& point, v1::TraceEvent* event) {
  event->set_kind(KindToProto(point.kind));
  event->set_counter(point.counter);
  event->set_previous_counter(point.previous_counter);
  event->set_peer(point.peer);
  event->set_sent_counter(point.sent_counter);
  event->set_message(MessageToProto(point.carries));
  if (point.refusal != Refusal::kNone) event->set_refusal(static_cast<v1::SyncRefusal>(point.refusal));
  if (point.refusal != Refusal::kNone) event->set_refusal_detail(ToString(point.refusal));
  for (const std::string& key : point.keys) event->add_keys(key);
  event->set_entries(point.entries);
  event->set_detail(point.detail);
  if (point.delay_ms > 0) *event->mutable_delay() = DurationOfMs(point.delay_ms);
  if (point.vector) ToProto(*point.vector, event->mutable_vector());
}

namespace {

v1::ConflictRule RuleToProto(DecidedBy rule) {
  switch (rule) {
    case DecidedBy::kCounter:
      return v1::CONFLICT_RULE_COUNTER;
    case DecidedBy::kNodeId:
      return v1::CONFLICT_RULE_NODE_ID;
    case DecidedBy::kIncarnation:
      return v1::CONFLICT_RULE_INCARNATION;
    case DecidedBy::kBase:
      return v1::CONFLICT_RULE_BASE;
    case DecidedBy::kExpiry:
      return v1::CONFLICT_RULE_EXPIRY;
    case DecidedBy::kType:
      return v1::CONFLICT_RULE_TYPE;
    case DecidedBy::kUndo:
      return v1::CONFLICT_RULE_UNDO;
  }
  return v1::CONFLICT_RULE_UNSPECIFIED;
}

v1::ConflictResolution ResolutionToProto(Resolution resolution) {
  switch (resolution) {
    case Resolution::kOpen:
      return v1::CONFLICT_RESOLUTION_OPEN;
    case Resolution::kLoserKept:
      return v1::CONFLICT_RESOLUTION_LOSER;
    case Resolution::kWinnerKept:
      return v1::CONFLICT_RESOLUTION_WINNER;
    case Resolution::kOtherValue:
      return v1::CONFLICT_RESOLUTION_VALUE;
  }
  return v1::CONFLICT_RESOLUTION_UNSPECIFIED;
}

void IncrementsToProto(const Increments& state, v1::Counter* message) {
  message->set_start(state.start.value_or(0));
  message->set_sum(ToDecimal(state.Sum()));
  const auto add_part = [message](const std::string& node_id, absl::int128 sum) {
    v1::CounterPart* const part = message->add_parts();
    part->set_node_id(node_id);
    part->set_sum(ToDecimal(sum));
    return part;
  };
  for (const auto& [node_id, sum] : state.folded) add_part(node_id, sum);
  for (const auto& [origin, part] : state.parts)
    lamppost::ToProto(Timestamp{part.last, origin}, add_part(origin.node_id, part.sum)->mutable_last());
}

void AmendmentsToProto(const Amendments& amendments, v1::DetailedVersion* message) {
  const Timestamp& base = amendments.cutoff.base;
  if (base.counter != 0) lamppost::ToProto(base, message->mutable_base());
  for (const auto& [timestamp, expires_unix_ms] : amendments.expiries) {
    v1::ExpiryChange* const change = message->add_expiry_changes();
    lamppost::ToProto(timestamp, change->mutable_version());
    if (expires_unix_ms != 0) kv::ToProto(expires_unix_ms, change->mutable_expires_at());
  }
  if (message->deleted() || !amendments.increments.Any()) return;
  IncrementsToProto(amendments.increments, message->mutable_counter());
  if (message->has_base()) *message->mutable_counter()->mutable_base() = message->base();
}

// Only integers have a Counter.
void LostElementToProto(Version loser, v1::DetailedVersion* message) {
  const ElementState state = ElementStateOf(loser);
  loser.amendments.clear();
  ToProto(loser, message);
  Increments increments;
  increments.start = state.value ? IntegerOf(*state.value) : 0;
  for (const auto& [origin, run] : state.runs) {
    if (run.sum.real) return;
    increments.parts[origin] = {run.first, run.last, run.sum.integer};
  }
  if (increments.start && increments.Any()) IncrementsToProto(increments, message->mutable_counter());
}

uint32_t Bound(uint32_t requested) {
  return requested == 0 ? kConflictsDefault : std::min(requested, kConflictsMax);
}

// Returns the first stored key of the page. The page token is the last stored key of the previous page.
absl::StatusOr<std::string> StartOf(const v1::ListConflictsRequest& request) {
  if (request.page_token().empty()) return std::string(kConflictKeyPrefix);
  std::string last;
  if (!absl::WebSafeBase64Unescape(request.page_token(), &last) || !IsConflictKey(last)) {
    return InvalidInput(reasons::kPageTokenInvalid,
                        "the page token does not belong to a list of conflicts; pass next_page_token");
  }
  return last + '\0';
}

// Adds up the numbers of dropped entries that all nodes have recorded.
absl::Status ReadDropped(const Store& store, v1::ListConflictsResponse* response) {
  std::string end(kLedgerDroppedPrefix);
  ++end.back();
  uint64_t sum = 0;
  VersionReader versions(&store);
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kData, kLedgerDroppedPrefix, end);
  for (; cursor->Valid(); cursor->Next()) {
    const absl::StatusOr<Version> version = versions.Decode(cursor->value());
    if (!version.ok()) return version.status();
    if (!version->value) continue;
    const absl::StatusOr<uint64_t> dropped = DecodeLedgerDropped(version->value->bytes);
    if (!dropped.ok()) return dropped.status();
    sum += *dropped;
  }
  response->set_dropped(sum);
  return cursor->status();
}

bool IsWanted(const v1::ListConflictsRequest& request, const Conflict& conflict) {
  if (!request.key().empty() && conflict.key != request.key()) return false;
  if (!absl::StartsWith(conflict.key, request.prefix())) return false;
  return !request.open_only() || conflict.resolution == Resolution::kOpen;
}

}  // namespace

void ToProto(const Version& version, v1::DetailedVersion* message) {
  lamppost::ToProto(version.timestamp, message->mutable_version());
  message->set_deleted(version.IsTombstone());
  message->set_replaces_expired(version.replaces_expired);
  message->set_merged(IsMerge(version));
  if (!message->deleted()) ValueToProto(version, message->mutable_value());
  if (!message->deleted() && version.expires_unix_ms != 0)
    ToProto(version.expires_unix_ms, message->mutable_expires_at());
  VersionVector causal_context;
  for (const auto& [origin, lag] : version.causal_context.lags()) {
    if (lag < version.timestamp.counter) causal_context.Raise(origin, version.timestamp.counter - lag);
  }
  ToProto(causal_context, message->mutable_causal_context());
  if (!version.amendments.empty()) AmendmentsToProto(AmendmentsOf(version), message);
}

void ToProto(const Conflict& conflict, v1::Conflict* message) {
  message->set_key(conflict.key);
  if (conflict.field) {
    message->set_field(LabelOf(conflict));
    message->set_type(TypeOf(conflict.kind));
    LostElementToProto(conflict.loser, message->mutable_loser());
  } else {
    ToProto(conflict.loser, message->mutable_loser());
  }
  ToProto(conflict.winner, message->mutable_winner());
  message->set_decided_by(RuleToProto(RuleOf(conflict)));
  ToProto(conflict.found_unix_ms, message->mutable_found_at());
  message->set_resolution(ResolutionToProto(conflict.resolution));
}

absl::Status ConflictPage(const Store& store, const v1::ListConflictsRequest& request, uint64_t now_unix_ms,
                          v1::ListConflictsResponse* response) {
  if (!request.key().empty()) {
    if (!request.prefix().empty())
      return InvalidInput(reasons::kConflictScopeInvalid, "set either key or prefix, not both");
    if (absl::Status status = CheckPublicKey(request.key()); !status.ok()) return status;
  }
  const absl::StatusOr<std::string> start = StartOf(request);
  if (!start.ok()) return start.status();
  std::string end(kConflictKeyPrefix);
  ++end.back();
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kData, *start, end);
  const std::string key_end = request.key().empty() ? "" : ConflictKeyEnd(request.key());
  uint64_t bytes = 0;  // Including skipped entries, such as those of other keys.
  std::string last;
  VersionReader versions(&store);
  for (; cursor->Valid(); cursor->Next()) {
    if (response->conflicts_size() >= static_cast<int>(Bound(request.page_size())) ||
        bytes >= kConflictBytesMax) {
      response->set_next_page_token(absl::WebSafeBase64Escape(last));
      break;
    }
    last = std::string(cursor->key());
    bytes += last.size();
    if (!absl::EndsWith(last, key_end)) continue;
    bytes += cursor->value().size();
    const absl::StatusOr<Version> version = versions.Decode(cursor->value());
    if (!version.ok()) return version.status();
    if (!version->IsVisible(now_unix_ms)) continue;
    const absl::StatusOr<Conflict> conflict = ReadConflict(last, *version);
    if (!conflict.ok()) return conflict.status();
    if (IsWanted(request, *conflict)) ToProto(*conflict, response->add_conflicts());
  }
  if (!cursor->status().ok()) return cursor->status();
  return ReadDropped(store, response);
}

}  // namespace lamppost::kv
