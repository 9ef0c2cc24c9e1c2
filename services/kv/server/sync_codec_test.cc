#include "services/kv/server/sync_codec.h"

#include <gtest/gtest.h>

#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "services/common/error.h"
#include "services/kv/server/codec.h"

namespace lamppost::kv {
namespace {

const Origin kThird{"A", uint64_t{3} << 32 | 7};
const Origin kFirst{"B", uint64_t{1} << 32 | 9};

// Returns a message with every field set, and with lists of one and of several elements.
SyncMessage FullMessage() {
  SyncMessage message;
  message.clock = {300, kThird};
  message.cluster = "c";
  message.boot_id = 5;
  message.receiver_incarnation = kFirst.incarnation;
  message.from = {{kThird, 10}, {kFirst, 130}};
  message.to = {{kThird, 20}};
  Version put{{12, kThird},
              Value{Value::Kind::kText, "value"},
              CausalContext(VersionVector{{kThird, 11}, {kFirst, 4}}, 12),
              {}};
  put.request = {"id-1", 77, RequestTag::Before::kPresent};
  put.expires_unix_ms = 1'700'000'000'000;
  Version data{{12, kThird}, Value{Value::Kind::kData, std::string("\0\xff", 2)}, CausalContext(), {}};
  Version tombstone{{13, kFirst}, std::nullopt, CausalContext(VersionVector{{kThird, 12}}, 13), {}};
  message.entries = std::make_shared<std::vector<KeyedVersion>>(
      std::vector<KeyedVersion>{{"k", put}, {"data", data}, {"gone", tombstone}});
  message.last = false;
  message.progress = 13;
  message.after = 6;
  message.sequence = 4;
  message.birth = kThird.incarnation;
  message.full = KeyRange{"data", "gone0"};
  message.gc_watermark = {{kThird, 9}, {kFirst, 8}};
  message.repair_buckets = 3;
  message.wants_buckets = true;
  return message;
}

SyncAnswer FullAnswer() {
  SyncAnswer answer;
  answer.clock = {5, kFirst};
  answer.refusal = Refusal::kFenced;
  answer.cluster = "c";
  answer.boot_id = 8;
  answer.version_vector = {{kThird, 1}};
  answer.durable_version_vector = {{kThird, 2}};
  answer.pending = {{kFirst, 3}};
  answer.progress = {{kThird, 4}, {kFirst, 5}};
  answer.sequence = 6;
  answer.content_hash = {1, uint64_t{1} << 63};
  answer.birth = kFirst.incarnation;
  answer.buckets.emplace();
  (*answer.buckets)[63] = {2, 3};
  return answer;
}

// Returns the protobuf encoding of a message, to compare messages.
template <typename Proto, typename Message>
std::string EncodingOf(const Message& message) {
  Proto proto;
  ToProto(message, &proto);
  return proto.SerializeAsString();
}

// Flips each bit of the message in turn. A result that can be parsed must be rejected or mean the same.
template <typename Proto, typename Message>
void FlipEveryBit(const Message& message) {
  const std::string meaning = EncodingOf<Proto>(message);
  int refused = 0;
  for (size_t bit = 0; bit < meaning.size() * 8; ++bit) {
    std::string bytes = meaning;
    bytes[bit / 8] = static_cast<char>(bytes[bit / 8] ^ (1 << (bit % 8)));
    Proto damaged;
    if (!damaged.ParseFromString(bytes)) continue;
    const auto decoded = FromProto(damaged);
    if (decoded.ok()) {
      EXPECT_EQ(EncodingOf<Proto>(*decoded), meaning) << "bit " << bit;
    } else {
      EXPECT_EQ(ErrorReason(decoded.status()), "MESSAGE_DAMAGED") << "bit " << bit;
      ++refused;
    }
  }
  EXPECT_GT(refused, 500) << "most damaged messages can still be parsed, so the checksum must detect them";
}

TEST(SyncChecksumTest, DetectsAnyFlippedBitInAMessage) {
  FlipEveryBit<v1::SyncRequest>(FullMessage());
}

TEST(SyncChecksumTest, DetectsAnyFlippedBitInAnAnswer) {
  FlipEveryBit<v1::SyncResponse>(FullAnswer());
}

TEST(SyncChecksumTest, RejectsMessagesWithoutAChecksum) {
  v1::SyncRequest request;
  ToProto(FullMessage(), &request);
  request.clear_checksum();
  EXPECT_EQ(ErrorReason(FromProto(request).status()), "MESSAGE_DAMAGED");
  v1::SyncResponse response;
  ToProto(FullAnswer(), &response);
  response.clear_checksum();
  EXPECT_EQ(ErrorReason(FromProto(response).status()), "MESSAGE_DAMAGED");
  EXPECT_EQ(ErrorReason(FromProto(v1::SyncRequest()).status()), "MESSAGE_DAMAGED");
  EXPECT_EQ(ErrorReason(FromProto(v1::SyncResponse()).status()), "MESSAGE_DAMAGED");
}

// Protobuf can encode the same message in many ways. They must all have the same checksum.
TEST(SyncChecksumTest, IsIndependentOfTheProtobufEncoding) {
  v1::SyncRequest request;
  ToProto(FullMessage(), &request);
  v1::SyncRequest first_part;
  first_part.set_sequence(request.sequence());
  request.clear_sequence();
  v1::SyncRequest merged;
  ASSERT_TRUE(merged.ParseFromString(first_part.SerializeAsString() + request.SerializeAsString()));
  EXPECT_TRUE(FromProto(merged).ok());
}

// The checksums are part of the protocol: nodes of different versions must agree on them.
TEST(SyncChecksumTest, KeepsTheSameValuesAcrossReleases) {
  EXPECT_EQ(ChecksumOf(v1::SyncRequest()), 7633476812725222090u);
  EXPECT_EQ(ChecksumOf(v1::SyncResponse()), 7290830831245028973u);
  v1::SyncRequest request;
  ToProto(FullMessage(), &request);
  EXPECT_EQ(request.checksum(), 12768423177457630141u);
}

// Moving bytes from one field to the next must change the checksum.
TEST(SyncChecksumTest, DependsOnWhichFieldHoldsTheBytes) {
  std::set<uint64_t> checksums;
  const auto add = [&](const std::string& key, const std::string& value, const std::string& request_id) {
    v1::SyncRequest request;
    v1::Version* version = request.add_entries();
    version->set_key(key);
    version->set_value(value);
    version->set_request_id(request_id);
    checksums.insert(ChecksumOf(request));
  };
  add("ab", "", "");
  add("a", "b", "");
  add("", "ab", "");
  add("a", "", "b");
  add("", "", "ab");
  EXPECT_EQ(checksums.size(), 5u);
}

// Values shorter than, equal to and longer than the block that is collected before hashing.
TEST(SyncChecksumTest, IncludesTheLastByteOfLongValues) {
  for (const size_t size : {4000, 4095, 4096, 4097, 8192, 100000}) {
    v1::SyncRequest request;
    for (int i = 0; i < 3; ++i) request.add_entries()->set_value(std::string(size, 'v'));
    const uint64_t before = ChecksumOf(request);
    for (int i = 0; i < 3; ++i) {
      request.mutable_entries(i)->mutable_value()->back() ^= 1;
      EXPECT_NE(ChecksumOf(request), before) << size;
      request.mutable_entries(i)->mutable_value()->back() ^= 1;
    }
    EXPECT_EQ(ChecksumOf(request), before);
  }
}

const Origin kSecond{"C", uint64_t{2} << 32 | 1};

SyncMessage RoundTripMessage() {
  SyncMessage message;
  message.clock = {99, kThird};
  message.cluster = "c";
  message.boot_id = 5;
  message.receiver_incarnation = kFirst.incarnation;
  message.from = {{kThird, 10}, {kFirst, 0}};
  message.to = {{kThird, 20}};
  Version put{{12, kThird},
              Value{Value::Kind::kData, std::string("\0\xff", 2)},
              CausalContext(VersionVector{{kFirst, 4}}, 12),
              {}};
  put.request = {"id-1", 77, RequestTag::Before::kPresent};
  Version tombstone{{13, kFirst}, std::nullopt, CausalContext(), {}};
  message.entries =
      std::make_shared<std::vector<KeyedVersion>>(std::vector<KeyedVersion>{{"k", put}, {"gone", tombstone}});
  message.last = false;
  message.progress = 13;
  message.after = 6;
  message.sequence = 4;
  message.birth = 7;
  message.gc_watermark = {{kFirst, 2}};
  message.repair_buckets = uint64_t{1} << 63 | 1;
  message.wants_buckets = true;
  return message;
}

// Decodes a message with a correct checksum, as if its sender had created it with these contents.
template <typename Message>
auto Decoded(Message message) {
  message.set_checksum(ChecksumOf(message));
  return FromProto(message);
}

TEST(SyncCodecTest, RoundTripsASyncMessage) {
  const SyncMessage sent = RoundTripMessage();
  v1::SyncRequest wire;
  ToProto(sent, &wire);
  const absl::StatusOr<SyncMessage> got = FromProto(wire);
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->clock, sent.clock);
  EXPECT_EQ(got->cluster, sent.cluster);
  EXPECT_EQ(got->boot_id, sent.boot_id);
  EXPECT_EQ(got->receiver_incarnation, sent.receiver_incarnation);
  EXPECT_EQ(got->from, sent.from);
  EXPECT_EQ(got->to, sent.to);
  ASSERT_EQ(got->entries->size(), 2u);
  for (size_t i = 0; i < 2; ++i) {
    EXPECT_EQ((*got->entries)[i].key, (*sent.entries)[i].key);
    EXPECT_EQ((*got->entries)[i].version, (*sent.entries)[i].version);
  }
  EXPECT_EQ(got->last, sent.last);
  EXPECT_EQ(got->progress, sent.progress);
  EXPECT_EQ(got->after, sent.after);
  EXPECT_EQ(got->sequence, sent.sequence);
  EXPECT_EQ(got->birth, sent.birth);
  EXPECT_EQ(got->gc_watermark, sent.gc_watermark);
  EXPECT_EQ(got->repair_buckets, sent.repair_buckets);
  EXPECT_TRUE(got->wants_buckets);
}

TEST(SyncCodecTest, RoundTripsAnAnswer) {
  SyncAnswer sent;
  sent.clock = {5, kFirst};
  sent.refusal = Refusal::kFenced;
  sent.cluster = "c";
  sent.boot_id = 8;
  sent.version_vector = {{kThird, 1}};
  sent.durable_version_vector = {{kThird, 2}};
  sent.pending = {{kFirst, 3}};
  sent.progress = {{kThird, 4}, {kFirst, 5}};
  sent.sequence = 6;
  sent.content_hash = {1, uint64_t{1} << 63};
  sent.birth = 7;
  sent.buckets.emplace();
  sent.buckets->back() = {2, 3};
  v1::SyncResponse wire;
  ToProto(sent, &wire);
  const absl::StatusOr<SyncAnswer> got = FromProto(wire);
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->clock, sent.clock);
  EXPECT_EQ(got->refusal, sent.refusal);
  EXPECT_EQ(got->cluster, sent.cluster);
  EXPECT_EQ(got->boot_id, sent.boot_id);
  EXPECT_EQ(got->version_vector, sent.version_vector);
  EXPECT_EQ(got->durable_version_vector, sent.durable_version_vector);
  EXPECT_EQ(got->pending, sent.pending);
  EXPECT_EQ(got->progress, sent.progress);
  EXPECT_EQ(got->sequence, sent.sequence);
  EXPECT_EQ(got->content_hash, sent.content_hash);
  EXPECT_EQ(got->birth, sent.birth);
  EXPECT_EQ(got->buckets, sent.buckets);
}

