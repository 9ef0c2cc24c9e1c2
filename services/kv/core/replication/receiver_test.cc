#include "services/kv/core/replication/receiver.h"

#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/samples.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;
constexpr uint64_t kBoot = 11;

// Returns a message of a catch-up by A.
SyncMessage Part(const VersionVector& from, const VersionVector& to, uint64_t progress, bool last = false,
                 uint64_t boot = kBoot) {
  SyncMessage message;
  message.clock = {100, kA};
  message.boot_id = boot;
  message.from = from;
  message.to = to;
  message.progress = progress;
  message.last = last;
  return message;
}

SyncMessage Live(const VersionVector& from, const VersionVector& to) {
  return Part(from, to, 0, true);
}

SyncMessage GreetingBy(const Origin& sender) {
  SyncMessage greeting;
  greeting.clock = {100, sender};
  return greeting;
}

TEST(ReceiverTest, AcceptsAMessageIfTheVersionVectorCoversItsStart) {
  const Receiver receiver;
  EXPECT_TRUE(receiver.Reaches(1, {}, Live({}, {{kA, 5}})));
  EXPECT_TRUE(receiver.Reaches(1, {{kA, 5}}, Live({{kA, 5}}, {{kA, 6}})));
  EXPECT_FALSE(receiver.Reaches(1, {{kA, 4}}, Live({{kA, 5}}, {{kA, 6}})));
  EXPECT_FALSE(receiver.Reaches(1, {}, Live({{kB, 1}}, {})));
}

TEST(ReceiverTest, AcceptsAPartThatContinuesTheSameCatchUp) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  EXPECT_EQ(receiver.ProgressOf("A", kBoot), (VersionVector{{kA, 4}}));
  EXPECT_TRUE(receiver.Reaches(1, {}, Part({{kA, 4}}, {{kA, 9}}, 9, true)));
  EXPECT_FALSE(receiver.Reaches(1, {}, Part({{kA, 5}}, {{kA, 9}}, 9, true))) << "a part is missing";
  EXPECT_FALSE(receiver.Reaches(1, {}, Live({{kA, 4}}, {{kA, 10}})))
      << "a push must build on the version vector";
}

TEST(ReceiverTest, TracksProgressForEachSenderProcess) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  EXPECT_EQ(receiver.ProgressOf("A", kBoot + 1), VersionVector());
  EXPECT_EQ(receiver.ProgressOf("B", kBoot), VersionVector());
  EXPECT_FALSE(receiver.Reaches(1, {}, Part({{kA, 4}}, {{kA, 9}}, 9, true, kBoot + 1)));
  receiver.Merged(2, Part({}, {{kA, 9}}, 2, false, kBoot + 1), 0);
  EXPECT_EQ(receiver.ProgressOf("A", kBoot), VersionVector());
  EXPECT_EQ(receiver.ProgressOf("A", kBoot + 1), (VersionVector{{kA, 2}}));
}

TEST(ReceiverTest, ContinuesACatchUpOnlyOnLaterSnapshots) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  receiver.Merged(2, Part({{kA, 4}}, {{kA, 12}}, 7), 0);
  EXPECT_TRUE(receiver.Reaches(1, {}, Part({{kA, 7}}, {{kA, 12}}, 12, true)));
  EXPECT_FALSE(receiver.Reaches(1, {}, Part({{kA, 4}}, {{kA, 9}}, 9, true)))
      << "an older snapshot cannot continue this progress";
}

TEST(ReceiverTest, EndsTheCatchUpAfterItsLastPart) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  receiver.Merged(1, Part({{kA, 4}}, {{kA, 9}}, 9, true), 0);
  EXPECT_EQ(receiver.ProgressOf("A", kBoot), VersionVector());
  EXPECT_TRUE(receiver.IncomingExcept("B").empty());
}

