// A few ranges that contain all keys of an ordered index.
//
// A store keeps a marker for each removed key until it compacts it, and a scan has to pass these markers. A
// queue leaves them at its ends. Scans that visit only the ranges of the extent skip them.
//
// A plain value; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_EXTENT_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_EXTENT_H_

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

enum class Direction { kForward, kBackward };

class Extent {
 public:
  // Call it for each key that is added. A key beyond known markers starts a range of its own.
  void Add(absl::string_view key);
  // Call it for each key that is removed. Returns whether it is time for Shrink.
  bool NoteRemoval() { return ++removals_ % kRemovalsForAShrink == 0; }
  size_t removals() const { return removals_; }
  void ResetRemovals() { removals_ = 0; }
  // Returns the first key of a range in this direction, if it has one.
  using Seek = absl::FunctionRef<std::optional<std::string>(const KeyRange& range, Direction direction)>;
  // Moves the ends of all ranges to the keys that remain.
  void Shrink(Seek seek);

  // Ascending and disjoint.
  std::vector<KeyRange> Ranges() const;

  void EncodeTo(std::string* out) const;
  void DecodeFrom(Decoder* decoder);

 private:
  static constexpr size_t kRemovalsForAShrink = 32;
  static constexpr size_t kSpansMax = 4;
  static constexpr size_t kBoundBytesMax = 48;

  // A bound of the greatest length stands for all keys that begin with it.
  struct Bound {
    std::string key;
    bool has_markers = false;  // Keys beyond it have been removed.
  };
  struct Span {
    Bound low;
    Bound high;

    KeyRange Keys() const;
  };

  std::vector<Span> spans_;
  size_t removals_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_EXTENT_H_
