// Estimates from above how long gRPC works on the bytes of an HTTP/2 client. A call can be as short as 15
// bytes, and the bytes of a large message cost next to nothing, so the meter follows the frames (RFC 9113,
// section 4.1). Not thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_FRAME_METER_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_FRAME_METER_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost {

class FrameMeter {
 public:
  static constexpr uint64_t kFrameUs = 400;
  static constexpr uint64_t kByteUs = 1;                // In all frames but DATA.
  static constexpr size_t kHeadersBytesMax = 64 << 10;  // Of one call. gRPC itself accepts a quarter of that.

  struct Portion {
    size_t bytes = 0;
    uint64_t cost_us = 0;
  };
  // Consumes the client's next bytes, until they have cost `budget_us`. Pass the rest to the next call.
  Portion Take(absl::string_view bytes, uint64_t budget_us);
  // Whether a call has announced headers above kHeadersBytesMax. gRPC 1.51 would parse them anew for each
  // frame (CVE-2023-33953).
  bool has_huge_headers() const { return headers_bytes_ > kHeadersBytesMax; }

 private:
  void BeginPayload();

  std::string head_;           // Of the frame that is arriving.
  size_t payload_bytes_ = 24;  // The rest of its payload. At first, the preface.
  bool is_data_ = false;
  size_t headers_bytes_ = 0;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_FRAME_METER_H_
