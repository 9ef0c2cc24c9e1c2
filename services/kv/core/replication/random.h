// SplitMix64 (Steele, Lea, Flood, 2014): numbers that look random but depend only on the seed.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RANDOM_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RANDOM_H_

#include <cstdint>

namespace lamppost::kv {

// Advances the state and returns the next number.
inline uint64_t SplitMix64(uint64_t* state) {
  uint64_t mixed = *state += 0x9E3779B97F4A7C15u;
  mixed = (mixed ^ (mixed >> 30)) * 0xBF58476D1CE4E5B9u;
  mixed = (mixed ^ (mixed >> 27)) * 0x94D049BB133111EBu;
  return mixed ^ (mixed >> 31);
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RANDOM_H_
