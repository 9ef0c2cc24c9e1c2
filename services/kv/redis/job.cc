#include "services/kv/redis/job.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv::redis {

void Job::Add(const Command* command, Request request) {
  flags |= command->FlagsFor(request);
  bytes += sizeof(Invocation) + BytesOf(request);
  invocations.push_back({command, std::move(request)});
}

absl::StatusOr<std::vector<Operation>> Job::Run(Transaction* transaction, ScanCursors* cursors,
                                                size_t value_bytes_max, Reply* reply) {
  const bool is_aborted = std::any_of(watched.begin(), watched.end(), [&](const WatchedKey& each) {
    return transaction->VersionOf(each.key) != each.version;
  });
  if (is_aborted) {
    reply->NullArray();
    return transaction->TakeOperations(value_bytes_max);
  }
  if (is_exec) reply->Array(invocations.size());
  for (auto& [command, request] : invocations) {
    command->run({request, *transaction, *reply, database, *cursors, value_bytes_max,
                  is_exec ? nullptr : &continue_at});
    if (!transaction->status().ok()) break;
    if (!reply->IsTooLarge()) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("the reply would have more than the allowed ", reply->bytes_max(),
                     " bytes, so nothing was changed; read fewer keys at once"));
  }
  return transaction->TakeOperations(value_bytes_max);
}

// Clients retry after LOADING. MISCONF is the error of Redis for a disk that it cannot write to.
std::string ErrorText(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  absl::string_view code = "ERR";
  if (reason == reasons::kStarting || reason == reasons::kFilling || reason == reasons::kNotAMember)
    code = "LOADING";
  if (reason == reasons::kDiskFull) code = "MISCONF";
  return absl::StrCat(code, " ", status.message());
}

}  // namespace lamppost::kv::redis
