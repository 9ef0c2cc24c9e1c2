// The elements of collections: maps, sets, lists, sorted sets and streams.
//
// The version of a client's key is the collection's *header* (amendments.h). Each element is an ordinary
// version under a key of its own, and a removal is a tombstone. An element counts if the header has its kind,
// and the header's cutoff leaves it live.
//
// | kind       | name of an element  | its value                      |
// | map        | the field           | text or data                   |
// | set        | the member          | the empty text                 |
// | sorted set | the member          | the score, as text             |
// | list       | see ListNames       | text or data                   |
// | stream     | see StreamEntryName | the fields and values, as data |
//
// A stream also keeps its consumer groups as elements; see group_element.h.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_ELEMENT_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_ELEMENT_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/numeric/int128.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/cutoff.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// The stored keys of elements begin with a byte that UTF-8 does not use, so they follow all other keys.
inline constexpr absl::string_view kElementKeyPrefix = "\xff";
inline bool IsElementKey(absl::string_view stored_key) {
  return !stored_key.empty() && stored_key[0] == kElementKeyPrefix[0];
}

struct ElementKey {
  absl::string_view key;  // The client's key. It has no NUL, which ends it in the stored form.
  Value::Kind kind = Value::Kind::kMap;
  absl::string_view name;
};
std::string EncodeElementKey(const ElementKey& element);
// The result points into the stored key. Returns nothing unless that comes from EncodeElementKey.
std::optional<ElementKey> ParseElementKey(absl::string_view stored_key);
// Returns the client's key for the stored key of an element, and any other key as it is.
absl::string_view OwnerOf(absl::string_view stored_key);

// Names the elements that one event adds to lists. A list is in the order of its names, so pushes of all
// nodes merge in the order of their timestamps.
//
// A name is a path in a tree, as in Logoot (S. Weiss et al., ICDCS 2009). Each step is the event's timestamp
// and an ordinal, with a sign: later steps sort further to the left or right than all earlier ones. A push
// has one step.
class ListNames {
 public:
  explicit ListNames(const Timestamp& event);

  std::string First() { return Step(/*is_left=*/true); }
  std::string Last() { return Step(/*is_left=*/false); }
  // Returns a short name between those of two neighbours.
  std::string Between(absl::string_view previous, absl::string_view next);
  // Returns how many steps the event of a name had taken before the last step of that name.
  static uint32_t OrdinalOf(absl::string_view name);

 private:
  std::string Step(bool is_left);

  std::string event_;
  uint32_t steps_ = 0;
};

// A stream id has its milliseconds in the high half, and its sequence number in the low half.
inline constexpr size_t kStreamIdBytes = 16;
std::string StreamEntryName(absl::uint128 id);
absl::uint128 StreamIdOf(absl::string_view name);
std::string StreamIdText(absl::uint128 id);  // Such as "1526-0".
std::optional<absl::uint128> ParseStreamIdText(absl::string_view text);

// The shortest text that gives the same number again, such as "1.5", "1e+30" or "-inf".
std::string ScoreText(double score);
// Returns 0 for a text that is no number. Never returns NaN or -0.
double ScoreOf(absl::string_view text);

// The writes of an element that count: its highest put or removal, and the increments that began after it.
// This is a join-semilattice, so it merges in any order with the same result.
struct ElementState {
  // The increments of one origin.
  struct Run {
    uint64_t first = 0;  // The Lamport counters of its first and its latest increment.
    uint64_t last = 0;
    Delta sum;
  };

  Timestamp put;               // None: the element has only been incremented.
  std::optional<Value> value;  // Of the put. Unset: it was a removal, or has ended.
  std::map<Origin, Run> runs;

  // Returns the timestamps by which a cutoff judges the value and the runs. A run is judged by its first
  // increment. The timestamp of the version does not matter, because a merge renews it.
  std::vector<Timestamp> Writes() const;
};

// Whether Version::amendments comes from an element, can be decoded, and names no later writes.
bool HasValidElementState(const Version& version);
// A Put or Delete is its own state.
ElementState ElementStateOf(const Version& version);
// Returns what reads show of an element, or nothing if it has no live write.
std::optional<Value> ShownValue(const Version& version, const Cutoff& cutoff);

// Returns the live writes of an element as a version without a context, or nothing if there are none. It has
// the timestamp of the latest put or increment, however often the element was merged.
std::optional<Version> LiveContent(const Version& version, const Cutoff& cutoff);

// Completes `version`, which already has its timestamp. current: the element's version, or null.
void AmendElement(const action::IncrementElement& increment, const Version* current, const Cutoff& cutoff,
                  Version* version);

// Merges two concurrent versions of an element. Commutative. Calls on_loss if a version loses a value or
// increments that the other did not know. One of them may be a CollectedTombstone.
action::StoreMerge MergeElements(const Version& a, const Version& b, LossCallback on_loss);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_ELEMENT_H_
