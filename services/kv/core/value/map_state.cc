#include "services/kv/core/value/map_state.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "services/common/text.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

using WriteKind = FieldWrite::Kind;
using FieldWrites = absl::Span<const FieldWrite>;

// The first byte of an encoded write. Without kSameField and kHiddenField, the write belongs to the next
// field of the version's value.
constexpr uint8_t kWriteKindMask = 0x03;
constexpr uint8_t kSameField = 0x04;
constexpr uint8_t kHiddenField = 0x08;   // The name follows.
constexpr uint8_t kBytesInValue = 0x10;  // The bytes are those that the field shows.

bool IsBefore(const FieldWrite& a, const FieldWrite& b) {
  const int order = a.field.compare(b.field);
  return order != 0 ? order < 0 : a.timestamp < b.timestamp;
}

// Removes the writes of the first field from `rest`, and returns them.
FieldWrites TakeField(FieldWrites* rest) {
  size_t size = 1;
  while (size < rest->size() && (*rest)[size].field == rest->front().field) ++size;
  const FieldWrites taken = rest->first(size);
  rest->remove_prefix(size);
  return taken;
}

// Removes the writes up to this field from `rest`, and returns those of the field.
FieldWrites SkipToField(absl::string_view name, FieldWrites* rest) {
  while (!rest->empty() && rest->front().field < name) rest->remove_prefix(1);
  return !rest->empty() && rest->front().field == name ? TakeField(rest) : FieldWrites();
}

// What reads show of the writes of one field of a map. See the table in map_state.h.
class ShownField {
 public:
  explicit ShownField(FieldWrites writes) : writes_(writes) {
    for (const FieldWrite& write : writes) {
      if (write.IsValue()) top_ = &write;
    }
  }

  FieldWrites writes() const { return writes_; }
  const FieldWrite* top() const { return top_; }  // The highest value, or null.
  bool Holds(const FieldWrite& write) const {
    return absl::c_any_of(writes_, [&](const FieldWrite& own) { return own.timestamp == write.timestamp; });
  }
  bool Includes(const FieldWrite& write) const {
    if (write.kind != WriteKind::kIncrements) return top_ != nullptr && write.timestamp == top_->timestamp;
    return top_ == nullptr || write.counts_from == top_->timestamp;
  }

  // Returns nothing if the field has only been added to a set. digits: holds the bytes of a sum.
  std::optional<Field> Read(std::string* digits) const {
    std::optional<absl::int128> sum;
    for (const FieldWrite& write : writes_) {
      if (write.kind == WriteKind::kIncrements && Includes(write)) sum = Plus(sum.value_or(0), write.sum);
    }
    if (!sum && top_ == nullptr) return std::nullopt;
    if (!sum) return Field{top_->field, top_->bytes, static_cast<Value::Kind>(top_->kind)};
    if (top_ != nullptr)
      sum = Plus(*sum, IntegerOf({Value::Kind::kText, std::string(top_->bytes)}).value_or(0));
    *digits = absl::StrCat(ClampTo64Bits(*sum));
    return Field{writes_.front().field, *digits};
  }

  // Returns the value, with the timestamp of its latest write. REQUIRES: Read returns a field.
  Version ToVersion() const {
    Version version;
    std::string digits;
    version.value = Read(&digits)->ToValue();
    for (const FieldWrite& write : writes_) {
      if (Includes(write)) version.timestamp = write.timestamp;
    }
    return version;
  }

 private:
  const FieldWrites writes_;
  const FieldWrite* top_ = nullptr;
};

// Appends what remains of a field's writes after an increment: those that its node has shown.
void AppendIncremented(FieldWrites old, FieldWrite own, std::vector<FieldWrite>* out) {
  const ShownField shown(old);
  if (shown.top() != nullptr) own.counts_from = shown.top()->timestamp;
  for (const FieldWrite& write : old) {
    if (!shown.Includes(write)) continue;
    if (write.kind == WriteKind::kIncrements && write.timestamp.origin == own.timestamp.origin) {
      own.sum = Plus(own.sum, write.sum);
    } else {
      out->push_back(write);
    }
  }
  out->push_back(std::move(own));
}

// Whether the joined field hides a write that `side` has shown. A write that `other` has hidden has lost
// before. The other side may also have shown it, until a deletion uncovered a value that hides it.
bool HidesWriteOf(const ShownField& side, const ShownField& other, const ShownField& joined) {
  return absl::c_any_of(joined.writes(), [&](const FieldWrite& write) {
    return !joined.Includes(write) && side.Holds(write) && side.Includes(write) &&
           (!other.Holds(write) || other.Includes(write));
  });
}

// The loser's timestamp names its entry in the ledger. Different sums of several nodes can have the same
// latest increment, so they take the timestamp of the version that holds them.
Version LoserOf(const ShownField& side, const Version& holder) {
  Version loser = side.ToVersion();
  const auto is_added = [&](const FieldWrite& write) { return !write.IsValue() && side.Includes(write); };
  if (absl::c_count_if(side.writes(), is_added) > 1) loser.timestamp = holder.timestamp;
  return loser;
}

