// The elements of collections. These checks do not use the model's merge, so they also hold for keys that the
// model cannot predict.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_ELEMENTS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_ELEMENTS_H_

#include <cstdint>
#include <string>

#include "tests/sim/check.h"

namespace lamppost::sim {

// In the end, each element has a put with its value, or an increment, that no acknowledged write has seen and
// ended. An element ends with its removal, with a Put or Delete of its key, and with a write that creates the
// expired key again.
class RemovedElementsStayRemoved : public Check {
 public:
  RemovedElementsStayRemoved(const Facts* facts, Findings* findings) : Check("elements", facts, findings) {}
  void OnEnd() override;

 private:
  bool WasEnded(const Write& write, const std::string& stored_key) const;
};

// The indexes, counts and hashes of a store match its versions, also during a sweep or a recount. An audit
// reads the whole store, so only some commits get one.
class IndexesAreExact : public Check {
 public:
  IndexesAreExact(const Facts* facts, Findings* findings) : Check("elements", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  uint64_t commits_ = 0;  // Those that have changed an index.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_ELEMENTS_H_
