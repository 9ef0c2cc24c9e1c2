// The output of programs and workers, processed on the host's own thread. Each run must end exactly once,
// with the program's result or a failure. Everything it reports must be within limits and sendable.
//
// An input for a run is a byte for the kind of program, a byte for how it ends, frames with its error output
// and its progress, a byte for the size of its writes, and its output.
#include <algorithm>
#include <csignal>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/common/log.h"
#include "services/common/text.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/testing/engine_server.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/process_runnable.h"
#include "services/rpc/functions/program_output.h"
#include "services/rpc/functions/worker_runnable.h"
#include "tests/fuzz/fake_launcher.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

constexpr size_t kResultBytesMax = 2000;

enum class Kind { kProcess, kWorker };

void CheckProgress(const rpc::Progress& progress) {
  FUZZ_CHECK(!progress.fraction || (*progress.fraction >= 0 && *progress.fraction <= 1),
             "a progress fraction is out of range");
  FUZZ_CHECK(progress.message.size() <= rpc::kProgressMessageBytesMax, "a progress message is too long");
  FUZZ_CHECK(IsUtf8(progress.message), "a progress message is not valid UTF-8");
}

class Sink final : public rpc::RunSink {
 public:
  void Progressed(rpc::RunId run, rpc::Progress progress) override {
    CheckProgress(progress);
    absl::MutexLock lock(&mu_);
    FUZZ_CHECK(run == 1 && !result_, "progress of an unknown or finished run");
  }
  void Finished(rpc::RunId run, rpc::RunResult result, rpc::ProgramReport program) override {
    for (const std::string& end : {program.output, program.error_output}) {
      FUZZ_CHECK(end.size() <= rpc::kErrorOutputBytesMax && IsUtf8(end),
                 "the end of an output stream is too long or not valid UTF-8");
    }
    absl::MutexLock lock(&mu_);
    FUZZ_CHECK(run == 1 && !result_, "a result of an unknown or finished run");
    result_ = std::move(result);
  }
  rpc::RunResult Wait() {
    absl::MutexLock lock(&mu_);
    const auto has_ended = [this]() ABSL_SHARED_LOCKS_REQUIRED(mu_) { return result_.has_value(); };
    FUZZ_CHECK(mu_.AwaitWithTimeout(absl::Condition(&has_ended), absl::Seconds(15)),
               "a run did not end within 15 s");
    return *result_;
  }

 private:
  absl::Mutex mu_;
  std::optional<rpc::RunResult> result_ ABSL_GUARDED_BY(mu_);
};

void CheckResult(const rpc::RunResult& result) {
  if (const auto* text = std::get_if<std::string>(&result)) {
    const absl::StatusOr<rpc::Json> value = rpc::ParseJson(*text, kResultBytesMax);
    FUZZ_CHECK(value.ok() && rpc::CanonicalText(*value) == *text,
               "a result is not canonical JSON or is too large");
    return;
  }
  const auto& error = std::get<rpc::FunctionError>(result);
  FUZZ_CHECK(!error.reason.empty() && error.reason.size() < 64 && IsUtf8(error.reason),
             "an error reason is empty, too long or not valid UTF-8");
  FUZZ_CHECK(error.reason != rpc::kKilled, "accepted the server's own error reason from a program");
  FUZZ_CHECK(error.message.size() <= 4096 && IsUtf8(error.message),
             "an error message is too long or not valid UTF-8");
}

// A successful program returns its output if that is JSON, can be stored exactly, and is not too large.
void CheckProcess(const ProgramPlay& play, const rpc::RunResult& result) {
  const auto* const text = std::get_if<std::string>(&result);
  if (play.error != 0 || play.wait_status != 0) {
    FUZZ_CHECK(text == nullptr, "a failed program returned a result");
    return;
  }
  const std::string output = absl::StrJoin(play.output, "");
  const absl::StatusOr<rpc::Json> value = rpc::ParseJson(output, kResultBytesMax);
  const bool exact = !rpc::FindInexactInteger(output);
  if (value.ok() && exact) FUZZ_CHECK(rpc::IsExact(*value), "an inexact integer was not found");
  const bool good = value.ok() && exact && rpc::CanonicalText(*value).size() <= kResultBytesMax;
  if (good)
    FUZZ_CHECK(text != nullptr && *text == rpc::CanonicalText(*value),
               "a result differs from the output of the program");
  if (!value.ok() && output.size() <= kResultBytesMax)
    FUZZ_CHECK(text == nullptr, "accepted a result that is not JSON");
  if (!exact) FUZZ_CHECK(text == nullptr, "accepted a result that was rounded");
}

// A worker's result must come from a line with the id of the request.
void CheckWorker(const ProgramPlay& play, const rpc::RequestId& id, const rpc::RunResult& result) {
  if (!std::holds_alternative<std::string>(result)) return;
  bool named = false;
  const std::string output = absl::StrJoin(play.output, "");
  for (const absl::string_view line : absl::StrSplit(output, '\n')) {
    const absl::StatusOr<rpc::Json> json = rpc::ParseJson(line, size_t{4} << 20);
    if (!json.ok() || !json->is_object() || !json->contains("result")) continue;
    named |= json->value("request_id", rpc::Json()) == rpc::Json(rpc::ToString(id));
  }
  FUZZ_CHECK(named, "accepted a result without the request id from a worker");
}

std::vector<std::string> Pieces(absl::string_view bytes, size_t size) {
  std::vector<std::string> pieces;
  for (; !bytes.empty(); bytes.remove_prefix(std::min(size, bytes.size()))) {
    pieces.emplace_back(bytes.substr(0, size));
  }
  return pieces;
}

