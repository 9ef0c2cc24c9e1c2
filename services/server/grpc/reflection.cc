#include "services/server/grpc/reflection.h"

#include <google/protobuf/descriptor.h>
#include <google/protobuf/descriptor.pb.h>

#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "lamppost/error/v1/errors.pb.h"
#include "reflection.grpc.pb.h"
#include "reflection_v1alpha.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/reasons.h"
#include "services/security/gate.h"
#include "services/server/grpc/message_bytes.h"
#include "services/server/grpc/stream.h"

namespace lamppost {
namespace {

using google::protobuf::DescriptorPool;
using google::protobuf::FieldDescriptor;
using google::protobuf::FileDescriptor;
using grpc::reflection::v1::ServerReflectionRequest;
using grpc::reflection::v1::ServerReflectionResponse;
using ReflectionReactor = grpc::ServerBidiReactor<grpc::ByteBuffer, grpc::ByteBuffer>;
using ReflectionV1 = grpc::reflection::v1::ServerReflection;
using ReflectionV1Alpha = grpc::reflection::v1alpha::ServerReflection;

constexpr size_t kReflectionRequestBytesMax = 4 << 10;
constexpr int64_t kReflectionRetryDelayMs = 1000;

void SetReflectionError(grpc::StatusCode code, const char* message, ServerReflectionResponse* response) {
  response->mutable_error_response()->set_error_code(code);
  response->mutable_error_response()->set_error_message(message);
}

// file: null if the request has matched none.
void DescribeFile(const FileDescriptor* file, ServerReflectionResponse* response) {
  if (file == nullptr) return SetReflectionError(grpc::NOT_FOUND, "no proto file matches", response);
  std::vector<const FileDescriptor*> files = {file};
  for (size_t next = 0; next < files.size(); ++next) {
    google::protobuf::FileDescriptorProto proto;
    files[next]->CopyTo(&proto);
    response->mutable_file_descriptor_response()->add_file_descriptor_proto(proto.SerializeAsString());
    for (int i = 0; i < files[next]->dependency_count(); ++i) {
      const FileDescriptor* const imported = files[next]->dependency(i);
      if (!absl::c_linear_search(files, imported)) files.push_back(imported);
    }
  }
}

const FileDescriptor* FileOfExtension(const grpc::reflection::v1::ExtensionRequest& request) {
  const DescriptorPool& pool = *DescriptorPool::generated_pool();
  const auto* const type = pool.FindMessageTypeByName(request.containing_type());
  const auto* const extension =
      type == nullptr ? nullptr : pool.FindExtensionByNumber(type, request.extension_number());
  return extension == nullptr ? nullptr : extension->file();
}

void ListExtensions(const std::string& type_name, ServerReflectionResponse* response) {
  const DescriptorPool& pool = *DescriptorPool::generated_pool();
  const auto* const type = pool.FindMessageTypeByName(type_name);
  if (type == nullptr) return SetReflectionError(grpc::NOT_FOUND, "no message has this name", response);
  std::vector<const FieldDescriptor*> extensions;
  pool.FindAllExtensions(type, &extensions);
  auto* const numbers = response->mutable_all_extension_numbers_response();
  numbers->set_base_type_name(type_name);
  for (const FieldDescriptor* extension : extensions) numbers->add_extension_number(extension->number());
}

absl::StatusOr<ServerReflectionResponse> Reflect(const grpc::ByteBuffer& bytes,
                                                 const std::vector<std::string>& services) {
  if (bytes.Length() > kReflectionRequestBytesMax) {
    return InvalidInput(reasons::kRequestUnreadable,
                        absl::StrCat("the request exceeds ", kReflectionRequestBytesMax, " bytes"));
  }
  ServerReflectionResponse response;
  if (absl::Status status = ParseMessage(bytes, response.mutable_original_request()); !status.ok())
    return status;
  const ServerReflectionRequest& request = response.original_request();
  response.set_valid_host(request.host());
  // The pool of all generated code. No service uses ErrorReason, so the linker would otherwise drop it.
  const DescriptorPool& pool = *error::v1::ErrorReason_descriptor()->file()->pool();
  switch (request.message_request_case()) {
    case ServerReflectionRequest::kFileByFilename:
      DescribeFile(pool.FindFileByName(request.file_by_filename()), &response);
      break;
    case ServerReflectionRequest::kFileContainingSymbol:
      DescribeFile(pool.FindFileContainingSymbol(request.file_containing_symbol()), &response);
      break;
    case ServerReflectionRequest::kFileContainingExtension:
      DescribeFile(FileOfExtension(request.file_containing_extension()), &response);
      break;
    case ServerReflectionRequest::kAllExtensionNumbersOfType:
      ListExtensions(request.all_extension_numbers_of_type(), &response);
      break;
    case ServerReflectionRequest::kListServices:
      for (const std::string& name : services)
        response.mutable_list_services_response()->add_service()->set_name(name);
      break;
    case ServerReflectionRequest::MESSAGE_REQUEST_NOT_SET:
      SetReflectionError(grpc::UNIMPLEMENTED, "the request is of no known kind", &response);
  }
  return response;
}

}  // namespace

// Reads the next request only after the last answer has left, so one operation is in progress at a time.
class ReflectionService::Stream final : public ReflectionReactor {
 public:
  Stream(const ReflectionService* service, grpc::CallbackServerContext* context, std::shared_ptr<void> slot)
      : service_(service), context_(context), slot_(std::move(slot)) {
    StartRead(&message_);
  }

