// SORT and SORT_RO, without the options that read other keys.

#include <algorithm>
#include <cerrno>
#include <cmath>
#include <cstdlib>
#include <utility>
#include <vector>

#include "services/kv/redis/commands/collection_command.h"

namespace lamppost::kv::redis {
namespace {

struct SortOptions {
  bool is_descending = false;
  bool is_alphabetic = false;
  int64_t offset = 0;
  int64_t count = -1;      // Negative: all.
  size_t store_index = 0;  // 0: the result is the reply.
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
    } else {
      const bool reads_keys = left >= 1 && (call.Is(i, "by") || call.Is(i, "get"));
      call.reply.Error(reads_keys
                           ? "ERR Lamppost does not support SORT with BY or GET; read the keys in a script"
                           : kSyntaxError);
      return std::nullopt;
    }
  }
  return options;
}

// Returns the elements in ascending order, each with its number or 0. Replies with an error if one is no
// number.
std::optional<std::vector<std::pair<double, std::string>>> SortedElements(const Call& call,
                                                                          const Collection& collection,
                                                                          bool is_alphabetic) {
  std::vector<std::pair<double, std::string>> elements;
  bool are_numbers = true;
  collection.Walk([&](const Collection::Element& element) {
    auto& [number, text] = elements.emplace_back(0, element.name());
    if (collection.kind() == Value::Kind::kList) text = element.value().bytes;
    if (collection.kind() == Value::Kind::kSet) text = ParseStoredField(text);
    call.Keep(text);
    if (is_alphabetic) return true;
    char* end = nullptr;
    errno = 0;
    number = std::strtod(text.c_str(), &end);
    return are_numbers = *end == '\0' && errno != ERANGE && !std::isnan(number);
  });
  if (!are_numbers) call.reply.Error("ERR One or more scores can't be converted into double");
  if (!are_numbers || !call.transaction.status().ok()) return std::nullopt;
  std::ranges::sort(elements);
  return elements;
}

}  // namespace

void Sort(const Call& call) {
  const std::optional<SortOptions> options = ParseSortOptions(call);
  if (!options) return;
  const std::optional<Value::Kind> kind = call.transaction.KindOf(call.Key(1));
  const bool is_set = kind == Value::Kind::kSet || kind == Value::Kind::kSortedSet;
  const Collection* const collection = Open(call, 1, is_set ? *kind : Value::Kind::kList);
  auto elements =
      collection == nullptr ? std::nullopt : SortedElements(call, *collection, options->is_alphabetic);
  if (!elements) return;
  if (options->is_descending) std::ranges::reverse(*elements);
  const auto range =
      absl::MakeSpan(*elements).subspan(std::clamp<int64_t>(options->offset, 0, std::ssize(*elements)),
                                        options->count < 0 ? SIZE_MAX : options->count);
  if (options->store_index == 0) {
    call.reply.Array(range.size());
    for (const auto& [number, text] : range) call.reply.Bulk(text);
    return;
  }
  const std::string key = call.Key(options->store_index);
  call.transaction.Delete(key);
  Collection* const list = call.transaction.Open(key, Value::Kind::kList);
  for (auto& [number, text] : range)
    list->Put(call.transaction.list_names()->Last(), ValueOf(std::move(text)));
  ReplySize(call, list);
}

}  // namespace lamppost::kv::redis
