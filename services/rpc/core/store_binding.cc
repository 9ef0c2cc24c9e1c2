#include "services/rpc/core/store_binding.h"

#include <string>

namespace lamppost::rpc {

std::string StoreBinding::StoreForAttempt(const std::string& offered) const {
  return is_bound() ? store_id_ : offered;
}

void StoreBinding::Bind(const std::string& store_id) {
  if (!is_bound()) store_id_ = store_id;
}

}  // namespace lamppost::rpc
