#include "services/server/json/message_writer.h"

#include <google/protobuf/duration.pb.h>
#include <google/protobuf/timestamp.pb.h>
#include <google/protobuf/util/time_util.h>

#include <algorithm>
#include <bit>
#include <cmath>
#include <cstdint>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/container/inlined_vector.h"
#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "absl/time/time.h"
#include "services/common/json_tokens.h"
#include "services/server/json/wire.h"

namespace lamppost {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::FieldDescriptor;
using google::protobuf::util::TimeUtil;

// Accepts only the shortest form, without spaces, a plus sign or leading zeros.
template <typename Integer>
std::optional<Integer> IntegerOfText(absl::string_view text) {
  Integer number = 0;
  if (!absl::SimpleAtoi(text, &number) || absl::AlphaNum(number).Piece() != text) return std::nullopt;
  return number;
}

// Returns the 64 bits of the number, as the wire format has them.
template <typename Integer>
std::optional<uint64_t> IntegerBitsOf(const nlohmann::json& value) {
  if (value.is_string()) return IntegerOfText<Integer>(value.get_ref<const std::string&>());
  if (!value.is_number_integer()) return std::nullopt;
  const bool fits = value.is_number_unsigned() ? std::in_range<Integer>(value.get<uint64_t>())
                                               : std::in_range<Integer>(value.get<int64_t>());
  if (!fits) return std::nullopt;
  return value.get<uint64_t>();
}

std::optional<uint64_t> DoubleBitsOf(const nlohmann::json& value) {
  if (!value.is_number()) return std::nullopt;
  const auto number = value.get<double>();
  if (value.is_number_integer() && std::abs(number) >= static_cast<double>(kExactIntegerMax))
    return std::nullopt;
  return std::bit_cast<uint64_t>(number);
}

std::optional<uint64_t> ScalarBitsOf(const FieldDescriptor& field, const nlohmann::json& value) {
  switch (field.type()) {
    case FieldDescriptor::TYPE_BOOL:
      return value.is_boolean() ? std::optional<uint64_t>(value.get<bool>()) : std::nullopt;
    case FieldDescriptor::TYPE_INT32:
      return IntegerBitsOf<int32_t>(value);
    case FieldDescriptor::TYPE_INT64:
      return IntegerBitsOf<int64_t>(value);
    case FieldDescriptor::TYPE_UINT32:
      return IntegerBitsOf<uint32_t>(value);
    case FieldDescriptor::TYPE_UINT64:
    case FieldDescriptor::TYPE_FIXED64:
      return IntegerBitsOf<uint64_t>(value);
    case FieldDescriptor::TYPE_DOUBLE:
      return DoubleBitsOf(value);
    case FieldDescriptor::TYPE_ENUM: {
      const auto* const name = value.get_ptr<const std::string*>();
      const auto* const named = name != nullptr ? field.enum_type()->FindValueByName(*name) : nullptr;
      return named != nullptr ? std::optional<uint64_t>(named->number()) : std::nullopt;
    }
    default:
      return std::nullopt;
  }
}

// Accepts both alphabets, with or without padding, but nothing that decoders treat differently, such as
// spaces.
std::optional<std::string> BytesOfBase64(absl::string_view text) {
  std::string bytes;
  const bool is_standard = absl::Base64Unescape(text, &bytes);
  if (!is_standard && !absl::WebSafeBase64Unescape(text, &bytes)) return std::nullopt;
  // If the end and the length are those of the encoded bytes, the text has no other character.
  const absl::string_view last_bytes = absl::string_view(bytes).substr(bytes.size() / 3 * 3);
  std::string end = is_standard ? absl::Base64Escape(last_bytes) : absl::WebSafeBase64Escape(last_bytes);
  if (!end.empty()) end.resize(absl::EndsWith(text, "=") ? 4 : last_bytes.size() + 1, '=');
  if (text.size() != bytes.size() / 3 * 4 + end.size() || !absl::EndsWith(text, end)) return std::nullopt;
  return bytes;
}

struct SecondsAndNanos {
  int64_t seconds = 0;
  int64_t nanos = 0;
};

// fraction: empty, or a point and one to nine digits.
std::optional<int64_t> NanosOf(absl::string_view fraction) {
  constexpr size_t kDigitsMax = 9;
  if (fraction.empty()) return 0;
  if (!absl::ConsumePrefix(&fraction, ".") || fraction.empty() || fraction.size() > kDigitsMax ||
      !absl::c_all_of(fraction, absl::ascii_isdigit)) {
    return std::nullopt;
  }
  int64_t nanos = 0;
  for (size_t i = 0; i < kDigitsMax; ++i) nanos = nanos * 10 + (i < fraction.size() ? fraction[i] - '0' : 0);
  return nanos;
}

// Such as "1.5s". Declines a negative duration.
std::optional<SecondsAndNanos> DurationOfText(absl::string_view text) {
  if (!absl::ConsumeSuffix(&text, "s")) return std::nullopt;
  const size_t point = std::min(text.find('.'), text.size());
  const std::optional<int64_t> seconds = IntegerOfText<int64_t>(text.substr(0, point));
  const std::optional<int64_t> nanos = NanosOf(text.substr(point));
  if (!seconds || !nanos || *seconds < 0 || *seconds > TimeUtil::kDurationMaxSeconds) return std::nullopt;
  return SecondsAndNanos{*seconds, *nanos};
}

// shape: has "0" for any digit.
bool HasShape(absl::string_view text, absl::string_view shape) {
  return std::ranges::equal(text, shape, [](char c, char wanted) {
    return wanted == '0' ? absl::ascii_isdigit(static_cast<unsigned char>(c)) : c == wanted;
  });
}

// Such as "2030-01-01T00:00:00.5Z", or with an offset. Declines a leap second, and a time before 1970.
std::optional<SecondsAndNanos> TimestampOfText(absl::string_view text) {
  constexpr absl::string_view kShape = "0000-00-00T00:00:00";
  const size_t zone_offset = text.find_first_of("Z+-", kShape.size());
  if (zone_offset == absl::string_view::npos) return std::nullopt;
  const absl::string_view whole = text.substr(0, kShape.size());
  const absl::string_view zone = text.substr(zone_offset);
  const std::optional<int64_t> nanos = NanosOf(text.substr(whole.size(), zone_offset - whole.size()));
  if (!nanos || !HasShape(whole, kShape) || absl::EndsWith(whole, "60")) return std::nullopt;
  if (zone != "Z" && !HasShape(zone, "+00:00") && !HasShape(zone, "-00:00")) return std::nullopt;
  absl::Time time;
  if (!absl::ParseTime(absl::RFC3339_full, text, &time, nullptr)) return std::nullopt;
  const int64_t seconds = absl::ToUnixSeconds(time);
  if (seconds < 0 || seconds > TimeUtil::kTimestampMaxSeconds) return std::nullopt;
  return SecondsAndNanos{seconds, *nanos};
}

const FieldDescriptor* FieldWithName(const Descriptor& type, const std::string& name) {
  for (int i = 0; i < type.field_count(); ++i) {
    if (type.field(i)->json_name() == name || type.field(i)->name() == name) return type.field(i);
  }
  return nullptr;
}

// Each function returns false to decline the whole message.
class MessageWriter {
 public:
  bool WriteMessage(const Descriptor& type, const nlohmann::json& value) {
    const auto* const text = value.get_ptr<const std::string*>();
    switch (type.well_known_type()) {
      case Descriptor::WELLKNOWNTYPE_UNSPECIFIED:
        return WriteFields(type, value);
      case Descriptor::WELLKNOWNTYPE_DURATION:
        return text != nullptr && WriteTime<google::protobuf::Duration>(DurationOfText(*text));
      case Descriptor::WELLKNOWNTYPE_TIMESTAMP:
        return text != nullptr && WriteTime<google::protobuf::Timestamp>(TimestampOfText(*text));
      default:
        return false;
    }
  }

