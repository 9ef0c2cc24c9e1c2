// The state of a stream's consumer groups, stored as additional elements of the stream (*group elements*).
//
// Their names begin with the id 0-0, which no entry has, so they precede all entries. They are stored,
// replicated, merged and deleted like the entries, but they only record who has read what:
//
// - The size of the stream does not include them.
// - Writing one is not an addition (amendments.h), so it neither revives a deleted stream nor wakes its
//   readers.
// - WATCH, keyspace notifications, the conflict ledger and the limit on live data ignore such a write.
//
// docs/internals/on-disk-format.md specifies the bytes. Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_GROUP_ELEMENT_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_GROUP_ELEMENT_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/numeric/int128.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// | kind      | its name has    | its value has                                                      |
// | kGroup    | group           | id: the last delivered entry; count: the entries up to that one    |
// | kConsumer | group, consumer | unix_ms: its latest read or claim                                  |
// | kPending  | group, id       | consumer; unix_ms: the latest delivery; count: all deliveries      |
struct GroupElement {
  enum class Kind : uint8_t { kGroup = 1, kConsumer, kPending };  // Element names sort in this order.
  static constexpr uint64_t kUnknownCount = UINT64_MAX;

  Kind kind = Kind::kGroup;
  std::string group;
  std::string consumer = {};
  absl::uint128 id = 0;
  uint64_t unix_ms = 0;
  uint64_t count = 0;

  // Returns the element's name. Within a group, the names of one kind sort by consumer or by id.
  std::string Name() const;
  Value ToValue() const;
};

bool IsGroupElement(Value::Kind collection, absl::string_view name);
bool IsGroupElementKey(absl::string_view stored_key);
// Decodes an element of a stream. Returns nothing unless it is a valid group element.
std::optional<GroupElement> ParseGroupElement(absl::string_view name, absl::string_view value);

// Returns the sort key of a pending entry in the index's Order::kByConsumer. The entries of one consumer sort
// by id.
std::string ConsumerOrderKey(absl::string_view group, absl::string_view consumer, absl::uint128 id);
// Returns the prefix that all ConsumerOrderKeys of this group have, and no others.
std::string ConsumerOrderPrefix(absl::string_view group);
absl::uint128 IdInConsumerOrder(absl::string_view order_key);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_GROUP_ELEMENT_H_
