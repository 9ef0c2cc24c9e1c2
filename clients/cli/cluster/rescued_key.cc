#include "clients/cli/cluster/rescued_key.h"

#include <algorithm>
#include <utility>

#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/io/elements_json.h"
#include "clients/cpp/client.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::cli {
namespace {

using ValueType = kv::Value::Kind;

kv::v1::Value RescuedValue(const kv::Value& value) {
  return value.kind == ValueType::kData ? client::DataValue(value.bytes) : client::TextValue(value.bytes);
}

google::protobuf::Timestamp ExpiryOf(const kv::Version& version) {
  google::protobuf::Timestamp time;
  client::SetExpiresAt(absl::FromUnixMillis(static_cast<int64_t>(version.expires_unix_ms)), &time);
  return time;
}

Json WithExpiry(Json line, const kv::Version& version) {
  if (version.expires_unix_ms != 0) line["expires_at"] = TimeText(ExpiryOf(version));
  return line;
}

// Returns the header of a collection whose own one is unreadable. It has the type of the latest element.
kv::Version GuessHeader(const RescuedKey& rescued) {
  const auto latest = std::ranges::max_element(rescued.elements, {},
                                               [](const auto& each) { return each.second.own.timestamp; });
  kv::Version header;
  header.value = kv::Value{kv::ParseElementKey(latest->first)->kind, ""};
  header.amendments = kv::EncodeAmendments({});
  return header;
}

// The differences between a collection of the damaged store and that of the node.
class CollectionRescue {
 public:
  CollectionRescue(const std::string& key, const RescuedKey& rescued, const kv::Version& header,
                   uint64_t now_unix_ms)
      : header_(header), type_(header.value->kind), own_(kv::AmendmentsOf(header)), cutoff_(own_.cutoff) {
    if (rescued.held) {
      held_cutoff_ = kv::AmendmentsOf(*rescued.held).cutoff;
      // The node's closed counter also ends elements that no client has deleted, because the node expected no
      // lower write. They stay in the lines, which are doubtful unless the damaged store knew that counter.
      cutoff_.Join({held_cutoff_.base, /*closed_counter=*/0, held_cutoff_.closed});
      held_cutoff_.Join(cutoff_);
    }
    // Otherwise the node has no value, or one that the damaged store has replaced.
    if (rescued.IsHeld(now_unix_ms) && rescued.held->value->kind == type_ &&
        own_.cutoff.IsLive(rescued.held->timestamp))
      held_ = &*rescued.held;
    load_.set_key(key);
    load_.set_replace(held_ == nullptr);
    load_.mutable_elements()->set_type(TypeNamed(kv::NameOf(type_)));
    if (header.expires_unix_ms != 0) *load_.mutable_expires_at() = ExpiryOf(header);
    for (const auto& [stored_key, element] : rescued.elements)
      Compare(*kv::ParseElementKey(stored_key), element);
  }

  RescuedLines TakeLines() {
    const std::string key = load_.key();
    const bool has_ended = header_.timestamp.counter != 0 && !cutoff_.IsLive(header_.timestamp);
    if (has_ended && load_.elements().elements().empty()) return {};
    const bool loads = AddStreamCounters() || !load_.elements().elements().empty();
    if (loads) {
      for (const kv::v1::LoadOperation& part : SplitLoad(std::move(load_)))
        result_.lines.push_back(LoadJson(part));
    }
    for (Json& names : removed_) {
      const char* const event = type_ == ValueType::kMap ? "update_map" : "update_set";
      result_.lines.push_back({{"event", event}, {"key", key}, {"remove", std::move(names)}});
      result_.is_safe = false;
    }
    const bool expires = header_.expires_unix_ms != 0;
    if (held_ != nullptr && held_->expires_unix_ms != header_.expires_unix_ms && !(loads && expires))
      result_.lines.push_back(WithExpiry({{"event", expires ? "expire" : "persist"}, {"key", key}}, header_));
    return std::move(result_);
  }

