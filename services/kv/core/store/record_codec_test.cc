#include "services/kv/core/store/record_codec.h"

#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/samples.h"
#include "services/kv/core/testing/table_store.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;

class RecordCodecTest : public ::testing::Test {
 protected:
  static Origin IncarnationOfC(uint64_t number) { return {"C", number << 32 | 7}; }
  static Version Knowing(const VersionVector& known, uint64_t counter, const Origin& origin = kA) {
    Version version;
    version.timestamp = {counter, origin};
    version.value = Value{Value::Kind::kText, "v"};
    version.causal_context = CausalContext(known, counter);
    return version;
  }
  // Returns a hand-made record of a tombstone of origin 0 at counter 10. `context` is the length of the
  // floor, followed by pairs of origin number and lag.
  static std::string Forged(char flags, const std::vector<uint64_t>& context, const std::string& rest = "") {
    std::string numbers;
    for (const uint64_t number : context) PutVarint(number, &numbers);
    std::string record = {flags, 10, 0};
    PutString(numbers, &record);
    return record + rest;
  }

  // Checks that the record decodes to the version. Returns the record.
  std::string RoundTrip(const Version& version, const Arrival& arrival = {}) {
    const std::string record = encoder_.Encode(version, arrival);
    const absl::StatusOr<Version> decoded = decoder_.Decode(record);
    EXPECT_TRUE(decoded.ok() && *decoded == version) << ToString(version.timestamp) << decoded.status();
    return record;
  }
  bool IsRejected(absl::string_view record) {
    const absl::Status status = decoder_.Decode(record).status();
    return absl::IsDataLoss(status) && ErrorReason(status) == "DATA_CORRUPT";
  }

  Dictionary dictionary_;
  RecordEncoder encoder_{&dictionary_};
  RecordDecoder decoder_{&dictionary_};
};

TEST_F(RecordCodecTest, RoundTripsAllFieldsAndEachKindOfArrival) {
  Version version = Knowing({{kA, 8}, {kB, 3}}, 9, kB);
  version.request = {"id", 77, RequestTag::Before::kPresent};
  version.expires_unix_ms = 1'800'000'000'000;
  for (const Arrival& arrival :
       {Arrival{}, Arrival{Arrival::Way::kWritten, "", 5}, Arrival{Arrival::Way::kLive, "B", 6},
        Arrival{Arrival::Way::kRepair, "C", 7}, Arrival{Arrival::Way::kRestored, "", 0}}) {
    const Arrival stored = decoder_.Decode(RoundTrip(version, arrival)).value_or(Version()).arrival;
    EXPECT_EQ(stored.way, arrival.way);
    EXPECT_EQ(stored.from, arrival.from);
    EXPECT_EQ(stored.unix_ms, arrival.unix_ms);
  }
}

TEST_F(RecordCodecTest, CarriesNothingOverFromThePreviousVersion) {
  Version version = Knowing({{kA, 8}, {kB, 3}}, 9);
  version.request = {"id", 77};
  RoundTrip(version);
  version.request = {};
  RoundTrip(version);
  version.timestamp.origin = kB;
  RoundTrip(version);
  version.timestamp.counter = 20;  // The same lags now stand for other counters.
  RoundTrip(version);
  RoundTrip(Knowing({{IncarnationOfC(1), 8}, {kB, 3}}, 20));
  RoundTrip(Knowing({}, 20));
}

// The context must be restored exactly: an extra entry would hide a conflict, and a missing entry would
// invent one.
TEST_F(RecordCodecTest, RestoresContextsThatDifferFromTheFloor) {
  const Origin c1 = IncarnationOfC(1);
  const Origin c2 = IncarnationOfC(2);
  const Origin c3 = IncarnationOfC(3);
  encoder_.ExtendFloor({{c1, 10}, {c2, 20}, {c3, 30}});
  RoundTrip(Knowing({{c1, 10}, {c2, 20}, {c3, 30}}, 40));
  RoundTrip(Knowing({{c1, 10}, {c2, 19}, {c3, 30}}, 40));
  RoundTrip(Knowing({{c1, 11}, {c2, 20}, {c3, 30}}, 40));
  RoundTrip(Knowing({{c2, 20}, {c3, 30}}, 40));
  RoundTrip(Knowing({{c1, 10}, {c2, 20}, {c3, 29}}, 40));
  RoundTrip(Knowing({}, 40));
  encoder_.ExtendFloor({{kB, 5}});
  RoundTrip(Knowing({{kB, 5}}, 6));  // The floor has counters above that of the version.
}