  std::string Finish() && { return std::move(writer_).Finish(); }

 private:
  template <typename Message>
  bool WriteTime(const std::optional<SecondsAndNanos>& time) {
    if (!time) return false;
    writer_.WriteVarint(Message::kSecondsFieldNumber, time->seconds);
    writer_.WriteVarint(Message::kNanosFieldNumber, time->nanos);
    return true;
  }

  bool WriteFields(const Descriptor& type, const nlohmann::json& object) {
    if (!object.is_object()) return false;
    // A field has two names, and a oneof has several fields. Each may occur only once.
    absl::InlinedVector<const void*, 16> seen;
    for (const auto& [name, value] : object.get_ref<const nlohmann::json::object_t&>()) {
      const FieldDescriptor* const field = FieldWithName(type, name);
      if (field == nullptr) return false;
      const void* const oneof = field->containing_oneof();
      const void* const slot = oneof != nullptr ? oneof : field;
      if (absl::c_linear_search(seen, slot) || !WriteField(*field, value)) return false;
      seen.push_back(slot);
    }
    return true;
  }

  bool WriteField(const FieldDescriptor& field, const nlohmann::json& value) {
    if (value.is_null()) {  // It stands for an absent field, but is a value of its own for a Value.
      return field.message_type() == nullptr ||
             field.message_type()->well_known_type() != Descriptor::WELLKNOWNTYPE_VALUE;
    }
    if (field.is_map()) return WriteMap(field, value);
    if (!field.is_repeated()) return WriteOne(field, value);
    return value.is_array() &&
           absl::c_all_of(value, [&](const nlohmann::json& each) { return WriteOne(field, each); });
  }

