#include "services/security/chain.h"

#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "services/common/check.h"

namespace lamppost::security {

struct Chain::State {
  std::vector<CertificatePtr> certificates;  // None if the text was invalid.
  absl::Time presented_at;
  absl::Mutex mutex;
  std::weak_ptr<const void> judged_by ABSL_GUARDED_BY(mutex);
  absl::StatusOr<Identity> verdict ABSL_GUARDED_BY(mutex);
};

Chain::Chain(std::vector<CertificatePtr> certificates, absl::Time presented_at)
    : state_(std::make_shared<State>()) {
  state_->certificates = std::move(certificates);
  state_->presented_at = presented_at;
}

Chain Chain::Of(SSL* connection, absl::Time presented_at) {
  X509* const own = SSL_get1_peer_certificate(connection);
  if (own == nullptr) return {};
  std::vector<CertificatePtr> certificates;
  certificates.emplace_back(own);
  // At a client, this list begins with `own`.
  const STACK_OF(X509)* const others = SSL_get_peer_cert_chain(connection);
  for (int i = SSL_is_server(connection) ? 0 : 1; i < sk_X509_num(others); ++i) {
    X509* const other = sk_X509_value(others, i);
    if (X509_up_ref(other) == 1) certificates.emplace_back(other);
  }
  return {std::move(certificates), presented_at};
}

Chain Chain::Parse(absl::string_view pem, absl::Time presented_at) {
  if (pem.empty()) return {};
  return {ParseCertificates(pem, kChainMax).value_or(std::vector<CertificatePtr>()), presented_at};
}

std::string Chain::Pem() const {
  return empty() ? "" : PemOfCertificates(state_->certificates);
}

absl::StatusOr<Identity> Chain::Judge(const Authorities& authorities, absl::Time now) const {
  LAMPPOST_CHECK(!empty(), "an empty chain has no owner");
  absl::MutexLock lock(&state_->mutex);
  if (state_->judged_by.lock() != authorities.id()) {
    const auto verified = authorities.Verify(state_->certificates, now, state_->presented_at);
    state_->verdict = verified.ok() ? absl::StatusOr<Identity>(verified->identity) : verified.status();
    state_->judged_by = authorities.id();
  }
  return state_->verdict;
}

}  // namespace lamppost::security
