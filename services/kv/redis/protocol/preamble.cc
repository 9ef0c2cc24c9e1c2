#include "services/kv/redis/protocol/preamble.h"

#include <algorithm>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "services/kv/core/value/protocol_version.h"

namespace lamppost::kv::redis {
namespace {

constexpr absl::string_view kPreambleBegin = "LAMPPOST-TUNNEL ";
constexpr size_t kClientAddressBytesMax = 128;

}  // namespace

std::string Preamble::Encode() const {
  return absl::StrCat(kPreambleBegin, ToWord(kProtocolVersion), "\n", cluster, "\n", absl::Hex(cluster_id),
                      "\n", sender, "\n", receiver, "\n", client, "\n", certificates) +
         kPreambleEnd;
}

std::optional<Preamble> Preamble::Parse(absl::string_view bytes) {
  if (bytes.empty() || bytes.find(kPreambleEnd) != bytes.size() - 1) return std::nullopt;
  bytes.remove_suffix(1);
  if (!absl::ConsumePrefix(&bytes, kPreambleBegin)) return std::nullopt;
  const std::vector<std::string> lines = absl::StrSplit(bytes, absl::MaxSplits('\n', 6));
  uint64_t cluster_id = 0;
  if (lines.size() != 7 || !kProtocolVersion.WorksWith(ParseProtocolVersion(lines[0])) ||
      !absl::SimpleHexAtoi(lines[2], &cluster_id))
    return std::nullopt;
  Preamble preamble = {lines[1], cluster_id, lines[3], lines[4], lines[5], lines[6]};
  // The client's address appears in the log and in CLIENT LIST.
  if (preamble.sender.empty() || preamble.client.size() > kClientAddressBytesMax ||
      !std::ranges::all_of(preamble.client, absl::ascii_isgraph))
    return std::nullopt;
  return preamble;
}

}  // namespace lamppost::kv::redis
