#include "tests/model/model.h"

#include <algorithm>
#include <tuple>

#include "absl/algorithm/container.h"
#include "absl/strings/escaping.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::model {
namespace {

using Kind = kv::Value::Kind;

bool IsInteger(absl::string_view text) {
  int64_t number = 0;
  return absl::SimpleAtoi(text, &number);
}

// The fields point into the reading.
std::vector<kv::Field> FieldsIn(const Reading& reading) {
  if (!reading.value || !kv::IsCollection(reading.value->kind)) return {};
  return kv::FieldsOf(reading.value->bytes);
}

bool AmendsContent(const Command& command) {
  return command.verb == Verb::kIncrement || command.verb == Verb::kChangeFields;
}

bool AsksForExpiry(const Command& command) {
  return command.verb == Verb::kExpire || command.ttl_ms || command.expires_unix_ms != 0;
}

// Whether an amendment replaces the expiry in force.
bool ChangesExpiry(const Command& command, uint64_t expires_unix_ms) {
  return AsksForExpiry(command) && !(command.if_no_expiry && expires_unix_ms != 0);
}

bool Has(const Edits& edits, const Edit* edit) {
  return absl::c_linear_search(edits, edit);
}

void AddOnce(const Edit* edit, Edits* edits) {
  if (!Has(*edits, edit)) edits->push_back(edit);
}

Timestamp LatestOf(const Edits& edits) {
  Timestamp latest;
  for (const Edit* edit : edits) latest = std::max(latest, edit->timestamp);
  return latest;
}

// start: null, or an integer.
kv::Value SumOf(const kv::Value* start, const Edits& increments) {
  int64_t sum = 0;
  if (start != nullptr && !absl::SimpleAtoi(start->bytes, &sum)) return *start;
  for (const Edit* increment : increments) sum += increment->delta;
  return {Kind::kText, absl::StrCat(sum)};
}

// Continues the run of the increment's origin, if there is one.
void AddIncrement(Edit* increment, Edits* increments) {
  increment->run = increment->timestamp;
  for (const Edit* earlier : *increments) {
    if (earlier->timestamp.origin == increment->timestamp.origin) increment->run = earlier->run;
  }
  increments->push_back(increment);
}

// Decides whether a command is a base or an amendment.
Edit EditOf(const Command& command, const Event& event, const Header& before) {
  Edit edit = {.verb = command.verb, .timestamp = event.timestamp, .delta = command.delta};
  edit.expires_unix_ms = command.ttl_ms ? event.unix_ms + *command.ttl_ms : command.expires_unix_ms;
  const bool puts_collection = command.verb == Verb::kPut && kv::IsCollection(command.value.kind);
  const bool has_passed = Reading{{}, edit.expires_unix_ms}.IsExpired(event.unix_ms);
  if (has_passed && (puts_collection || command.verb == Verb::kExpire)) edit.verb = Verb::kDelete;
  if (edit.verb != Verb::kPut) return edit;
  edit.value = puts_collection ? kv::Value{command.value.kind, ""} : command.value;
  const Reading visible = before.Content().At(event.unix_ms);
  const bool is_same = !puts_collection && visible.value == edit.value && before.increments().empty();
  const bool is_no_earlier = visible.IsExpired(edit.expires_unix_ms);  // So both have an expiry.
  if (command.may_renew && is_same && is_no_earlier) edit.verb = Verb::kExpire;
  return edit;
}

}  // namespace

const kv::Field* FindField(absl::Span<const kv::Field> fields, absl::string_view name) {
  const auto at = std::partition_point(fields.begin(), fields.end(),
                                       [&](const kv::Field& field) { return field.name < name; });
  return at != fields.end() && at->name == name ? &*at : nullptr;
}

bool MeetsConditions(const Command& command, const Reading& visible, const Timestamp& version) {
  if (command.if_exists && *command.if_exists != visible.value.has_value()) return false;
  return !command.if_version || (visible.value && *command.if_version == version);
}

