// The transactions of simulated clients, as the Redis port runs them.
//
// Each one has a description: operations with the same effect, in which a collection of any kind has the form
// of a map. The checks judge a write by its description.
#ifndef LAMPPOST_TESTS_SIM_TRANSACTIONS_H_
#define LAMPPOST_TESTS_SIM_TRANSACTIONS_H_

#include <functional>
#include <string>
#include <vector>

#include "services/kv/core/store/proposal.h"
#include "tests/model/model.h"
#include "tests/sim/plan.h"

namespace lamppost::sim {

// The delta of an increment, which varies with its time.
int64_t DeltaOf(const ClientOperation& planned);
// Returns the collection that has exactly these elements.
kv::Value WholeMapOf(const kv::MapChange& puts);

// Returns a proposal that reaches the effect of its operations in several steps of a transaction. Leaves
// proposals as they are that have no such form.
kv::Proposal AsTransaction(kv::Proposal proposal);

// Lets the proposal run the client's operation, whose description depends on the data. The transaction passes
// it to `on_described`. REQUIRES: IsTransaction(planned.act), and the proposal has an operation for each key.
using OnDescribed = std::function<void(const std::vector<kv::Operation>&)>;
using OnSkipped =
    std::function<void(const std::string& key)>;  // Gets the key of a deletion that writes nothing.
void RunAsTransaction(const ClientOperation& planned, OnDescribed on_described, OnSkipped on_skipped,
                      kv::Proposal* proposal);

// Reads a key with all of its elements. Fails the transaction if their number differs from the size.
model::Reading ReadWhole(const std::string& key, kv::Transaction* transaction);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_TRANSACTIONS_H_
