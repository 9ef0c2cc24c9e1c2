#include "clients/cpp/request_id.h"

#include <cstddef>
#include <cstdint>
#include <random>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"

namespace lamppost::client {
namespace {

constexpr absl::string_view kNodeMark = "@node-";
constexpr size_t kNodeHashDigits = 8;

}  // namespace

std::string MintRequestId() {
  std::random_device device;  // The kernel's random generator on Linux.
  std::string id;
  for (int i = 0; i < 4; ++i) {
    absl::StrAppend(&id, absl::Hex(static_cast<uint32_t>(device()), absl::kZeroPad8));
  }
  return id;
}

std::string RequestIdAt(absl::string_view request_id, absl::string_view node) {
  // FNV-1a, which is the same in every process. The address itself could exceed the length of an id.
  uint32_t hash = 2166136261;
  for (const char c : node) hash = (hash ^ static_cast<uint8_t>(c)) * 16777619;
  return absl::StrCat(request_id, kNodeMark, absl::Hex(hash, absl::kZeroPad8));
}

absl::string_view WithoutNode(absl::string_view request_id) {
  const size_t suffix_bytes = kNodeMark.size() + kNodeHashDigits;
  if (request_id.size() <= suffix_bytes) return request_id;
  const size_t start = request_id.size() - suffix_bytes;
  return absl::StartsWith(request_id.substr(start), kNodeMark) ? request_id.substr(0, start) : request_id;
}

}  // namespace lamppost::client
