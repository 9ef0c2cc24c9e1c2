// Encodes replies in RESP2 or RESP3. Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REPLY_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REPLY_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

// The version whose replies this port gives. Clients choose their commands by it.
inline constexpr absl::string_view kRedisVersion = "7.0.15";
inline constexpr int kRedisVersionNumber = 0x07'00'0F;

enum class Resp { k2 = 2, k3 = 3 };

// Appends values to a string. After the header of an aggregate, append its elements. In RESP2, maps, sets and
// pushes are arrays.
class Reply {
 public:
  // `out` must outlive this object. Bulk strings that would make the reply exceed bytes_max are left out.
  Reply(std::string* out, Resp version, size_t bytes_max = SIZE_MAX)
      : out_(out), start_(out->size()), version_(version), bytes_max_(bytes_max) {}

  void Ok() { Simple("OK"); }
  // REQUIRES: the text has no line breaks.
  void Simple(absl::string_view text);
  // The text begins with a code such as ERR. Line breaks become spaces.
  void Error(absl::string_view text);
  void Integer(int64_t number) { Header(':', number); }
  void Bulk(absl::string_view bytes);
  // Laid out as by "%.17g", with the fewest digits that give the same number again. A bulk string in RESP2.
  // REQUIRES: it is no NaN.
  void Double(double number);
  // The same for a number that is already written out.
  void Decimal(absl::string_view text);
  // In RESP2, an integer.
  void Boolean(bool value);
  // In RESP2, a bulk string. REQUIRES: the text has no line breaks.
  void BigNumber(absl::string_view digits);
  // Text for people, which redis-cli shows without quotes.
  void Verbatim(absl::string_view text, absl::string_view format = "txt");
  void Null() { out_->append(version_ == Resp::k3 ? "_\r\n" : "$-1\r\n"); }
  void NullArray() { out_->append(version_ == Resp::k3 ? "_\r\n" : "*-1\r\n"); }

  void Array(size_t size) { Header('*', static_cast<int64_t>(size)); }
  // A whole array, from elements that are already encoded. They count like a bulk string.
  void Array(size_t size, absl::string_view elements);
  void Set(size_t size) { Header(version_ == Resp::k3 ? '~' : '*', static_cast<int64_t>(size)); }
  void Push(size_t size) { Header(version_ == Resp::k3 ? '>' : '*', static_cast<int64_t>(size)); }
  void Map(size_t pairs);

  Resp version() const { return version_; }
  void set_version(Resp version) { version_ = version; }
  size_t bytes() const { return out_->size() - start_; }
  size_t bytes_max() const { return bytes_max_; }
  // Whether the reply exceeds bytes_max, or something was left out. Then call Clear.
  bool IsTooLarge() const { return is_too_large_ || bytes() > bytes_max_; }
  size_t errors() const { return errors_; }
  // Removes everything that this object has appended.
  void Clear();

 private:
  void Header(char type, int64_t number);

  std::string* const out_;
  const size_t start_;
  Resp version_;
  const size_t bytes_max_;
  bool is_too_large_ = false;
  size_t errors_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REPLY_H_
