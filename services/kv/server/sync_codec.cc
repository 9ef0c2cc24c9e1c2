#include "services/kv/server/sync_codec.h"

#include <xxhash.h>

#include <algorithm>
#include <array>
#include <cstring>
#include <memory>
#include <numeric>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/container/inlined_vector.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/server/codec.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

using lamppost::FromProto;
using lamppost::ToProto;

namespace {

absl::Status Invalid(absl::string_view message) {
  return MakeError(absl::StatusCode::kInvalidArgument, reasons::kMessageInvalid, message);
}

// A missing checksum counts as wrong.
template <typename Message>
absl::Status CheckUndamaged(const Message& message) {
  if (message.checksum() == ChecksumOf(message)) return absl::OkStatus();
  return MakeError(absl::StatusCode::kInvalidArgument, reasons::kMessageDamaged,
                   "the checksum of a message is wrong: it was damaged in transit");
}

// More incarnations than any real cluster has.
constexpr int kOriginsMax = 10000;

absl::Status TooManyOrigins() {
  return Invalid("a message contains too many origins");
}

bool HasTooMany(std::initializer_list<const VersionVectorField*> fields) {
  return std::any_of(fields.begin(), fields.end(),
                     [](const VersionVectorField* field) { return field->size() > kOriginsMax; });
}

// The list of origins in a message. Assigns an index to each origin of the message's entries.
class OriginTable {
 public:
  int IndexOf(const Origin& origin) {
    // Most versions name the same origins in the same order as the previous one.
    ++last_;
    if (last_ >= origins_.size()) last_ = 0;
    if (last_ < origins_.size() && *origins_[last_] == origin) return static_cast<int>(last_);
    const auto [it, is_new] = indexes_.try_emplace(origin, origins_.size());
    if (is_new) origins_.push_back(&origin);
    last_ = it->second;
    return static_cast<int>(last_);
  }

  // The origins passed to IndexOf must still exist at the same addresses.
  void ToProto(google::protobuf::RepeatedPtrField<clock::v1::Origin>* field) const {
    for (const Origin* origin : origins_) lamppost::ToProto(*origin, field->Add());
  }

 private:
  std::vector<const Origin*> origins_;
  absl::flat_hash_map<Origin, size_t> indexes_;  // Only for lookups; the order is never used.
  size_t last_ = 0;
};

v1::VersionKind KindOf(const Version& version) {
  if (version.IsTombstone()) return v1::VERSION_KIND_TOMBSTONE;
  return version.value->kind == Value::Kind::kText ? v1::VERSION_KIND_TEXT : v1::VERSION_KIND_DATA;
}

void CausalContextToProto(const CausalContext& causal_context, OriginTable* table, v1::Version* message) {
  for (const auto& [origin, lag] : causal_context.lags()) {
    const int index = table->IndexOf(origin);
    while (message->causal_context_size() <= index) message->add_causal_context(0);
    message->set_causal_context(index, lag + 1);
  }
}

void EntryToProto(const KeyedVersion& entry, OriginTable* table, v1::Version* message) {
  const Version& version = entry.version;
  CausalContextToProto(version.causal_context, table, message);
  message->set_counter(version.timestamp.counter);
  message->set_origin(table->IndexOf(version.timestamp.origin));
  message->set_key(entry.key);
  message->set_kind(KindOf(version));
  if (version.value) message->set_value(version.value->bytes);
  if (version.expires_unix_ms != 0) message->set_expires_unix_ms(version.expires_unix_ms);
  message->set_replaces_expired(version.replaces_expired);
  if (!version.amendments.empty()) message->set_amendments(version.amendments);
  if (version.request.id.empty()) return;
  message->set_request_id(version.request.id);
  message->set_request_fingerprint(version.request.fingerprint);
  message->set_replaced_value(version.request.before == RequestTag::Before::kPresent);
}

absl::StatusOr<std::optional<Value>> ValueFromProto(const v1::Version& message) {
  switch (message.kind()) {
    case v1::VERSION_KIND_TOMBSTONE:
      return std::optional<Value>();
    case v1::VERSION_KIND_TEXT:
      // The value would be returned to clients as text, and gRPC does not send invalid UTF-8.
      if (!IsUtf8(message.value())) return Invalid("a text is not UTF-8");
      return std::optional<Value>(Value{Value::Kind::kText, message.value()});
    case v1::VERSION_KIND_DATA:
      return std::optional<Value>(Value{Value::Kind::kData, message.value()});
    default:
      return Invalid("a version has an unknown kind");
  }
}

// The origins that a message lists. Its versions refer to them by index.
struct ListedOrigins {
  explicit ListedOrigins(const google::protobuf::RepeatedPtrField<clock::v1::Origin>& field) {
    by_index.reserve(field.size());
    for (const clock::v1::Origin& origin : field) by_index.push_back(FromProto(origin));
    sorted.resize(by_index.size());
    std::iota(sorted.begin(), sorted.end(), 0);
    std::sort(sorted.begin(), sorted.end(), [this](int a, int b) { return by_index[a] < by_index[b]; });
    ranks.resize(sorted.size());
    for (size_t rank = 0; rank < sorted.size(); ++rank) ranks[sorted[rank]] = static_cast<int>(rank);
  }

