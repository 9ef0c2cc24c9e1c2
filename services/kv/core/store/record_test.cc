#include "services/kv/core/store/record.h"

#include <cstddef>
#include <functional>
#include <random>
#include <string>
#include <tuple>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/store/key_sequence.h"
#include "services/kv/core/store/record_codec.h"

namespace lamppost::kv {
namespace {

const Origin kOriginA{"A", uint64_t{1} << 32 | 77};
const Origin kOriginB{"node-B", UINT64_MAX};

Version FullVersion(std::optional<Value> value) {
  Version version;
  version.timestamp = {300, kOriginA};
  version.value = std::move(value);
  version.causal_context = CausalContext({{kOriginA, 299}, {kOriginB, 12}}, 300);
  version.request = {"req-1", 0xFEDCBA9876543210u, RequestTag::Before::kPresent};
  return version;
}

std::vector<Version> SomeVersions() {
  Version plain;
  plain.timestamp = {1, kOriginB};
  Version largest;
  largest.timestamp = {UINT64_MAX, kOriginB};
  largest.value = Value{Value::Kind::kData, std::string("\0\xFF\x80 bytes", 9)};
  largest.causal_context = CausalContext(std::vector<CausalContext::Entry>{{kOriginA, UINT64_MAX - 1}});
  return {plain,
          largest,
          FullVersion(std::nullopt),
          FullVersion(Value{Value::Kind::kText, ""}),
          FullVersion(Value{Value::Kind::kText, "text"}),
          FullVersion(Value{Value::Kind::kData, "text"})};
}

State SomeState() {
  State state;
  state.clock_limit = 1 << 20;
  state.incarnation = kOriginA.incarnation;
  state.version_vector = {{kOriginA, 300}, {kOriginB, 0}};
  state.received = {{kOriginB, 7}};
  state.log_start = {{kOriginA, 100}};
  state.dictionary = {{kOriginB, kOriginA}, {{1, 200}}};
  state.keys = 2;
  state.tombstones = 1;
  state.max_write = 299;
  state.hash.Add("x", *ContentHash::PartOf("x", FullVersion(Value{Value::Kind::kText, "1"})));
  return state;
}

// A kind of record, with an example and a decoder. The decoder must return OK or DATA_LOSS.
struct Kind {
  const char* name;
  std::string example;
  std::function<absl::Status(absl::string_view)> decode;
  bool ends_with_text;  // A shorter record may still be valid.
};

std::vector<Kind> Kinds() {
  const auto version = [](absl::string_view bytes) { return DecodeVersion(bytes).status(); };
  return {
      {"version", EncodeVersion(FullVersion(Value{Value::Kind::kText, "value"})), version, true},
      {"tombstone", EncodeVersion(FullVersion(std::nullopt)), version, false},
      {"identity", EncodeIdentity({"A", "cluster"}),
       [](absl::string_view bytes) { return DecodeIdentity(bytes).status(); }, false},
      {"state", EncodeState(SomeState()), [](absl::string_view bytes) { return DecodeState(bytes).status(); },
       false},
      {"members", EncodeMembers({{"b:1", "B"}, {"c:1", "C"}}),
       [](absl::string_view bytes) { return DecodeMembers(bytes).status(); }, false},
      {"request", EncodeRequest({{"id", 5, RequestTag::Before::kAbsent}, {7, kOriginA}}),
       [](absl::string_view bytes) { return DecodeRequest(bytes).status(); }, false},
      {"dictionary", EncodeDictionary(SomeState().dictionary),
       [](absl::string_view bytes) { return DecodeDictionary(bytes).status(); }, false},
  };
}

TEST(RecordTest, RoundTripsVersions) {
  for (const Version& version : SomeVersions()) {
    const absl::StatusOr<Version> decoded = DecodeVersion(EncodeVersion(version));
    ASSERT_TRUE(decoded.ok()) << decoded.status();
    EXPECT_EQ(*decoded, version);
  }
}

TEST(RecordTest, RoundTripsIdentityStateMembersAndRequests) {
  const absl::StatusOr<Identity> identity = DecodeIdentity(EncodeIdentity({"A", "c"}));
  ASSERT_TRUE(identity.ok());
  EXPECT_EQ(std::tie(identity->node_id, identity->cluster), std::make_tuple("A", "c"));

  State state = SomeState();
  state.client_writes = {{kOriginB, 7}};
  const absl::StatusOr<State> decoded = DecodeState(EncodeState(state));
  ASSERT_TRUE(decoded.ok());
  EXPECT_EQ(decoded->clock_limit, state.clock_limit);
  EXPECT_EQ(decoded->incarnation, state.incarnation);
  EXPECT_EQ(decoded->version_vector, state.version_vector);
  EXPECT_EQ(decoded->received, state.received);
  EXPECT_EQ(decoded->client_writes, state.client_writes);
  EXPECT_EQ(decoded->log_start, state.log_start);
  EXPECT_EQ(EncodeDictionary(decoded->dictionary), EncodeDictionary(state.dictionary));
  EXPECT_EQ(decoded->keys, state.keys);
  EXPECT_EQ(decoded->tombstones, state.tombstones);
  EXPECT_EQ(decoded->max_write, state.max_write);
  EXPECT_EQ(decoded->hash, state.hash);

  const absl::StatusOr<std::vector<Member>> members =
      DecodeMembers(EncodeMembers({{"b:1", "B"}, {"c:1", ""}}));
  ASSERT_TRUE(members.ok());
  ASSERT_EQ(members->size(), 2u);
  EXPECT_EQ((*members)[1].address, "c:1");
  EXPECT_EQ((*members)[0].node_id, "B");

  const RequestRecord request{{"id", UINT64_MAX, RequestTag::Before::kPresent}, {7, kOriginA}};
  const absl::StatusOr<RequestRecord> again = DecodeRequest(EncodeRequest(request));
  ASSERT_TRUE(again.ok());
  EXPECT_EQ(again->tag, request.tag);
  EXPECT_EQ(again->version, request.version);
}

TEST(RecordTest, ReturnsDataLossForTruncatedRecords) {
  for (const Kind& kind : Kinds()) {
    ASSERT_TRUE(kind.decode(kind.example).ok()) << kind.name;
    for (size_t size = 0; size < kind.example.size(); ++size) {
      const absl::Status status = kind.decode(absl::string_view(kind.example).substr(0, size));
      if (status.ok() && kind.ends_with_text) continue;
      ASSERT_EQ(status.code(), absl::StatusCode::kDataLoss) << kind.name << " cut to " << size;
      EXPECT_EQ(ErrorReason(status), "DATA_CORRUPT");
    }
  }
}

TEST(RecordTest, ReturnsDataLossForTrailingBytes) {
  for (const Kind& kind : Kinds()) {
    if (kind.ends_with_text) continue;
    EXPECT_EQ(kind.decode(kind.example + '\0').code(), absl::StatusCode::kDataLoss) << kind.name;
  }
}

// Any bytes must give an error or a record, but no crash, no endless loop and no huge allocation.
TEST(RecordTest, DecodesOrRejectsDamagedBytesWithoutCrashing) {
  std::mt19937_64 random(4);
  for (const Kind& kind : Kinds()) {
    for (int i = 0; i < 20000; ++i) {
      std::string bytes = kind.example;
      if (i % 2 == 0) {
        bytes[random() % bytes.size()] = static_cast<char>(random());
      } else {
        bytes.resize(random() % 64);
        for (char& byte : bytes) byte = static_cast<char>(random());
      }
      const absl::Status status = kind.decode(bytes);
      ASSERT_TRUE(status.ok() || status.code() == absl::StatusCode::kDataLoss) << kind.name << " " << status;
    }
  }
}

TEST(RecordTest, RejectsAnImpossibleEntryCountWithoutAllocating) {
  std::string bytes;
  PutVarint(UINT64_MAX, &bytes);  // The number of origins.
  EXPECT_EQ(DecodeDictionary(bytes).status().code(), absl::StatusCode::kDataLoss);
}

TEST(RecordTest, AcceptsTheLapsedFlagOnlyOnTombstones) {
  Version version;
  version.timestamp = {1, kOriginB};
  version.replaces_expired = true;
  EXPECT_EQ(*DecodeVersion(EncodeVersion(version)), version);
  version.value = Value{Value::Kind::kText, "x"};
  EXPECT_EQ(DecodeVersion(EncodeVersion(version)).status().code(), absl::StatusCode::kDataLoss);
}

TEST(RecordTest, RejectsVarintsOver64Bits) {
  const std::string largest = std::string(9, '\xFF') + '\x01';
  EXPECT_EQ(Decoder(largest).Varint(), UINT64_MAX);
  const std::string beyond = std::string(9, '\xFF') + '\x02';
  Decoder decoder(beyond);
  EXPECT_EQ(decoder.Varint(), 0u);
  EXPECT_FALSE(decoder.ok());
  const std::string endless(20, '\x80');
  Decoder other(endless);
  other.Varint();
  EXPECT_FALSE(other.ok());
}

TEST(RecordTest, SortsListsOfTombstonesByCounter) {
  EXPECT_LT(EncodeTombstoneListKey(255, /*has_elements=*/true, 9), FirstTombstoneListKey(256));
  EXPECT_LT(FirstTombstoneListKey(256), EncodeTombstoneListKey(256, /*has_elements=*/false, 0));
  EXPECT_EQ(DecodeTombstoneList(EncodeTombstoneListKey(300, /*has_elements=*/true, 1), "")->counter, 300u);
  EXPECT_TRUE(absl::IsDataLoss(DecodeTombstoneList("short", "").status()));
}

TEST(RecordTest, ASequenceOfKeysRepeatsNoCommonBeginning) {
  const std::string queue(100, 'q');
  const std::vector<std::string> keys = {queue,
                                         EncodeElementKey({queue, Value::Kind::kList, "1"}),
                                         EncodeElementKey({queue, Value::Kind::kList, "2"}),
                                         queue,
                                         "q",
                                         "other"};
  std::string bytes;
  for (KeySequence writer; const std::string& key : keys) writer.Put(key, &bytes);
  EXPECT_LT(bytes.size(), 130u);
  const std::string list_key = EncodeTombstoneListKey(1, /*has_elements=*/false, 1);
  EXPECT_EQ(DecodeTombstoneList(list_key, bytes)->keys, keys);
  EXPECT_FALSE(DecodeTombstoneList(list_key, "\2\1x").ok()) << "the first key shares a byte";
}

TEST(RecordTest, RoundTripsMemberRecordsAndRejectsInvalidBytes) {
  const MemberRecord record{MemberState::kRemoved, "http://h:1", (uint64_t{3} << 32) + 7};
  const std::string bytes = EncodeMemberRecord(record);
  ASSERT_TRUE(DecodeMemberRecord(bytes).ok());
  EXPECT_EQ(*DecodeMemberRecord(bytes), record);
  for (size_t size = 0; size < bytes.size(); ++size) {
    EXPECT_TRUE(absl::IsDataLoss(DecodeMemberRecord(bytes.substr(0, size)).status())) << size;
  }
  EXPECT_TRUE(absl::IsDataLoss(DecodeMemberRecord(bytes + "x").status()));
  EXPECT_TRUE(absl::IsDataLoss(DecodeMemberRecord("\x02" + bytes.substr(1)).status()));
  EXPECT_EQ(MemberKey("A"), std::string("\0member/A", 9));
}

TEST(RecordTest, SortsExpiryKeysByNodeThenExpiry) {
  const std::string key = EncodeExpiryKey("A", 300, std::string("k\0ey", 4));
  const absl::StatusOr<ExpiryKey> decoded = DecodeExpiryKey(key);
  ASSERT_TRUE(decoded.ok());
  EXPECT_EQ(decoded->node_id, "A");
  EXPECT_EQ(decoded->expires_unix_ms, 300u);
  EXPECT_EQ(decoded->key, std::string("k\0ey", 4));
  EXPECT_LT(EncodeExpiryKey("A", 255, "z"), EncodeExpiryKey("A", 256, "a"));
  EXPECT_LT(EncodeExpiryKey("A", UINT64_MAX, "z"), EncodeExpiryKey("AB", 0, ""));
  EXPECT_FALSE(DecodeExpiryKey("A").ok());
  EXPECT_FALSE(DecodeExpiryKey(std::string("A\0shrt", 6)).ok());
}

}  // namespace
}  // namespace lamppost::kv
