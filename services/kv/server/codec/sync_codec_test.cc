#include "services/kv/server/codec/sync_codec.h"

#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "lamppost/kv/internal/v1/replication_service.pb.h"
#include "services/common/error.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/codec/codec.h"
#include "services/kv/server/codec/protocol_codec.h"

namespace lamppost::kv {
namespace {

const Origin kThird{"A", uint64_t{3} << 32 | 7};
const Origin kFirst{"B", uint64_t{1} << 32 | 9};
const Origin kSecond{"C", uint64_t{2} << 32 | 1};

// Returns a message with every field set, and with lists of one and of several elements.
SyncMessage FullMessage() {
  SyncMessage message;
  message.clock = {300, kThird};
  message.cluster = "c";
  message.boot_id = 5;
  message.receiver_incarnation = kFirst.incarnation;
  message.from = {{kThird, 10}, {kFirst, 130}, {kSecond, 0}};
  message.to = {{kThird, 20}};
  Version put{{12, kThird},
              Value{Value::Kind::kText, "value"},
              CausalContext(VersionVector{{kThird, 11}, {kFirst, 4}}, 12),
              {}};
  put.request = {"id-1", 77, RequestTag::Before::kPresent};
  put.expires_unix_ms = 1'700'000'000'000;
  Version data{{12, kThird}, Value{Value::Kind::kData, std::string("\0\xff", 2)}, CausalContext(), {}};
  Version tombstone{{13, kFirst}, std::nullopt, CausalContext(VersionVector{{kThird, 12}}, 13), {}};
  tombstone.replaces_expired = true;
  data.amendments = "opaque to the codec";
  message.entries = std::make_shared<std::vector<KeyedVersion>>(
      std::vector<KeyedVersion>{{"k", put}, {std::string("\0\xff", 2), data}, {"gone", tombstone}});
  message.last = false;
  message.progress = 13;
  message.after = 6;
  message.sequence = 4;
  message.birth = kThird.incarnation;
  message.full = KeyRange{"data", "gone0"};
  message.gc_watermark = {{kThird, 9}, {kFirst, 8}};
  message.key_gc_watermark = {{kThird, 4}};
  message.client_writes = {{kFirst, 7}};
  message.repair_buckets = uint64_t{1} << 63 | 1;
  message.wants_buckets = true;
  message.trace = std::make_shared<const VectorClock>(VectorClock{{{"A", 5}, 2}});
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
  answer.incoming = {{kFirst, 3}};
  answer.progress = {{kThird, 4}, {kFirst, 5}};
  answer.sequence = 6;
  answer.content_hash = {1, uint64_t{1} << 63};
  answer.birth = kFirst.incarnation;
  answer.unix_ms = 9;
  answer.is_recounting = true;
  answer.service_level = ServiceLevel::kImpaired;
  answer.buckets.emplace();
  (*answer.buckets)[63] = {2, 3};
  return answer;
}

std::string RequestBytes(const SyncMessage& message) {
  const std::string entries = EncodeEntries(EntriesOf(message));
  return entries + EncodeEnvelope(message, entries);
}

SyncMessage MessageWith(std::vector<KeyedVersion> entries) {
  SyncMessage message;
  message.entries = std::make_shared<std::vector<KeyedVersion>>(std::move(entries));
  return message;
}

// Returns the request as any protobuf client sees it.
internal::v1::SyncRequest WireOf(const SyncMessage& message) {
  internal::v1::SyncRequest wire;
  EXPECT_TRUE(wire.ParseFromString(RequestBytes(message)));
  return wire;
}

template <typename Message>
std::string WithCorrectChecksum(Message message, SyncDirection direction) {
  message.clear_checksum();
  message.set_checksum(SyncChecksum(direction, message.SerializeAsString()));
  return message.SerializeAsString();
}

// Decodes a message with a correct checksum, as if its sender had created it with these contents.
absl::StatusOr<SyncMessage> Decoded(const internal::v1::SyncRequest& wire) {
  return DecodeSync(WithCorrectChecksum(wire, SyncDirection::kRequest));
}
absl::StatusOr<SyncAnswer> DecodeAnswer(absl::string_view bytes) {
  const absl::StatusOr<std::optional<SyncAnswer>> answer = DecodeAnswerOrReceipt(bytes);
  if (!answer.ok()) return answer.status();
  return answer->value();
}
absl::StatusOr<SyncAnswer> Decoded(const internal::v1::SyncResponse& wire) {
  return DecodeAnswer(WithCorrectChecksum(wire, SyncDirection::kResponse));
}

void ExpectEntriesSurvive(const SyncMessage& sent) {
  const absl::StatusOr<SyncMessage> got = DecodeSync(RequestBytes(sent));
  ASSERT_TRUE(got.ok()) << got.status();
  ASSERT_EQ(EntriesOf(*got).size(), sent.entries->size());
  for (size_t i = 0; i < sent.entries->size(); ++i) {
    EXPECT_EQ((*got->entries)[i].key, (*sent.entries)[i].key) << i;
    EXPECT_TRUE((*got->entries)[i].version == (*sent.entries)[i].version) << i;
  }
}

// Returns a tombstone whose writer knew these writes.
KeyedVersion EntryAt(const Timestamp& timestamp, const VersionVector& known) {
  return {"k", {timestamp, std::nullopt, CausalContext(known, timestamp.counter), {}}};
}

template <typename Decode>
void ExpectAnyDamageIsDetected(const std::string& sound, Decode decode) {
  ASSERT_TRUE(decode(sound).ok());
  for (size_t bit = 0; bit < sound.size() * 8; ++bit) {
    std::string bytes = sound;
    bytes[bit / 8] = static_cast<char>(bytes[bit / 8] ^ (1 << (bit % 8)));
    EXPECT_EQ(ErrorReason(decode(bytes).status()), "MESSAGE_DAMAGED") << "bit " << bit;
  }
  for (size_t size = 0; size < sound.size(); ++size) {
    EXPECT_EQ(ErrorReason(decode(sound.substr(0, size)).status()), "MESSAGE_DAMAGED") << "size " << size;
  }
  EXPECT_EQ(ErrorReason(decode(sound + sound).status()), "MESSAGE_DAMAGED");
}

TEST(SyncChecksumTest, DetectsAnyFlippedBitOrWrongLengthOfAMessage) {
  ExpectAnyDamageIsDetected(RequestBytes(FullMessage()), DecodeSync);
}

TEST(SyncChecksumTest, DetectsAnyFlippedBitOrWrongLengthOfAnAnswer) {
  ExpectAnyDamageIsDetected(EncodeAnswer(FullAnswer()), DecodeAnswer);
}

TEST(SyncChecksumTest, DoesNotAcceptOneDirectionForTheOther) {
  EXPECT_EQ(ErrorReason(DecodeAnswer(RequestBytes({})).status()), "MESSAGE_DAMAGED");
  EXPECT_EQ(ErrorReason(DecodeSync(EncodeAnswer({})).status()), "MESSAGE_DAMAGED");
}

// The checksums are part of the protocol: nodes of different versions must agree on them.
TEST(SyncChecksumTest, KeepsTheSameValuesAcrossReleases) {
  EXPECT_EQ(SyncChecksum(SyncDirection::kRequest, "lamp", "post"), 14666307597459156482u);
  EXPECT_EQ(SyncChecksum(SyncDirection::kResponse, "lamppost"), 2369893999297418822u);
}

// The sender hashes two parts and the receiver one, and the hash function works in blocks.
TEST(SyncChecksumTest, IncludesTheLastByteOfLongValues) {
  for (const size_t size : {200, 256, 1024, 4095, 4096, 4097, 100000}) {
    KeyedVersion entry = EntryAt({1, kFirst}, {});
    entry.version.value = Value{Value::Kind::kData, std::string(size, 'v')};
    const SyncMessage message = MessageWith({entry});
    std::string bytes = RequestBytes(message);
    EXPECT_TRUE(DecodeSync(bytes).ok()) << size;
    bytes[bytes.find("vvvv") + size - 1] ^= 1;
    EXPECT_EQ(ErrorReason(DecodeSync(bytes).status()), "MESSAGE_DAMAGED") << size;
  }
}

TEST(SyncCodecTest, RoundTripsASyncMessage) {
  const SyncMessage sent = FullMessage();
  ExpectEntriesSurvive(sent);
  const absl::StatusOr<SyncMessage> got = DecodeSync(RequestBytes(sent));
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->clock, sent.clock);
  EXPECT_EQ(got->cluster, sent.cluster);
  EXPECT_EQ(got->boot_id, sent.boot_id);
  EXPECT_EQ(got->receiver_incarnation, sent.receiver_incarnation);
  EXPECT_EQ(got->from, sent.from);
  EXPECT_EQ(got->to, sent.to);
  EXPECT_EQ(got->last, sent.last);
  EXPECT_EQ(got->progress, sent.progress);
  EXPECT_EQ(got->after, sent.after);
  EXPECT_EQ(got->sequence, sent.sequence);
  EXPECT_EQ(got->birth, sent.birth);
  ASSERT_TRUE(got->full);
  EXPECT_EQ(got->full->start, sent.full->start);
  EXPECT_EQ(got->full->end, sent.full->end);
  EXPECT_EQ(got->gc_watermark, sent.gc_watermark);
  EXPECT_EQ(got->key_gc_watermark, sent.key_gc_watermark);
  EXPECT_EQ(got->client_writes, sent.client_writes);
  EXPECT_EQ(got->repair_buckets, sent.repair_buckets);
  EXPECT_TRUE(got->wants_buckets);
}

TEST(SyncCodecTest, RoundTripsTheHeadersOfAllKinds) {
  using enum Value::Kind;
  for (const Value::Kind kind : {kMap, kSet, kList, kSortedSet, kStream}) {
    ExpectEntriesSurvive(MessageWith({{"k", {{12, kFirst}, Value{kind, ""}, {}, {}}}}));
    const SyncMessage with_bytes = MessageWith({{"k", {{12, kFirst}, Value{kind, "v"}, {}, {}}}});
    EXPECT_EQ(ErrorReason(DecodeSync(RequestBytes(with_bytes)).status()), "MESSAGE_INVALID");
  }
}

TEST(SyncCodecTest, RoundTripsAnAnswer) {
  const SyncAnswer sent = FullAnswer();
  const absl::StatusOr<SyncAnswer> got = DecodeAnswer(EncodeAnswer(sent));
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->clock, sent.clock);
  EXPECT_EQ(got->refusal, sent.refusal);
  EXPECT_EQ(got->cluster, sent.cluster);
  EXPECT_EQ(got->boot_id, sent.boot_id);
  EXPECT_EQ(got->version_vector, sent.version_vector);
  EXPECT_EQ(got->durable_version_vector, sent.durable_version_vector);
  EXPECT_EQ(got->incoming, sent.incoming);
  EXPECT_EQ(got->progress, sent.progress);
  EXPECT_EQ(got->sequence, sent.sequence);
  EXPECT_EQ(got->content_hash, sent.content_hash);
  EXPECT_EQ(got->birth, sent.birth);
  EXPECT_EQ(got->unix_ms, sent.unix_ms);
  EXPECT_EQ(got->service_level, sent.service_level);
  EXPECT_TRUE(got->is_recounting);
  EXPECT_EQ(got->buckets, sent.buckets);
}

