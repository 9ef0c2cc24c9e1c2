// For tests: short forms for building and reading operations.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_OPERATIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_OPERATIONS_H_

#include <optional>
#include <string>
#include <utility>

#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/operation.h"

namespace lamppost::kv::testing {

inline action::Put PutText(std::string text, Expiry expiry = {}) {
  return {{Value::Kind::kText, std::move(text)}, expiry};
}

// Returns a Put of the value, or a Delete if there is none.
inline Action PutOrDelete(std::optional<Value> value, Expiry expiry = {}) {
  if (!value) return action::Delete();
  return action::Put{*std::move(value), expiry};
}

// Returns the value of a Put, and nothing for other actions.
inline std::optional<Value> ValuePutBy(const Operation& operation) {
  const auto* put = operation.As<action::Put>();
  return put == nullptr ? std::nullopt : std::make_optional(put->value);
}

// Returns the expiry that the operation asks for, or "never" if it asks for none.
inline Expiry ExpiryAskedBy(const Operation& operation) {
  return operation.RequestedExpiry().value_or(ExpiryChange()).to;
}

// Sets the action's expiry as the expiry fields of a gRPC request would. A Delete ignores it.
inline void AskForExpiry(Expiry expiry, bool if_no_expiry, Action* action) {
  if (auto* put = std::get_if<action::Put>(action)) put->expiry = expiry;
  if (auto* expire = std::get_if<action::Expire>(action)) expire->expiry = {expiry, if_no_expiry};
  const std::optional<ExpiryChange> change = ChangeIfGiven(expiry, if_no_expiry);
  if (auto* increment = std::get_if<action::Increment>(action)) increment->expiry = change;
  if (auto* fields = std::get_if<action::ChangeFields>(action)) fields->expiry = change;
}

// Makes the proposal run like a Redis SET, so that it can be a renewal. REQUIRES: its only operation is a Put
// of a string.
inline void RunAsSet(Proposal* proposal) {
  proposal->transact = [operation = proposal->operations.front()](Transaction* transaction) {
    const auto& put = std::get<action::Put>(operation.action);
    transaction->PutOrRenew(operation.key, {put.value, put.expiry.UnixMs(transaction->now_unix_ms())});
    return transaction->TakeOperations(SIZE_MAX);
  };
}

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_OPERATIONS_H_
