#include "services/kv/server/links/name_resolver.h"

#include <algorithm>
#include <chrono>
#include <thread>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/resolve_host.h"

namespace lamppost::kv {
namespace {

absl::Status Unresolved(const Address& address, absl::string_view why) {
  return absl::UnavailableError(absl::StrCat("cannot resolve the name ", address.host, ": ", why));
}

// Blocks.
NameResolver::Targets LookUpName(const Address& address) {
  const absl::StatusOr<std::vector<std::string>> ips = ResolveHost(address.host);
  if (!ips.ok()) return Unresolved(address, ips.status().message());
  std::vector<std::string> targets;
  for (const std::string& ip : *ips)
    targets.push_back(Address{AddressScheme::kNone, ip, address.port}.Target());
  return targets;
}

}  // namespace

NameResolver::NameResolver(Address address)
    : address_(std::move(address)), targets_(Unresolved(address_, "no response yet")) {
  if (absl::EqualsIgnoreCase(address_.host, "localhost")) {  // Even if /etc/hosts lacks it (RFC 6761).
    targets_ = std::vector<std::string>{Address{AddressScheme::kNone, "127.0.0.1", address_.port}.Target(),
                                        Address{AddressScheme::kNone, "::1", address_.port}.Target()};
  } else if (absl::StartsWith(address_.Target(), "dns:")) {
    return;
  } else {
    targets_ = std::vector<std::string>{address_.Target()};
  }
  due_ms_ = UINT64_MAX;
}

bool NameResolver::Poll(uint64_t now_ms) {
  const auto newest = std::find_if(lookups_.rbegin(), lookups_.rend(), [](const auto& lookup) {
    return lookup.wait_for(std::chrono::seconds(0)) == std::future_status::ready;
  });
  const bool has_ended = newest != lookups_.rend();
  if (has_ended) {
    Targets found = newest->get();
    if (found.ok() || !targets_.ok()) targets_ = std::move(found);
    lookups_.erase(lookups_.begin(), newest.base());
  }
  if (now_ms >= due_ms_ && lookups_.size() < kLookupsMax) {
    due_ms_ = now_ms + kIntervalMs;
    // A lookup cannot be cancelled, so nothing waits for its thread.
    std::packaged_task<Targets(const Address&)> lookup(LookUpName);
    lookups_.push_back(lookup.get_future());
    std::thread(std::move(lookup), address_).detach();
  }
  return has_ended;
}

}  // namespace lamppost::kv
