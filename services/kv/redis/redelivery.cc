#include "services/kv/redis/redelivery.h"

#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/strip.h"
#include "services/common/log.h"
#include "services/kv/core/store/collection.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/hub.h"
#include "services/storage/coding.h"

namespace lamppost::kv::redis {
namespace {

struct Receipt {
  uint64_t unix_ms = 0;
  uint64_t run_id = 0;  // Of the hub.
  uint64_t client = 0;
  std::string key;
  std::string task;

  std::string Encode() const {
    std::string out;
    for (const uint64_t number : {unix_ms, run_id, client}) PutVarint(number, &out);
    PutString(key, &out);
    return out + task;
  }

  static Receipt Decode(absl::string_view bytes) {
    Decoder decoder(bytes);
    return {decoder.Varint(), decoder.Varint(), decoder.Varint(), decoder.String(),
            std::string(decoder.rest())};
  }

  bool IsDue(const Transaction& transaction) const {
    return transaction.now_unix_ms() >= unix_ms + Redelivery::kGraceMs;
  }
};

// Returns an empty view unless the element is a JSON message of Celery with the header "task".
absl::string_view DeliveryTagOf(absl::string_view element) {
  constexpr absl::string_view kName = "\"delivery_tag\":";
  constexpr size_t kTagBytesMax = 64;
  const size_t at = absl::StartsWith(element, "{\"body\":") ? element.rfind(kName) : absl::string_view::npos;
  if (at == absl::string_view::npos || !absl::StrContains(element, "\"task\":")) return {};
  absl::string_view rest = absl::StripLeadingAsciiWhitespace(element.substr(at + kName.size()));
  if (!absl::ConsumePrefix(&rest, "\"") || rest.find('"') > kTagBytesMax) return {};
  return rest.substr(0, rest.find('"'));
}

// The arguments are tags. A worker may have confirmed or taken a task since Poll has read its receipt.
void Redeliver(const Call& call) {
  constexpr size_t kBytesMax = size_t{4} << 20;
  Transaction& transaction = call.transaction;
  Collection* const receipts = OpenOwnMap(call, kReceiptsKey);
  size_t bytes = 0;
  int64_t count = 0;
  for (size_t i = 1; receipts != nullptr && i < call.request.size() && bytes < kBytesMax; ++i) {
    const std::optional<Value> value = receipts->Find(call.request[i]);
    Receipt receipt = Receipt::Decode(value ? value->bytes : "");
    if (!value || !receipt.IsDue(transaction)) continue;
    receipts->Remove(call.request[i]);
    bytes += value->bytes.size();
    if (!CheckKey(receipt.key).ok() || receipt.key == kReceiptsKey ||
        transaction.KindOf(receipt.key).value_or(Value::Kind::kList) != Value::Kind::kList)
      continue;
    transaction.Open(receipt.key, Value::Kind::kList)
        ->Put(transaction.list_names()->Last(), ValueOf(std::move(receipt.task)));
    ++count;
  }
  call.reply.Integer(count);
}

}  // namespace

void KeepReceipt(const Call& call, const std::string& key, absl::string_view element) {
  const absl::string_view tag = DeliveryTagOf(element);
  Collection* const receipts = tag.empty() ? nullptr : OpenOwnMap(call, kReceiptsKey);
  if (receipts == nullptr) return;
  const Receipt receipt = {call.transaction.now_unix_ms(), call.turn.hub->run_id(), call.context.client, key,
                           std::string(element)};
  Value value = {Value::Kind::kData, receipt.Encode()};
  if (value.bytes.size() > call.turn.value_bytes_max) return;
  call.context.receipt = StoredField(tag);
  receipts->Put(call.context.receipt, std::move(value));
}

void DropReceipt(const Call& call, const std::string& tag) {
  if (Collection* const receipts = OpenOwnMap(call, kReceiptsKey)) receipts->Remove(tag);
}

bool NotesTask(absl::string_view value) {
  return absl::StartsWith(value, "[{\"body\":");
}

void DropReceiptsOfDatabase(const Call& call) {
  Collection* const receipts = OpenOwnMap(call, kReceiptsKey);
  if (receipts == nullptr) return;
  std::vector<std::string> tags;
  receipts->Walk([&](const Collection::Element& element) {
    if (DatabaseOf(Receipt::Decode(element.value().bytes).key) == call.database)
      tags.emplace_back(element.name());
    return true;
  });
  for (const std::string& tag : tags) receipts->Remove(tag);
}

void Redelivery::Poll(uint64_t generation) {
  constexpr size_t kTasksMax = 1000;
  const Options& options = hub_->options();
  if ((batch_ && batch_->IsRunning()) || options.driver->state() != NodeState::kServing) return;
  const TimedSnapshot snapshot = options.driver->read_clock().Snapshot(*options.store);
  Transaction transaction(snapshot.store.get(), /*table=*/nullptr, snapshot.unix_ms);
  if (transaction.KindOf(kReceiptsKey) != Value::Kind::kMap) return;
  Request request = {"redeliver"};
  transaction.Open(kReceiptsKey, Value::Kind::kMap)->Walk([&](const Collection::Element& element) {
    const Receipt receipt = Receipt::Decode(element.value().bytes);
    const bool is_connected = receipt.run_id == hub_->run_id() && hub_->sessions().contains(receipt.client);
    if (receipt.IsDue(transaction) && !is_connected) request.emplace_back(element.name());
    return request.size() <= kTasksMax;
  });
  if (request.size() == 1) return;
  Log(LogLevel::kInfo, "returning Celery tasks to their queues, because no worker has confirmed them",
      {{"tasks", request.size() - 1}});
  static constexpr Command kRedeliver = {"redeliver", -2, Command::kWrites, {}, Redeliver};
  Job job;
  job.Add(&kRedeliver, std::move(request));
  batch_.emplace(hub_, generation).Add(std::move(job), Resp::k2);
  batch_->Start([] {});
}

}  // namespace lamppost::kv::redis
