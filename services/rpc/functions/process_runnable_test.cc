#include "services/rpc/functions/process_runnable.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <linux/kcmp.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstddef>
#include <cstdlib>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/text.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/json.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/program_host.h"
#include "services/rpc/functions/program_output.h"
#include "services/rpc/functions/testing/program_fixture.h"

namespace lamppost::rpc {
namespace {

using ::testing::AllOf;
using ::testing::HasSubstr;
using ::testing::StartsWith;

class ProcessRunnableTest : public ProgramTest {
 protected:
  RunResult CallWith(ResultFormat format, const std::string& script) {
    Function function;
    function.runnable = std::make_shared<ProcessRunnable>(host_, Program(script), format);
    return runs_.Call(function, {});
  }
  std::shared_ptr<Function> MakePatientFunction(const std::string& script, uint64_t linger_ms) {
    ProgramSpec program = Program(script);
    program.limits.output_wait_ms = 3'600'000;
    program.limits.linger_ms = linger_ms;
    return MakeFunction(program);
  }
};

TEST_F(ProcessRunnableTest, PassesParamsOnStdinAndReadsTheResultFromStdout) {
  EXPECT_EQ(TextOf(Call("#!/bin/sh\ncat\n", {{"b", {1.0, "x"}}, {"a", nullptr}})),
            R"({"a":null,"b":[1,"x"]})");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho ' [ 1 , 2.0 ] '\n")), "[1,2]");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\nprintf 7\n")), "7");
}

TEST_F(ProcessRunnableTest, AcceptsProgramsThatIgnoreInputOrCloseOutput) {
  const Json large = {{"text", std::string(1 << 20, 'x')}};
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho 1\n", large)), "1");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\nexec 0<&-\necho 2\n", large)), "2");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho 3; exec 1>&- 2>&- 3>&-; sleep 0.1\n", large)), "3");
  EXPECT_EQ(TextOf(Call("#!/usr/bin/env python3\nimport json,sys\nprint(len(json.load(sys.stdin)['text']))\n",
                        large)),
            "1048576");
}

TEST_F(ProcessRunnableTest, HidesTheServersEnvironmentFromPrograms) {
  setenv("SECRET_OF_THE_SERVER", "1", 1);
  ProgramSpec program =
      Program("#!/usr/bin/env python3\nimport json,os\nprint(json.dumps(sorted(os.environ)))\n");
  program.environment.push_back("MINE=1");
  EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})),
            R"(["LAMPPOST_REQUEST_ID","LAMPPOST_RUN","LANG","MINE","PATH"])");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho \"\\\"$LAMPPOST_REQUEST_ID\\\"\"\n")),
            "\"00000000-0000-0000-0000-000000000002\"");
}

TEST_F(ProcessRunnableTest, StartsProgramsWithCleanDescriptorsAndSignals) {
  const RunResult result = Call(R"(#!/usr/bin/env python3
import json, os, signal
def blocked():
    for line in open('/proc/self/status'):
        if line.startswith(('SigBlk', 'SigIgn', 'NoNewPrivs')):
            yield line.split()[1]
print(json.dumps({
    'fds': sorted(int(fd) for fd in os.listdir('/proc/self/fd') if int(fd) < 4 or os.path.exists('/proc/self/fd/' + fd)),
    'status': list(blocked()),
    'leader': os.getpid() == os.getsid(0) == os.getpgid(0),
    'cwd': os.getcwd() == os.path.dirname(os.path.realpath(__file__)),
    'core': __import__('resource').getrlimit(__import__('resource').RLIMIT_CORE),
}))
)");
  const Json facts = Json::parse(TextOf(result), nullptr, false);
  ASSERT_TRUE(facts.is_object()) << TextOf(result);
  EXPECT_EQ(facts["fds"], Json({0, 1, 2, 3}));
  // No signals are blocked. Python itself ignores SIGPIPE and SIGXFSZ. NoNewPrivs is set.
  EXPECT_EQ(facts["status"], Json({"0000000000000000", "0000000001001000", "1"})) << facts;
  EXPECT_EQ(facts["leader"], true);
  EXPECT_EQ(facts["cwd"], true);
  EXPECT_EQ(facts["core"], Json({0, 0}));
}