// Once `from` has reached `to`, only the sequence numbers reveal a missing message.
TEST(ReceiverTest, RejectsAPartWhosePredecessorIsMissing) {
  const auto numbered = [](uint64_t sequence, uint64_t after, uint64_t progress, bool last = false) {
    SyncMessage part = Part({{kA, 3}}, {{kA, 3}}, progress, last);
    part.sequence = sequence;
    part.after = after;
    return part;
  };
  const VersionVector version_vector{{kA, 3}};
  Receiver receiver;
  receiver.Merged(1, numbered(4, 0, 5), 0);
  EXPECT_TRUE(receiver.Reaches(1, version_vector, numbered(6, 4, 7)));
  EXPECT_FALSE(receiver.Reaches(1, version_vector, numbered(8, 6, 9, true)))
      << "the previous message is missing";
  EXPECT_FALSE(receiver.Reaches(2, version_vector, numbered(6, 4, 7))) << "another link";
  SyncMessage of_another_process = numbered(6, 4, 7);
  of_another_process.boot_id = kBoot + 1;
  EXPECT_FALSE(receiver.Reaches(1, version_vector, of_another_process));
  receiver.Merged(1, numbered(6, 4, 7), 0);
  EXPECT_TRUE(receiver.Reaches(1, version_vector, numbered(8, 6, 9, true)));
  EXPECT_TRUE(receiver.Reaches(1, version_vector, numbered(9, 0, 9, true)))
      << "the first message of another catch-up";
}

TEST(ReceiverTest, DetectsADuplicateOfAMergedPart) {
  SyncMessage part = Part({}, {{kA, 9}}, 4);
  part.sequence = 5;
  Receiver receiver;
  EXPECT_FALSE(receiver.IsCopy(1, part));
  receiver.Merged(1, part, 0);
  EXPECT_TRUE(receiver.IsCopy(1, part));
  EXPECT_FALSE(receiver.IsCopy(2, part)) << "sequence numbers belong to a link";
  part.sequence = 6;
  EXPECT_FALSE(receiver.IsCopy(1, part));
  SyncMessage live = Live({}, {{kA, 1}});
  live.sequence = 2;
  EXPECT_FALSE(receiver.IsCopy(1, live)) << "a push builds on the version vector";
}

TEST(ReceiverTest, KeepsCatchUpProgressDuringLivePushes) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  receiver.Merged(1, Live({}, {{kA, 1}}), 0);
  EXPECT_EQ(receiver.ProgressOf("A", kBoot), (VersionVector{{kA, 4}}));
}

// Otherwise no member would resend the contents of the lost last message, because each would assume that the
// pending catch-up brings them.
TEST(ReceiverTest, EndsAPendingCatchUpWhenItsSenderPushesLiveWrites) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}}, 4), 0);
  receiver.Merged(2, Live({}, {{kA, 1}}), 0);
  EXPECT_FALSE(receiver.IncomingExcept("B").empty()) << "another link";
  receiver.Merged(1, Live({}, {{kA, 1}}), 0);
  EXPECT_TRUE(receiver.IncomingExcept("B").empty());
}

TEST(ReceiverTest, ReportsPendingCatchUpsOfOtherSenders) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 9}, {kB, 3}}, 4), 0);
  EXPECT_EQ(receiver.IncomingExcept("C"), (VersionVector{{kA, 9}, {kB, 3}}));
  EXPECT_TRUE(receiver.IncomingExcept("A").empty()) << "the sender knows its own catch-up";
  EXPECT_TRUE(receiver.IsReceiving());
  receiver.LinkDown(2, 0);
  EXPECT_FALSE(receiver.IncomingExcept("C").empty()) << "another link";
  receiver.LinkDown(1, 0);
  EXPECT_TRUE(receiver.IncomingExcept("C").empty());
  EXPECT_FALSE(receiver.IsReceiving());
  EXPECT_EQ(receiver.ProgressOf("A", kBoot), (VersionVector{{kA, 4}, {kB, 3}}))
      << "the catch-up can still be resumed";
}

TEST(ReceiverTest, RejectsMessagesOnAnOlderLink) {
  Receiver receiver;
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(5, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kGap);
  EXPECT_EQ(receiver.CheckLink(4, "B", kBoot), Refusal::kNone) << "links are compared for each sender";
  EXPECT_EQ(receiver.CheckLink(5, "A", kBoot), Refusal::kNone);
  receiver.LinkDown(5, 0);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kGap) << "messages on the older link are outdated";
}

