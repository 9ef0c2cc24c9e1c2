#include "tests/sim/transactions.h"

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

using Kind = kv::Value::Kind;

void IncrementElement(const std::string& name, int64_t delta, kv::Collection* collection,
                      kv::Transaction* transaction) {
  if (collection->kind() != Kind::kSortedSet)
    return transaction->Fail(collection->IncrementInteger(name, delta).status());
  const auto score = static_cast<int64_t>(kv::ScoreOf(collection->Find(name).value_or(kv::Value()).bytes));
  collection->Increment(name, {0, static_cast<double>(delta)}, absl::StrCat(score + delta));
}

// Deletes last, because a collection that is empty in between loses its expiry.
void ChangeFieldsInSteps(const std::string& key, const kv::MapChange& change, kv::Transaction* transaction) {
  const Kind kind = transaction->KindOf(key).value_or(change.kind);
  if (kind != change.kind) return transaction->Fail(kv::WrongType(key, kind, kv::NameOf(change.kind)));
  kv::Collection* const collection = transaction->Open(key, kind);
  for (const kv::FieldChange& field : change.fields) {
    if (field.value) collection->Put(field.name, *field.value);
    if (field.value && kind == Kind::kStream && !kv::IsGroupElement(kind, field.name))
      collection->SetStream({kv::StreamIdOf(field.name)});
    if (!field.delta) continue;
    IncrementElement(field.name, 1, collection, transaction);
    IncrementElement(field.name, *field.delta - 1, collection, transaction);
  }
  for (const kv::FieldChange& field : change.fields) {
    if (field.IsDeletion()) collection->Remove(field.name);
  }
}

// First stages a write, which the deletion must discard.
void DeleteInSteps(const std::string& key, Kind kind_if_absent, kv::Transaction* transaction) {
  const Kind kind = transaction->KindOf(key).value_or(kind_if_absent);
  if (kv::IsCollection(kind)) {
    transaction->Open(key, kind)->Put("is never visible", {});
  } else {
    transaction->Put(key, {{Kind::kText, "never visible"}});
  }
  transaction->Delete(key);
}

// A collection of another kind is emptied instead of deleted.
void PutInSteps(const std::string& key, const kv::Value& value, kv::Transaction* transaction) {
  const model::Reading before = ReadWhole(key, transaction);
  const Kind kind = before.value.value_or(value).kind;
  if (kv::IsCollection(kind) && kind != Kind::kStream && kind != value.kind) {
    for (const kv::Field& field : kv::FieldsOf(before.value->bytes))
      transaction->Open(key, kind)->Remove(std::string(field.name));
  } else {
    DeleteInSteps(key, value.kind, transaction);
  }
  if (!kv::IsCollection(value.kind)) return transaction->Put(key, {value});
  ChangeFieldsInSteps(key, model::FieldChangesOf({model::Verb::kPut, value}), transaction);
}

void RunInSteps(const kv::Operation& operation, kv::Transaction* transaction) {
  if (const auto* put = operation.As<kv::action::Put>()) {
    PutInSteps(operation.key, put->value, transaction);
  } else if (const auto* change = operation.As<kv::action::ChangeFields>()) {
    ChangeFieldsInSteps(operation.key, change->map, transaction);
  } else if (const auto* increment = operation.As<kv::action::Increment>()) {
    transaction->Fail(transaction->Increment(operation.key, 1).status());
    transaction->Fail(transaction->Increment(operation.key, increment->delta - 1).status());
  } else if (operation.Is<kv::action::Delete>()) {
    DeleteInSteps(operation.key, Kind::kMap, transaction);
  }
  if (const uint64_t ttl_ms = kv::testing::ExpiryAskedBy(operation).ttl_ms(); ttl_ms != 0)
    transaction->SetExpiry(operation.key, transaction->now_unix_ms() + ttl_ms);
}

// Whether steps of a transaction can have exactly the effect of the operation.
bool HasSteps(const kv::Operation& operation) {
  const auto [expiry, if_no_expiry, is_renewal] = operation.RequestedExpiry().value_or(kv::ExpiryChange());
  if (operation.condition.kind != kv::WriteCondition::Kind::kNone || if_no_expiry) return false;
  if (expiry.ttl_ms() == 0) return expiry.IsNever() && !operation.Is<kv::action::Expire>();
  // A transaction sets no expiry on a map that it empties.
  const auto* change = operation.As<kv::action::ChangeFields>();
  return change == nullptr || !absl::c_all_of(change->map.fields, std::mem_fn(&kv::FieldChange::IsDeletion));
}

