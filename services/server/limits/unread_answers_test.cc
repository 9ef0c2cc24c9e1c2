#include "services/server/limits/unread_answers.h"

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
      std::make_shared<BufferBudget>(4 << 20),
      [&resets](const std::string& peer, const std::string&) { resets.push_back(peer); });
  const grpc::CallbackServerContext caller;
  const auto respond = [&](size_t bytes) {
    const grpc::Slice slice(std::string(bytes, 'x'));
    return answers->Count(caller, grpc::ByteBuffer(&slice, 1));
  };
  std::vector<grpc::ByteBuffer> unread;
  for (int i = 0; i < 100'000; ++i) unread.push_back(respond(100));
  EXPECT_TRUE(answers->Check(caller, 0).ok()) << "small responses do not count";
  unread.clear();

  unread.push_back(respond(2 << 20));
  EXPECT_EQ(unread[0].Length(), size_t{2} << 20);
  EXPECT_EQ(ErrorReason(answers->Check(caller, 0)), "ANSWERS_UNREAD");
  unread.clear();
  EXPECT_TRUE(answers->Check(caller, 0).ok());
  EXPECT_TRUE(resets.empty());

  for (int i = 0; i < 3; ++i) unread.push_back(respond(2 << 20));
  EXPECT_FALSE(resets.empty()) << "together, the connections exceed the limit";
}

TEST(UnreadAnswersTest, AllowsOnlySmallResponsesUntilAClosedConnectionHasFreedItsMemory) {
  const auto answers = std::make_shared<UnreadAnswers>(std::make_shared<BufferBudget>(4 << 20),
                                                       [](const std::string&, const std::string&) {});
  const grpc::CallbackServerContext caller;
  std::shared_ptr<void> held = answers->Hold("another", 6 << 20);
  EXPECT_TRUE(answers->Check(caller, 1000).ok());
  EXPECT_EQ(ErrorReason(answers->Check(caller, 1 << 20)), "ANSWERS_UNREAD");
  held.reset();
  EXPECT_TRUE(answers->Check(caller, 1 << 20).ok());
}

}  // namespace
}  // namespace lamppost
