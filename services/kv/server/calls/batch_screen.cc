#include "services/kv/server/calls/batch_screen.h"

#include <google/protobuf/io/coded_stream.h>
#include <grpcpp/support/proto_buffer_reader.h>

#include <algorithm>
#include <array>
#include <cstdint>

#include "absl/strings/str_cat.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/server/codec/codec.h"

namespace lamppost::kv {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::FieldDescriptor;
using google::protobuf::io::CodedInputStream;

// Looks the types up only once, because descriptor() costs more than reading a field.
template <typename... Messages>
bool IsOneOf(const Descriptor* type) {
  static const std::array kTypes = {Messages::descriptor()...};
  return std::ranges::contains(kTypes, type);
}

// Whether the lists of this message consist of the names that kNamesMax limits.
bool ListsNames(const Descriptor* type) {
  return IsOneOf<v1::UpdateMapRequest, v1::UpdateSetRequest, v1::UpdateMapOperation, v1::UpdateSetOperation,
                 v1::Elements>(type);
}

// Whether this message is the whole map or set of a Put.
bool ListsElements(const Descriptor* type) {
  return IsOneOf<v1::MapValue, v1::SetValue>(type);
}

// Whether this message can contain such lists. No entry of a map is read, so the depth is limited.
bool LeadsToLists(const Descriptor* type) {
  return ListsNames(type) || ListsElements(type) ||
         IsOneOf<v1::WriteOperation, v1::LoadOperation, v1::PutOperation, v1::Value>(type);
}

// Reads protobuf's wire format: https://protobuf.dev/programming-guides/encoding/
class EntryCounter {
 public:
  EntryCounter(CodedInputStream* in, uint64_t command_bytes_max)
      : in_(*in), command_bytes_max_(command_bytes_max) {}

  // The first limit that the entries so far exceed.
  absl::Status CheckCounts() const {
    if (operations_ > kOperationsMax) {
      return InvalidInput(reasons::kBatchTooLarge, absl::StrCat("the batch has more than the allowed ",
                                                                kOperationsMax, " operations; split it"));
    }
    if (names_ > kNamesMax) return TooManyNames();
    return elements_ * VersionMemoryBytes(0, 0) > command_bytes_max_ ? CommandTooLarge(command_bytes_max_)
                                                                     : absl::OkStatus();
  }

  // Reads the fields of a message. Returns false as soon as one is malformed, or a limit is exceeded.
  bool ReadMessage(const Descriptor* type) {
    while (const uint32_t tag = in_.ReadTag()) {
      if (!ReadField(type, tag) || !CheckCounts().ok()) return false;
    }
    return true;
  }

 private:
  enum WireType : uint8_t { kVarint = 0, kFixed64 = 1, kWithLength = 2, kFixed32 = 5 };

  bool ReadField(const Descriptor* type, uint32_t tag) {
    uint64_t ignored = 0;
    switch (tag & 7) {
      case kVarint:
        return in_.ReadVarint64(&ignored);
      case kFixed64:
        return in_.Skip(8);
      case kFixed32:
        return in_.Skip(4);
      case kWithLength:
        return ReadContent(type->FindFieldByNumber(static_cast<int>(tag >> 3)));
      default:
        return false;
    }
  }

  // `field`: null if the type does not have it.
  bool ReadContent(const FieldDescriptor* field) {
    int bytes = 0;
    if (!in_.ReadVarintSizeAsInt(&bytes)) return false;
    if (field == nullptr) return in_.Skip(bytes);
    if (IsOneOf<v1::WriteOperation>(field->message_type())) ++operations_;
    if (field->is_repeated() && ListsNames(field->containing_type())) ++names_;
    if (ListsElements(field->containing_type())) ++elements_;
    if (!LeadsToLists(field->message_type())) return in_.Skip(bytes);
    const CodedInputStream::Limit outer = in_.PushLimit(bytes);
    const bool is_read = ReadMessage(field->message_type());
    in_.PopLimit(outer);
    return is_read;
  }

  CodedInputStream& in_;
  const uint64_t command_bytes_max_;
  size_t operations_ = 0;
  size_t names_ = 0;
  uint64_t elements_ = 0;
};

}  // namespace

absl::Status BatchScreen::Check(const Descriptor* type, const grpc::ByteBuffer& request) const {
  if (request.Length() <= kUnscreenedBytesMax) return absl::OkStatus();
  grpc::ByteBuffer own(request);  // Shares the slices.
  grpc::ProtoBufferReader reader(&own);
  CodedInputStream in(&reader);
  EntryCounter counter(&in, command_bytes_max_);
  counter.ReadMessage(type);
  return counter.CheckCounts();
}

}  // namespace lamppost::kv
