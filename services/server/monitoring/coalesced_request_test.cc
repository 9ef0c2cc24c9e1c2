#include "services/server/monitoring/coalesced_request.h"

#include <gtest/gtest.h>

#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "absl/time/clock.h"
#include "absl/time/time.h"

namespace lamppost {
namespace {

constexpr absl::Duration kShort = absl::Milliseconds(20);
constexpr absl::Duration kPatience = absl::Seconds(20);

TEST(CoalescedRequestTest, ReturnsTheAnswer) {
  CoalescedRequest<int> request([](CoalescedRequest<int>::AnswerFn answer) { answer(7); });
  EXPECT_EQ(request.Await(kPatience), 7);
}

TEST(CoalescedRequestTest, SendsNoSecondRequestWhileTheFirstIsPending) {
  std::vector<CoalescedRequest<int>::AnswerFn> requests;
  CoalescedRequest<int> request(
      [&requests](CoalescedRequest<int>::AnswerFn answer) { requests.push_back(std::move(answer)); });
  for (int i = 0; i < 3; ++i) EXPECT_EQ(request.Await(kShort), std::nullopt);
  ASSERT_EQ(requests.size(), 1u);
  requests[0](1);
  EXPECT_EQ(request.Await(kShort), std::nullopt) << "an earlier answer must not answer this call";
  ASSERT_EQ(requests.size(), 2u);
  requests[1](2);
}

TEST(CoalescedRequestTest, AcceptsTheAnswerToAPendingRequest) {
  CoalescedRequest<int>::AnswerFn first;
  CoalescedRequest<int> request([&first](CoalescedRequest<int>::AnswerFn answer) {
    if (first == nullptr) {
      first = std::move(answer);
    } else {
      answer(3);  // The first answer had arrived before the second call.
    }
  });
  EXPECT_EQ(request.Await(kShort), std::nullopt);
  std::thread late([&first] { first(3); });
  EXPECT_EQ(request.Await(kPatience), 3);
  late.join();
}

TEST(CoalescedRequestTest, ToleratesAnAnswerAfterItsDestruction) {
  CoalescedRequest<int>::AnswerFn pending;
  {
    CoalescedRequest<int> request(
        [&pending](CoalescedRequest<int>::AnswerFn answer) { pending = std::move(answer); });
    EXPECT_EQ(request.Await(kShort), std::nullopt);
  }
  pending(1);
}

}  // namespace
}  // namespace lamppost
