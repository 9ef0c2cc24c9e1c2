// Scratch space in a file without a name, which the system deletes even after a crash.
#ifndef LAMPPOST_SERVICES_STORAGE_SCRATCH_FILE_H_
#define LAMPPOST_SERVICES_STORAGE_SCRATCH_FILE_H_

#include <cstdint>
#include <memory>
#include <string>

#include "services/storage/storage.h"

namespace lamppost::kv {

// The file takes at most a quarter of the space that is free now, beyond the reserve and the room for
// compactions. Returns null if the directory's file system has no such files.
std::unique_ptr<Scratch> NewScratchFile(const std::string& directory, uint64_t reserve_bytes);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_SCRATCH_FILE_H_