  bool HasRepetitions() const {
    return std::adjacent_find(sorted.begin(), sorted.end(),
                              [this](int a, int b) { return by_index[a] == by_index[b]; }) != sorted.end();
  }

  std::vector<Origin> by_index;
  std::vector<int> sorted;  // The indexes by ascending origin.
  std::vector<int> ranks;   // For each index, its position in `sorted`.
};

// Takes time in proportion to the version's causal context, not to the message's list of origins: a message
// may have many versions and many origins.
CausalContext CausalContextFromProto(const ListedOrigins& origins, const v1::Version& message) {
  absl::InlinedVector<int, 16> ranks;
  for (int index = 0; index < message.causal_context_size(); ++index) {
    if (message.causal_context(index) != 0) ranks.push_back(origins.ranks[index]);
  }
  std::sort(ranks.begin(), ranks.end());
  std::vector<CausalContext::Entry> lags;
  lags.reserve(ranks.size());
  for (const int rank : ranks) {
    const int index = origins.sorted[rank];
    lags.emplace_back(origins.by_index[index], message.causal_context(index) - 1);
  }
  return CausalContext(std::move(lags));
}

absl::StatusOr<KeyedVersion> EntryFromProto(const ListedOrigins& origins, const v1::Version& message) {
  const size_t listed = origins.by_index.size();
  if (message.origin() >= listed || static_cast<size_t>(message.causal_context_size()) > listed)
    return Invalid("a version names an origin that the message does not list");
  KeyedVersion entry;
  entry.key = message.key();
  entry.version.timestamp = {message.counter(), origins.by_index[message.origin()]};
  absl::StatusOr<std::optional<Value>> value = ValueFromProto(message);
  if (!value.ok()) return value.status();
  entry.version.value = *std::move(value);
  entry.version.causal_context = CausalContextFromProto(origins, message);
  entry.version.expires_unix_ms = message.expires_unix_ms();
  entry.version.replaces_expired = message.replaces_expired();
  entry.version.amendments = message.amendments();
  if (!entry.version.IsTombstone() && message.replaces_expired())
    return Invalid("a version with a value is marked as expired");
  if (entry.version.IsTombstone() && message.expires_unix_ms() != 0)
    return Invalid("a tombstone has an expiry time");
  // The remaining request fields are meaningless without an id.
  if (message.request_id().empty()) return entry;
  entry.version.request.id = message.request_id();
  entry.version.request.fingerprint = message.request_fingerprint();
  entry.version.request.before =
      message.replaced_value() ? RequestTag::Before::kPresent : RequestTag::Before::kAbsent;
  return entry;
}

absl::StatusOr<Entries> EntriesFromProto(const v1::SyncRequest& message) {
  if (message.entries_size() == 0) return Entries();
  if (message.origins_size() > kOriginsMax) return TooManyOrigins();
  const ListedOrigins origins(message.origins());
  if (origins.HasRepetitions()) return Invalid("a message lists an origin twice");
  auto entries = std::make_shared<std::vector<KeyedVersion>>();
  entries->reserve(message.entries_size());
  for (const v1::Version& version : message.entries()) {
    absl::StatusOr<KeyedVersion> entry = EntryFromProto(origins, version);
    if (!entry.ok()) return entry.status();
    entries->push_back(*std::move(entry));
  }
  return Entries(std::move(entries));
}

void EntriesToProto(const std::vector<KeyedVersion>& entries, v1::SyncRequest* message) {
  OriginTable table;
  message->mutable_entries()->Reserve(static_cast<int>(entries.size()));
  for (const KeyedVersion& entry : entries) EntryToProto(entry, &table, message->add_entries());
  table.ToProto(message->mutable_origins());
}

// The enumerators of core and protocol have the same numbers.
static_assert(static_cast<int>(Refusal::kGap) == v1::SYNC_REFUSAL_GAP);
static_assert(static_cast<int>(Refusal::kOtherIncarnation) == v1::SYNC_REFUSAL_OTHER_INCARNATION);
static_assert(static_cast<int>(Refusal::kFenced) == v1::SYNC_REFUSAL_FENCED);
static_assert(static_cast<int>(Refusal::kClusterMismatch) == v1::SYNC_REFUSAL_CLUSTER_MISMATCH);
static_assert(static_cast<int>(Refusal::kUnknownMember) == v1::SYNC_REFUSAL_UNKNOWN_MEMBER);
static_assert(static_cast<int>(Refusal::kDuplicateNodeId) == v1::SYNC_REFUSAL_DUPLICATE_NODE_ID);
static_assert(static_cast<int>(Refusal::kSelf) == v1::SYNC_REFUSAL_SELF);
static_assert(static_cast<int>(Refusal::kStorage) == v1::SYNC_REFUSAL_STORAGE);
static_assert(static_cast<int>(Refusal::kClock) == v1::SYNC_REFUSAL_CLOCK);
static_assert(static_cast<int>(Refusal::kInvalid) == v1::SYNC_REFUSAL_INVALID);
static_assert(static_cast<int>(Refusal::kBusy) == v1::SYNC_REFUSAL_BUSY);
static_assert(static_cast<int>(Refusal::kRemoved) == v1::SYNC_REFUSAL_REMOVED);
static_assert(static_cast<int>(Refusal::kNotAMember) == v1::SYNC_REFUSAL_NOT_A_MEMBER);
static_assert(static_cast<int>(Refusal::kNotAtAddress) == v1::SYNC_REFUSAL_NOT_AT_ADDRESS);

// Treats a refusal that this version does not know as kInvalid.
Refusal RefusalFromProto(v1::SyncRefusal refusal) {
  return v1::SyncRefusal_IsValid(refusal) ? static_cast<Refusal>(refusal) : Refusal::kInvalid;
}

}  // namespace

