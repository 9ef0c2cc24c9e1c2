#include "services/kv/server/peer_file.h"

#include <algorithm>
#include <cstdio>
#include <fstream>
#include <optional>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "rocksdb/env.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

// Each file has one line of addresses between commas.
constexpr char kPeerFile[] = "/PEERS";
constexpr char kSentinelFile[] = "/SENTINEL";

std::string ReadAddressLine(const std::string& path) {
  std::string line;
  std::getline(std::ifstream(path), line);
  return line;
}

absl::Status WriteAddressLine(const std::string& path, const std::vector<std::string>& addresses) {
  const std::string line = absl::StrJoin(addresses, ",");
  if (line == ReadAddressLine(path)) return absl::OkStatus();
  const std::string new_path = absl::StrCat(path, ".new");
  const rocksdb::Status written =
      rocksdb::WriteStringToFile(rocksdb::Env::Default(), line + '\n', new_path, /*should_sync=*/true);
  if (written.ok() && std::rename(new_path.c_str(), path.c_str()) == 0) return absl::OkStatus();
  return MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                   absl::StrCat("cannot write ", path, "; check the free space and the disk"));
}

}  // namespace

std::vector<Address> ReadPeerFile(const std::string& directory, std::vector<Address> known) {
  const std::string line = ReadAddressLine(directory + kPeerFile);
  for (const Address& address : ParseAddresses(line).value_or(std::vector<Address>())) {
    const auto is_same = [&](const Address& other) { return other.Target() == address.Target(); };
    if (std::none_of(known.begin(), known.end(), is_same)) known.push_back(address);
  }
  return known;
}

redis::PairAddresses ReadSentinelFile(const std::string& directory) {
  const std::vector<std::string> words = absl::StrSplit(ReadAddressLine(directory + kSentinelFile), ',');
  const auto parse = [](const std::string& word) {
    const absl::StatusOr<Address> address = ParseAddress(word);
    return address.ok() ? std::make_optional(*address) : std::nullopt;
  };
  if (words.size() != 3) return {};
  return {parse(words[0]), parse(words[1]), parse(words[2])};
}

absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses) {
  return WriteAddressLine(directory + kPeerFile, addresses);
}

absl::Status WriteSentinelFile(const std::string& directory, const redis::PairAddresses& addresses) {
  std::vector<std::string> words;
  for (const auto& address : {addresses.own_redis, addresses.peer_redis, addresses.peer_sentinel})
    words.push_back(address ? address->HostPort() : "");
  return WriteAddressLine(directory + kSentinelFile, words);
}

}  // namespace lamppost::kv
