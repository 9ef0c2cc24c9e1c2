#include "tests/merging/model.h"

#include <algorithm>
#include <map>
#include <tuple>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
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

WriteSet Only(size_t write) {
  return WriteSet{1} << write;
}

// Reads a text, "{a=1,b=2}" or "{x,y}".
void ParseValue(const std::string& text, Command* put) {
  put->value = text;
  if (text.front() != '{') return;
  put->type = text.find('=') == text.npos ? Type::kSet : Type::kMap;
  const std::string list = text.substr(1, text.size() - 2);
  for (const absl::string_view field : absl::StrSplit(list, ',')) {
    const std::pair<std::string, std::string> parts = absl::StrSplit(field, '=');
    put->fields[parts.first].value = parts.second;
  }
}

// words: such as "map", "put", "a", "1".
void ParseFields(const std::vector<std::string>& words, Command* command) {
  command->type = words[0] == "map" ? Type::kMap : Type::kSet;
  for (size_t i = 2; i < words.size(); ++i) {
    FieldCommand& field = command->fields[words[i]];
    if (words[1] == "put") field.value = words.at(++i);
    if (words[1] == "incr") field.delta = NumberOf(words.at(++i)).value();
    if (words[1] == "add") field.value = "";
  }
}

}  // namespace

uint64_t ParseDurationMs(absl::string_view text) {
  LAMPPOST_CHECK(text.back() == 's' || text.back() == 'h', "a duration must end with s or h");
  return NumberOf(text.substr(0, text.size() - 1)).value() * (text.back() == 'h' ? 3'600'000 : 1000);
}

Command ParseCommand(absl::string_view text) {
  const std::map<std::string, Verb> verbs = {{"put", Verb::kPut},         {"delete", Verb::kDelete},
                                             {"incr", Verb::kIncrement},  {"expire", Verb::kExpire},
                                             {"persist", Verb::kPersist}, {"map", Verb::kChangeFields},
                                             {"set", Verb::kChangeFields}};
  const std::vector<std::string> all = absl::StrSplit(text, ' ');
  Command command;
  command.text = std::string(text);
  std::vector<std::string> words;  // Without the options.
  for (size_t i = 0; i < all.size(); ++i) {
    if (all[i] == "--ttl") {
      command.ttl_ms = ParseDurationMs(all.at(++i));
    } else if (all[i] == "--if-no-expiry") {
      command.if_no_expiry = true;
    } else if (all[i] == "--if-absent" || all[i] == "--if-present") {
      command.if_exists = all[i] == "--if-present";
    } else {
      words.push_back(all[i]);
    }
  }
  command.verb = verbs.at(words[0]);
  if (command.verb == Verb::kPut) ParseValue(words.at(1), &command);
  if (command.verb == Verb::kIncrement) command.delta = NumberOf(words.at(1)).value();
  if (command.verb == Verb::kExpire) command.ttl_ms = ParseDurationMs(words.at(1));
  if (command.verb == Verb::kChangeFields) ParseFields(words, &command);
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
  WriteSet writes = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (Contains(known, i) && writes_[i].base == merged.base && writes_[i].generation == merged.generation)
      writes |= Only(i);
  }
  MergeCounter(writes, &merged);
  MergeFields(writes, &merged);
  if (merged.content.value) merged.content.expires_ms = MergeExpiry(writes);
  return merged;
}

// A write follows all writes that it has seen, so the loops here and below meet it after these.
void Model::MergeCounter(WriteSet writes, Merged* merged) const {
  WriteSet removed = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (Contains(writes, i) && writes_[i].type != Type::kText) removed |= writes_[i].seen;
  }
  std::optional<std::string>& value = merged->content.value;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (!Contains(writes, i) || write.type != Type::kText) continue;
    if (write.value) value = write.value;
    // The increments of a node are removed together.
    if (!write.delta || (removed & (write.continues | Only(i))) != 0) continue;
    merged->increments |= Only(i);
    value = absl::StrCat(NumberOf(value.value_or("0")).value() + *write.delta);
  }
}