absl::StatusOr<SyncMessage> FromProto(const v1::SyncRequest& message) {
  if (HasTooMany({&message.from(), &message.to(), &message.gc_watermark()})) return TooManyOrigins();
  if (absl::Status status = CheckUndamaged(message); !status.ok()) return status;
  SyncMessage sync;
  sync.clock = FromProto(message.clock());
  sync.cluster = message.cluster();
  sync.boot_id = message.boot_id();
  sync.receiver_incarnation = message.receiver_incarnation();
  sync.from = FromProto(message.from());
  sync.to = FromProto(message.to());
  absl::StatusOr<Entries> entries = EntriesFromProto(message);
  if (!entries.ok()) return entries.status();
  sync.entries = *std::move(entries);
  sync.last = message.last();
  sync.progress = message.progress();
  sync.after = message.after();
  sync.sequence = message.sequence();
  sync.birth = message.birth();
  if (message.has_full()) sync.full = KeyRange{message.full().start(), message.full().end()};
  sync.gc_watermark = FromProto(message.gc_watermark());
  sync.repair_buckets = message.repair_buckets();
  sync.wants_buckets = message.wants_buckets();
  sync.trace = TraceFromProto(message.trace());
  return sync;
}

void ToProto(const SyncMessage& sync, v1::SyncRequest* message) {
  ToProto(sync.clock, message->mutable_clock());
  message->set_cluster(sync.cluster);
  message->set_boot_id(sync.boot_id);
  message->set_receiver_incarnation(sync.receiver_incarnation);
  ToProto(sync.from, message->mutable_from());
  ToProto(sync.to, message->mutable_to());
  if (sync.entries) EntriesToProto(*sync.entries, message);
  message->set_last(sync.last);
  message->set_progress(sync.progress);
  message->set_after(sync.after);
  message->set_sequence(sync.sequence);
  message->set_birth(sync.birth);
  if (sync.full) {
    message->mutable_full()->set_start(sync.full->start);
    message->mutable_full()->set_end(sync.full->end);
  }
  ToProto(sync.gc_watermark, message->mutable_gc_watermark());
  message->set_repair_buckets(sync.repair_buckets);
  message->set_wants_buckets(sync.wants_buckets);
  if (sync.trace) ToProto(*sync.trace, message->mutable_trace());
  message->set_checksum(ChecksumOf(*message));
}

