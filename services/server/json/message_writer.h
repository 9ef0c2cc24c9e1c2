// Translates the ordinary forms of the JSON mapping of Protocol Buffers to the wire format
// (https://protobuf.dev/programming-guides/json). Pure and thread-safe.
//
// The library's translator needs the message as text, and describes all its types anew for each message. So
// it receives only what this module declines: mistakes, unknown fields, and rare forms such as 2e0 for an
// integer.
#ifndef LAMPPOST_SERVICES_SERVER_JSON_MESSAGE_WRITER_H_
#define LAMPPOST_SERVICES_SERVER_JSON_MESSAGE_WRITER_H_

#include <google/protobuf/descriptor.h>

#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>

#include "absl/status/status.h"

namespace lamppost {

// Returns the bytes of a message that equals the library's result, or nothing. Declines a Struct.
// REQUIRES: a parser has limited the depth of the value.
std::optional<std::string> OrdinaryMessageBytes(const nlohmann::json& value,
                                                const google::protobuf::Descriptor& type);

// Returns INVALID_ARGUMENT for the declined forms whose meaning the library would change: a field under both
// of its names, a large integer with a fraction or an exponent, and a date that does not exist.
// REQUIRES: as above.
absl::Status CheckRareForms(const nlohmann::json& value, const google::protobuf::Descriptor& type);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_JSON_MESSAGE_WRITER_H_
