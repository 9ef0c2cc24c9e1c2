// Maps and sets through gRPC: their calls, their pages, and what the ledger does with fields.
#include <map>
#include <set>
#include <string>

#include "absl/strings/escaping.h"
#include "absl/strings/str_join.h"
#include "tests/integration/merging/fixture.h"

namespace lamppost::testing {
namespace {

using ::testing::ElementsAre;
using ::testing::IsEmpty;
using ::testing::UnorderedElementsAre;

class Maps : public MergingTest {
 protected:
  void SetUp() override { Start({"A", "B"}, "hybrid"); }

  static std::string Entry(const std::string& list, const std::string& name, const std::string& text) {
    return absl::StrCat(" ", list, " {key: '", name, "' value {text: '", text, "'}} ");
  }
  kv::v1::UpdateMapResponse PutField(const std::string& id, const std::string& key, const std::string& name,
                                     const std::string& text) {
    return Call(id, &Kv::UpdateMap, "key: '", key, "'", Entry("put", name, text));
  }
  // Returns a map as "a=1,b=2" and a set as "a,b".
  static std::string Shown(const kv::v1::Value& value) {
    if (value.has_set()) return absl::StrJoin(value.set().members(), ",");
    std::map<std::string, std::string> fields;
    for (const auto& field : value.map().fields()) fields[field.first] = field.second.text();
    return absl::StrJoin(fields, ",", absl::PairFormatter("="));
  }
  std::string Read(const std::string& id, const std::string& key, const std::string& fields = "") {
    const kv::v1::GetResponse got = Call(id, &Kv::Get, "key: '", key, "' ", fields);
    return got.found() ? Shown(got.value()) : "absent";
  }
};

TEST_F(Maps, AreChangedAndReadByField) {
  const std::string update =
      "key: 'cart' request_id: 'once' ttl {seconds: 3600} increment {key: 'n' value: 2}" +
      Entry("put", "a", "1");
  EXPECT_EQ(Call("A", &Kv::UpdateMap, update).added(), 2u);
  const kv::v1::UpdateMapResponse retry = Call("A", &Kv::UpdateMap, update);
  EXPECT_TRUE(retry.replayed());
  EXPECT_EQ(retry.added(), 2u);
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateMap, update, "remove: 'b'"), "INVALID_ARGUMENT REQUEST_ID_REUSED");
  const std::string increment = "key: 'cart' field: 'n' delta: 3 request_id: 'sum' replicas: 2";
  for (const char* id : {"A", "A", "B"}) EXPECT_EQ(Call(id, &Kv::Increment, increment).value(), 5);
  EXPECT_EQ(Read("B", "cart"), "a=1,n=5");
  EXPECT_EQ(Read("B", "cart", "fields: ['n', 'none']"), "n=5");
  EXPECT_GT(TtlSeconds("B", "cart"), 0);
  EXPECT_EQ(Shown(Call("B", &Kv::Scan).entries(0).value()), "a=1,n=5");

  EXPECT_FALSE(Call("A", &Kv::UpdateMap, "key: 'cart' remove: 'none'").has_version());
  EXPECT_EQ(Call("A", &Kv::UpdateMap, "key: 'cart' remove: ['a', 'n', 'n', 'none']").removed(), 2u);
  EXPECT_EQ(Read("A", "cart"), "absent");
  EXPECT_THAT(Call("A", &Kv::Scan).entries(), IsEmpty());
  Call("A", &Kv::Write, "operations {update_set {key: 'cart' add: ['y', 'x']}}",
       "operations {put {key: 'copy' value {set {members: ['b', 'a', 'b']}}}}");
  EXPECT_EQ(Read("A", "cart"), "x,y");
  EXPECT_EQ(TtlSeconds("A", "cart"), -1);
  EXPECT_EQ(Read("A", "copy"), "a,b");
}

TEST_F(Maps, RejectOtherTypesAndInvalidFields) {
  Put("A", "text", "v");
  PutField("A", "map", "a", "x");
  const std::string wrong_type = "FAILED_PRECONDITION WRONG_TYPE";
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateMap, "key: 'text' remove: 'a'"), wrong_type);
  EXPECT_EQ(ErrorOf("A", &Kv::Get, "key: 'text' fields: 'a'"), wrong_type);
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateSet, "key: 'map' add: 'a'"), wrong_type);
  EXPECT_EQ(ErrorOf("A", &Kv::Increment, "key: 'map'"), wrong_type);
  EXPECT_EQ(ErrorOf("A", &Kv::Increment, "key: 'map' field: 'a'"), "FAILED_PRECONDITION VALUE_NOT_INTEGER");
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateMap, "key: 'map'"), "INVALID_ARGUMENT FIELDS_MISSING");
  EXPECT_EQ(ErrorOf("A", &Kv::Put, "key: 'map' value {map {}}"), "INVALID_ARGUMENT FIELDS_MISSING");
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateSet, "key: 'set' add: 'a' remove: 'a'"),
            "INVALID_ARGUMENT FIELD_INVALID");
  EXPECT_EQ(ErrorOf("A", &Kv::UpdateMap, "key: 'map' put {key: 'a' value {set {members: 'b'}}}"),
            "INVALID_ARGUMENT FIELD_INVALID");
  EXPECT_EQ(Read("A", "map"), "a=x");
}

