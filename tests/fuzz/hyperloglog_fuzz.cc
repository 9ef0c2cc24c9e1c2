// The string of a HyperLogLog, which any client can write. A string that decodes must have a count, and must
// keep its registers when it is changed, encoded and decoded again.
#include "services/kv/redis/commands/hyperloglog.h"

#include <optional>

#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

FUZZ_TARGET(hyperloglog) {
  using kv::redis::HyperLogLog;
  const absl::string_view bytes = BytesOf(data, size);
  if (HyperLogLog::HasHeader(bytes))
    FUZZ_CHECK(HyperLogLog::CachedCount(bytes).value_or(0) >= 0, "a cached count is negative");
  const std::optional<HyperLogLog> decoded = HyperLogLog::Decode(bytes);
  if (!decoded) return;
  FUZZ_CHECK(decoded->Count() >= 0, "a count is negative");
  HyperLogLog changed = *decoded;
  const bool has_changed = changed.Add(bytes);
  FUZZ_CHECK(has_changed == (changed != *decoded), "Add misreports a change");
  changed.Merge(*decoded);
  FUZZ_CHECK(!changed.Add(bytes), "a merge loses a member");
  FUZZ_CHECK(HyperLogLog::Decode(changed.Encode()) == changed, "encoding and decoding change a register");
}

}  // namespace
}  // namespace lamppost::fuzz
