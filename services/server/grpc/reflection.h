// Implements gRPC's reflection, in the versions v1 and v1alpha, for all protos of this program.
//
// gRPC's own implementation occupies a thread for each stream, and grpcurl keeps its stream open until it
// exits. So a few clients could lock all others out. Here, a stream needs no thread. Beyond the limit of
// StreamSlots, a stream gets RESOURCE_EXHAUSTED (OVERLOADED). A request above 4 KiB ends its stream with
// INVALID_ARGUMENT (REQUEST_UNREADABLE).
//
// Thread-safe. Must outlive the server that it is registered with.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_REFLECTION_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_REFLECTION_H_

#include <grpcpp/server_builder.h>

#include <memory>
#include <string>
#include <vector>

#include "services/server/limits/stream_slots.h"
#include "services/server/limits/unread_answers.h"

namespace lamppost {

class ReflectionService {
 public:
  // The full names of both versions.
  static std::vector<std::string> Names();

  // services: the full names that clients can list.
  ReflectionService(std::vector<std::string> services, std::shared_ptr<UnreadAnswers> unread_answers);

  // Call it once.
  void Register(grpc::ServerBuilder* builder);

 private:
  class Stream;
  template <typename Generated>
  class Version;

  const std::vector<std::string> services_;
  const std::shared_ptr<UnreadAnswers> unread_answers_;
  StreamSlots slots_;
  std::vector<std::unique_ptr<grpc::Service>> versions_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_REFLECTION_H_
