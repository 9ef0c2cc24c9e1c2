// Decodes the readable entries of a damaged store, and finds out what the damage may hide.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_CLIENTS_CLI_RECOVERY_READABLE_STORE_H_
#define LAMPPOST_CLIENTS_CLI_RECOVERY_READABLE_STORE_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/version.h"
#include "services/storage/damaged_store.h"

namespace lamppost::cli {

// By stored key, so the elements of a collection are adjacent and in order.
using Versions = std::map<std::string, kv::Version, std::less<>>;

class ReadableStore {
 public:
  // The node id of a version whose origin is unreadable.
  static constexpr absl::string_view kUnknownNode = "~";

  ReadableStore() = default;
  ReadableStore(const ReadableStore&) = delete;
  ReadableStore& operator=(const ReadableStore&) = delete;

  // Takes the entries in the order of ReadDamagedStore. Returns the version of an entry of Space::kData,
  // unless it is malformed.
  std::optional<kv::Version> Add(const kv::ReadableEntry& entry);
  // For ReadDamagedStore.
  std::vector<kv::UnreadableKeys>* mutable_gaps() { return &gaps_; }

  // These are complete once Space::kMeta has been read.
  const kv::Identity& identity() const { return identity_; }  // Empty if it is unreadable.
  const kv::State& state() const { return state_; }           // The latest readable one.
  bool has_latest_state() const { return has_latest_state_; }
  // The latest incarnation that has used the store. Not set if that is unreadable.
  Origin Owner() const;
  // As UndoLog::EarlierRecords, but never for final writes.
  std::map<std::string, std::string> RecordsBeforeUnconfirmed(uint64_t kept_counter) const;
  std::optional<kv::Version> Decode(absl::string_view stored_key, absl::string_view record);

  // The rest is complete once all entries have been read.
  uint64_t keys() const { return public_keys_; }
  // The keys and the tombstones that the state counts, but that are unreadable. Unset: an unknown number.
  std::optional<uint64_t> UnreadableKeys() const { return Missing(state_.keys, keys_); }
  std::optional<uint64_t> UnreadableRemovals() const { return Missing(state_.tombstones, tombstones_); }
  // Whether an unreadable part may have a version of this stored key.
  bool MayHide(absl::string_view stored_key) const { return MayHideBetween(stored_key, stored_key); }
  // The readable clients' keys of which the damage may hide a later version, or some elements.
  std::set<std::string> AffectedKeys() const;

 private:
  void AddMeta(const kv::ReadableEntry& entry);
  bool MayHideBetween(absl::string_view first, absl::string_view last) const;
  std::optional<uint64_t> Missing(uint64_t stored, uint64_t readable) const;

  kv::Identity identity_;
  kv::State state_;
  bool has_latest_state_ = false;
  kv::Dictionary dictionary_;  // The longer one of the store's two copies.
  kv::RecordDecoder decoder_{&dictionary_};
  std::map<std::string, std::string> undo_records_;
  std::vector<kv::UnreadableKeys> gaps_;
  uint64_t keys_ = 0;  // Includes the key of the stored scripts, like State::keys.
  uint64_t public_keys_ = 0;
  uint64_t tombstones_ = 0;  // Those that are certainly current.
  std::set<std::string> outdated_keys_;
  std::vector<std::string> collections_;
};

// Each change of an element also writes the header. So if a collection has a later element than `known`, the
// latest known version of its key or null, a header is unreadable. Returns a stand-in for it, which continues
// `known`; otherwise nothing.
std::optional<kv::Version> GuessHeader(absl::string_view key, const kv::Version* known,
                                       const Versions& versions);

// Returns the range of `versions` that has the elements of a key.
std::pair<Versions::const_iterator, Versions::const_iterator> ElementsOf(absl::string_view key,
                                                                         const Versions& versions);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RECOVERY_READABLE_STORE_H_
