#include "services/kv/redis/protocol/stream_entry.h"

#include <algorithm>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/value/element.h"
#include "services/storage/coding.h"

namespace lamppost::kv::redis {
namespace {

enum class GroupPart { kGroup, kConsumer, kId, kUnixMs, kCount };

struct GroupForm {
  GroupElement::Kind kind;
  absl::string_view id;
  std::vector<std::pair<absl::string_view, GroupPart>> fields;
};

const std::vector<GroupForm>& GroupForms() {
  using enum GroupPart;
  static const auto* const kForms =
      new std::vector<GroupForm>{{GroupElement::Kind::kGroup,
                                  "group",
                                  {{"group", kGroup}, {"last-delivered-id", kId}, {"entries-read", kCount}}},
                                 {GroupElement::Kind::kConsumer,
                                  "consumer",
                                  {{"group", kGroup}, {"consumer", kConsumer}, {"seen-time", kUnixMs}}},
                                 {GroupElement::Kind::kPending,
                                  "pending",
                                  {{"group", kGroup},
                                   {"consumer", kConsumer},
                                   {"id", kId},
                                   {"delivery-time", kUnixMs},
                                   {"delivery-count", kCount}}}};
  return *kForms;
}

// As in Redis, an unknown count is -1.
std::string TextOfPart(GroupPart part, const GroupElement& element) {
  if (part == GroupPart::kGroup) return element.group;
  if (part == GroupPart::kConsumer) return element.consumer;
  if (part == GroupPart::kId) return StreamIdText(element.id);
  return absl::StrCat(static_cast<int64_t>(part == GroupPart::kUnixMs ? element.unix_ms : element.count));
}

bool ParsePart(GroupPart part, absl::string_view text, GroupElement* element) {
  if (part == GroupPart::kGroup || part == GroupPart::kConsumer) {
    (part == GroupPart::kGroup ? element->group : element->consumer) = std::string(text);
    return true;
  }
  if (part == GroupPart::kId) {
    const std::optional<absl::uint128> id = ParseStreamIdText(text);
    element->id = id.value_or(0);
    return id.has_value();
  }
  int64_t number = 0;
  if (!absl::SimpleAtoi(text, &number)) return false;
  (part == GroupPart::kUnixMs ? element->unix_ms : element->count) = static_cast<uint64_t>(number);
  return number >= 0 || part == GroupPart::kCount;
}

}  // namespace

std::string EncodeStreamEntry(absl::Span<const std::string> fields_and_values) {
  std::string bytes;
  for (const std::string& word : fields_and_values) PutString(word, &bytes);
  return bytes;
}

std::vector<absl::string_view> DecodeStreamEntry(absl::string_view bytes) {
  std::vector<absl::string_view> words;
  for (Decoder decoder(bytes); decoder.ok() && !decoder.Done();) {
    const absl::string_view field = decoder.StringView();
    const absl::string_view value = decoder.StringView();
    if (decoder.ok()) words.insert(words.end(), {field, value});
  }
  return words;
}

GroupEntry EncodeGroupEntry(const GroupElement& element) {
  const GroupForm& form = *std::ranges::find(GroupForms(), element.kind, &GroupForm::kind);
  std::vector<std::string> words;
  for (const auto& [field, part] : form.fields)
    words.insert(words.end(), {std::string(field), TextOfPart(part, element)});
  return {std::string(form.id), EncodeStreamEntry(words)};
}

std::optional<GroupElement> DecodeGroupEntry(absl::string_view id, absl::string_view bytes) {
  const auto form = std::ranges::find(GroupForms(), id, &GroupForm::id);
  if (form == GroupForms().end()) return std::nullopt;
  const std::vector<absl::string_view> words = DecodeStreamEntry(bytes);
  if (words.size() != 2 * form->fields.size()) return std::nullopt;
  GroupElement element{form->kind, ""};
  for (size_t i = 0; i < form->fields.size(); ++i) {
    const auto& [field, part] = form->fields[i];
    if (words[2 * i] != field || !ParsePart(part, words[2 * i + 1], &element)) return std::nullopt;
  }
  return element;
}

}  // namespace lamppost::kv::redis
