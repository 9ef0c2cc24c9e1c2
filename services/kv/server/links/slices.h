// Converts between strings and gRPC's buffers, with as few copies as possible.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_SLICES_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_SLICES_H_

#include <string>
#include <utility>

#include "absl/strings/string_view.h"
#include "grpcpp/support/byte_buffer.h"
#include "grpcpp/support/slice.h"

namespace lamppost::kv {

// The slice and its copies own the string.
inline grpc::Slice SliceOf(std::string bytes) {
  auto* const owned = new std::string(std::move(bytes));
  const auto destroy = [](void* text) { delete static_cast<std::string*>(text); };
  return grpc::Slice(owned->data(), owned->size(), destroy, owned);
}

// Valid as long as this slice object.
inline absl::string_view ViewOf(const grpc::Slice& slice) {
  return {reinterpret_cast<const char*>(slice.begin()), slice.size()};
}

// Returns the buffer as one slice, which is empty if the buffer cannot be read.
inline grpc::Slice Flatten(const grpc::ByteBuffer& buffer) {
  grpc::Slice slice;
  if (buffer.TrySingleSlice(&slice).ok() || buffer.DumpToSingleSlice(&slice).ok()) return slice;
  return grpc::Slice();
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_SLICES_H_
