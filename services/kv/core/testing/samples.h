// For tests: common origins and versions.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_SAMPLES_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_SAMPLES_H_

#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv::testing {

inline const Origin kA{"A", uint64_t{1} << 32};
inline const Origin kB{"B", uint64_t{1} << 32};

inline KeyedVersion TextEntry(const std::string& key, const std::string& text) {
  KeyedVersion entry{key, {}};
  entry.version.value = Value{Value::Kind::kText, text};
  return entry;
}

inline Trace VectorOf(VectorClock vector) {
  return std::make_shared<const VectorClock>(std::move(vector));
}

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_SAMPLES_H_