TEST_F(ProcessRunnableTest, ReportsExitCodesAndSignals) {
  const FunctionError exit_code = ErrorOf(Call("#!/bin/sh\necho oh >&2\nexit 3\n"));
  EXPECT_EQ(exit_code.reason, "EXIT_CODE");
  EXPECT_EQ(exit_code.message, "the program exited with code 3");
  EXPECT_EQ(exit_code.exit_code, 3);
  EXPECT_EQ(runs_.LastReport().error_output, "oh\n");
  const FunctionError signal = ErrorOf(Call("#!/bin/sh\nkill -SEGV $$\n"));
  EXPECT_EQ(signal.reason, "SIGNAL");
  EXPECT_EQ(signal.signal, SIGSEGV);
  EXPECT_EQ(signal.message, "the program was killed by signal 11 (Segmentation fault)");
}

TEST_F(ProcessRunnableTest, ReturnsErrorsReportedByTheProgram) {
  EXPECT_EQ(
      TextOf(Call(
          "#!/bin/sh\necho '{\"error\":{\"reason\":\"NO_SUCH_CITY\",\"message\":\"Atlantis\"}}'\nexit 1\n")),
      "NO_SUCH_CITY: Atlantis");
  // An invalid reason is replaced, and so is one that is reserved for the server.
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho '{\"error\":{\"reason\":\"KILLED\",\"message\":\"m\"}}'\nexit 1\n")),
            "FUNCTION_FAILED: m");
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho '{\"error\":{\"reason\":\"no such\"}}'\nexit 1\n")),
            "FUNCTION_FAILED: ");
  EXPECT_THAT(TextOf(Call("#!/bin/sh\necho '{\"error\":1,\"x\":2}'\nexit 1\n")), StartsWith("EXIT_CODE"));
  // With exit code 0, the same output is the result.
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho '{\"error\":{\"reason\":\"A\"}}'\n")),
            R"({"error":{"reason":"A"}})");
}

TEST_F(ProcessRunnableTest, RejectsMissingOrInvalidJsonResults) {
  const std::string start = "RESULT_NOT_JSON: the program itself succeeded, but ";
  const std::string advice =
      R"(; add "result": "text" to the manifest to return plain text, or "none" to return nothing)";
  EXPECT_EQ(TextOf(Call("#!/bin/sh\n")), start + "it wrote no result to its standard output" + advice);
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho Hello\n")),
            start + "its standard output is not JSON; it begins with \"Hello\"" + advice);
  EXPECT_THAT(TextOf(Call("#!/bin/sh\nprintf '\\377\\000'\n")), StartsWith("RESULT_NOT_JSON"));
  EXPECT_THAT(TextOf(Call("#!/usr/bin/env python3\nprint('[' * 40 + ']' * 40)\n")),
              StartsWith("RESULT_TOO_DEEP"));
}

TEST_F(ProcessRunnableTest, RejectsIntegersThatWouldBeRounded) {
  for (const std::string& number :
       {std::string("9007199254740993"), std::string("-15511210043330985984000000"), std::string(400, '9')}) {
    EXPECT_EQ(ReasonOf(Call("#!/bin/sh\necho '[" + number + "]'\n")), "RESULT_NOT_EXACT") << number;
  }
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho 1e25\n")), "1e+25");
}

TEST_F(ProcessRunnableTest, EveryRunReportsTheEndOfBothStreams) {
  for (const ResultFormat format : {ResultFormat::kJson, ResultFormat::kNone}) {
    for (const std::string end : {"exit 3", "kill -SEGV $$", "exit 0"}) {
      CallWith(format, "#!/bin/sh\nseq 999999; echo why >&2\n" + end + "\n");
      const ProgramReport report = runs_.LastReport();
      EXPECT_THAT(report.output, ::testing::EndsWith("999998\n999999\n")) << end;
      EXPECT_EQ(report.output.size(), kErrorOutputBytesMax) << end;
      EXPECT_EQ(report.error_output, "why\n") << end;
    }
  }
  EXPECT_EQ(TextOf(Call("#!/bin/sh\necho 1; echo careful >&2\n")), "1");
  EXPECT_EQ(runs_.LastReport(), (ProgramReport{"", "careful\n", 0})) << "the result is not stored twice";
}

