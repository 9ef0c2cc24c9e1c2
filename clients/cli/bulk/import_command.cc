// The import command: copies the keys of a running Redis, or of its files.
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/bulk/commands.h"
#include "clients/cli/bulk/redis_copy.h"
#include "clients/cli/bulk/redis_reader.h"
#include "clients/cli/bulk/redis_survey.h"
#include "clients/cli/context/context.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

constexpr int kScansPerDatabaseMax = 5;

// Passes keys from Redis to the nodes, and reports the differences as it finds them.
class Importer {
 public:
  // `loader`: null for a dry run. `keys`: the total for the progress bar. All pointers must outlive the
  // importer.
  Importer(Context* context, RedisConnection* redis, Loader* loader, uint64_t keys)
      : context_(context), redis_(redis), loader_(loader), report_(context, "import", keys) {}

  // Returns the exit code.
  int Run(const RedisInfo& info, const std::vector<int>& databases) {
    absl::Status read = SurveyState(redis_, info, &report_);
    if (read.ok() && loader_ == nullptr && !ImportsFile(context_->arguments())) SurveyUse(info, &report_);
    for (const int database : databases) {
      if (read.ok()) read = CopyDatabase(database);
    }
    if (read.ok() && loader_ == nullptr) large_strings_.Report(info, &report_);
    const LoadEnd end = loader_ == nullptr ? LoadEnd() : loader_->Finish();
    const uint64_t keys = loader_ == nullptr ? sent_ : end.lines_written;
    Failure failure = end.status.ok() ? Failure{read} : Failure{end.status, end.outcome};
    if (failure.status.ok()) return report_.Finish(keys - repeated_);
    if (ErrorReason(failure.status) == reasons::kValueTooLarge)
      failure.hint = "import again with the nodes' --value-bytes-max";
    return report_.Fail(std::move(failure), keys);
  }

 private:
  // Returns CANCELLED if a batch has failed: Loader::Finish has the cause.
  absl::Status CopyDatabase(int database) {
    if (absl::Status status = redis_->Select(database); !status.ok()) return status;
    for (int scans = 0; scans < kScansPerDatabaseMax; ++scans) {
      const int process_number = redis_->process_number();
      if (process_number != first_process_number_) {
        const absl::StatusOr<RedisReply> size = redis_->Call({"DBSIZE"});
        if (!size.ok()) return size.status();
        if (size->integer == 0)
          return MakeError(absl::StatusCode::kDataLoss, reasons::kBadAnswer,
                           "Redis has restarted without its keys");
      }
      const uint64_t sent_before = sent_;
      const absl::Status status = ScanDatabase(database, process_number);
      if (!status.ok() || redis_->process_number() == process_number) return status;
      repeated_ += sent_ - sent_before;
    }
    return MakeError(absl::StatusCode::kUnavailable, reasons::kNoAnswer,
                     "Redis keeps restarting or closing the connection");
  }

  // Ends early if another process of Redis may be answering.
  absl::Status ScanDatabase(int database, int process_number) {
    RedisReader reader(redis_, database, context_->arguments().redis.value_bytes_max);
    while (!reader.IsDone() && redis_->process_number() == process_number) {
      if (context_->RemainingMs() == 0)
        return MakeError(absl::StatusCode::kDeadlineExceeded, reasons::kTimeout, "--timeout expired");
      absl::StatusOr<std::vector<RedisEntry>> entries = reader.Next();
      if (!entries.ok()) return entries.status();
      for (RedisEntry& entry : *entries) {
        if (!Take(std::move(entry))) return absl::CancelledError();
      }
      report_.ShowProgress(loader_ == nullptr ? sent_ : loader_->lines_written());
    }
    return absl::OkStatus();
  }

  // Returns false once a batch has failed.
  bool Take(RedisEntry entry) {
    if (!entry.problem.empty()) {
      report_.LeftOut(entry.key, entry.problem);
      return true;
    }
    for (const std::string& difference : entry.differences) report_.Differs(entry.key, difference);
    const kv::v1::Value& value = entry.operation.put().value();
    large_strings_.Add(entry.key, value.text().size() + value.data().size());
    const uint64_t line = sent_ + 1;
    if (entry.part == LinePart::kLast) ++sent_;
    return loader_ == nullptr || loader_->Add(line, std::move(entry.operation), entry.part);
  }

  Context* const context_;
  RedisConnection* const redis_;
  const int first_process_number_ = redis_->process_number();
  Loader* const loader_;
  CopyReport report_;
  LargeStrings large_strings_;
  uint64_t sent_ = 0;
  uint64_t repeated_ = 0;  // Sent by scans that had to start again.
};

}  // namespace

int RunImport(Context* context) {
  return WithRedis(
      context, [&](RedisConnection* redis, const RedisInfo& info, const RedisDatabases& databases) {
        if (context->arguments().redis.is_dry_run)
          return Importer(context, redis, nullptr, databases.keys).Run(info, databases.numbers);
        const auto client = context->MakeClient();
        Loader loader(client.get(),
                      {.timeout_ms = context->RemainingMs(), .replicas = context->arguments().replicas});
        return Importer(context, redis, &loader, databases.keys).Run(info, databases.numbers);
      });
}

}  // namespace lamppost::cli
