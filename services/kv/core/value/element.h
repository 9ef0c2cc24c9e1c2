// The elements of collections: maps, sets, lists, sorted sets and streams.
//
// The version stored under the client's key is the collection's *header* (amendments.h). Each element is an
// ordinary version under a key of its own, and its removal leaves a tombstone. An element belongs to the
// collection if the header has the same kind, and the element's write is live under the header's cutoff
// (cutoff.h).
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
  // The client's key. It contains no NUL, because a NUL terminates it in the stored form.
  absl::string_view key;
  Value::Kind kind = Value::Kind::kMap;
  absl::string_view name;
};
std::string EncodeElementKey(const ElementKey& element);
// Splits a stored key that EncodeElementKey produced, and returns nothing for any other key. The result
// points into `stored_key`.
std::optional<ElementKey> ParseElementKey(absl::string_view stored_key);
// Returns the client's key for the stored key of an element, and any other key as it is.
absl::string_view OwnerOf(absl::string_view stored_key);

// Names the elements that one event adds to lists. A list is in the order of its names, so the pushes of all
// nodes are ordered by their timestamps.
//
// A name is a path in a tree, as in the Logoot CRDT (S. Weiss et al., ICDCS 2009). Each step of the path
// consists of a direction (left or right), the event's timestamp and an ordinal. A later step sorts further
// to the left or right than all earlier ones. A push creates a name with one step; only insertions create
// longer ones.
class ListNames {
 public:
  explicit ListNames(const Timestamp& event);

  std::string First() { return Step(/*is_left=*/true); }
  std::string Last() { return Step(/*is_left=*/false); }
  // Returns a short name between those of two neighbours.
  std::string Between(absl::string_view previous, absl::string_view next);
  // Returns the ordinal in the name's last step: the number of steps that its event had generated before.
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
// Parses a score. Returns 0 if the text is not a number. Never returns NaN or -0.
double ScoreOf(absl::string_view text);

// The effective writes of an element: its latest put or removal, and the increments that began after it. This
// is a join-semilattice, so merging in any order gives the same result.
struct ElementState {
  // The increments of this element by one origin, which merge as a unit.
  struct Run {
    uint64_t first = 0;  // The Lamport counters of its first and its latest increment.
    uint64_t last = 0;
    Delta sum;
  };

  Timestamp put;  // The latest put or removal. Its counter is 0 if the element has only been incremented.
  // The value of that put. Unset after a removal, or if the cutoff has ended the put.
  std::optional<Value> value;
  std::map<Origin, Run> runs;

  // Returns the timestamps to check against a cutoff: that of the put, if it has a value, and that of the
  // first increment of each run. The timestamp of the version itself is unsuitable, because a merged result
  // is written under a new timestamp, which could make dead writes look live.
  std::vector<Timestamp> Writes() const;
};

// Whether Version::amendments is a valid encoded ElementState that refers to no write later than the version.
bool HasValidElementState(const Version& version);
// Decodes the state of an element. For a plain Put or Delete, returns a state with only that write.
ElementState ElementStateOf(const Version& version);
// Returns what reads show of an element, or nothing if it has no live write.
std::optional<Value> ShownValue(const Version& version, const Cutoff& cutoff);

// Returns the live writes of an element as a version without a causal context, or nothing if there are none.
// The result has the timestamp of the latest put or increment, even if merged results were written later.
std::optional<Version> LiveContent(const Version& version, const Cutoff& cutoff);

// Applies the increment, and fills in the value and amendments of `version`, which must already have its
// timestamp. `current` is the element's current version, or null.
void AmendElement(const action::IncrementElement& increment, const Version* current, const Cutoff& cutoff,
                  Version* version);

// Merges two concurrent versions of an element. Commutative. Calls on_loss(winner, loser) if the merge
// discards a value or increments of one version that the other version had not seen. One version may be a
// CollectedTombstone.
action::StoreMerge MergeElements(const Version& a, const Version& b, LossCallback on_loss);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_ELEMENT_H_
