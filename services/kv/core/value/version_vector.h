// Version vectors, and the sessions of clients, which are version vectors, too.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_VECTOR_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_VECTOR_H_

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "services/clock/clock.h"

namespace lamppost::kv {

// A version vector: for each origin, the counter up to which a node or client has seen the origin's writes.
//
// The replication invariant: if a node's version vector has At(o) >= c, then for every write w of o with a
// counter of at most c, the node's version of w's key is w or a higher one, or the key was deleted and its
// tombstone collected. Entries are ordered by origin, so that iteration is deterministic.
//
// A plain value; not thread-safe.
class VersionVector {
 public:
  using Entry = std::pair<Origin, uint64_t>;

  VersionVector() = default;
  VersionVector(std::initializer_list<Entry> entries);
  // Accepts entries in any order and with repetitions, and keeps the highest of each origin. O(n log n).
  static VersionVector Of(std::vector<Entry> entries);

  // Returns 0 for an unknown origin.
  uint64_t At(const Origin& origin) const;
  bool Covers(const Timestamp& timestamp) const { return At(timestamp.origin) >= timestamp.counter; }
  // True if no entry of this vector exceeds that of `other`.
  bool IsCoveredBy(const VersionVector& other) const;

  // Raises the origin's counter to at least `counter`.
  void Raise(const Origin& origin, uint64_t counter);
  // Raises each entry to at least that of `other`.
  void RaiseAll(const VersionVector& other);

  // Returns the newest known incarnation of a node; 0: none.
  uint64_t NewestIncarnation(const std::string& node_id) const;
  // Whether some incarnation of the node has a counter above 0.
  bool HasCounterOf(const std::string& node_id) const;
  // Returns the greatest counter.
  uint64_t Max() const;

  bool empty() const { return entries_.empty(); }
  size_t size() const { return entries_.size(); }
  std::vector<Entry>::const_iterator begin() const { return entries_.begin(); }
  std::vector<Entry>::const_iterator end() const { return entries_.end(); }

  friend bool operator==(const VersionVector& a, const VersionVector& b) { return a.entries_ == b.entries_; }

 private:
  std::vector<Entry> entries_;  // By origin. Short: one entry for each recent incarnation of each member.
};

// Whether both vectors cover the same writes. Entries with counter 0 make no difference.
bool Agree(const VersionVector& a, const VersionVector& b);

// "A.1:17 B.1:15", for people.
std::string ToString(const VersionVector& version_vector);

// Sessions. A session is the version vector of what a client has read and written. A node serves a read only
// once its committed version vector covers the session, and the session in the response covers what was read.
// So a client that sends this session with its next read gets read-your-writes and monotonic reads on any
// node.
//
// Pure and thread-safe.

// Whether a node with this committed version vector may serve a read with this session.
bool MayServe(const VersionVector& committed, const VersionVector& session);

// Raises `session` to cover a version that was read. `session` starts as the version vector that was
// committed before the read. `stored` is the version vector in the store that was read.
//
// A version that neither vector covers belongs to an unfinished Sync and is left out. If the version's writer
// has lost its disk, that Sync may never finish, and no node could ever serve a session that covers the
// version.
void RaiseByRead(const Timestamp& version, const VersionVector& stored, VersionVector* session);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_VECTOR_H_