TEST_F(ProcessRunnableTest, AcceptsALogOfAnySizeAndEncoding) {
  EXPECT_EQ(TextOf(CallWith(ResultFormat::kNone, "#!/bin/sh\nhead -c 9000000 /dev/urandom\n")), "null");
  EXPECT_TRUE(IsUtf8(runs_.LastReport().output));
  EXPECT_EQ(
      TextOf(CallWith(ResultFormat::kNone, "#!/bin/sh\necho '{\"error\":{\"reason\":\"A\"}}'; exit 1\n")),
      "A: ");
}

TEST_F(ProcessRunnableTest, SupportsPlainTextResults) {
  const auto call = [this](const std::string& script) {
    return TextOf(CallWith(ResultFormat::kText, script));
  };
  EXPECT_EQ(call("#!/bin/sh\necho Hello; echo '  \"7\"'; echo\n"), R"("Hello\n  \"7\"\n")");
  EXPECT_EQ(call("#!/bin/sh\n"), R"("")");
  EXPECT_EQ(call("#!/bin/sh\nprintf 7\n"), R"("7")");
  EXPECT_THAT(call("#!/bin/sh\nprintf 'caf\\351'\n"), StartsWith("RESULT_NOT_TEXT"));
  EXPECT_THAT(call("#!/bin/sh\necho Hello; exit 1\n"), StartsWith("EXIT_CODE"));
  EXPECT_THAT(call("#!/bin/sh\nseq 999999\n"), StartsWith("RESULT_TOO_LARGE"));
}

TEST_F(ProcessRunnableTest, RejectsResultsOverTheSizeLimit) {
  const FunctionError error = ErrorOf(Call("#!/bin/sh\nseq 999999; sleep 0.2; echo finished >&2\n"));
  EXPECT_THAT(TextOf(error),
              StartsWith("RESULT_TOO_LARGE: the program itself succeeded, but it wrote more than "
                         "1048576 bytes (result_bytes_max) to its standard output"));
  EXPECT_EQ(error.exit_code, 0);
  EXPECT_EQ(runs_.LastReport().error_output, "finished\n");
  EXPECT_EQ(ErrorOf(Call("#!/bin/sh\nseq 999999; exit 3\n")).exit_code, 3);
  // Short enough to be read, but longer than allowed.
  EXPECT_EQ(ReasonOf(Call("#!/usr/bin/env python3\nprint('\"' + 'x' * (1 << 20) + '\"')\n")),
            "RESULT_TOO_LARGE");
}

TEST_F(ProcessRunnableTest, LimitsTheNumberOfPrograms) {
  ProgramSpec invalid;
  invalid.command = {std::string(1, '\0')};  // Fails after its launch, without a process.
  const auto function = MakeFunction(invalid);
  // Posted on the host's thread, so that the host launches all programs before the first one fails.
  host_->Post([&] {
    for (size_t i = 0; i <= ProgramHost::kProgramsMax; ++i) runs_.Start(*function, {});
  });
  EXPECT_THAT(TextOf(runs_.Wait(ProgramHost::kProgramsMax + 1)),
              StartsWith("not started: the server already runs its limit of "));
}

TEST_F(ProcessRunnableTest, KeepsTheEndOfTheErrorOutputAsValidUtf8) {
  Call(
      "#!/usr/bin/env python3\nimport os\nfor i in range(100000): os.write(2, b'line %d\\n' % i)\n"
      "os.write(2, b'odd \\377\\0 end')\nexit(1)\n");
  const ProgramReport report = runs_.LastReport();
  EXPECT_LE(report.error_output.size(), kErrorOutputBytesMax);
  EXPECT_GT(report.error_output.size(), kErrorOutputBytesMax / 2);
  EXPECT_TRUE(IsUtf8(report.error_output));
  EXPECT_THAT(report.error_output, HasSubstr("line 99999\nodd \xef\xbf\xbd"));
}

