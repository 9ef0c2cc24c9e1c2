// Removes damaged tables from a database, so that the rest can be opened and repaired.
//
// The remaining data is inconsistent: keys may be missing, and older versions reappear where a removed table
// had newer ones. A marker file therefore records that a salvage is under way, until the replica no longer
// claims data that may be missing (core/salvage.h). No process may have the directory open.
#ifndef LAMPPOST_SERVICES_STORAGE_LOST_TABLES_H_
#define LAMPPOST_SERVICES_STORAGE_LOST_TABLES_H_

#include <map>
#include <string>
#include <vector>

#include "absl/status/status.h"

namespace lamppost::kv {

// The folder below the data directory that keeps the damaged tables of the latest salvage.
inline constexpr char kLostFolder[] = "lost";

// Creates the marker file. It is on stable storage once this returns OK.
absl::Status MarkSalvage(const std::string& directory);
absl::Status UnmarkSalvage(const std::string& directory);
bool IsSalvageMarked(const std::string& directory);

// Marks the directory and removes these tables from the database; the paths come from TablesIn or
// TablesReport. Moves them to the lost folder and deletes those of the previous salvage. After an error, the
// directory stays marked. FAILED_PRECONDITION (DATA_DIR_IN_USE), UNAVAILABLE (STORAGE_FAILED).
absl::Status SetTablesAside(const std::string& directory, const std::vector<std::string>& tables);

// Returns all table files in the directory, obsolete ones included.
std::vector<std::string> TablesIn(const std::string& directory);

// Returns what is still readable below this prefix in the removed tables: the newest value of each key.
std::map<std::string, std::string> ReadLostTables(const std::string& directory, const std::string& prefix);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_LOST_TABLES_H_
