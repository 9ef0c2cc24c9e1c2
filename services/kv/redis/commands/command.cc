#include "services/kv/redis/commands/command.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <utility>

#include "absl/numeric/int128.h"
#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/common/host.h"
#include "services/common/text.h"

namespace lamppost::kv::redis {

bool Turn::IsOver() const {
  return end_ms && MonotonicMs() >= *end_ms;
}

void Call::Keep(absl::string_view bytes) const {
  constexpr size_t kBytesForAResult = 80;
  transaction.AddScratch(kBytesForAResult + bytes.size());
}

std::optional<int64_t> Call::Integer(size_t index) const {
  const std::optional<int64_t> number = ParseInteger(request[index]);
  if (!number) reply.Error(kNotAnInteger);
  return number;
}

std::optional<int64_t> Call::IntegerIn(size_t index, int64_t least, int64_t most) const {
  const std::optional<int64_t> number = Integer(index);
  if (!number || (*number >= least && *number <= most)) return number;
  reply.Error(absl::StrCat("ERR value is out of range, value must between ", least, " and ", most));
  return std::nullopt;
}

bool Call::Is(size_t index, absl::string_view word) const {
  return absl::EqualsIgnoreCase(request[index], word);
}

bool Call::HasType(const std::string& key, absl::string_view type) const {
  const std::optional<Value::Kind> kind = transaction.KindOf(key);
  if (!kind || TypeOf(*kind) == type) return true;
  reply.Error("WRONGTYPE Operation against a key holding the wrong kind of value");
  return false;
}

bool Command::Accepts(const Request& request) const {
  const auto words = static_cast<int64_t>(request.size());
  return arity >= 0 ? words == arity : words >= -arity;
}

std::vector<std::pair<absl::string_view, int>> Command::Subcommands() const {
  std::vector<std::pair<absl::string_view, int>> all;
  for (const absl::string_view entry : absl::StrSplit(subcommands, ' ', absl::SkipEmpty())) {
    const size_t colon = entry.find(':');
    all.emplace_back(entry.substr(0, colon), static_cast<int>(ParseInteger(entry.substr(colon + 1)).value()));
  }
  return all;
}

bool HasOption(const Request& request, size_t first, absl::string_view word) {
  return std::any_of(request.begin() + std::min(first, request.size()), request.end(),
                     [&](const std::string& each) { return absl::EqualsIgnoreCase(each, word); });
}

uint64_t RunMeasured(const Command& command, const Call& call) {
  const size_t hits = call.transaction.hits();
  const size_t misses = call.transaction.misses();
  const size_t errors = call.reply.errors();
  const uint64_t scratch_bytes = call.transaction.scratch_bytes();
  const auto began = std::chrono::steady_clock::now();
  command.run(call);
  const uint64_t duration_ns = std::chrono::nanoseconds(std::chrono::steady_clock::now() - began).count();
  call.transaction.SetScratch(scratch_bytes);
  call.transaction.NoteProgress(duration_ns / kStepNs);
  command.statistics->duration_ns.fetch_add(duration_ns, std::memory_order_relaxed);
  const absl::Status& status = call.transaction.status();
  if (status.ok() ? call.reply.errors() > errors : !absl::IsAborted(status))
    ++command.statistics->failed_calls;
  if (!command.Has(Command::kNeedsDriver) && command.keys.first != 0) {
    call.context.hits += call.transaction.hits() - hits;
    call.context.misses += call.transaction.misses() - misses;
  }
  return duration_ns;
}

std::string WrongArity(absl::string_view name) {
  return absl::StrCat("ERR wrong number of arguments for '", name, "' command");
}

std::string ChannelTooLong() {
  return absl::StrCat("ERR the name has more than the allowed ", kPatternBytesMax, " bytes");
}

bool Subcommand::Is(absl::string_view name, int arity) {
  if (!absl::EqualsIgnoreCase(request_[1], name)) return false;
  has_wrong_arity_ = !Command{name, arity}.Accepts(request_);
  return !has_wrong_arity_;
}

std::string Subcommand::Error() const {
  if (has_wrong_arity_) return WrongArity(absl::AsciiStrToLower(absl::StrCat(request_[0], "|", request_[1])));
  return absl::StrCat("ERR unknown subcommand '", request_[1].substr(0, 128),
                      "' (not supported by Lamppost; docs/reference/redis.md lists the supported commands)");
}

std::optional<uint64_t> ParseExpiry(const Call& call, size_t index, ExpiryForm form, int64_t least) {
  using Range = std::numeric_limits<int64_t>;
  const std::optional<int64_t> number = call.Integer(index);
  if (!number) return std::nullopt;
  const absl::int128 ms = absl::int128(*number) * form.unit_ms;
  const absl::int128 unix_ms = ms + (form.is_relative ? call.transaction.now_unix_ms() : 0);
  if (*number < least || ms < Range::min() || unix_ms > Range::max()) {
    call.reply.Error(
        absl::StrCat("ERR invalid expire time in '", absl::AsciiStrToLower(call.request[0]), "' command"));
    return std::nullopt;
  }
  return static_cast<uint64_t>(std::clamp<absl::int128>(unix_ms, 1, kUnixMsMax));
}

absl::string_view TypeOf(Value::Kind kind) {
  constexpr absl::string_view kTypes[] = {"string", "string", "hash", "set", "list", "zset", "stream"};
  return kTypes[static_cast<size_t>(kind)];
}

Value ValueOf(std::string bytes) {
  const Value::Kind kind = IsUtf8(bytes) ? Value::Kind::kText : Value::Kind::kData;
  return {kind, std::move(bytes)};
}

std::optional<uint64_t> ParseCursor(const Call& call, size_t index) {
  uint64_t cursor = 0;
  const std::string& digits = call.request[index];
  if (absl::StripAsciiWhitespace(digits) == digits && absl::SimpleAtoi(digits, &cursor)) return cursor;
  call.reply.Error("ERR invalid cursor");
  return std::nullopt;
}

std::optional<ScanOptions> ParseScanOptions(const Call& call, size_t cursor_index) {
  constexpr int64_t kCountMax = 10'000;
  const auto syntax_error = [&] {
    call.reply.Error(kSyntaxError);
    return std::nullopt;
  };
  ScanOptions options;
  for (size_t i = cursor_index + 1; i < call.request.size(); i += 2) {
    if (i + 1 == call.request.size()) return syntax_error();
    if (call.Is(i, "count")) {
      const std::optional<int64_t> number = call.Integer(i + 1);
      if (!number) return std::nullopt;
      if (*number < 1) return syntax_error();
      options.count = static_cast<size_t>(std::min(*number, kCountMax));
    } else if (call.Is(i, "match")) {
      options.pattern = call.request[i + 1];
    } else if (call.Is(i, "type") && call.Is(0, "scan")) {
      options.type = call.request[i + 1];
    } else {
      return syntax_error();
    }
  }
  return CheckPattern(call, options.pattern) ? std::make_optional(options) : std::nullopt;
}

bool CheckPattern(const Call& call, absl::string_view pattern) {
  if (pattern.size() <= kPatternBytesMax) return true;
  call.reply.Error(absl::StrCat("ERR the pattern has more than the allowed ", kPatternBytesMax, " bytes"));
  return false;
}

NameFilter::NameFilter(const Call& call, absl::string_view pattern)
    : transaction_(&call.transaction), rejects_empty_(pattern.size() > 1), glob_(pattern, &work_ns_) {}

bool NameFilter::Matches(absl::string_view name) {
  if (!transaction_->status().ok() || (name.empty() && rejects_empty_)) return false;
  const bool matches = glob_.Matches(name, &work_ns_);
  transaction_->NoteProgress(std::exchange(work_ns_, 0) / kStepNs);
  return matches;
}

}  // namespace lamppost::kv::redis
