// Requests of clients, from their bytes on the wire to the store. An accepted write must be stored exactly,
// and a scan must return the requested keys.
#include <algorithm>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "grpcpp/grpcpp.h"
#include "grpcpp/impl/codegen/proto_utils.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/server/calls/kv_service.h"
#include "services/kv/server/codec/codec.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/replicator_driver.h"

namespace lamppost::fuzz {
namespace {

using kv::testing::Dump;
using kv::testing::Tombstones;

// Parses a request as RawCall does (services/server/grpc/call_context.h).
template <typename Request>
bool Parse(absl::string_view bytes, Request* request) {
  grpc::Slice slice(bytes.data(), bytes.size());
  grpc::ByteBuffer buffer(&slice, 1);
  return grpc::SerializationTraits<Request>::Deserialize(&buffer, request).ok();
}

// Returns the value that the operation gives an absent key.
std::optional<kv::Value> ValueAfter(const kv::Operation& operation) {
  if (const auto* increment = operation.As<kv::action::Increment>())
    return kv::Value{kv::Value::Kind::kText, std::to_string(increment->delta)};
  const auto* change = operation.As<kv::action::ChangeFields>();
  if (change == nullptr) return kv::testing::ValuePutBy(operation);
  kv::Value map{change->map.kind, ""};
  for (const kv::FieldChange& field : change->map.fields) {
    if (field.value) kv::AppendField({field.name, field.value->bytes, field.value->kind}, &map.bytes);
    if (field.delta) kv::AppendField({field.name, std::to_string(*field.delta)}, &map.bytes);
  }
  return map.bytes.empty() ? std::nullopt : std::make_optional(map);
}

// Returns a map or set with its fields, and also a value that has expired.
std::optional<kv::Value> StoredValue(const kv::StoreReader& store, const std::string& key) {
  kv::Transaction reader(&store, /*table=*/nullptr, /*now_unix_ms=*/0);
  const kv::Transaction::Item* const item = reader.Find(key);
  if (item == nullptr) return std::nullopt;
  return HasFields(item->value.kind) ? reader.Open(key, item->value.kind)->ReadPage(0, SIZE_MAX).value
                                     : item->value;
}

void CheckWritten(ReplicatorDriver* driver, const kv::Proposal& proposal) {
  const kv::Output output = driver->Group([&](kv::RawNode* node) { node->Propose({proposal}); });
  FUZZ_CHECK(output.replies.size() == 1 && output.replies[0].result.ok(), "rejected a valid write");
  std::map<std::string, kv::Version> dump = Dump(*driver->store(), Tombstones::kIncluded);
  std::erase_if(dump, [](const auto& entry) { return !kv::IsClientKey(entry.first); });
  size_t written = 0;
  for (const kv::Operation& operation : proposal.operations) {
    const std::optional<kv::Value> value = ValueAfter(operation);
    if (!value && !operation.Is<kv::action::Delete>()) continue;  // It has no effect on an absent key.
    ++written;
    FUZZ_CHECK(dump.contains(operation.key), "a requested key was not written");
    // A collection whose expiry has passed is deleted. The Put of a load has only a digest.
    const std::optional<kv::Value> stored = StoredValue(*driver->store(), operation.key);
    const bool may_have_expired = !operation.RequestedExpiry().value_or(kv::ExpiryChange()).to.IsNever();
    const bool is_load = proposal.transact && stored && IsCollection(stored->kind);
    FUZZ_CHECK(stored == value || is_load || (!stored && may_have_expired),
               "a stored value differs from the request");
  }
  FUZZ_CHECK(dump.size() == written, "more keys were written than requested");
  FUZZ_CHECK(kv::testing::Audit(*driver->store()).empty(), "the records in the store are inconsistent");
  const kv::Output again = driver->Group([&](kv::RawNode* node) { node->Propose({proposal}); });
  const bool replayed = again.replies.at(0).result.ok() && again.replies[0].result->replayed;
  FUZZ_CHECK(replayed == (written > 0 && !proposal.request_id.empty()),
             "a retry was not replayed, or a write without a request id was");
}

template <typename Request>
void CheckWrite(absl::string_view bytes) {
  // Small, so that inputs reach the limits.
  const kv::Limits limits{64, 256};
  Request request;
  if (!Parse(bytes, &request)) return;
  absl::StatusOr<kv::Proposal> proposal = kv::ToProposal(request);
  if (!proposal.ok()) return;
  if (!kv::CheckProposal(*proposal, limits).ok()) return;
  if (proposal->replicas > 1) return;  // Rejected by a node without peers.
  ReplicatorDriver driver(ReplicatorDriver::Alone());
  CheckWritten(&driver, *proposal);
}

// A store with some keys. All scans share it and only read it.
std::unique_ptr<ReplicatorDriver> MakeScanned() {
  auto driver = std::make_unique<ReplicatorDriver>(ReplicatorDriver::Alone());
  driver->Group([](kv::RawNode* node) {
    for (const char* key : {"a", "aa", "ab", "b", "b/1", "b/2", "c", "\xC3\xA9", "\xF0\x9F\x98\x80"}) {
      kv::Proposal proposal;
      proposal.operations.push_back({key, kv::action::Put{{kv::Value::Kind::kText, std::string(40, 'v')}}});
      node->Propose({proposal});
    }
    node->Propose({{0, {{"b/set", kv::action::Put{kv::MapOf(kv::Value::Kind::kSet, {{"x"}, {"y"}})}}}, ""}});
    node->Propose({{0, {{"gone", kv::action::Delete()}}, ""}});
  });
  return driver;
}

bool IsInScanRange(const kv::v1::ScanRequest& request, const std::string& key) {
  if (key.compare(0, request.prefix().size(), request.prefix()) != 0) return false;
  return key >= request.start_key() && (request.end_key().empty() || key < request.end_key());
}

// Returns the prefix of the group that counts the key; empty if the scan returns the key itself.
std::string ScanGroupOf(const kv::v1::ScanRequest& request, const std::string& key) {
  for (size_t i = request.prefix().size(); i < key.size(); ++i) {
    if (request.delimiters().find(key[i]) != std::string::npos) return key.substr(0, i + 1);
  }
  return "";
}

// Checks that the pages of a scan contain each requested key once and in order, or count it in its group.
void CheckScan(absl::string_view bytes) {
  static const ReplicatorDriver* const scanned = MakeScanned().release();
  kv::v1::ScanRequest request;
  if (!Parse(bytes, &request)) return;
  const bool from_start = request.page_token().empty();
  std::map<std::string, kv::Version> expected = Dump(*scanned->store(), Tombstones::kLeftOut);
  std::erase_if(expected, [](const auto& entry) { return !kv::IsClientKey(entry.first); });
  std::string last;
  uint64_t count = 0;
  std::map<std::string, uint64_t> grouped_keys;  // By the group's prefix.
  const kv::PublishedVersionVectors version_vector;
  for (int page = 0;; ++page) {
    FUZZ_CHECK(page <= 20, "a scan does not end");
    kv::v1::ScanResponse response;
    kv::ReadSession session(&version_vector);
    if (!kv::ScanPage({scanned->store()->Snapshot(), UnixMs()}, request, &session, &response).ok()) {
      FUZZ_CHECK(page == 0, "rejected a page token that the scan has returned");
      return;
    }
    for (const kv::v1::KeyValue& entry : response.entries()) {
      const bool in_order = last.empty() || (request.reverse() ? entry.key() < last : entry.key() > last);
      FUZZ_CHECK(in_order, "a scan returned keys out of order");
      FUZZ_CHECK(IsInScanRange(request, entry.key()), "a scan returned a key outside of its range");
      FUZZ_CHECK(ScanGroupOf(request, entry.key()).empty(), "a scan returned a key of a group");
      FUZZ_CHECK(expected.erase(entry.key()) == 1,
                 "a scan returned a key twice, or one that is not in the store");
      FUZZ_CHECK(entry.has_value() != request.keys_only(),
                 "a scan returned values despite keys_only, or omitted them");
      last = entry.key();
    }
    for (const kv::v1::KeyGroup& group : response.groups()) grouped_keys[group.prefix()] += group.keys();
    count += response.count();
    if (response.next_page_token().empty()) break;
    request.set_page_token(response.next_page_token());
  }
  if (request.count_only()) {
    const uint64_t requested = std::count_if(expected.begin(), expected.end(), [&](const auto& entry) {
      return IsInScanRange(request, entry.first);
    });
    FUZZ_CHECK(from_start ? count == requested : count <= requested, "a scan returned a wrong count");
    return;
  }
  for (const auto& [key, version] : expected) {
    if (!IsInScanRange(request, key)) continue;
    uint64_t& keys = grouped_keys[ScanGroupOf(request, key)];
    FUZZ_CHECK(keys > 0 || !from_start, "a scan omitted a key");
    if (keys > 0) --keys;
  }
  for (const auto& [prefix, keys] : grouped_keys) FUZZ_CHECK(keys == 0, "a group counts too many keys");
}

void CheckGet(absl::string_view bytes) {
  kv::v1::GetRequest request;
  if (!Parse(bytes, &request) || !kv::CheckPublicKey(request.key()).ok()) return;
  FUZZ_CHECK(!request.key().empty() && !kv::IsKeyTooLong(request.key()),
             "accepted a key that is empty or too long");
  FUZZ_CHECK(request.key().find('\0') == std::string::npos, "accepted a key with a NUL");
  static const ReplicatorDriver* const read = MakeScanned().release();
  const kv::PublishedVersionVectors version_vector;
  kv::ReadSession session(&version_vector);
  kv::v1::GetResponse response;
  const absl::Status status = kv::ReadKey(*read->store(), kv::ReadClock(), request, &session, &response);
  FUZZ_CHECK(status.ok() || absl::IsInvalidArgument(status) || absl::IsFailedPrecondition(status),
             "a Get of intact data failed with an unexpected status code");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(requests) {
  using namespace lamppost;
  fuzz::Input input(fuzz::BytesOf(data, size));
  switch (input.Byte() % 6) {
    case 0:
      fuzz::CheckWrite<kv::v1::PutRequest>(input.rest());
      break;
    case 1:
      fuzz::CheckWrite<kv::v1::DeleteRequest>(input.rest());
      break;
    case 2:
      fuzz::CheckWrite<kv::v1::WriteRequest>(input.rest());
      break;
    case 3:
      fuzz::CheckScan(input.rest());
      break;
    case 5:
      fuzz::CheckWrite<kv::v1::IncrementRequest>(input.rest());
      break;
    default:
      fuzz::CheckGet(input.rest());
  }
}
