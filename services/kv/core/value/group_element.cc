#include "services/kv/core/value/group_element.h"

#include "services/kv/core/value/element.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

std::string GroupElement::Name() const {
  std::string name = StreamEntryName(0);
  name.push_back(static_cast<char>(kind));
  if (kind == Kind::kGroup) return name + group;
  PutString(group, &name);
  return name + (kind == Kind::kConsumer ? consumer : StreamEntryName(id));
}

Value GroupElement::ToValue() const {
  Value value{Value::Kind::kData, ""};
  PutVarint(unix_ms, &value.bytes);
  PutVarint(count, &value.bytes);
  if (kind == Kind::kGroup) value.bytes += StreamEntryName(id);
  if (kind == Kind::kPending) value.bytes += consumer;
  return value;
}

bool IsGroupElement(Value::Kind collection, absl::string_view name) {
  return collection == Value::Kind::kStream && name.size() > kStreamIdBytes && StreamIdOf(name) == 0;
}

bool IsGroupElementKey(absl::string_view stored_key) {
  const std::optional<ElementKey> element =
      IsElementKey(stored_key) ? ParseElementKey(stored_key) : std::nullopt;
  return element && IsGroupElement(element->kind, element->name);
}

std::optional<GroupElement> ParseGroupElement(absl::string_view name, absl::string_view value) {
  using Kind = GroupElement::Kind;
  if (!IsGroupElement(Value::Kind::kStream, name)) return std::nullopt;
  Decoder of_name(name.substr(kStreamIdBytes));
  Decoder of_value(value);
  const auto rest_of = [](Decoder* decoder) { return std::string(decoder->Take(decoder->rest().size())); };
  GroupElement element;
  element.kind = static_cast<Kind>(of_name.Byte());
  element.unix_ms = of_value.Varint();
  element.count = of_value.Varint();
  if (element.kind == Kind::kGroup) {
    element.group = rest_of(&of_name);
    element.id = StreamIdOf(of_value.Take(kStreamIdBytes));
  } else if (element.kind == Kind::kConsumer) {
    element.group = of_name.String();
    element.consumer = rest_of(&of_name);
  } else if (element.kind == Kind::kPending) {
    element.group = of_name.String();
    element.id = StreamIdOf(of_name.Take(kStreamIdBytes));
    element.consumer = rest_of(&of_value);
  } else {
    return std::nullopt;
  }
  if (!of_name.Done() || !of_value.Done()) return std::nullopt;
  return element;
}

std::string ConsumerOrderKey(absl::string_view group, absl::string_view consumer, absl::uint128 id) {
  std::string key = ConsumerOrderPrefix(group);
  PutString(consumer, &key);
  return key + StreamEntryName(id);
}

std::string ConsumerOrderPrefix(absl::string_view group) {
  std::string prefix;
  PutString(group, &prefix);
  return prefix;
}

absl::uint128 IdInConsumerOrder(absl::string_view order_key) {
  Decoder decoder(order_key);
  decoder.StringView();
  decoder.StringView();
  return StreamIdOf(decoder.rest());
}

}  // namespace lamppost::kv
