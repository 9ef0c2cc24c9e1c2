// Expire and conditions at one node: their answers, their errors and the roles that they need.
#include <atomic>
#include <string>
#include <thread>

#include "tests/integration/merging/fixture.h"
#include "tests/integration/testing/tls_files.h"

namespace lamppost::testing {
namespace {

constexpr char kConditionFailed[] = "FAILED_PRECONDITION CONDITION_FAILED";

class Calls : public MergingTest {
 protected:
  void SetUp() override { Start({"A"}); }
};

TEST_F(Calls, ExpireChangesOnlyTheExpiry) {
  const auto put = Put("A", "x", "v");
  const auto renewed = Call("A", &Kv::Expire, "key: 'x' ttl {seconds: 3600} return_value: true");
  EXPECT_TRUE(renewed.found());
  EXPECT_EQ(renewed.value().text(), "v");
  EXPECT_GT(renewed.version().counter(), put.version().counter());
  EXPECT_EQ(renewed.expires_at().seconds(), Get("A", "x").expires_at().seconds());
  EXPECT_NEAR(TtlSeconds("A", "x"), 3600, 100);

  const auto kept = Call("A", &Kv::Expire, "key: 'x' ttl {seconds: 600} if_no_expiry: true");
  EXPECT_TRUE(kept.found());
  EXPECT_FALSE(kept.has_version());
  EXPECT_FALSE(kept.has_value());
  EXPECT_EQ(kept.expires_at().seconds(), renewed.expires_at().seconds());

  Call("A", &Kv::Expire, "key: 'x'", ExpiresAt(absl::Now() + absl::Seconds(600)));
  EXPECT_NEAR(TtlSeconds("A", "x"), 600, 100);
  EXPECT_FALSE(Call("A", &Kv::Expire, "key: 'x' persist: true").has_expires_at());
  EXPECT_EQ(TtlSeconds("A", "x"), -1);
  EXPECT_EQ(client("A")->Text("x"), "v");
}

TEST_F(Calls, ExpireNeverCreatesAKey) {
  Put("A", "expired", "v", "expires_at {seconds: 1}");
  for (const char* key : {"unknown", "expired"}) {
    const auto response = Call("A", &Kv::Expire, "key: '", key, "' persist: true return_value: true");
    EXPECT_FALSE(response.found() || response.has_version() || response.has_value()) << key;
    EXPECT_FALSE(Get("A", key).found()) << key;
  }
}

TEST_F(Calls, ExpiryInThePastDeletes) {
  for (const char* expiry : {"ttl {}", "ttl {seconds: -1}", "expires_at {}", "expires_at {seconds: 1}"}) {
    Put("A", "x", "v");
    const auto response = Call("A", &Kv::Expire, "key: 'x' return_value: true ", expiry);
    EXPECT_TRUE(response.found()) << expiry;
    EXPECT_EQ(response.value().text(), "v") << expiry;
    EXPECT_FALSE(response.has_expires_at()) << expiry;
    EXPECT_FALSE(Get("A", "x").found()) << expiry;
  }
}

TEST_F(Calls, RetriesAreReplayed) {
  constexpr char kCreate[] = "condition {exists: false} request_id: 'create'";
  Put("A", "x", "v", kCreate);
  EXPECT_TRUE(Put("A", "x", "v", kCreate).replayed()) << "a write must not fail because of its own effect";

  constexpr char kRenew[] = "key: 'x' ttl {seconds: 600} return_value: true request_id: 'renew'";
  Call("A", &Kv::Expire, kRenew);
  Call("A", &Kv::Expire, "key: 'x' persist: true");
  const auto retry = Call("A", &Kv::Expire, kRenew);
  EXPECT_TRUE(retry.replayed() && retry.found());
  EXPECT_EQ(retry.value().text(), "v");
  EXPECT_EQ(TtlSeconds("A", "x"), -1);
  EXPECT_EQ(ErrorOf("A", &Kv::Expire, "key: 'x' persist: true request_id: 'renew'"),
            "INVALID_ARGUMENT REQUEST_ID_REUSED");
}

TEST_F(Calls, EveryWriteChecksItsCondition) {
  const std::string stale = "condition {" + Field("version", Put("A", "x", "1").version()) + "}";
  Put("A", "x", "2", stale);
  Put("A", "expired", "1", "expires_at {seconds: 1}");
  for (const std::string& fields : {"key: 'x' " + stale, std::string("key: 'x' condition {exists: false}"),
                                    std::string("key: 'unknown' condition {exists: true}"),
                                    std::string("key: 'expired' condition {exists: true}")}) {
    EXPECT_EQ(ErrorOf("A", &Kv::Put, fields, " value {text: '9'}"), kConditionFailed) << fields;
    EXPECT_EQ(ErrorOf("A", &Kv::Delete, fields), kConditionFailed) << fields;
    EXPECT_EQ(ErrorOf("A", &Kv::Increment, fields), kConditionFailed) << fields;
    EXPECT_EQ(ErrorOf("A", &Kv::Expire, fields, " ttl {}"), kConditionFailed) << fields;
  }
  EXPECT_EQ(Call("A", &Kv::Increment, "key: 'x' condition {exists: true}").value(), 3);
  Call("A", &Kv::Delete, "key: 'x' condition {", Field("version", Get("A", "x").version()), "}");
  Put("A", "x", "4", "condition {exists: false}");
  Put("A", "expired", "4", "condition {exists: false}");
}

TEST_F(Calls, OnlyOneOfManyConditionalWritesSucceedsAtANode) {
  std::atomic<int> successes{0};
  std::vector<std::thread> threads;
  for (int i = 0; i < 8; ++i) {
    threads.emplace_back([&] {
      for (int key = 0; key < 50; ++key) {
        if (ErrorOf("A", &Kv::Put, "key: '", key, "' value {text: 'v'} condition {exists: false}") == "OK")
          ++successes;
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  EXPECT_EQ(successes, 50);
}

TEST_F(Calls, BatchWritesAllOrNothing) {
  for (const char* key : {"renewed", "persisted", "counted"}) Put("A", key, "1", "ttl {seconds: 600}");
  constexpr char kBatch[] =
      "operations {put {key: 'created' value {text: 'v'} condition {exists: false}}}"
      "operations {expire {key: 'renewed' ttl {seconds: 3600}}}"
      "operations {expire {key: 'persisted' persist: true}}"
      "operations {expire {key: 'unknown' ttl {seconds: 3600}}}"
      "operations {increment {key: 'counted' ttl {seconds: 3600} if_no_expiry: true}}"
      "operations {delete {key: 'ticket' condition {exists: true}}}";
  const absl::Status failed = TryCall(client("A"), &Kv::Write, kBatch).status();
  EXPECT_EQ(ErrorReason(failed), "CONDITION_FAILED");
  EXPECT_EQ(ErrorMetadata(failed)["key"], "ticket");
  EXPECT_FALSE(Get("A", "created").found());
  EXPECT_LE(TtlSeconds("A", "renewed"), 600);

  Put("A", "ticket", "v");
  const auto written = Call("A", &Kv::Write, kBatch);
  const std::map<std::string, std::string> expected = {
      {"created", "v"}, {"renewed", "1"}, {"persisted", "1"}, {"counted", "2"}};
  EXPECT_EQ(client("A")->Everything().value(), expected);
  EXPECT_EQ(Get("A", "renewed").version().counter(), written.version().counter());
  EXPECT_GT(TtlSeconds("A", "renewed"), 3000);
  EXPECT_EQ(TtlSeconds("A", "persisted"), -1);
  EXPECT_NEAR(TtlSeconds("A", "counted"), 600, 100);
  EXPECT_FALSE(Call("A", &Kv::Write, "operations {expire {key: 'unknown' persist: true}}").has_version());
}

TEST_F(Calls, InvalidRequestsNameTheirReason) {
  Put("A", "x", "1");
  const std::pair<const char*, std::string> cases[] = {
      {"key: 'x'", "EXPIRY_MISSING"},
      {"key: 'x' persist: false", "EXPIRY_MISSING"},
      {"key: 'x' ttl {seconds: 400000000}", "TTL_INVALID"},
      {"key: 'x' expires_at {seconds: -1}", "EXPIRES_AT_INVALID"},
      {"key: 'x' expires_at {seconds: 253402300800}", "EXPIRES_AT_INVALID"},
      {"key: 'x' ttl {} condition {}", "CONDITION_INVALID"},
      {"persist: true", "KEY_EMPTY"}};
  for (const auto& [fields, reason] : cases) {
    EXPECT_EQ(ErrorOf("A", &Kv::Expire, fields), "INVALID_ARGUMENT " + reason) << fields;
    EXPECT_EQ(ErrorOf("A", &Kv::Write, "operations {expire {", fields, "}}"), "INVALID_ARGUMENT " + reason)
        << fields;
  }
  constexpr char kInvalid[] = "INVALID_ARGUMENT CONDITION_INVALID";
  EXPECT_EQ(ErrorOf("A", &Kv::Put, "key: 'x' value {text: 'v'} condition {}"), kInvalid);
  EXPECT_EQ(ErrorOf("A", &Kv::Delete, "key: 'x' condition {}"), kInvalid);
  EXPECT_EQ(ErrorOf("A", &Kv::Increment, "key: 'x' condition {}"), kInvalid);
  EXPECT_EQ(client("A")->Text("x"), "1");
}

// Without the wait, a renewal at a node that is behind would report a new login session as ended.
TEST_F(MergingTest, ExpireAndConditionsWaitForTheSession) {
  Start({"A", "B"});
  cluster_->link("A", "B")->SetDelay(absl::Milliseconds(200));
  const auto session_after_put = [&](const char* key) {
    return Field("session", Put("A", key, "v").session());
  };
  EXPECT_TRUE(Call("B", &Kv::Expire, "key: 'x' persist: true", session_after_put("x")).found());
  Put("B", "y", "w", "condition {exists: true}" + session_after_put("y"));
  Call("B", &Kv::Write, "operations {delete {key: 'z' condition {exists: true}}}", session_after_put("z"));
}

TEST_F(MergingTest, ExpireNeedsTheRoleReadToReturnTheValue) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "user/ops=admin", "user/reader=read", "user/writer=write",
                      "user/both=read,write"}));
  ClusterOptions options = OneNode();
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  cluster_ = std::make_unique<Cluster>(options);
  ASSERT_OK(cluster_->StartAll());
  Put("A", "x", "secret");
  const auto expire = [&](const std::string& user, const char* fields) {
    const auto caller = node("A")->ClientWith(tls.WithToken(tls.Token(user)));
    return TryCall(caller.get(), &Kv::Expire, "key: 'x' ttl {seconds: 3600} ", fields);
  };
  EXPECT_EQ(expire("reader", "").status().code(), absl::StatusCode::kPermissionDenied);
  EXPECT_EQ(expire("reader", "return_value: true").status().code(), absl::StatusCode::kPermissionDenied);
  EXPECT_EQ(expire("writer", "return_value: true").status().code(), absl::StatusCode::kPermissionDenied);
  EXPECT_EQ(TtlSeconds("A", "x"), -1);
  EXPECT_FALSE(expire("writer", "").value().has_value());
  EXPECT_EQ(expire("both", "return_value: true").value().value().text(), "secret");
}

}  // namespace
}  // namespace lamppost::testing