TEST_F(Maps, GrowBeyondAnEventAndAreReadInPages) {
  constexpr int kFields = 12;
  Isolate("A");
  for (int i = 0; i < kFields; ++i)
    PutField(i % 2 == 0 ? "A" : "B", "map", absl::StrCat(i), std::string(900'000, 'v'));
  Heal();
  EXPECT_EQ(Call("A", &Kv::Scan).entries(0).value().collection().size(), uint64_t{kFields});
  std::multiset<std::string> names;
  std::string token;
  do {
    const kv::v1::GetResponse page =
        Call(names.empty() ? "A" : "B", &Kv::Get, "key: 'map' page_token: '", absl::CEscape(token), "'");
    ASSERT_LT(page.value().map().fields_size(), kFields);
    for (const auto& field : page.value().map().fields()) names.insert(field.first);
    token = page.next_page_token();
  } while (!token.empty());
  EXPECT_EQ(names.size(), size_t{kFields});
  for (int i = 0; i < kFields; ++i) EXPECT_EQ(names.count(absl::StrCat(i)), 1u);
}

TEST_F(Maps, KeepTheLoserOfAFieldAndResolveOnlyThatField) {
  Call("A", &Kv::UpdateMap, "key: 'cart' replicas: 2 ttl {seconds: 3600}", Entry("put", "kept", "1"));
  Isolate("A");
  Call("A", &Kv::UpdateMap, "key: 'cart'", Entry("put", "x", "ax"), Entry("put", "y", "ay"),
       Entry("put", "z", "az"));
  absl::SleepFor(absl::Milliseconds(50));  // With the hybrid clock, the following write wins.
  Call("B", &Kv::UpdateMap, "key: 'cart'", Entry("put", "x", "bx"), Entry("put", "y", "by"),
       Entry("put", "z", "bz"));
  Heal();
  EXPECT_THAT(Conflicts("A"),
              UnorderedElementsAre("cart: ax lost to bx", "cart: ay lost to by", "cart: az lost to bz"));
  const kv::v1::ExplainResponse explained = Call("A", &Admin::Explain, "key: 'cart' field: 'x'");
  std::vector<std::string> writes;
  for (const kv::v1::FieldWrite& write : explained.field_writes()) {
    writes.push_back(
        absl::StrCat(write.version().node_id(), " ", write.value().text(), write.hidden() ? " hidden" : ""));
  }
  EXPECT_THAT(writes, ElementsAre("B bx"));

  EXPECT_EQ(ErrorOf("A", &Admin::ResolveConflict, "key: 'cart' value {text: 'new'}"),
            "FAILED_PRECONDITION CONFLICT_AMBIGUOUS");
  Call("A", &Admin::ResolveConflict, "key: 'cart' field: 'x' value {text: 'new'}");
  EXPECT_EQ(Call("A", &Admin::ResolveConflict, "prefix: '' keep_loser: true").resolved(), 2u);
  Heal();
  EXPECT_EQ(Read("B", "cart"), "kept=1,x=new,y=ay,z=az");
  EXPECT_GT(TtlSeconds("B", "cart"), 0);
  EXPECT_THAT(Conflicts("B"), IsEmpty());
}

TEST_F(Maps, AreWatchedAsDeletedWithoutFieldsEvenWhileAMemberIsAway) {
  Isolate("A");
  PutField("A", "map", "a", "1");
  grpc::ClientContext context;
  context.set_deadline(absl::ToChronoTime(absl::Now() + kPatience));
  kv::v1::WatchRequest request;
  request.mutable_session();
  const auto stream = Kv(client("A")->channel()).Watch(&context, request);
  const auto next_event = [&] {
    kv::v1::WatchResponse response;
    while (stream->Read(&response) && response.events().empty()) continue;
    return response.events().empty() ? kv::v1::WatchEvent() : response.events(0);
  };
  EXPECT_EQ(Shown(next_event().value()), "a=1");
  Call("A", &Kv::UpdateMap, "key: 'map' remove: 'a'");
  EXPECT_TRUE(next_event().deleted());
  context.TryCancel();
  Heal();
  EXPECT_OK(
      WaitFor("the removal of the empty map", kPatience, [&] { return Call("B", &Kv::Status).keys() == 0; }));
}

}  // namespace
}  // namespace lamppost::testing
