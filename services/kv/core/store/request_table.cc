#include "services/kv/core/store/request_table.h"

#include <xxhash.h>

#include <iterator>
#include <map>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"

namespace lamppost::kv {
namespace {

using Outcome = RequestRecord::Outcome;

// An error that depends on the stored data, such as a failed condition.
struct DecidedError {
  Outcome outcome;
  absl::StatusCode code;
  const char* reason;  // Not a string_view, which GCC with UBSan cannot construct at compile time.
  absl::string_view what;
};
constexpr DecidedError kDecidedErrors[] = {
    {Outcome::kConditionFailed, absl::StatusCode::kFailedPrecondition, reasons::kConditionFailed,
     "the condition did not hold"},
    {Outcome::kWrongType, absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
     "the value had another type"},
    {Outcome::kNotInteger, absl::StatusCode::kFailedPrecondition, reasons::kValueNotInteger,
     "the value was not an integer"},
    {Outcome::kOverflow, absl::StatusCode::kOutOfRange, reasons::kCounterOverflow,
     "the sum was out of range"},
};

uint64_t FingerprintOf(absl::string_view bytes) {
  return XXH3_64bits(bytes.data(), bytes.size());
}

// Rebuilds the error of the first attempt from its code, reason and key. The original message is not stored,
// because it may have quoted part of a value.
absl::Status RepeatError(const RequestRecord& record, absl::Span<const Operation> operations) {
  const DecidedError& error = *absl::c_find_if(
      kDecidedErrors, [&](const DecidedError& each) { return each.outcome == record.outcome; });
  const auto failed = absl::c_find_if(operations, [&](const Operation& operation) {
    return FingerprintOf(operation.key) == record.key_fingerprint;
  });
  const bool names_key = failed != operations.end();
  const std::string message =
      absl::StrCat(error.what, names_key ? " for key " + Printable(failed->key) : "", " when request id ",
                   record.tag.id, " ran before; to try again, use a new request id");
  const absl::Status status = WithMetadata(MakeError(error.code, error.reason, message), "replayed", "true");
  return names_key ? WithMetadata(status, "key", failed->key) : status;
}

void PutEffect(const Value* value, std::optional<int64_t> delta, std::string* effect) {
  if (delta) absl::StrAppend(effect, "+", *delta, ";");
  effect->push_back(value ? static_cast<char>(value->kind) : '-');
  PutString(value ? absl::string_view(value->bytes) : "", effect);
}

void PutEffect(const MapChange& change, std::string* effect) {
  absl::StrAppend(effect, NameOf(change.kind), change.fields.size(), ";");
  for (const FieldChange& field : change.fields) {
    PutString(field.name, effect);
    PutEffect(field.value ? &*field.value : nullptr, field.delta, effect);
  }
}

void PutEffect(const Operation& operation, std::string* effect) {
  const auto [expiry, if_no_expiry, is_renewal] = operation.RequestedExpiry().value_or(ExpiryChange());
  PutString(operation.key, effect);
  if (const auto* change = operation.As<action::ChangeFields>()) PutEffect(change->map, effect);
  if (operation.Is<action::Expire>()) effect->push_back('e');
  if (operation.Is<action::Check>()) effect->push_back('c');
  if (if_no_expiry) effect->push_back('n');
  const auto& [kind, version, bytes] = operation.condition;
  if (kind != WriteCondition::Kind::kNone)
    absl::StrAppend(effect, "?", static_cast<int>(kind), ToString(version), ";");
  if (kind == WriteCondition::Kind::kValue) PutString(bytes, effect);
  const auto* put = operation.As<action::Put>();
  const auto* increment = operation.As<action::Increment>();
  PutEffect(put ? &put->value : nullptr, increment ? std::make_optional(increment->delta) : std::nullopt,
            effect);
  // Hash the TTL as requested, not the resulting expiry time, which would differ for a later retry. An
  // absolute time is complemented, so that it never equals a TTL.
  const bool is_time = !expiry.IsNever() && expiry.ttl_ms() == 0;
  PutVarint(is_time ? ~expiry.UnixMs(0) : expiry.ttl_ms(), effect);
}

}  // namespace

RequestRecord RequestTable::Entry::Decode() const {
  absl::StatusOr<RequestRecord> request = DecodeRequest(encoded);
  LAMPPOST_CHECK(request.ok(), "the table holds only records that it has encoded or validated");
  return *std::move(request);
}

absl::Status RequestTable::Load(const StoreReader& store) {
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kRequests, "", "");
  for (; cursor->Valid(); cursor->Next()) {
    absl::StatusOr<RequestRecord> request = DecodeRequest(cursor->value());
    if (!request.ok()) return request.status();
    const uint64_t number = Decoder(cursor->key()).BigEndian64();
    next_number_ = number + 1;
    if (!by_id_.contains(request->tag.id)) Append(&QueueOf(*request), number, cursor->value());
  }
  return cursor->status();
}

RequestTag RequestTable::TagOf(const Proposal& proposal) {
  if (proposal.request_id.empty()) return RequestTag();
  std::string effect;
  for (const Operation& operation : proposal.operations) PutEffect(operation, &effect);
  if (proposal.resolution_request) PutString(EncodeResolutionRequest(*proposal.resolution_request), &effect);
  return {proposal.request_id, FingerprintOf(effect)};
}