absl::StatusOr<SyncAnswer> FromProto(const v1::SyncResponse& message) {
  if (HasTooMany({&message.version_vector(), &message.durable_version_vector(), &message.pending(),
                  &message.progress()})) {
    return TooManyOrigins();
  }
  if (absl::Status status = CheckUndamaged(message); !status.ok()) return status;
  SyncAnswer answer;
  answer.clock = FromProto(message.clock());
  answer.refusal = RefusalFromProto(message.refusal());
  answer.cluster = message.cluster();
  answer.boot_id = message.boot_id();
  answer.version_vector = FromProto(message.version_vector());
  answer.durable_version_vector = FromProto(message.durable_version_vector());
  answer.pending = FromProto(message.pending());
  answer.progress = FromProto(message.progress());
  answer.sequence = message.sequence();
  Decoder hash(message.content_hash());
  answer.content_hash.high = hash.BigEndian64();
  answer.content_hash.low = hash.BigEndian64();
  if (!hash.Done()) return Invalid("the content hash does not have 16 bytes");
  answer.birth = message.birth();
  answer.unix_ms = message.unix_ms();
  answer.trace = TraceFromProto(message.trace());
  if (message.buckets().empty()) return answer;
  Decoder buckets(message.buckets());
  answer.buckets.emplace();
  for (Hash128& bucket : *answer.buckets) bucket = {buckets.BigEndian64(), buckets.BigEndian64()};
  if (!buckets.Done()) return Invalid("there are not 64 bucket hashes of 16 bytes");
  return answer;
}

void ToProto(const SyncAnswer& answer, v1::SyncResponse* message) {
  ToProto(answer.clock, message->mutable_clock());
  message->set_refusal(static_cast<v1::SyncRefusal>(answer.refusal));
  message->set_cluster(answer.cluster);
  message->set_boot_id(answer.boot_id);
  ToProto(answer.version_vector, message->mutable_version_vector());
  ToProto(answer.durable_version_vector, message->mutable_durable_version_vector());
  ToProto(answer.pending, message->mutable_pending());
  ToProto(answer.progress, message->mutable_progress());
  message->set_sequence(answer.sequence);
  PutBigEndian64(answer.content_hash.high, message->mutable_content_hash());
  PutBigEndian64(answer.content_hash.low, message->mutable_content_hash());
  message->set_birth(answer.birth);
  message->set_unix_ms(answer.unix_ms);
  if (answer.trace) ToProto(*answer.trace, message->mutable_trace());
  if (answer.buckets) {
    for (const Hash128& bucket : *answer.buckets) {
      PutBigEndian64(bucket.high, message->mutable_buckets());
      PutBigEndian64(bucket.low, message->mutable_buckets());
    }
  }
  message->set_checksum(ChecksumOf(*message));
}

namespace {

// Hashed first, so that the checksum of a request is never valid for a response.
enum class Kind : uint64_t { kRequest = 1, kResponse = 2 };

// Hashes the fields of a message. Collects small fields, so that the hash receives few large pieces.
class Digest {
 public:
  explicit Digest(Kind kind) {
    XXH3_64bits_reset(&state_);
    Number(static_cast<uint64_t>(kind));
  }

