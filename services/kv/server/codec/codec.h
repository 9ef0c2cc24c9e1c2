// Converts client messages to and from the values of the core. sync_codec.h does the same for peer messages.
//
// Decoding checks the shape of a message (for example that a value is set); the core checks limits and rules.
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_CODEC_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_CODEC_H_

#include <cstdint>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "google/protobuf/duration.pb.h"
#include "google/protobuf/timestamp.pb.h"
#include "lamppost/kv/v1/conflicts.pb.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "lamppost/kv/v1/trace.pb.h"
#include "lamppost/kv/v1/types.pb.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/session_floors.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The fields, members and elements that one request may name in all its updates and loads.
inline constexpr size_t kNamesMax = 20'000;
// Returns INVALID_ARGUMENT (BATCH_TOO_LARGE).
absl::Status TooManyNames();

// INVALID_ARGUMENT (VALUE_MISSING) if the message or one of its fields has no kind; FIELD_INVALID for a
// nested map.
absl::StatusOr<Value> FromProto(const v1::Value& message);
v1::ValueType TypeOf(Value::Kind kind);
void ToProto(const Value& value, v1::Value* message);
void ToProto(Value::Kind kind, absl::string_view bytes, v1::Value* message);
// The same, but a collection without its fields becomes its type and this size.
void ToProto(const Value& value, uint64_t size, v1::Value* message);
// The same, with the size that a header has. REQUIRES: the version has a value.
void ValueToProto(const Version& version, v1::Value* message);

using VersionVectorField = google::protobuf::RepeatedPtrField<clock::v1::VersionVectorEntry>;
VersionVector FromProto(const VersionVectorField& field);
void ToProto(const VersionVector& version_vector, VersionVectorField* field);

// INVALID_ARGUMENT (SESSION_INVALID) if the session has more than 10,000 entries, a repeated or impossible
// origin, or a counter of 0.
absl::StatusOr<VersionVector> FromProto(const v1::Session& message);
void ToProto(const VersionVector& version_vector, v1::Session* message);
// Omits the entries that the floors imply.
void ToProto(const VersionVector& version_vector, const SessionFloors& floors, v1::Session* message);

// Returns the time to live in milliseconds. INVALID_ARGUMENT (TTL_INVALID) unless it is between 1 ms and 10
// years.
absl::StatusOr<uint64_t> TtlMs(const google::protobuf::Duration& ttl);
// Returns the expiry in Unix milliseconds, at least 1. INVALID_ARGUMENT (EXPIRES_AT_INVALID) unless it is
// between the years 1970 and 9999.
absl::StatusOr<uint64_t> ExpiryUnixMs(const google::protobuf::Timestamp& time);
// unix_ms: milliseconds since 1970.
void ToProto(uint64_t unix_ms, google::protobuf::Timestamp* message);

// Converts a request to a proposal without an id. INVALID_ARGUMENT if the request is malformed.
absl::StatusOr<Proposal> ToProposal(const v1::PutRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::DeleteRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::IncrementRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::ExpireRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::UpdateMapRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::UpdateSetRequest& request);
absl::StatusOr<Proposal> ToProposal(const v1::WriteRequest& request, const Limits& limits = {});
absl::StatusOr<Proposal> ToProposal(const v1::ResolveConflictRequest& request);

using VectorField = google::protobuf::RepeatedPtrField<v1::VectorEntry>;
void ToProto(const VectorClock& vector, VectorField* field);
// Returns null if the field is empty or invalid. An invalid vector clock is no error, because traces do not
// affect the data.
Trace TraceFromProto(const VectorField& field);

// Sets everything but the time.
void ToProto(const TracePoint& point, v1::TraceEvent* event);

// Limits of a page of the conflict ledger.
constexpr uint32_t kConflictsDefault = 100;
constexpr uint32_t kConflictsMax = 1000;
// Approximate size of the listed and skipped entries. A single entry may have two values of the largest size.
constexpr uint64_t kConflictBytesMax = uint64_t{1} << 20;

void ToProto(const Version& version, v1::DetailedVersion* message);
void ToProto(const Conflict& conflict, v1::Conflict* message);

// Reads the requested page of the conflict ledger. INVALID_ARGUMENT: PAGE_TOKEN_INVALID,
// CONFLICT_SCOPE_INVALID, and errors as for CheckPublicKey. DATA_LOSS if the data is damaged. Thread-safe.
absl::Status ConflictPage(const Store& store, const v1::ListConflictsRequest& request, uint64_t now_unix_ms,
                          v1::ListConflictsResponse* response);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_CODEC_H_
