// Feeds the oracle from simulated nodes. It follows the versions that each node holds, and so can tell what
// the node showed when a client wrote.
//
// It reads versions as the product's reads do, but never merges them.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_ORACLE_RECORDER_H_
#define LAMPPOST_TESTS_ORACLE_RECORDER_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/value/cutoff.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"
#include "tests/oracle/oracle.h"

namespace lamppost::oracle {

class Recorder {
 public:
  // A client's write in the present group of a node.
  struct Request {
    Timestamp timestamp;
    std::vector<kv::Operation> operations;
    uint64_t unix_ms = 0;
    kv::VersionVector session = {};  // As in Write.
  };

  // The oracle must outlive this object.
  Recorder(size_t nodes, Oracle* oracle) : oracle_(oracle), nodes_(nodes) {}

  // Call it when a process starts on the store.
  void OnStarted(size_t node, const kv::StoreReader& store);
  // Call it from RawNode::Host::on_merge. received: the node's version vector.
  void OnMerge(size_t node, const std::string& stored_key, const std::optional<Timestamp>& held,
               const kv::Version& version, const kv::VersionVector& received);
  // Returns one id for each key that the request has written.
  std::vector<WriteId> AddRequest(size_t node, const Request& request);
  // Returns the operations that the present group has derived from the ledger for a resolution.
  std::vector<kv::Operation> OperationsOfResolution(size_t node, const Timestamp& timestamp) const;
  // Call it after the requests of a group, with the group's batch and time. An eviction counts as a deletion.
  void OnGroup(size_t node, const kv::WriteBatch& batch, uint64_t unix_ms, const kv::VersionVector& received);

  // Judges by the store of any node. REQUIRES: the nodes have converged, and their sweeps are done.
  Verdict Judge(const kv::StoreReader& store, const std::set<std::string>& exempt) const;

 private:
  using Versions = std::map<std::string, std::shared_ptr<const kv::KeyedVersion>>;  // By stored key.
  // The version of a client's key, if any, and then those of its elements.
  using Snapshot = std::vector<std::shared_ptr<const kv::KeyedVersion>>;
  // What one event of the present group has done to a client's key.
  struct Event {
    Snapshot before;
    kv::VersionVector received;
    Versions written;
    bool is_eviction = false;
  };
  struct Node {
    absl::flat_hash_map<std::string, Versions> keys;  // By the client's key or the system key.
    // The rest describes the present group.
    std::map<std::pair<Timestamp, std::string>, Event> events;
    std::set<std::string> merged_keys;
    kv::VersionVector merged;  // The versions of that group. Its node covers those of a catch-up only later.
    std::set<std::string> received_keys;
    std::vector<kv::KeyedVersion> rivals;  // With an expiry. Each has met a concurrent version of its key.
    int64_t unwritten_entries = 0;         // The ledger counts them as dropped, but has deleted no record.
  };
  // The increments that a sum in a version stands for: one run of an origin, or the folded sums.
  using Addends = std::vector<Timestamp>;
  using AddendsByLast = std::map<std::pair<Place, Timestamp>, Addends>;

  void OnLedgerWrite(const std::string& stored_key, const kv::Version* before, const kv::Version& version,
                     Node* node);
  void TraceIncrement(const Place& place, const kv::Version* before, const kv::Version& version);
  // The version is that of a string, an element, or the loser of a ledger entry.
  Content ContentOf(const Place& place, kv::Value value, const kv::Version& version,
                    const kv::Cutoff& cutoff) const;
  std::optional<Content> ContentOfEntry(const std::string& stored_key, const kv::Version& entry) const;
  std::optional<Record> RecordOf(const std::string& stored_key, const kv::Version& version) const;
  // places: null for all.
  std::vector<Content> ShownBy(const Snapshot& snapshot, uint64_t unix_ms,
                               const std::set<Place>* places) const;

  Oracle* const oracle_;
  std::vector<Node> nodes_;
  AddendsByLast runs_;
  AddendsByLast folds_;
  uint64_t lowest_unix_ms_ = kv::kUnixMsMax;  // Of all wall clocks.
};

}  // namespace lamppost::oracle

#endif  // LAMPPOST_TESTS_ORACLE_RECORDER_H_
