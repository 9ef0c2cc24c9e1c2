// Gives a browser access to the console without a secret on its command line, which every user of the machine
// can read.
#ifndef LAMPPOST_CLIENTS_CLI_BROWSER_TICKET_H_
#define LAMPPOST_CLIENTS_CLI_BROWSER_TICKET_H_

#include <memory>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace lamppost::cli {

// A secret that the console's page can exchange for the token, once and only for a short time. The browser
// gets it from a temporary file that only this user can read, and that redirects to the page.
//
// Not thread-safe, except for path().
class BrowserTicket {
 public:
  static constexpr absl::Duration kLifetime = absl::Minutes(1);

  // Writes the file into $TMPDIR or /tmp. It redirects to `url` with the secret appended. REQUIRES: `url`
  // needs no escaping in HTML. FAILED_PRECONDITION if the file cannot be written.
  static absl::StatusOr<std::unique_ptr<BrowserTicket>> Create(absl::string_view url, absl::Time now);
  ~BrowserTicket();  // Removes the file.
  BrowserTicket(const BrowserTicket&) = delete;
  BrowserTicket& operator=(const BrowserTicket&) = delete;

  // The absolute path of the file.
  const std::string& path() const { return path_; }

  // Returns true if the secret is right, unused and not expired, and then removes the file.
  bool Redeem(absl::string_view secret, absl::Time now);

 private:
  BrowserTicket(std::string path, std::string secret, absl::Time expiry)
      : path_(std::move(path)), secret_(std::move(secret)), expiry_(expiry) {}

  const std::string path_;
  const std::string secret_;
  const absl::Time expiry_;
  bool is_used_ = false;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BROWSER_TICKET_H_
