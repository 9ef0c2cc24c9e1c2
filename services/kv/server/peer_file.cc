#include "services/kv/server/peer_file.h"

#include <algorithm>
#include <cstdio>
#include <fstream>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "rocksdb/env.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

std::string PeerFilePath(const std::string& directory) {
  return absl::StrCat(directory, "/PEERS");
}

}  // namespace

std::vector<Address> ReadPeerFile(const std::string& directory, std::vector<Address> known) {
  std::string line;
  std::getline(std::ifstream(PeerFilePath(directory)), line);
  for (const Address& address : ParseAddresses(line).value_or(std::vector<Address>())) {
    const auto is_same = [&](const Address& other) { return other.Target() == address.Target(); };
    if (std::none_of(known.begin(), known.end(), is_same)) known.push_back(address);
  }
  return known;
}

absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses) {
  const std::string path = PeerFilePath(directory);
  const std::string new_path = absl::StrCat(path, ".new");
  const rocksdb::Status written = rocksdb::WriteStringToFile(
      rocksdb::Env::Default(), absl::StrJoin(addresses, ",") + '\n', new_path, /*should_sync=*/true);
  if (written.ok() && std::rename(new_path.c_str(), path.c_str()) == 0) return absl::OkStatus();
  return MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                   absl::StrCat("cannot write ", path, "; check the free space and the disk"));
}

}  // namespace lamppost::kv
