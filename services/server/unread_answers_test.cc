#include "services/server/unread_answers.h"

#include <grpcpp/grpcpp.h>
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "services/common/error.h"

namespace lamppost {
namespace {

TEST(UnreadAnswersTest, RejectsAConnectionUntilItsLargeResponsesAreFreed) {
  std::vector<std::string> resets;
  const auto answers = std::make_shared<UnreadAnswers>(
      4 << 20, [&resets](const std::string& peer) { resets.push_back(peer); });
  const grpc::CallbackServerContext caller;
  const auto respond = [&](size_t bytes) {
    const grpc::Slice slice(std::string(bytes, 'x'));
    return answers->Count(caller, grpc::ByteBuffer(&slice, 1));
  };
  std::vector<grpc::ByteBuffer> unread;
  for (int i = 0; i < 100'000; ++i) unread.push_back(respond(100));
  EXPECT_TRUE(answers->Check(caller).ok()) << "small responses do not count";
  unread.clear();

  unread.push_back(respond(2 << 20));
  EXPECT_EQ(unread[0].Length(), size_t{2} << 20);
  EXPECT_EQ(ErrorReason(answers->Check(caller)), "ANSWERS_UNREAD");
  unread.clear();
  EXPECT_TRUE(answers->Check(caller).ok());
  EXPECT_TRUE(resets.empty());

  for (int i = 0; i < 3; ++i) unread.push_back(respond(2 << 20));
  EXPECT_EQ(resets.size(), 1u) << "together, the connections exceed the limit";
}

}  // namespace
}  // namespace lamppost
