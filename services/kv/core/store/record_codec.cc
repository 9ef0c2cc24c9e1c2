#include "services/kv/core/store/record_codec.h"

#include <algorithm>
#include <numeric>
#include <utility>

#include "services/kv/core/value/amendments.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// The first byte of a record: the kind of value, and which fields follow.
constexpr uint8_t kKindMask = 0x07;
constexpr uint8_t kTombstone = 0;  // Any other kind is stored as its Value::Kind plus 1.
constexpr uint8_t kHasAmendments = 0x08;
constexpr uint8_t kHasRequest = 0x10;
constexpr uint8_t kExpires = 0x20;
constexpr uint8_t kHasArrival = 0x40;
constexpr uint8_t kReplacesExpired = 0x80;  // The meaning of this bit in a tombstone.
constexpr uint8_t kIsExtended = 0x80;       // The meaning of the same bit in a value.

// The first byte of an encoded Arrival: its way, and whether the sender is the version's writer or another
// node, whose id then follows.
constexpr uint8_t kWayMask = 0x0f;
constexpr uint8_t kFromWriter = 0x10;
constexpr uint8_t kFromOther = 0x20;

// An upper bound for the flags and all varints of a record, except in rare cases.
constexpr size_t kNumbersBytes = 24;

absl::Status DamagedVersion() {
  return DamagedRecord("version");
}

uint8_t FlagsOf(const RecordView& view) {
  uint8_t flags = kTombstone;
  if (view.kind) flags = static_cast<uint8_t>(*view.kind) + 1;
  if (!view.amendments.empty()) flags |= kHasAmendments;
  if (!view.request.empty()) flags |= kHasRequest;
  if (view.expires_unix_ms != 0) flags |= kExpires;
  if (!view.arrival.empty()) flags |= kHasArrival;
  if (view.replaces_expired) flags |= kReplacesExpired;
  if (view.extension_ms != 0) flags |= kIsExtended;
  return flags;
}

std::string EncodeArrival(const Arrival& arrival, const Origin& writer) {
  std::string out;
  if (arrival.way == Arrival::Way::kUnknown) return out;
  uint8_t sender = 0;
  if (!arrival.from.empty()) sender = arrival.from == writer.node_id ? kFromWriter : kFromOther;
  out.push_back(static_cast<char>(static_cast<uint8_t>(arrival.way) | sender));
  PutVarint(arrival.unix_ms, &out);
  if (sender == kFromOther) out.append(arrival.from);
  return out;
}

// Returns false if the encoder cannot have written the bytes.
bool DecodeArrival(absl::string_view bytes, const Origin& writer, Arrival* arrival) {
  Decoder decoder(bytes);
  const uint8_t first = decoder.Byte();
  const uint8_t way = first & kWayMask;
  const uint8_t sender = first & ~kWayMask;
  arrival->way = static_cast<Arrival::Way>(way);
  arrival->unix_ms = decoder.Varint();
  if (sender == kFromWriter) arrival->from = writer.node_id;
  if (sender == kFromOther) arrival->from = std::string(decoder.rest());
  return decoder.ok() && way != 0 && way <= static_cast<uint8_t>(Arrival::Way::kRestored) &&
         sender <= kFromOther && decoder.rest().empty() == (sender != kFromOther);
}

// Sets `counters`, by origin number, to the first `floor` entries of the dictionary's floor.
void FillFloor(const Dictionary& dictionary, size_t floor, std::vector<uint64_t>* counters) {
  counters->assign(dictionary.origins.size(), 0);
  for (size_t i = 0; i < floor; ++i) (*counters)[dictionary.floor[i].origin] = dictionary.floor[i].counter;
}

}  // namespace

