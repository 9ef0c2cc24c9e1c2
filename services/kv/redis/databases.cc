#include "services/kv/redis/databases.h"

#include <algorithm>
#include <charconv>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "services/common/text.h"
#include "services/kv/redis/request_parser.h"

namespace lamppost::kv::redis {

std::string DatabasePrefix(int database) {
  return absl::StrCat("@db", database, "/");
}

std::optional<int> PrefixedDatabase(absl::string_view stored_key) {
  if (!absl::ConsumePrefix(&stored_key, "@db")) return std::nullopt;
  const size_t slash = stored_key.find('/');
  if (slash == absl::string_view::npos) return std::nullopt;
  const int64_t number = ParseInteger(stored_key.substr(0, slash)).value_or(-1);
  if (number < 0 || number >= kDatabases) return std::nullopt;
  return static_cast<int>(number);
}

std::string StoredKey(int database, absl::string_view name) {
  const bool is_ordinary = database == 0 && !name.empty() && name.find('\0') == absl::string_view::npos &&
                           IsUtf8(name) && !PrefixedDatabase(name);
  if (is_ordinary) return std::string(name);
  std::string stored = DatabasePrefix(database);
  while (!name.empty()) {
    const size_t bytes = FirstUtf8Character(name).bytes;
    if (bytes == 0 || name[0] == '\0' || name[0] == '%') {
      absl::StrAppendFormat(&stored, "%%%02X", static_cast<unsigned char>(name[0]));
    } else {
      absl::StrAppend(&stored, name.substr(0, bytes));
    }
    name.remove_prefix(std::max<size_t>(bytes, 1));
  }
  return stored;
}

std::optional<DatabaseKey> ParseStoredKey(absl::string_view stored_key) {
  const std::optional<int> database = PrefixedDatabase(stored_key);
  if (!database) return DatabaseKey{0, std::string(stored_key)};
  DatabaseKey key{*database, ""};
  for (absl::string_view rest = stored_key.substr(stored_key.find('/') + 1); !rest.empty();) {
    const bool is_escape = rest[0] == '%' && rest.size() >= 3;
    unsigned byte = static_cast<unsigned char>(rest[0]);
    if (is_escape) std::from_chars(rest.data() + 1, rest.data() + 3, byte, 16);
    key.name.push_back(static_cast<char>(byte));
    rest.remove_prefix(is_escape ? 3 : 1);
  }
  if (StoredKey(key.database, key.name) != stored_key) return std::nullopt;
  return key;
}

}  // namespace lamppost::kv::redis
