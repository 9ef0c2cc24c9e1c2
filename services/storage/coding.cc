#include "services/storage/coding.h"

#include <cstddef>

namespace lamppost::kv {

void PutBigEndian64(uint64_t number, std::string* out) {
  char bytes[sizeof(number)];
  for (size_t i = sizeof(bytes); i > 0; --i, number >>= 8) bytes[i - 1] = static_cast<char>(number);
  out->append(bytes, sizeof(bytes));
}

std::string BigEndian(uint64_t number) {
  std::string bytes;
  PutBigEndian64(number, &bytes);
  return bytes;
}

void PutString(absl::string_view text, std::string* out) {
  PutVarint(text.size(), out);
  out->append(text.data(), text.size());
}

void PutOrigin(const Origin& origin, std::string* out) {
  PutString(origin.node_id, out);
  PutBigEndian64(origin.incarnation, out);
}

absl::string_view Decoder::Take(uint64_t size) {
  if (!ok_ || size > rest_.size()) {
    ok_ = false;
    rest_ = {};
    return {};
  }
  const absl::string_view taken = rest_.substr(0, size);
  rest_.remove_prefix(size);
  return taken;
}

uint8_t Decoder::Byte() {
  const absl::string_view byte = Take(1);
  return byte.empty() ? 0 : static_cast<uint8_t>(byte[0]);
}

uint64_t Decoder::Varint() {
  uint64_t number = 0;
  for (size_t i = 0; i < rest_.size(); ++i) {
    const auto byte = static_cast<uint8_t>(rest_[i]);
    if (i == 9 && byte > 1) break;  // More than 64 bits.
    number |= uint64_t{byte & 0x7fu} << (7 * i);
    if (byte >= 0x80) continue;
    rest_.remove_prefix(i + 1);
    return number;
  }
  Take(UINT64_MAX);  // Fails.
  return 0;
}

uint64_t Decoder::BigEndian64() {
  uint64_t number = 0;
  for (const char byte : Take(8)) number = number << 8 | static_cast<uint8_t>(byte);
  return number;
}

Origin Decoder::GetOrigin() {
  Origin origin;
  origin.node_id = String();
  origin.incarnation = BigEndian64();
  return origin;
}

uint64_t Decoder::Count() {
  const uint64_t count = Varint();
  if (count > rest_.size()) Take(UINT64_MAX);  // Fails.
  return ok_ ? count : 0;
}

}  // namespace lamppost::kv
