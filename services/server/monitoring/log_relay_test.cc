#include "services/server/monitoring/log_relay.h"

#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <string>

#include "absl/functional/function_ref.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/check.h"

namespace lamppost {
namespace {

using ::testing::HasSubstr;

enum class Reader { kReads, kStalls, kIsGone };

struct Ending {
  int status = 0;  // As from waitpid.
  std::string log;
};

// Runs a process whose log is a pipe. It logs more than a pipe holds, and then calls `end`.
Ending RunWithRelay(Reader reader, absl::FunctionRef<void()> end) {
  int ends[2];
  LAMPPOST_CHECK(pipe(ends) == 0, "the test gets a pipe");
  if (reader == Reader::kIsGone) close(ends[0]);
  std::fflush(nullptr);
  const pid_t child = fork();
  if (child == 0) {
    alarm(60);  // Ends a process that hangs.
    const rlimit no_core = {};
    setrlimit(RLIMIT_CORE, &no_core);
    dup2(ends[1], STDERR_FILENO);
    StartLogRelay(LogFormat::kLogfmt);
    for (int i = 0; i < 200; ++i) Log(LogLevel::kInfo, std::string(1000, 'x'));
    end();
    _exit(99);
  }
  close(ends[1]);
  Ending ending;
  char buffer[4096];
  for (ssize_t size; reader == Reader::kReads && (size = read(ends[0], buffer, sizeof(buffer))) > 0;)
    ending.log.append(buffer, size);
  waitpid(child, &ending.status, 0);
  if (reader != Reader::kIsGone) close(ends[0]);
  return ending;
}

void FailACheck() {
  LAMPPOST_CHECK(false, "last words");
}

void LogAndExit() {
  Log(LogLevel::kError, "last words");
  std::exit(3);
}

TEST(LogRelay, WritesTheLastWordsOfAProcess) {
  EXPECT_THAT(RunWithRelay(Reader::kReads, FailACheck).log, HasSubstr("last words"));
  EXPECT_THAT(RunWithRelay(Reader::kReads, LogAndExit).log, HasSubstr("last words"));
}

TEST(LogRelay, LetsAProcessEndWhateverTheReaderDoes) {
  for (const Reader reader : {Reader::kReads, Reader::kStalls, Reader::kIsGone}) {
    SCOPED_TRACE(static_cast<int>(reader));
    EXPECT_PRED1(::testing::ExitedWithCode(3), RunWithRelay(reader, LogAndExit).status);
    EXPECT_PRED1(::testing::KilledBySignal(SIGABRT), RunWithRelay(reader, FailACheck).status);
    EXPECT_PRED1(::testing::KilledBySignal(SIGABRT), RunWithRelay(reader, [] { raise(SIGABRT); }).status);
  }
}

}  // namespace
}  // namespace lamppost