  void OnReadDone(bool ok) override {
    if (!ok) return Finish(grpc::Status::OK);
    const absl::StatusOr<ServerReflectionResponse> response = Reflect(message_, service_->services_);
    if (!response.ok()) return Finish(ToGrpcStatus(response.status()));
    message_ = service_->unread_answers_->Count(*context_, MessageBytes(*response));
    StartWrite(&message_);
  }

  void OnWriteDone(bool ok) override {
    message_.Clear();
    ok ? StartRead(&message_) : Finish(grpc::Status::CANCELLED);
  }

  void OnDone() override { delete this; }

 private:
  const ReflectionService* const service_;
  const grpc::CallbackServerContext* const context_;
  const std::shared_ptr<void> slot_;
  grpc::ByteBuffer message_;  // The request, and then its answer.
};

template <typename Generated>
class ReflectionService::Version final
    : public Generated::template WithRawCallbackMethod_ServerReflectionInfo<typename Generated::Service> {
 public:
  explicit Version(ReflectionService* service) : service_(service) {}

  ReflectionReactor* ServerReflectionInfo(grpc::CallbackServerContext* context) override {
    if (std::shared_ptr<void> slot = service_->slots_.Take(security::PeerOf(*context)))
      return new Stream(service_, context, std::move(slot));
    return new RefusedStream<ReflectionReactor>(ToGrpcStatus(
        MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                           absl::StrCat("this connection already has ", StreamSlots::kOfConnectionMax,
                                        " reflection streams; close one, or use another connection"),
                           kReflectionRetryDelayMs)));
  }

 private:
  ReflectionService* const service_;
};

std::vector<std::string> ReflectionService::Names() {
  return {ReflectionV1::service_full_name(), ReflectionV1Alpha::service_full_name()};
}

ReflectionService::ReflectionService(std::vector<std::string> services,
                                     std::shared_ptr<UnreadAnswers> unread_answers)
    : services_(std::move(services)), unread_answers_(std::move(unread_answers)) {
  versions_.push_back(std::make_unique<Version<ReflectionV1>>(this));
  versions_.push_back(std::make_unique<Version<ReflectionV1Alpha>>(this));
}

void ReflectionService::Register(grpc::ServerBuilder* builder) {
  for (const std::unique_ptr<grpc::Service>& version : versions_) builder->RegisterService(version.get());
}

}  // namespace lamppost
