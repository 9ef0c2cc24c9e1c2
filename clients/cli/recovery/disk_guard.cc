#include "clients/cli/recovery/disk_guard.h"

#include <algorithm>
#include <optional>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/common/byte_size.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/snapshot/backup_room.h"

namespace lamppost::cli {

std::vector<StatusResult> AskBriefly(Context* context, const std::vector<Address>& nodes) {
  constexpr int64_t kTimeoutMs = 2000;
  const int64_t remaining_ms = context->RemainingMs().value_or(0);
  const int64_t timeout_ms =
      remaining_ms > 0 ? std::clamp<int64_t>(remaining_ms / 4, 1, kTimeoutMs) : kTimeoutMs;
  std::vector<StatusResult> answers(nodes.size());
  AskConcurrently(nodes.size(), [&](size_t i) {
    answers[i] = context->MakeClientOf(nodes[i], /*attempts_max=*/1)->Status({.timeout_ms = timeout_ms});
  });
  return answers;
}

std::vector<Address> DiskGuard::Ask(const std::vector<Address>& nodes) {
  const std::optional<kv::DiskSample> before = kv::SampleDisk(fd_);
  const std::vector<StatusResult> answers = AskBriefly(context_, nodes);
  const std::optional<kv::DiskSample> after = kv::SampleDisk(fd_);
  std::vector<Address> named;
  const auto add = [&](const std::string& url) {
    if (const absl::StatusOr<Address> address = ParseAddress(url); address.ok()) named.push_back(*address);
  };
  for (size_t i = 0; i < nodes.size(); ++i) {
    if (!answers[i].ok() || !before || !after) continue;
    answered_.insert(nodes[i].HostPort());
    const kv::v1::StatusResponse& status = answers[i].response;
    const kv::DiskSample disk = {status.disk().device(), status.disk().capacity_bytes(),
                                 status.disk().free_bytes()};
    if (status.disk().capacity_bytes() > 0 && kv::SharesSpace(*before, disk, *after))
      needed_bytes_[status.node_id()] = status.disk().needed_bytes();
    for (const kv::v1::PeerStatus& peer : status.peers()) add(peer.address());
    // With TLS, a witness has other credentials.
    if (context_->credentials() == nullptr) add(status.pair().witness().url());
  }
  return named;
}

// A node that is down may delay each survey, so the surveys take at most a tenth of the time.
void DiskGuard::Survey() {
  const absl::Time began = absl::Now();
  const std::vector<Address>& named = context_->arguments().nodes;
  std::vector<Address> further = Ask(named);
  std::erase_if(further, [&](const Address& node) {
    return std::ranges::any_of(named,
                               [&](const Address& each) { return each.HostPort() == node.HostPort(); });
  });
  Ask(further);
  next_survey_ = absl::Now() + 10 * (absl::Now() - began) + absl::Milliseconds(100);
}

absl::Status DiskGuard::CheckRoomFor(uint64_t bytes) {
  constexpr uint64_t kUsualReserveBytes = uint64_t{64} << 20;
  if (absl::Now() >= next_survey_ && kv::SampleDisk(fd_)) Survey();
  const std::optional<kv::DiskSample> disk = kv::SampleDisk(fd_);
  const auto check = [&](absl::string_view node, uint64_t needed_bytes) {
    if (!disk || disk->free_bytes >= needed_bytes + bytes) return absl::OkStatus();
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kFileNotWritten,
                     absl::StrCat("the backup does not fit: ", node, " needs ", RoundedByteSize(needed_bytes),
                                  " to stay free on the same disk, and ", RoundedByteSize(disk->free_bytes),
                                  " are left; free some disk space, or use another disk"));
  };
  absl::Status status;
  for (const auto& [node_id, needed_bytes] : needed_bytes_)
    status.Update(check("the node " + node_id, needed_bytes));
  for (const Address& node : context_->arguments().nodes) {
    if (answered_.contains(node.HostPort())) continue;
    status.Update(check(absl::StrCat("the unreachable node at ", node.HostPort(), " possibly"),
                        kv::RoomOfNode(UINT64_MAX, kUsualReserveBytes)));
  }
  return status;
}

}  // namespace lamppost::cli