TEST(ReceiverTest, RejectsTheOlderOfTwoProcessesUntilTheNewerIsGone) {
  Receiver receiver;
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(5, "A", kBoot + 1), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kDuplicateNodeId);
  receiver.LinkDown(3, 0);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kDuplicateNodeId)
      << "the newer process is still connected";
  receiver.LinkDown(5, 0);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
  EXPECT_EQ(receiver.CheckLink(7, "A", kBoot + 1), Refusal::kNone);
  receiver.OnProcessRejected("A", kBoot);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kDuplicateNodeId);
  receiver.OnProcessRejected("A", kBoot + 1);
  EXPECT_EQ(receiver.CheckLink(3, "A", kBoot), Refusal::kNone);
}

// Returns a chunk of a full Sync by A.
SyncMessage Chunk(uint64_t sequence, uint64_t after, const std::string& start, const std::string& end) {
  SyncMessage message = Part({}, {{kA, 9}}, 0, end.empty());
  message.sequence = sequence;
  message.after = after;
  message.full = KeyRange{start, end};
  return message;
}

TEST(ReceiverTest, AcceptsFullSyncChunksOnlyInOrder) {
  Receiver receiver;
  EXPECT_FALSE(receiver.Reaches(1, {}, Chunk(3, 0, "f", "m"))) << "the keys below the range are missing";
  EXPECT_TRUE(receiver.Reaches(1, {}, Chunk(3, 0, "", "f")));
  receiver.Merged(1, Chunk(3, 0, "", "f"), 0);
  EXPECT_TRUE(receiver.IsCopy(1, Chunk(3, 0, "", "f")));
  EXPECT_TRUE(receiver.Reaches(1, {}, Chunk(4, 3, "f", "m")));
  EXPECT_FALSE(receiver.Reaches(1, {}, Chunk(5, 4, "m", ""))) << "the previous message is missing";
  EXPECT_FALSE(receiver.Reaches(1, {}, Chunk(4, 3, "g", "m"))) << "a part of the keys is missing";
}

TEST(ReceiverTest, ResumesAFullSyncOnlyWithTheSameProcessAndTarget) {
  Receiver receiver;
  receiver.Merged(1, Chunk(3, 0, "", "f"), 0);
  receiver.LinkDown(1, 0);
  EXPECT_TRUE(receiver.Reaches(2, {}, Chunk(2, 0, "f", "m")));
  EXPECT_TRUE(receiver.Reaches(2, {}, Chunk(2, 0, "c", "m"))) << "ranges may overlap";
  EXPECT_FALSE(receiver.Reaches(2, {}, Chunk(2, 0, "g", "m")));
  SyncMessage other = Chunk(2, 0, "f", "m");
  other.to = {{kA, 10}};
  EXPECT_FALSE(receiver.Reaches(2, {}, other));
  other = Chunk(2, 0, "f", "m");
  other.boot_id = kBoot + 1;
  EXPECT_FALSE(receiver.Reaches(2, {}, other));
  receiver.Merged(2, Chunk(2, 0, "f", "m"), 0);
  EXPECT_TRUE(receiver.Reaches(2, {}, Chunk(3, 2, "m", "")));
}

// Other messages may bring back keys that are deleted according to the chunks received so far.
TEST(ReceiverTest, RequiresAFullSyncToRestartAfterAnyOtherMessage) {
  Receiver receiver;
  receiver.Merged(1, Chunk(3, 0, "", "f"), 0);
  SyncMessage by_b = Live({}, {{kB, 1}});
  by_b.clock.origin = kB;
  receiver.Merged(7, by_b, 0);
  EXPECT_FALSE(receiver.Reaches(1, {}, Chunk(4, 3, "f", "m")));
  EXPECT_TRUE(receiver.Reaches(1, {}, Chunk(4, 0, "", "m")));
}

TEST(ReceiverTest, IsBusyForOtherSendersDuringAFullSync) {
  Receiver receiver;
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 0));
  receiver.Merged(1, Chunk(3, 0, "", "f"), 1000);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 1000));
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kA), 1000));
  EXPECT_EQ(receiver.IncomingExcept("B"), (VersionVector{{kA, 9}}));
  EXPECT_TRUE(receiver.IncomingExcept("A").empty());
  EXPECT_TRUE(receiver.IsReceiving());
  receiver.Merged(1, Chunk(4, 3, "f", ""), 1001);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 1001));
  EXPECT_FALSE(receiver.IsReceiving());
}

