#include "clients/cli/recovery/rescued_value.h"

#include <optional>
#include <utility>

#include "absl/time/time.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/io/elements_json.h"
#include "clients/cpp/client.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::cli {
namespace {

kv::v1::Value RescuedValue(const kv::Value& value) {
  return value.kind == kv::Value::Kind::kData ? client::DataValue(value.bytes)
                                              : client::TextValue(value.bytes);
}

google::protobuf::Timestamp RescuedExpiry(const kv::Version& version) {
  google::protobuf::Timestamp time;
  client::SetExpiresAt(absl::FromUnixMillis(static_cast<int64_t>(version.expires_unix_ms)), &time);
  return time;
}

kv::v1::LoadOperation RescuedCollection(const std::string& key, const kv::Version& header,
                                        const Versions& versions) {
  using Kind = kv::Value::Kind;
  const Kind kind = header.value->kind;
  const kv::Amendments amendments = kv::AmendmentsOf(header);
  kv::v1::LoadOperation load;
  load.set_key(key);
  load.set_replace(true);
  if (header.expires_unix_ms != 0) *load.mutable_expires_at() = RescuedExpiry(header);
  kv::v1::Elements* const elements = load.mutable_elements();
  elements->set_type(TypeNamed(kv::NameOf(kind)));
  for (auto [it, end] = ElementsOf(key, versions); it != end; ++it) {
    const kv::ElementKey element = *kv::ParseElementKey(it->first);
    const std::optional<kv::Value> value = kv::ShownValue(it->second, amendments.cutoff);
    if (element.kind != kind || !value) continue;
    if (kv::IsGroupElement(kind, element.name)) {
      if (const std::optional<kv::GroupElement> parsed = kv::ParseGroupElement(element.name, value->bytes))
        AddGroupElement(*parsed, elements);
      continue;
    }
    kv::v1::Element* const added = elements->add_elements();
    if (kind != Kind::kList) added->set_name(std::string(element.name));
    if (kind == Kind::kStream) added->set_name(kv::StreamIdText(kv::StreamIdOf(element.name)));
    if (kind != Kind::kSet) *added->mutable_value() = RescuedValue(*value);
  }
  if (kind != Kind::kStream) return load;
  elements->mutable_stream()->set_last_id(kv::StreamIdText(amendments.stream.last_id));
  elements->mutable_stream()->set_max_deleted_id(kv::StreamIdText(amendments.stream.max_deleted_id));
  elements->mutable_stream()->set_entries_added(amendments.stream.entries_added);
  return load;
}

}  // namespace

kv::v1::WriteOperation WholeValueOf(const std::string& key, const kv::Version* version,
                                    const Versions& elements, uint64_t now_unix_ms) {
  kv::v1::WriteOperation value;
  value.mutable_delete_()->set_key(key);
  if (version == nullptr || !version->IsVisible(now_unix_ms)) return value;
  if (version->IsHeader()) {
    kv::v1::LoadOperation load = RescuedCollection(key, *version, elements);
    if (!load.elements().elements().empty() || load.elements().has_stream())
      *value.mutable_load() = std::move(load);
    return value;
  }
  kv::v1::PutOperation* const put = value.mutable_put();
  put->set_key(key);
  *put->mutable_value() = RescuedValue(*version->value);
  if (version->expires_unix_ms != 0) *put->mutable_expires_at() = RescuedExpiry(*version);
  return value;
}

kv::v1::WriteOperation WholeValueOf(const std::string& key, const Versions& versions, uint64_t now_unix_ms) {
  const auto it = versions.find(key);
  return WholeValueOf(key, it == versions.end() ? nullptr : &it->second, versions, now_unix_ms);
}

std::vector<kv::v1::WriteOperation> SplitWholeValue(kv::v1::WriteOperation value) {
  if (!value.has_load()) return {std::move(value)};
  std::vector<kv::v1::WriteOperation> parts;
  for (kv::v1::LoadOperation& load : SplitLoad(std::move(*value.mutable_load())))
    *parts.emplace_back().mutable_load() = std::move(load);
  return parts;
}

Json WholeValueJson(const kv::v1::WriteOperation& value) {
  if (value.has_load()) return LoadJson(value.load());
  if (!value.has_put()) return nullptr;
  Json line = {{"key", value.put().key()}};
  AddValue(value.put().value(), &line);
  if (value.put().has_expires_at()) line["expires_at"] = TimeText(value.put().expires_at());
  return line;
}

}  // namespace lamppost::cli
