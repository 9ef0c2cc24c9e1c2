// A gRPC proxy that forwards all calls to one server, and records their messages.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_CALL_RECORDER_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_CALL_RECORDER_H_

#include <grpcpp/generic/async_generic_service.h>
#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "services/clock/clock.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"

namespace lamppost::testing {

// Thread-safe.
class CallRecorder : public grpc::CallbackGenericService {
 public:
  struct Message {
    enum class Kind { kRequest, kResponse, kError };

    std::string method;  // Such as "/lamppost.kv.v1.KvService/Put".
    Kind kind = Kind::kRequest;
    std::string bytes;                     // For an error, its reason.
    std::optional<Timestamp> error_clock;  // From the trailers.
  };

  explicit CallRecorder(const std::string& server)
      : stub_(grpc::CreateChannel(server, grpc::InsecureChannelCredentials())) {
    grpc::ServerBuilder builder;
    builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port_);
    builder.RegisterCallbackGenericService(this);
    proxy_ = builder.BuildAndStart();
  }
  ~CallRecorder() override { proxy_->Shutdown(std::chrono::system_clock::now()); }

  std::string address() const { return absl::StrCat("127.0.0.1:", port_); }
  // Has only the errors that come from Lamppost, not those of gRPC.
  std::vector<Message> messages() const {
    absl::MutexLock lock(&mutex_);
    return messages_;
  }

 private:
  // One call. Each direction reads its next message when it has written the previous one.
  class Call : public grpc::ServerGenericBidiReactor {
   public:
    Call(CallRecorder* recorder, grpc::GenericCallbackServerContext* context)
        : recorder_(recorder), context_(context), upstream_(this) {
      upstream_context_.set_deadline(context->deadline());
      upstream_context_.set_wait_for_ready(true);
      recorder->stub_.PrepareBidiStreamingCall(&upstream_context_, context->method(), {}, &upstream_);
      upstream_.AddHold();
      StartRead(&request_);
      upstream_.StartCall();
    }

    void OnReadDone(bool ok) override {
      absl::MutexLock lock(&mutex_);
      if (has_ended_) return;
      if (!ok) return upstream_.StartWritesDone();
      Record(Message::Kind::kRequest, request_);
      upstream_.StartWrite(&request_);
    }
    void OnWriteDone(bool) override { upstream_.StartRead(&response_); }
    void OnCancel() override { upstream_context_.TryCancel(); }
    void OnDone() override { delete this; }

   private:
    class Upstream : public grpc::ClientBidiReactor<grpc::ByteBuffer, grpc::ByteBuffer> {
     public:
      explicit Upstream(Call* call) : call_(call) {}

      void OnReadInitialMetadataDone(bool ok) override {
        if (ok) call_->StartSendInitialMetadata();
        StartRead(&call_->response_);
      }
      void OnWriteDone(bool ok) override {
        if (ok) call_->StartRead(&call_->request_);
      }
      void OnReadDone(bool ok) override {
        if (ok) {
          call_->Record(Message::Kind::kResponse, call_->response_);
          return call_->StartWrite(&call_->response_);
        }
        {
          absl::MutexLock lock(&call_->mutex_);
          call_->has_ended_ = true;
        }
        RemoveHold();
      }
      void OnDone(const grpc::Status& status) override {
        const std::string reason = ErrorReason(FromGrpcStatus(status));
        if (!reason.empty()) {
          call_->recorder_->Add({call_->context_->method(), Message::Kind::kError, reason,
                                 ClockFromTrailers(call_->upstream_context_)});
        }
        call_->Finish(status);
      }

     private:
      Call* const call_;
    };

    void Record(Message::Kind kind, const grpc::ByteBuffer& buffer) {
      grpc::Slice bytes;
      if (buffer.DumpToSingleSlice(&bytes).ok())
        recorder_->Add({context_->method(), kind, std::string(bytes.begin(), bytes.end()), std::nullopt});
    }

    CallRecorder* const recorder_;
    grpc::GenericCallbackServerContext* const context_;
    grpc::ClientContext upstream_context_;
    Upstream upstream_;
    grpc::ByteBuffer request_;
    grpc::ByteBuffer response_;
    absl::Mutex mutex_;
    bool has_ended_ ABSL_GUARDED_BY(mutex_) = false;  // No further request is forwarded.
  };

  grpc::ServerGenericBidiReactor* CreateReactor(grpc::GenericCallbackServerContext* context) override {
    return new Call(this, context);
  }
  void Add(Message message) {
    absl::MutexLock lock(&mutex_);
    messages_.push_back(std::move(message));
  }

  grpc::GenericStub stub_;
  mutable absl::Mutex mutex_;
  std::vector<Message> messages_ ABSL_GUARDED_BY(mutex_);
  int port_ = 0;
  std::unique_ptr<grpc::Server> proxy_;
};

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_CALL_RECORDER_H_
