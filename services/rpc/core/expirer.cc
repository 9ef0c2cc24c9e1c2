#include "services/rpc/core/expirer.h"

#include <optional>
#include <utility>

#include "absl/status/statusor.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/timers.h"

namespace lamppost::rpc {

uint64_t Expirer::NextTickMs() const {
  return store_->fails() || store_->is_closing() ? kNeverMs : sweeper_.NextPageMs();
}

void Expirer::Tick(const Times& now) {
  if (now.steady_ms < NextTickMs()) return;
  const std::optional<ScanRecords> scan = sweeper_.NextPage(now.steady_ms);
  if (!scan) return;
  store_->Submit(*scan, [this](const StoreAnswer& answer, const Times& then) { PageAnswered(answer, then); });
}

void Expirer::PageAnswered(const StoreAnswer& answer, const Times& now) {
  if (!answer.status.ok()) return sweeper_.PageFailed(now.steady_ms);
  Sweeper::Page page = sweeper_.TakePage(answer.records, now.steady_ms, now.wall_ms);
  for (StoreOperation& operation : page.operations) store_->Submit(std::move(operation), nullptr);
  for (const StoredRecord& stored : page.running) EndIfStray(stored, now);
  for (const StoredRecord& stored : page.unfinished) ExpireIfOwnerIsDead(stored);
}

// Gives a stray record the outcome "unknown". A record becomes stray if this server's CreateRecord or
// takeover times out, but takes effect later, after the engine has dropped the request. The record then names
// a live owner that runs nothing, so other servers would wait for it forever. If the sweeper has merely read
// an outdated version of the record, the compare-and-swap fails.
void Expirer::EndIfStray(const StoredRecord& stored, const Times& now) {
  if (store_->is_closing() || requests_.Find(stored.id) != nullptr) return;
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok() || record->owner != owner_) return;
  SetOutcome(StrayRecordOutcome(), store_->NextTimestamp(), now.wall_ms, &*record);
  store_->Submit(ReplaceRecord{stored.id, stored.revision, Encode(*record)}, nullptr);
}

void Expirer::ExpireIfOwnerIsDead(const StoredRecord& stored) {
  const absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok() || requests_.Find(stored.id) != nullptr) return;
  store_->Submit(FindOwner{record->owner}, [this, expiration = Sweeper::MakeExpiration(stored, *record)](
                                               const StoreAnswer& answer, const Times&) {
    if (answer.status.ok() && !answer.owner_is_alive) store_->Submit(expiration, nullptr);
  });
}

}  // namespace lamppost::rpc
