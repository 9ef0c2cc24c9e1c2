#include "services/rpc/core/request_id.h"

#include <optional>
#include <string>

#include "gtest/gtest.h"
#include "services/common/error.h"

namespace lamppost::rpc {
namespace {

constexpr char kUuid[] = "0190f3c2-7a8b-7c3d-9e4f-0123456789ab";

TEST(RequestIdTest, ParsesUuidsInEitherCase) {
  EXPECT_EQ(ToString(*ParseRequestId(kUuid)), kUuid);
  EXPECT_EQ(*ParseRequestId("0190F3C2-7A8B-7C3D-9E4F-0123456789AB"), *ParseRequestId(kUuid));
  EXPECT_EQ(CanonicalRequestId("0190F3C2-7A8B-7C3D-9E4F-0123456789AB"), kUuid);
  EXPECT_EQ(ParseRequestId(kUuid)->minted_ms(), 0x0190f3c27a8b);
}

TEST(RequestIdTest, DerivesAStableUuidFromAnyOtherText) {
  const RequestId id = *ParseRequestId("nightly-2026-12-18");
  // Records are stored under this id, so it must never change.
  EXPECT_EQ(ToString(id), "ea064ee4-aa25-8d0c-a6af-838af519a99d");
  EXPECT_EQ(id.minted_ms(), std::nullopt);
  EXPECT_EQ(*ParseRequestId(ToString(id)), id);
  EXPECT_NE(*ParseRequestId("Nightly-2026-12-18"), id);
  EXPECT_EQ(CanonicalRequestId("Nightly-2026-12-18"), "Nightly-2026-12-18");
  for (const std::string& name : {std::string("7"), std::string("-"), std::string(kRequestIdBytesMax, '~'),
                                  std::string(kUuid, 35), "{" + std::string(kUuid) + "}"}) {
    EXPECT_TRUE(ParseRequestId(name).ok()) << name;
    EXPECT_EQ(ParseRequestId(name)->minted_ms(), std::nullopt) << name;
  }
}

TEST(RequestIdTest, NamesNoFileOutsideOfADirectory) {
  for (const char* text : {"/etc/job", "../job", "a/../../job", ".."})
    EXPECT_EQ(ErrorReason(ParseRequestId(text).status()), "REQUEST_ID_INVALID") << text;
  for (const char* text : {"deploy/v1", "v1..v2", "a/..b"}) EXPECT_TRUE(ParseRequestId(text).ok()) << text;
}

TEST(RequestIdTest, RejectsEmptyAndInvalidIds) {
  EXPECT_EQ(ErrorReason(ParseRequestId("").status()), "REQUEST_ID_MISSING");
  for (const std::string& text :
       {std::string("two words"), std::string("line\n"), std::string("caf\xc3\xa9"), std::string("a\0b", 3),
        std::string(kRequestIdBytesMax + 1, 'i'), std::string("00000000-0000-0000-0000-000000000000")}) {
    EXPECT_EQ(ErrorReason(ParseRequestId(text).status()), "REQUEST_ID_INVALID") << text;
  }
}

}  // namespace
}  // namespace lamppost::rpc
