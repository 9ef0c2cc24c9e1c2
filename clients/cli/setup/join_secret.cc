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
    std::string details;
    const bool is_decoded = parts.size() > 1 && absl::WebSafeBase64Unescape(parts[1], &details);
    const std::pair<std::string, std::string> split = absl::StrSplit(details, absl::MaxSplits('\n', 1));
    const JoinSecret parsed{*std::move(secret), split.first, split.second};
    if (is_decoded && parsed.Text() == text) return parsed;
  }
  return absl::InvalidArgumentError(
      "the secret is incomplete or has a typing error; copy the whole line that 'lamppost setup' prints at a "
      "node of the cluster");
}

std::string JoinSecret::Text() const {
  constexpr size_t kChecksumDigits = 8;
  const std::string details = absl::StrCat(command, "\n", access);
  const std::string hash = security::TokenHash::Of(details).Text();
  return absl::StrCat(secret.Text(), ".", absl::WebSafeBase64Escape(details), ".",
                      hash.substr(hash.size() - kChecksumDigits));
}

}  // namespace lamppost::cli
