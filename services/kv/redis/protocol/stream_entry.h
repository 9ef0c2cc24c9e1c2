// The stored value of a stream's entry: its fields and values in turn, each after its length as a varint.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::kv::redis {

std::string EncodeStreamEntry(absl::Span<const std::string> fields_and_values);
// The result points into the bytes. It ends before the first incomplete pair.
std::vector<absl::string_view> DecodeStreamEntry(absl::string_view bytes);

// In a copy of a stream, a group element looks like an entry. It has a word in the place of the id:
//
// | id       | fields                                              |
// | group    | group, last-delivered-id, entries-read              |
// | consumer | group, consumer, seen-time                          |
// | pending  | group, consumer, id, delivery-time, delivery-count  |
struct GroupEntry {
  std::string id;
  std::string bytes;
};
GroupEntry EncodeGroupEntry(const GroupElement& element);
// Returns nothing unless the entry has one of these ids, with its fields in this order.
std::optional<GroupElement> DecodeGroupEntry(absl::string_view id, absl::string_view bytes);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_STREAM_ENTRY_H_