TEST(SyncCodecTest, SendsOneHeaderForTheVersionsOfAnEvent) {
  KeyedVersion entry = EntryAt({10, kFirst}, {{kThird, 4}});
  std::vector<KeyedVersion> entries(3, entry);
  entry.version.request = {"id", 1};
  entries.push_back(entry);
  entry.version.causal_context = {};
  entries.push_back(entry);
  entry.version.timestamp.origin = kThird;
  entries.push_back(entry);
  const SyncMessage sent = MessageWith(entries);
  ExpectEntriesSurvive(sent);
  const internal::v1::SyncRequest wire = WireOf(sent);
  ASSERT_EQ(wire.events_size(), 4);
  EXPECT_EQ(wire.events(0).changes_size(), 3);
}

TEST(SyncCodecTest, SendsOnlyTheDifferencesBetweenContexts) {
  const SyncMessage sent = MessageWith({
      EntryAt({100, kFirst}, {{kThird, 4}, {kSecond, 90}}),
      EntryAt({101, kFirst}, {{kThird, 4}, {kSecond, 90}}),  // The same writes, at other distances.
      EntryAt({102, kFirst}, {{kThird, 4}, {kSecond, 95}}),  // One entry rises,
      EntryAt({103, kFirst}, {{kThird, 3}, {kSecond, 95}}),  // falls,
      EntryAt({104, kFirst}, {{kSecond, 95}}),               // or disappears.
      EntryAt({5, kThird}, {{kThird, 4}}),  // In a full Sync, a counter can be below the previous context.
  });
  ExpectEntriesSurvive(sent);
  const internal::v1::SyncRequest wire = WireOf(sent);
  std::vector<int> differences;
  for (const internal::v1::Event& event : wire.events()) differences.push_back(event.context_origins_size());
  EXPECT_EQ(differences, (std::vector<int>{2, 0, 1, 1, 1, 2}));
}