const char* TypeErrorOf(const Command& command, const Reading& visible) {
  if (!visible.value || !AmendsContent(command)) return nullptr;
  if (command.verb == Verb::kIncrement) {
    if (kv::IsCollection(visible.value->kind)) return "WRONG_TYPE";
    return IsInteger(visible.value->bytes) ? nullptr : "VALUE_NOT_INTEGER";
  }
  if (visible.value->kind != command.map.kind) return "WRONG_TYPE";
  const std::vector<kv::Field> fields = FieldsIn(visible);
  for (const kv::FieldChange& change : command.map.fields) {
    const kv::Field* const field = FindField(fields, change.name);
    if (change.delta && field != nullptr && !IsInteger(field->bytes)) return "VALUE_NOT_INTEGER";
  }
  return nullptr;
}

bool HasEffect(const Command& command, const Reading& visible) {
  if (command.verb != Verb::kExpire && command.verb != Verb::kChangeFields) return true;
  if (visible.value && ChangesExpiry(command, visible.expires_unix_ms)) return true;
  const std::vector<kv::Field> fields = FieldsIn(visible);
  return absl::c_any_of(command.map.fields, [&](const kv::FieldChange& field) {
    return !field.IsDeletion() || FindField(fields, field.name) != nullptr;
  });
}

Header Header::After(const Command& command, const Event& event, EditLog* log) const {
  Edit* const edit = &log->emplace_back(EditOf(command, event, *this));
  Header after;
  after.known_ = known_;
  if (!edit->IsBase()) {
    after = *this;
    after.Amend(command, event, edit);
    return after.Stored(event);
  }
  after.base_ = edit;
  if (edit->value) {
    after.base_has_value_ = !kv::IsCollection(edit->value->kind);
    after.kind_ = after.base_has_value_ ? Kind::kText : edit->value->kind;
    after.created_ = edit->timestamp;
    if (!after.base_has_value_) after.additions_ = {edit};
    if (edit->expires_unix_ms != 0) after.expiries_ = {edit};
  }
  after = after.Stored(event);
  after.is_plain_ = !after.CollectionKind();
  return after;
}

// Refilling an emptied collection ends no concurrent element. Every other creation ends all known writes.
void Header::Amend(const Command& command, const Event& event, Edit* edit) {
  known_.RaiseAll(event.known);
  const bool has_expired = IsExpired(event.unix_ms);
  if (AmendsContent(command) && (!kind_ || has_expired || event.was_empty)) {
    const bool is_refill = !has_expired && command.verb == Verb::kChangeFields && kind_ == command.map.kind;
    EndValue(/*ends_elements=*/kind_ && !is_refill);
    if (!is_refill) closed_counter_ = std::max(closed_counter_, event.stable_counter);
    has_older_elements_ = is_refill && event.may_lack_elements;
    created_ = edit->timestamp;
  }
  const uint64_t expires_unix_ms = Content().expires_unix_ms;
  if (edit->IsRenewal() || ChangesExpiry(command, expires_unix_ms)) expiries_ = {edit};
  if (edit->IsRenewal()) renewals_ = {edit};
  if (edit->verb == Verb::kIncrement) {
    kind_ = Kind::kText;
    AddIncrement(edit, &increments_);
  } else if (edit->verb == Verb::kChangeFields) {
    kind_ = command.map.kind;
    is_empty_ = event.is_empty;
    const auto adds = [&](const kv::FieldChange& field) {
      return !field.IsDeletion() && !kv::IsGroupElement(command.map.kind, field.name);
    };
    if (additions_.empty() || absl::c_any_of(command.map.fields, adds)) additions_ = {edit};
  }
}

void Header::EndValue(bool ends_elements) {
  if (ends_elements) closed_.RaiseAll(known_);
  kind_.reset();
  base_has_value_ = is_empty_ = has_older_elements_ = false;
  created_ = {};
  expiries_ = renewals_ = increments_ = additions_ = {};
}

Header Header::Removed(const Event& event) const {
  Header removed = *this;
  removed.known_.RaiseAll(event.known);
  removed.EndValue(/*ends_elements=*/!IsString());
  removed.closed_counter_ = std::max(closed_counter_, event.stable_counter);
  if (IsString()) removed.created_ = created_;
  return removed.Stored(event);
}

