#include "services/kv/server/peer_file.h"

#include <cstdio>
#include <fstream>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

std::string PeerFilePath(const std::string& directory) {
  return absl::StrCat(directory, "/PEERS");
}

}  // namespace

std::vector<Address> ReadPeerFile(const std::string& directory) {
  std::string line;
  std::getline(std::ifstream(PeerFilePath(directory)), line);
  return ParseAddresses(line).value_or(std::vector<Address>());
}

absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses) {
  const std::string path = PeerFilePath(directory);
  const std::string new_path = absl::StrCat(path, ".new");
  std::ofstream file(new_path);
  file << absl::StrJoin(addresses, ",") << '\n';
  file.close();
  if (file.good() && std::rename(new_path.c_str(), path.c_str()) == 0) return absl::OkStatus();
  return MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                   absl::StrCat("cannot write ", path, "; check the free space and the disk"));
}

}  // namespace lamppost::kv
