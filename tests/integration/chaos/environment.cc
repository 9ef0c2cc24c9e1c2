#include "tests/integration/chaos/environment.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "tests/integration/testing/namespaces.h"

namespace lamppost::chaos {

absl::StatusOr<RunEnvironment> PrepareEnvironment(const Options& options,
                                                  const std::function<void(const std::string&)>& log) {
  RunEnvironment environment;
  const bool wants_proxy = options.network == NetworkChoice::kProxy;
  const absl::Status entered = testing::EnterPrivateNamespaces(
      wants_proxy ? testing::Private::kMounts : testing::Private::kMountsAndNetwork);
  if (entered.ok()) environment.small_disk = SmallDisk::kMounted;
  if (!entered.ok()) log(absl::StrCat("skipping full-disk faults: ", entered.message()));
  if (!wants_proxy) {
    absl::StatusOr<std::unique_ptr<Network>> network =
        entered.ok() ? MakeNamespaceNetwork(options.nodes) : entered;
    if (network.ok()) {
      environment.network = *std::move(network);
      return environment;
    }
    if (options.network == NetworkChoice::kNamespaces) return network.status();
    log(absl::StrCat("using proxies instead of network namespaces: ", network.status().message()));
  }
  absl::StatusOr<std::unique_ptr<Network>> network = MakeProxyNetwork(options.nodes);
  if (!network.ok()) return network.status();
  environment.network = *std::move(network);
  return environment;
}

}  // namespace lamppost::chaos