std::optional<RequestRecord> RequestTable::RecordWithoutEffect(RequestTag tag,
                                                               const absl::StatusOr<WriteResult>& result) {
  RequestRecord record = {std::move(tag), Timestamp()};
  if (result.ok()) {
    if (result->version.counter != 0) return std::nullopt;
    if (result->found) record.tag.before = RequestTag::Before::kPresent;
    record.outcome = Outcome::kUnchanged;
    return record;
  }
  const std::string reason = ErrorReason(result.status());
  const auto error =
      absl::c_find_if(kDecidedErrors, [&](const DecidedError& each) { return each.reason == reason; });
  if (error == std::end(kDecidedErrors)) return std::nullopt;
  record.outcome = error->outcome;
  const std::map<std::string, std::string> metadata = ErrorMetadata(result.status());
  if (const auto key = metadata.find("key"); key != metadata.end())
    record.key_fingerprint = FingerprintOf(key->second);
  return record;
}

std::optional<absl::StatusOr<WriteResult>> RequestTable::Replay(
    const RequestTag& tag, absl::Span<const Operation> operations) const {
  const auto before = by_id_.find(tag.id);
  if (before == by_id_.end()) return std::nullopt;
  const RequestRecord record = before->second->Decode();
  if (record.tag.fingerprint != tag.fingerprint) {
    return InvalidInput(reasons::kRequestIdReused,
                        absl::StrCat("request id ", tag.id, " has been used for another write"));
  }
  if (!record.HasEffect() && record.outcome != Outcome::kUnchanged) return RepeatError(record, operations);
  WriteResult result;
  if (record.HasEffect()) result.version = record.version;
  result.replayed = true;
  result.sum = record.sum;
  result.added = record.added;
  result.removed = record.removed;
  result.found = record.tag.before == RequestTag::Before::kPresent;
  return result;
}

Timestamp RequestTable::EventOf(absl::string_view id) const {
  return by_id_.at(id)->Decode().version;
}

void RequestTable::Record(const RequestRecord& request, WriteBatch* batch) {
  LAMPPOST_CHECK(!request.tag.id.empty(), "only writes with a request id are recorded");
  if (const auto known = by_id_.find(request.tag.id); known != by_id_.end()) {
    const Queue::iterator position = known->second;
    RequestRecord held = position->Decode();
    if (request.HasEffect() && !held.HasEffect()) {
      Drop(&QueueOf(held), position, batch);
      return Record(request, batch);
    }
    // The id is already recorded, but may still lack its sum: for an increment of a field, the sum arrives
    // with the element, after the header.
    if (held.sum || !request.sum || held.version != request.version) return;
    held.sum = request.sum;
    by_id_.erase(known);  // Its key points into the bytes that are about to be replaced.
    position->encoded = EncodeRequest(held);
    by_id_.emplace(position->id(), position);
    return batch->Put(Space::kRequests, BigEndian(position->number), position->encoded);
  }
  std::string encoded = EncodeRequest(request);
  Append(&QueueOf(request), next_number_, encoded);
  batch->Put(Space::kRequests, BigEndian(next_number_), std::move(encoded));
  ++next_number_;
  while (by_id_.size() > entries_max_) {
    Queue& longer = own_.size() > replicated_.size() ? own_ : replicated_;
    Drop(&longer, longer.begin(), batch);
  }
}

void RequestTable::Adopt(const RequestRecord& request, WriteBatch* batch) {
  const auto known = by_id_.find(request.tag.id);
  if (known != by_id_.end() && known->second->Decode().version == request.version)
    Drop(&QueueOf(request), known->second, batch);
  Record(request, batch);
}

void RequestTable::ForgetOwnFrom(uint64_t counter, WriteBatch* batch) {
  for (auto position = own_.begin(); position != own_.end();) {
    const bool is_undone = position->Decode().version.counter >= counter;
    position = is_undone ? Drop(&own_, position, batch) : std::next(position);
  }
}

std::vector<RequestRecord> RequestTable::NotCoveredBy(const VersionVector& known) const {
  std::vector<RequestRecord> requests;
  for (const Queue* const queue : {&replicated_, &own_}) {
    for (const Entry& entry : *queue) {
      RequestRecord request = entry.Decode();
      if (!known.Covers(request.version)) requests.push_back(std::move(request));
    }
  }
  return requests;
}

void RequestTable::Append(Queue* queue, uint64_t number, absl::string_view encoded) {
  // Copy the bytes: a string that has grown by appending has up to twice the capacity that it needs.
  const Queue::iterator position = queue->insert(queue->end(), {number, std::string(encoded)});
  by_id_.emplace(position->id(), position);
}

RequestTable::Queue::iterator RequestTable::Drop(Queue* queue, Queue::iterator position, WriteBatch* batch) {
  batch->Remove(Space::kRequests, BigEndian(position->number));
  by_id_.erase(position->id());
  return queue->erase(position);
}

}  // namespace lamppost::kv
