#include "services/kv/server/calls/witness_record.h"

#include <algorithm>
#include <cstddef>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

std::optional<std::string> ClusterIdOfRecord(absl::string_view key) {
  constexpr size_t kClusterIdDigits = 16;
  const bool is_record = absl::ConsumePrefix(&key, kWitnessKeyPrefix) && key.size() == kClusterIdDigits &&
                         std::ranges::all_of(key, absl::ascii_isxdigit);
  return is_record ? std::optional(std::string(key)) : std::nullopt;
}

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

bool WitnessServes(const v1::GetRequest& request) {
  return absl::StartsWith(request.key(), kWitnessKeyPrefix);
}

bool WitnessServes(const v1::ScanRequest& request) {
  return absl::StartsWith(request.prefix(), kWitnessKeyPrefix);
}

bool WitnessServes(const v1::WatchRequest& request) {
  return absl::StartsWith(request.key().empty() ? request.prefix() : request.key(), kWitnessKeyPrefix);
}

absl::Status NodeIsWitness() {
  return MakeError(
      absl::StatusCode::kUnavailable, reasons::kNodeIsWitness,
      absl::StrCat("this address is a witness, which serves no clients; use only the addresses of "
                   "the pair's two nodes. To see the witness's records, scan ",
                   kWitnessKeyPrefix));
}

}  // namespace lamppost::kv
