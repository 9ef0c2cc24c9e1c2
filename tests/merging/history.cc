#include "tests/merging/history.h"

#include <algorithm>
#include <map>
#include <optional>
#include <set>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"

namespace lamppost::merging {
namespace {

using model::KeyState;
using model::Verb;

std::optional<int64_t> NumberOf(absl::string_view text) {
  int64_t number = 0;
  return absl::SimpleAtoi(text, &number) ? std::make_optional(number) : std::nullopt;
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

std::string History::Run(const Command& command, const model::Event& event, State* state) {
  const Reading visible = (*state)->Content().At(event.unix_ms);
  if (!MeetsConditions(command, visible, /*version=*/{})) return "CONDITION_FAILED";
  if (const char* const error = TypeErrorOf(command, visible)) return error;
  if (!HasEffect(command, visible)) return "unchanged";

  const size_t edit = edits_.size();
  const State after = *state = (*state)->After(command, event, &edits_);
  writes_.push_back({&edits_[edit], FieldChangesOf(command), event.known, after});
  if (command.verb == Verb::kIncrement) return after->Value().value().bytes;
  const std::vector<kv::FieldChange>& fields = command.map.fields;
  return !fields.empty() && fields[0].delta ? after->ValueOf(fields[0].name).value().bytes : "written";
}

// Merges the known writes and their merges with each other, at each time, until no merge has a new result.
void History::Regroup(uint64_t unix_ms, const Predicate& is_accepted, State* state) {
  if (is_accepted(*state)) return;
  const auto writes_known_to = [&](const model::Header& header) {
    std::string known;
    for (const Write& write : writes_) known += header.Knew(write.edit->timestamp) ? 'k' : '-';
    return known;
  };
  std::vector<model::Header> headers;
  std::set<std::string> results;
  const auto add = [&](const model::Header& header) {
    std::string result = absl::StrCat(writes_known_to(header), ToString(header.Content()));
    for (const Write& write : writes_) {
      absl::StrAppend(&result, header.IsLive(write.edit->timestamp), header.Shows(write.edit),
                      absl::c_linear_search(header.expiries(), write.edit));
    }
    if (results.insert(result).second) headers.push_back(header);
  };
  const auto store = [this](const model::Header& merge) { return merge.Stored({{1, {"merge", ++merges_}}}); };
  std::set<uint64_t> times = {0};
  for (const Write& write : writes_) {
    if (write.edit->expires_unix_ms <= unix_ms) times.insert(write.edit->expires_unix_ms);
    if ((*state)->header().Knew(write.edit->timestamp)) add(write.state->header());
  }
  const size_t first_merge = headers.size();
  for (size_t last = 0; last < headers.size(); ++last) {
    const State regrouped = (*state)->WithHeader(headers[last]);
    if (writes_known_to(headers[last]) == writes_known_to((*state)->header()) && is_accepted(regrouped)) {
      *state = regrouped;
      return;
    }
    for (size_t first = 0; first < last; ++first) {
      // Another node may have made the same merge, in a version that the later merges do not know.
      const model::Header other = first < first_merge ? headers[first] : store(headers[first]);
      if (other.Replaces(headers[last]) || headers[last].Replaces(other)) continue;
      for (const uint64_t time : times) add(store(model::Header::Join(other, headers[last], time)));
    }
  }
}

bool History::IsSequential() const {
  for (size_t i = 0; i < writes_.size(); ++i) {
    for (size_t earlier = 0; earlier < i; ++earlier) {
      if (!writes_[i].received.Covers(writes_[earlier].edit->timestamp)) return false;
    }
  }
  return true;
}

bool History::HasExpiry() const {
  return absl::c_any_of(edits_, [](const model::Edit& edit) { return edit.expires_unix_ms != 0; });
}

std::vector<History::Loser> History::UnseenLosers(const KeyState& last) const {
  std::vector<Loser> losers;
  const auto add = [&](const std::string& field, const Reading& loser, const Reading& winner) {
    // The two may meet at any time.
    if (WhyHarmless(loser, winner, UINT64_MAX) == nullptr)
      losers.push_back({field, kv::ToString(*loser.value)});
  };
  for (const Write& write : writes_) {
    const model::Edit& edit = *write.edit;
    const auto has_seen = [&](const Write& other) {
      return &other != &write && other.state->header().Knew(edit.timestamp);
    };
    if (absl::c_any_of(writes_, has_seen)) continue;
    // A concurrent increment turns a renewed value into a sum, which the ledger may keep instead.
    const auto makes_entry_needless = [&](const Write& other) {
      const std::optional<kv::Value> value = other.state->Value();
      if (&other == &write) return false;
      if (other.state->header().base() != write.state->header().base())
        return value == edit.value || (edit.IsRenewal() && !value);
      return edit.IsRenewal() && value != edit.value;
    };
    const bool is_string = edit.value && !kv::IsCollection(edit.value->kind);
    if (is_string && !last.header().Shows(&edit) && absl::c_none_of(writes_, makes_entry_needless))
      add("", {edit.value, edit.expires_unix_ms}, last.Content());
    if (write.fields.kind != kv::Value::Kind::kMap || HasExpiry()) continue;
    for (const kv::FieldChange& field : write.fields.fields) {
      // A later increment adds to the value.
      const auto increments_it = [&](const Write& other) {
        return absl::c_any_of(other.fields.fields,
                              [&](const auto& each) { return each.name == field.name && each.delta; });
      };
      const std::optional<kv::Value> result = last.ValueOf(field.name);
      if (field.value && absl::c_none_of(writes_, increments_it)) add(field.name, {field.value}, {result});
    }
  }
  return losers;
}

}  // namespace lamppost::merging
