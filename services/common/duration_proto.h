// Converts lengths of time to and from google.protobuf.Duration. Pure and thread-safe.
//
// A time beyond protobuf's range of 10,000 years becomes the end of that range, so that it has a JSON form.
#ifndef LAMPPOST_SERVICES_COMMON_DURATION_PROTO_H_
#define LAMPPOST_SERVICES_COMMON_DURATION_PROTO_H_

#include <cstdint>

#include "google/protobuf/duration.pb.h"

namespace lamppost {

google::protobuf::Duration DurationOfMs(int64_t ms);
google::protobuf::Duration DurationOfUs(int64_t us);

// Rounds away from zero, so that a short duration does not become none. Accepts every message.
int64_t SignedMsOf(const google::protobuf::Duration& duration);
// Returns SignedMsOf, or 0 for a negative duration.
uint64_t MsOf(const google::protobuf::Duration& duration);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_DURATION_PROTO_H_