TEST_F(RecordCodecTest, KeepsTheMeaningOfOldRecordsWhileTheFloorGrows) {
  std::mt19937_64 random(48);
  const auto some_vector = [&] {
    VersionVector vector;
    for (uint64_t i = random() % 8; i > 0; --i)
      vector.Raise(IncarnationOfC(1 + random() % 10), 1 + random() % 6);
    return vector;
  };
  std::vector<std::pair<std::string, Version>> written;
  for (int i = 0; i < 2000 && !HasFailure(); ++i) {
    if (i % 100 == 0) encoder_.ExtendFloor(some_vector());
    const Version version = Knowing(some_vector(), 1 + random() % 8, IncarnationOfC(1 + random() % 10));
    written.emplace_back(RoundTrip(version), version);
  }
  const Dictionary stored = DecodeDictionary(EncodeDictionary(dictionary_)).value();
  RecordDecoder later(&stored);
  for (const auto& [record, version] : written) ASSERT_EQ(later.Decode(record).value(), version);
}

TEST_F(RecordCodecTest, RecordDoesNotGrowWithFinishedIncarnations) {
  constexpr uint64_t kCounter = 1'000'000;
  VersionVector finished;
  const auto size_after = [&](uint64_t incarnations) {
    while (finished.size() < incarnations) {
      finished.Raise(IncarnationOfC(finished.size() + 1), 1000 * (finished.size() + 1));
      encoder_.ExtendFloor(finished);
    }
    VersionVector known = finished;
    for (const Origin& live : {kA, kB, IncarnationOfC(incarnations + 1)}) known.Raise(live, kCounter - 1);
    return RoundTrip(Knowing(known, kCounter)).size();
  };
  const size_t at_first = size_after(0);
  EXPECT_EQ(size_after(12), at_first);
  EXPECT_EQ(size_after(100), at_first);
}

TEST_F(RecordCodecTest, BoundsTheFloorIfFinalCountersKeepRising) {
  for (uint64_t counter = 1; counter <= 1000; ++counter) encoder_.ExtendFloor({{kB, counter}});
  EXPECT_LE(dictionary_.floor.size(), 4u);
  RoundTrip(Knowing({{kB, 1000}}, 1001));
}

TEST_F(RecordCodecTest, RejectsNumbersThatTheDictionaryLacks) {
  dictionary_ = {{kA, kB}, {{1, 5}, {1, 11}}};
  ASSERT_FALSE(IsRejected(Forged(0, {1, 0, 1})));
  EXPECT_TRUE(IsRejected(Forged(0, {}))) << "no floor";
  EXPECT_TRUE(IsRejected(Forged(0, {3}))) << "an unknown floor";
  EXPECT_TRUE(IsRejected(Forged(0, {UINT64_MAX})));
  EXPECT_TRUE(IsRejected(Forged(0, {2}))) << "the floor is above the version's counter";
  EXPECT_TRUE(IsRejected(Forged(0, {0, 2, 1}))) << "an unknown origin in the context";
  EXPECT_TRUE(IsRejected(Forged(0, {0, 1, 11}))) << "a lag above the counter";
  EXPECT_TRUE(IsRejected(Forged(0, {0, 1}))) << "an origin without a lag";
  std::string unknown_writer = Forged(0, {0});
  unknown_writer[2] = 2;
  EXPECT_TRUE(IsRejected(unknown_writer));
}

