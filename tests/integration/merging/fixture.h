// A cluster whose links can be cut, and calls whose requests are written in protobuf's text format.
#ifndef LAMPPOST_TESTS_INTEGRATION_MERGING_FIXTURE_H_
#define LAMPPOST_TESTS_INTEGRATION_MERGING_FIXTURE_H_

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "gmock/gmock.h"
#include "google/protobuf/text_format.h"
#include "grpcpp/client_context.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {

using Kv = kv::v1::KvService::Stub;
using Admin = kv::v1::AdminService::Stub;

template <typename Stub, typename Request, typename Response>
using Rpc = grpc::Status (Stub::*)(grpc::ClientContext*, const Request&, Response*);

// Joins the parts to the text of the request.
template <typename Stub, typename Request, typename Response, typename... Parts>
absl::StatusOr<Response> TryCall(KvClient* client, Rpc<Stub, Request, Response> rpc, const Parts&... parts) {
  const std::string text = absl::StrCat(parts...);
  Request request;
  EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
  grpc::ClientContext context;
  context.set_deadline(absl::ToChronoTime(absl::Now() + kPatience));
  Response response;
  Stub stub(client->channel());
  const absl::Status status = FromGrpcStatus((stub.*rpc)(&context, request, &response));
  if (!status.ok()) return status;
  return response;
}

// Returns the field expires_at for a request.
inline std::string ExpiresAt(absl::Time time) {
  const int64_t ms = absl::ToUnixMillis(time);
  return absl::StrCat(" expires_at {seconds: ", ms / 1000, " nanos: ", ms % 1000 * 1'000'000, "} ");
}

// Returns a field for a request, with a message from a response.
inline std::string Field(const std::string& name, const google::protobuf::Message& message) {
  std::string text;
  EXPECT_TRUE(google::protobuf::TextFormat::PrintToString(message, &text));
  return absl::StrCat(" ", name, " {", text, "} ");
}

inline void SleepUntil(absl::Time time) {
  absl::SleepFor(time - absl::Now());
}

// Runs steps that must end before an expiry, and returns after that expiry. If the machine is too slow, the
// steps run again with a later expiry.
inline void RunBeforeExpiry(const std::function<void(absl::Time expiry)>& steps) {
  for (absl::Duration ttl = absl::Seconds(2); ttl < 2 * kPatience && !::testing::Test::HasFailure();
       ttl *= 2) {
    const absl::Time expiry = absl::Now() + ttl;
    steps(expiry);
    if (absl::Now() < expiry - absl::Milliseconds(1)) return SleepUntil(expiry);
  }
  FAIL() << "the steps did not succeed before the expiry";
}

class MergingTest : public ::testing::Test {
 protected:
  void Start(std::vector<std::string> ids, const std::string& clock = "logical") {
    ClusterOptions options;
    options.ids = std::move(ids);
    options.links = Links::kProxied;
    options.flags = {"--clock", clock};
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
  }

  Node* node(const std::string& id) { return cluster_->node(id); }
  KvClient* client(const std::string& id) { return cluster_->client(id); }

  // Expects that the call succeeds.
  template <typename Stub, typename Request, typename Response, typename... Parts>
  Response Call(const std::string& id, Rpc<Stub, Request, Response> rpc, const Parts&... parts) {
    const absl::StatusOr<Response> response = TryCall(client(id), rpc, parts...);
    EXPECT_OK(response.status()) << absl::StrCat(parts...).substr(0, 200);
    return response.value_or(Response());
  }
  // Returns the code and the reason of the call's error, or "OK".
  template <typename Stub, typename Request, typename Response, typename... Parts>
  std::string ErrorOf(const std::string& id, Rpc<Stub, Request, Response> rpc, const Parts&... parts) {
    const absl::Status status = TryCall(client(id), rpc, parts...).status();
    return status.ok() ? "OK"
                       : absl::StrCat(absl::StatusCodeToString(status.code()), " ", ErrorReason(status));
  }

  kv::v1::PutResponse Put(const std::string& id, const std::string& key, const std::string& text,
                          const std::string& fields = "") {
    return Call(id, &Kv::Put, "key: '", key, "' value {text: '", text, "'} ", fields);
  }
  kv::v1::GetResponse Get(const std::string& id, const std::string& key) {
    return Call(id, &Kv::Get, "key: '", key, "'");
  }
  // Returns the seconds that the key has left; -1 if it has no expiry.
  int64_t TtlSeconds(const std::string& id, const std::string& key) {
    const kv::v1::GetResponse got = Get(id, key);
    EXPECT_TRUE(got.found()) << key;
    return got.has_expires_at() ? got.expires_at().seconds() - absl::ToUnixSeconds(absl::Now()) : -1;
  }
  // Returns the open conflicts, each in the form "x: 1 lost to 2".
  std::vector<std::string> Conflicts(const std::string& id, const std::string& fields = "") {
    std::vector<std::string> conflicts;
    kv::v1::ListConflictsResponse page;
    do {
      page = Call(id, &Admin::ListConflicts, "open_only: true page_token: '", page.next_page_token(), "' ",
                  fields);
      for (const kv::v1::Conflict& conflict : page.conflicts()) {
        conflicts.push_back(absl::StrCat(conflict.key(), ": ", conflict.loser().value().text(), " lost to ",
                                         conflict.winner().value().text()));
      }
    } while (!page.next_page_token().empty());
    return conflicts;
  }

  void Isolate(const std::string& id) {
    for (const std::string& other : cluster_->ids()) {
      if (other != id) cluster_->SetBoth(id, other, LinkProxy::Mode::kCut);
    }
  }
  // Opens all links, and waits until the nodes agree.
  void Heal() {
    for (const std::string& one : cluster_->ids()) {
      for (const std::string& other : cluster_->ids()) {
        if (one != other) cluster_->link(one, other)->SetMode(LinkProxy::Mode::kOpen);
      }
    }
    ASSERT_OK(cluster_->WaitConverged());
  }
  void ExpectEverywhere(const std::string& key, const std::string& text) {
    for (const std::string& id : cluster_->ids())
      EXPECT_EQ(client(id)->Text(key), text) << key << " at " << id;
  }

  std::unique_ptr<Cluster> cluster_;
};

class WithBothClocks : public MergingTest, public ::testing::WithParamInterface<std::string> {};

inline std::string ClockName(const ::testing::TestParamInfo<std::string>& info) {
  return info.param;
}

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_MERGING_FIXTURE_H_
