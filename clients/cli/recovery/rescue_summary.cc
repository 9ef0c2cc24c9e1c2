#include "clients/cli/recovery/rescue_summary.h"

#include <algorithm>
#include <optional>
#include <set>

#include "absl/strings/str_cat.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/recovery/rescued_value.h"
#include "services/common/text.h"

namespace lamppost::cli {
namespace {

constexpr size_t kRescuedKeysShownMax = 20;

std::string CountedKeys(uint64_t count) {
  return absl::StrCat(count, count == 1 ? " key" : " keys");
}

void AppendUnshownKeys(size_t keys, std::string* text) {
  if (keys > kRescuedKeysShownMax)
    absl::StrAppend(text, "  and ", keys - kRescuedKeysShownMax, " more, which -o json lists\n");
}

void AppendRescueList(absl::string_view what, const std::set<std::string>& keys, std::string* text) {
  if (keys.empty()) return;
  absl::StrAppend(text, what, ": ", CountedKeys(keys.size()), "\n");
  size_t named = 0;
  for (auto it = keys.begin(); it != keys.end() && named < kRescuedKeysShownMax; ++it, ++named)
    absl::StrAppend(text, "  ", Printable(*it), "\n");
  AppendUnshownKeys(keys.size(), text);
}

std::string AbridgedJson(const Json& json) {
  constexpr size_t kBytesMax = 100;
  const std::string text = TerminalJson(json);
  if (text.size() <= kBytesMax) return text;
  size_t end = kBytesMax;
  while ((text[end] & 0xc0) == 0x80) --end;  // Keeps each UTF-8 character whole.
  return text.substr(0, end) + "...";
}

// Returns the elements of `line` that `other` lacks.
Json ElementsOnlyIn(const Json& line, const Json& other) {
  std::multiset<std::string> others;
  if (other.contains("elements")) {
    for (const Json& element : other.at("elements")) others.insert(Line(element));
  }
  Json only = Json::array();
  for (const Json& element : line.at("elements")) {
    if (others.extract(Line(element)).empty()) only.push_back(element);
  }
  return only;
}

// Both arguments come from WholeValueJson.
std::string DescribeSide(const Json& line, const Json& other) {
  if (line.is_null()) return "no value";
  std::string text;
  if (line.contains("elements")) {
    const Json only = ElementsOnlyIn(line, other);
    text = absl::StrCat(line.at("type").get<std::string>(), " of size ", line.at("elements").size());
    if (!only.empty()) absl::StrAppend(&text, ", ", only.size(), " only here: ", AbridgedJson(only));
  } else {
    text = line.contains("value") ? AbridgedJson(line.at("value")) : "data " + AbridgedJson(line.at("data"));
  }
  if (line.contains("expires_at"))
    absl::StrAppend(&text, "; expires at ", line.at("expires_at").get<std::string>());
  return text;
}

void AppendBothSides(absl::string_view what, const std::vector<RescuedKey>& keys, std::string* text) {
  if (keys.empty()) return;
  absl::StrAppend(text, what, ": ", CountedKeys(keys.size()), "\n");
  for (size_t i = 0; i < std::min(keys.size(), kRescuedKeysShownMax); ++i) {
    const Json in_store = WholeValueJson(keys[i].in_store);
    const Json at_nodes = WholeValueJson(keys[i].at_nodes);
    absl::StrAppend(text, "  ", Printable(keys[i].key), "\n    store: ", DescribeSide(in_store, at_nodes),
                    "\n    nodes: ", DescribeSide(at_nodes, in_store), "\n");
  }
  AppendUnshownKeys(keys.size(), text);
}

Json BothSidesJson(const std::vector<RescuedKey>& keys) {
  Json list = Json::array();
  for (const RescuedKey& key : keys) {
    list.push_back(
        {{"key", key.key}, {"store", WholeValueJson(key.in_store)}, {"nodes", WholeValueJson(key.at_nodes)}});
  }
  return list;
}

const char* NameOfOutcome(RescueOutcome outcome) {
  switch (outcome) {
    case RescueOutcome::kNothingLacking:
      return "nothing_lacking";
    case RescueOutcome::kMerged:
      return "merged";
    case RescueOutcome::kNotMerged:
      return "not_merged";
    case RescueOutcome::kPartlyMerged:
      return "partly_merged";
    case RescueOutcome::kExported:
      return "exported";
  }
  return "";
}

Json RescueJson(const RescueSummary& summary, const ReadableStore& store) {
  const std::optional<uint64_t> keys = store.UnreadableKeys();
  const std::optional<uint64_t> removals = store.UnreadableRemovals();
  return {{"outcome", NameOfOutcome(summary.outcome)},
          {"keys", summary.keys},
          {"readable_keys", store.keys()},
          {"unreadable_keys", keys ? Json(*keys) : Json()},
          {"unreadable_removals", removals ? Json(*removals) : Json()},
          {"file", summary.file.empty() ? Json() : Json(summary.file)},
          {"values", BothSidesJson(summary.values)},
          {"deletions", BothSidesJson(summary.deletions)},
          {"affected", summary.shortcomings.affected},
          {"concurrent", summary.shortcomings.concurrent},
          {"unconfirmed", summary.shortcomings.unconfirmed},
          {"undecodable", summary.shortcomings.undecodable}};
}

std::string RescueHeadline(const RescueSummary& summary, const ReadableStore& store) {
  constexpr char kWhy[] =
      "The nodes have accepted client writes, or another rescue, that this store has not seen. They may\n"
      "have discarded metadata that a merge needs, so a merge could lose increments or bring finished\n"
      "jobs back.\n";
  const std::string read = "read " + CountedKeys(store.keys());
  switch (summary.outcome) {
    case RescueOutcome::kNothingLacking:
      return absl::StrCat(read, "; the nodes already have every readable write, so nothing was changed\n");
    case RescueOutcome::kMerged:
      return absl::StrCat(read, ", and rescued ", summary.keys, " to node ", summary.node_id, "\n");
    case RescueOutcome::kNotMerged:
      return absl::StrCat(read, "; too late for a merge, so nothing was changed on the nodes\n", kWhy);
    case RescueOutcome::kPartlyMerged:
      return absl::StrCat(
          read, ", and merged only some of the writes, because a client wrote in the meantime\n", kWhy);
    case RescueOutcome::kExported:
      return absl::StrCat(read, ", and rescued ", summary.keys, " to ", summary.file, " for 'load'\n");
  }
  return "";
}

void AppendUnreadable(const RescueSummary& summary, const ReadableStore& store, std::string* text) {
  const std::optional<uint64_t> keys = store.UnreadableKeys();
  const std::optional<uint64_t> removals = store.UnreadableRemovals();
  const bool is_intact = keys == 0u && removals == 0u;
  if (is_intact && summary.outcome != RescueOutcome::kNothingLacking) return;
  absl::StrAppend(text, "unreadable",
                  is_intact                 ? ""
                  : summary.may_lose_writes ? ", and lost unless a node has them"
                                            : ", but the nodes have them",
                  ": ",
                  keys ? absl::StrCat(*keys, " keys and ", *removals, " removals")
                       : "an unknown number of keys and removals",
                  "\n");
}

}  // namespace

std::string FormatRescue(const RescueSummary& summary, const ReadableStore& store, OutputFormat format) {
  if (format == OutputFormat::kRaw) return absl::StrCat(summary.keys, "\n");
  if (format == OutputFormat::kJson) return Line(RescueJson(summary, store)) + "\n";
  const auto& [unconfirmed, affected, concurrent, undecodable] = summary.shortcomings;
  std::string text = RescueHeadline(summary, store);
  AppendUnreadable(summary, store, &text);
  AppendBothSides(absl::StrCat("with writes that the nodes are missing, saved in ", Printable(summary.file)),
                  summary.values, &text);
  AppendBothSides("deleted or expired in the store, and not saved in a file", summary.deletions, &text);
  AppendRescueList("to check, because the corruption may hide later writes or removals", affected, &text);
  if (summary.outcome == RescueOutcome::kMerged)
    AppendRescueList("to check, because the node had unacknowledged writes to them", concurrent, &text);
  AppendRescueList(summary.outcome == RescueOutcome::kExported
                       ? "to check, because their latest writes may be unacknowledged"
                       : "left out, because their latest writes are unconfirmed and would be rolled back",
                   unconfirmed, &text);
  AppendRescueList("left out, because only 'rescue --all' can read their latest writes", undecodable, &text);
  if (!summary.values.empty()) {
    text +=
        "Warning: 'lamppost load' replaces a whole key, and so overwrites its later writes. Decide for each "
        "key:\n"
        "repair counters and queues by hand, and load only the lines of keys whose value in the store is "
        "right.\n";
  }
  if (!summary.deletions.empty())
    text += "Delete a key on the nodes only if your application has not written it again.\n";
  return text;
}

}  // namespace lamppost::cli