absl::StatusOr<RecordView> ParseRecord(absl::string_view record) {
  Decoder decoder(record);
  RecordView view;
  const uint8_t flags = decoder.Byte();
  view.counter = decoder.Varint();
  const uint64_t origin = decoder.Varint();
  view.origin = static_cast<OriginNumber>(origin);
  view.context = decoder.StringView();
  if (flags & kHasRequest) view.request = decoder.StringView();
  if (flags & kExpires) view.expires_unix_ms = decoder.Varint();
  const uint8_t kind = flags & kKindMask;
  if (kind != kTombstone && (flags & kIsExtended)) view.extension_ms = decoder.Varint();
  if (flags & kHasArrival) view.arrival = decoder.StringView();
  if (flags & kHasAmendments) view.amendments = decoder.StringView();
  view.replaces_expired = kind == kTombstone && (flags & kReplacesExpired) != 0;
  if (kind != kTombstone) view.kind = static_cast<Value::Kind>(kind - 1);
  view.value = decoder.rest();
  const bool is_possible = view.kind ? view.extension_ms == 0 || view.extension_ms < view.expires_unix_ms
                                     : view.value.empty() && view.expires_unix_ms == 0;
  // Comparing the flags rejects fields that the encoder would have omitted.
  if (!decoder.ok() || view.origin != origin || !is_possible || FlagsOf(view) != flags)
    return DamagedVersion();
  return view;
}

uint64_t ArrivalUnixMsOf(const RecordView& view) {
  return view.arrival.empty() ? 0 : Decoder(view.arrival.substr(1)).Varint();
}

std::string JoinRecord(const RecordView& view, std::string out) {
  const size_t bytes = kNumbersBytes + view.context.size() + view.request.size() + view.arrival.size() +
                       view.amendments.size() + view.value.size();
  out.clear();
  if (out.capacity() < bytes) std::string().swap(out);  // Otherwise reserve could double the capacity.
  out.reserve(bytes);
  out.push_back(static_cast<char>(FlagsOf(view)));
  PutVarint(view.counter, &out);
  PutVarint(view.origin, &out);
  PutString(view.context, &out);
  if (!view.request.empty()) PutString(view.request, &out);
  if (view.expires_unix_ms != 0) PutVarint(view.expires_unix_ms, &out);
  if (view.extension_ms != 0) PutVarint(view.extension_ms, &out);
  if (!view.arrival.empty()) PutString(view.arrival, &out);
  if (!view.amendments.empty()) PutString(view.amendments, &out);
  out.append(view.value.data(), view.value.size());
  return out;
}

std::string WithoutRequestAndArrival(RecordView view) {
  view.request = {};
  view.arrival = {};
  view.extension_ms = 0;
  return JoinRecord(view);
}

std::optional<Hash128> HashPartOf(absl::string_view key, const RecordView& view, const Origin& origin) {
  if (!view.kind) return std::nullopt;
  return ContentHash::PartOf(
      {key, view.counter, origin, *view.kind, view.expires_unix_ms, view.value, view.amendments});
}

OriginNumber RecordEncoder::NumberOf(const Origin& origin) {
  std::vector<Origin>& origins = dictionary_->origins;
  if (origin_ < origins.size() && origins[origin_] == origin) return origin_;
  for (size_t number = numbers_.size(); number < origins.size(); ++number)
    numbers_.emplace(origins[number], number);
  const auto [it, is_new] = numbers_.try_emplace(origin, origins.size());
  if (is_new) origins.push_back(origin);
  return it->second;
}

// Appends the entries by ascending counter, so that older contexts also match a prefix of the floor.
void RecordEncoder::ExtendFloor(const VersionVector& finished) {
  // An origin needs a further entry only if its final counter rises, which happens if lost writes reappear.
  constexpr size_t kEntriesPerOriginMax = 4;
  std::vector<Dictionary::FloorEntry> entries;
  for (const auto& [origin, counter] : finished) entries.push_back({NumberOf(origin), counter});
  std::stable_sort(entries.begin(), entries.end(),
                   [](const auto& a, const auto& b) { return a.counter < b.counter; });
  std::vector<Dictionary::FloorEntry>& floor = dictionary_->floor;
  FillFloor(*dictionary_, floor.size(), &implied_);
  for (const Dictionary::FloorEntry& entry : entries) {
    const bool has_room = floor.size() < kEntriesPerOriginMax * dictionary_->origins.size();
    if (has_room && entry.counter > implied_[entry.origin]) floor.push_back(entry);
  }
}