// One element for each letter. Nodes that add to a stream at about the same time choose the same ids.
kv::MapChange AdditionsOf(const ClientOperation& planned, const std::string& key,
                          kv::Transaction* transaction) {
  kv::MapChange change{planned.kind, {}};
  absl::uint128 id = absl::MakeUint128(transaction->now_unix_ms() / 64, 0);
  if (transaction->KindOf(key) == Kind::kStream)
    id = std::max(id, transaction->Open(key, Kind::kStream)->stream().last_id);
  for (const char letter : planned.fields) {
    kv::FieldChange& field = change.fields.emplace_back(kv::FieldChange{{letter}, kv::Value()});
    if (planned.kind != Kind::kSet) field.value->bytes = absl::StrCat(planned.at_ms);
    if (planned.kind == Kind::kStream) field.name = kv::StreamEntryName(++id);
    if (planned.kind != Kind::kList) continue;
    kv::ListNames* const names = transaction->list_names();
    field.name = planned.at_ms % 4 == 0 ? names->First() : names->Last();
    if (planned.at_ms % 8 == 1) field.value->bytes.resize(kv::CollectionIndex::kCopiedBytesMax + 1, '.');
  }
  return change;
}

// One pending entry for each letter. Nodes often deliver the same ids, to different consumers. A pop from the
// front acknowledges them.
kv::MapChange DeliveriesOf(const ClientOperation& planned) {
  kv::MapChange change{Kind::kStream, {}};
  for (const char letter : planned.fields) {
    const kv::GroupElement pending{kv::GroupElement::Kind::kPending, "g", absl::StrCat(planned.at_ms % 3),
                                   static_cast<uint8_t>(letter), planned.at_ms};
    change.fields.push_back({pending.Name(), pending.ToValue()});
  }
  return change;
}

// One element for each letter, from either end.
kv::MapChange PopsOf(const ClientOperation& planned, const std::string& key, kv::Transaction* transaction) {
  kv::MapChange change{planned.kind, {}};
  transaction->Open(key, planned.kind)
      ->Walk(planned.kind == Kind::kSortedSet ? kv::Order::kByScore : kv::Order::kNatural, {},
             planned.at_ms % 4 == 0 ? kv::Direction::kBackward : kv::Direction::kForward,
             [&](const kv::Collection::Element& element) {
               change.fields.push_back({std::string(element.name())});
               return change.fields.size() < planned.fields.size();
             });
  return change;
}

// Returns the list as if its elements were pushed again. The names are a copy, so that they stay unused.
kv::Value WithNextNames(const kv::Value& list, kv::ListNames names) {
  kv::MapChange pushes{Kind::kList, {}};
  for (const kv::Field& field : kv::FieldsOf(list.bytes))
    pushes.fields.push_back({names.Last(), field.ToValue()});
  return WholeMapOf(pushes);
}

// Describes the deletion of a key whose value the transaction has read. Of a list, it removes only these
// elements.
kv::Operation TakeOf(const std::string& key, const kv::Value& value) {
  if (value.kind != Kind::kList) return {key, kv::action::Delete()};
  kv::MapChange removals{Kind::kList, {}};
  for (const kv::Field& field : kv::FieldsOf(value.bytes))
    removals.fields.push_back({std::string(field.name)});
  return {key, kv::action::ChangeFields{std::move(removals)}};
}

