#include "tests/integration/chaos/run.h"

#include <algorithm>
#include <chrono>
#include <fstream>
#include <iostream>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "tests/history/checks.h"
#include "tests/history/json_lines.h"
#include "tests/integration/chaos/arena.h"
#include "tests/integration/chaos/client.h"
#include "tests/integration/chaos/environment.h"
#include "tests/integration/chaos/nemesis.h"
#include "tests/integration/chaos/summary.h"

namespace lamppost::chaos {
namespace {

using history::History;
using history::Operation;

constexpr uint64_t kClientCount = 8;
constexpr size_t kShownLogBytes = 6000;

class OneRun {
 public:
  explicit OneRun(const Options& options) : options_(options), begin_(std::chrono::steady_clock::now()) {}

  RunResult Run() {
    Log(absl::StrCat("repeat with: ", CommandOf(options_)));
    absl::StatusOr<RunEnvironment> environment =
        PrepareEnvironment(options_, [this](const std::string& line) { Log(line); });
    if (!environment.ok()) {
      Log(absl::StrCat("this machine cannot run the test: ", environment.status().message()));
      return RunResult::kNotPossible;
    }
    kinds_ = AllStrikeKinds();
    if (environment->small_disk == SmallDisk::kNone) kinds_.erase(StrikeKind::kDiskFull);
    Log(absl::StrCat("network: ", environment->network->name(),
                     "; slow links: ", environment->network->slowness()));
    Log(absl::StrCat("clients: ", kClientCount, "; ", ToString(DrawWorkload(options_.seed))));
    absl::StatusOr<std::unique_ptr<Arena>> arena =
        Arena::Make(options_, std::move(environment->network), environment->small_disk);
    if (!arena.ok()) {
      Fail(arena.status().ToString());
    } else {
      RunIn(arena->get());
      if (!failures_.empty()) ShowLogs(arena->get());
    }
    return Verdict();
  }

 private:
  void RunIn(Arena* arena) {
    if (absl::Status status = arena->Start(); !status.ok()) return Fail(status.ToString());
    const RunClock clock = [begin = begin_] {
      const auto passed = std::chrono::steady_clock::now() - begin;
      return static_cast<uint64_t>(std::chrono::duration_cast<std::chrono::microseconds>(passed).count());
    };
    const int64_t length_ms = options_.seconds * 1000;
    ScheduleOptions schedule{options_.seed, options_.nodes, length_ms, kinds_, arena->small_disk_node()};
    Nemesis nemesis(arena, MakeSchedule(schedule), clock, [this](const std::string& line) { Log(line); });
    std::vector<std::unique_ptr<Client>> clients;
    for (uint64_t i = 0; i < kClientCount; ++i) {
      clients.push_back(std::make_unique<Client>(i, options_.seed, arena->targets(), clock));
    }
    nemesis.Run(length_ms);
    const double healed_s = SecondsSinceBegin();
    for (const auto& client : clients) client->Stop();
    for (const auto& client : clients) AddOperations(client->Join());
    history_.disk_losses = nemesis.disk_losses();
    strike_counts_ = nemesis.strike_counts();
    for (const std::string& failure : nemesis.failures()) failures_.push_back(failure);
    // Invariant I14: a healed cluster serves and converges in bounded time.
    const absl::Status healthy = arena->WaitHealthy();
    if (!healthy.ok()) Fail(absl::StrCat("I14: ", healthy.message()));
    Log(absl::StrFormat("%s %.1f s after the faults",
                        healthy.ok() ? "all nodes serve and have converged" : "the cluster has not recovered",
                        SecondsSinceBegin() - healed_s));
    auto contents = arena->ReadContents();
    if (!contents.ok()) return Fail(contents.status().ToString());
    history_.final_contents = *std::move(contents);
  }

  void AddOperations(std::vector<Operation> operations) {
    history_.operations.insert(history_.operations.end(), std::make_move_iterator(operations.begin()),
                               std::make_move_iterator(operations.end()));
  }

  RunResult Verdict() {
    std::stable_sort(history_.operations.begin(), history_.operations.end(),
                     [](const Operation& a, const Operation& b) { return a.end_us < b.end_us; });
    WriteHistory();
    for (const history::Violation& violation : history::Check(history_)) {
      Fail(absl::StrCat(violation.invariant, ": ", violation.what));
    }
    const Facts facts{&history_, options_.seconds, kinds_, strike_counts_};
    for (const std::string& shortcoming : Shortcomings(facts)) Fail(shortcoming);
    std::cout << Summary(facts);
    for (const std::string& failure : failures_) std::cout << "FAILED: " << failure << "\n";
    std::cout << (failures_.empty() ? "passed" : "failed") << ", seed " << options_.seed
              << "; repeat with: " << CommandOf(options_) << std::endl;
    return failures_.empty() ? RunResult::kPassed : RunResult::kFailed;
  }

  void WriteHistory() {
    if (options_.history_path.empty()) return;
    std::ofstream file(options_.history_path, std::ios::binary | std::ios::trunc);
    if (absl::Status status = history::WriteJsonLines(history_, &file); !status.ok()) Fail(status.ToString());
  }

  void ShowLogs(Arena* arena) {
    for (int i = 0; i < arena->size(); ++i) {
      const std::string log = arena->node(i)->Log();
      const size_t begin = log.size() > kShownLogBytes ? log.size() - kShownLogBytes : 0;
      std::cout << "---- end of the log of node " << arena->node(i)->id() << "\n" << log.substr(begin);
    }
  }

  double SecondsSinceBegin() const {
    return std::chrono::duration<double>(std::chrono::steady_clock::now() - begin_).count();
  }
  void Log(const std::string& line) {
    std::cout << absl::StrFormat("%6.1f s  ", SecondsSinceBegin()) << line << std::endl;
  }
  void Fail(const std::string& what) { failures_.push_back(what); }

  const Options options_;
  const std::chrono::steady_clock::time_point begin_;
  History history_;
  std::set<StrikeKind> kinds_;
  std::map<StrikeKind, int> strike_counts_;
  std::vector<std::string> failures_;
};

}  // namespace

RunResult Run(const Options& options) {
  return OneRun(options).Run();
}

}  // namespace lamppost::chaos
