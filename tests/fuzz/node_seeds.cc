#include <algorithm>
#include <memory>
#include <utility>

#include "lamppost/kv/internal/v1/replication_service.pb.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/common/clock_proto.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/session_floors.h"
#include "services/kv/core/store/write_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/redis/commands/hyperloglog.h"
#include "services/kv/server/codec/sync_codec.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/kv/snapshot/testing/sample.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/log_writer.h"
#include "tests/fuzz/replicator_driver.h"
#include "tests/fuzz/replicator_steps.h"
#include "tests/fuzz/seeds.h"
#include "tests/fuzz/stored_changes.h"
#include "tests/fuzz/sync_input.h"

namespace lamppost::fuzz {
namespace {

namespace v1 = ::lamppost::kv::v1;

const Origin kA{"A", uint64_t{1} << 32 | 5};
const Origin kC{"C", uint64_t{3} << 32 | 6};

std::string Bytes(std::initializer_list<int> bytes) {
  std::string text;
  for (const int byte : bytes) text.push_back(static_cast<char>(byte));
  return text;
}

kv::Value Text(std::string bytes) {
  return {kv::Value::Kind::kText, std::move(bytes)};
}

// Returns the message without its checksum, which the targets append.
template <typename Message>
Message FieldsOf(const std::string& bytes) {
  Message message;
  FUZZ_CHECK(message.ParseFromString(bytes), "cannot parse an encoded message");
  message.clear_checksum();
  return message;
}
std::string Wire(const kv::SyncMessage& message) {
  return FieldsOf<kv::internal::v1::SyncRequest>(EncodeMessage(message)).SerializeAsString();
}
std::string Wire(const kv::SyncAnswer& answer) {
  return FieldsOf<kv::internal::v1::SyncResponse>(kv::EncodeAnswer(answer)).SerializeAsString();
}

std::string StepOf(Step kind, int which, const std::string& rest) {
  return Bytes({static_cast<int>(kind) + kStepKinds * which}) + rest;
}
std::string MessageStep(int link, const kv::SyncMessage& message) {
  return StepOf(Step::kMessage, link, FrameOf(Wire(message)));
}
std::string AnswerStep(int peer, const kv::SyncAnswer& answer) {
  return StepOf(Step::kAnswer, peer, FrameOf(Wire(answer)));
}

kv::SyncAnswer AnswerOf(const Origin& origin, uint64_t counter) {
  kv::SyncAnswer answer;
  answer.clock = {counter, origin};
  answer.cluster = "c";
  answer.boot_id = 1;
  answer.version_vector = answer.durable_version_vector = {{origin, counter - 1}};
  answer.sequence = 1;
  return answer;
}

// The incarnation that a replicator with the options ReplicatorDriver::WithPeers chooses. It is the same in
// each run.
uint64_t FirstIncarnation() {
  ReplicatorDriver driver(ReplicatorDriver::WithPeers());
  driver.Advance(5000);
  return driver.replicator()->me().incarnation;
}

// A push from A to the node under test: a value with a request id, and a tombstone.
kv::SyncMessage Push(uint64_t counter, const kv::VersionVector& from, uint64_t to) {
  kv::SyncMessage message;
  message.clock = {counter, kA};
  message.cluster = "c";
  message.boot_id = 1;
  message.receiver_incarnation = FirstIncarnation();
  message.from = from;
  message.to = {{kA, to}};
  kv::Version put{
      {to, kA}, Text("v"), kv::CausalContext({{kC, 2}}, to), {"id-1", 77, kv::RequestTag::Before::kPresent}};
  kv::Version tombstone{{to, kA}, std::nullopt, {}, {}};
  message.entries = std::make_shared<std::vector<kv::KeyedVersion>>(
      std::vector<kv::KeyedVersion>{{"k", put}, {"gone", tombstone}});
  message.sequence = 1;
  return message;
}

// A push from A of a map that has the key of the local writes.
kv::SyncMessage PushOfAMap() {
  kv::Version header{{12, kA}, std::nullopt, {}, {}};
  kv::Version field = header;
  kv::Version counter = header;
  kv::Amend(
      {"k", kv::action::ChangeCollection{.adds = true, .size = 2}}, nullptr, {}, 0,
      [](const Timestamp&) { return false; }, &header);
  field.value = Text("v");
  kv::AmendElement({{3}, Text("3")}, nullptr, {}, &counter);
  const auto key_of = [](absl::string_view name) {
    return kv::EncodeElementKey({"k", kv::Value::Kind::kMap, name});
  };
  kv::SyncMessage message = Push(20, {}, 12);
  message.entries = std::make_shared<std::vector<kv::KeyedVersion>>(
      std::vector<kv::KeyedVersion>{{"k", header}, {key_of("a"), field}, {key_of("n"), counter}});
  return message;
}

// A catch-up chunk with a write of another origin. It is not the last chunk.
kv::SyncMessage Chunk() {
  kv::SyncMessage message = Push(40, {}, 20);
  message.to = {{kA, 30}, {kC, 9}};
  kv::Version relayed{{9, kC}, kv::Value{kv::Value::Kind::kData, std::string("\0\xff", 2)}, {}, {}};
  message.entries =
      std::make_shared<std::vector<kv::KeyedVersion>>(std::vector<kv::KeyedVersion>{{"relayed", relayed}});
  message.last = false;
  message.progress = 9;
  return message;
}

// Connects both peers, and waits until the replicator has chosen its incarnation.
std::string Meet() {
  return StepOf(Step::kLinkUp, 0, "") + StepOf(Step::kLinkUp, 1, "") + AnswerStep(0, AnswerOf(kA, 5)) +
         AnswerStep(1, AnswerOf(kC, 5)) + StepOf(Step::kTime, 0, Bytes({0x88, 0x13}));
}

void AddSyncSeeds(std::vector<Seed>* seeds) {
  seeds->push_back({"sync_codec", "push", Bytes({0}) + Wire(Push(20, {}, 12))});
  seeds->push_back({"sync_codec", "answer", Bytes({1}) + Wire(AnswerOf(kA, 7))});
  const std::string live = Meet() + MessageStep(0, Push(20, {}, 12)) + StepOf(Step::kWrite, 0, FrameOf("k")) +
                           StepOf(Step::kTime, 0, Bytes({0, 2})) + MessageStep(0, Push(30, {{kA, 12}}, 25)) +
                           AnswerStep(0, AnswerOf(kA, 31));
  seeds->push_back({"replicator_sync", "live", live});
  seeds->push_back({"replicator_sync", "map",
                    Meet() + StepOf(Step::kWrite, 0, FrameOf("k")) + MessageStep(0, PushOfAMap())});
  kv::SyncMessage end = Push(60, {{kA, 9}}, 30);
  end.progress = 30;
  kv::SyncAnswer gap = AnswerOf(kC, 50);
  gap.refusal = kv::Refusal::kGap;
  const std::string catch_up = Meet() + MessageStep(1, Chunk()) + StepOf(Step::kInboundDown, 1, "") +
                               MessageStep(2, end) + StepOf(Step::kWrite, 0, FrameOf("other")) +
                               AnswerStep(1, gap) + StepOf(Step::kTime, 0, Bytes({0, 4})) +
                               StepOf(Step::kLinkDown, 1, "");
  seeds->push_back({"replicator_sync", "catch_up", catch_up});
  kv::SyncMessage floor = Push(20, {}, 12);
  floor.to.Raise(kC, 2);
  const kv::Operation record = kv::SessionFloors().NewRecord(kA, {{kC, 2}});
  floor.entries = std::make_shared<std::vector<kv::KeyedVersion>>(
      1, kv::KeyedVersion{record.key, {{12, kA}, record.As<kv::action::Put>()->value, {}, {}}});
  seeds->push_back({"replicator_sync", "floor", Meet() + MessageStep(0, floor)});
}

// Earlier findings.
void AddSyncFindings(std::vector<Seed>* seeds) {
  const auto push = FieldsOf<kv::internal::v1::SyncRequest>(EncodeMessage(Push(20, {}, 12)));
  kv::internal::v1::SyncRequest wire = push;
  wire.mutable_events(0)->clear_request_id();
  seeds->push_back({"sync_codec", "finding_tag_without_id", Bytes({0}) + wire.SerializeAsString()});
  wire = push;
  wire.mutable_events(0)->add_context_origins(wire.origins_size());
  wire.mutable_events(0)->add_context_lags(9);
  *wire.add_origins() = wire.origins(0);
  seeds->push_back({"sync_codec", "finding_origin_twice", Bytes({0}) + wire.SerializeAsString()});

  const Origin last_incarnation{"B", uint64_t{UINT32_MAX} << 32};
  kv::SyncMessage forged = Push(20, {}, 12);
  forged.to.Raise(last_incarnation, 1);
  kv::SyncAnswer fenced = AnswerOf(kA, 31);
  fenced.refusal = kv::Refusal::kFenced;
  fenced.version_vector.Raise(last_incarnation, 1);
  seeds->push_back(
      {"replicator_sync", "finding_last_life", Meet() + MessageStep(0, forged) + AnswerStep(0, fenced)});
  seeds->push_back({"replicator_sync", "finding_name",
                    StepOf(Step::kLinkUp, 0, "") + AnswerStep(0, AnswerOf({"no name", 1}, 5))});
}

// Returns the input of the target `records` for a record and its dictionary.
std::string WithDictionary(const kv::Dictionary& dictionary, const std::string& record) {
  std::string bytes;
  kv::PutString(kv::EncodeDictionary(dictionary), &bytes);
  return bytes + record;
}

// Returns the key and the value of a log segment with two keys.
std::pair<std::string, std::string> Segment(kv::OriginNumber origin, uint64_t counter) {
  kv::DataState state;
  kv::WriteLog log(UINT64_MAX, &state);
  log.Add(origin, counter, "k");
  log.Add(origin, counter - 1, "gone");
  kv::WriteBatch batch;
  log.WriteTo(&batch);
  return {batch.operations()[0].key, *batch.operations()[0].value};
}

void AddRecordSeeds(std::vector<Seed>* seeds) {
  kv::Version version{{12, kA}, Text("v"), kv::CausalContext({{kC, 2}}, 12), {"id-1", 77}};
  kv::State state = kv::ReadState(*SoundStore()).value();
  kv::RecordEncoder encoder(&state.dictionary);
  encoder.ExtendFloor({{kC, 2}});
  const std::string record = encoder.Encode(version, {kv::Arrival::Way::kCatchUp, "C", 1000});
  const auto [segment_key, segment] = Segment(encoder.NumberOf(kA), 12);
  state.version_vector.RaiseAll({{kA, 12}, {kC, 3}});
  state.log_start = {{kC, 2}};
  state.max_write = std::max<uint64_t>(state.max_write, 12);
  seeds->push_back({"records", "version", kv::EncodeVersion(version)});
  seeds->push_back({"records", "version_with_floor", WithDictionary(state.dictionary, record)});
  seeds->push_back({"records", "state", kv::EncodeState(state)});
  seeds->push_back({"records", "dictionary", kv::EncodeDictionary(state.dictionary)});
  const std::string set_key = kv::CollectionIndex::PrefixOf("s", kv::Value::Kind::kSet);
  const std::string set_state = **SoundStore()->Get(kv::Space::kIndex, set_key);
  seeds->push_back({"records", "collection_state", set_state});
  seeds->push_back({"records", "segment_key", segment_key});
  seeds->push_back({"records", "segment", segment});
  seeds->push_back(
      {"records", "floor",
       kv::SessionFloors().NewRecord(kA, {{kA, 5}, {kC, 2}}).As<kv::action::Put>()->value.bytes});
  const auto change = [](int space, absl::string_view key, absl::string_view value) {
    return Bytes({space}) + FrameOf(key) + FrameOf(value);
  };
  seeds->push_back({"stored_state", "changes",
                    change(0, kv::kStateKey, kv::EncodeState(state)) +
                        change(0, kv::kDictionaryKey, kv::EncodeDictionary(state.dictionary)) +
                        change(0, kv::kMembersKey, kv::EncodeMembers({{"c", "C"}})) + change(1, "k", record) +
                        change(2, segment_key, segment) +
                        change(3, Bytes({0, 0, 0, 0, 0, 0, 0, 1}),
                               kv::EncodeRequest({version.request, version.timestamp})) +
                        Bytes({1 + kRemoval}) + FrameOf("gone")});
  seeds->push_back(
      {"stored_state", "index", change(6, set_key, set_state) + change(6, set_key + "entry", "")});
  state.clock_limit = UINT64_MAX - 1000;
  seeds->push_back(
      {"stored_state", "finding_last_counter", change(0, kv::kStateKey, kv::EncodeState(state))});

  // A tombstone at 12 with an empty context. Its tag has no id, a fingerprint, and that the key was present.
  const std::string untagged = Bytes({0x10, 12, 0, 1, 0, 10, 0, 1, 2, 3, 4, 5, 6, 7, 8, 1});
  seeds->push_back({"records", "finding_tag_without_id", WithDictionary({{kA}, {}}, untagged)});
  version.causal_context = kv::CausalContext(std::vector<kv::CausalContext::Entry>{{kC, 2}, {kA, 1}});
  version.timestamp.origin = kC;
  seeds->push_back({"records", "finding_origins_out_of_order", kv::EncodeVersion(version)});
}

void AddRequestSeeds(std::vector<Seed>* seeds) {
  v1::WriteRequest write;
  write.add_operations()->mutable_put()->set_key("k");
  write.mutable_operations(0)->mutable_put()->mutable_value()->set_data("\x01\xff");
  write.add_operations()->mutable_delete_()->set_key("gone");
  write.set_request_id("id-1");
  ToProto(Timestamp{3, kA}, write.mutable_clock());
  seeds->push_back({"requests", "write", Bytes({2}) + write.SerializeAsString()});
  v1::UpdateMapOperation* const map = write.add_operations()->mutable_update_map();
  map->set_key("map");
  (*map->mutable_put())["a"].set_text("1");
  (*map->mutable_increment())["n"] = -3;
  map->add_remove("b");
  v1::UpdateSetOperation* const set = write.add_operations()->mutable_update_set();
  set->set_key("set");
  set->add_add("x");
  write.mutable_operations(0)->mutable_put()->mutable_value()->mutable_set()->add_members("y");
  seeds->push_back({"requests", "maps", Bytes({2}) + write.SerializeAsString()});
  for (const v1::ValueType type : {v1::VALUE_TYPE_LIST, v1::VALUE_TYPE_SORTED_SET, v1::VALUE_TYPE_STREAM}) {
    v1::LoadOperation* const load = write.add_operations()->mutable_load();
    load->set_key(v1::ValueType_Name(type));
    load->mutable_elements()->set_type(type);
    v1::Element* const element = load->mutable_elements()->add_elements();
    element->set_name("1-1");
    element->mutable_value()->set_text("2.5");
  }
  seeds->push_back({"requests", "loads", Bytes({2}) + write.SerializeAsString()});
  v1::GetRequest get;
  get.set_key("b/set");
  get.set_page_token("AwA");
  seeds->push_back({"requests", "get_page", Bytes({4}) + get.SerializeAsString()});
  v1::ScanRequest scan;
  scan.set_start_key("a");
  scan.set_end_key("c");
  scan.set_page_size(2);
  scan.set_page_bytes_max(100);
  scan.set_page_token("YWE=");
  seeds->push_back({"requests", "scan", Bytes({3}) + scan.SerializeAsString()});
  v1::ScanRequest groups;
  groups.set_page_size(1);
  groups.set_delimiters("/");
  seeds->push_back({"requests", "scan_groups", Bytes({3}) + groups.SerializeAsString()});
}

void AddFileSeeds(std::vector<Seed>* seeds) {
  LogWriter writer;
  writer.Append("a record of a log");
  writer.Append("another one");
  seeds->push_back({"log_check", "log", Bytes({0}) + writer.log()});
  // The first of four records crosses a block boundary, and one of its bits is flipped.
  seeds->push_back({"log_check", "described", Bytes({1, 3, 60, 0, 3, 200, 'a', 9, 'b', 20, 'c', 5, 'd'})});
  seeds->push_back({"data_directory", "database",
                    Bytes({0x07}) + FrameOf("MANIFEST-000001\n") + FrameOf(writer.log()) + writer.log()});
}

void AddSnapshotSeeds(std::vector<Seed>* seeds) {
  kv::SampleStore store;
  store.Fill(10, 8);
  seeds->push_back({"snapshot", "file", Bytes({0}) + store.File()});
  seeds->push_back({"snapshot", "frames",
                    Bytes({1, 'H'}) + FrameOf(kv::EncodeSnapshotHeader(store.Header())) + Bytes({'F'}) +
                        FrameOf(std::string(17, '\0'))});
  std::string records = Bytes({1, 'k'});  // A key, followed by its version as a string.
  kv::Dictionary dictionary = store.state()->dictionary;
  const std::string version = kv::RecordEncoder(&dictionary).Encode({{12, kA}, Text("v"), {}, {}}, {});
  records += Bytes({static_cast<int>(version.size())}) + version;
  seeds->push_back(
      {"snapshot", "records",
       Bytes({2, 'B'}) + FrameOf(records) + Bytes({'F'}) + FrameOf(Bytes({1}) + std::string(16, '\0'))});
  seeds->push_back({"snapshot", "altered", Bytes({3, 40, 0, 1, 44, 1, 128})});
}

void AddHttpSeeds(std::vector<Seed>* seeds) {
  const std::string post = "POST /grpc.health.v1.Health/";
  const std::string json = "Check HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n";
  seeds->push_back(
      {"http", "page", "GET / HTTP/1.1\r\nHost: localhost\r\n\r\nGET /healthz HTTP/1.1\r\n\r\n"});
  seeds->push_back({"http", "no_path", "POST ? HTTP/1.1\r\nHost: x\r\n\r\n"});
  seeds->push_back({"http", "json", post + json + "Content-Length: 14\r\n\r\n{\"service\":\"\"}"});
  seeds->push_back(
      {"http", "chunks", post + json + "Transfer-Encoding: chunked\r\n\r\n2;x=y\r\n{}\r\n0\r\nz: 1\r\n\r\n"});
  seeds->push_back({"http", "stream",
                    post +
                        "Watch HTTP/1.1\r\nContent-Type: application/connect+json\r\nConnect-Timeout-Ms: "
                        "9\r\nContent-Length: 7\r\n\r\n" +
                        Bytes({0, 0, 0, 0, 2}) + "{}"});
  const std::string store = "/lamppost.kv.v1.KvService/";
  const auto repeated = [](const std::string& text) { return Bytes({1}) + text + Bytes({1}); };
  seeds->push_back(
      {"http", "call",
       "/lamppost.rpc.v1.FunctionService/Call\n"
       R"({"clock":{"counter":"7"},"requestId":"r","params":{"a":[1.5e3,null,true,"\u00e9"],"b":{}}})"});
  seeds->push_back(
      {"http", "put",
       store + "Put\n"
               R"({"key":"k","value":{"data":"AP8="},"ttl":"1.5s","expiresAt":"2030-01-01T00:00:00Z",)"
               R"("session":{"versionVector":[{"origin":{"nodeId":"A","incarnation":7},"counter":"9"}]}})"});
  seeds->push_back({"http", "error",
                    store + "Get\n"
                            R"({"key":"k"})"});
  seeds->push_back({"http", "watch",
                    "/grpc.health.v1.Health/Watch\n"
                    R"({"service":""})"});
  seeds->push_back({"http", "finding_deep_arrays",
                    store + "Write\n{\"operations\":" + repeated("[") + repeated("]") + "}"});
}

void AddRedisSeeds(std::vector<Seed>* seeds) {
  seeds->push_back({"redis_requests", "arrays",
                    "0*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\na\r\nb\r\n*0\r\n*-1\r\n*1\r\n$4\r\nPING\r\n"});
  seeds->push_back(
      {"redis_requests", "inline", "2PING\r\n\r\n SET \"a\\x00\\n\\\"\" 'b \\'c'\t\"\"\nGET \"a\"b\r\n"});
  seeds->push_back({"redis_requests", "huge_lengths", "6*1048576\r\n$16000000\r\nv"});
  seeds->push_back({"redis_requests", "beyond_limits", "1*4\r\n$3\r\nGET\r\n$200\r\n"});
  seeds->push_back({"redis_requests", "overflow", "4*1\r\n$9223372036854775807\r\n"});
}

void AddHyperLogLogSeeds(std::vector<Seed>* seeds) {
  kv::redis::HyperLogLog numbers;
  for (int i = 0; i < 5000; ++i) {
    if (i == 0 || i == 3 || i == 1600)
      seeds->push_back({"hyperloglog", absl::StrCat("sparse_", i), numbers.Encode()});
    numbers.Add(absl::StrCat(i));
  }
  seeds->push_back({"hyperloglog", "dense", numbers.Encode()});
}

void AddRedisSessionSeeds(std::vector<Seed>* seeds) {
  const auto add = [&](const char* name, const char* bytes) {
    seeds->push_back({"redis_sessions", name, bytes});
  };
  add("split_pipeline",
      "00 SET a 1\nGET a\n*2\r\n$4\r\nIN|1 GET a\nKEYS *\n|0t|0 CR\r\n$1\r|0g|0 \na\r\nPING\nQUIT\nGET a\n");
  add("transactions",
      "20 WATCH a b\nMULTI\nINCR a\n|1 SET a 5\n|1a|0 EXEC\nMULTI\nSELECT 1\nSET a 1\nDBSIZE\nEXEC\nGET a\n"
      "|2 MULTI\nGET\nEXEC\nMULTI\nUNWATCH\nDISCARD\nWAIT 0 0\nWAIT 1 0\nPING\n|2a|2e");
  add("subscriptions",
      "00 CONFIG SET notify-keyspace-events KEA\nSUBSCRIBE __keyevent@0__:set\nPING\n"
      "|1 HELLO 3\nPSUBSCRIBE __key*[^x]?\nSET a 1\nDEL a\n|1a|2 SET b 1 EX 99\n|2t|2g|0x|2a"
      "|1 PUNSUBSCRIBE\nUNSUBSCRIBE x\nRESET\n");
  add("leaving",
      "20 SET a 1\nINCR a\nINCR a\n|1 KEYS *\n|2 WAIT 1 0\n|0t|0g|3 DEL a\n|0t|0x|1x|2x|0s|0g|0t"
      "|0 SET b 1\nDBSIZE\n|0d");
  add("full_buffers",
      "10p|0 SETRANGE a 900 x\nGET a\nGET a\nMGET a a\n|0a|1p|1 GET a\nGET a\nGET a\n|2 COMMAND\n|0r");
  add("large_values", "80p|0 SETRANGE a 999999 x\nGET a\nGET a\nGET a\nDEL a\n|0a|0a|0 PING\n|0r");
  add("full_disk", "00 SET a 1\n|0a|0f|0 INCR a\nGET a\nMULTI\nSELECT 2\nDEL a\nEXEC\nFLUSHALL\n");
  add("users",
      "40 GET a\nAUTH x\nAUTH t\nMULTI\nSET a 1\n|0u0|0 EXEC\n|0u2|1 HELLO 3 AUTH u t SETNAME n\n"
      "CONFIG SET notify-keyspace-events KA\nPSUBSCRIBE *\n|0u1|0 SET a 2\n|0a");
  add("strings",
      "00 SET a 1 NX GET PX 99999\nSET a 2 XX KEEPTTL\nSETEX b 99 v\nSETNX b w\nGETEX a PERSIST\n"
      "GETSET a 7\nINCRBY a 9223372036854775800\nDECRBY a -9223372036854775808\nMSET c 1 d 2\n"
      "MSETNX d 1 e 2\nAPPEND c \"\\xff\"\nSTRLEN c\nGETRANGE c -9 1\nGETDEL c\n");
  add("hyperloglogs",
      "00 PFADD h a b\nPFCOUNT h\nPFMERGE u h x\nMULTI\nPFADD u c\nPFCOUNT h u\nEXEC\n"
      "SETRANGE h 17 x\nPFADD h c\nPFCOUNT h\nPFMERGE u h\n");
  add("keys",
      "00 MSET a 1 b 2\nEXPIRE a 99 NX\nPEXPIREAT b 9223372036854775807 GT\nTTL a\nEXPIRETIME b\n"
      "PERSIST a\nRENAME a c\nRENAMENX b c\nTYPE c\nEXISTS a c\nSCAN 0 MATCH [a-c]* COUNT 1 TYPE string\n"
      "UNLINK b\nFLUSHDB ASYNC\n");
  add("maps",
      "00 HSET h f 1 g v\nHSETNX h f 2\nHINCRBY h f -3\nHMGET h f x\nHGETALL h\nHSCAN h 0 MATCH f*\n"
      "HDEL h f g\n|1 HELLO 3\nSADD s a b\nEXPIRE s 99\nSMISMEMBER s a c\nSMEMBERS s\nSSCAN s 0\n"
      "MULTI\nSREM s a\nRENAME s h\nSCARD h\nHVALS h\nEXEC\n");
  add("lists",
      "00 BLMOVE a b LEFT RIGHT 0\nLRANGE b 0 -1\n|1 RPUSH a x y z\nLINSERT a BEFORE z w\nLSET a -1 v\n|1a"
      "|2 BLPOP c 0\n|2x|1 LPOS a v RANK -1\nLREM a 0 y\nLTRIM a 1 0\nLMPOP 2 a b RIGHT COUNT 9\n");
  add("sorted_sets",
      "00 ZADD z 1 a -inf b 2e3 c\nZINCRBY z 0.1 a\nZRANGE z (1 +inf BYSCORE LIMIT 0 1 WITHSCORES\n"
      "ZUNIONSTORE u 2 z z WEIGHTS 0 2\nZRANK u c\nBZPOPMIN z 0\nZREMRANGEBYLEX u - +\nZSCAN z 0\n");
  add("streams",
      "00 XREAD BLOCK 0 STREAMS s $\n|1 XADD s 1-1 f v\nXADD s MAXLEN ~ 1 * f w\n|1a|1 XRANGE s - + COUNT 1\n"
      "XDEL s 1-1\nXTRIM s MINID 9\nXINFO STREAM s\n");
  add("connection",
      "00 CLIENT SETNAME n\nCLIENT SETINFO lib-ver 1\nCLIENT LIST\nINFO all\nCONFIG GET *a*\n"
      "COMMAND INFO get x\nROLE\nTIME\nECHO e\n|1 GET / HTTP/1.1\r\n|2 SET a 1\n*x\r\n");
}

}  // namespace

std::vector<Seed> NodeSeeds() {
  std::vector<Seed> seeds;
  AddSyncSeeds(&seeds);
  AddSyncFindings(&seeds);
  AddRecordSeeds(&seeds);
  AddRequestSeeds(&seeds);
  AddFileSeeds(&seeds);
  AddSnapshotSeeds(&seeds);
  AddHttpSeeds(&seeds);
  AddRedisSeeds(&seeds);
  AddHyperLogLogSeeds(&seeds);
  AddRedisSessionSeeds(&seeds);
  return seeds;
}

}  // namespace lamppost::fuzz
