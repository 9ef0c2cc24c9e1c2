#include "clients/cpp/struct_json.h"

#include <cmath>
#include <optional>
#include <string>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/struct_from_json.h"
#include "services/common/text.h"

namespace lamppost::client {
namespace {

using google::protobuf::Struct;
using google::protobuf::Value;
using rpc::Json;

absl::Status NotUtf8() {
  return InvalidInput(reasons::kNotJson, "a string in the params is not valid UTF-8");
}

absl::Status TooDeep() {
  return InvalidInput(reasons::kJsonTooDeep,
                      absl::StrCat("JSON is nested more than ", rpc::kJsonDepthMax, " levels deep"));
}

absl::Status CheckStructAt(const Struct& value, size_t depth);

absl::Status CheckValueAt(const Value& value, size_t depth) {
  switch (value.kind_case()) {
    case Value::kStringValue:
      return IsUtf8(value.string_value()) ? absl::OkStatus() : NotUtf8();
    case Value::kNumberValue:
      if (std::isfinite(value.number_value())) return absl::OkStatus();
      return InvalidInput(reasons::kNotJson, "a number in the params is not finite");
    case Value::kStructValue:
      return CheckStructAt(value.struct_value(), depth + 1);
    case Value::kListValue:
      if (depth + 1 > rpc::kJsonDepthMax) return TooDeep();
      for (const Value& element : value.list_value().values()) {
        if (absl::Status status = CheckValueAt(element, depth + 1); !status.ok()) return status;
      }
      return absl::OkStatus();
    default:
      return absl::OkStatus();
  }
}

absl::Status CheckStructAt(const Struct& value, size_t depth) {
  if (depth > rpc::kJsonDepthMax) return TooDeep();
  for (const auto& [name, member] : value.fields()) {
    if (!IsUtf8(name)) return NotUtf8();
    if (absl::Status status = CheckValueAt(member, depth); !status.ok()) return status;
  }
  return absl::OkStatus();
}

Json StructAt(const Struct& value, size_t depth);

Json ValueAt(const Value& value, size_t depth) {
  if (depth > rpc::kJsonDepthMax) return nullptr;
  switch (value.kind_case()) {
    case Value::kNumberValue:
      return rpc::Normalised(value.number_value());
    case Value::kStringValue:
      return value.string_value();
    case Value::kBoolValue:
      return value.bool_value();
    case Value::kStructValue:
      return StructAt(value.struct_value(), depth);
    case Value::kListValue: {
      Json list = Json::array();
      for (const Value& element : value.list_value().values()) list.push_back(ValueAt(element, depth + 1));
      return list;
    }
    default:
      return nullptr;
  }
}

Json StructAt(const Struct& value, size_t depth) {
  Json object = Json::object();
  for (const auto& [name, member] : value.fields()) object[name] = ValueAt(member, depth + 1);
  return object;
}

}  // namespace

absl::StatusOr<Struct> StructFromJson(const Json& json) {
  if (!json.is_object()) return InvalidInput(reasons::kParamsInvalid, "the params are not a JSON object");
  if (rpc::DepthOf(json) > rpc::kJsonDepthMax) return TooDeep();
  if (!rpc::IsExact(json)) return CheckIntegers(json.dump(-1, ' ', false, Json::error_handler_t::replace));
  Struct value;
  FillStruct(json, &value);
  if (absl::Status status = CheckStruct(value); !status.ok()) return status;
  return value;
}

absl::Status CheckStruct(const Struct& params) {
  return CheckStructAt(params, 1);
}

Json JsonFromValue(const Value& value) {
  return ValueAt(value, 0);
}

Json JsonFromStruct(const Struct& value) {
  return StructAt(value, 0);
}

absl::Status CheckIntegers(absl::string_view json_text) {
  const std::optional<std::string> number = rpc::FindInexactInteger(json_text);
  if (!number) return absl::OkStatus();
  return InvalidInput(
      reasons::kParamsInvalid,
      absl::StrCat("the whole number ", *number,
                   " exceeds 2^53 and would be rounded, because numbers are doubles; send it as text"));
}

}  // namespace lamppost::client