// Returns no operations if a key has another type, or lacks the elements to pop.
std::vector<kv::Operation> DescriptionOf(const ClientOperation& planned, const std::string& first,
                                         const std::string& last, kv::Transaction* transaction) {
  const kv::Expiry expiry = kv::Expiry::After(planned.ttl_ms);
  if (planned.act == Act::kRename) {
    model::Reading moved = ReadWhole(first, transaction);
    if (!moved.value) return {};
    const kv::Operation take = TakeOf(first, *moved.value);
    if (moved.value->kind == Kind::kList)
      moved.value = WithNextNames(*moved.value, *transaction->list_names());
    return {take, {last, kv::action::Put{*moved.value, kv::Expiry::At(moved.expires_unix_ms)}}};
  }
  if (planned.act == Act::kInspect) {
    ReadWhole(first, transaction);
    return {};
  }
  if (planned.act == Act::kTake) {
    if (!transaction->Exists(first)) transaction->Open(first, planned.kind);
    const kv::Value taken = ReadWhole(first, transaction).value.value_or(kv::Value{planned.kind, ""});
    if (taken == kv::Value{Kind::kList, ""}) return {};
    return {TakeOf(first, taken)};
  }
  if (planned.act == Act::kRefill) {
    const kv::MapChange additions = AdditionsOf(planned, first, transaction);
    return {{first, kv::action::Put{WholeMapOf(additions), expiry}}};
  }
  for (const std::string& key : {first, last}) {
    if (transaction->KindOf(key).value_or(planned.kind) != planned.kind) return {};
  }
  std::vector<kv::Operation> operations;
  if (planned.act == Act::kPop || planned.act == Act::kMove) {
    kv::MapChange pops = PopsOf(planned, first, transaction);
    if (pops.fields.empty()) return {};
    operations.emplace_back(first, kv::action::ChangeFields{std::move(pops)});
    if (planned.act == Act::kPop) return operations;
  }
  kv::MapChange additions = AdditionsOf(planned, last, transaction);
  const bool has_numbers = planned.kind == Kind::kMap || planned.kind == Kind::kSortedSet;
  if (planned.act == Act::kRaise && has_numbers) {
    for (kv::FieldChange& field : additions.fields) field = {field.name, std::nullopt, DeltaOf(planned)};
  }
  if (planned.act == Act::kRaise && transaction->KindOf(last) == Kind::kStream)
    additions = DeliveriesOf(planned);
  operations.emplace_back(last, kv::action::ChangeFields{std::move(additions), kv::ChangeIfGiven(expiry)});
  return operations;
}

}  // namespace

int64_t DeltaOf(const ClientOperation& planned) {
  return static_cast<int64_t>(planned.at_ms % 1000) - 200;
}

kv::Value WholeMapOf(const kv::MapChange& puts) {
  std::vector<kv::Field> fields;
  for (const kv::FieldChange& put : puts.fields)
    fields.push_back({put.name, put.value->bytes, put.value->kind});
  return kv::MapOf(puts.kind, std::move(fields));
}

kv::Proposal AsTransaction(kv::Proposal proposal) {
  const std::vector<kv::Operation>& operations = proposal.operations;
  const bool has_form =
      !proposal.resolution_request && !proposal.transact && absl::c_all_of(operations, HasSteps);
  const bool is_sorted = std::is_sorted(operations.begin(), operations.end(),
                                        [](const auto& a, const auto& b) { return a.key < b.key; });
  if (operations.empty() || !has_form || !is_sorted || operations.front().Is<kv::action::Expire>())
    return proposal;
  proposal.transact = [operations](kv::Transaction* transaction) {
    for (const kv::Operation& operation : operations) RunInSteps(operation, transaction);
    return transaction->TakeOperations(kv::Limits().value_bytes_max);
  };
  return proposal;
}

void RunAsTransaction(const ClientOperation& planned, OnDescribed on_described, OnSkipped on_skipped,
                      kv::Proposal* proposal) {
  proposal->transact = [planned, on_described, on_skipped, first = proposal->operations.front().key,
                        last = proposal->operations.back().key](kv::Transaction* transaction) {
    if (planned.act == Act::kTake && transaction->IsAbsentEverywhere(first)) {
      on_described({});
      on_skipped(first);
      return transaction->TakeOperations(kv::Limits().value_bytes_max);
    }
    const std::vector<kv::Operation> operations = DescriptionOf(planned, first, last, transaction);
    on_described(operations);
    if (planned.act == Act::kRename && !operations.empty()) {
      transaction->Copy(first, last);
      transaction->Delete(first);
    } else if (planned.act == Act::kTake) {
      transaction->Delete(first);
    } else {
      for (const kv::Operation& operation : operations) RunInSteps(operation, transaction);
    }
    return transaction->TakeOperations(kv::Limits().value_bytes_max);
  };
}

model::Reading ReadWhole(const std::string& key, kv::Transaction* transaction) {
  const kv::Transaction::Item* const item = transaction->Find(key);
  if (item == nullptr) return {};
  if (!kv::IsCollection(item->value.kind)) return {item->value, item->expires_unix_ms};
  const kv::Collection* const collection = transaction->Open(key, item->value.kind);
  kv::MapChange elements{collection->kind(), {}};
  collection->Walk([&](const kv::Collection::Element& element) {
    elements.fields.push_back({std::string(element.name()), element.value()});
    return true;
  });
  const auto is_counted = [&](const kv::FieldChange& field) {
    return !kv::IsGroupElement(elements.kind, field.name);
  };
  if (std::cmp_not_equal(absl::c_count_if(elements.fields, is_counted), collection->size()))
    transaction->Fail(absl::InternalError(absl::StrCat("the size of ", key, " is wrong")));
  return {WholeMapOf(elements), item->expires_unix_ms};
}

}  // namespace lamppost::sim