  bool WriteMap(const FieldDescriptor& field, const nlohmann::json& object) {
    const Descriptor& entry_type = *field.message_type();
    if (!object.is_object() || entry_type.map_key()->type() != FieldDescriptor::TYPE_STRING) return false;
    for (const auto& [key, value] : object.get_ref<const nlohmann::json::object_t&>()) {
      const WireWriter::Nested entry = writer_.Begin(field.number());
      writer_.WriteBytes(kMapKeyNumber, key);
      if (!WriteOne(*entry_type.map_value(), value)) return false;
      writer_.End(entry);
    }
    return true;
  }

  bool WriteOne(const FieldDescriptor& field, const nlohmann::json& value) {
    if (field.type() == FieldDescriptor::TYPE_MESSAGE) {
      const WireWriter::Nested nested = writer_.Begin(field.number());
      if (!WriteMessage(*field.message_type(), value)) return false;
      writer_.End(nested);
      return true;
    }
    if (field.cpp_type() == FieldDescriptor::CPPTYPE_STRING)
      return value.is_string() && WriteString(field, value.get_ref<const std::string&>());
    const std::optional<uint64_t> bits = ScalarBitsOf(field, value);
    if (!bits) return false;
    if (field.type() == FieldDescriptor::TYPE_FIXED64 || field.type() == FieldDescriptor::TYPE_DOUBLE) {
      writer_.WriteFixed64(field.number(), *bits);
    } else {
      writer_.WriteVarint(field.number(), *bits);
    }
    return true;
  }

  bool WriteString(const FieldDescriptor& field, const std::string& text) {
    if (field.type() == FieldDescriptor::TYPE_STRING) {
      writer_.WriteBytes(field.number(), text);
      return true;
    }
    const std::optional<std::string> bytes = BytesOfBase64(text);
    if (bytes) writer_.WriteBytes(field.number(), *bytes);
    return bytes.has_value();
  }

  WireWriter writer_;
};

// Whether the library would read this integer as a double that may have lost digits.
bool IsRoundedInteger(const nlohmann::json& value) {
  double number = value.is_number_float() ? value.get<double>() : 0;
  const auto* const text = value.get_ptr<const std::string*>();
  if (text != nullptr &&
      (text->find_first_of(".eE") == std::string::npos || !absl::SimpleAtod(*text, &number)))
    return false;
  return std::abs(number) >= static_cast<double>(kExactIntegerMax);
}

// value: one value of the field, if that is repeated or a map.
absl::Status CheckRareFormOfValue(const FieldDescriptor& field, const nlohmann::json& value) {
  if (field.message_type() != nullptr) return CheckRareForms(value, *field.message_type());
  const bool has_64_bits = field.cpp_type() == FieldDescriptor::CPPTYPE_INT64 ||
                           field.cpp_type() == FieldDescriptor::CPPTYPE_UINT64;
  if (!has_64_bits || !IsRoundedInteger(value)) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat(field.name(), ": the number would be rounded; write it without a point or an exponent"));
}

absl::Status CheckRareFormsOfField(const FieldDescriptor& field, const nlohmann::json& value) {
  if (!field.is_repeated() || !(field.is_map() ? value.is_object() : value.is_array()))
    return CheckRareFormOfValue(field, value);
  absl::Status status;
  for (const nlohmann::json& each : value)
    status.Update(CheckRareFormOfValue(field.is_map() ? *field.message_type()->map_value() : field, each));
  return status;
}

}  // namespace

std::optional<std::string> OrdinaryMessageBytes(const nlohmann::json& value, const Descriptor& type) {
  MessageWriter writer;
  if (!writer.WriteMessage(type, value)) return std::nullopt;
  return std::move(writer).Finish();
}

absl::Status CheckRareForms(const nlohmann::json& value, const Descriptor& type) {
  const auto* const text = value.get_ptr<const std::string*>();
  if (absl::Time time; type.well_known_type() == Descriptor::WELLKNOWNTYPE_TIMESTAMP && text != nullptr &&
                       !absl::ParseTime(absl::RFC3339_full, *text, &time, nullptr)) {
    return absl::InvalidArgumentError(
        absl::StrCat(*text, " is not a valid time such as 2030-01-31T12:00:00Z"));
  }
  if (type.well_known_type() != Descriptor::WELLKNOWNTYPE_UNSPECIFIED || !value.is_object())
    return absl::OkStatus();
  for (const auto& [name, member] : value.get_ref<const nlohmann::json::object_t&>()) {
    const FieldDescriptor* const field = FieldWithName(type, name);
    if (field == nullptr) continue;
    if (name != field->name() && value.contains(field->name()))
      return absl::InvalidArgumentError(absl::StrCat(name, " and ", field->name(), " are the same field"));
    if (absl::Status status = CheckRareFormsOfField(*field, member); !status.ok()) return status;
  }
  return absl::OkStatus();
}

}  // namespace lamppost
