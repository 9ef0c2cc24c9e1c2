#include "clients/cli/setup/join_secret.h"

#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/security/access.h"

namespace lamppost::cli {

absl::StatusOr<JoinSecret> JoinSecret::Parse(absl::string_view text) {
  text = absl::StripAsciiWhitespace(text);
  const std::vector<absl::string_view> parts = absl::StrSplit(text, '.');
  if (absl::StatusOr<security::Secret> secret = security::Secret::Parse(parts[0]); secret.ok()) {
    JoinSecret parsed{*std::move(secret)};
    const bool is_decoded = parts.size() == 1 || absl::WebSafeBase64Unescape(parts[1], &parsed.access);
    if (is_decoded && parsed.Text() == text) return parsed;
  }
  return absl::InvalidArgumentError(
      "the secret is incomplete or has a typing error; copy the whole line that 'lamppost setup' prints at a "
      "node of the cluster");
}

std::string JoinSecret::Text() const {
  if (secret.is_for_witness()) return secret.Text();
  constexpr size_t kChecksumDigits = 8;
  const std::string hash = security::TokenHash::Of(access).Text();
  return absl::StrCat(secret.Text(), ".", absl::WebSafeBase64Escape(access), ".",
                      hash.substr(hash.size() - kChecksumDigits));
}

}  // namespace lamppost::cli
