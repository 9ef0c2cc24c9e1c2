// The stored value of a stream's entry: its fields and values in turn, each after its length as a varint.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_

#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/types/span.h"

namespace lamppost::kv::redis {

std::string EncodeStreamEntry(absl::Span<const std::string> fields_and_values);
// The result points into the bytes. It ends before the first incomplete pair.
std::vector<absl::string_view> DecodeStreamEntry(absl::string_view bytes);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_
