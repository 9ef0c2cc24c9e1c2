// Lets a server offer one unary method in a second, shorter JSON form, for clients that are written by hand.
// The server only rewrites JSON. The call takes the same way as every call over HTTP (connect_caller.h).
#ifndef LAMPPOST_SERVICES_SERVER_HTTP_SHORT_FORM_H_
#define LAMPPOST_SERVICES_SERVER_HTTP_SHORT_FORM_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost {

// Rewrites one request and its answer. Used on one thread at a time; must not block.
class ShortCall {
 public:
  virtual ~ShortCall() = default;

  // Returns the request in the JSON of its proto. Not called if the caller lacks credentials.
  virtual absl::StatusOr<std::string> Expand(absl::string_view request) = 0;
  // Returns the answer. response: in the JSON of its proto. error_clock: the counter that came with an error.
  virtual std::string Shorten(const absl::StatusOr<std::string>& response,
                              std::optional<uint64_t> error_clock) = 0;
  // After Shorten: true if the response says that the work is accepted, but not finished.
  virtual bool IsAccepted() const = 0;
};

struct ShortForm {
  std::string path;  // Of the method, such as "/lamppost.rpc.v1.FunctionService/Call".
  // Of the method for a request with the header "Prefer: respond-async" (RFC 7240).
  std::string async_path;
  std::function<std::unique_ptr<ShortCall>()> new_call;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_HTTP_SHORT_FORM_H_