TEST_F(ProcessRunnableTest, AcceptsProgressOnStderrAndDescriptor3) {
  const auto function = MakeFunction(
      "#!/bin/sh\necho 'progress 10 reading' >&2\nsleep 0.2\necho '50% half' >&3\nsleep 0.2\n"
      "echo 'progress - no idea' >&2\necho 'progress report is due' >&2\necho plain >&2\nexit 1\n");
  const RunId run = runs_.Start(*function, {});
  runs_.Wait(run);
  const ProgramReport report = runs_.LastReport();
  const std::vector<Progress> progress = runs_.ProgressOf(run);
  ASSERT_EQ(progress.size(), 3u);
  EXPECT_EQ(progress[0].fraction, 0.1);
  EXPECT_EQ(progress[0].message, "reading");
  EXPECT_EQ(progress[1].fraction, 0.5);
  EXPECT_EQ(progress[1].message, "half");
  EXPECT_EQ(progress[2].fraction, std::nullopt);
  EXPECT_EQ(progress[2].message, "no idea");
  EXPECT_EQ(report.error_output, "progress report is due\nplain\n");
}

TEST_F(ProcessRunnableTest, ThrottlesProgressButDeliversTheLastUpdate) {
  const auto function = MakeFunction(
      "#!/usr/bin/env python3\nimport os\nfor i in range(200001): os.write(3, b'%f\\n' % (i / "
      "2000))\nprint(1)\n");
  const RunId run = runs_.Start(*function, {});
  EXPECT_EQ(TextOf(runs_.Wait(run)), "1");
  const std::vector<Progress> progress = runs_.ProgressOf(run);
  EXPECT_LT(progress.size(), 5000u);
  EXPECT_EQ(progress.back().fraction, 1);
}

TEST_F(ProcessRunnableTest, ExplainsWhyAProgramCannotStart) {
  ProgramSpec program = Program("#!/bin/sh\n");
  program.command = {directory_ + "/nothing"};
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})),
              AllOf(StartsWith("not started: cannot run "), HasSubstr("No such file or directory")));
  program = Program("#!/no/such/interpreter\n");
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})), HasSubstr("the interpreter in its #! line"));
  program = Program("echo 1\n");
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})), HasSubstr("is the #! line missing?"));
  program = Program("#!/bin/sh\n");
  chmod(program.command[0].c_str(), 0644);
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})), HasSubstr("Permission denied"));
  program.directory = directory_ + "/gone/too";
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})), HasSubstr("cannot enter"));
  program = Program("#!/bin/sh\n");
  program.environment.push_back("LONG=" + std::string(100'000, 'x'));
  EXPECT_THAT(TextOf(runs_.Call(*MakeFunction(program), {})), HasSubstr("too long"));
}

TEST_F(ProcessRunnableTest, ProgramCannotClaimThatItHasNotStarted) {
  EXPECT_EQ(ReasonOf(Call("#!/bin/sh\necho '{\"error\":{\"reason\":\"not started\"}}'\nexit 1\n")),
            "FUNCTION_FAILED");
  // Writes a failure of exec to each descriptor of the guard.
  EXPECT_EQ(ReasonOf(Call("#!/bin/sh\nfor fd in /proc/$PPID/fd/*; do\n"
                          "  [ -p $fd ] && printf '\\4\\0\\0\\0\\2\\0\\0\\0' >$fd\ndone\nexit 127\n")),
            "EXIT_CODE");
}

TEST_F(ProcessRunnableTest, LimitsTheProcessorTimeOfAllProcessesTogether) {
  // Each child ends long before it reaches the limit.
  ProgramSpec program = Program("#!/bin/sh\nwhile :; do head -c 10000000 /dev/zero | cksum >&2; done\n");
  program.limits.cpu_s = 1;
  EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})),
            "CPU_LIMIT: the program exceeded its CPU time limit of 1 s; raise cpu_limit in the "
            "manifest");
}