Header Header::Stored(const Event& event) const {
  Header stored = *this;
  stored.version_ = event.timestamp;
  stored.known_.RaiseAll(event.known);
  stored.known_.Raise(event.timestamp.origin, event.timestamp.counter);
  stored.is_plain_ = false;
  return stored;
}

bool Header::Replaces(const Header& other) const {
  return other.version_.counter != 0 ? Knew(other.version_) : other.known_.IsCoveredBy(known_);
}

// Whether it has set an expiry that has not passed, and that the other version did not know.
bool Header::Extends(const Header& other, uint64_t unix_ms) const {
  return absl::c_any_of(expiries_, [&](const Edit* change) {
    return !other.Knew(change->timestamp) && !Reading{{}, change->expires_unix_ms}.IsExpired(unix_ms);
  });
}

bool Header::Continues(const Header& other) const {
  return created_ == other.created_ || (Knew(other.created_) && IsLive(other.created_));
}

bool Header::ExpiresAlone(const Header& other, uint64_t unix_ms) const {
  if (!IsExpired(unix_ms) || !other.kind_ || other.IsExpired(unix_ms)) return false;
  if (other.LatestWrite() < BaseTimestamp()) return false;
  if (other.Extends(*this, unix_ms)) return !(Continues(other) || other.Continues(*this));
  return other.BringsLiveWrites(*this, unix_ms);
}

bool Header::BringsLiveWrites(const Header& other, uint64_t unix_ms) const {
  if (!kind_ || IsExpired(unix_ms) || LatestWrite() < other.BaseTimestamp()) return false;
  const auto is_unknown = [&](const Edit* edit) { return edit != nullptr && !other.Knew(edit->timestamp); };
  return is_unknown(base_) || absl::c_any_of(increments_, is_unknown) ||
         absl::c_any_of(additions_, is_unknown);
}

Header Header::Join(const Header& a, const Header& b, uint64_t unix_ms) {
  if (a.Replaces(b)) return a;
  if (b.Replaces(a)) return b;
  if (b.BaseTimestamp() < a.BaseTimestamp()) return Join(b, a, unix_ms);
  if (a.is_plain_ && b.is_plain_) return b;
  Header joined;
  joined.known_ = a.known_;
  joined.known_.RaiseAll(b.known_);
  // A node whose wall clock was set back can extend a string after its removal.
  for (const auto& [removed, other] : {std::tie(a, b), std::tie(b, a)}) {
    const bool is_too_early = !removed.kind_ && other.IsString() && removed.created_ == other.created_;
    if (is_too_early && other.Extends(removed, unix_ms)) return other.Stored({{}, unix_ms, joined.known_});
  }
  Header lower = a;
  Header higher = b;
  if (a.ExpiresAlone(b, unix_ms)) lower.EndValue(/*ends_elements=*/!a.IsString());
  if (b.ExpiresAlone(a, unix_ms)) higher.EndValue(/*ends_elements=*/!b.IsString());
  joined.base_ = b.base_;
  joined.closed_ = lower.closed_;
  joined.closed_.RaiseAll(higher.closed_);
  joined.closed_counter_ = std::max(a.closed_counter_, b.closed_counter_);
  joined.JoinStrings(&lower, higher);
  joined.ChooseKind(lower, higher);
  if (!joined.kind_) return joined;
  joined.is_empty_ = !joined.IsString();
  joined.AddRegisters(lower, higher);
  joined.AddRegisters(higher, lower);
  const bool has_live_writes = (lower.kind_ == joined.kind_ && a.BringsLiveWrites(b, unix_ms)) ||
                               (higher.kind_ == joined.kind_ && b.BringsLiveWrites(a, unix_ms));
  if (has_live_writes && joined.IsExpired(unix_ms)) joined.expiries_.clear();
  if (joined.expiries_.empty()) joined.KeepExpiriesOfSurvivors(lower, higher);
  if (joined.created_.counter == 0) joined.created_ = joined.LatestWrite();
  return joined;
}

