#include "tests/fuzz/sync_input.h"

#include <vector>

#include "absl/strings/str_cat.h"
#include "lamppost/kv/internal/v1/replication_service.pb.h"

namespace lamppost::fuzz {
namespace {

bool Same(const kv::Entries& a, const kv::Entries& b) {
  static const std::vector<kv::KeyedVersion> kNone;
  const std::vector<kv::KeyedVersion>& left = a ? *a : kNone;
  const std::vector<kv::KeyedVersion>& right = b ? *b : kNone;
  if (left.size() != right.size()) return false;
  for (size_t i = 0; i < left.size(); ++i) {
    if (left[i].key != right[i].key || !(left[i].version == right[i].version)) return false;
  }
  return true;
}

template <typename Message>
std::string WithChecksum(absl::string_view fields, kv::SyncDirection direction) {
  Message last;
  last.set_checksum(kv::SyncChecksum(direction, fields));
  return absl::StrCat(fields, last.SerializeAsString());
}

absl::StatusOr<kv::SyncAnswer> DecodeAnswer(absl::string_view bytes) {
  absl::StatusOr<std::optional<kv::SyncAnswer>> answer = kv::DecodeAnswerOrReceipt(bytes);
  if (!answer.ok()) return answer.status();
  if (!*answer) return absl::InvalidArgumentError("a receipt");
  return **std::move(answer);
}

}  // namespace

absl::StatusOr<kv::SyncMessage> MessageFrom(absl::string_view fields) {
  return kv::DecodeSync(WithChecksum<kv::internal::v1::SyncRequest>(fields, kv::SyncDirection::kRequest));
}

absl::StatusOr<kv::SyncAnswer> AnswerFrom(absl::string_view fields) {
  return DecodeAnswer(WithChecksum<kv::internal::v1::SyncResponse>(fields, kv::SyncDirection::kResponse));
}

absl::StatusOr<kv::SyncMessage> SendAndDecode(const kv::SyncMessage& sent) {
  return kv::DecodeSync(EncodeMessage(sent));
}

absl::StatusOr<kv::SyncAnswer> SendAndDecode(const kv::SyncAnswer& sent) {
  return DecodeAnswer(kv::EncodeAnswer(sent));
}

std::string EncodeMessage(const kv::SyncMessage& message) {
  const std::string entries = kv::EncodeEntries(kv::EntriesOf(message));
  return entries + kv::EncodeEnvelope(message, entries);
}

bool Same(const kv::SyncMessage& a, const kv::SyncMessage& b) {
  return a.clock == b.clock && a.cluster == b.cluster && a.cluster_id == b.cluster_id &&
         a.boot_id == b.boot_id && a.receiver_incarnation == b.receiver_incarnation && a.from == b.from &&
         a.to == b.to && Same(a.entries, b.entries) && a.last == b.last && a.progress == b.progress &&
         a.after == b.after && a.sequence == b.sequence;
}

bool Same(const kv::SyncAnswer& a, const kv::SyncAnswer& b) {
  return a.clock == b.clock && a.refusal == b.refusal && a.cluster == b.cluster &&
         a.cluster_id == b.cluster_id && a.boot_id == b.boot_id && a.version_vector == b.version_vector &&
         a.durable_version_vector == b.durable_version_vector && a.incoming == b.incoming &&
         a.progress == b.progress && a.sequence == b.sequence && a.content_hash == b.content_hash;
}

}  // namespace lamppost::fuzz
