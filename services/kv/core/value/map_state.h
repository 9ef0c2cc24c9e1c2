// The fields of one base and generation (amendments.h), as the writes that no later write has replaced.
//
// An observed-remove map without tombstones (A. Bieniusa et al., "An Optimized Conflict-free Replicated Set",
// 2012): a version that knew a write and does not hold it has replaced or deleted it. Of concurrent writes,
// reads show:
//
// | the writes of a field | the field's value                                                |
// | include values        | the highest value, plus the increments that have counted from it |
// | are increments        | their sum                                                        |
//
// The key is a set if all writes add members. Otherwise it is a map, which hides the members.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_STATE_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_STATE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/numeric/int128.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

struct FieldWrite {
  enum class Kind : uint8_t { kText = 0, kData = 1, kMember = 2, kIncrements = 3 };

  absl::string_view field;
  Timestamp timestamp;  // For increments: of the latest one. A field has one such write for each origin.
  Kind kind = Kind::kText;
  absl::string_view bytes = {};  // Of a text or data.
  Timestamp counts_from = {};  // For increments: the write whose value they add to; none: they count from 0.
  absl::int128 sum = 0;

  bool IsValue() const { return kind == Kind::kText || kind == Kind::kData; }
};

// Winner and loser have only a timestamp and the value of the field.
using FieldLossCallback =
    absl::FunctionRef<void(absl::string_view field, const Version& winner, const Version& loser)>;

// Points into the versions and changes that it was made of, which must outlive it.
class MapState {
 public:
  MapState() = default;
  // Returns the state of a version, which is empty unless its value has fields. encoded: Amendments::fields;
  // if it is empty, the base has written all fields. Returns nothing if the bytes are invalid, or name a
  // write after the version.
  static std::optional<MapState> Decode(const Version& version, const Timestamp& base,
                                        absl::string_view encoded);
  // The inverse of Decode. Returns the map or set that reads show; without writes, an empty map. Sets
  // `encoded`, which refers to that value and is not empty.
  Value Encode(std::string* encoded) const;

  // Applies the change as the write with this timestamp. Also removes the members that a map hides, and all
  // hidden writes if the writes together exceed kMapBytesMax.
  // REQUIRES: CheckMapChange has passed.
  void Apply(const MapChange& change, const Timestamp& timestamp);

  // A state and the version that holds it.
  struct Versioned {
    const Version& version;
    const MapState& state;
  };
  // Joins the states of two concurrent versions. Commutative. Calls on_loss for each field of which one
  // version has shown a write that the result hides, unless the other version has already hidden it.
  static MapState Join(Versioned a, Versioned b, FieldLossCallback on_loss);

  // Ordered by field and timestamp.
  const std::vector<FieldWrite>& writes() const { return writes_; }
  // Calls `visit` for each write in that order.
  void ForEachWrite(absl::FunctionRef<void(const FieldWrite&, bool is_hidden)> visit) const;
  Value::Kind kind() const;

 private:
  void MakeRoom();

  std::vector<FieldWrite> writes_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_STATE_H_
