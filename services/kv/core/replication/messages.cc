#include "services/kv/core/replication/messages.h"

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

uint64_t ApproximateBytes(const KeyedVersion& entry) {
  constexpr uint64_t kEntryOverheadBytes = 64;
  const Version& version = entry.version;
  return kEntryOverheadBytes + kCausalContextEntryBytes * version.causal_context.lags().size() +
         entry.key.size() + version.amendments.size() + (version.value ? version.value->bytes.size() : 0);
}

uint64_t ApproximateRequestBytes(const RequestRecord& request) {
  constexpr uint64_t kResultBytes = 48;
  return kResultBytes + request.tag.id.size();
}

uint64_t MemoryBytesOf(absl::Span<const KeyedVersion> entries) {
  uint64_t bytes = 0;
  for (const auto& [key, version] : entries)
    bytes += VersionMemoryBytes(key.size(), version.value ? version.value->bytes.size() : 0);
  return bytes;
}

const std::vector<KeyedVersion>& EntriesOf(const SyncMessage& message) {
  static const std::vector<KeyedVersion> kNothing;
  return message.entries ? *message.entries : kNothing;
}

std::string WhyUnreadable(const Dialect& dialect, const ProtocolVersion& own) {
  const ProtocolVersion& peer = dialect.protocol;
  if (own.WorksWith(peer))
    return absl::StrCat("the peer is newer, and sends the unknown ", dialect.unknown_value,
                        "; upgrade this node");
  if (peer.current < own.oldest) {
    return absl::StrCat("the peer is too old: it speaks protocol version ", peer.current,
                        ", but this node needs at least ", own.oldest, "; upgrade the peer");
  }
  return absl::StrCat("the peer is too new: it needs at least protocol version ", peer.oldest,
                      ", but this node speaks ", own.current, "; upgrade this node");
}

const char* ToString(Refusal refusal) {
  switch (refusal) {
    case Refusal::kNone:
      return "accepted";
    case Refusal::kGap:
      return "an earlier message is missing";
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
      return "the peer will accept this message later: one of the two nodes has not received all data yet";
    case Refusal::kRemoved:
      return "this node was removed from the cluster";
    case Refusal::kNotAtAddress:
      return "the peer reaches another process at this node's address";
    case Refusal::kOtherFence:
      return "only one of the two nodes knows of the latest election of a primary";
    case Refusal::kIncompatible:
      return "the peer is older, and cannot read the messages of this node; upgrade the peer";
  }
  return "unknown";
}

bool ImpliesMembership(Refusal refusal) {
  return refusal == Refusal::kNone || refusal == Refusal::kGap || refusal == Refusal::kOtherIncarnation ||
         refusal == Refusal::kFenced || refusal == Refusal::kStorage || refusal == Refusal::kBusy ||
         refusal == Refusal::kOtherFence;
}

}  // namespace lamppost::kv
