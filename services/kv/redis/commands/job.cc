#include "services/kv/redis/commands/job.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {

void Job::Add(const Command* command, Request request) {
  flags |= command->FlagsFor(request);
  bytes += sizeof(Invocation) + BytesOf(request);
  invocations.push_back({command, std::move(request)});
}

void Job::Rewind(int first_database) {
  database = first_database;
  block = {};
  pause.reset();
  gaps.clear();
  context.publications.clear();
  context.monitor_lines.clear();
  context.slow_commands.clear();
  context.hits = context.misses = 0;
}

std::string Job::FirstKey() const {
  if (invocations.empty()) return "";
  const auto& [command, request] = invocations.front();
  const auto index = static_cast<size_t>(command->keys.first);
  if (index == 0 || index >= request.size() || request[index].size() > kKeyBytesMax) return "";
  return StoredKey(database, request[index]);
}

absl::Status Job::CheckAllowed(NodeState state) const {
  if (state == NodeState::kServing) return absl::OkStatus();
  if (!is_exec && (flags & Command::kProbes) != 0) return CheckState(state, Need::kHealth);
  if (!UsesKeys() || (!is_exec && (flags & Command::kLoading) != 0)) return absl::OkStatus();
  const bool reads_values = std::any_of(invocations.begin(), invocations.end(), [](const Invocation& each) {
    const int flags = each.command->FlagsFor(each.request);
    const bool scans_keys = (flags & Command::kScans) != 0 && each.command->keys.first == 0;
    return (flags & Command::kReads) != 0 && !scans_keys;
  });
  return CheckState(state, reads_values ? Need::kValues : Need::kKeys);
}

absl::StatusOr<std::vector<Operation>> Job::Run(Transaction* transaction, const Turn& turn, Reply* reply) {
  constexpr size_t kSlowCommandsMax = 16;
  LAMPPOST_CHECK(!turn.end_ms || !NeedsDriver(), "a job that writes does not pause");
  transaction->RecordKeysIn(&context.keys);
  if (is_exec && context.watch != nullptr && context.watch->IsBroken(transaction)) {
    reply->NullArray();
    return transaction->TakeOperations(turn.environment->value_bytes_max);
  }
  if (is_exec && pause == nullptr) reply->Array(invocations.size());
  Pause state = pause == nullptr ? Pause() : std::move(*std::exchange(pause, nullptr));
  for (const size_t first = state.invocation; state.invocation < invocations.size(); ++state.invocation) {
    auto& [command, request] = invocations[state.invocation];
    state.scan.is_paused = state.invocation > first && turn.IsOver();
    if (!state.scan.is_paused && command->Has(Command::kNeedsSession)) {
      gaps.push_back({state.invocation, reply->bytes()});
    } else if (!state.scan.is_paused) {
      const Excerpt excerpt(request);
      const uint64_t duration_ns =
          RunMeasured(*command, {request, *transaction, *reply, database, turn, state.scan,
                                 is_exec ? nullptr : &continue_at, is_exec ? nullptr : &block, context});
      context.duration_ns += duration_ns;
      state.duration_ns += duration_ns;
      state.spent_ns += duration_ns;
      const uint64_t duration_us = state.scan.is_paused ? 0 : std::exchange(state.duration_ns, 0) / 1000;
      if (!state.scan.is_paused && turn.environment->slow_log.IsSlow(duration_us) &&
          context.slow_commands.size() < kSlowCommandsMax)
        context.slow_commands.push_back({excerpt.Words(), duration_us, transaction->now_unix_ms() / 1000});
    }
    if (reply->IsTooLarge()) transaction->Fail(TooLargeForBuffers("reply", reply->bytes_max()));
    if (!transaction->status().ok()) break;
    if (state.scan.is_paused) {
      pause = std::make_unique<Pause>(std::move(state));
      break;
    }
    if (command->Has(Command::kScans)) state.scan = {};
  }
  if (!is_exec && context.watch != nullptr && transaction->status().ok()) context.watch->EndCommand();
  if (RecentReads* const reads = turn.environment->recent_reads) {
    for (const KeyHash key : context.keys.hashes()) reads->Note(key, transaction->now_unix_ms());
  }
  return transaction->TakeOperations(turn.environment->value_bytes_max);
}

absl::Status TooLargeForBuffers(absl::string_view part, size_t bytes_max) {
  return InvalidInput(
      reasons::kBatchTooLarge,
      absl::StrCat("the ", part, " has more than the allowed ", bytes_max,
                   " bytes, so the command has no effect; raise --memory-bytes-max, or split it"));
}

// Clients retry after LOADING. MISCONF is the error of Redis for a disk that it cannot write to.
std::string ErrorText(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  absl::string_view code = "ERR";
  if (reason == reasons::kStarting || reason == reasons::kFilling || reason == reasons::kNotAMember ||
      absl::IsAborted(status))
    code = "LOADING";
  if (reason == reasons::kDiskFull || reason == reasons::kFilesDeleted) code = "MISCONF";
  if (reason == reasons::kMaxmemoryReached) code = "OOM";
  return absl::StrCat(code, " ", status.message());
}

}  // namespace lamppost::kv::redis
