#include "services/kv/core/store/session_floors.h"

#include <iterator>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/store/record.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

VersionVector FinishedEntries(const VersionVector& version_vector,
                              absl::FunctionRef<bool(const std::string& node_id)> is_removed) {
  VersionVector finished;
  for (auto it = version_vector.begin(); it != version_vector.end(); ++it) {
    const auto& [origin, counter] = *it;
    const auto next = std::next(it);
    const bool has_successor = next != version_vector.end() && next->first.node_id == origin.node_id;
    if (counter > 0 && (has_successor || is_removed(origin.node_id))) finished.Raise(origin, counter);
  }
  return finished;
}

std::optional<VersionVector> ReadFloorRecord(absl::string_view key, const Version& version) {
  if (!absl::StartsWith(key, kFloorKeyPrefix) || !version.value) return std::nullopt;
  Decoder decoder(version.value->bytes);
  VersionVector list = GetVersionVector(&decoder);
  if (!decoder.Done() || list.Max() >= version.timestamp.counter) return std::nullopt;
  return list;
}

void SessionFloors::OnRecord(absl::string_view key, const Version& version) {
  std::optional<VersionVector> list = ReadFloorRecord(key, version);
  if (!list) return;
  recorded_.RaiseAll(*list);
  lists_.emplace(version.timestamp, *std::move(list));
}

// The key is unique: it contains the writer's incarnation and the number of floor records on this node, and
// that number grows with each record that the incarnation writes.
Operation SessionFloors::NewRecord(const Origin& writer, const VersionVector& finished) const {
  Value value{Value::Kind::kData, ""};
  PutVersionVector(finished, &value.bytes);
  return {absl::StrCat(kFloorKeyPrefix, writer.node_id, "/", absl::Hex(writer.incarnation, absl::kZeroPad16),
                       "/", size()),
          action::Put{std::move(value)}};
}

VersionVector SessionFloors::Shorten(const VersionVector& session) const {
  VersionVector implied;
  for (const auto& [timestamp, list] : lists_) {
    if (session.Covers(timestamp)) implied.RaiseAll(list);
  }
  if (implied.empty()) return session;
  VersionVector shortened;
  for (const auto& [origin, counter] : session) {
    if (counter > implied.At(origin)) shortened.Raise(origin, counter);
  }
  return shortened;
}

// Begins with the latest record, because its list may cover the timestamps of earlier records, whose lists
// must then be added, too.
VersionVector SessionFloors::Expand(VersionVector session) const {
  for (auto it = lists_.rbegin(); it != lists_.rend(); ++it) {
    if (session.Covers(it->first)) session.RaiseAll(it->second);
  }
  return session;
}

}  // namespace lamppost::kv
