// The rules of docs/merging.md for deleted fields.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_MAPS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_MAPS_H_

#include <string>

#include "services/kv/core/value/map_value.h"
#include "tests/sim/check.h"

namespace lamppost::sim {

// In the end, each field or member has a write that no acknowledged deletion of the field or of its key had
// seen. That write has set its value, or is an increment, which keeps the whole sum of its node.
//
// This check does not use KeyState, so it also holds for keys that the model cannot predict.
class DeletedFieldsStayDeleted : public Check {
 public:
  DeletedFieldsStayDeleted(const Facts* facts, Findings* findings) : Check("maps", facts, findings) {}
  void OnEnd() override;

 private:
  bool WasDeleted(const Write& write, const std::string& key, absl::string_view field) const;
  bool HasUndeletedWrite(const std::string& key, const kv::Field& field) const;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_MAPS_H_
