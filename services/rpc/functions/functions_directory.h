// The functions directory, with a manifest NAME.json for each function, and its programs.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_

#include <cstddef>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/functions/manifest.h"
#include "services/rpc/functions/program_host.h"

namespace lamppost::rpc {

inline constexpr size_t kManifestsMax = 1000;

class FunctionsDirectory {
 public:
  struct Contents {
    std::vector<Registry::FunctionPtr> functions;  // By file name.
    std::vector<FunctionProblem> problems;         // Of other files, or of the directory itself.
  };

  // Programs start in `work_directory`. Both paths are absolute.
  FunctionsDirectory(std::string path, std::string work_directory, std::shared_ptr<ProgramHost> host)
      : path_(std::move(path)), work_directory_(std::move(work_directory)), host_(std::move(host)) {}

  // Loads the present contents. A function whose manifest and program are unchanged is the same object as
  // before, so that its workers and counters survive. Ignores hidden files.
  Contents Load();

  // Returns a text that changes whenever Load may return other contents. Follows symbolic links, and reads no
  // file.
  std::string State() const;

 private:
  struct Loaded {
    std::string signature;  // Of the manifest's text and the program's files.
    Registry::FunctionPtr function;
  };

  absl::StatusOr<Loaded> LoadFile(const std::string& file, const Loaded* before);
  Registry::FunctionPtr Make(Manifest manifest) const;

  const std::string path_;
  const std::string work_directory_;
  const std::shared_ptr<ProgramHost> host_;
  std::map<std::string, Loaded> loaded_;  // By file name.
  std::set<std::string> used_paths_;      // The manifests and programs of the last Load, also missing ones.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_