// Writes timestamps as a counter and the position of their origin in a list.
class TimestampWriter {
 public:
  void Put(const Timestamp& timestamp, std::string* out) {
    PutVarint(timestamp.counter, out);
    if (timestamp.counter == 0) return;
    const auto at = std::find(origins_.begin(), origins_.end(), timestamp.origin);
    PutVarint(static_cast<uint64_t>(at - origins_.begin()), out);
    if (at == origins_.end()) origins_.push_back(timestamp.origin);
  }
  void PutOrigins(std::string* out) const {
    PutVarint(origins_.size(), out);
    for (const Origin& origin : origins_) PutOrigin(origin, out);
  }

 private:
  std::vector<Origin> origins_;
};

// Reads what Encode has written.
class FieldWriteReader {
 public:
  FieldWriteReader(absl::string_view encoded, absl::Span<const Field> shown, uint64_t counter_max)
      : decoder_(encoded), shown_(shown), counter_max_(counter_max) {
    for (uint64_t left = decoder_.Count(); left > 0 && is_valid_; --left)
      is_valid_ = CheckNodeId(origins_.emplace_back(decoder_.GetOrigin()).node_id).ok();
  }

  bool HasMore() const { return is_valid_ && decoder_.ok() && !decoder_.rest().empty(); }
  bool IsDone() const { return is_valid_ && decoder_.Done() && shown_.empty(); }

  void Read(FieldWrite* write) {
    const uint8_t flags = decoder_.Byte();
    is_valid_ &= flags < 2 * kBytesInValue;
    if ((flags & kSameField) == 0) NextField((flags & kHiddenField) != 0);
    write->field = field_.name;
    write->kind = static_cast<WriteKind>(flags & kWriteKindMask);
    GetTimestamp(&write->timestamp);
    is_valid_ &= write->timestamp.counter != 0;
    if (write->kind == WriteKind::kIncrements) {
      GetTimestamp(&write->counts_from);
      write->sum = GetSum(&decoder_);
    } else if ((flags & kBytesInValue) != 0) {
      write->bytes = field_.bytes;
      is_valid_ &= write->kind == static_cast<WriteKind>(field_.kind);
    } else if (write->IsValue()) {
      write->bytes = decoder_.StringView();
      is_valid_ &= write->kind == WriteKind::kData || IsUtf8(write->bytes);
    }
  }

 private:
  void NextField(bool is_hidden) {
    if (is_hidden) {
      field_ = {decoder_.StringView()};
      is_valid_ &= IsUtf8(field_.name);
    } else if (shown_.empty()) {
      is_valid_ = false;
    } else {
      field_ = shown_.front();
      shown_.remove_prefix(1);
    }
  }

  void GetTimestamp(Timestamp* timestamp) {
    timestamp->counter = decoder_.Varint();
    if (timestamp->counter == 0) return;
    const uint64_t index = decoder_.Varint();
    is_valid_ &= timestamp->counter <= counter_max_ && index < origins_.size();
    if (is_valid_) timestamp->origin = origins_[index];
  }

  Decoder decoder_;
  absl::Span<const Field> shown_;  // The fields whose writes are still to come.
  const uint64_t counter_max_;
  std::vector<Origin> origins_;
  Field field_;
  bool is_valid_ = true;
};

WriteKind KindOfWrite(Value::Kind of_key, Value::Kind of_field) {
  return of_key == Value::Kind::kSet ? WriteKind::kMember : static_cast<WriteKind>(of_field);
}

}  // namespace

std::optional<MapState> MapState::Decode(const Version& version, const Timestamp& base,
                                         absl::string_view encoded) {
  MapState state;
  if (!version.value || !HasFields(version.value->kind))
    return encoded.empty() ? std::make_optional(state) : std::nullopt;
  const std::vector<Field> shown = FieldsOf(version.value->bytes);
  std::vector<FieldWrite>& writes = state.writes_;
  writes.reserve(shown.size());
  if (encoded.empty()) {
    for (const Field& field : shown)
      writes.push_back({field.name, base, KindOfWrite(version.value->kind, field.kind), field.bytes});
    return base.counter != 0 ? std::make_optional(std::move(state)) : std::nullopt;
  }
  FieldWriteReader reader(encoded, shown, version.timestamp.counter);
  while (reader.HasMore()) {
    reader.Read(&writes.emplace_back());
    if (writes.size() > 1 && !IsBefore(writes[writes.size() - 2], writes.back())) return std::nullopt;
  }
  return reader.IsDone() ? std::make_optional(std::move(state)) : std::nullopt;
}

