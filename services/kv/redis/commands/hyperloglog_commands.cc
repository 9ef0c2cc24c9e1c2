// The commands that treat a string as a HyperLogLog. Each write puts the whole value.

#include <optional>
#include <string>

#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/hyperloglog.h"

namespace lamppost::kv::redis {
namespace {

// Returns the string of a HyperLogLog, which is empty if the key has no value. Otherwise replies with an
// error.
std::optional<absl::string_view> FindHyperLogLog(const Call& call, size_t key_index) {
  const std::string key = call.Key(key_index);
  if (!call.HasType(key, "string")) return std::nullopt;
  const Transaction::Item* const item = call.transaction.Find(key);
  if (item == nullptr) return absl::string_view();
  if (HyperLogLog::HasHeader(item->value.bytes)) return item->value.bytes;
  call.reply.Error("WRONGTYPE Key is not a valid HyperLogLog string value.");
  return std::nullopt;
}

// Takes a result of FindHyperLogLog. Replies with an error if the registers are corrupt.
std::optional<HyperLogLog> DecodeHyperLogLog(const Call& call, absl::string_view bytes) {
  call.transaction.NoteProgress(HyperLogLog::kRegisters / Transaction::kBytesInAStep);
  std::optional<HyperLogLog> decoded = bytes.empty() ? HyperLogLog() : HyperLogLog::Decode(bytes);
  if (!decoded) call.reply.Error("INVALIDOBJ Corrupted HLL object detected");
  return decoded;
}

// Merges the values of all arguments. Returns nothing after an error reply, or if the transaction has failed.
std::optional<HyperLogLog> MergeHyperLogLogs(const Call& call) {
  HyperLogLog merged;
  for (size_t i = 1; i < call.request.size(); ++i) {
    const std::optional<absl::string_view> bytes = FindHyperLogLog(call, i);
    const std::optional<HyperLogLog> source = bytes ? DecodeHyperLogLog(call, *bytes) : std::nullopt;
    if (!source || !call.transaction.status().ok()) return std::nullopt;
    merged.Merge(*source);
  }
  return merged;
}

// Keeps the expiry.
void WriteHyperLogLog(const Call& call, const HyperLogLog& value) {
  const std::string key = call.Key(1);
  const Transaction::Item* const old = call.transaction.Find(key);
  call.transaction.Put(key, {ValueOf(value.Encode()), old == nullptr ? 0 : old->expires_unix_ms});
}

void PfAdd(const Call& call) {
  const std::optional<absl::string_view> bytes = FindHyperLogLog(call, 1);
  std::optional<HyperLogLog> value = bytes ? DecodeHyperLogLog(call, *bytes) : std::nullopt;
  if (!value) return;
  bool has_changed = bytes->empty();
  for (size_t i = 2; i < call.request.size(); ++i) {
    call.transaction.NoteProgress(1 + call.request[i].size() / Transaction::kBytesInAStep);
    if (!call.transaction.status().ok()) return;
    has_changed |= value->Add(call.request[i]);
  }
  if (has_changed) WriteHyperLogLog(call, *value);
  call.reply.Integer(has_changed ? 1 : 0);
}

// Uses a count that Redis has cached, but stores none, so that the command needs no write.
void PfCount(const Call& call) {
  if (call.request.size() == 2) {
    const std::optional<absl::string_view> bytes = FindHyperLogLog(call, 1);
    if (!bytes) return;
    const std::optional<int64_t> cached = bytes->empty() ? 0 : HyperLogLog::CachedCount(*bytes);
    if (cached) return call.reply.Integer(*cached);
  }
  if (const std::optional<HyperLogLog> merged = MergeHyperLogLogs(call)) call.reply.Integer(merged->Count());
}

// The destination is also a source.
void PfMerge(const Call& call) {
  const std::optional<HyperLogLog> merged = MergeHyperLogLogs(call);
  if (!merged) return;
  WriteHyperLogLog(call, *merged);
  call.reply.Ok();
}

}  // namespace

absl::Span<const Command> HyperLogLogCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"pfadd", -2, kWrites | kAdds, kOneKey, PfAdd},
      {"pfcount", -2, kReads, kAllKeys, PfCount},
      {"pfmerge", -2, kReads | kWrites | kAdds, kAllKeys, PfMerge},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
