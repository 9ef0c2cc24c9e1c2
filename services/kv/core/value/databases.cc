#include "services/kv/core/value/databases.h"

#include <algorithm>
#include <charconv>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/text.h"

namespace lamppost::kv {
namespace {

constexpr absl::string_view kFieldPrefix = "@bytes/";

std::string Escaped(absl::string_view prefix, absl::string_view name) {
  constexpr absl::string_view kDigits = "0123456789ABCDEF";
  const auto may_be_escaped = [](unsigned char byte) { return byte == '\0' || byte == '%' || byte >= 0x80; };
  std::string stored(prefix);
  // Reserve the maximum size at once. Growing the string step by step could take almost twice the memory.
  stored.reserve(prefix.size() + name.size() +
                 2 * static_cast<size_t>(absl::c_count_if(name, may_be_escaped)));
  while (!name.empty()) {
    const size_t bytes = FirstUtf8Character(name).bytes;
    if (bytes == 0 || name[0] == '\0' || name[0] == '%') {
      const auto byte = static_cast<unsigned char>(name[0]);
      stored += {'%', kDigits[byte / 16], kDigits[byte % 16]};
    } else {
      absl::StrAppend(&stored, name.substr(0, bytes));
    }
    name.remove_prefix(std::max<size_t>(bytes, 1));
  }
  return stored;
}

// Returns the name after the prefix, which ends with the first slash.
std::string Unescaped(absl::string_view stored) {
  std::string name;
  for (absl::string_view rest = stored.substr(stored.find('/') + 1); !rest.empty();) {
    const bool is_escape = rest[0] == '%' && rest.size() >= 3;
    unsigned byte = static_cast<unsigned char>(rest[0]);
    if (is_escape) std::from_chars(rest.data() + 1, rest.data() + 3, byte, 16);
    name.push_back(static_cast<char>(byte));
    rest.remove_prefix(is_escape ? 3 : 1);
  }
  return name;
}

}  // namespace

std::string DatabasePrefix(int database) {
  return absl::StrCat("@db", database, "/");
}

std::optional<int> PrefixedDatabase(absl::string_view stored_key) {
  if (!absl::ConsumePrefix(&stored_key, "@db")) return std::nullopt;
  int number = -1;
  const char* const begin = stored_key.data();
  const size_t digits = std::from_chars(begin, begin + stored_key.size(), number).ptr - begin;
  if (number < 0 || number >= kDatabases) return std::nullopt;
  const bool is_shortest = digits == (number < 10 ? 1u : 2u);
  return is_shortest && stored_key.substr(digits, 1) == "/" ? std::make_optional(number) : std::nullopt;
}

std::string StoredKey(int database, absl::string_view name) {
  const bool is_ordinary = database == 0 && !name.empty() && name.find('\0') == absl::string_view::npos &&
                           IsUtf8(name) && !PrefixedDatabase(name);
  if (is_ordinary) return std::string(name);
  return Escaped(DatabasePrefix(database), name);
}

std::optional<DatabaseKey> ParseStoredKey(absl::string_view stored_key) {
  const std::optional<int> database = PrefixedDatabase(stored_key);
  if (!database) return DatabaseKey{0, std::string(stored_key)};
  DatabaseKey key{*database, Unescaped(stored_key)};
  if (StoredKey(key.database, key.name) != stored_key) return std::nullopt;
  return key;
}

std::optional<int> DatabaseOf(absl::string_view stored_key) {
  if (!PrefixedDatabase(stored_key)) return 0;
  const std::optional<DatabaseKey> key = ParseStoredKey(stored_key);
  return key ? std::make_optional(key->database) : std::nullopt;
}

std::string StoredField(absl::string_view name) {
  const bool is_ordinary = IsUtf8(name) && !absl::StartsWith(name, kFieldPrefix);
  return is_ordinary ? std::string(name) : Escaped(kFieldPrefix, name);
}

std::string ParseStoredField(absl::string_view stored_field) {
  if (!absl::StartsWith(stored_field, kFieldPrefix)) return std::string(stored_field);
  std::string name = Unescaped(stored_field);
  return StoredField(name) == stored_field ? name : std::string(stored_field);
}

}  // namespace lamppost::kv