// A map hides members, and both hide a counter.
void Model::MergeFields(WriteSet writes, Merged* merged) const {
  WriteSet members = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (!Contains(writes, i)) continue;
    if (write.type == Type::kSet) members |= Only(i);
    if (write.type == Type::kMap) {
      for (auto& [name, left] : merged->fields) left &= ~(members & write.seen);
    }
    for (const auto& [name, field] : write.fields) {
      WriteSet& left = merged->fields[name];
      left &= ~field.replaces;
      if (field.value || field.sum) left |= Only(i);
    }
  }
  std::erase_if(merged->fields, [](const auto& field) { return field.second == 0; });
  if (merged->fields.empty()) return;
  const auto has_only_members = [&](const auto& field) { return (field.second & ~members) == 0; };
  merged->type = absl::c_all_of(merged->fields, has_only_members) ? Type::kSet : Type::kMap;
  std::vector<std::string> texts;
  for (const auto& [name, left] : merged->fields) {
    if (merged->type == Type::kSet) texts.push_back(name);
    if (const Shown shown = Show(*merged, name); shown.value) texts.push_back(name + "=" + *shown.value);
  }
  merged->content.value = absl::StrCat("{", absl::StrJoin(texts, ","), "}");
}

// Of the changes that no other change has seen, the longest counts.
uint64_t Model::MergeExpiry(WriteSet writes) const {
  WriteSet changes = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (!Contains(writes, i)) continue;
    if (write.expires_ms || write.creates) changes &= ~write.seen;
    if (write.expires_ms) changes |= Only(i);
  }
  uint64_t longest_ms = changes == 0 ? kNever : 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (Contains(changes, i)) longest_ms = std::max(longest_ms, *writes_[i].expires_ms);
  }
  return longest_ms;
}

// The highest value shows, with the increments that count from it. Without a value, all increments count.
Model::Shown Model::Show(const Merged& merged, const std::string& field) const {
  const auto left = merged.fields.find(field);
  if (left == merged.fields.end()) return {};
  Shown shown;
  Timestamp highest;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (!Contains(left->second, i) || write.type != Type::kMap) continue;
    if (!write.fields.at(field).value || write.timestamp < highest) continue;
    highest = write.timestamp;
    shown = {Only(i), Only(i), write.fields.at(field).value};
  }
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (!Contains(left->second, i)) continue;
    const FieldWrite& write = writes_[i].fields.at(field);
    if (!write.sum || (shown.top != 0 && write.counts_from != shown.top)) continue;
    shown.writes |= Only(i);
    shown.value = absl::StrCat(NumberOf(shown.value.value_or("0")).value() + *write.sum);
  }
  return shown;
}

WriteSet Model::WritesOf(const Origin& origin) const {
  WriteSet writes = 0;
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (writes_[i].timestamp.origin == origin) writes |= Only(i);
  }
  return writes;
}

std::string Model::ChangeFields(const Command& command, const Merged& before, Write* write) const {
  write->type = command.type;
  for (const auto& [name, change] : command.fields) {
    FieldWrite& field = write->fields[name];
    field.value = change.value;
    field.replaces = write->seen;
    if (!change.delta) continue;
    const Shown shown = Show(before, name);
    if (shown.value && !NumberOf(*shown.value)) return "VALUE_NOT_INTEGER";
    // An increment leaves the writes that its node shows, but takes over the sum of that node.
    const WriteSet own = shown.writes & ~shown.top & WritesOf(write->timestamp.origin);
    field.replaces = (write->seen & ~shown.writes) | own;
    field.counts_from = shown.top;
    field.sum = change.delta;
    for (size_t i = 0; i < writes_.size(); ++i) {
      if (Contains(own, i)) *field.sum += *writes_[i].fields.at(name).sum;
    }
  }
  return "";
}

Reading Model::Read(WriteSet known, uint64_t wall_ms) const {
  const Reading content = Merge(known).content;
  return content.expires_ms <= wall_ms ? Reading() : content;
}

