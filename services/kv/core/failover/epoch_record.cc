#include "services/kv/core/failover/epoch_record.h"

#include "services/kv/core/store/record.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

std::string EncodeEpochRecord(const EpochRecord& record) {
  std::string out;
  PutVarint(record.fence, &out);
  PutVarint(record.epoch.number, &out);
  PutVarint(record.epoch.in_sync.size(), &out);
  for (const Origin& member : record.epoch.in_sync) PutOrigin(member, &out);
  if (!record.epoch.in_sync.empty()) PutOrigin(record.epoch.primary, &out);
  if (record.claims > 0 || record.witness) PutVarint(record.claims, &out);
  if (!record.witness) return out;
  PutString(record.witness->url, &out);
  PutVarint(record.witness->store, &out);
  PutVarint(record.witness->durability == Durability::kSync, &out);
  PutVarint(record.witness->is_forced, &out);
  PutVarint(record.witness->primary_timeout_ms, &out);
  if (!record.witness->writer.node_id.empty()) PutOrigin(record.witness->writer, &out);
  return out;
}

absl::StatusOr<EpochRecord> ReadEpochRecord(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kEpochKey);
  if (!bytes.ok()) return bytes.status();
  EpochRecord record;
  if (!*bytes) return record;
  Decoder decoder(**bytes);
  record.fence = decoder.Varint();
  record.epoch.number = decoder.Varint();
  for (uint64_t i = decoder.Count(); i > 0; --i) record.epoch.in_sync.push_back(decoder.GetOrigin());
  if (!record.epoch.in_sync.empty()) record.epoch.primary = decoder.GetOrigin();
  if (!decoder.Done()) record.claims = decoder.Varint();
  if (!decoder.Done()) {
    EpochRecord::WithWitness& witness = record.witness.emplace(EpochRecord::WithWitness{});
    witness.url = std::string(decoder.StringView());
    witness.store = decoder.Varint();
    witness.durability = decoder.Varint() != 0 ? Durability::kSync : Durability::kInterval;
    witness.is_forced = decoder.Varint() != 0;
    witness.primary_timeout_ms = decoder.Varint();
    if (!decoder.Done()) witness.writer = decoder.GetOrigin();
  }
  if (!decoder.Done() || record.fence == 0) return DamagedRecord("epoch");
  return record;
}

}  // namespace lamppost::kv
