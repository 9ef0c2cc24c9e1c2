// Recognises HTTP requests that a browser sends on behalf of another site.
#ifndef LAMPPOST_SERVICES_SERVER_HTTP_REQUEST_ORIGIN_H_
#define LAMPPOST_SERVICES_SERVER_HTTP_REQUEST_ORIGIN_H_

#include <string>

#include "services/server/http/http_server.h"

namespace lamppost {

// Returns false for requests that a page of another site may have sent.
bool IsFromOwnPage(const HttpRequest& request);

// Whether `host` is an IP address or a local name. Another site cannot point such a host at this server.
bool IsLocalName(const std::string& host);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_HTTP_REQUEST_ORIGIN_H_