TEST_F(RecordCodecTest, RejectsFlagsAndFieldsThatTheEncoderNeverWrites) {
  dictionary_.origins = {kA};
  for (const char flags : {0x05, 0x07, 0x08, 0x10, 0x20, 0x40}) {
    EXPECT_TRUE(IsRejected(Forged(flags, {0}))) << +flags;
    EXPECT_TRUE(IsRejected(Forged(flags, {0}, std::string(1, '\0')))) << +flags << " with an empty field";
  }
  EXPECT_TRUE(IsRejected(Forged(0, {0}, "v"))) << "a tombstone with a value";
  EXPECT_TRUE(IsRejected(Forged(0x20, {0}, "\5"))) << "a tombstone with an expiry";
  EXPECT_FALSE(IsRejected(Forged(0x40, {0}, "\2\1\5")));
  for (const char* arrival : {"\2\7\5", "\2\x21\5", "\2\x31\5", "\3\1\5x", "\1\1"})
    EXPECT_TRUE(IsRejected(Forged(0x40, {0}, arrival))) << "an invalid arrival";
}

// If the decoder accepted an empty id, encoding the version again would drop the fingerprint, and give other
// bytes.
TEST_F(RecordCodecTest, RejectsAnEmptyRequestId) {
  dictionary_.origins = {kA};
  for (const std::string id : {"", "id"}) {
    std::string tag;
    PutRequestTag({id, 7}, &tag);
    std::string field;
    PutString(tag, &field);
    EXPECT_EQ(IsRejected(Forged(0x10, {0}, field)), id.empty());
  }
}

TEST_F(RecordCodecTest, RejectsTruncatedRecordsAndSurvivesAlteredOnes) {
  encoder_.ExtendFloor({{IncarnationOfC(1), 10}, {IncarnationOfC(2), 20}});
  Version version = Knowing({{kB, 250}, {IncarnationOfC(2), 20}}, 300);
  version.value.reset();
  version.request = {"id", 77};
  const std::string record = RoundTrip(version, {Arrival::Way::kCatchUp, "B", 1000});
  for (size_t at = 0; at < record.size(); ++at) {
    EXPECT_TRUE(IsRejected(record.substr(0, at))) << at;
    for (int byte = 0; byte < 256; ++byte) {
      std::string altered = record;
      altered[at] = static_cast<char>(byte);
      if (!IsRejected(altered)) RoundTrip(decoder_.Decode(altered).value());
    }
  }
}

// Peers require the origins of a context to be sorted and distinct.
TEST_F(RecordCodecTest, OrdersTheContextByOriginWhateverTheirNumbers) {
  encoder_.NumberOf(IncarnationOfC(1));
  encoder_.NumberOf(kB);
  RoundTrip(Knowing({{kA, 1}, {kB, 2}, {IncarnationOfC(1), 3}}, 4));
  EXPECT_TRUE(absl::IsDataLoss(DecodeDictionary(EncodeDictionary({{kA, kB, kA}, {}})).status()));
  EXPECT_TRUE(absl::IsDataLoss(DecodeDictionary(EncodeDictionary({{kA}, {{1, 5}}})).status()));
}

TEST_F(RecordCodecTest, SnapshotFormOmitsOnlyTheRequestAndTheArrival) {
  Version version = Knowing({{kB, 3}}, 9);
  version.expires_unix_ms = 500;
  const std::string plain = RoundTrip(version);
  version.request = {"id", 77};
  const std::string full = RoundTrip(version, {Arrival::Way::kLive, "A", 1000});
  EXPECT_EQ(WithoutRequestAndArrival(ParseRecord(full).value()), plain);
}

TEST_F(RecordCodecTest, ReaderFollowsTheDictionaryOfTheStore) {
  testing::TableStore store;
  VersionReader reader(&store.storage);
  const auto write_and_read = [&](const std::string& key, const Version& version) {
    store.Stage(key, version);
    store.Commit();
    EXPECT_EQ(reader.Get(key).value_or(std::nullopt), version) << key;
  };
  EXPECT_EQ(reader.Get("absent").value(), std::nullopt);
  write_and_read("first", Knowing({}, 1));
  write_and_read("new origin", Knowing({}, 2, kB));
  store.table.ExtendFloor({{kB, 2}});
  store.Commit();
  write_and_read("new floor", Knowing({{kB, 2}}, 3));
}

}  // namespace
}  // namespace lamppost::kv
