#include "tests/merging/history.h"

#include <map>
#include <optional>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"

namespace lamppost::merging {
namespace {

using model::KeyState;
using model::Verb;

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
kv::Value ParseValue(absl::string_view text) {
  if (text.front() != '{') return {kv::Value::Kind::kText, std::string(text)};
  std::vector<kv::Field> fields;
  for (const absl::string_view field : absl::StrSplit(text.substr(1, text.size() - 2), ',')) {
    const std::pair<absl::string_view, absl::string_view> parts = absl::StrSplit(field, '=');
    fields.push_back({parts.first, parts.second});
  }
  return kv::MapOf(text.find('=') == text.npos ? kv::Value::Kind::kSet : kv::Value::Kind::kMap, fields);
}

// words: such as "map", "put", "a", "1". REQUIRES: the names of the fields ascend.
kv::MapChange ParseFields(const std::vector<std::string>& words) {
  kv::MapChange change{words[0] == "map" ? kv::Value::Kind::kMap : kv::Value::Kind::kSet, {}};
  for (size_t i = 2; i < words.size(); ++i) {
    kv::FieldChange& field = change.fields.emplace_back(kv::FieldChange{words[i]});
    if (words[1] == "put") field.value = ParseValue(words.at(++i));
    if (words[1] == "incr") field.delta = NumberOf(words.at(++i)).value();
    if (words[1] == "add") field.value = kv::Value();
  }
  return change;
}

}  // namespace

uint64_t ParseDurationMs(absl::string_view text) {
  LAMPPOST_CHECK(text.back() == 's' || text.back() == 'h', "a duration must end with s or h");
  return NumberOf(text.substr(0, text.size() - 1)).value() * (text.back() == 'h' ? 3'600'000 : 1000);
}

Command ParseCommand(absl::string_view text) {
  const std::map<std::string, Verb> verbs = {{"put", Verb::kPut},          {"delete", Verb::kDelete},
                                             {"incr", Verb::kIncrement},   {"expire", Verb::kExpire},
                                             {"persist", Verb::kExpire},   {"map", Verb::kChangeFields},
                                             {"set", Verb::kChangeFields}, {"SET", Verb::kPut}};
  const std::vector<std::string> all = absl::StrSplit(text, ' ');
  Command command;
  command.text = std::string(text);
  std::vector<std::string> words;  // Without the options.
  for (size_t i = 0; i < all.size(); ++i) {
    if (all[i] == "--ttl") {
      command.ttl_ms = ParseDurationMs(all.at(++i));
    } else if (all[i] == "EX") {
      command.ttl_ms = ParseDurationMs(all.at(++i) + "s");
    } else if (all[i] == "--if-no-expiry") {
      command.if_no_expiry = true;
    } else if (all[i] == "--if-absent" || all[i] == "--if-present") {
      command.if_exists = all[i] == "--if-present";
    } else {
      words.push_back(all[i]);
    }
  }
  command.verb = verbs.at(words[0]);
  command.may_renew = words[0] == "SET";
  if (command.verb == Verb::kPut) command.value = ParseValue(words.at(1));
  if (command.verb == Verb::kIncrement) command.delta = NumberOf(words.at(1)).value();
  if (words[0] == "expire") command.ttl_ms = ParseDurationMs(words.at(1));
  if (command.verb == Verb::kChangeFields) command.map = ParseFields(words);
  return command;
}

KeyState::Ptr History::StateOf(WriteSet known) const {
  KeyState::Ptr state = KeyState::Initial();
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (Contains(known, i)) state = KeyState::Join(state, writes_[i].state);
  }
  return state;
}

Reading History::Read(WriteSet known, uint64_t wall_ms) const {
  return StateOf(known)->Content().At(wall_ms);
}

std::string History::Run(const Command& command, const Timestamp& timestamp, uint64_t wall_ms,
                         WriteSet* known) {
  const KeyState::Ptr before = StateOf(*known);
  const Reading visible = before->Content().At(wall_ms);
  if (!MeetsConditions(command, visible, /*version=*/{})) return "CONDITION_FAILED";
  if (const char* const error = TypeErrorOf(command, visible)) return error;
  if (!HasEffect(command, visible)) return "unchanged";

  LAMPPOST_CHECK(writes_.size() < 31, "the key has too many writes for a WriteSet");
  const KeyState::Ptr after = before->After(command, {timestamp, wall_ms}, &edits_);
  writes_.push_back({*known, after});
  *known |= Only(writes_.size() - 1);
  if (command.verb == Verb::kIncrement) return after->Value().value().bytes;
  const std::vector<kv::FieldChange>& fields = command.map.fields;
  return !fields.empty() && fields[0].delta ? after->ValueOf(fields[0].name).value().bytes : "written";
}

bool History::IsSequential() const {
  for (size_t i = 0; i < writes_.size(); ++i) {
    if (writes_[i].seen != Only(i) - 1) return false;
  }
  return true;
}

bool History::HasExpiry() const {
  return absl::c_any_of(
      edits_, [](const model::Edit& edit) { return edit.sets_expiry && edit.expires_unix_ms != 0; });
}

std::vector<History::Loser> History::UnseenLosers() const {
  WriteSet seen = 0;
  for (const Write& write : writes_) seen |= write.seen;
  const KeyState::Ptr last = StateOf(kAllWrites);
  std::vector<Loser> losers;
  const auto add = [&](const std::string& field, const Reading& loser, const Reading& winner) {
    // The two may meet at any time.
    if (loser.value && WhyHarmless(loser, winner, UINT64_MAX) == nullptr)
      losers.push_back({field, kv::ToString(*loser.value)});
  };
  for (size_t i = 0; i < writes_.size(); ++i) {
    const model::Edit& edit = edits_[i];
    if (Contains(seen, i)) continue;
    // A concurrent increment turns a renewed value into a sum, which the ledger keeps instead.
    const auto makes_entry_needless = [&](const Write& other) {
      const std::optional<kv::Value>& value = other.state->Value();
      if (writes_[i].state->IsBelow(*other.state)) return value == edit.value || (edit.IsRenewal() && !value);
      return edit.IsRenewal() && other.state->base() == writes_[i].state->base() && value != edit.value;
    };
    if (HasLost(edit, *writes_[i].state, *last) && absl::c_none_of(writes_, makes_entry_needless))
      add("", {edit.value, edit.expires_unix_ms}, last->Content());
    if (edit.IsBase() || edit.is_set || HasExpiry()) continue;
    for (const model::FieldEdit& field : edit.fields) {
      if (HasLost(field, *last)) add(field.field, {field.value}, {last->ValueOf(field.field)});
    }
  }
  return losers;
}

std::set<std::string> History::HiddenFields() const {
  return HasExpiry() ? std::set<std::string>() : StateOf(kAllWrites)->HiddenFields();
}

}  // namespace lamppost::merging
