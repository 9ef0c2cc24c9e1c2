#include "services/kv/redis/lua/sandbox.h"

#include <openssl/sha.h>

#include <array>
#include <utility>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

absl::Status Killed() {
  return absl::CancelledError("Script killed by user with SCRIPT KILL; it has no effect");
}

// Reads a first line such as "#!lua flags=no-writes". The other flags concern features that a node lacks.
absl::Status ParseShebang(Sandbox::Script* script) {
  if (!absl::StartsWith(script->source, "#!")) return absl::OkStatus();
  const size_t end = script->source.find('\n');
  if (end == std::string::npos) return absl::InvalidArgumentError("Invalid script shebang");
  const auto unexpected = [](absl::string_view what, absl::string_view word) {
    return absl::InvalidArgumentError(absl::StrCat(what, " in script shebang: ", word.substr(0, 128)));
  };
  const std::vector<absl::string_view> words = absl::StrSplit(
      absl::string_view(script->source).substr(0, end), absl::ByAnyChar(" \t\r"), absl::SkipEmpty());
  if (words[0] != "#!lua") return unexpected("Unexpected engine", words[0]);
  for (absl::string_view option : absl::MakeSpan(words).subspan(1)) {
    if (!absl::ConsumePrefix(&option, "flags="))
      return absl::InvalidArgumentError(absl::StrCat("Unknown lua shebang option: ", option.substr(0, 128)));
    for (const absl::string_view flag : absl::StrSplit(option, ',', absl::SkipEmpty())) {
      script->is_read_only |= flag == "no-writes";
      if (flag != "no-writes" && flag != "no-cluster" && !absl::StartsWith(flag, "allow-"))
        return unexpected("Unexpected flag", flag);
    }
  }
  return absl::OkStatus();
}

}  // namespace

std::string Sha1Hex(absl::string_view bytes) {
  std::array<unsigned char, SHA_DIGEST_LENGTH> digest;
  SHA1(reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(), digest.data());
  return absl::BytesToHexString({reinterpret_cast<const char*>(digest.data()), digest.size()});
}

Sandbox::Sandbox() = default;

Sandbox::~Sandbox() = default;

const Sandbox::Script* Sandbox::Find(absl::string_view sha) {
  const auto it = script_by_sha_.find(sha);
  if (it == script_by_sha_.end()) return nullptr;
  scripts_.splice(scripts_.begin(), scripts_, it->second);
  return &scripts_.front();
}

absl::StatusOr<const Sandbox::Script*> Sandbox::Add(absl::string_view source, const Budget& budget) {
  if (source.size() > kSourceBytesMax)
    return absl::InvalidArgumentError(
        absl::StrCat("the script has more than the allowed ", kSourceBytesMax, " bytes"));
  std::string sha = Sha1Hex(source);
  if (const Script* const cached = Find(sha)) return cached;
  Script script = {std::move(sha), std::string(source)};
  absl::Status status = ParseShebang(&script);
  if (status.ok())
    status = Use([&](Interpreter* interpreter) { return interpreter->Compile(script, budget); });
  if (!status.ok()) return status;
  cache_bytes_ += source.size();
  scripts_.push_front(std::move(script));
  script_by_sha_[scripts_.front().sha] = scripts_.begin();
  for (; scripts_.size() > kScriptsMax || cache_bytes_ > kCacheBytesMax; scripts_.pop_back()) {
    cache_bytes_ -= scripts_.back().source.size();
    script_by_sha_.erase(scripts_.back().sha);
  }
  return &scripts_.front();
}

void Sandbox::Clear() {
  interpreter_.reset();
  script_by_sha_.clear();
  scripts_.clear();
  cache_bytes_ = 0;
}

absl::Status Sandbox::Run(const Script& script, const Invocation& invocation) {
  return Use([&](Interpreter* interpreter) { return interpreter->Run(script, invocation); });
}

// A new interpreter takes a fraction of a millisecond, so it replaces one that is in any doubt. That also
// frees the compiled form of the scripts that have left the cache.
absl::Status Sandbox::Use(absl::FunctionRef<absl::Status(Interpreter*)> work) {
  if (interpreter_ == nullptr) interpreter_ = std::make_unique<Interpreter>();
  activity_ = Activity::kRunning;
  absl::Status status = work(interpreter_.get());
  if (activity_.exchange(Activity::kIdle) == Activity::kKilled) status = Killed();
  if (!interpreter_->IsReusable()) interpreter_.reset();
  return status;
}

absl::Status Sandbox::CheckNotKilled() const {
  return activity_ == Activity::kKilled ? Killed() : absl::OkStatus();
}

bool Sandbox::Kill() {
  Activity expected = Activity::kRunning;
  return activity_.compare_exchange_strong(expected, Activity::kKilled) || expected == Activity::kKilled;
}

}  // namespace lamppost::kv::redis::lua
