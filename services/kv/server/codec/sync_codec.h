// Converts messages between nodes to and from their bytes, the encoded SyncRequest and SyncResponse.
//
// Each message ends with a checksum of all bytes before it. Without the checksum, a node could merge and
// serve a damaged message that still parses: TCP's own checksum misses about one damaged segment in 65,000,
// and memory on the way may fail, too. The checksum protects against faults, not against forgery.
//
// Decoding verifies the checksum first and then the shape of the message (origins are listed, texts are
// UTF-8); the core checks limits and rules. A message that this node cannot read is no error; see Dialect.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_CODEC_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_CODEC_H_

#include <cstdint>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// As internal::v1::Frame; see sync_frames.h.
struct SyncFrame {
  uint64_t versions = 0;
  uint64_t part_bytes = 0;
  std::string data;
};

// A request begins with its entries, whose bytes are the same for all peers. The envelope follows them with
// all other fields. entry_bytes: the bytes before the envelope.
std::string EncodeEntries(absl::Span<const KeyedVersion> entries);
std::string EncodeEnvelope(const SyncMessage& sync, absl::string_view entry_bytes);
std::string EncodeFrame(const Timestamp& clock, SyncFrame frame);  // With the clock of its Sync.
std::string EncodeAnswer(const SyncAnswer& answer);
std::string EncodeReceipt(const Timestamp& clock);

// INVALID_ARGUMENT: MESSAGE_DAMAGED if the checksum is wrong or missing, MESSAGE_INVALID if the message is
// malformed.
absl::StatusOr<std::variant<SyncMessage, SyncFrame>> DecodeSyncOrFrame(absl::string_view bytes);
absl::StatusOr<SyncMessage> DecodeSync(absl::string_view bytes);  // Rejects a frame.
// The result is unset for a receipt.
absl::StatusOr<std::optional<SyncAnswer>> DecodeAnswerOrReceipt(absl::string_view bytes);
// Appends the entries in a result of EncodeEntries, which has no checksum. MESSAGE_INVALID as above. If it
// sets `unknown_value` (see Dialect), the entries are useless.
absl::Status DecodeEntries(absl::string_view bytes, std::vector<KeyedVersion>* entries,
                           std::string* unknown_value);

// The seed of the checksum, so that the checksum of a request is never valid for a response.
enum class SyncDirection : uint64_t { kRequest = 1, kResponse = 2 };
// Returns the checksum of a message whose other fields have these bytes.
uint64_t SyncChecksum(SyncDirection direction, absl::string_view first, absl::string_view rest = {});

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_CODEC_H_
