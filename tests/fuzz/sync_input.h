// Decodes Sync messages from fuzz inputs, as if they came from a peer.
#ifndef LAMPPOST_TESTS_FUZZ_SYNC_INPUT_H_
#define LAMPPOST_TESTS_FUZZ_SYNC_INPUT_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/server/codec/sync_codec.h"

namespace lamppost::fuzz {

// Decodes the fields of a kv::internal::v1::SyncRequest or kv::internal::v1::SyncResponse. Appends the
// checksum first, because no fuzzer can guess it. Returns the errors of the codec.
absl::StatusOr<kv::SyncMessage> MessageFrom(absl::string_view fields);
absl::StatusOr<kv::SyncAnswer> AnswerFrom(absl::string_view fields);

// Encodes a message and decodes it again, as if it were sent to a peer.
absl::StatusOr<kv::SyncMessage> SendAndDecode(const kv::SyncMessage& sent);
absl::StatusOr<kv::SyncAnswer> SendAndDecode(const kv::SyncAnswer& sent);

// Returns the bytes of a message with its checksum.
std::string EncodeMessage(const kv::SyncMessage& message);

bool Same(const kv::SyncMessage& a, const kv::SyncMessage& b);
bool Same(const kv::SyncAnswer& a, const kv::SyncAnswer& b);

}  // namespace lamppost::fuzz

#endif  // LAMPPOST_TESTS_FUZZ_SYNC_INPUT_H_