TEST(SyncCodecTest, RejectsBytesThatAreNoProtobuf) {
  const std::string entries = "\xff";
  EXPECT_EQ(ErrorReason(DecodeSync(entries + EncodeEnvelope({}, entries)).status()), "MESSAGE_INVALID");
}

TEST(SyncCodecTest, KeepsOnlyTheSenderOfAnUnreadableAnswer) {
  internal::v1::SyncResponse sound;
  ASSERT_TRUE(sound.ParseFromString(EncodeAnswer(FullAnswer())));
  std::vector wires(3, sound);
  wires[0].set_refusal(static_cast<v1::SyncRefusal>(4711));
  wires[1].set_service_level(static_cast<internal::v1::ServiceLevel>(7));
  wires[2].mutable_protocol()->set_oldest(99);
  for (const internal::v1::SyncResponse& wire : wires) {
    const SyncAnswer got = Decoded(wire).value();
    EXPECT_FALSE(got.dialect.IsReadableBy(kProtocolVersion));
    EXPECT_EQ(got.boot_id, sound.boot_id());
    EXPECT_TRUE(got.version_vector.empty());
  }
  EXPECT_EQ(Decoded(wires[0])->dialect.unknown_value, "SyncRefusal 4711");
}

TEST(SyncCodecTest, KeepsOnlyTheSenderOfAnUnreadableMessage) {
  std::vector wires(3, WireOf(FullMessage()));
  wires[0].mutable_events(0)->mutable_changes(0)->set_kind(static_cast<internal::v1::VersionKind>(9));
  wires[1].add_requests()->set_outcome(static_cast<internal::v1::RequestOutcome>(9));
  wires[2].clear_protocol();
  for (const internal::v1::SyncRequest& wire : wires) {
    const SyncMessage got = Decoded(wire).value();
    EXPECT_FALSE(got.dialect.IsReadableBy(kProtocolVersion));
    EXPECT_EQ(got.sequence, wire.sequence());
    EXPECT_TRUE(got.entries == nullptr && got.requests == nullptr && got.to.empty());
  }
}