Value MapState::Encode(std::string* encoded) const {
  Value value{kind(), ""};
  size_t bytes = 0;
  for (const FieldWrite& write : writes_) bytes += write.field.size() + write.bytes.size() + 4;
  value.bytes.reserve(bytes);
  std::string out;
  out.reserve(Field::kOverheadBytes * writes_.size());
  TimestampWriter timestamps;
  std::string digits;
  for (FieldWrites rest = writes_; !rest.empty();) {
    const FieldWrites writes = TakeField(&rest);
    const ShownField shown(writes);
    const std::optional<Field> field =
        value.kind == Value::Kind::kSet ? Field{writes.front().field} : shown.Read(&digits);
    if (field) AppendField(*field, &value.bytes);
    for (const FieldWrite& write : writes) {
      const uint8_t place = &write != &writes.front() ? kSameField : field ? 0 : kHiddenField;
      const bool is_in_value = &write == shown.top() && field->bytes.data() == write.bytes.data();
      out.push_back(
          static_cast<char>(static_cast<uint8_t>(write.kind) | place | (is_in_value ? kBytesInValue : 0)));
      if (place == kHiddenField) PutString(write.field, &out);
      timestamps.Put(write.timestamp, &out);
      if (write.IsValue() && !is_in_value) PutString(write.bytes, &out);
      if (write.kind != WriteKind::kIncrements) continue;
      timestamps.Put(write.counts_from, &out);
      PutSum(write.sum, &out);
    }
  }
  encoded->clear();
  timestamps.PutOrigins(encoded);
  encoded->append(out);
  return value;
}

void MapState::Apply(const MapChange& change, const Timestamp& timestamp) {
  if (change.kind == Value::Kind::kMap)
    std::erase_if(writes_, [](const FieldWrite& write) { return write.kind == WriteKind::kMember; });
  std::vector<FieldWrite> changed;
  changed.reserve(writes_.size() + change.fields.size());
  FieldWrites rest = writes_;
  for (const FieldChange& field : change.fields) {
    for (; !rest.empty() && rest.front().field < field.name; rest.remove_prefix(1))
      changed.push_back(rest.front());
    const FieldWrites old = SkipToField(field.name, &rest);
    if (field.value)
      changed.push_back(
          {field.name, timestamp, KindOfWrite(change.kind, field.value->kind), field.value->bytes});
    if (field.delta)
      AppendIncremented(old, {field.name, timestamp, WriteKind::kIncrements, {}, {}, *field.delta}, &changed);
  }
  changed.insert(changed.end(), rest.begin(), rest.end());
  writes_ = std::move(changed);
  MakeRoom();
}

// Hidden values would otherwise let the version grow without a limit. The ledger has them.
void MapState::MakeRoom() {
  size_t bytes = 0;
  for (const FieldWrite& write : writes_) bytes += Field{write.field, write.bytes}.Size();
  if (bytes <= kMapBytesMax) return;
  std::vector<FieldWrite> shown;
  ForEachWrite([&](const FieldWrite& write, bool is_hidden) {
    if (!is_hidden) shown.push_back(write);
  });
  writes_ = std::move(shown);
}

// A write stays if both versions hold it, or if the version without it did not know it.
MapState MapState::Join(Versioned a, Versioned b, FieldLossCallback on_loss) {
  MapState joined;
  FieldWrites of_a = a.state.writes_;
  FieldWrites of_b = b.state.writes_;
  joined.writes_.reserve(std::max(of_a.size(), of_b.size()));
  while (!of_a.empty() || !of_b.empty()) {
    const bool in_a = !of_a.empty() && (of_b.empty() || !IsBefore(of_b.front(), of_a.front()));
    const bool in_b = !of_b.empty() && (of_a.empty() || !IsBefore(of_a.front(), of_b.front()));
    const FieldWrite& write = in_a ? of_a.front() : of_b.front();
    const bool is_removed = in_a != in_b && (in_a ? b : a).version.Knew(write.timestamp);
    if (!is_removed) joined.writes_.push_back(write);
    if (in_a) of_a.remove_prefix(1);
    if (in_b) of_b.remove_prefix(1);
  }
  for (const auto& [one, other] : {std::tie(a, b), std::tie(b, a)}) {
    FieldWrites of_one = one.state.writes_;
    FieldWrites of_other = other.state.writes_;
    for (FieldWrites rest = joined.writes_; !rest.empty();) {
      const FieldWrites writes = TakeField(&rest);
      if (writes.size() == 1) continue;
      const absl::string_view field = writes.front().field;
      const ShownField side(SkipToField(field, &of_one));
      const ShownField shown(writes);
      if (HidesWriteOf(side, ShownField(SkipToField(field, &of_other)), shown))
        on_loss(field, shown.ToVersion(), LoserOf(side, one.version));
    }
  }
  return joined;
}

void MapState::ForEachWrite(absl::FunctionRef<void(const FieldWrite&, bool is_hidden)> visit) const {
  const bool is_set = kind() == Value::Kind::kSet;
  for (FieldWrites rest = writes_; !rest.empty();) {
    const FieldWrites writes = TakeField(&rest);
    const ShownField shown(writes);
    for (const FieldWrite& write : writes) visit(write, !is_set && !shown.Includes(write));
  }
}

Value::Kind MapState::kind() const {
  const auto is_member = [](const FieldWrite& write) { return write.kind == WriteKind::kMember; };
  const bool is_set = !writes_.empty() && std::all_of(writes_.begin(), writes_.end(), is_member);
  return is_set ? Value::Kind::kSet : Value::Kind::kMap;
}

}  // namespace lamppost::kv