TEST(ReceiverTest, StopsWaitingForAStalledFullSync) {
  Receiver receiver;
  receiver.Merged(1, Chunk(3, 0, "", "f"), 1000);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 9000));
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 60000)) << "the link is up, but no chunk arrives";
  receiver.LinkDown(1, 2000);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 3000)) << "the sender may reconnect";
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 5000));
  EXPECT_TRUE(receiver.IncomingExcept("B").empty());
}

// Merges messages number `first` to 50 of a long catch-up.
void MergeLongCatchUp(Receiver* receiver, LinkId link, const Origin& sender, uint64_t first = 1) {
  for (uint64_t progress = first; progress <= 50; ++progress) {
    SyncMessage part = Part({}, {{kA, 99}}, progress);
    part.clock.origin = sender;
    receiver->Merged(link, part, 0);
  }
}

// Otherwise, every member would send the same data.
TEST(ReceiverTest, IsBusyForOtherSendersDuringALongCatchUp) {
  Receiver receiver;
  receiver.Merged(1, Part({}, {{kA, 99}}, 1), 0);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 0)) << "the catch-up may be short";
  MergeLongCatchUp(&receiver, 1, kA, 2);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kA), 0));
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 0));
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 60000)) << "the link is up, but no message arrives";
  receiver.LinkDown(1, 0);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 0));
  receiver.Merged(3, Part({{kA, 50}}, {{kA, 99}}, 51), 0);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 0)) << "A continues its catch-up on a new link";
  receiver.Merged(3, Part({{kA, 51}}, {{kA, 99}}, 99, true), 0);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 0));
}

// Under a steady load, a member may send one catch-up after another. It must not exclude others forever.
TEST(ReceiverTest, LetsAWaitingCatchUpGoBeforeTheNextOneOfAnotherSender) {
  Receiver receiver;
  SyncMessage by_b = Part({}, {{kA, 99}}, 1);
  by_b.clock.origin = kB;
  receiver.Merged(2, by_b, 0);
  MergeLongCatchUp(&receiver, 1, kA);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kB), 0));
  receiver.Merged(1, Part({}, {{kA, 99}}, 99, true), 0);
  receiver.Merged(1, Part({}, {{kA, 199}}, 100), 0);
  EXPECT_FALSE(receiver.IsBusyFor(GreetingBy(kB), 0)) << "B continues";
  MergeLongCatchUp(&receiver, 2, kB, 2);
  EXPECT_TRUE(receiver.IsBusyFor(GreetingBy(kA), 0));
}

// The clients' writes would otherwise arrive late.
TEST(ReceiverTest, AcceptsPushesDuringALongCatchUp) {
  Receiver receiver;
  MergeLongCatchUp(&receiver, 1, kA);
  SyncMessage by_b = Live({}, {{kB, 1}});
  by_b.clock.origin = kB;
  by_b.receiver_incarnation = 1;
  EXPECT_FALSE(receiver.IsBusyFor(by_b, 0));
  by_b.progress = 1;
  EXPECT_TRUE(receiver.IsBusyFor(by_b, 0)) << "a catch-up";
}

TEST(ReceiverTest, AnswersAllMessagesOfALinkTogetherButRejectionsSeparately) {
  Receiver receiver;
  SyncMessage message = Live({}, {{kA, 1}});
  for (const Refusal refusal : {Refusal::kNone, Refusal::kGap, Refusal::kNone, Refusal::kNone}) {
    ++message.sequence;
    receiver.Answer(1, message, refusal, {});
  }
  message.wants_buckets = true;
  receiver.Answer(2, message, Refusal::kNone, {{kA, 7}});
  const std::vector<OutgoingAnswer> answers = receiver.TakeAnswers();
  ASSERT_EQ(answers.size(), 3u);
  EXPECT_EQ(answers[0].answer.refusal, Refusal::kGap);
  EXPECT_EQ(answers[0].answer.sequence, 2u);
  EXPECT_EQ(answers[1].answer.sequence, 4u);
  EXPECT_FALSE(answers[1].answer.buckets.has_value());
  EXPECT_TRUE(answers[2].answer.buckets.has_value());
  EXPECT_EQ(answers[2].answer.incoming, (VersionVector{{kA, 7}})) << "partially synced writes of the sender";
  EXPECT_TRUE(receiver.TakeAnswers().empty());
}

}  // namespace
}  // namespace lamppost::kv
