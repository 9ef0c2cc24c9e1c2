// The records of the store. Each input is decoded as every kind of record, because records do not contain
// their kind.
#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "services/kv/core/store/collection_state.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/session_floors.h"
#include "services/kv/core/store/write_log.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::kv {
namespace {

bool Same(const Identity& a, const Identity& b) {
  return a.node_id == b.node_id && a.cluster == b.cluster;
}

bool Same(const Dictionary& a, const Dictionary& b) {
  const auto is_same = [](const auto& x, const auto& y) {
    return x.origin == y.origin && x.counter == y.counter;
  };
  return a.origins == b.origins &&
         std::equal(a.floor.begin(), a.floor.end(), b.floor.begin(), b.floor.end(), is_same);
}

bool Same(const SegmentKey& a, const SegmentKey& b) {
  return a.origin == b.origin && a.last_counter == b.last_counter && a.sequence == b.sequence;
}

bool Same(const State& a, const State& b) {
  return a.clock_limit == b.clock_limit && a.incarnation == b.incarnation &&
         a.version_vector == b.version_vector && a.keys == b.keys && a.tombstones == b.tombstones &&
         a.max_write == b.max_write && a.hash == b.hash && a.hidden_hash == b.hidden_hash &&
         a.log_start == b.log_start && Same(a.dictionary, b.dictionary);
}

bool Same(const std::vector<Member>& a, const std::vector<Member>& b) {
  if (a.size() != b.size()) return false;
  for (size_t i = 0; i < a.size(); ++i) {
    if (a[i].address != b[i].address || a[i].node_id != b[i].node_id) return false;
  }
  return true;
}

bool Same(const RequestRecord& a, const RequestRecord& b) {
  return a.tag == b.tag && a.version == b.version && a.sum == b.sum && a.added == b.added &&
         a.removed == b.removed && a.outcome == b.outcome && a.key_fingerprint == b.key_fingerprint;
}

bool Same(const Version& a, const Version& b) {
  return a == b;
}

// A node may find records that a damaged disk or another software version has left. Checks that a readable
// record survives being encoded and decoded again.
template <typename Record, typename Decode, typename Encode>
void CheckRecord(absl::string_view bytes, Decode decode, Encode encode) {
  const absl::StatusOr<Record> record = decode(bytes);
  if (!record.ok()) {
    FUZZ_CHECK(record.status().code() == absl::StatusCode::kDataLoss,
               "a damaged record is not reported as DATA_LOSS");
    return;
  }
  const std::string written = encode(*record);
  const absl::StatusOr<Record> again = decode(written);
  FUZZ_CHECK(again.ok(), "an encoded record cannot be decoded");
  FUZZ_CHECK(Same(*record, *again), "a record changed after encoding and decoding");
  FUZZ_CHECK(encode(*again) == written, "the encoding of a record changed after decoding");
}

// The input is a dictionary as a string, followed by a record. Unlike EncodeVersion, encodes the version with
// that dictionary's floor, and with its arrival.
void CheckStoredVersion(absl::string_view bytes) {
  Decoder input(bytes);
  absl::StatusOr<Dictionary> dictionary = DecodeDictionary(input.StringView());
  if (!dictionary.ok()) return;
  RecordDecoder decoder(&*dictionary);
  RecordEncoder encoder(&*dictionary);
  CheckRecord<Version>(
      input.rest(), [&](absl::string_view record) { return decoder.Decode(record); },
      [&](const Version& version) { return encoder.Encode(version, version.arrival); });

  absl::StatusOr<Version> version = decoder.Decode(input.rest());
  if (!version.ok()) return;
  const RecordView view = ParseRecord(input.rest()).value();
  FUZZ_CHECK(HashPartOf("k", view, version->timestamp.origin) == ContentHash::PartOf("k", *version),
             "a record and its version have different hashes");
  version->request = {};
  const absl::StatusOr<Version> in_snapshot = decoder.Decode(WithoutRequestAndArrival(view));
  FUZZ_CHECK(in_snapshot.ok() && *in_snapshot == *version, "a version changed in a snapshot");
}

// Checks that a log that gets the entries of a readable segment writes a segment with the same entries.
void CheckSegment(absl::string_view bytes) {
  using SegmentEntries = std::vector<std::pair<uint64_t, std::string>>;
  const auto read = [](absl::string_view segment, SegmentEntries* entries) {
    return ReadSegment(segment,
                       [&](uint64_t counter, absl::string_view key) { entries->emplace_back(counter, key); });
  };
  SegmentEntries entries;
  const absl::Status status = read(bytes, &entries);
  FUZZ_CHECK(status.ok() || status.code() == absl::StatusCode::kDataLoss,
             "a damaged segment is not reported as DATA_LOSS");
  if (!status.ok() || entries.empty()) return;
  DataState state;
  state.dictionary.origins = {{"A", 1}};
  WriteLog log(UINT64_MAX, &state);
  for (const auto& [counter, key] : entries) log.Add(0, counter, key);
  WriteBatch batch;
  log.WriteTo(&batch);
  const WriteBatch::Operation& segment = batch.operations().at(0);
  SegmentEntries again;
  FUZZ_CHECK(read(segment.value.value(), &again).ok() && again == entries,
             "a segment changed after encoding and decoding");
  FUZZ_CHECK(DecodeSegmentKey(segment.key).value().last_counter ==
                 std::max_element(entries.begin(), entries.end())->first,
             "the key of a segment does not have its highest counter");
}

void CheckCollectionState(absl::string_view bytes) {
  const auto encoded_again = [](absl::string_view encoded) -> std::optional<std::string> {
    CollectionIndex::State index;
    CollectionState state;
    if (!DecodeCollectionState(encoded, /*only_for_reads=*/false, &index, &state).ok()) return std::nullopt;
    return EncodeCollectionState(index, state);
  };
  const std::optional<std::string> written = encoded_again(bytes);
  FUZZ_CHECK(!written || encoded_again(*written) == written,
             "the state of a collection changed after encoding and decoding");
}

// The input is the value of a floor record. Checks that shortening a session loses nothing.
void CheckFloorRecord(absl::string_view bytes) {
  const Version record{{1000, {"A", 1}}, Value{Value::Kind::kData, std::string(bytes)}, {}, {}};
  std::optional<VersionVector> session = ReadFloorRecord(kFloorKeyPrefix, record);
  if (!session) return;
  SessionFloors floors;
  floors.OnRecord(kFloorKeyPrefix, record);
  FUZZ_CHECK(floors.Shorten(*session) == *session, "shortened a session that is older than the floor record");
  session->Raise(record.timestamp.origin, record.timestamp.counter);
  const VersionVector shortened = floors.Shorten(*session);
  FUZZ_CHECK(shortened.size() == 1, "a short session repeats an entry of the floor record");
  const VersionVector expanded = floors.Expand(shortened);
  FUZZ_CHECK(session->IsCoveredBy(expanded) && expanded.IsCoveredBy(*session),
             "a session changed after shortening and expanding");
}

}  // namespace
}  // namespace lamppost::kv

FUZZ_TARGET(records) {
  using namespace lamppost::kv;
  const absl::string_view bytes = lamppost::fuzz::BytesOf(data, size);
  CheckRecord<Version>(bytes, DecodeVersion, EncodeVersion);
  CheckRecord<Dictionary>(bytes, DecodeDictionary, EncodeDictionary);
  CheckRecord<SegmentKey>(bytes, DecodeSegmentKey, EncodeSegmentKey);
  CheckRecord<Identity>(bytes, DecodeIdentity, EncodeIdentity);
  CheckRecord<State>(bytes, DecodeState, EncodeState);
  CheckRecord<std::vector<Member>>(bytes, DecodeMembers, EncodeMembers);
  CheckRecord<RequestRecord>(bytes, DecodeRequest, EncodeRequest);
  CheckStoredVersion(bytes);
  CheckSegment(bytes);
  CheckFloorRecord(bytes);
  CheckCollectionState(bytes);
}
