#include "services/server/grpc/message_bytes.h"

#include <google/protobuf/struct.pb.h>
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "services/common/error.h"

namespace lamppost {
namespace {

using google::protobuf::Struct;
using google::protobuf::Value;

std::string Text(const grpc::ByteBuffer& buffer) {
  std::vector<grpc::Slice> slices;
  std::string text;
  EXPECT_TRUE(buffer.Dump(&slices).ok());
  for (const grpc::Slice& slice : slices) text.append(slice.begin(), slice.end());
  return text;
}

grpc::ByteBuffer Buffer(const std::string& text) {
  const grpc::Slice slice(text);
  return grpc::ByteBuffer(&slice, 1);
}

TEST(MessageBytesTest, EqualMapsHaveEqualBytes) {
  Struct up;
  Struct down;
  for (int i = 0; i < 50; ++i) (*up.mutable_fields())[std::to_string(i)].set_number_value(i);
  for (int i = 49; i >= 0; --i) (*down.mutable_fields())[std::to_string(i)].set_number_value(i);
  EXPECT_EQ(Text(MessageBytes(up)), Text(MessageBytes(down)));
  Struct again;
  ASSERT_TRUE(ParseMessage(MessageBytes(up), &again).ok());
  EXPECT_EQ(again.fields_size(), 50);
}

TEST(MessageBytesTest, AnEmptyMessageHasNoBytes) {
  EXPECT_EQ(Text(MessageBytes(Struct())), "");
  Struct message;
  (*message.mutable_fields())["old"].set_bool_value(true);
  EXPECT_TRUE(ParseMessage(grpc::ByteBuffer(), &message).ok());
  EXPECT_EQ(message.fields_size(), 0);
  EXPECT_TRUE(ParseMessage(Buffer(""), &message).ok());
}

TEST(MessageBytesTest, ParsesDeeperNestingThanTheProtobufDefault) {
  Value value;
  Value* inner = &value;
  // Each level takes two messages.
  for (int i = 0; i < 150; ++i) inner = inner->mutable_list_value()->add_values();
  inner->set_bool_value(true);
  Value read;
  EXPECT_TRUE(ParseMessage(MessageBytes(value), &read).ok());
  for (int i = 0; i < 100; ++i) inner = inner->mutable_list_value()->add_values();
  inner->set_bool_value(true);
  EXPECT_EQ(ErrorReason(ParseMessage(MessageBytes(value), &read)), "REQUEST_UNREADABLE");
}

TEST(MessageBytesTest, RejectsInvalidBytes) {
  Value value;
  // The second string is truncated.
  for (const std::string& bytes : {std::string("\xff\xff"), std::string("\x1a\x05hi"),
                                   std::string("\x1a\x01\xff"), std::string("\x0c")}) {
    EXPECT_EQ(ErrorReason(ParseMessage(Buffer(bytes), &value)), "REQUEST_UNREADABLE");
  }
}

}  // namespace
}  // namespace lamppost