TEST(SyncCodecTest, RejectsAContentHashOfTheWrongLength) {
  internal::v1::SyncResponse wire;
  ASSERT_TRUE(wire.ParseFromString(EncodeAnswer({})));
  wire.set_content_hash("short");
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

// Each origin is listed once, however many versions refer to it, and in whatever order.
TEST(SyncCodecTest, ListsEachOriginOnce) {
  std::vector<KeyedVersion> entries;
  for (uint64_t i = 0; i < 50; ++i) {
    VersionVector known = {{kFirst, 100 + i}};
    if (i % 3 != 0) known.Raise(kThird, 99 + i);
    if (i % 5 != 0) known.Raise(kSecond, 60);
    entries.push_back(EntryAt({100 + i, i % 2 == 0 ? kSecond : kFirst}, known));
  }
  const SyncMessage sent = MessageWith(entries);
  EXPECT_EQ(WireOf(sent).origins_size(), 3);
  ExpectEntriesSurvive(sent);
}

TEST(SyncCodecTest, RejectsInvalidEvents) {
  const auto reason = [](const auto& damage) {
    internal::v1::SyncRequest wire = WireOf(FullMessage());
    damage(wire.mutable_events(0));
    return ErrorReason(Decoded(wire).status());
  };
  EXPECT_EQ(reason([](internal::v1::Event* event) {}), "");
  EXPECT_EQ(reason([](internal::v1::Event* event) { event->set_origin(2); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Event* event) { event->set_context_origins(0, 2); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Event* event) { event->add_context_origins(0); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Event* event) { event->add_context_lags(0); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Event* event) { event->set_context_lags(0, event->counter() + 1); }),
            "MESSAGE_INVALID");
}

TEST(SyncCodecTest, RejectsAnInheritedContextAboveTheCounter) {
  internal::v1::SyncRequest wire =
      WireOf(MessageWith({EntryAt({10, kFirst}, {{kThird, 8}}), EntryAt({11, kFirst}, {{kThird, 8}})}));
  wire.mutable_events(1)->set_counter(7);
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

TEST(SyncCodecTest, RejectsInvalidChanges) {
  // The change is a text with an expiry.
  const auto reason = [](const auto& damage) {
    internal::v1::SyncRequest wire = WireOf(FullMessage());
    damage(wire.mutable_events(0)->mutable_changes(0));
    return ErrorReason(Decoded(wire).status());
  };
  EXPECT_EQ(reason([](internal::v1::Change* change) {}), "");
  EXPECT_EQ(reason([](internal::v1::Change* change) { change->clear_kind(); }), "MESSAGE_INVALID");
  EXPECT_EQ(
      reason([](internal::v1::Change* change) { change->set_kind(internal::v1::VERSION_KIND_TOMBSTONE); }),
      "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Change* change) { change->set_value("\xff"); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason([](internal::v1::Change* change) { change->set_replaces_expired(true); }),
            "MESSAGE_INVALID");
}

// Neither the store nor the next peer would receive such a tag, but a version must be the same everywhere.
TEST(SyncCodecTest, DropsTheRequestTagWithoutARequestId) {
  internal::v1::SyncRequest wire = WireOf(FullMessage());
  wire.mutable_events(0)->clear_request_id();
  ASSERT_TRUE(wire.events(0).replaced_value());
  const absl::StatusOr<SyncMessage> got = Decoded(wire);
  ASSERT_TRUE(got.ok());
  EXPECT_EQ(got->entries->front().version.request, RequestTag());
}

internal::v1::SyncRequest WireWithOrigins(int count) {
  internal::v1::SyncRequest wire = WireOf(FullMessage());
  while (wire.origins_size() < count) {
    wire.add_origins()->set_incarnation(static_cast<uint64_t>(wire.origins_size()));
  }
  return wire;
}

TEST(SyncCodecTest, RejectsTooManyOrigins) {
  EXPECT_TRUE(Decoded(WireWithOrigins(10000)).ok());
  EXPECT_EQ(ErrorReason(Decoded(WireWithOrigins(10001)).status()), "MESSAGE_INVALID");
}

// An event of a few bytes can inherit a context with all origins.
TEST(SyncCodecTest, LimitsTheDecodedSizeOfContexts) {
  internal::v1::SyncRequest wire = WireWithOrigins(10000);
  while (wire.events_size() < 100) wire.add_events()->set_counter(20);
  EXPECT_TRUE(Decoded(wire).ok());
  while (wire.events_size() < 2000) wire.add_events()->set_counter(20);
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

// A change of four bytes becomes a version of hundreds.
TEST(SyncCodecTest, LimitsTheNumberOfVersions) {
  const auto decode = [](int thousands) {
    const std::string thousand = EncodeEntries(std::vector<KeyedVersion>(1000, EntryAt({1, kFirst}, {})));
    internal::v1::SyncRequest part;
    EXPECT_TRUE(part.ParseFromString(thousand));
    part.clear_origins();
    const std::string further = part.SerializeAsString();
    std::string entries = thousand;
    for (int i = 1; i < thousands; ++i) entries += further;
    return DecodeSync(entries + EncodeEnvelope({}, entries)).status();
  };
  EXPECT_TRUE(decode(100).ok());
  EXPECT_EQ(ErrorReason(decode(1100)), "MESSAGE_INVALID");
}

// A message holds each id once, but each decoded version has a copy.
TEST(SyncCodecTest, RejectsIdsBeyondTheirLimits) {
  const auto reason = [](size_t node_id_bytes, size_t request_id_bytes) {
    KeyedVersion entry = EntryAt({1, {std::string(node_id_bytes, 'n'), 1}}, {});
    entry.version.request.id = std::string(request_id_bytes, 'r');
    return ErrorReason(DecodeSync(RequestBytes(MessageWith({entry}))).status());
  };
  EXPECT_EQ(reason(kNodeIdBytesMax, kRequestIdBytesMax), "");
  EXPECT_EQ(reason(kNodeIdBytesMax + 1, kRequestIdBytesMax), "MESSAGE_INVALID");
  EXPECT_EQ(reason(kNodeIdBytesMax, kRequestIdBytesMax + 1), "MESSAGE_INVALID");
}

TEST(SyncCodecTest, RejectsTooManyVersionVectorEntries) {
  const auto reason = [](auto wire, auto version_vector_of) {
    ToProto(kProtocolVersion, wire.mutable_protocol());
    VersionVectorField* const version_vector = version_vector_of(&wire);
    while (version_vector->size() < 10000) {
      version_vector->Add()->mutable_origin()->set_incarnation(
          static_cast<uint64_t>(10000 - version_vector->size()));
    }
    EXPECT_TRUE(Decoded(wire).ok());
    version_vector->Add();
    return ErrorReason(Decoded(wire).status());
  };
  internal::v1::SyncResponse answer;
  answer.set_content_hash(std::string(16, 'x'));
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_version_vector(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_durable_version_vector(); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_incoming(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(answer, [](auto* wire) { return wire->mutable_progress(); }), "MESSAGE_INVALID");
  EXPECT_EQ(reason(internal::v1::SyncRequest(), [](auto* wire) { return wire->mutable_from(); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason(internal::v1::SyncRequest(), [](auto* wire) { return wire->mutable_to(); }),
            "MESSAGE_INVALID");
  EXPECT_EQ(reason(internal::v1::SyncRequest(), [](auto* wire) { return wire->mutable_gc_watermark(); }),
            "MESSAGE_INVALID");
}

// The causal context would have two values for one origin, and a relay could carry only one of them.
TEST(SyncCodecTest, RejectsADuplicateOrigin) {
  internal::v1::SyncRequest wire = WireOf(FullMessage());
  ASSERT_TRUE(Decoded(wire).ok());
  *wire.add_origins() = wire.origins(0);
  EXPECT_EQ(ErrorReason(Decoded(wire).status()), "MESSAGE_INVALID");
}

}  // namespace
}  // namespace lamppost::kv
