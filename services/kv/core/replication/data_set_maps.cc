// The part of DataSet that translates between collections and the whole maps and sets of gRPC clients.

#include <algorithm>
#include <iterator>
#include <utility>

#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/store/transaction.h"

namespace lamppost::kv {

// Appends the operations on the header and the elements. Deletions of absent fields only change the expiry.
absl::StatusOr<MapEffect> DataSet::ExpandMap(Operation operation, std::vector<Operation>* expanded) {
  if (operation.ReadsKey()) {
    const absl::StatusOr<const Version*> visible = FindVisible(operation.key);
    if (!visible.ok()) return visible.status();
    if (absl::Status status = CheckCondition(operation, *visible); !status.ok()) return status;
  }
  Transaction transaction(store_, &table_, group_->unix_ms);
  absl::StatusOr<MapEffect> effect = MapEffect();
  const auto* change = operation.As<action::ChangeFields>();
  if (auto* put = std::get_if<action::Put>(&operation.action)) {
    transaction.Put(operation.key, {std::move(put->value), put->expiry.UnixMs(group_->unix_ms)});
  } else if (effect = transaction.ChangeFields(operation.key, change->map); !effect.ok()) {
    return transaction.status().ok() ? effect : transaction.status();
  }
  absl::StatusOr<std::vector<Operation>> operations = transaction.TakeOperations(SIZE_MAX);
  if (!operations.ok()) return operations.status();
  if (change != nullptr && change->expiry) {
    if (operations->empty()) {
      operations->emplace_back(operation.key, action::Expire{*change->expiry});
    } else {
      std::get<action::ChangeCollection>(operations->front().action).expiry = change->expiry;
    }
  }
  std::move(operations->begin(), operations->end(), std::back_inserter(*expanded));
  return effect;
}

absl::Status DataSet::ReadForResult(const Operation& operation, WriteResult* result) {
  const auto* expire = operation.As<action::Expire>();
  if (expire == nullptr) return absl::OkStatus();
  const absl::StatusOr<const Version*> current = FindVisible(operation.key);
  if (!current.ok() || *current == nullptr) return current.status();
  result->expires_unix_ms = (*current)->expires_unix_ms;
  if (!expire->returns_value) return absl::OkStatus();
  result->value = (*current)->value;
  if (!(*current)->IsHeader()) return absl::OkStatus();
  Transaction transaction(store_, &table_, group_->unix_ms);
  const Collection* const collection = transaction.Open(operation.key, result->value->kind);
  result->size = collection->size();
  if (HasFields(collection->kind())) {
    Collection::Page page = collection->ReadPage();
    result->value = std::move(page.value);
    result->next_position = page.next_position;
  }
  return transaction.status();
}

}  // namespace lamppost::kv