// | a run of increments                       | counts                                    |
// | on a lower base than a Put with its value | no                                        |
// | began before the higher base              | no                                        |
// | began with an increment that both knew    | if both still have the run                |
// | otherwise                                 | yes                                       |
void Header::JoinStrings(Header* lower, const Header& higher) {
  const bool has_same_base = lower->base_ == higher.base_;
  base_has_value_ = higher.base_has_value_ && (!has_same_base || lower->base_has_value_);
  if (!has_same_base) lower->renewals_.clear();
  if (!has_same_base && base_has_value_ && lower->IsString()) lower->EndValue(/*ends_elements=*/false);
  for (const auto& [side, other] :
       {std::tie(std::as_const(*lower), higher), std::tie(higher, std::as_const(*lower))}) {
    for (const Edit* increment : side.increments_) {
      const auto is_of_run = [&](const Edit* edit) { return edit->run == increment->run; };
      const bool has_ended = other.Knew(increment->run) && absl::c_none_of(other.increments_, is_of_run);
      if (!has_ended && BaseTimestamp() < increment->run) AddOnce(increment, &increments_);
    }
    if (!increments_.empty() || (base_has_value_ && side.IsString())) kind_ = Kind::kText;
  }
}

bool Header::HasLiveAddition(const Header& joined) const {
  return absl::c_any_of(additions_, [&](const Edit* edit) { return joined.IsLive(edit->timestamp); });
}

// The type with the latest write wins, and the writes of the other types end. So do those of a stream
// without a live addition, because its group elements can be later.
void Header::ChooseKind(const Header& a, const Header& b) {
  Timestamp latest = kind_ ? LatestWrite() : Timestamp();
  for (const Header* side : {&a, &b}) {
    if (!side->HasLiveAddition(*this) || LatestOf(side->additions_) <= latest) continue;
    latest = LatestOf(side->additions_);
    kind_ = side->kind_;
  }
  for (const Header* side : {&a, &b}) {
    if (side->HasLiveAddition(*this) && side->kind_ != kind_) closed_.RaiseAll(side->known_);
  }
  for (const Header* side : {&a, &b}) {
    if (side->kind_ == Kind::kStream && !side->HasLiveAddition(*this)) closed_.RaiseAll(side->known_);
  }
  if (IsString()) return;
  increments_.clear();
  if (!a.HasLiveAddition(*this) && !b.HasLiveAddition(*this)) kind_.reset();
}

// A change of the expiry stays unless the other version has replaced it, it precedes the base, or its
// collection is empty.
void Header::AddRegisters(const Header& side, const Header& other) {
  if (side.kind_ != kind_) return;
  const auto is_removed = [&](const Edit* edit) {
    return other.Knew(edit->timestamp) && edit->timestamp < other.created_;
  };
  const bool is_refilled = side.CollectionKind() && other.CollectionKind() && !other.has_older_elements_ &&
                           absl::c_all_of(side.additions_, is_removed);
  for (const Edit* change : side.expiries_) {
    const bool is_replaced = other.Knew(change->timestamp) && !Has(other.expiries_, change);
    const bool is_emptied = side.is_empty_ || (is_refilled && change->timestamp < other.created_);
    if (!is_replaced && !is_emptied && BaseTimestamp() <= change->timestamp) AddOnce(change, &expiries_);
  }
  for (const Edit* renewal : side.renewals_) {
    if (base_has_value_) AddOnce(renewal, &renewals_);
  }
  if (!IsString() && !side.HasLiveAddition(*this)) return;
  is_empty_ &= side.is_empty_;
  has_older_elements_ |= !IsString() && (side.has_older_elements_ || !IsLive(side.created_));
  for (const Edit* addition : side.additions_) {
    if (IsLive(addition->timestamp)) AddOnce(addition, &additions_);
  }
  if (IsLive(side.created_) && (created_.counter == 0 || side.created_ < created_)) created_ = side.created_;
}

bool Header::Survives(const Header& joined) const {
  if (kind_ != joined.kind_) return false;
  if (!IsString()) return !is_empty_ && HasLiveAddition(joined);
  return (joined.base_has_value_ && base_ == joined.base_) ||
         absl::c_any_of(increments_, [&](const Edit* edit) { return joined.Shows(edit); });
}

