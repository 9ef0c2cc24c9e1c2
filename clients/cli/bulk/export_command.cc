// The export command: copies the keys of the nodes into a running Redis.
#include <algorithm>
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/bulk/commands.h"
#include "clients/cli/bulk/redis_copy.h"
#include "clients/cli/bulk/redis_writer.h"
#include "clients/cli/context/context.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/databases.h"

namespace lamppost::cli {
namespace {

constexpr int64_t kRedisReplicasWaitMs = 20'000;  // Less than the silence that ends a connection.

class Exporter {
 public:
  // `databases`: before the export. All pointers must outlive the exporter.
  Exporter(Context* context, RedisConnection* redis, client::Client* client, RedisDatabases databases)
      : context_(context),
        redis_(redis),
        client_(client),
        databases_(std::move(databases)),
        is_dry_run_(context->arguments().redis.is_dry_run),
        writer_(redis, is_dry_run_),
        report_(context, "export", databases_.only ? std::nullopt : CountKeys(context, client)) {}

  // `info`: of Redis before the export. Returns the exit code.
  int Run(const RedisInfo& info) {
    Failure failure = {writer_.Start()};
    if (failure.status.ok()) failure = CopyKeys();
    if (failure.status.ok() && !is_dry_run_) failure = AwaitReplicas();
    if (failure.status.ok() && !is_dry_run_) failure = {CheckForLosses(info)};
    if (!failure.status.ok()) return report_.Fail(std::move(failure), writer_.keys_written());
    if (databases_.keys > writer_.keys_replaced()) {
      report_.Differs("other keys", absl::StrCat("stay in Redis, even if the nodes have deleted them: ",
                                                 databases_.keys - writer_.keys_replaced()));
    }
    return report_.Finish(writer_.keys_written());
  }

 private:
  Failure CopyKeys() {
    kv::v1::ScanRequest request;
    if (databases_.only.value_or(0) != 0) request.set_prefix(kv::DatabasePrefix(*databases_.only));
    client::ScanIterator scan(client_, request, context_->RemainingMs());
    while (scan.Next()) {
      if (Failure failure = CopyKey(std::move(scan.entry())); !failure.status.ok()) return failure;
      report_.ShowProgress(writer_.keys_written());
    }
    return scan.end().ok() ? Failure{writer_.Flush()} : FailureOf(scan.end());
  }

  Failure CopyKey(kv::v1::KeyValue entry) {
    const std::string& stored = entry.key();
    if (databases_.only && *databases_.only != kv::PrefixedDatabase(stored).value_or(0)) return {};
    const std::optional<kv::DatabaseKey> key = kv::ParseStoredKey(stored);
    if (!key) return LeaveOut(stored, "is not the stored form of a Redis key, so no Redis client sees it");
    if (!missing_databases_.contains(key->database)) {
      const absl::Status selected = writer_.Select(key->database);
      if (!selected.ok() && !IsMissingDatabase(selected)) return {selected};
      if (!selected.ok()) missing_databases_.insert(key->database);
    }
    if (missing_databases_.contains(key->database))
      return LeaveOut(stored, absl::StrCat("Redis has no database ", key->database));

    std::string problem;
    const auto write = [&](kv::v1::GetResponse* page, bool is_first) {
      problem = SizeProblem(page->value(), page->elements(), context_->arguments().redis.value_bytes_max);
      report_.ShowProgress(writer_.keys_written());
      return problem.empty() ? writer_.Add(key->name, *page, is_first) : absl::CancelledError();
    };
    Failure failure;
    if (entry.value().has_collection()) {
      failure = ReadPages(context_, client_, stored, write);
    } else {
      kv::v1::GetResponse page = OnlyPageOf(&entry);
      failure = {write(&page, /*is_first=*/true)};
    }
    if (!problem.empty()) failure = LeaveOut(stored, problem);
    failure.status.Update(writer_.Discard());
    return failure;
  }

  // Takes the value of the entry.
  static kv::v1::GetResponse OnlyPageOf(kv::v1::KeyValue* entry) {
    kv::v1::GetResponse page;
    if (entry->has_expires_at()) *page.mutable_expires_at() = entry->expires_at();
    if (entry->value().has_map() || entry->value().has_set()) {
      *page.mutable_elements() = ElementsOfValue(entry->value());
    } else {
      *page.mutable_value() = std::move(*entry->mutable_value());
    }
    return page;
  }

  Failure LeaveOut(const std::string& key, absl::string_view reason) {
    report_.LeftOut(key, reason);
    return {};
  }

  Failure AwaitReplicas() {
    const int64_t wanted = context_->arguments().replicas;
    if (wanted <= 1) return {};
    const int64_t timeout_ms =
        std::clamp<int64_t>(context_->RemainingMs().value_or(INT64_MAX) / 2, 1, kRedisReplicasWaitMs);
    const absl::StatusOr<RedisReply> replicas =
        redis_->Call({"WAIT", absl::StrCat(wanted - 1), absl::StrCat(timeout_ms)});
    if (!replicas.ok() || replicas->integer + 1 >= wanted) return {replicas.status()};
    return {MakeError(absl::StatusCode::kDeadlineExceeded, reasons::kReplicasPending,
                      absl::StrCat("only ", replicas->integer + 1, " of ", wanted,
                                   " Redis servers have the keys; check the replicas of Redis")),
            client::Outcome::kPending};
  }

  absl::Status CheckForLosses(const RedisInfo& before) {
    const absl::StatusOr<RedisInfo> after = redis_->Info("stats");
    if (!after.ok()) return after.status();
    if (redis_->process_number() != first_process_number_) {
      return MakeError(absl::StatusCode::kDataLoss, reasons::kBadAnswer,
                       "Redis may have restarted, and lost some of the keys");
    }
    const int64_t evicted = after->Number("evicted_keys") - before.Number("evicted_keys");
    if (!after->error.empty()) report_.NotChecked("evicted keys", Rejected("INFO", after->error));
    if (evicted > 0)
      report_.Differs("evicted keys", absl::StrCat("Redis has evicted ", evicted, "; raise its maxmemory"));
    return absl::OkStatus();
  }

  Context* const context_;
  RedisConnection* const redis_;
  client::Client* const client_;
  const RedisDatabases databases_;
  const bool is_dry_run_;
  const int first_process_number_ = redis_->process_number();
  RedisWriter writer_;
  CopyReport report_;
  std::set<int> missing_databases_;
};

}  // namespace

int RunExport(Context* context) {
  return WithRedis(context,
                   [&](RedisConnection* redis, const RedisInfo& info, const RedisDatabases& databases) {
                     const auto client = context->MakeClient();
                     return Exporter(context, redis, client.get(), databases).Run(info);
                   });
}

}  // namespace lamppost::cli
