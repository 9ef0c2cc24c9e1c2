#include "services/rpc/core/registry.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstddef>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "services/common/error.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/json.h"
#include "services/rpc/core/schema.h"

namespace lamppost::rpc {
namespace {

using ::testing::HasSubstr;
using ::testing::Not;

class NullRunnable final : public Runnable {
 public:
  void Start(RunRequest request, RunSink* sink) override {
    sink->Finished(request.run, std::string("null"), {});
  }
  void Kill(RunId) override {}
};

std::shared_ptr<Function> FunctionNamed(const std::string& name) {
  auto function = std::make_shared<Function>();
  function->spec.name = name;
  function->params = *ParamsSchema::Compile(Json::object());
  function->runnable = std::make_shared<NullRunnable>();
  return function;
}

std::string UnknownFunctionMessage(const Registry& registry, const std::string& name) {
  const absl::Status status = registry.UnknownError(name);
  EXPECT_EQ(status.code(), absl::StatusCode::kNotFound);
  EXPECT_EQ(ErrorReason(status), "FUNCTION_UNKNOWN");
  return std::string(status.message());
}

TEST(RegistryTest, FindsFunctionsByName) {
  Registry registry;
  const auto add = FunctionNamed("add");
  ASSERT_TRUE(registry.Add(add).ok());
  EXPECT_EQ(registry.Find("add"), add);
  EXPECT_EQ(registry.Find("Add"), nullptr);
}

TEST(RegistryTest, RejectsADuplicateName) {
  Registry registry;
  auto first = FunctionNamed("add");
  first->spec.source = "first.json";
  ASSERT_TRUE(registry.Add(first).ok());
  const absl::Status status = registry.Add(FunctionNamed("add"));
  EXPECT_EQ(ErrorReason(status), "FUNCTION_EXISTS");
  EXPECT_THAT(std::string(status.message()), HasSubstr("first.json"));
  EXPECT_EQ(registry.Find("add"), first);
}

TEST(RegistryTest, RejectsInvalidFunctions) {
  const auto rejected = [](auto change) {
    auto function = FunctionNamed("f");
    change(*function);
    Registry registry;
    return ErrorReason(registry.Add(function)) == "FUNCTION_INVALID" && registry.functions().empty();
  };
  EXPECT_FALSE(rejected([](Function&) {}));
  EXPECT_FALSE(rejected([](Function& f) { f.spec.name = std::string(64, 'a'); }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.name = ""; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.name = std::string(65, 'a'); }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.name = "a/b"; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.name = "a b"; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.name = "\xc3\xa9"; }));
  EXPECT_FALSE(rejected([](Function& f) { f.spec.description = std::string(1024, 'a'); }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.description = std::string(1025, 'a'); }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.time_limit_ms = 0; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.concurrency_max = 0; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.result_bytes_max = 0; }));
  EXPECT_TRUE(rejected([](Function& f) { f.spec.result_bytes_max = size_t{4} << 20; }));
  EXPECT_TRUE(rejected([](Function& f) { f.params = nullptr; }));
  EXPECT_TRUE(rejected([](Function& f) { f.runnable = nullptr; }));
}

TEST(RegistryTest, SuggestsSimilarNamesForAnUnknownFunction) {
  Registry registry;
  for (const char* name : {"add", "counter", "reverse", "sleep", "uppercase"}) {
    ASSERT_TRUE(registry.Add(FunctionNamed(name)).ok());
  }
  EXPECT_THAT(UnknownFunctionMessage(registry, "ad"), HasSubstr("did you mean \"add\"?"));
  EXPECT_THAT(UnknownFunctionMessage(registry, "conuter"), HasSubstr("did you mean \"counter\"?"));
  EXPECT_THAT(UnknownFunctionMessage(registry, "REVERSE"), HasSubstr("did you mean \"reverse\"?"));
  EXPECT_THAT(UnknownFunctionMessage(registry, "launch-missiles"), HasSubstr("ListFunctions"));
  EXPECT_THAT(UnknownFunctionMessage(registry, ""), HasSubstr("ListFunctions"));
  // The error contains the requested name only escaped and shortened.
  EXPECT_THAT(UnknownFunctionMessage(registry, "a\nb\x1b"), Not(HasSubstr("\n")));
  EXPECT_LT(UnknownFunctionMessage(registry, std::string(100'000, 'x')).size(), 300u);
}

TEST(RegistryTest, ReportsTheManifestErrorOfAnUnusableFunction) {
  Registry registry;
  ASSERT_TRUE(registry.Add(FunctionNamed("backups")).ok());
  registry.AddProblem({"backup.json", "command: /f/backup.sh: is not executable (chmod +x)"});
  const absl::Status unusable = registry.UnknownError("backup");
  EXPECT_EQ(unusable.code(), absl::StatusCode::kNotFound);
  EXPECT_EQ(ErrorReason(unusable), "FUNCTION_UNUSABLE");
  EXPECT_EQ(unusable.message(),
            "the function \"backup\" cannot be called: backup.json: command: /f/backup.sh: is not executable "
            "(chmod +x)");
  EXPECT_THAT(UnknownFunctionMessage(registry, "backup.json"), Not(HasSubstr("executable")));
  registry.AddProblem({"/f", "cannot read the directory: Permission denied"});
  EXPECT_THAT(UnknownFunctionMessage(registry, "report"),
              HasSubstr("; /f: cannot read the directory: Permission denied"));
  EXPECT_THAT(UnknownFunctionMessage(registry, "backupz"), HasSubstr("did you mean \"backups\"?"));
}

TEST(RegistryTest, SuggestsAtMostThreeNamesNearestFirst) {
  Registry registry;
  for (const char* name : {"part-a", "part-b", "part-c", "part-dd"})
    ASSERT_TRUE(registry.Add(FunctionNamed(name)).ok());
  EXPECT_THAT(UnknownFunctionMessage(registry, "part-dx"),
              HasSubstr("did you mean \"part-dd\" or \"part-a\" or \"part-b\"?"));
}

TEST(EditDistanceTest, CountsEachKindOfTypo) {
  EXPECT_EQ(EditDistance("", ""), 0u);
  EXPECT_EQ(EditDistance("", "abc"), 3u);
  EXPECT_EQ(EditDistance("abc", "abc"), 0u);
  EXPECT_EQ(EditDistance("abc", "abxc"), 1u);
  EXPECT_EQ(EditDistance("abxc", "abc"), 1u);
  EXPECT_EQ(EditDistance("abc", "axc"), 1u);
  EXPECT_EQ(EditDistance("abc", "acb"), 1u);
  EXPECT_EQ(EditDistance("kitten", "sitting"), 3u);
}

}  // namespace
}  // namespace lamppost::rpc