// A value does not become eternal if all sides that contribute to it have an expiry.
void Header::KeepExpiriesOfSurvivors(const Header& a, const Header& b) {
  for (const Header* side : {&a, &b}) {
    if (!side->Survives(*this)) continue;
    if (side->Content().expires_unix_ms == 0) return expiries_.clear();
    for (const Edit* change : side->expiries_) AddOnce(change, &expiries_);
  }
}

bool Header::IsLive(const Timestamp& write) const {
  return BaseTimestamp() <= write && write.counter > closed_counter_ && !closed_.Covers(write);
}

bool Header::Shows(const Edit* edit) const {
  if (edit->verb == Verb::kIncrement) return Has(increments_, edit);
  return IsString() && base_has_value_ && (edit == base_ || Has(renewals_, edit));
}

std::optional<Kind> Header::CollectionKind() const {
  return IsString() ? std::nullopt : kind_;
}

// Of the changes of the expiry, the longest counts.
Reading Header::Content() const {
  if (!kind_) return {};
  Reading content = {kv::Value{*kind_, ""}};
  if (IsString()) {
    const kv::Value* const start = base_has_value_ ? &*base_->value : nullptr;
    content.value = increments_.empty() && start != nullptr ? *start : SumOf(start, increments_);
  }
  for (const Edit* change : expiries_) {
    if (change->expires_unix_ms == 0) return {content.value};
    content.expires_unix_ms = std::max(content.expires_unix_ms, change->expires_unix_ms);
  }
  return content;
}

Timestamp Header::LatestWrite() const {
  return std::max({BaseTimestamp(), LatestOf(increments_), LatestOf(additions_)});
}

Timestamp Header::LastContentWrite() const {
  return std::max(LatestWrite(), LatestOf(renewals_));
}

Element Element::After(const kv::FieldChange& change, const Timestamp& event, const Header& header,
                       EditLog* log) const {
  Edit* const edit = &log->emplace_back(Edit{change.value ? Verb::kPut : Verb::kDelete, event, change.value});
  Element after;
  after.put_ = change.delta ? put_ : edit;
  if (!change.delta) return after;
  edit->verb = Verb::kIncrement;
  edit->delta = *change.delta;
  for (const Edit* increment : increments_) {
    if (header.IsLive(increment->run)) after.increments_.push_back(increment);
  }
  AddIncrement(edit, &after.increments_);
  return after;
}

Element Element::Join(const Element& a, const Element& b) {
  Element joined;
  const bool is_b_higher = a.put_ == nullptr || (b.put_ != nullptr && a.put_->timestamp < b.put_->timestamp);
  joined.put_ = is_b_higher ? b.put_ : a.put_;
  for (const Element* side : {&a, &b}) {
    for (const Edit* increment : side->increments_) {
      if (joined.put_ == nullptr || joined.put_->timestamp < increment->run)
        AddOnce(increment, &joined.increments_);
    }
  }
  return joined;
}

const kv::Value* Element::LiveValue(const Header& header) const {
  return put_ != nullptr && put_->value && header.IsLive(put_->timestamp) ? &*put_->value : nullptr;
}

// A value that is no number hides the increments.
bool Element::Shows(const Edit* edit, const Header& header) const {
  const kv::Value* const value = LiveValue(header);
  if (edit == put_) return value != nullptr;
  return Has(increments_, edit) && header.IsLive(edit->run) && (value == nullptr || IsInteger(value->bytes));
}

std::optional<kv::Value> Element::ValueUnder(const Header& header) const {
  Edits shown;
  for (const Edit* increment : increments_) {
    if (Shows(increment, header)) shown.push_back(increment);
  }
  const kv::Value* const value = LiveValue(header);
  if (!shown.empty()) return SumOf(value, shown);
  return value == nullptr ? std::nullopt : std::make_optional(*value);
}

Reading ContentOf(const Header& header, const Elements& elements) {
  Reading content = header.Content();
  const std::optional<Kind> kind = header.CollectionKind();
  if (!kind) return content;
  for (const auto& [place, element] : elements) {
    const std::optional<kv::Value> value = place.first == kind ? element.ValueUnder(header) : std::nullopt;
    if (value) kv::AppendField({place.second, value->bytes, value->kind}, &content.value->bytes);
  }
  return content.value->bytes.empty() && kind != Kind::kStream ? Reading() : content;
}

