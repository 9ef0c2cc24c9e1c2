#include "tests/integration/chaos/long/model.h"

#include <algorithm>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"

namespace lamppost::chaos {
namespace {

// A session lasts for several epochs.
constexpr absl::Duration kSessionTtlMin = absl::Seconds(110);
// Sessions expire in bursts at this interval. Each expiry changes the content hashes, so a checkpoint needs
// the quiet time in between.
constexpr absl::Duration kExpiryInterval = absl::Seconds(15);
// Nodes round times, and read the clock once for several requests.
constexpr absl::Duration kClockSlack = absl::Seconds(1);
// Of one counter in one epoch. The sum of millions of epochs still fits into 63 bits.
constexpr int kIncrementsMax = 40;
constexpr size_t kSessionBytes = 512;
constexpr size_t kFieldBytes = 16;
constexpr size_t kWrongReadsMax = 100;

std::string SessionKey(int number) {
  return absl::StrCat("session:", number);
}
std::string CounterKey(int number) {
  return absl::StrCat("counter:", number);
}
std::string CollectionKey(bool is_set, int number) {
  return absl::StrCat(is_set ? "set:" : "map:", number);
}
std::string FieldName(int number) {
  return absl::StrCat("f", number);
}
int FieldCount(int collection) {
  return 2 + collection % 30;
}

// Returns the expiry that a login or a renewal asks for.
absl::Time ExpiryFrom(absl::Time now) {
  return absl::UnixEpoch() + absl::Ceil(now + kSessionTtlMin - absl::UnixEpoch(), kExpiryInterval);
}

std::string Show(const std::optional<std::string>& text) {
  return text ? absl::StrCat("\"", text->substr(0, kFieldBytes), "\"") : "no value";
}

const StoredValue* Find(const NodeContents& contents, const std::string& key) {
  const auto found = contents.keys.find(key);
  return found == contents.keys.end() ? nullptr : &found->second;
}

std::optional<std::string> TextOf(const StoredValue* stored) {
  if (stored == nullptr) return std::nullopt;
  return stored->text;
}

std::optional<std::string> FieldOf(const StoredValue* stored, const std::string& name) {
  if (stored == nullptr || !stored->fields.contains(name)) return std::nullopt;
  return stored->fields.at(name);
}

// Returns -1, which no counter of the run reaches, for a text that is no number.
int64_t NumberOf(const StoredValue* stored) {
  int64_t number = 0;
  if (stored != nullptr && !absl::SimpleAtoi(stored->text, &number)) return -1;
  return number;
}

}  // namespace

void Model::Cell::Write(Text text) {
  is_written = true;
  written = std::move(text);
}

bool Model::Cell::Allows(const Text& text) const {
  return (is_written && text == written) || (!is_acknowledged && text == settled);
}

std::string Model::Cell::Expectation() const {
  if (is_acknowledged) return absl::StrCat(Show(written), " after an acknowledged write");
  if (is_written) return absl::StrCat(Show(settled), " or ", Show(written));
  return absl::StrCat(Show(settled), " as at the last checkpoint");
}

Model::Model(const KeyCounts& counts, uint64_t seed) : counts_(counts), random_(seed) {
  for (int i = 0; i < counts.sessions; ++i) sessions_[SessionKey(i)] = {};
  for (int i = 0; i < counts.counters; ++i) counters_[CounterKey(i)] = {};
  for (int i = 0; i < counts.maps; ++i) {
    for (int field = 0; field < FieldCount(i); ++field) {
      for (bool is_set : {false, true}) fields_[{CollectionKey(is_set, i), FieldName(field)}] = {};
    }
  }
}

Step Model::Next(absl::Time now) {
  const std::lock_guard lock(mutex_);
  std::optional<Step> step;
  const int dice = Below(100);
  if (dice < 45) {
    step = NextOfSession(now);
  } else if (dice < 75) {
    step = NextOfCounter();
  } else {
    step = NextOfField();
  }
  if (!step) step = Step{Verb::kRead, SessionKey(Below(counts_.sessions))};
  step->begin = now;
  return *std::move(step);
}

std::optional<Step> Model::NextOfSession(absl::Time now) {
  const std::string key = SessionKey(Below(counts_.sessions));
  Session& session = sessions_.at(key);
  const absl::Time expiry = ExpiryFrom(now);
  const int64_t ttl_ms = absl::ToInt64Milliseconds(expiry - now);
  if (!session.cell.settled) {
    if (session.cell.is_written) return std::nullopt;
    session.cell.Write(NewText(kSessionBytes));
    session.expiry = expiry;
    return Step{.verb = Verb::kLogin, .key = key, .value = *session.cell.written, .ttl_ms = ttl_ms};
  }
  if (Below(100) < 60) {
    if (session.is_renewed || expiry <= session.expiry + kClockSlack) return std::nullopt;
    session.is_renewed = true;
    return Step{.verb = Verb::kRenew, .key = key, .ttl_ms = ttl_ms};
  }
  if (session.cell.is_written) return std::nullopt;
  session.cell.Write(std::nullopt);
  return Step{Verb::kLogout, key};
}

std::optional<Step> Model::NextOfCounter() {
  const std::string key = CounterKey(Below(counts_.counters));
  Counter& counter = counters_.at(key);
  if (counter.increments == kIncrementsMax) return std::nullopt;
  const int64_t delta = int64_t{1} << counter.increments;
  ++counter.increments;
  return Step{.verb = Verb::kIncrement, .key = key, .delta = delta};
}

std::optional<Step> Model::NextOfField() {
  const bool is_set = Below(2) == 0;
  const int number = Below(counts_.maps);
  const std::string key = CollectionKey(is_set, number);
  const std::string name = FieldName(Below(FieldCount(number)));
  Cell& cell = fields_.at({key, name});
  if (cell.is_written) return std::nullopt;
  // Adding a member again would change nothing that a check can see.
  if (cell.settled && (is_set || Below(2) == 0)) {
    cell.Write(std::nullopt);
    return Step{is_set ? Verb::kRemove : Verb::kDeleteField, key, name};
  }
  cell.Write(is_set ? "" : NewText(kFieldBytes));
  return Step{is_set ? Verb::kAdd : Verb::kPutField, key, name, *cell.written};
}

// The text is random, so it identifies its write.
std::string Model::NewText(size_t bytes) {
  std::string text;
  while (text.size() < bytes) absl::StrAppendFormat(&text, "%016x", random_());
  return text;
}

void Model::Acknowledge(const Step& step, const Answer& answer, absl::Time now) {
  const std::lock_guard lock(mutex_);
  switch (step.verb) {
    case Verb::kRead:
      return CheckRead(step, answer, now);
    case Verb::kLogin:
    case Verb::kLogout:
      sessions_.at(step.key).cell.is_acknowledged = true;
      return;
    case Verb::kRenew:
      if (answer.found) sessions_.at(step.key).renewed_until = ExpiryFrom(step.begin);
      return;
    case Verb::kIncrement:
      counters_.at(step.key).acknowledged += step.delta;
      return;
    case Verb::kPutField:
    case Verb::kDeleteField:
    case Verb::kAdd:
    case Verb::kRemove:
      fields_.at({step.key, step.field}).is_acknowledged = true;
      return;
  }
}

// The answering node has everything from before the last checkpoint, but may lack any write of this epoch.
void Model::CheckRead(const Step& step, const Answer& answer, absl::Time now) {
  const Session& session = sessions_.at(step.key);
  Cell cell = session.cell;
  cell.is_acknowledged = false;
  const Text text = answer.found ? Text(answer.text) : std::nullopt;
  const bool may_have_expired = now + kClockSlack >= session.expiry;
  if (cell.Allows(text) || (!text && may_have_expired) || wrong_reads_.size() == kWrongReadsMax) return;
  wrong_reads_.push_back(absl::StrCat(step.key, ": expected ", cell.Expectation(), ", read ", Show(text)));
}

std::vector<std::string> Model::TakeWrongReads() {
  const std::lock_guard lock(mutex_);
  return std::exchange(wrong_reads_, {});
}

std::string Model::CheckSession(const Session& session, const StoredValue* stored,
                                const NodeContents& contents) {
  const absl::Time earliest = std::max(session.expiry, session.renewed_until) - kClockSlack;
  if (stored == nullptr && contents.end >= earliest) return "";
  if (!session.cell.Allows(TextOf(stored)))
    return absl::StrCat("expected ", session.cell.Expectation(), ", found ", Show(TextOf(stored)));
  if (stored == nullptr) return "";
  const bool has_new_expiry = session.is_renewed || !session.cell.settled;
  const absl::Time latest =
      (has_new_expiry ? contents.end + kSessionTtlMin + kExpiryInterval : session.expiry) + kClockSlack;
  if (stored->expires_at < earliest || stored->expires_at > latest) {
    return absl::StrCat("expected an expiry from ", absl::FormatTime(earliest), " to ",
                        absl::FormatTime(latest), ", found ", absl::FormatTime(stored->expires_at));
  }
  if (stored->expires_at + kClockSlack < contents.begin) return "is visible after its expiry";
  return "";
}

std::string Model::CheckCounter(const Counter& counter, const StoredValue* stored) {
  const int64_t sent = (int64_t{1} << counter.increments) - 1;
  const int64_t counted = NumberOf(stored) - counter.settled;
  if (counted >= 0 && counted <= sent && (counted & counter.acknowledged) == counter.acknowledged) return "";
  return absl::StrFormat("has changed by %d (%#x); the increments sent were %#x, those acknowledged %#x",
                         counted, counted, sent, counter.acknowledged);
}

std::vector<std::string> Model::Check(const NodeContents& contents) const {
  const std::lock_guard lock(mutex_);
  std::vector<std::string> differences;
  const auto report = [&differences](const std::string& item, const std::string& difference) {
    if (!difference.empty()) differences.push_back(absl::StrCat(item, ": ", difference));
  };
  for (const auto& [key, session] : sessions_)
    report(key, CheckSession(session, Find(contents, key), contents));
  for (const auto& [key, counter] : counters_) report(key, CheckCounter(counter, Find(contents, key)));
  for (const auto& [place, cell] : fields_) {
    const Text text = FieldOf(Find(contents, place.first), place.second);
    if (cell.Allows(text)) continue;
    report(absl::StrCat(place.first, " ", place.second),
           absl::StrCat("expected ", cell.Expectation(), ", found ", Show(text)));
  }
  for (const auto& [key, stored] : contents.keys) {
    if (stored.fields.empty() && !sessions_.contains(key) && !counters_.contains(key))
      report(key, "no client has written this value");
    for (const auto& [name, text] : stored.fields) {
      if (!fields_.contains({key, name})) report(key, absl::StrCat("no client has written the field ", name));
    }
  }
  return differences;
}

void Model::Settle(const NodeContents& contents) {
  const std::lock_guard lock(mutex_);
  for (auto& [key, session] : sessions_) {
    const StoredValue* stored = Find(contents, key);
    session = stored == nullptr ? Session{} : Session{Cell{stored->text}, stored->expires_at};
  }
  for (auto& [key, counter] : counters_) counter = Counter{NumberOf(Find(contents, key))};
  for (auto& [place, cell] : fields_) cell = Cell{FieldOf(Find(contents, place.first), place.second)};
}

}  // namespace lamppost::chaos
