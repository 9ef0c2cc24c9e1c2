#include "services/kv/redis/command.h"

#include <algorithm>
#include <limits>

#include "absl/numeric/int128.h"
#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"

namespace lamppost::kv::redis {

std::optional<int64_t> Call::Integer(size_t index) const {
  const std::optional<int64_t> number = ParseInteger(request[index]);
  if (!number) reply.Error(kNotAnInteger);
  return number;
}

bool Call::Is(size_t index, absl::string_view word) const {
  return absl::EqualsIgnoreCase(request[index], word);
}

bool Command::Accepts(const Request& request) const {
  const auto words = static_cast<int64_t>(request.size());
  return arity >= 0 ? words == arity : words >= -arity;
}

int Command::FlagsFor(const Request& request) const {
  if (request.size() <= 3 || name != "set") return flags;
  const bool returns_value = std::any_of(request.begin() + 3, request.end(), [](const std::string& option) {
    return absl::EqualsIgnoreCase(option, "get");
  });
  return returns_value ? flags | kReads : flags;
}

std::string WrongArity(absl::string_view name) {
  return absl::StrCat("ERR wrong number of arguments for '", name, "' command");
}

std::optional<uint64_t> ParseExpiry(const Call& call, size_t index, ExpiryForm form, int64_t least) {
  using Range = std::numeric_limits<int64_t>;
  const std::optional<int64_t> number = call.Integer(index);
  if (!number) return std::nullopt;
  const absl::int128 ms = absl::int128(*number) * form.unit_ms;
  const absl::int128 unix_ms = ms + (form.is_relative ? call.transaction.now_unix_ms() : 0);
  if (*number < least || ms < Range::min() || unix_ms > Range::max()) {
    call.reply.Error(
        absl::StrCat("ERR invalid expire time in '", absl::AsciiStrToLower(call.request[0]), "' command"));
    return std::nullopt;
  }
  return static_cast<uint64_t>(std::clamp<absl::int128>(unix_ms, 1, kUnixMsMax));
}

}  // namespace lamppost::kv::redis
