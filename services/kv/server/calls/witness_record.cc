#include "services/kv/server/calls/witness_record.h"

#include <algorithm>
#include <cstddef>

#include "absl/strings/ascii.h"
#include "absl/strings/strip.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

bool IsWitnessRecord(const v1::Value& value) {
  constexpr size_t kRecordBytesMax = 256;  // Enough for two stores with the longest node ids.
  return value.kind_case() == v1::Value::kText && value.text().size() <= kRecordBytesMax &&
         std::ranges::all_of(value.text(), absl::ascii_isprint);
}

bool IsWitnessWrite(const v1::PutRequest& request) {
  absl::string_view cluster = request.key();
  return absl::ConsumePrefix(&cluster, kWitnessKeyPrefix) && CheckCluster(cluster).ok() &&
         IsWitnessRecord(request.value()) && request.has_condition();
}

}  // namespace lamppost::kv
