#include "services/kv/core/limits.h"

#include <algorithm>

#include "absl/container/flat_hash_set.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/proposal.h"
#include "services/kv/core/version_vector.h"

namespace lamppost::kv {
namespace {

absl::Status Invalid(absl::string_view reason, absl::string_view message) {
  return MakeError(absl::StatusCode::kInvalidArgument, reason, message);
}

bool IsNameCharacter(char c) {
  return absl::ascii_isalnum(c) || c == '.' || c == '_' || c == '-';
}

absl::Status CheckName(absl::string_view name, size_t bytes_max, absl::string_view what,
                       absl::string_view reason) {
  if (!name.empty() && name.size() <= bytes_max && std::all_of(name.begin(), name.end(), IsNameCharacter)) {
    return absl::OkStatus();
  }
  return Invalid(reason,
                 absl::StrCat("a ", what, " is 1 to ", bytes_max, " characters of A-Z a-z 0-9 . _ -"));
}

absl::Status CheckRequestId(absl::string_view id) {
  if (id.size() <= kRequestIdBytesMax && std::all_of(id.begin(), id.end(), absl::ascii_isgraph)) {
    return absl::OkStatus();
  }
  return Invalid(reasons::kRequestIdInvalid, absl::StrCat("a request id is at most ", kRequestIdBytesMax,
                                                          " printable ASCII characters without spaces"));
}

}  // namespace

absl::Status CheckValue(const Value& value, size_t bytes_max) {
  if (value.bytes.size() > bytes_max) {
    return Invalid(reasons::kValueTooLarge, absl::StrCat("the value has ", value.bytes.size(),
                                                         " bytes, more than the allowed ", bytes_max));
  }
  if (value.kind == Value::Kind::kText && !IsUtf8(value.bytes)) {
    return Invalid(reasons::kValueNotUtf8, "a text value is not UTF-8; send it as data");
  }
  return absl::OkStatus();
}

absl::Status CheckKey(absl::string_view key) {
  if (key.empty()) return Invalid(reasons::kKeyEmpty, "the key is empty");
  if (key.size() > kKeyBytesMax) {
    return Invalid(reasons::kKeyTooLong,
                   absl::StrCat("the key has ", key.size(), " bytes, more than the allowed ", kKeyBytesMax));
  }
  if (key.find('\0') != absl::string_view::npos)
    return Invalid(reasons::kKeyHasNul, "the key contains a NUL byte");
  if (!IsUtf8(key)) return Invalid(reasons::kKeyNotUtf8, "the key is not UTF-8");
  return absl::OkStatus();
}

bool IsSystemKey(absl::string_view key) {
  return !key.empty() && key[0] == '\0';
}

absl::Status CheckStoredKey(absl::string_view key) {
  if (!IsSystemKey(key)) return CheckKey(key);
  const absl::string_view name = key.substr(1);
  if (!name.empty() && key.size() <= kKeyBytesMax &&
      std::all_of(name.begin(), name.end(), absl::ascii_isprint))
    return absl::OkStatus();
  return Invalid(reasons::kKeyInvalid, "the key begins with a NUL byte, but is not a valid system key");
}

absl::Status CheckProposal(const Proposal& proposal, const Limits& limits) {
  if (proposal.resolution_request) {
    const ResolutionRequest& request = *proposal.resolution_request;
    if (absl::Status status = request.is_prefix ? absl::OkStatus() : CheckKey(request.key); !status.ok())
      return status;
    const std::optional<Value>& value = request.value;
    if (absl::Status status = value ? CheckValue(*value, limits.value_bytes_max) : absl::OkStatus();
        !status.ok())
      return status;
    return CheckRequestId(proposal.request_id);
  }
  const size_t count = proposal.operations.size();
  if (count == 0) return Invalid(reasons::kBatchEmpty, "the batch is empty");
  if (count > kOperationsMax) {
    return Invalid(
        reasons::kBatchTooLarge,
        absl::StrCat("the batch has ", count, " operations, more than the allowed ", kOperationsMax));
  }
  size_t bytes = 0;
  absl::flat_hash_set<absl::string_view> keys;
  for (const Operation& operation : proposal.operations) {
    if (absl::Status status = CheckKey(operation.key); !status.ok()) return status;
    if (!keys.insert(operation.key).second) {
      return Invalid(reasons::kKeyRepeated, "a batch can write a key only once");
    }
    bytes += operation.key.size();
    if (!operation.value) continue;
    if (absl::Status status = CheckValue(*operation.value, limits.value_bytes_max); !status.ok())
      return status;
    bytes += operation.value->bytes.size();
  }
  if (count > 1 && bytes > limits.batch_bytes_max) {
    return Invalid(
        reasons::kBatchTooLarge,
        absl::StrCat("the batch has ", bytes, " bytes, more than the allowed ", limits.batch_bytes_max));
  }
  return CheckRequestId(proposal.request_id);
}

absl::Status CheckNodeId(absl::string_view node_id) {
  return CheckName(node_id, kNodeIdBytesMax, "node id", reasons::kNodeIdInvalid);
}

absl::Status CheckCluster(absl::string_view cluster) {
  return CheckName(cluster, kClusterBytesMax, "cluster name", reasons::kClusterInvalid);
}

bool IsPlausible(const Origin& origin, const VersionVector& known) {
  constexpr uint32_t kGenerationJumpMax = 1u << 20;
  if (!CheckNodeId(origin.node_id).ok()) return false;
  if (origin.generation() <= kGenerationJumpMax) return true;
  const uint64_t newest = known.NewestIncarnation(origin.node_id);
  return origin.generation() < Origin::kGenerationMax &&
         origin.generation() <= (newest >> 32) + kGenerationJumpMax;
}

}  // namespace lamppost::kv
