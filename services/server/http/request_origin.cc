#include "services/server/http/request_origin.h"

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/address.h"
#include "services/common/host.h"

namespace lamppost {

bool IsLocalName(const std::string& host) {
  const bool has_port = host.find(':', host.rfind(']') + 1) != std::string::npos;
  if (ParseListenAddress(has_port ? host : host + ":80").ok()) return true;  // An IP address or localhost.
  const std::string name = host.substr(0, host.find(':'));
  return !absl::StrContains(name, '.') || absl::EndsWithIgnoreCase(name, ".internal") ||
         absl::EqualsIgnoreCase(name, HostName());
}

// Browsers send an Origin with every POST, so a GET without an Origin is judged by its Host. With TLS,
// browsers verify the name of the server themselves.
bool IsFromOwnPage(const HttpRequest& request) {
  const std::string& host = request.Header("host");
  const std::string& origin = request.Header("origin");
  if (origin.empty() && request.method == "POST") return true;
  if (!origin.empty() && origin != absl::StrCat(request.is_encrypted ? "https://" : "http://", host))
    return false;
  return request.is_encrypted || IsLocalName(host);
}

}  // namespace lamppost
