#include "tests/sim/trace.h"

#include <cstdio>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/trace.h"

namespace lamppost::sim {
namespace {

using kv::testing::Describe;

bool IsEssential(const Packet& packet) {
  if (packet.IsAnswer()) return std::get<kv::SyncAnswer>(packet.body).refusal != kv::Refusal::kNone;
  const kv::SyncMessage& message = std::get<kv::SyncMessage>(packet.body);
  return message.entries != nullptr && !message.entries->empty();
}

std::string DescribeBody(const Packet& packet) {
  return packet.IsAnswer() ? Describe(std::get<kv::SyncAnswer>(packet.body))
                           : Describe(std::get<kv::SyncMessage>(packet.body), NodeId(packet.to));
}

std::string DescribeItems(const history::Operation& operation) {
  std::string text;
  for (const history::Item& item : operation.items) {
    absl::StrAppend(&text, " ", item.key, item.value ? absl::StrCat("=", *item.value) : " deleted");
  }
  return text;
}

}  // namespace

// FNV-1a over 64-bit words.
void TraceHash::Add(std::initializer_list<uint64_t> numbers) {
  for (const uint64_t number : numbers) hash_ = (hash_ ^ number) * 0x100000001B3u;
}

void TraceHash::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  Add({3, node, packet.from, packet.clock().counter, packet.clock().origin.incarnation, now});
}

void TraceHash::OnRequest(NodeIndex node, const Request& request, uint64_t now) {
  Add({4, node, request.client, request.attempt, now});
}

void TraceHash::OnCommitted(NodeIndex node, const kv::Output& output) {
  Add({5, node, output.batch.operations().size(), output.batch.bytes(), output.messages.size(),
       output.answers.size(), output.replies.size()});
  for (const kv::OutgoingMessage& outgoing : output.messages) Add({outgoing.message.clock.counter});
}

void TraceHash::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  Add({6, node, request.attempt, reply.clock, reply.written.version.counter, reply.items.size()});
}

void TraceHash::OnOperation(const history::Operation& operation) {
  Add({7, operation.client, operation.start_us, operation.end_us, static_cast<uint64_t>(operation.outcome)});
}

void TraceText::Line(const std::string& what) {
  char time[32];
  std::snprintf(time, sizeof(time), "%10.3f  ", static_cast<double>(now_us()) / 1000.0);
  out_ << time << what << "\n";
}

void TraceText::OnStarted(NodeIndex node) {
  Line(absl::StrCat(NodeId(node), " starts"));
}

void TraceText::OnStopped(NodeIndex node, Loss loss, size_t lost) {
  Line(absl::StrCat(NodeId(node), " is down",
                    loss == Loss::kPower ? absl::StrCat(", ", lost, " dirty batches lost") : ""));
}

void TraceText::OnSent(const Packet& packet) {
  if (detail_ == Detail::kEssential && !IsEssential(packet)) return;
  Line(absl::StrCat(NodeId(packet.from), "->", NodeId(packet.to), " ", DescribeBody(packet)));
}

void TraceText::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  if (detail_ == Detail::kEssential && !IsEssential(packet)) return;
  Line(
      absl::StrCat(NodeId(node), "<-", NodeId(packet.from), " ", DescribeBody(packet), " (clock ", now, ")"));
}

void TraceText::OnRefused(NodeIndex node, ClientIndex, uint64_t counter, uint64_t now) {
  Line(absl::StrCat(NodeId(node), " (clock ", now, ") rejects a message with counter ", counter));
}

void TraceText::OnCommitted(NodeIndex node, const kv::Output& output) {
  const std::string name = NodeId(node);
  for (const kv::LogEvent& event : output.log)
    Line(absl::StrCat(name,
                      event.level == kv::LogEvent::Level::kWarning ? " warns: " : " notes: ", event.Text()));
  const kv::Dictionary dictionary = kv::testing::DictionaryOf(output.batch);
  kv::RecordDecoder decoder(&dictionary);
  for (const kv::WriteBatch::Operation& operation : output.batch.operations()) {
    if (operation.space != kv::Space::kData || !operation.value) continue;
    const absl::StatusOr<kv::Version> version = decoder.Decode(*operation.value);
    Line(absl::StrCat(name, " stores ",
                      version.ok() ? Describe(operation.key, *version) : "an unreadable version"));
  }
  for (const kv::Reply& reply : output.replies) Line(absl::StrCat(name, " replies ", Describe(reply.result)));
}

void TraceText::OnCommitFailed(NodeIndex node, const kv::Output&) {
  Line(absl::StrCat("the disk of ", NodeId(node), " rejects a batch"));
}

void TraceText::OnOperation(const history::Operation& operation) {
  static constexpr const char* kOutcomes[] = {"ok", "failed", "unknown"};
  Line(absl::StrCat("client ", operation.client % (1 << 16),
                    operation.kind == history::Kind::kWrite ? " writes" : " reads", DescribeItems(operation),
                    " at ", operation.node, ": ", kOutcomes[static_cast<int>(operation.outcome)], " ",
                    operation.error, operation.version.counter > 0 ? ToString(operation.version) : ""));
}

}  // namespace lamppost::sim
