#include "services/kv/core/messages.h"

#include <algorithm>

#include "absl/container/flat_hash_set.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/text.h"

namespace lamppost::kv {

const std::vector<KeyedVersion>& EntriesOf(const SyncMessage& message) {
  static const std::vector<KeyedVersion> kNothing;
  return message.entries ? *message.entries : kNothing;
}

const char* ToString(Refusal refusal) {
  switch (refusal) {
    case Refusal::kNone:
      return "accepted";
    case Refusal::kGap:
      return "the version vector does not match";
    case Refusal::kOtherIncarnation:
      return "meant for another incarnation of the receiver";
    case Refusal::kFenced:
      return "the receiver knows a newer incarnation of the sender";
    case Refusal::kClusterMismatch:
      return "the peer belongs to another cluster";
    case Refusal::kUnknownMember:
    case Refusal::kNotAMember:
      return "the peer does not have this node among its members";
    case Refusal::kDuplicateNodeId:
      return "another process uses the same node id";
    case Refusal::kSelf:
      return "the address is this node's own";
    case Refusal::kStorage:
      return "the peer cannot store data at the moment";
    case Refusal::kClock:
      return "the clock is too far ahead";
    case Refusal::kInvalid:
      return "the peer rejected the message as invalid";
    case Refusal::kBusy:
      return "the peer accepts this later: one of the two nodes has not received all data yet";
    case Refusal::kRemoved:
      return "this node was removed: it can return with an empty data directory after 'member add'";
    case Refusal::kNotAtAddress:
      return "the peer reaches another process at this node's address";
  }
  return "unknown";
}

bool ImpliesMembership(Refusal refusal) {
  return refusal == Refusal::kNone || refusal == Refusal::kGap || refusal == Refusal::kOtherIncarnation ||
         refusal == Refusal::kFenced || refusal == Refusal::kStorage || refusal == Refusal::kBusy;
}

bool Proposal::ReadsKeys() const {
  return std::any_of(operations.begin(), operations.end(),
                     [](const Operation& operation) { return operation.ReadsKey(); });
}

absl::Status CheckReady(Readiness readiness) {
  const auto unready = [](absl::string_view reason, absl::string_view why, int64_t retry_delay_ms) {
    return MakeRetryableError(absl::StatusCode::kUnavailable, reason,
                              absl::StrCat("the node is not ready: ", why), retry_delay_ms);
  };
  switch (readiness) {
    case Readiness::kReady:
      break;
    case Readiness::kStarting:
      return unready("STARTING", "it has no data and is asking its peers; retry, or use another node", 250);
    case Readiness::kFilling:
      return unready("REFILLING", "it is copying its data from a peer; retry, or use another node", 250);
    case Readiness::kNotAMember:
      return unready("NOT_A_MEMBER",
                     "it is no member of its peers' cluster; use another node, or 'member add'", 1000);
  }
  return absl::OkStatus();
}

absl::Status CheckSession(const Proposal& proposal, const VersionVector& version_vector) {
  if (MayServe(version_vector, proposal.session) || !proposal.ReadsKeys()) return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, "SESSION_AHEAD",
      "cannot read the key for this write yet: this node is behind the session; retry, or use another node",
      100);
}

absl::Status CheckCondition(const Operation& operation, const Version* visible) {
  const auto failed = [&](absl::string_view why) {
    return WithMetadata(
        MakeError(absl::StatusCode::kFailedPrecondition, "CONDITION_FAILED",
                  absl::StrCat("the condition does not hold: key ", Printable(operation.key), " ", why)),
        "key", operation.key);
  };
  const auto& [kind, wanted] = operation.condition;
  if (kind == WriteCondition::Kind::kNone) return absl::OkStatus();
  if (kind == WriteCondition::Kind::kAbsent) return visible == nullptr ? absl::OkStatus() : failed("exists");
  if (visible == nullptr) return failed("does not exist");
  if (kind == WriteCondition::Kind::kPresent) return absl::OkStatus();
  Timestamp present = visible->timestamp;
  constexpr uint64_t kRandomHalf = 0xFFFFFFFF;
  if ((wanted.origin.incarnation & kRandomHalf) == 0) present.origin.incarnation &= ~kRandomHalf;
  if (present == wanted) return absl::OkStatus();
  return failed(absl::StrCat("has the version ", ToString(present), "; read it again"));
}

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
  return Invalid("REQUEST_ID_INVALID", absl::StrCat("a request id is at most ", kRequestIdBytesMax,
                                                    " printable ASCII characters without spaces"));
}

absl::Status CheckValue(const Value& value, size_t bytes_max) {
  if (value.bytes.size() > bytes_max) {
    return Invalid("VALUE_TOO_LARGE", absl::StrCat("the value has ", value.bytes.size(),
                                                   " bytes, more than the allowed ", bytes_max));
  }
  if (value.kind == Value::Kind::kText && !IsUtf8(value.bytes)) {
    return Invalid("VALUE_NOT_UTF8", "a text value is not UTF-8; send it as data");
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status CheckKey(absl::string_view key) {
  if (key.empty()) return Invalid("KEY_EMPTY", "the key is empty");
  if (key.size() > kKeyBytesMax) {
    return Invalid("KEY_TOO_LONG",
                   absl::StrCat("the key has ", key.size(), " bytes, more than the allowed ", kKeyBytesMax));
  }
  if (key.find('\0') != absl::string_view::npos) return Invalid("KEY_HAS_NUL", "the key contains a NUL byte");
  if (!IsUtf8(key)) return Invalid("KEY_NOT_UTF8", "the key is not UTF-8");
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
  return Invalid("KEY_INVALID", "the key begins with a NUL byte, but is not a valid system key");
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
  if (count == 0) return Invalid("BATCH_EMPTY", "the batch is empty");
  if (count > kOperationsMax) {
    return Invalid("BATCH_TOO_LARGE", absl::StrCat("the batch has ", count,
                                                   " operations, more than the allowed ", kOperationsMax));
  }
  size_t bytes = 0;
  absl::flat_hash_set<absl::string_view> keys;
  for (const Operation& operation : proposal.operations) {
    if (absl::Status status = CheckKey(operation.key); !status.ok()) return status;
    if (!keys.insert(operation.key).second) {
      return Invalid("KEY_REPEATED", "a batch can write a key only once");
    }
    bytes += operation.key.size();
    if (!operation.value) continue;
    if (absl::Status status = CheckValue(*operation.value, limits.value_bytes_max); !status.ok())
      return status;
    bytes += operation.value->bytes.size();
  }
  if (count > 1 && bytes > limits.batch_bytes_max) {
    return Invalid("BATCH_TOO_LARGE", absl::StrCat("the batch has ", bytes, " bytes, more than the allowed ",
                                                   limits.batch_bytes_max));
  }
  return CheckRequestId(proposal.request_id);
}

absl::Status CheckNodeId(absl::string_view node_id) {
  return CheckName(node_id, kNodeIdBytesMax, "node id", "NODE_ID_INVALID");
}

absl::Status CheckCluster(absl::string_view cluster) {
  return CheckName(cluster, kClusterBytesMax, "cluster name", "CLUSTER_INVALID");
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