ProgramPlay ReadPlay(Input* input) {
  ProgramPlay play;
  const uint8_t end = input->Byte();
  if (end % 8 == 1) play.wait_status = end << 8;  // An exit code.
  if (end % 8 == 2) play.wait_status = end % 16 == 2 ? SIGKILL : SIGXCPU;
  if (end % 8 == 3) play.error = 1 + end / 8;
  play.error_output = std::string(input->Frame());
  play.progress = std::string(input->Frame());
  // Limits the number of writes, because each is a system call.
  const size_t size = 1 + input->Byte() % 4 * 64 + input->rest().size() / 8;
  play.output = Pieces(input->rest(), size);
  return play;
}

void CheckRun(Kind kind, const ProgramPlay& play) {
  // One for the whole process, because its host's thread runs the tested code.
  static auto* const launcher = new FakeLauncher();
  rpc::ProgramSpec spec;
  spec.command = {"program"};
  spec.directory = "/";
  std::unique_ptr<rpc::Runnable> runnable;
  if (kind == Kind::kWorker) {
    runnable = std::make_unique<rpc::WorkerRunnable>(launcher->host(), spec, rpc::WorkerOptions());
  } else {
    runnable = std::make_unique<rpc::ProcessRunnable>(launcher->host(), spec);
  }
  rpc::RunRequest request;
  request.run = 1;
  const rpc::RequestId id = rpc::testing::IdAt(rpc::testing::kWallMs, 1);
  request.id = id;
  request.id_text = rpc::ToString(id);
  request.params = rpc::Json::object();
  request.result_bytes_max = kResultBytesMax;
  Sink sink;
  runnable->Start(std::move(request), &sink);
  launcher->Play(play);
  const rpc::RunResult result = sink.Wait();
  CheckResult(result);
  // A worker may also end before the host writes to it.
  if (const auto* error = std::get_if<rpc::FunctionError>(&result); error && kind == Kind::kProcess)
    FUZZ_CHECK((error->reason == rpc::kNotStarted) == (play.error != 0), "the start of a run is misreported");
  if (kind == Kind::kProcess) {
    CheckProcess(play, result);
  } else {
    CheckWorker(play, id, result);
  }
}

std::vector<std::string> Lines(const std::vector<std::string>& pieces, size_t line_bytes_max) {
  std::vector<std::string> lines;
  const auto take = [&](absl::string_view line) {
    FUZZ_CHECK(line.size() <= line_bytes_max, "a line is too long");
    FUZZ_CHECK(!absl::StrContains(line, '\n'), "a line contains a newline");
    // After a line of maximum size, an empty line may follow, depending on the pieces.
    if (!line.empty()) lines.emplace_back(line);
  };
  rpc::LineSplitter splitter(line_bytes_max);
  for (const std::string& piece : pieces) splitter.Add(piece, take);
  splitter.Finish(take);
  return lines;
}

// Checks that the lines do not depend on the pieces in which the bytes arrive.
void CheckWords(Input* input) {
  const size_t size = 1 + input->Byte();
  const size_t line_bytes_max = 1 + input->Byte();
  const absl::string_view bytes = input->rest();
  const std::vector<std::string> lines = Lines(Pieces(bytes, size), line_bytes_max);
  FUZZ_CHECK(lines == Lines(Pieces(bytes, bytes.size() + 1), line_bytes_max),
             "the lines depend on how the output is split");
  rpc::TextTail tail;
  for (const std::string& line : lines) {
    tail.Add(line);
    if (const auto progress = rpc::ParseProgress(line)) CheckProgress(*progress);
    if (const auto progress = rpc::ParseProgressLine(line)) CheckProgress(*progress);
    const absl::StatusOr<rpc::Json> json = rpc::ParseJson(line, line_bytes_max);
    if (!json.ok()) continue;
    if (const auto failure = rpc::ParseOwnFailure(*json)) CheckResult(*failure);
  }
  const std::string text = tail.Text();
  FUZZ_CHECK(text.size() <= rpc::kErrorOutputBytesMax && IsUtf8(text),
             "the end of the output is too long or not valid UTF-8");
  const std::string all = absl::StrJoin(lines, "");
  if (IsUtf8(all)) FUZZ_CHECK(absl::EndsWith(all, text), "the stored end is not the end of the output");
}

// Checks that a decoded launch request survives being encoded and decoded again.
void CheckPacket(absl::string_view packet) {
  const std::optional<rpc::LaunchRequest> request = rpc::DecodeRequest(packet);
  if (!request) return;
  const std::optional<std::string> encoded = rpc::EncodeRequest(*request);
  FUZZ_CHECK(encoded || packet.size() > rpc::kLaunchPacketBytesMax, "a decoded packet cannot be encoded");
  if (!encoded) return;
  const std::optional<rpc::LaunchRequest> again = rpc::DecodeRequest(*encoded);
  FUZZ_CHECK(again && again->kind == request->kind && again->program == request->program &&
                 again->spec.command == request->spec.command &&
                 again->spec.environment == request->spec.environment &&
                 again->spec.directory == request->spec.directory &&
                 again->spec.limits.cpu_s == request->spec.limits.cpu_s,
             "a packet changed after encoding and decoding");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(worker_lines) {
  using namespace lamppost;
  // Hides warnings about workers that end immediately.
  SetLogOptions({LogLevel::kError, LogFormat::kLogfmt});
  fuzz::Input input(fuzz::BytesOf(data, size));
  switch (input.Byte() % 4) {
    case 0:
      fuzz::CheckRun(fuzz::Kind::kProcess, fuzz::ReadPlay(&input));
      break;
    case 1:
      fuzz::CheckRun(fuzz::Kind::kWorker, fuzz::ReadPlay(&input));
      break;
    case 2:
      fuzz::CheckWords(&input);
      break;
    default:
      fuzz::CheckPacket(input.rest());
  }
}
