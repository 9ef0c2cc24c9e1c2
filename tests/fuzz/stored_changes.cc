#include "tests/fuzz/stored_changes.h"

#include <optional>
#include <string>

#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/store/record.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/replicator_driver.h"

namespace lamppost::fuzz {
namespace {

kv::WriteBatch Everything(const kv::StoreReader& store) {
  kv::WriteBatch batch;
  for (const kv::Space space : kSpaces) {
    const auto cursor = store.Scan(space, "", "");
    for (; cursor->Valid(); cursor->Next()) {
      batch.Put(space, std::string(cursor->key()), std::string(cursor->value()));
    }
  }
  return batch;
}

kv::WriteBatch MakeSound() {
  ReplicatorDriver driver(ReplicatorDriver::WithPeers());
  driver.Group([](kv::RawNode* node) { node->exchange()->LinkUp(0); });
  kv::SyncAnswer answer;
  answer.clock = {1, {"A", uint64_t{1} << 32}};
  answer.cluster = "c";
  driver.Group([&](kv::RawNode* node) { node->exchange()->ReceiveAnswer(0, answer); });
  driver.Advance(5000);
  driver.Group([](kv::RawNode* node) {
    node->Propose({{1, {{"k", kv::action::Put{{kv::Value::Kind::kText, "v"}}}}, "first"}});
    node->Propose({{2, {{"gone", kv::action::Delete()}}, ""}});
    node->Propose({{3, {{"s", kv::action::Put{kv::MapOf(kv::Value::Kind::kSet, {{"x"}, {"y"}})}}}, ""}});
  });
  return Everything(*driver.store());
}

}  // namespace

std::unique_ptr<kv::MemoryStorage> SoundStore() {
  static const kv::WriteBatch* const sound = new kv::WriteBatch(MakeSound());
  auto storage = std::make_unique<kv::MemoryStorage>();
  FUZZ_CHECK(storage->Commit(*sound, kv::Durability::kSync).ok(), "cannot create the intact store");
  return storage;
}

}  // namespace lamppost::fuzz
