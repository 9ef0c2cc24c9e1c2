// SORT and SORT_RO.

#include <algorithm>
#include <cerrno>
#include <cmath>
#include <cstdlib>
#include <optional>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/collection_command.h"

namespace lamppost::kv::redis {
namespace {

// The patterns point into the request.
struct SortOptions {
  bool is_descending = false;
  bool is_alphabetic = false;
  bool keeps_order = false;  // BY has a pattern without *, such as "nosort".
  std::optional<absl::string_view> weights;
  std::vector<absl::string_view> results;  // The patterns of GET.
  int64_t offset = 0;
  int64_t count = -1;      // Negative: all.
  size_t store_index = 0;  // 0: the result is the reply.
};

// The fields are in the order in which they are compared.
struct SortedElement {
  double number = 0;
  std::optional<std::string> weight = {};  // Only with ALPHA and BY.
  std::string text = {};

  friend bool operator<(const SortedElement& a, const SortedElement& b) {
    return std::tie(a.number, a.weight, a.text) < std::tie(b.number, b.weight, b.text);
  }
};

// Replies with an error if the options are invalid.
std::optional<SortOptions> ParseSortOptions(const Call& call) {
  SortOptions options;
  for (size_t i = 2; i < call.request.size(); ++i) {
    const size_t left = call.request.size() - 1 - i;
    if (call.Is(i, "asc") || call.Is(i, "desc")) {
      options.is_descending = call.Is(i, "desc");
    } else if (call.Is(i, "alpha")) {
      options.is_alphabetic = true;
    } else if (call.Is(i, "limit") && left >= 2) {
      const std::optional<int64_t> offset = call.Integer(++i);
      const std::optional<int64_t> count = offset ? call.Integer(++i) : std::nullopt;
      if (!count) return std::nullopt;
      options.offset = *offset;
      options.count = *count;
    } else if (call.Is(i, "store") && left >= 1 && call.Is(0, "sort")) {
      options.store_index = ++i;
    } else if (call.Is(i, "by") && left >= 1) {
      options.weights = call.request[++i];
      options.keeps_order |= options.weights->find('*') == absl::string_view::npos;
    } else if (call.Is(i, "get") && left >= 1) {
      options.results.push_back(call.request[++i]);
    } else {
      call.reply.Error(kSyntaxError);
      return std::nullopt;
    }
  }
  if (options.results.empty()) options.results = {"#"};
  return options;
}

// Returns the element itself for the pattern "#". Otherwise the element replaces the first *, which gives the
// name of a string, or with "->" that of a hash and a field. The transaction records the key, also if it is
// absent, so the reply waits for its unconfirmed writes.
std::optional<std::string> LookUp(const Call& call, absl::string_view pattern, const std::string& element) {
  if (pattern == "#") return element;
  call.transaction.NoteProgress(1 + (pattern.size() + element.size()) / Transaction::kBytesInAStep);
  const size_t star = pattern.find('*');
  if (star == absl::string_view::npos || element.size() > kKeyBytesMax) return std::nullopt;
  const absl::string_view rest = pattern.substr(star + 1);
  const size_t arrow = rest.find("->");
  const bool has_field = arrow != absl::string_view::npos && arrow + 2 < rest.size();
  const std::string key = StoredKey(call.database, absl::StrCat(pattern.substr(0, star), element,
                                                                has_field ? rest.substr(0, arrow) : rest));
  const Transaction::Item* const item = call.transaction.Find(key);
  if (item == nullptr || TypeOf(item->value.kind) != (has_field ? "hash" : "string")) return std::nullopt;
  if (!has_field) return item->value.bytes;
  std::optional<Value> field =
      call.transaction.Open(key, item->value.kind)->Find(StoredField(rest.substr(arrow + 2)));
  return field ? std::make_optional(std::move(field->bytes)) : std::nullopt;
}

// Returns the elements in the order of LRANGE, ZRANGE or SMEMBERS.
std::vector<SortedElement> ReadElements(const Call& call, const Collection& collection) {
  const Value::Kind kind = collection.kind();
  NamedParts texts;
  const auto add = [&](const Collection::Element& element) {
    std::string text = kind == Value::Kind::kList  ? element.value().bytes
                       : kind == Value::Kind::kSet ? ParseStoredField(element.name())
                                                   : std::string(element.name());
    call.Keep(texts.emplace_back(std::move(text), "").first);
    return true;
  };
  if (kind != Value::Kind::kSet) {
    WalkRanks(collection, Direction::kForward, {0, collection.size()}, add);
  } else {
    collection.Walk(add);
    if (texts.size() <= kSmallSizeMax) SortSmall(kind, &texts);
  }
  std::vector<SortedElement> elements;
  for (auto& [text, rest] : texts) elements.push_back({.text = std::move(text)});
  return elements;
}

// An element without a weight counts as 0, or with ALPHA comes first. Returns false if a weight is no number.
bool Weigh(const Call& call, const SortOptions& options, SortedElement* element) {
  std::optional<std::string> weight;
  if (options.weights) weight = LookUp(call, *options.weights, element->text);
  if (options.weights && !weight) return true;
  if (weight) call.Keep(*weight);
  if (options.is_alphabetic) {
    element->weight = std::move(weight);
    return true;
  }
  char* end = nullptr;
  errno = 0;
  element->number = std::strtod((weight ? *weight : element->text).c_str(), &end);
  return *end == '\0' && errno != ERANGE && !std::isnan(element->number);
}

// Replies with an error if it returns nothing, unless the transaction has failed.
std::optional<std::vector<SortedElement>> SortedElements(const Call& call, const Collection& collection,
                                                         SortOptions options) {
  if (options.keeps_order && collection.kind() == Value::Kind::kSet) {
    // A set has no order to reverse. So Redis sorts it anyway for STORE, and for a script.
    if (options.store_index == 0 && !call.is_in_script) return ReadElements(call, collection);
    options = {.is_descending = options.is_descending, .is_alphabetic = true, .weights = {}, .results = {}};
  }
  std::vector<SortedElement> elements = ReadElements(call, collection);
  if (!options.keeps_order) {
    for (SortedElement& element : elements) {
      if (!call.transaction.status().ok()) return std::nullopt;
      if (Weigh(call, options, &element)) continue;
      call.reply.Error("ERR One or more scores can't be converted into double");
      return std::nullopt;
    }
    std::sort(elements.begin(), elements.end());
  }
  if (options.is_descending) std::ranges::reverse(elements);
  return elements;
}

}  // namespace

void Sort(const Call& call) {
  const std::optional<SortOptions> options = ParseSortOptions(call);
  if (!options) return;
  const std::optional<Value::Kind> kind = call.transaction.KindOf(call.Key(1));
  const bool is_set = kind == Value::Kind::kSet || kind == Value::Kind::kSortedSet;
  const Collection* const collection = Open(call, 1, is_set ? *kind : Value::Kind::kList);
  const auto elements = collection == nullptr ? std::nullopt : SortedElements(call, *collection, *options);
  if (!elements) return;
  const auto range =
      absl::MakeSpan(*elements).subspan(std::clamp<int64_t>(options->offset, 0, std::ssize(*elements)),
                                        options->count < 0 ? SIZE_MAX : options->count);
  // All results are read first, because a pattern can name the key of STORE.
  std::vector<std::optional<std::string>> results;
  for (const SortedElement& element : range) {
    for (const absl::string_view pattern : options->results) {
      if (!call.transaction.status().ok()) return;
      const std::optional<std::string>& result = results.emplace_back(LookUp(call, pattern, element.text));
      call.Keep(result ? absl::string_view(*result) : "");
    }
  }
  if (options->store_index == 0) {
    call.reply.Array(results.size());
    for (const std::optional<std::string>& result : results)
      result ? call.reply.Bulk(*result) : call.reply.Null();
    return;
  }
  const std::string key = call.Key(options->store_index);
  call.transaction.Delete(key);
  Collection* const list = call.transaction.Open(key, Value::Kind::kList);
  for (std::optional<std::string>& result : results)
    list->Put(call.transaction.list_names()->Last(), ValueOf(std::move(result).value_or("")));
  ReplySize(call, list);
}

}  // namespace lamppost::kv::redis