 private:
  void Compare(const kv::ElementKey& element, const RescuedElement& versions) {
    if (element.kind != type_ || (versions.held && versions.held->Knew(versions.own.timestamp))) return;
    const std::optional<kv::Value> own = kv::ShownValue(versions.own, cutoff_);
    const std::optional<kv::Value> held =
        held_ != nullptr && versions.held ? kv::ShownValue(*versions.held, held_cutoff_) : std::nullopt;
    if (own == held) return;
    if (own && kv::IsGroupElement(type_, element.name)) {
      if (const std::optional<kv::GroupElement> parsed = kv::ParseGroupElement(element.name, own->bytes))
        AddGroupElement(*parsed, load_.mutable_elements());
    } else if (own) {
      kv::v1::Element* const added = load_.mutable_elements()->add_elements();
      if (type_ != ValueType::kList) added->set_name(std::string(element.name));
      if (type_ == ValueType::kStream) added->set_name(kv::StreamIdText(kv::StreamIdOf(element.name)));
      if (type_ != ValueType::kSet) *added->mutable_value() = RescuedValue(*own);
      // A line can only append to a list, so the element that LSET has replaced would stay.
      if (type_ == ValueType::kList && held) result_.is_safe = false;
    } else if (kv::HasFields(type_) && cutoff_.IsLive(versions.own.timestamp)) {
      if (removed_.empty() || removed_.back().size() >= kBatchOperationsMax)
        removed_.push_back(Json::array());
      removed_.back().push_back(std::string(element.name));
    }
  }

  // Returns whether the node lacks the stream, or some of its ids.
  bool AddStreamCounters() {
    if (type_ != ValueType::kStream) return false;
    kv::v1::StreamCounters* const counters = load_.mutable_elements()->mutable_stream();
    counters->set_last_id(kv::StreamIdText(own_.stream.last_id));
    counters->set_max_deleted_id(kv::StreamIdText(own_.stream.max_deleted_id));
    counters->set_entries_added(own_.stream.entries_added);
    return held_ == nullptr || kv::AmendmentsOf(*held_).stream.last_id < own_.stream.last_id;
  }

  const kv::Version& header_;
  const ValueType type_;
  const kv::Amendments own_;
  kv::Cutoff cutoff_;                  // Of both sides, for the elements of the damaged store.
  kv::Cutoff held_cutoff_;             // Of both sides, for those of the node.
  const kv::Version* held_ = nullptr;  // The node's header, if the lines add to its collection.
  kv::v1::LoadOperation load_;
  std::vector<Json> removed_;  // Arrays of names.
  RescuedLines result_;
};

}  // namespace

void RescuedKey::Hold(const std::string& stored_key, const kv::Version& version) {
  const std::optional<kv::ElementKey> element = kv::ParseElementKey(stored_key);
  if (!element) held = version;
  if (const auto it = elements.find(stored_key); it != elements.end()) it->second.held = version;
  if (element && !holds_elements && held && held->value && held->value->kind == element->kind)
    holds_elements = kv::ShownValue(version, kv::AmendmentsOf(*held).cutoff).has_value();
}

void RescuedKey::ForgetHeld() {
  held.reset();
  holds_elements = false;
  for (auto& [stored_key, element] : elements) element.held.reset();
}

bool RescuedKey::IsHeld(uint64_t now_unix_ms) const {
  if (!held || !held->IsVisible(now_unix_ms)) return false;
  return !held->IsHeader() || holds_elements || held->value->kind == ValueType::kStream;
}

RescuedLines LinesOf(const std::string& key, const RescuedKey& rescued, uint64_t now_unix_ms) {
  if (!rescued.own) return CollectionRescue(key, rescued, GuessHeader(rescued), now_unix_ms).TakeLines();
  const kv::Version& own = *rescued.own;
  const bool is_held = rescued.IsHeld(now_unix_ms);
  RescuedLines result;
  if (!own.IsVisible(now_unix_ms)) {
    if (is_held) result.lines.push_back({{"event", "delete"}, {"key", key}});
    result.is_safe = false;
    return result;
  }
  if (own.IsHeader()) return CollectionRescue(key, rescued, own, now_unix_ms).TakeLines();
  if (is_held && rescued.held->value == own.value && rescued.held->expires_unix_ms == own.expires_unix_ms)
    return {};
  Json line = {{"key", key}};
  AddValue(RescuedValue(*own.value), &line);
  result.lines.push_back(WithExpiry(std::move(line), own));
  return result;
}

}  // namespace lamppost::cli
