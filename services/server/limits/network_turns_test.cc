#include "services/server/limits/network_turns.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost {
namespace {

TEST(NetworkTurnsTest, ANetworkWithMuchWorkDelaysAnotherByOnePiece) {
  NetworkTurns turns;
  std::string order;
  for (const char name : std::string("abcd")) turns.Add(1, [&order, name] { order += name; });
  for (const char name : std::string("XY")) turns.Add(2, [&order, name] { order += name; });
  while (!turns.empty()) turns.Take()();
  EXPECT_EQ(order, "aXbYcd");
}

}  // namespace
}  // namespace lamppost
