// For tests: two replicators that run transactions.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_TRANSACTION_FIXTURE_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_TRANSACTION_FIXTURE_H_

#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/replicator_fixture.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv::testing {

class TransactionTest : public ReplicatorTest {
 protected:
  using ReplicatorTest::ReplicatorTest;
  using Steps = std::function<void(Transaction*)>;
  static constexpr uint64_t kHourMs = 3'600'000;

  static Transaction::Item Text(std::string text, uint64_t expires_unix_ms = 0) {
    return {{Value::Kind::kText, std::move(text)}, expires_unix_ms};
  }

  // Runs the transactions in one group. Peers receive them at the next Settle.
  void Transact(NodeIndex node, const std::vector<Steps>& transactions) {
    cluster_.Run(node, [&](Replicator* replicator) {
      for (const Steps& steps : transactions) {
        Proposal proposal;
        proposal.is_undoable = true;
        proposal.transact = [&](Transaction* transaction) {
          steps(transaction);
          return transaction->TakeOperations(Limits().value_bytes_max);
        };
        replicator->Propose(std::move(proposal));
      }
    });
  }

  // Reads the committed data.
  void Read(NodeIndex node, const Steps& steps) {
    Transaction reader(&cluster_.disk(node), /*table=*/nullptr, cluster_.WallMs(node));
    steps(&reader);
    EXPECT_TRUE(reader.status().ok()) << reader.status();
  }

  // Returns the committed value of a string, a map or a set as text.
  std::string Shown(NodeIndex node, const std::string& key) {
    std::string shown = "absent";
    Read(node, [&](Transaction* reader) {
      const Transaction::Item* const item = reader->Find(key);
      if (item == nullptr) return;
      const Value::Kind kind = item->value.kind;
      shown =
          absl::StrCat(ToString(HasFields(kind) ? reader->Open(key, kind)->ReadPage().value : item->value),
                       item->expires_unix_ms != 0 ? " expiring" : "");
    });
    return shown;
  }
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_TRANSACTION_FIXTURE_H_
