// Maps the keys of Redis's numbered databases, which may be any bytes, to the node's keys, which are text.
//
// A key of database 0 is stored under its own name if that is a valid key. Every other key is stored as
// "@dbN/" and its name, with %, NUL and bytes that are not UTF-8 written as %XX. So all keys can be watched,
// explained, dumped and resolved through gRPC.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_DATABASES_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_DATABASES_H_

#include <optional>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv {

inline constexpr int kDatabases = 16;

struct DatabaseKey {
  int database = 0;
  std::string name;
};

// Returns "@dbN/".
std::string DatabasePrefix(int database);
// Returns the database whose prefix the key begins with, if any.
std::optional<int> PrefixedDatabase(absl::string_view stored_key);

// The result passes CheckKey unless it is too long.
std::string StoredKey(int database, absl::string_view name);
// The inverse of StoredKey. Returns nothing if the key has a database prefix, but StoredKey cannot have
// produced it.
std::optional<DatabaseKey> ParseStoredKey(absl::string_view stored_key);
// As ParseStoredKey, but returns only the database.
std::optional<int> DatabaseOf(absl::string_view stored_key);

// The Redis port keeps its scripts under a key that ParseStoredKey rejects, so that no Redis client sees it.
inline constexpr char kScriptsKey[] = "@db0/scripts";

// Names of fields and members are text, too. A name that is not UTF-8, or that begins with "@bytes/", is
// stored as "@bytes/" and the name with the same escapes.
std::string StoredField(absl::string_view name);
// The inverse of StoredField. A name that StoredField cannot have produced is returned unchanged.
std::string ParseStoredField(absl::string_view stored_field);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_DATABASES_H_
