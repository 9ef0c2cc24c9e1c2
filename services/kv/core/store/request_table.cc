#include "services/kv/core/store/request_table.h"

#include <xxhash.h>

#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"

namespace lamppost::kv {
namespace {

std::string NumberKey(uint64_t number) {
  std::string key;
  PutBigEndian64(number, &key);
  return key;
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
  if (if_no_expiry) effect->push_back('n');
  if (const auto& [kind, version] = operation.condition; kind != WriteCondition::Kind::kNone)
    absl::StrAppend(effect, "?", static_cast<int>(kind), ToString(version), ";");
  const auto* put = operation.As<action::Put>();
  const auto* increment = operation.As<action::Increment>();
  PutEffect(put ? &put->value : nullptr, increment ? std::make_optional(increment->delta) : std::nullopt,
            effect);
  // Hashes the requested expiry, because a retry comes later and would get another expiry time from the
  // same ttl. The complement of an expiry time never equals a ttl.
  const bool is_time = !expiry.IsNever() && expiry.ttl_ms() == 0;
  PutVarint(is_time ? ~expiry.UnixMs(0) : expiry.ttl_ms(), effect);
}

}  // namespace

absl::Status RequestTable::Load(const StoreReader& store) {
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kRequests, "", "");
  for (; cursor->Valid(); cursor->Next()) {
    absl::StatusOr<RequestRecord> request = DecodeRequest(cursor->value());
    if (!request.ok()) return request.status();
    const uint64_t number = Decoder(cursor->key()).BigEndian64();
    next_number_ = number + 1;
    QueueOf(*request).emplace_back(number, request->tag.id);
    by_id_.emplace(request->tag.id, *std::move(request));
  }
  return cursor->status();
}

RequestTag RequestTable::TagOf(const Proposal& proposal) {
  if (proposal.request_id.empty()) return RequestTag();
  std::string effect;
  for (const Operation& operation : proposal.operations) PutEffect(operation, &effect);
  if (proposal.resolution_request) PutString(EncodeResolutionRequest(*proposal.resolution_request), &effect);
  return {proposal.request_id, XXH3_64bits(effect.data(), effect.size())};
}

std::optional<absl::StatusOr<WriteResult>> RequestTable::Replay(const RequestTag& tag) const {
  const auto before = by_id_.find(tag.id);
  if (before == by_id_.end()) return std::nullopt;
  const RequestRecord& record = before->second;
  if (record.tag.fingerprint != tag.fingerprint) {
    return InvalidInput(reasons::kRequestIdReused,
                        absl::StrCat("request id ", tag.id, " has been used for another write"));
  }
  WriteResult result;
  result.version = record.version;
  result.replayed = true;
  result.sum = record.sum;
  result.added = record.added;
  result.removed = record.removed;
  result.found = record.tag.before == RequestTag::Before::kPresent;
  return result;
}

void RequestTable::Record(const RequestRecord& request, WriteBatch* batch) {
  LAMPPOST_CHECK(!request.tag.id.empty(), "only writes with a request id are recorded");
  const auto [known, is_new] = by_id_.emplace(request.tag.id, request);
  if (!is_new) {
    // The sum of a field arrives with its element, right behind the header.
    const Queue& queue = QueueOf(request);
    if (known->second.sum || !request.sum || known->second.version != request.version) return;
    known->second.sum = request.sum;
    if (!queue.empty() && queue.back().second == request.tag.id)
      batch->Put(Space::kRequests, NumberKey(queue.back().first), EncodeRequest(known->second));
    return;
  }
  batch->Put(Space::kRequests, NumberKey(next_number_), EncodeRequest(request));
  QueueOf(request).emplace_back(next_number_, request.tag.id);
  ++next_number_;
  while (own_.size() + replicated_.size() > entries_max_) {
    Queue& longer = own_.size() > replicated_.size() ? own_ : replicated_;
    batch->Remove(Space::kRequests, NumberKey(longer.front().first));
    by_id_.erase(longer.front().second);
    longer.pop_front();
  }
}

}  // namespace lamppost::kv
