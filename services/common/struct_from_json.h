// Converts nlohmann's JSON to protobuf's Struct and Value. Pure and thread-safe.
//
// The message must be empty. Objects and arrays below `depth_left` levels become null.
#ifndef LAMPPOST_SERVICES_COMMON_STRUCT_FROM_JSON_H_
#define LAMPPOST_SERVICES_COMMON_STRUCT_FROM_JSON_H_

#include <google/protobuf/struct.pb.h>

#include <cstddef>
#include <cstdint>
#include <string>

namespace lamppost {

template <typename Json>
void FillValue(const Json& json, google::protobuf::Value* message, size_t depth_left = SIZE_MAX);

template <typename Json>
void FillStruct(const Json& object, google::protobuf::Struct* message, size_t depth_left = SIZE_MAX) {
  for (const auto& [name, member] : object.items())
    FillValue(member, &(*message->mutable_fields())[name], depth_left - 1);
}

template <typename Json>
void FillValue(const Json& json, google::protobuf::Value* message, size_t depth_left) {
  if (json.is_string()) {
    message->set_string_value(json.template get_ref<const std::string&>());
  } else if (json.is_boolean()) {
    message->set_bool_value(json.template get<bool>());
  } else if (json.is_number()) {
    message->set_number_value(json.template get<double>());
  } else if (json.is_object() && depth_left > 0) {
    FillStruct(json, message->mutable_struct_value(), depth_left);
  } else if (json.is_array() && depth_left > 0) {
    google::protobuf::ListValue* const list = message->mutable_list_value();
    for (const Json& element : json) FillValue(element, list->add_values(), depth_left - 1);
  } else {
    message->set_null_value(google::protobuf::NULL_VALUE);
  }
}

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_STRUCT_FROM_JSON_H_
