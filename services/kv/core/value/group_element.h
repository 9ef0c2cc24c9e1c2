// The consumer groups of a stream, as further elements of that stream.
//
// Their names begin with the id 0-0, which no entry has, so they precede all entries. They are stored,
// replicated, merged and deleted like the entries, but they only record who has read what:
//
// - The size of the stream does not count them.
// - A write of them is no addition (amendments.h). It neither revives a deleted stream nor wakes its readers.
// - WATCH, notifications, the ledger and the limit of the live data ignore such a write.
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
  enum class Kind : uint8_t { kGroup = 1, kConsumer, kPending };  // In the order of their names.
  static constexpr uint64_t kUnknownCount = UINT64_MAX;

  Kind kind = Kind::kGroup;
  std::string group;
  std::string consumer = {};
  absl::uint128 id = 0;
  uint64_t unix_ms = 0;
  uint64_t count = 0;

  // The names of one kind are in the order of their last part.
  std::string Name() const;
  Value ToValue() const;
};

bool IsGroupElement(Value::Kind collection, absl::string_view name);
bool IsGroupElementKey(absl::string_view stored_key);
// Returns nothing unless the element of a stream comes from a GroupElement.
std::optional<GroupElement> ParseGroupElement(absl::string_view name, absl::string_view value);

// The order key of a pending entry in Order::kByConsumer. Those of one consumer are in the order of their
// ids.
std::string ConsumerOrderKey(absl::string_view group, absl::string_view consumer, absl::uint128 id);
// All order keys of the group begin with it, and no others.
std::string ConsumerOrderPrefix(absl::string_view group);
absl::uint128 IdInConsumerOrder(absl::string_view order_key);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_GROUP_ELEMENT_H_
