// A store with damaged or foreign records. A replicator must return a Status or continue to work, but never
// end the process.
//
// An input is a list of changes to a small intact store: a byte for the space and whether the key is removed,
// the key, and the value unless the key is removed.
#include <memory>
#include <string>
#include <utility>

#include "services/kv/server/calls/kv_service.h"
#include "services/storage/storage.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/replicator_driver.h"
#include "tests/fuzz/stored_changes.h"

namespace lamppost::fuzz {
namespace {

constexpr int kDamagesMax = 64;

void DamageState(Input* input, kv::MemoryStorage* storage) {
  for (int i = 0; i < kDamagesMax && !input->empty(); ++i) {
    const uint8_t byte = input->Byte();
    const kv::Space space = kSpaces[byte % kSpaceCount];
    std::string key(input->Frame());
    kv::WriteBatch batch;
    if (byte >= kRemoval) {
      batch.Remove(space, std::move(key));
    } else {
      batch.Put(space, std::move(key), std::string(input->Frame()));
    }
    // Fails if it adds a key that exists, or removes one that does not, in a space with IsPutOnce.
    storage->Commit(batch, kv::Durability::kSync).IgnoreError();
  }
}

// Makes the replicator use its store: it starts, overwrites existing keys, sends a catch-up to an empty peer,
// and receives a write from a peer.
void Work(ReplicatorDriver* driver) {
  driver->Group([](kv::RawNode* node) { node->exchange()->LinkUp(0); });
  kv::SyncAnswer answer;
  answer.clock = {1, {"A", uint64_t{1} << 32}};
  answer.cluster = "c";
  answer.boot_id = 1;
  answer.sequence = 1;
  driver->Group([&](kv::RawNode* node) { node->exchange()->ReceiveAnswer(0, answer); });
  driver->Advance(5000);  // The replicator chooses its incarnation, with or without the other peer.
  driver->Group([](kv::RawNode* node) {
    node->Propose(
        {{1,
          {{"k", kv::action::Put{{kv::Value::Kind::kText, "new"}}}, {"other", kv::action::Delete()}},
          "id"}});
    const kv::MapChange change{kv::Value::Kind::kSet, {{"x"}, {"z", kv::Value()}}};
    node->Propose({{2, {{"s", kv::action::ChangeFields{change}}}, ""}});
  });
  for (int i = 0; i < 4; ++i) driver->Advance(300);
  if (driver->replicator() == nullptr) return;
  kv::SyncMessage message;
  message.clock = {driver->counter(), {"A", uint64_t{1} << 32}};
  message.cluster = "c";
  message.boot_id = 1;
  message.receiver_incarnation = driver->replicator()->state().incarnation;
  message.to = {{message.clock.origin, message.clock.counter}};
  message.entries = std::make_shared<std::vector<kv::KeyedVersion>>(
      std::vector<kv::KeyedVersion>{{"k", {message.clock, std::nullopt, {}, {}}}});
  driver->Group([&](kv::RawNode* node) { node->Receive(1, message); });
}

void Read(const kv::Store& store) {
  kv::v1::ScanRequest request;
  kv::v1::ScanResponse response;
  const kv::PublishedVersionVectors version_vector;
  kv::ReadSession session(&version_vector);
  const absl::Status status = kv::ScanPage({store.Snapshot(), UnixMs()}, request, &session, &response);
  FUZZ_CHECK(status.ok() || status.code() == absl::StatusCode::kDataLoss,
             "damaged data is not reported as DATA_LOSS");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(stored_state) {
  using namespace lamppost;
  fuzz::Input input(fuzz::BytesOf(data, size));
  std::unique_ptr<kv::MemoryStorage> storage = fuzz::SoundStore();
  fuzz::DamageState(&input, storage.get());
  fuzz::ReplicatorDriver driver(fuzz::ReplicatorDriver::WithPeers(), std::move(storage));
  if (driver.replicator() != nullptr) {
    fuzz::Work(&driver);
  } else {
    const absl::StatusCode code = driver.status().code();
    FUZZ_CHECK(code == absl::StatusCode::kDataLoss || code == absl::StatusCode::kFailedPrecondition ||
                   code == absl::StatusCode::kInternal,
               "a damaged store was rejected with an unexpected status code");
  }
  fuzz::Read(*driver.store());
}