std::string Model::Run(const Command& command, const Timestamp& timestamp, uint64_t wall_ms,
                       WriteSet* known) {
  const Merged merged = Merge(*known);
  const bool has_expired = merged.content.expires_ms <= wall_ms;
  const Merged before = has_expired ? Merged() : merged;
  const std::optional<std::string>& value = before.content.value;
  if (command.if_exists && *command.if_exists != value.has_value()) return "CONDITION_FAILED";
  const bool keeps_expiry = command.if_no_expiry && before.content.expires_ms != kNever;
  const uint64_t expires_ms = command.ttl_ms ? wall_ms + *command.ttl_ms : kNever;

  Write write;
  write.seen = *known;
  write.timestamp = timestamp;
  write.base = merged.base;
  write.generation = merged.generation;
  if (command.verb == Verb::kIncrement || command.verb == Verb::kChangeFields) {
    if (value && before.type != command.type) return "WRONG_TYPE";
    if (has_expired) ++write.generation;
    if (command.ttl_ms && !keeps_expiry) write.expires_ms = expires_ms;
    write.creates = !value;
  }
  if (const std::string error = ChangeFields(command, before, &write); !error.empty()) return error;
  const auto become_base = [&] {
    write.base = timestamp;
    write.generation = 0;
  };
  const auto has_effect = [&](const auto& field) {
    const bool exists = before.type == Type::kSet ? before.fields.contains(field.first)
                                                  : Show(before, field.first).writes != 0;
    return exists || field.second.value || field.second.delta;
  };
  switch (command.verb) {
    case Verb::kPut:
      become_base();
      write.value = command.value;
      if (command.ttl_ms) write.expires_ms = expires_ms;
      break;
    case Verb::kDelete:
      become_base();
      break;
    case Verb::kIncrement:
      if (value && !NumberOf(*value)) return "VALUE_NOT_INTEGER";
      write.delta = command.delta;
      write.continues = before.increments & WritesOf(timestamp.origin);
      break;
    case Verb::kChangeFields:
      if (!absl::c_any_of(command.fields, has_effect) && !(value && write.expires_ms)) return "unchanged";
      break;
    case Verb::kExpire:
    case Verb::kPersist:
      if (!value || keeps_expiry) return "unchanged";
      if (expires_ms <= wall_ms) {
        become_base();
      } else {
        write.expires_ms = expires_ms;
      }
      break;
  }
  LAMPPOST_CHECK(writes_.size() < 31, "the key has too many writes for a WriteSet");
  *known |= Only(writes_.size());
  writes_.push_back(write);
  if (write.delta) return Read(*known, wall_ms).value.value();
  const auto first = write.fields.begin();
  return first != write.fields.end() && first->second.sum ? Show(Merge(*known), first->first).value.value()
                                                          : "written";
}

bool Model::IsSequential() const {
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (writes_[i].seen != Only(i) - 1) return false;
  }
  return true;
}

bool Model::HasExpiry() const {
  return absl::c_any_of(writes_,
                        [](const Write& write) { return write.expires_ms.value_or(kNever) != kNever; });
}

std::vector<Model::Loser> Model::UnseenLosers() const {
  WriteSet seen = 0;
  for (const Write& write : writes_) seen |= write.seen;
  const Merged winner = Merge(kAllWrites);
  std::vector<Loser> losers;
  for (size_t i = 0; i < writes_.size(); ++i) {
    const Write& write = writes_[i];
    if (Contains(seen, i)) continue;
    if (write.value) {
      if (write.base < winner.base && !write.expires_ms && write.value != winner.content.value)
        losers.push_back({"", *write.value});
    } else if (write.type == Type::kMap && !HasExpiry()) {
      for (const auto& [name, field] : write.fields) {
        if (field.value && field.value != Show(winner, name).value) losers.push_back({name, *field.value});
      }
    }
  }
  return losers;
}

std::set<std::string> Model::HiddenFields() const {
  const Merged merged = Merge(kAllWrites);
  std::set<std::string> hidden;
  if (HasExpiry() || merged.type == Type::kText) return hidden;
  if (merged.increments != 0) hidden.insert("");
  if (merged.type == Type::kSet) return hidden;
  for (const auto& [name, left] : merged.fields) {
    const WriteSet writes = left & ~Show(merged, name).writes;
    for (size_t i = 0; i < writes_.size(); ++i) {
      if (Contains(writes, i)) hidden.insert(writes_[i].type == Type::kSet ? "" : name);
    }
  }
  return hidden;
}

}  // namespace lamppost::merging