// Chooses the longest prefix of the floor whose last entry is in the context. Encodes the length of that
// prefix, and then the entries in which the context differs from the prefix.
void RecordEncoder::EncodeContext(uint64_t counter, const CausalContext& context) {
  const std::vector<CausalContext::Entry>& lags = context.lags();
  const std::vector<Origin>& origins = dictionary_->origins;
  // Most contexts have the same origins as the previous one.
  context_origins_.resize(lags.size());
  for (size_t i = 0; i < lags.size(); ++i) {
    if (origins[context_origins_[i]] != lags[i].first) context_origins_[i] = NumberOf(lags[i].first);
  }
  known_.assign(origins.size(), 0);
  for (size_t i = 0; i < lags.size(); ++i)
    known_[context_origins_[i]] = counter - std::min(counter, lags[i].second);

  const std::vector<Dictionary::FloorEntry>& entries = dictionary_->floor;
  size_t floor = entries.size();
  while (floor > 0 && known_[entries[floor - 1].origin] != entries[floor - 1].counter) --floor;
  FillFloor(*dictionary_, floor, &implied_);
  context_bytes_.clear();
  PutVarint(floor, &context_bytes_);
  for (size_t number = 0; number < origins.size(); ++number) {
    if (known_[number] == implied_[number]) continue;
    PutVarint(number, &context_bytes_);
    PutVarint(counter - known_[number], &context_bytes_);
  }
  counter_ = counter;
  context_ = context;
}

std::string RecordEncoder::Encode(const Version& version, const Arrival& arrival, uint64_t extension_ms,
                                  std::string out) {
  const auto& [counter, origin] = version.timestamp;
  origin_ = NumberOf(origin);
  if (context_bytes_.empty() || counter != counter_ || version.causal_context != context_)
    EncodeContext(counter, version.causal_context);
  if (version.request != request_) {
    request_ = version.request;
    request_bytes_.clear();
    if (!request_.id.empty()) PutRequestTag(request_, &request_bytes_);
  }
  const std::string arrival_bytes = EncodeArrival(arrival, origin);
  RecordView view;
  view.counter = counter;
  view.origin = origin_;
  if (version.value) {
    view.kind = version.value->kind;
    view.value = version.value->bytes;
  }
  view.expires_unix_ms = version.expires_unix_ms;
  view.extension_ms = extension_ms;
  view.replaces_expired = version.replaces_expired;
  view.amendments = version.amendments;
  view.context = context_bytes_;
  view.request = request_bytes_;
  view.arrival = arrival_bytes;
  return JoinRecord(view, std::move(out));
}

std::optional<CausalContext> RecordDecoder::DecodeContext(const RecordView& view) {
  const std::vector<Origin>& origins = dictionary_->origins;
  Decoder decoder(view.context);
  const uint64_t floor = decoder.Varint();
  if (!decoder.ok() || floor > dictionary_->floor.size()) return std::nullopt;
  FillFloor(*dictionary_, floor, &known_);
  while (!decoder.rest().empty()) {
    const uint64_t number = decoder.Varint();
    const uint64_t lag = decoder.Varint();
    if (!decoder.ok() || number >= origins.size() || lag > view.counter) return std::nullopt;
    known_[number] = view.counter - lag;
  }
  if (sorted_.size() != origins.size()) {
    sorted_.resize(origins.size());
    std::iota(sorted_.begin(), sorted_.end(), 0);
    std::sort(sorted_.begin(), sorted_.end(),
              [&](OriginNumber a, OriginNumber b) { return origins[a] < origins[b]; });
  }
  std::vector<CausalContext::Entry> lags;
  lags.reserve(known_.size() - std::count(known_.begin(), known_.end(), 0));
  for (const OriginNumber number : sorted_) {
    if (known_[number] > view.counter) return std::nullopt;
    if (known_[number] != 0) lags.emplace_back(origins[number], view.counter - known_[number]);
  }
  return CausalContext(std::move(lags));
}

