// I8 and I9 for clients with a session, across all nodes. A read is not older than any version that its
// session covers: acknowledged writes of all clients (I8), and versions that this client had read or written
// (I9).
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "tests/history/verdict.h"

namespace lamppost::history {
namespace {

// A version of a key, and the operation that revealed it.
struct Known {
  const Timestamp* version;
  const Operation* operation;
  bool is_value;  // False: a deletion.
};

bool IsOlder(const HistoryIndex& index, const Operation& read, const Item& item, const Known& known) {
  if (IsSet(item.version)) return item.version < *known.version;
  // The key is absent, and the node has not reported a tombstone. So there must be a matching deletion.
  return known.is_value && !index.MayHaveBeenDeleted(item.key, *known.version, read.end_us);
}

// Returns the highest of the versions that the session covers, or null if it covers none.
const Known* HighestCovered(const std::vector<Known>& versions, const kv::VersionVector& session) {
  const Known* highest = nullptr;
  for (const Known& known : versions) {
    if (!session.Covers(*known.version)) continue;
    if (highest == nullptr || *highest->version < *known.version) highest = &known;
  }
  return highest;
}

class SessionJudge {
 public:
  SessionJudge(const HistoryIndex& index, Verdict* verdict) : index_(index), verdict_(*verdict) {
    for (const Effect& effect : index.effects()) {
      if (index.IsExcused(*effect.operation)) continue;
      written_[*effect.key].push_back({effect.version, effect.operation, effect.item->value.has_value()});
    }
  }

  // Call it in the order in which the operations ended.
  void Judge(const Operation& operation) {
    if (operation.outcome != Outcome::kOk) return;
    const bool is_read = operation.kind == Kind::kRead;
    for (const Item& item : operation.items) {
      std::vector<Known>& observed = observed_[{operation.client, item.key}];
      if (is_read && !operation.session.empty()) {
        Compare("I8", operation, item, written_[item.key]);
        Compare("I9", operation, item, observed);
      }
      const Timestamp* version = is_read ? &item.version : &operation.version;
      if (IsSet(*version) && IsCertain(item) && (is_read || !index_.IsExcused(operation))) {
        observed.push_back({version, &operation, item.value.has_value()});
      }
    }
  }

 private:
  void Compare(const char* invariant, const Operation& read, const Item& item,
               const std::vector<Known>& all) {
    const Known* known = HighestCovered(all, read.session);
    if (known == nullptr || !IsOlder(index_, read, item, *known)) return;
    // The version may have been lost with its writer's disk in the meantime.
    const std::string& writer = known->version->origin.node_id;
    if (index_.LossesBefore(writer, known->operation->start_us) != index_.LossesBefore(writer, read.end_us))
      return;
    verdict_.Add(invariant, Describe(read, item.key), ": ",
                 IsSet(item.version) ? ToString(item.version) : "absent", ", although its session covers ",
                 ToString(*known->version), " of ", Describe(*known->operation, item.key));
  }

  const HistoryIndex& index_;
  Verdict& verdict_;
  std::map<std::string, std::vector<Known>> written_;                        // By key.
  std::map<std::pair<uint64_t, std::string>, std::vector<Known>> observed_;  // By client and key.
};

}  // namespace

void CheckSessions(const HistoryIndex& index, Verdict* verdict) {
  bool any = false;
  for (const Operation& operation : index.history().operations) any |= !operation.session.empty();
  if (!any) return;
  SessionJudge judge(index, verdict);
  for (const Operation& operation : index.history().operations) judge.Judge(operation);
}

}  // namespace lamppost::history
