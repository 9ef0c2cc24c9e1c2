// Keeps sessions short, although version vectors gain an entry with every incarnation.
//
// A *floor record* is a replicated system key that lists the final counters of finished incarnations. It is
// written once and never replaced. No node's version vector covers the record without also covering its list
// (Exchange::CheckMergeable ensures this). So a session that covers the record can omit the entries that the
// record lists.
//
// A plain value; pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_SESSION_FLOORS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_SESSION_FLOORS_H_

#include <cstddef>
#include <map>
#include <optional>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

inline constexpr absl::string_view kFloorKeyPrefix("\0floor/", 7);

// Returns the nonzero entries of the *finished* incarnations, which write no more: the vector has a newer
// incarnation of the node, or the node was removed.
VersionVector FinishedEntries(const VersionVector& version_vector,
                              absl::FunctionRef<bool(const std::string& node_id)> is_removed);

// Returns the list in a floor record, or nothing if the version is not a valid floor record.
std::optional<VersionVector> ReadFloorRecord(absl::string_view key, const Version& version);

class SessionFloors {
 public:
  // Call it for each stored system record. Ignores all but floor records.
  void OnRecord(absl::string_view key, const Version& version);
  // Returns the write of a new floor record. writer: the node that writes it.
  Operation NewRecord(const Origin& writer, const VersionVector& finished) const;

  // Removes the entries that the session implies by covering a floor record.
  VersionVector Shorten(const VersionVector& session) const;
  // The inverse of Shorten. A read works with a short session, but a watch or a causal context needs all
  // entries.
  VersionVector Expand(VersionVector session) const;

  // The union of the lists of all floor records.
  const VersionVector& recorded() const { return recorded_; }
  size_t size() const { return lists_.size(); }

 private:
  std::map<Timestamp, VersionVector> lists_;  // By the timestamp of the record.
  VersionVector recorded_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_SESSION_FLOORS_H_