absl::StatusOr<Version> RecordDecoder::Decode(absl::string_view record) {
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  if (!view.ok()) return view.status();
  if (!context_ || view->counter != counter_ || view->context != context_bytes_) {
    context_ = DecodeContext(*view);
    counter_ = view->counter;
    context_bytes_.assign(view->context.data(), view->context.size());
  }
  if (!context_ || view->origin >= dictionary_->origins.size()) return DamagedVersion();
  absl::StatusOr<Version> result(absl::in_place);
  Version& version = *result;
  version.timestamp.counter = view->counter;
  version.timestamp.origin = dictionary_->origins[view->origin];
  version.causal_context = *context_;
  if (view->kind) version.value = Value{*view->kind, std::string(view->value)};
  version.expires_unix_ms = view->expires_unix_ms;
  version.replaces_expired = view->replaces_expired;
  bool is_valid = true;
  if (!view->request.empty()) {
    Decoder decoder(view->request);
    version.request = GetRequestTag(&decoder);
    is_valid &= decoder.Done() && !version.request.id.empty();
  }
  if (!view->arrival.empty())
    is_valid &= DecodeArrival(view->arrival, version.timestamp.origin, &version.arrival);
  version.amendments = std::string(view->amendments);
  if (!is_valid || !HasValidAmendments(version)) result = DamagedVersion();
  return result;
}

bool RecordDecoder::IsWithinCovered(const RecordView& view) const {
  Decoder decoder(view.context);
  if (view.origin >= covered_.size() || covered_[view.origin] < view.counter) return false;
  if (decoder.Varint() > covered_floor_) return false;
  while (!decoder.rest().empty()) {
    const uint64_t number = decoder.Varint();
    const uint64_t known = view.counter - decoder.Varint();
    if (number >= covered_.size() || covered_[number] < known) return false;
  }
  return decoder.ok();
}

bool RecordDecoder::IsWithin(const VersionVector& version_vector, const RecordView& view) {
  if (IsWithinCovered(view)) return true;
  covered_.clear();
  for (const Origin& origin : dictionary_->origins) covered_.push_back(version_vector.At(origin));
  const std::vector<Dictionary::FloorEntry>& floor = dictionary_->floor;
  while (covered_floor_ < floor.size() &&
         floor[covered_floor_].counter <= covered_[floor[covered_floor_].origin])
    ++covered_floor_;
  return IsWithinCovered(view);
}

absl::Status VersionReader::Reload() {
  const absl::StatusOr<std::optional<std::string>> bytes = store_->Get(Space::kMeta, kDictionaryKey);
  if (!bytes.ok()) return bytes.status();
  absl::StatusOr<Dictionary> dictionary = DecodeDictionary(bytes->value_or(""));
  if (!dictionary.ok()) return dictionary.status();
  dictionary_ = *std::move(dictionary);
  return absl::OkStatus();
}

absl::StatusOr<Version> VersionReader::Decode(absl::string_view record) {
  if (!dictionary_.origins.empty()) {
    absl::StatusOr<Version> version = decoder_.Decode(record);
    if (version.ok()) return version;
  }
  if (absl::Status status = Reload(); !status.ok()) return status;
  return decoder_.Decode(record);
}

absl::StatusOr<std::optional<Version>> VersionReader::Get(absl::string_view key) {
  const absl::StatusOr<std::optional<std::string>> record = store_->Get(Space::kData, key);
  if (!record.ok()) return record.status();
  if (!*record) return std::optional<Version>();
  absl::StatusOr<Version> version = Decode(**record);
  if (!version.ok()) return version.status();
  return std::optional<Version>(*std::move(version));
}

absl::StatusOr<Timestamp> VersionReader::TimestampOf(const RecordView& view) {
  if (view.origin >= dictionary_.origins.size()) {
    if (absl::Status status = Reload(); !status.ok()) return status;
  }
  if (view.origin >= dictionary_.origins.size()) return DamagedVersion();
  return Timestamp{view.counter, dictionary_.origins[view.origin]};
}

std::string EncodeVersion(const Version& version) {
  Dictionary dictionary;
  const std::string record = RecordEncoder(&dictionary).Encode(version, Arrival());
  std::string out;
  PutString(EncodeDictionary(dictionary), &out);
  return out + record;
}

absl::StatusOr<Version> DecodeVersion(absl::string_view bytes) {
  Decoder decoder(bytes);
  const absl::StatusOr<Dictionary> dictionary = DecodeDictionary(decoder.StringView());
  if (!dictionary.ok()) return DamagedVersion();
  return RecordDecoder(&*dictionary).Decode(decoder.rest());
}

}  // namespace lamppost::kv
