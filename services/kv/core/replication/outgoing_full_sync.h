// The position of a full Sync to one peer. The position is kept when the connection to the peer ends, so that
// an interrupted full Sync resumes after the last chunk that the peer has accepted.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_FULL_SYNC_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_FULL_SYNC_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>

#include "services/kv/core/replication/full_sync.h"
#include "services/kv/core/replication/read_ahead.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class OutgoingFullSync {
 public:
  // This node's data at one moment.
  struct Source {
    std::unique_ptr<StoreReader> snapshot;
    VersionVector version_vector;
    VersionVector gc_watermark;  // Covers the collected tombstones that the snapshot lacks.
    uint64_t partial = 0;        // DataSet::partially_synced_count.
  };
  // The receiving process and its incarnation.
  struct Target {
    uint64_t boot_id = 0;
    uint64_t incarnation = 0;

    friend bool operator==(const Target&, const Target&) = default;
  };

  // Resumes the previous full Sync if possible, and otherwise starts at the first key. REQUIRES: !IsOpen().
  void Open(Source source, Target target);
  // Releases the snapshot after the last chunk has been sent. Answers to the chunks in flight are still
  // recorded. REQUIRES: IsOpen().
  void Close();
  // Releases the snapshot, if there is one, and forgets the chunks that have no answer yet.
  void Interrupt();
  bool IsOpen() const { return scan_.has_value(); }
  bool IsReading() const { return scan_ && scan_->IsReading(); }

  // REQUIRES for both: IsOpen().
  ReadAhead<FullSync>* scan();
  void RecordChunk(uint64_t sequence, const FullSync::Chunk& chunk);
  // The peer has accepted the messages up to this sequence number.
  void RecordAccepted(uint64_t sequence);
  // Records that the peer has missed a message. If the peer has accepted no chunk since Open, the peer no
  // longer knows where the interrupted full Sync stopped, so the next full Sync starts at the first key.
  void RecordGap();

  // Source::version_vector and Source::partial from the Open call that started at the first key. Resuming
  // does not change them.
  const VersionVector& to() const { return to_; }
  uint64_t partial() const { return partial_; }
  // Source::gc_watermark from the latest Open call.
  const VersionVector& gc_watermark() const { return gc_watermark_; }
  // The peer has accepted all keys below this one.
  const std::string& reached() const { return reached_; }

 private:
  struct SentChunk {
    uint64_t sequence;
    std::string end;  // The end of the chunk's key range.
    bool last;
  };

  std::optional<ReadAhead<FullSync>> scan_;
  VersionVector to_;
  uint64_t partial_ = 0;
  VersionVector gc_watermark_;
  Target target_;
  std::string reached_;
  std::deque<SentChunk> unanswered_;  // Adjacent ranges from reached_ on, with rising sequence numbers.
  bool is_resumable_ = false;  // From Open until the peer accepts the last chunk or loses its position.
  bool has_advanced_ = false;  // The peer has accepted a chunk since Open.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_FULL_SYNC_H_
