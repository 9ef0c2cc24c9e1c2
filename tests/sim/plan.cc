#include "tests/sim/plan.h"

namespace lamppost::sim {

const char* NameOf(Shape shape) {
  static constexpr const char* kNames[kShapes] = {"cluster", "pair", "witness"};
  return kNames[static_cast<size_t>(shape)];
}

const char* NameOf(Step step) {
  static constexpr const char* kNames[kSteps] = {"before-append", "before-sync", "before-send",
                                                 "before-reply"};
  return kNames[static_cast<size_t>(step)];
}

const char* NameOf(Rate rate) {
  static constexpr const char* kNames[kRates] = {"drop", "duplicate",  "reorder", "late",
                                                 "flip", "lose-reply", "recode"};
  return kNames[static_cast<size_t>(rate)];
}

const char* NameOf(Act act) {
  static constexpr const char* kNames[kActs] = {"put",
                                                "delete",
                                                "write",
                                                "get",
                                                "scan",
                                                "reuse",
                                                "repeat",
                                                "resolve",
                                                "increment",
                                                "expire",
                                                "put-fields",
                                                "delete-fields",
                                                "increment-fields",
                                                "change-fields",
                                                "keep-loser",
                                                "add",
                                                "raise",
                                                "pop",
                                                "move",
                                                "refill",
                                                "rename",
                                                "take",
                                                "inspect"};
  return kNames[static_cast<size_t>(act)];
}

const char* NameOf(Guard guard) {
  static constexpr const char* kNames[kGuards] = {"none", "absent", "present", "version"};
  return kNames[static_cast<size_t>(guard)];
}

std::string NodeId(NodeIndex node) {
  return std::string(1, static_cast<char>('A' + node));
}

NodeIndex NodeOfId(const std::string& id) {
  return static_cast<NodeIndex>(id[0] - 'A');
}

}  // namespace lamppost::sim
