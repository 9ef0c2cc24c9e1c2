// Turns lamppost-kv into a node of a later release, without compiling it again. The linker sends the calls of
// three functions here (--wrap in BUILD.bazel), and these change what the node sends to its peer and witness:
//
// - Each internal message, also a nested one, gets an additional field. Its protocol version is the next one.
// - The file `news` in the working directory may have one word. With the name of an enum, all fields of that
//   type get an additional value. With "distant", the version is beyond the range of this release.
//
// The file `extended` collects the names of the messages that have got the field.
#include <google/protobuf/descriptor.h>
#include <google/protobuf/message.h>
#include <google/protobuf/unknown_field_set.h>
#include <grpcpp/support/byte_buffer.h>

#include <fstream>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "lamppost/kv/internal/v1/protocol_version.pb.h"
#include "services/kv/core/value/protocol_version.h"

namespace lamppost::kv {
namespace {

using google::protobuf::FieldDescriptor;
using google::protobuf::Message;
using google::protobuf::MessageLite;

constexpr int kNewField = 2000;
constexpr int kNewValue = 99;

std::string News() {
  std::string word;
  std::ifstream("news") >> word;
  return word;
}

ProtocolVersion LaterVersion(const std::string& news) {
  const uint32_t oldest = kProtocolVersion.current + (news == "distant" ? 1 : 0);
  return {.current = oldest + 1, .oldest = oldest};
}

bool IsInternal(const Message& message) {
  return absl::StartsWith(message.GetDescriptor()->full_name(), "lamppost.kv.internal.");
}

void Extend(const std::string& news, Message* message, std::ofstream* names) {
  if (!IsInternal(*message)) return;
  const google::protobuf::Descriptor& type = *message->GetDescriptor();
  const google::protobuf::Reflection& fields = *message->GetReflection();
  *names << type.name() << std::endl;
  fields.MutableUnknownFields(message)->AddVarint(kNewField, kNewValue);
  if (auto* const version = dynamic_cast<internal::v1::ProtocolVersion*>(message)) {
    version->set_current(LaterVersion(news).current);
    version->set_oldest(LaterVersion(news).oldest);
  }
  for (int i = 0; i < type.field_count(); ++i) {
    const FieldDescriptor* const field = type.field(i);
    if (field->enum_type() != nullptr && field->enum_type()->name() == news)
      fields.SetEnumValue(message, field, kNewValue);
    if (field->message_type() == nullptr || field->is_map()) continue;
    if (field->is_repeated()) {
      for (int each = 0; each < fields.FieldSize(*message, field); ++each)
        Extend(news, fields.MutableRepeatedMessage(message, field, each), names);
    } else if (fields.HasField(*message, field)) {
      Extend(news, fields.MutableMessage(message, field), names);
    }
  }
}

// Returns null for a public message, and for the last piece of a Sync, which has only the checksum.
std::unique_ptr<Message> Extended(const MessageLite& original) {
  const auto* const message = dynamic_cast<const Message*>(&original);
  if (message == nullptr || !IsInternal(*message)) return nullptr;
  const FieldDescriptor* const checksum = message->GetDescriptor()->FindFieldByName("checksum");
  if (checksum != nullptr && message->GetReflection()->HasField(*message, checksum)) return nullptr;
  std::unique_ptr<Message> copy(message->New());
  copy->CopyFrom(*message);
  std::ofstream names("extended", std::ios::app);
  Extend(News(), copy.get(), &names);
  return copy;
}

}  // namespace

// BUILD.bazel defines the names of the symbols.
std::string RealSerialize(const MessageLite* message) asm("__real_" SERIALIZE_AS_STRING);
std::string Serialize(const MessageLite* message) asm("__wrap_" SERIALIZE_AS_STRING);
grpc::ByteBuffer RealBytes(const MessageLite& message) asm("__real_" MESSAGE_BYTES);
grpc::ByteBuffer Bytes(const MessageLite& message) asm("__wrap_" MESSAGE_BYTES);
std::string RealWord(const ProtocolVersion& version) asm("__real_" TO_WORD);
std::string Word(const ProtocolVersion& version) asm("__wrap_" TO_WORD);

std::string Serialize(const MessageLite* message) {
  const std::unique_ptr<Message> extended = Extended(*message);
  return RealSerialize(extended ? extended.get() : message);
}

grpc::ByteBuffer Bytes(const MessageLite& message) {
  const std::unique_ptr<Message> extended = Extended(message);
  return RealBytes(extended ? *extended : message);
}

// For forwarded calls, tunnels and the witness's record.
std::string Word(const ProtocolVersion&) {
  return RealWord(LaterVersion(News())) + ",more";
}

}  // namespace lamppost::kv
