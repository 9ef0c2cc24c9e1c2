#include "services/rpc/core/request_id.h"

#include <openssl/sha.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kUuidTextBytes = 36;

bool IsHyphenPlace(size_t i) {
  return i == 8 || i == 13 || i == 18 || i == 23;
}

bool IsUuid(absl::string_view text) {
  if (text.size() != kUuidTextBytes) return false;
  for (size_t i = 0; i < text.size(); ++i) {
    const bool fits =
        IsHyphenPlace(i) ? text[i] == '-' : absl::ascii_isxdigit(static_cast<unsigned char>(text[i]));
    if (!fits) return false;
  }
  return true;
}

absl::Status InvalidId(absl::string_view message) {
  return InvalidInput(reasons::kRequestIdInvalid, message);
}

RequestId UuidForName(absl::string_view name) {
  std::array<unsigned char, SHA256_DIGEST_LENGTH> digest;
  SHA256(reinterpret_cast<const unsigned char*>(name.data()), name.size(), digest.data());
  RequestId::Bytes bytes;
  std::copy_n(digest.begin(), bytes.size(), bytes.begin());
  bytes[6] = static_cast<uint8_t>((bytes[6] & 0x0F) | 0x80);  // Version 8: application-defined bits.
  bytes[8] = static_cast<uint8_t>((bytes[8] & 0x3F) | 0x80);
  return RequestId(bytes);
}

}  // namespace

std::optional<uint64_t> RequestId::minted_ms() const {
  if (bytes_[6] >> 4 != 7) return std::nullopt;
  uint64_t ms = 0;
  for (size_t i = 0; i < 6; ++i) ms = ms << 8 | bytes_[i];
  return ms;
}

std::string ToString(const RequestId& id) {
  constexpr char kDigits[] = "0123456789abcdef";
  std::string text;
  text.reserve(kUuidTextBytes);
  for (const uint8_t byte : id.bytes()) {
    if (IsHyphenPlace(text.size())) text.push_back('-');
    text.push_back(kDigits[byte >> 4]);
    text.push_back(kDigits[byte & 15]);
  }
  return text;
}

absl::StatusOr<RequestId> ParseRequestId(absl::string_view text) {
  if (text.empty()) {
    return InvalidInput(reasons::kRequestIdMissing,
                        "the request id is missing; choose one, such as a random UUID, and repeat it "
                        "for each retry");
  }
  if (text.size() > kRequestIdBytesMax || !std::all_of(text.begin(), text.end(), absl::ascii_isgraph)) {
    return InvalidId(absl::StrCat("a request id must have 1 to ", kRequestIdBytesMax,
                                  " printable ASCII characters without spaces"));
  }
  // Functions may use the request id as a file name, so reject ids that would let a caller choose the
  // directory.
  if (text.front() == '/' || absl::StrContains(absl::StrCat("/", text, "/"), "/../"))
    return InvalidId("a request id must not begin with / or have .. as a part of a path");
  if (!IsUuid(text)) return UuidForName(text);
  const std::string raw = absl::HexStringToBytes(absl::StrReplaceAll(text, {{"-", ""}}));
  RequestId::Bytes bytes;
  std::copy_n(raw.begin(), bytes.size(), bytes.begin());
  const RequestId id(bytes);
  if (id == RequestId()) return InvalidId("the nil UUID is not a request id; create a random one");
  return id;
}

std::string CanonicalRequestId(absl::string_view text) {
  return IsUuid(text) ? absl::AsciiStrToLower(text) : std::string(text);
}

}  // namespace lamppost::rpc
