// Building blocks of the on-disk records: LEB128 varints, big-endian integers (which sort as numbers) and
// length-prefixed strings. docs/internals/on-disk-format.md describes the records.
#ifndef LAMPPOST_SERVICES_STORAGE_CODING_H_
#define LAMPPOST_SERVICES_STORAGE_CODING_H_

#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"
#include "services/clock/clock.h"

namespace lamppost::kv {

inline void PutVarint(uint64_t number, std::string* out) {
  for (; number >= 0x80; number >>= 7) out->push_back(static_cast<char>(number | 0x80));
  out->push_back(static_cast<char>(number));
}
void PutBigEndian64(uint64_t number, std::string* out);
std::string BigEndian(uint64_t number);
void PutString(absl::string_view text, std::string* out);
void PutOrigin(const Origin& origin, std::string* out);

// Decodes records. After the first error, every function returns an empty value and ok() is false, so callers
// only need to check once, at the end.
class Decoder {
 public:
  explicit Decoder(absl::string_view input) : rest_(input) {}

  uint8_t Byte();
  uint64_t Varint();
  uint64_t BigEndian64();
  // The view points into the input.
  absl::string_view StringView() { return Take(Varint()); }
  std::string String() { return std::string(StringView()); }
  Origin GetOrigin();
  // Returns the number of items that follow, each of at least one byte. Never more than the remaining bytes.
  uint64_t Count();
  // Returns the next `size` bytes, or nothing if there are fewer.
  absl::string_view Take(uint64_t size);

  absl::string_view rest() const { return rest_; }
  bool ok() const { return ok_; }
  // True if there was no error and no bytes are left.
  bool Done() const { return ok_ && rest_.empty(); }

 private:
  absl::string_view rest_;
  bool ok_ = true;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_CODING_H_
