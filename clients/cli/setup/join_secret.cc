#include "clients/cli/setup/join_secret.h"

#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "services/security/access.h"

namespace lamppost::cli {

absl::StatusOr<JoinSecret> JoinSecret::Parse(absl::string_view text) {
  text = absl::StripAsciiWhitespace(text);
  const std::vector<absl::string_view> parts = absl::StrSplit(text, '.');
  if (absl::StatusOr<security::Secret> secret = security::Secret::Parse(parts[0]); secret.ok()) {
    std::string details;
    const bool is_decoded = parts.size() > 1 && absl::WebSafeBase64Unescape(parts[1], &details);
    std::vector<std::string> fields = absl::StrSplit(details, absl::MaxSplits('\0', 3));
    fields.resize(4);
    const JoinSecret parsed{*std::move(secret), fields[0], fields[1], fields[2], fields[3]};
    if (is_decoded && parsed.Text() == text) return parsed;
  }
  return absl::InvalidArgumentError(
      "the secret is incomplete or has a typo; copy the whole line that 'lamppost setup' prints on a "
      "node of the cluster. If your terminal truncates long lines, use --secret-file");
}

std::string JoinSecret::Text() const {
  constexpr size_t kChecksumDigits = 8;
  const std::string details =
      absl::StrJoin({command, access, settings, backup_settings}, std::string(1, '\0'));
  const std::string hash = security::TokenHash::Of(details).Text();
  return absl::StrCat(secret.Text(), ".", absl::WebSafeBase64Escape(details), ".",
                      hash.substr(hash.size() - kChecksumDigits));
}

}  // namespace lamppost::cli
