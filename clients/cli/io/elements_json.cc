#include "clients/cli/io/elements_json.h"

#include <string>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "clients/cpp/client.h"
#include "services/common/enum_word.h"
#include "services/common/text.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::cli {
namespace {

bool ParseBytes(const Json& json, std::string* bytes) {
  kv::v1::Value value;
  if (!ParseWord(json, &value)) return false;
  *bytes = value.has_data() ? value.data() : value.text();
  return true;
}

bool ParseElement(kv::v1::ValueType type, const Json& json, kv::v1::Element* element) {
  if (type == kv::v1::VALUE_TYPE_LIST) return ParseWord(json, element->mutable_value());
  if (type == kv::v1::VALUE_TYPE_SET) return ParseBytes(json, element->mutable_name());
  if (!json.is_array() || json.size() < 2 || !ParseBytes(json[0], element->mutable_name())) return false;
  if (type != kv::v1::VALUE_TYPE_STREAM)
    return json.size() == 2 && ParseWord(json[1], element->mutable_value());
  std::vector<std::string> words;
  for (size_t i = 1; i < json.size(); ++i) {
    if (!ParseBytes(json[i], &words.emplace_back())) return false;
  }
  element->mutable_value()->set_data(kv::redis::EncodeStreamEntry(words));
  return words.size() % 2 == 0;
}

bool ParseStreamCounters(const Json& json, kv::v1::StreamCounters* counters) {
  if (!json.is_object()) return false;
  for (const auto& [name, value] : json.items()) {
    if (name == "last_id" && value.is_string()) {
      counters->set_last_id(value.get<std::string>());
    } else if (name == "max_deleted_id" && value.is_string()) {
      counters->set_max_deleted_id(value.get<std::string>());
    } else if (name == "entries_added" && value.is_number_unsigned()) {
      counters->set_entries_added(value.get<uint64_t>());
    } else {
      return false;
    }
  }
  return true;
}

// Returns the form of an element, or nothing if the type is no collection.
absl::string_view ElementForm(kv::v1::ValueType type) {
  if (type == kv::v1::VALUE_TYPE_LIST || type == kv::v1::VALUE_TYPE_SET) return "a string";
  if (type == kv::v1::VALUE_TYPE_MAP || type == kv::v1::VALUE_TYPE_SORTED_SET)
    return "an array of two strings";
  return type == kv::v1::VALUE_TYPE_STREAM ? "an array of strings: the id, and pairs of a field and its value"
                                           : "";
}

}  // namespace

std::string TypeName(kv::v1::ValueType type) {
  return absl::StrReplaceAll(EnumWord(type), {{"_", " "}});
}

kv::v1::ValueType TypeNamed(absl::string_view name) {
  for (int number = kv::v1::ValueType_MIN; number <= kv::v1::ValueType_MAX; ++number) {
    const auto type = static_cast<kv::v1::ValueType>(number);
    if (TypeName(type) == name) return type;
  }
  return kv::v1::VALUE_TYPE_UNSPECIFIED;
}

kv::v1::Value TextOrData(absl::string_view bytes) {
  return IsUtf8(bytes) ? client::TextValue(std::string(bytes)) : client::DataValue(std::string(bytes));
}

Json WordJson(const kv::v1::Value& value) {
  return value.has_data() ? Json{{"data", absl::Base64Escape(value.data())}} : Json(value.text());
}

bool ParseWord(const Json& json, kv::v1::Value* value) {
  if (json.is_string()) {
    value->set_text(json.get<std::string>());
    return true;
  }
  const auto data = json.find("data");
  return data != json.end() && json.size() == 1 && data->is_string() &&
         absl::Base64Unescape(data->get<std::string>(), value->mutable_data());
}

std::vector<kv::v1::Value> ElementWords(kv::v1::ValueType type, const kv::v1::Element& element) {
  if (type == kv::v1::VALUE_TYPE_LIST) return {element.value()};
  std::vector<kv::v1::Value> words = {TextOrData(element.name())};
  if (type == kv::v1::VALUE_TYPE_STREAM) {
    for (const absl::string_view word : kv::redis::DecodeStreamEntry(element.value().data()))
      words.push_back(TextOrData(word));
  } else if (type != kv::v1::VALUE_TYPE_SET) {
    words.push_back(element.value());
  }
  return words;
}

Json ElementJson(kv::v1::ValueType type, const kv::v1::Element& element) {
  if (type == kv::v1::VALUE_TYPE_LIST) return WordJson(element.value());
  if (type == kv::v1::VALUE_TYPE_SET) return WordJson(TextOrData(element.name()));
  Json words = Json::array();
  for (const kv::v1::Value& word : ElementWords(type, element)) words.push_back(WordJson(word));
  return words;
}

void AddGroupElement(const kv::GroupElement& element, kv::v1::Elements* stream) {
  const kv::redis::GroupEntry entry = kv::redis::EncodeGroupEntry(element);
  kv::v1::Element* const added = stream->add_elements();
  added->set_name(entry.id);
  added->mutable_value()->set_data(entry.bytes);
}

Json LoadJson(const kv::v1::LoadOperation& load) {
  const kv::v1::Elements& elements = load.elements();
  Json line = {{"key", load.key()}, {"type", TypeName(elements.type())}};
  if (!load.replace()) line["append"] = true;
  Json& list = line["elements"] = Json::array();
  for (const kv::v1::Element& element : elements.elements())
    list.push_back(ElementJson(elements.type(), element));
  if (elements.has_stream()) {
    line["stream"] = {{"last_id", elements.stream().last_id()},
                      {"max_deleted_id", elements.stream().max_deleted_id()},
                      {"entries_added", elements.stream().entries_added()}};
  }
  if (load.has_expires_at()) line["expires_at"] = TimeText(load.expires_at());
  return line;
}

absl::Status ParseElements(const Json& line, kv::v1::Elements* elements) {
  const auto name = line.find("type");
  const kv::v1::ValueType type = name != line.end() && name->is_string() ? TypeNamed(name->get<std::string>())
                                                                         : kv::v1::VALUE_TYPE_UNSPECIFIED;
  if (ElementForm(type).empty())
    return absl::InvalidArgumentError("\"type\" is not map, set, list, sorted set or stream");
  elements->set_type(type);
  const auto list = line.find("elements");
  if (list == line.end() || !list->is_array())
    return absl::InvalidArgumentError("\"elements\" is not an array");
  if (list->empty() && type != kv::v1::VALUE_TYPE_STREAM)
    return absl::InvalidArgumentError("only a stream can be empty; delete the key instead");
  for (const Json& element : *list) {
    if (ParseElement(type, element, elements->add_elements())) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("element ", elements->elements_size(), " is not ", ElementForm(type)));
  }
  const auto stream = line.find("stream");
  if (stream == line.end() ||
      (type == kv::v1::VALUE_TYPE_STREAM && ParseStreamCounters(*stream, elements->mutable_stream())))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      "\"stream\" is only for the \"last_id\", \"max_deleted_id\" and \"entries_added\" of a stream");
}

}  // namespace lamppost::cli