TEST(SyncCodecTest, DecodesAnUnknownRefusalAsInvalid) {
  v1::SyncResponse wire;
  wire.set_content_hash(std::string(16, 'x'));
  wire.set_refusal(static_cast<v1::SyncRefusal>(4711));
  const absl::StatusOr<SyncAnswer> got = Decoded(wire);
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->refusal, Refusal::kInvalid);
}

TEST(SyncCodecTest, RejectsAContentHashOfTheWrongLength) {
  v1::SyncResponse wire;
  wire.set_content_hash("short");
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

// Each origin is listed once, however many versions refer to it, and in whatever order.
TEST(SyncCodecTest, ListsEachOriginOnce) {
  SyncMessage sent = RoundTripMessage();
  std::vector<KeyedVersion> entries;
  for (int i = 0; i < 50; ++i) {
    std::vector<CausalContext::Entry> lags = {{kThird, 1}, {kFirst, 0}, {kSecond, 40}};
    if (i % 3 == 0) lags.erase(lags.begin());
    if (i % 5 == 0) std::swap(lags.front(), lags.back());
    entries.push_back(
        {"k", {{uint64_t(100 + i), i % 2 == 0 ? kSecond : kFirst}, std::nullopt, CausalContext(lags), {}}});
  }
  sent.entries = std::make_shared<std::vector<KeyedVersion>>(entries);
  v1::SyncRequest wire;
  ToProto(sent, &wire);
  EXPECT_EQ(wire.origins_size(), 3);
  const absl::StatusOr<SyncMessage> got = FromProto(wire);
  ASSERT_TRUE(got.ok());
  ASSERT_EQ(got->entries->size(), entries.size());
  for (size_t i = 0; i < entries.size(); ++i) {
    const Version& version = (*got->entries)[i].version;
    EXPECT_EQ(version.timestamp, entries[i].version.timestamp);
    for (const auto& [origin, lag] : entries[i].version.causal_context.lags()) {
      const uint64_t counter = version.timestamp.counter;
      EXPECT_TRUE(version.causal_context.Includes(counter, {counter - lag, origin})) << i;
      EXPECT_FALSE(version.causal_context.Includes(counter, {counter - lag + 1, origin})) << i;
    }
    EXPECT_EQ(version.causal_context.lags().size(), entries[i].version.causal_context.lags().size());
  }
}

TEST(SyncCodecTest, RejectsInvalidVersions) {
  const auto reason = [](const auto& damage) {
    v1::SyncRequest wire;
    ToProto(RoundTripMessage(), &wire);
    damage(wire.mutable_entries(0));
    return ErrorReason(Decoded(wire).status());
  };
  EXPECT_EQ(reason([](v1::Version* version) {}), "");
  EXPECT_EQ(reason([](v1::Version* version) { version->clear_kind(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](v1::Version* version) { version->set_kind(static_cast<v1::VersionKind>(9)); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason([](v1::Version* version) { version->set_origin(2); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](v1::Version* version) { version->mutable_causal_context()->Resize(3, 1); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason([](v1::Version* version) { version->set_kind(v1::VERSION_KIND_TEXT); }),
            "MESSAGE_INVALID");
}

// Neither the store nor the next peer would receive such a tag, but a version must be the same everywhere.
TEST(SyncCodecTest, DropsTheRequestTagWithoutARequestId) {
  v1::SyncRequest wire;
  ToProto(RoundTripMessage(), &wire);
  wire.mutable_entries(0)->clear_request_id();
  ASSERT_TRUE(wire.entries(0).replaced_value());
  const absl::StatusOr<SyncMessage> got = Decoded(wire);
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->entries->front().version.request, RequestTag());
}

TEST(SyncCodecTest, RejectsTooManyOrigins) {
  const auto with_origins = [](int count) {
    v1::SyncRequest wire;
    ToProto(RoundTripMessage(), &wire);
    while (wire.origins_size() < count) {
      wire.add_origins()->set_incarnation(static_cast<uint64_t>(wire.origins_size()));
    }
    return Decoded(wire).status();
  };
  EXPECT_TRUE(with_origins(10000).ok());
  EXPECT_EQ(ErrorReason(with_origins(10001)), "MESSAGE_INVALID");
}

TEST(SyncCodecTest, RejectsTooManyVersionVectorEntries) {
  const auto reason = [](auto wire, auto version_vector_of) {
    VersionVectorField* const version_vector = version_vector_of(&wire);
    while (version_vector->size() < 10000) {
      version_vector->Add()->mutable_origin()->set_incarnation(
          static_cast<uint64_t>(10000 - version_vector->size()));
    }
    EXPECT_TRUE(Decoded(wire).ok());
    version_vector->Add();
    return ErrorReason(Decoded(wire).status());
  };
  v1::SyncResponse answer;
  answer.set_content_hash(std::string(16, 'x'));
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_version_vector(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_durable_version_vector(); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_pending(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_progress(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(v1::SyncRequest(), [](auto* wire) { return wire->mutable_from(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(v1::SyncRequest(), [](auto* wire) { return wire->mutable_to(); }), "MESSAGE_INVALID");
}

// The causal context would have two values for one origin, and a relay could pass on only one of them.
TEST(SyncCodecTest, RejectsADuplicateOrigin) {
  v1::SyncRequest wire;
  ToProto(RoundTripMessage(), &wire);
  ASSERT_TRUE(Decoded(wire).ok());
  *wire.add_origins() = wire.origins(0);
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

}  // namespace
}  // namespace lamppost::kv