kv::MapChange FieldChangesOf(const Command& command) {
  if (command.verb != Verb::kPut) return command.map;
  kv::MapChange change = {command.value.kind, {}};
  const Reading whole = {command.value};
  for (const kv::Field& field : FieldsIn(whole))
    change.fields.push_back({std::string(field.name), field.ToValue()});
  return change;
}

KeyState::Ptr KeyState::After(Command command, Event event, EditLog* log) const {
  const Reading visible = Content().At(event.unix_ms);
  const std::vector<kv::Field> fields = FieldsIn(visible);
  std::vector<kv::FieldChange>& changes = command.map.fields;
  std::erase_if(changes, [&](const kv::FieldChange& field) {
    return field.IsDeletion() && FindField(fields, field.name) == nullptr;
  });
  if (command.verb == Verb::kChangeFields && changes.empty()) command.verb = Verb::kExpire;
  event.was_empty = !Value();
  event.is_empty = command.verb == Verb::kChangeFields && command.map.kind != Kind::kStream &&
                   changes.size() == fields.size() &&
                   absl::c_all_of(changes, [](const kv::FieldChange& field) { return field.IsDeletion(); });
  auto after = std::make_shared<KeyState>(*this);
  after->header_ = header_.After(command, event, log);
  const kv::MapChange change = FieldChangesOf(command);
  if (after->header_.CollectionKind() != change.kind) return after;
  for (const kv::FieldChange& field : change.fields) {
    Element& element = after->elements_[{change.kind, field.name}];
    element = element.After(field, event.timestamp, after->header_, log);
  }
  return after;
}

KeyState::Ptr KeyState::Join(const Ptr& a, const Ptr& b, uint64_t unix_ms) {
  auto joined = std::make_shared<KeyState>(*a);
  joined->header_ = Header::Join(a->header_, b->header_, unix_ms);
  for (const auto& [place, element] : b->elements_)
    joined->elements_[place] = Element::Join(joined->elements_[place], element);
  return joined;
}

KeyState::Ptr KeyState::WithHeader(Header header) const {
  auto state = std::make_shared<KeyState>(*this);
  state->header_ = std::move(header);
  return state;
}

KeyState::Ptr KeyState::OnlyElement(const Elements::key_type& place) const {
  auto part = std::make_shared<KeyState>();
  if (const auto it = elements_.find(place); it != elements_.end()) part->elements_.insert(*it);
  return part;
}

std::optional<kv::Value> KeyState::ValueOf(const std::string& field) const {
  const auto it = elements_.find({header_.CollectionKind().value_or(Kind::kText), field});
  return it == elements_.end() ? std::nullopt : it->second.ValueUnder(header_);
}

uint64_t EntryExpiresUnixMs(const Reading& loser, const Reading& winner) {
  if (loser.expires_unix_ms == 0 || winner.expires_unix_ms == 0) return 0;
  return std::max(loser.expires_unix_ms, winner.expires_unix_ms);
}

const char* WhyHarmless(const Reading& loser, const Reading& winner, uint64_t unix_ms) {
  const bool is_header = loser.value && kv::IsCollection(loser.value->kind) && loser.value->bytes.empty();
  if (loser.value == winner.value && !is_header) return "the two values are equal";
  return loser.IsExpired(unix_ms) ? "the loser had expired" : nullptr;
}

std::string ToString(const Reading& reading) {
  if (!reading.value) return "no value";
  kv::Value value = *reading.value;
  const bool is_named = kv::IsCollection(value.kind) && !kv::HasFields(value.kind);
  if (is_named) value.kind = Kind::kMap;
  return absl::StrCat(is_named ? absl::StrCat(kv::NameOf(reading.value->kind), " ") : "", "\"",
                      absl::CHexEscape(kv::ToString(value)), "\"",
                      reading.expires_unix_ms == 0 ? "" : absl::StrCat(" until ", reading.expires_unix_ms));
}

}  // namespace lamppost::model
