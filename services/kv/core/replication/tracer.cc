#include "services/kv/core/replication/tracer.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

constexpr size_t kValueShownBytesMax = 40;
constexpr size_t kKeyShownBytesMax = 128;

// Returns the beginning of the text without splitting a character.
std::string Shortened(const std::string& text, size_t bytes_max) {
  if (text.size() <= bytes_max) return text;
  size_t end = bytes_max;
  while (end > 0 && (static_cast<unsigned char>(text[end]) & 0xC0) == 0x80) --end;
  return absl::StrCat(text.substr(0, end), "…");
}

std::string ShownOf(const Version& version) {
  if (!version.value) return version.replaces_expired ? " expired" : " deleted";
  if (version.value->kind == Value::Kind::kText)
    return absl::StrCat(" = ", Shortened(version.value->bytes, kValueShownBytesMax));
  // A header has the size that its writer saw, but a merge has not counted the elements of both sides.
  if (version.IsHeader() && IsMerge(version)) return absl::StrCat(" = ", NameOf(version.value->kind));
  if (version.IsHeader())
    return absl::StrCat(" = ", NameOf(version.value->kind), " of ", AmendmentsOf(version).size);
  return absl::StrCat(" = ", version.value->bytes.size(), " bytes");
}

// Returns the suffix " and N more" of a point's detail, which shows only the first key or record.
std::string OthersOf(const TracePoint& point) {
  return point.entries > 1 && !point.detail.empty() ? absl::StrCat(" and ", point.entries - 1, " more") : "";
}

}  // namespace

Carries CarriesOf(const SyncMessage& message) {
  if (message.IsGreeting()) return Carries::kGreeting;
  if (message.full) return Carries::kFull;
  if (message.repair_buckets != 0) return Carries::kRepair;
  if (message.progress != 0) return Carries::kCatchUp;
  return EntriesOf(message).empty() ? Carries::kHeartbeat : Carries::kPush;
}

void Describe(const std::vector<KeyedVersion>& entries, TracePoint* point) {
  point->detail.resize(point->detail.size() - OthersOf(*point).size());
  // A request key that accompanies other keys is a part of their write.
  const auto is_counted = [&](const KeyedVersion& entry) {
    return !IsElementKey(entry.key) &&
           (!IsRequestKey(entry.key) || entries.size() == 1 || !entry.version.value);
  };
  point->entries += static_cast<size_t>(std::ranges::count_if(entries, is_counted));
  for (const KeyedVersion& entry : entries) {
    if (IsRequestKey(entry.key) && !is_counted(entry)) continue;
    if (point->detail.empty() && IsInternalKey(entry.key))
      point->detail = IsLedgerKey(entry.key) ? "a record of the conflict ledger" : "an internal record";
    if (IsInternalKey(entry.key) || IsElementKey(entry.key)) continue;
    if (point->keys.size() == TracePoint::kKeysMax) break;
    const std::string& key = point->keys.emplace_back(Shortened(entry.key, kKeyShownBytesMax));
    if (point->keys.size() == 1)
      point->detail = absl::StrCat(key, ShownOf(entry.version), IsMerge(entry.version) ? " (merged)" : "");
  }
  point->detail += OthersOf(*point);
}

TracePoint PointOf(const SyncMessage& message) {
  TracePoint point;
  point.counter = message.clock.counter;
  point.carries = CarriesOf(message);
  // A greeting should have no entries, so they are ignored.
  if (!EntriesOf(message).empty() && point.carries != Carries::kGreeting) Describe(*message.entries, &point);
  return point;
}

TracePoint PointOf(const SyncAnswer& answer) {
  TracePoint point;
  point.counter = answer.clock.counter;
  point.carries = CarriesOf(answer);
  point.refusal = answer.refusal;
  return point;
}

void Tracer::Start() {
  if (!IsOn()) vector_ = std::make_shared<VectorClock>();
}

void Tracer::Stop() {
  vector_ = nullptr;
  taken_ = {};
}

void Tracer::Add(TracePoint point) {
  if (taken_.points.size() >= kPointsMax) {
    ++taken_.left_out;
    return;
  }
  taken_.points.push_back(std::move(point));
}

Trace Tracer::Happened(TracePoint point) {
  LAMPPOST_CHECK(IsOn(), "events are recorded only while the node is traced");
  auto vector = std::make_shared<VectorClock>(*vector_);
  ++events_;
  (*vector)[self_] = events_;
  point.vector = vector_ = std::move(vector);
  latest_ = point.counter;
  Add(std::move(point));
  return vector_;
}

void Tracer::Received(TracePoint point, const Trace& sender_vector) {
  LAMPPOST_CHECK(IsOn(), "events are recorded only while the node is traced");
  if (sender_vector != nullptr) {
    auto vector = std::make_shared<VectorClock>(*vector_);
    (*vector)[self_] = events_;  // Reserves this process's entry.
    for (const auto& [process, events] : *sender_vector) {
      if (process == self_) continue;
      // Limit the vector clock's length, because peers ignore one with more than kVectorEntriesMax entries.
      if (vector->size() >= kVectorEntriesMax - 1 && vector->count(process) == 0) continue;
      uint64_t& known = (*vector)[process];
      known = std::max(known, events);
    }
    vector_ = std::move(vector);
  }
  if (!taken_.points.empty()) {
    const TracePoint& last = taken_.points.back();
    if (last.kind == TraceKind::kFollow && last.peer == point.peer && last.counter == point.sent_counter) {
      // Take over previous_counter only if no other event, such as a client's call, has advanced the clock
      // since the kFollow point.
      if (point.previous_counter == last.counter) point.previous_counter = last.previous_counter;
      taken_.points.pop_back();
    }
  }
  Happened(std::move(point));
}

void Tracer::Mark(TracePoint point) {
  point.counter = latest_;
  point.vector = vector_;
  Add(std::move(point));
}

void Tracer::Wrote(uint64_t counter, uint64_t previous_counter, const std::vector<KeyedVersion>& entries) {
  if (counter == latest_) {
    const auto event = std::find_if(
        taken_.points.rbegin(), taken_.points.rend(),
        [&](const TracePoint& point) { return point.kind == TraceKind::kWrite && point.counter == counter; });
    if (event != taken_.points.rend()) Describe(entries, &*event);
    return;
  }
  TracePoint point;
  point.kind = TraceKind::kWrite;
  point.counter = counter;
  point.previous_counter = previous_counter;
  Describe(entries, &point);
  Happened(std::move(point));
}

void Tracer::MarkConflict(const std::string& key, const Version& winner, const Version& loser) {
  TracePoint point;
  point.kind = TraceKind::kConflict;
  point.keys.push_back(Shortened(key, kKeyShownBytesMax));
  point.detail =
      absl::StrCat(point.keys[0], ": ", ToString(loser.timestamp), " lost to ", ToString(winner.timestamp));
  Mark(std::move(point));
}

}  // namespace lamppost::kv
