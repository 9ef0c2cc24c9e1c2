// Generates a random plan from a seed: the size of the cluster, the mix of operations and keys, and the
// faults with their rates. Plans differ widely: some have no faults, others many of a single kind.
#ifndef LAMPPOST_TESTS_SIM_DRAW_PLAN_H_
#define LAMPPOST_TESTS_SIM_DRAW_PLAN_H_

#include <cstdint>

#include "tests/sim/plan.h"

namespace lamppost::sim {

Plan DrawPlan(uint64_t seed);
// The shapes take turns, so two seeds in three are pairs.
inline Shape ShapeOf(uint64_t seed) {
  return static_cast<Shape>(seed % kShapes);
}

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_DRAW_PLAN_H_
