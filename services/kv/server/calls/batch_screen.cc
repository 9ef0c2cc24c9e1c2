#include "services/kv/server/calls/batch_screen.h"

#include <google/protobuf/io/coded_stream.h>
#include <grpcpp/support/proto_buffer_reader.h>

#include <cstdint>

#include "absl/strings/str_cat.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/codec/codec.h"

namespace lamppost::kv {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::FieldDescriptor;
using google::protobuf::io::CodedInputStream;

// Whether the lists of this message consist of the names that kNamesMax limits.
bool ListsNames(const Descriptor* type) {
  return type == v1::UpdateMapRequest::descriptor() || type == v1::UpdateSetRequest::descriptor() ||
         type == v1::UpdateMapOperation::descriptor() || type == v1::UpdateSetOperation::descriptor() ||
         type == v1::Elements::descriptor();
}

// Whether this message can contain such lists. None of these types contains itself.
bool LeadsToNames(const Descriptor* type) {
  return ListsNames(type) || type == v1::WriteOperation::descriptor() ||
         type == v1::LoadOperation::descriptor();
}

// Reads protobuf's wire format: https://protobuf.dev/programming-guides/encoding/
class EntryCounter {
 public:
  explicit EntryCounter(CodedInputStream* in) : in_(*in) {}

  bool has_too_many_operations() const { return operations_ > kOperationsMax; }
  bool has_too_many_names() const { return names_ > kNamesMax; }

  // Reads the fields of a message. Returns false as soon as one is malformed, or a limit is exceeded.
  bool ReadMessage(const Descriptor* type) {
    while (const uint32_t tag = in_.ReadTag()) {
      if (!ReadField(type, tag) || has_too_many_operations() || has_too_many_names()) return false;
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
    if (field->message_type() == v1::WriteOperation::descriptor()) ++operations_;
    if (field->is_repeated() && ListsNames(field->containing_type())) ++names_;
    if (!LeadsToNames(field->message_type())) return in_.Skip(bytes);
    const CodedInputStream::Limit outer = in_.PushLimit(bytes);
    const bool is_read = ReadMessage(field->message_type());
    in_.PopLimit(outer);
    return is_read;
  }

  CodedInputStream& in_;
  size_t operations_ = 0;
  size_t names_ = 0;
};

}  // namespace

absl::Status ScreenBatch(const Descriptor* type, const grpc::ByteBuffer& request) {
  if (request.Length() <= kUnscreenedBytesMax) return absl::OkStatus();
  grpc::ByteBuffer own(request);  // Shares the slices.
  grpc::ProtoBufferReader reader(&own);
  CodedInputStream in(&reader);
  EntryCounter counter(&in);
  counter.ReadMessage(type);
  if (counter.has_too_many_operations()) {
    return InvalidInput(reasons::kBatchTooLarge, absl::StrCat("the batch has more than the allowed ",
                                                              kOperationsMax, " operations; split it"));
  }
  return counter.has_too_many_names() ? TooManyNames() : absl::OkStatus();
}

}  // namespace lamppost::kv
