#include "tests/merging/model.h"

#include <algorithm>
#include <map>
#include <tuple>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"

namespace lamppost::merging {
namespace {

using Verb = Command::Verb;

bool Contains(WriteSet set, size_t write) {
  return (set >> write & 1) != 0;
}

std::optional<int64_t> NumberOf(absl::string_view text) {
  int64_t number = 0;
  return absl::SimpleAtoi(text, &number) ? std::make_optional(number) : std::nullopt;
}

}  // namespace

uint64_t ParseDurationMs(absl::string_view text) {
  LAMPPOST_CHECK(text.back() == 's' || text.back() == 'h', "a duration must end with s or h");
  return NumberOf(text.substr(0, text.size() - 1)).value() * (text.back() == 'h' ? 3'600'000 : 1000);
}

Command ParseCommand(absl::string_view text) {
  const std::map<std::string, Verb> verbs = {{"put", Verb::kPut},
                                             {"delete", Verb::kDelete},
                                             {"incr", Verb::kIncrement},
                                             {"expire", Verb::kExpire},
                                             {"persist", Verb::kPersist}};
  const std::vector<std::string> words = absl::StrSplit(text, ' ');
  Command command;
  command.text = std::string(text);
  command.verb = verbs.at(words[0]);
  for (size_t i = 1; i < words.size(); ++i) {
    if (words[i] == "--ttl") {
      command.ttl_ms = ParseDurationMs(words.at(++i));
    } else if (words[i] == "--if-no-expiry") {
      command.if_no_expiry = true;
    } else if (words[i] == "--if-absent" || words[i] == "--if-present") {
      command.if_exists = words[i] == "--if-present";
    } else if (command.verb == Verb::kExpire) {
      command.ttl_ms = ParseDurationMs(words[i]);
    } else if (command.verb == Verb::kIncrement) {
      command.delta = NumberOf(words[i]).value();
    } else {
      command.value = words[i];
    }
  }
  return command;
}

std::string ToString(const Reading& reading) {
  if (!reading.value) return "no value";
  if (reading.expires_ms == kNever) return *reading.value;
  return absl::StrCat(*reading.value, " until ", reading.expires_ms);
}

Model::Merged Model::Merge(WriteSet known) const {
  // The highest base wins, and then its highest generation.
  Merged merged;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (Contains(known, i) &&
        std::tie(merged.base, merged.generation) < std::tie(write.base, write.generation)) {
      merged.base = write.base;
      merged.generation = write.generation;
    }
  }
  // A write follows all writes that it has seen, so this loop meets a Put before its increments.
  WriteSet changes = 0;
  std::optional<std::string>& value = merged.content.value;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (!Contains(known, i) || !(write.base == merged.base) || write.generation != merged.generation)
      continue;
    if (write.value) value = write.value;
    if (write.delta) value = absl::StrCat(NumberOf(value.value_or("0")).value() + *write.delta);
    if (write.expires_ms) changes = (changes & ~write.seen) | WriteSet{1} << i;
  }
  // Of the changes that no other change has seen, the longest counts.
  if (changes != 0) merged.content.expires_ms = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (!Contains(changes, i)) continue;
    merged.content.expires_ms = std::max(merged.content.expires_ms, *writes_[i].expires_ms);
  }
  return merged;
}

Reading Model::Read(WriteSet known, uint64_t wall_ms) const {
  const Reading content = Merge(known).content;
  return content.expires_ms <= wall_ms ? Reading() : content;
}

std::string Model::Run(const Command& command, const Timestamp& timestamp, uint64_t wall_ms,
                       WriteSet* known) {
  const Merged merged = Merge(*known);
  const Reading before = Read(*known, wall_ms);
  if (command.if_exists && *command.if_exists != before.value.has_value()) return "CONDITION_FAILED";
  const bool keeps_expiry = command.if_no_expiry && before.expires_ms != kNever;
  const uint64_t expires_ms = command.ttl_ms ? wall_ms + *command.ttl_ms : kNever;

  Write write;
  write.seen = *known;
  write.base = merged.base;
  write.generation = merged.generation;
  const auto become_base = [&] {
    write.base = timestamp;
    write.generation = 0;
  };
  switch (command.verb) {
    case Verb::kPut:
      become_base();
      write.value = command.value;
      write.expires_ms = expires_ms;
      break;
    case Verb::kDelete:
      become_base();
      break;
    case Verb::kIncrement:
      if (before.value && !NumberOf(*before.value)) return "VALUE_NOT_INTEGER";
      if (merged.content.value && !before.value) ++write.generation;
      write.delta = command.delta;
      if (command.ttl_ms && !keeps_expiry) write.expires_ms = expires_ms;
      break;
    case Verb::kExpire:
    case Verb::kPersist:
      if (!before.value || keeps_expiry) return "unchanged";
      if (expires_ms <= wall_ms) {
        become_base();
      } else {
        write.expires_ms = expires_ms;
      }
      break;
  }
  LAMPPOST_CHECK(writes_.size() < 31, "the key has too many writes for a WriteSet");
  *known |= WriteSet{1} << writes_.size();
  writes_.push_back(write);
  return write.delta ? Read(*known, wall_ms).value.value() : "written";
}

bool Model::IsSequential() const {
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (writes_[i].seen != (WriteSet{1} << i) - 1) return false;
  }
  return true;
}

std::vector<std::string> Model::UnseenLosers() const {
  WriteSet seen = 0;
  for (const Write& write : writes_) seen |= write.seen;
  const Merged winner = Merge(kAllWrites);
  std::vector<std::string> losers;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    const bool is_wanted = write.value && write.expires_ms == kNever && write.value != winner.content.value;
    if (is_wanted && write.base < winner.base && !Contains(seen, i)) losers.push_back(*write.value);
  }
  return losers;
}

}  // namespace lamppost::merging
