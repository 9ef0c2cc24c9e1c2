// A server for plain-text clients of a TLS port. It rejects every call with an explanation.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_PLAIN_TEXT_REFUSAL_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_PLAIN_TEXT_REFUSAL_H_

#include <grpcpp/grpcpp.h>
#include <grpcpp/server_builder.h>

#include <functional>
#include <memory>
#include <utility>

namespace lamppost {

class PlainTextRefusal {
 public:
  // Returns the status for a call. Called on any thread. May add trailers.
  using RefuseFn = std::function<grpc::Status(grpc::CallbackServerContext*)>;

  explicit PlainTextRefusal(RefuseFn refuse);
  ~PlainTextRefusal();  // Disconnects all clients.

  // Returns the acceptor that feeds connections to this server. Call it once.
  std::unique_ptr<grpc::experimental::ExternalConnectionAcceptor> TakeAcceptor() {
    return std::move(acceptor_);
  }

 private:
  class Service;

  const std::unique_ptr<Service> service_;
  std::unique_ptr<grpc::experimental::ExternalConnectionAcceptor> acceptor_;
  std::unique_ptr<grpc::Server> server_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_PLAIN_TEXT_REFUSAL_H_
