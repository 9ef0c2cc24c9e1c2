#include "clients/cli/io/elements_json.h"

#include <string>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "clients/cpp/client.h"
#include "services/common/text.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::cli {
namespace {

Json ElementJson(const std::string& type, const kv::v1::Element& element) {
  if (type == "list") return WordJson(element.value());
  if (type == "set") return WordJson(TextOrData(element.name()));
  Json words = Json::array({WordJson(TextOrData(element.name()))});
  if (type == "stream") {
    for (const absl::string_view word : kv::redis::DecodeStreamEntry(element.value().data()))
      words.push_back(WordJson(TextOrData(word)));
  } else {
    words.push_back(WordJson(element.value()));
  }
  return words;
}

bool ParseBytes(const Json& json, std::string* bytes) {
  kv::v1::Value value;
  if (!ParseWord(json, &value)) return false;
  *bytes = value.has_data() ? value.data() : value.text();
  return true;
}

bool ParseElement(const std::string& type, const Json& json, kv::v1::Element* element) {
  if (type == "list") return ParseWord(json, element->mutable_value());
  if (type == "set") return ParseBytes(json, element->mutable_name());
  if (!json.is_array() || json.size() < 2 || !ParseBytes(json[0], element->mutable_name())) return false;
  if (type != "stream") return json.size() == 2 && ParseWord(json[1], element->mutable_value());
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

// Returns the form of an element, or nothing for an unknown type.
absl::string_view ElementForm(const Json& type) {
  if (type == "list" || type == "set") return "a string";
  if (type == "map" || type == "sorted set") return "an array of two strings";
  return type == "stream" ? "an array of strings: the id, and pairs of a field and its value" : "";
}

}  // namespace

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

Json LoadJson(const kv::v1::LoadOperation& load) {
  const kv::v1::Elements& elements = load.elements();
  Json line = {{"key", load.key()}, {"type", elements.type()}};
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
  const auto type = line.find("type");
  if (type == line.end() || ElementForm(*type).empty())
    return absl::InvalidArgumentError("\"type\" is not map, set, list, sorted set or stream");
  elements->set_type(type->get<std::string>());
  const auto list = line.find("elements");
  if (list == line.end() || !list->is_array())
    return absl::InvalidArgumentError("\"elements\" is not an array");
  if (list->empty() && *type != "stream")
    return absl::InvalidArgumentError("only a stream can be empty; delete the key instead");
  for (const Json& element : *list) {
    if (ParseElement(elements->type(), element, elements->add_elements())) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("element ", elements->elements_size(), " is not ", ElementForm(*type)));
  }
  const auto stream = line.find("stream");
  if (stream == line.end() || (*type == "stream" && ParseStreamCounters(*stream, elements->mutable_stream())))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      "\"stream\" is only for the \"last_id\", \"max_deleted_id\" and \"entries_added\" of a stream");
}

}  // namespace lamppost::cli