  void Number(uint64_t number) {
    if (used_ + 8 > buffer_.size()) Feed();
    for (int i = 0; i < 8; ++i) buffer_[used_ + i] = static_cast<char>(number >> (8 * i));
    used_ += 8;
  }

  void Text(const std::string& text) {
    Number(text.size());
    if (text.empty()) return;
    if (used_ + text.size() > buffer_.size()) Feed();
    if (text.size() > buffer_.size()) {
      XXH3_64bits_update(&state_, text.data(), text.size());
      return;
    }
    std::memcpy(buffer_.data() + used_, text.data(), text.size());
    used_ += text.size();
  }

  uint64_t Finish() {
    Feed();
    return XXH3_64bits_digest(&state_);
  }

 private:
  void Feed() {
    XXH3_64bits_update(&state_, buffer_.data(), used_);
    used_ = 0;
  }

  XXH3_state_t state_;
  std::array<char, 4096> buffer_;
  size_t used_ = 0;
};

void Add(const clock::v1::Timestamp& timestamp, Digest* digest) {
  digest->Number(timestamp.counter());
  digest->Text(timestamp.node_id());
  digest->Number(timestamp.incarnation());
}

void Add(const clock::v1::Origin& origin, Digest* digest) {
  digest->Text(origin.node_id());
  digest->Number(origin.incarnation());
}

void Add(const VersionVectorField& version_vector, Digest* digest) {
  digest->Number(version_vector.size());
  for (const clock::v1::VersionVectorEntry& entry : version_vector) {
    Add(entry.origin(), digest);
    digest->Number(entry.counter());
  }
}

void Add(const v1::Version& version, Digest* digest) {
  digest->Number(version.counter());
  digest->Number(version.origin());
  digest->Text(version.key());
  digest->Number(static_cast<uint64_t>(version.kind()));
  digest->Text(version.value());
  digest->Number(version.causal_context_size());
  for (const uint64_t lag : version.causal_context()) digest->Number(lag);
  digest->Text(version.request_id());
  digest->Number(version.request_fingerprint());
  digest->Number(version.replaced_value() ? 1 : 0);
  digest->Number(version.expires_unix_ms());
  if (version.replaces_expired()) digest->Number(1);
  if (!version.amendments().empty()) digest->Text(version.amendments());
}

}  // namespace

uint64_t ChecksumOf(const v1::SyncRequest& message) {
  Digest digest(Kind::kRequest);
  Add(message.clock(), &digest);
  digest.Text(message.cluster());
  digest.Number(message.boot_id());
  digest.Number(message.receiver_incarnation());
  Add(message.from(), &digest);
  Add(message.to(), &digest);
  digest.Number(message.entries_size());
  for (const v1::Version& version : message.entries()) Add(version, &digest);
  digest.Number(message.last() ? 1 : 0);
  digest.Number(message.progress());
  digest.Number(message.sequence());
  digest.Number(message.origins_size());
  for (const clock::v1::Origin& origin : message.origins()) Add(origin, &digest);
  digest.Number(message.after());
  digest.Number(message.birth());
  digest.Number(message.has_full() ? 1 : 0);
  digest.Text(message.full().start());
  digest.Text(message.full().end());
  Add(message.gc_watermark(), &digest);
  digest.Number(message.repair_buckets());
  digest.Number(message.wants_buckets() ? 1 : 0);
  return digest.Finish();
}

uint64_t ChecksumOf(const v1::SyncResponse& message) {
  Digest digest(Kind::kResponse);
  Add(message.clock(), &digest);
  digest.Number(static_cast<uint64_t>(message.refusal()));
  Add(message.version_vector(), &digest);
  Add(message.durable_version_vector(), &digest);
  Add(message.pending(), &digest);
  Add(message.progress(), &digest);
  digest.Number(message.sequence());
  digest.Text(message.content_hash());
  digest.Number(message.boot_id());
  digest.Text(message.cluster());
  digest.Number(message.birth());
  digest.Text(message.buckets());
  digest.Number(message.unix_ms());
  return digest.Finish();
}

}  // namespace lamppost::kv
