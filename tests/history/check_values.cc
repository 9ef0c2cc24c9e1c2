// I2 and I6: a timestamp belongs to one write, and reads with that timestamp return the written value.
#include <map>

#include "tests/history/verdict.h"

namespace lamppost::history {
namespace {

std::string Text(const std::optional<std::string>& value) {
  constexpr size_t kShownBytes = 40;
  if (!value) return "nothing";
  return absl::StrCat("'", value->substr(0, kShownBytes), value->size() > kShownBytes ? "…'" : "'");
}

// Two acknowledgements of a version must be of the same request, and at least one must be a replay.
bool AreOfOneWrite(const Operation& first, const Operation& second) {
  if (first.request_id.empty() || first.request_id != second.request_id) return false;
  return first.replayed || second.replayed;
}

// Only the writes of one group share an event, so they were at one node at the same time.
bool MayShareEvent(const Operation& first, const Operation& second) {
  return first.may_share_event && second.may_share_event && first.node == second.node &&
         first.start_us < second.end_us && second.start_us < first.end_us;
}

void CheckTimestamps(const HistoryIndex& index, Verdict* verdict) {
  const Effect* before = nullptr;
  for (const Effect& effect : index.effects()) {
    if (before != nullptr && *before->version == *effect.version && before->operation != effect.operation &&
        !MayShareEvent(*before->operation, *effect.operation) &&
        !index.MayBeReissued(*effect.version, before->operation->start_us, effect.operation->start_us)) {
      const bool same_key = *before->key == *effect.key;
      if (!AreOfOneWrite(*before->operation, *effect.operation)) {
        verdict->Add("I2", ToString(*effect.version), " belongs to ",
                     Describe(*before->operation, *before->key), " and to ",
                     Describe(*effect.operation, *effect.key));
      } else if (same_key && before->item->value != effect.item->value) {
        verdict->Add("I2", ToString(*effect.version), " stands for two values of ", *effect.key, ": ",
                     Text(before->item->value), " and ", Text(effect.item->value));
      }
    }
    before = &effect;
  }
}

class ReadCheck {
 public:
  ReadCheck(const HistoryIndex& index, Verdict* verdict) : index_(index), verdict_(verdict) {}

  // An absent key has no version, so there is nothing to check.
  void Check(const Item& item, uint64_t end_us, const std::string& reader) {
    if (!IsSet(item.version)) {
      if (item.value) verdict_->Add("I6", reader, ": ", Text(item.value), " has no version");
      return;
    }
    const Effect* const effect = index_.FindEffect(item.version, item.key);
    const bool is_given = effect != nullptr && HasOwnValue(*effect->item);
    if (!is_given && index_.MayBeAmended(item, end_us)) {
      CheckUnchanged(item, reader);
    } else if (effect != nullptr) {
      if (effect->item->value != item.value &&
          !index_.MayBeReissued(item.version, effect->operation->start_us, end_us)) {
        verdict_->Add("I6", reader, ": ", Text(item.value), " under ", ToString(item.version),
                      ", which wrote ", Text(effect->item->value), ": ",
                      Describe(*effect->operation, item.key));
      }
    } else if (const Operation* write = index_.FindWrite(item.version);
               write != nullptr && !index_.MayBeReissued(item.version, write->start_us, end_us)) {
      verdict_->Add("I6", reader, ": ", Text(item.value), " under ", ToString(item.version),
                    ", a write that did not change the key: ", Describe(*write, write->items[0].key));
    } else {
      CheckUnacknowledged(item, end_us, reader);
    }
  }

 private:
  void CheckUnacknowledged(const Item& item, uint64_t end_us, const std::string& reader) {
    if (!index_.MayHaveHappened(item.version.origin.node_id, item, end_us)) {
      verdict_->Add("I6", reader, ": ", Text(item.value), " under ", ToString(item.version),
                    ", although no client can have written it by then");
      return;
    }
    CheckUnchanged(item, reader);
  }

  void CheckUnchanged(const Item& item, const std::string& reader) {
    const auto [it, is_new] = values_.try_emplace({item.version, item.key}, &item.value);
    if (!is_new && *it->second != item.value) {
      verdict_->Add("I6", reader, ": ", Text(item.value), " under ", ToString(item.version),
                    ", which was also read as ", Text(*it->second));
    }
  }

  const HistoryIndex& index_;
  Verdict* const verdict_;
  // For amended versions, and those without an acknowledgement: the first value that was read.
  std::map<std::pair<Timestamp, std::string>, const std::optional<std::string>*> values_;
};

}  // namespace

void CheckValues(const HistoryIndex& index, Verdict* verdict) {
  CheckTimestamps(index, verdict);
  ReadCheck check(index, verdict);
  for (const Operation& operation : index.history().operations) {
    if (operation.kind != Kind::kRead || operation.outcome != Outcome::kOk) continue;
    for (const Item& item : operation.items)
      check.Check(item, operation.end_us, Describe(operation, item.key));
  }
  for (const auto& [node, contents] : index.history().final_contents) {
    for (const auto& [key, item] : contents) {
      check.Check(item, UINT64_MAX, absl::StrCat(key, " at the end at node ", node));
    }
  }
}

}  // namespace lamppost::history