TEST_F(ProcessRunnableTest, LimitsTheMemoryOfAllProcessesTogether) {
  for (const char* body : {
           "x = b'x' * (80 << 20)",
           "x = mmap.mmap(-1, 80 << 20)\nfor _ in range(80): x.write(b'x' * (1 << 20))",
           // A child of another thread, and an orphan in its own session. Each stays below the limit.
           "def hold(): x = b'x' * (40 << 20); time.sleep(1000)\n"
           "if os.fork() == 0: os.setsid(); os._exit(0) if os.fork() else hold()\n"
           "threading.Thread(target=lambda: time.sleep(1000) if os.fork() else hold()).start()",
       }) {
    ProgramSpec program = Program(absl::StrCat("#!/usr/bin/env python3\nimport mmap, os, threading, time\n",
                                               body, "\ntime.sleep(1000)\n"));
    program.limits.memory_bytes = kMemoryBytes;
    EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})), kMemoryError) << body;
  }
}

TEST_F(ProcessRunnableTest, CountsNeitherAddressSpaceNorSharedPagesTwice) {
  if (syscall(SYS_kcmp, getpid(), getpid(), KCMP_VM, 0, 0) != 0) GTEST_SKIP() << "kcmp is not available";
  ProgramSpec program = Program(R"(#!/usr/bin/env python3
import mmap, os, time
reserved = mmap.mmap(-1, 1 << 30, flags=mmap.MAP_PRIVATE)
shared = b'x' * (36 << 20)
# This child uses the address space of its parent until it has opened the pipe.
os.mkfifo('pipe')
os.system('(sleep 0.3; : > pipe) &')
os.posix_spawn('/bin/true', ['true'], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, 'pipe', os.O_RDONLY, 0)])
for _ in range(2):
    if os.fork() == 0: time.sleep(1000)
time.sleep(0.3)
print(1)
)");
  program.limits.memory_bytes = kMemoryBytes;
  EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})), "1");
}

TEST_F(ProcessRunnableTest, KillEndsAllProcessesOfTheRun) {
  const auto function = MakeFunction(
      "#!/usr/bin/env python3\nimport signal,subprocess,time,os\nsignal.signal(signal.SIGTERM, "
      "signal.SIG_IGN)\n"
      "subprocess.Popen(['sleep', '1000'])\nos.write(3, b'1\\n')\ntime.sleep(1000)\n");
  const RunId run = runs_.Start(*function, {});
  runs_.WaitForProgress(run);
  EXPECT_TRUE(Eventually([&] { return MarkedProcesses(launcher_.pid()).size() == 2u; }));
  function->runnable->Kill(run);
  EXPECT_EQ(ReasonOf(runs_.Wait(run)), kKilled);
  EXPECT_TRUE(Eventually([&] { return MarkedProcesses(launcher_.pid()).empty(); }));
  function->runnable->Kill(run);
  function->runnable->Kill(999);
}

TEST_F(ProcessRunnableTest, KillLetsAllProcessesCleanUpBeforeTheRunEnds) {
  // The child has its own session, and cleans up once the program is gone.
  ProgramSpec program = Program(R"(#!/bin/sh
trap 'echo 1; exit 0' TERM
setsid sh -c "trap 'while kill -0 $$; do sleep 0.01; done; echo child >&2; exit' TERM
  echo 1 >&3; while :; do sleep 0.01; done" &
wait
)");
  program.limits.grace_ms = 3'600'000;
  const auto function = MakeFunction(program);
  const RunId run = runs_.Start(*function, {});
  runs_.WaitForProgress(run);
  function->runnable->Kill(run);
  const FunctionError error = ErrorOf(runs_.Wait(run));
  EXPECT_EQ(error.reason, kKilled) << "exit code 0 after SIGTERM is no success";
  const ProgramReport report = runs_.LastReport();
  EXPECT_EQ(report.output, "1\n");
  EXPECT_THAT(report.error_output, ::testing::EndsWith("child\n"));
}

TEST_F(ProcessRunnableTest, WaitsForChildrenThatHoldEitherOutputOpen) {
  for (const std::string redirection : {">/dev/null", "2>/dev/null"}) {
    const std::string script =
        "#!/bin/sh\nrm -f late; (sleep 0.3; touch late) " + redirection + " &\necho 1\n";
    EXPECT_EQ(TextOf(runs_.Call(*MakePatientFunction(script, 0), {})), "1");
    EXPECT_EQ(access((directory_ + "/late").c_str(), F_OK), 0) << redirection;
  }
}

TEST_F(ProcessRunnableTest, CountsNoChildThatFinishesInTime) {
  runs_.Call(*MakePatientFunction("#!/bin/sh\nsleep 0.1 &\necho 1\n", 3'600'000), {});
  EXPECT_EQ(runs_.LastReport().killed_processes, 0u);
}

TEST_F(ProcessRunnableTest, KillsAndCountsChildrenWithoutTheOutputAtOnce) {
  const auto function =
      MakePatientFunction("#!/bin/sh\nfor i in 1 2; do sleep 1000 >&- 2>&- & done; echo 1\n", 0);
  EXPECT_EQ(TextOf(runs_.Call(*function, {})), "1");
  EXPECT_EQ(runs_.LastReport().killed_processes, 2u);
  EXPECT_TRUE(Eventually([&] { return MarkedProcesses(launcher_.pid()).empty(); }));
}

TEST_F(ProcessRunnableTest, KeepsTheResultIfTheWaitForAChildEnds) {
  ProgramSpec program = Program("#!/bin/sh\nsleep 1000 &\necho 1\n");
  program.limits.output_wait_ms = 100;
  EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})), "1");
  EXPECT_EQ(runs_.LastReport().killed_processes, 1u);

  program.limits.output_wait_ms = 3'600'000;
  program.limits.output_wait_end_ms = 100;
  EXPECT_EQ(TextOf(runs_.Call(*MakeFunction(program), {})), "1");

  // The engine kills a run at a shutdown. The child reports progress once the program is gone.
  const auto function = MakePatientFunction(
      "#!/bin/sh\n(while kill -0 $$; do sleep 0.01; done; echo 1 >&3; exec sleep 1000) &\necho 1\n", 0);
  const RunId run = runs_.Start(*function, {});
  runs_.WaitForProgress(run);
  function->runnable->Kill(run);
  EXPECT_EQ(TextOf(runs_.Wait(run)), "1");
  EXPECT_EQ(runs_.LastReport().killed_processes, 1u);
  EXPECT_TRUE(Eventually([&] { return MarkedProcesses(launcher_.pid()).empty(); }));
}

TEST_F(ProcessRunnableTest, ReportsASingleOutcomeWhenAKillRacesWithTheExit) {
  // The program ends during the kill. Either of the two outcomes is reported, but never both.
  const auto function = MakeFunction("#!/bin/sh\necho '50' >&3\necho 1\n");
  for (int i = 0; i < 20; ++i) {
    const RunId run = runs_.Start(*function, {});
    runs_.WaitForProgress(run);
    function->runnable->Kill(run);
    EXPECT_THAT(TextOf(runs_.Wait(run)), ::testing::AnyOf("1", StartsWith(kKilled)));
  }
}

TEST_F(ProcessRunnableTest, StopKillsCurrentAndLaterRuns) {
  const auto function = MakeFunction("#!/bin/sh\necho 1 >&3\nsleep 1000\n");
  std::vector<RunId> started;
  for (int i = 0; i < 5; ++i) started.push_back(runs_.Start(*function, {}));
  runs_.WaitForProgress(started.back());
  host_->Stop();
  for (const RunId run : started) EXPECT_EQ(ReasonOf(runs_.Wait(run)), kKilled);
  EXPECT_EQ(ReasonOf(runs_.Call(*function, {})), kNotStarted);
}

}  // namespace
}  // namespace lamppost::rpc
