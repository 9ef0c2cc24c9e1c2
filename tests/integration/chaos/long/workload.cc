#include "tests/integration/chaos/long/workload.h"

#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "tests/model/model.h"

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
constexpr size_t kIncrementsMax = 40;
constexpr size_t kSessionBytes = 512;
constexpr size_t kFieldBytes = 16;
constexpr size_t kShownBytes = 20;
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

using Stored = std::optional<StoredValue>;  // Unset: the key is absent.

Stored Find(const NodeContents& contents, const std::string& key) {
  const auto found = contents.keys.find(key);
  return found == contents.keys.end() ? Stored() : found->second;
}

std::optional<std::string> FieldOf(const Stored& stored, const std::string& name) {
  if (!stored || !stored->fields.contains(name)) return std::nullopt;
  return stored->fields.at(name);
}

// Returns 0 unless the value is a number.
uint64_t NumberOf(const Stored& stored) {
  uint64_t number = 0;
  return stored && absl::SimpleAtoi(stored->text, &number) ? number : 0;
}

// Guesses from a node's value whether a write has taken effect there. A wrong guess can only fail a check.
bool HasLeftTrace(const Step& step, const Stored& settled, const Stored& found) {
  switch (step.verb) {
    case Verb::kLogin:
      return found.has_value();
    case Verb::kLogout:
      return !found;
    case Verb::kIncrement:
      return ((NumberOf(found) - NumberOf(settled)) & step.delta) != 0;
    case Verb::kRenew:
      return found && found->expires_at != settled->expires_at;
    default:
      return FieldOf(found, step.field) != FieldOf(settled, step.field);
  }
}

kv::Value::Kind CollectionKind(const std::string& key) {
  return key.starts_with("set:") ? kv::Value::Kind::kSet : kv::Value::Kind::kMap;
}

model::Reading ReadingOf(const std::string& key, const Stored& stored) {
  if (!stored) return {};
  model::Reading reading = {kv::Value{kv::Value::Kind::kText, stored->text}};
  std::vector<kv::Field> fields;
  for (const auto& [name, text] : stored->fields) fields.push_back({name, text});
  if (!fields.empty()) reading.value = kv::MapOf(CollectionKind(key), std::move(fields));
  if (stored->expires_at != absl::InfiniteFuture())
    reading.expires_unix_ms = absl::ToUnixMillis(stored->expires_at);
  return reading;
}

// REQUIRES: the step is a write.
model::Command CommandOf(const Step& step) {
  const kv::Value value = {kv::Value::Kind::kText, step.value};
  switch (step.verb) {
    case Verb::kLogin:
      return {.verb = model::Verb::kPut, .value = value, .ttl_ms = step.ttl_ms};
    case Verb::kRenew:
      return {.verb = model::Verb::kExpire, .ttl_ms = step.ttl_ms};
    case Verb::kLogout:
      return {.verb = model::Verb::kDelete};
    case Verb::kIncrement:
      return {.verb = model::Verb::kIncrement, .delta = step.delta};
    default:
      kv::FieldChange field = {step.field};
      if (step.verb == Verb::kPutField || step.verb == Verb::kAdd) field.value = value;
      return {.verb = model::Verb::kChangeFields, .map = {CollectionKind(step.key), {field}}};
  }
}

// Returns the model's value after concurrent writes, even if it has expired. Each write takes effect at
// `time`, or else when it was sent.
model::Reading Predict(const model::Reading& settled, const std::vector<const Step*>& writes,
                       std::optional<absl::Time> time = std::nullopt) {
  using model::KeyState;
  model::EditLog log;
  KeyState::Ptr start = KeyState::Initial();
  if (settled.value) {
    const model::Command put = {
        .verb = model::Verb::kPut, .value = *settled.value, .expires_unix_ms = settled.expires_unix_ms};
    start = start->After(put, {{1, {"writer", 1}}}, &log);
  }
  KeyState::Ptr merged = start;
  for (const Step* write : writes) {
    const uint64_t number = log.size() + 1;
    const uint64_t unix_ms = absl::ToUnixMillis(time.value_or(write->begin));
    const model::Event event = {{number, {"writer", number}}, unix_ms};
    merged = KeyState::Join(merged, start->After(CommandOf(*write), event, &log));
  }
  return merged->Content();
}

// Whether a node may return `found` in a read that ends at this time.
bool MayRead(const model::Reading& expected, const model::Reading& found, absl::Time end) {
  return found.value == expected.value ||
         found.value == expected.At(absl::ToUnixMillis(end + kClockSlack)).value;
}

absl::Time ExpiryOf(const model::Reading& reading) {
  return reading.expires_unix_ms == 0 ? absl::InfiniteFuture()
                                      : absl::FromUnixMillis(reading.expires_unix_ms);
}

// Shortens the text of a session.
std::string Show(model::Reading reading) {
  if (reading.value && !kv::HasFields(reading.value->kind))
    reading.value->bytes = reading.value->bytes.substr(0, kShownBytes);
  return ToString(reading);
}

}  // namespace

bool LongWorkload::Key::HasWrite(Verb verb) const {
  return absl::c_any_of(writes, [verb](const Write& write) { return write.step.verb == verb; });
}

LongWorkload::LongWorkload(const KeyCounts& counts, uint64_t seed) : counts_(counts), random_(seed) {}

Step LongWorkload::Next(absl::Time now) {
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
  if (step->verb != Verb::kRead) keys_[step->key].writes.push_back({*step});
  return *std::move(step);
}

std::optional<Step> LongWorkload::NextOfSession(absl::Time now) {
  const std::string key = SessionKey(Below(counts_.sessions));
  const Key& session = keys_[key];
  const absl::Time expiry = ExpiryFrom(now);
  const int64_t ttl_ms = absl::ToInt64Milliseconds(expiry - now);
  if (!session.settled) {
    if (session.HasWrite(Verb::kLogin)) return std::nullopt;
    return Step{.verb = Verb::kLogin, .key = key, .value = NewText(kSessionBytes), .ttl_ms = ttl_ms};
  }
  if (Below(100) < 60) {
    if (session.HasWrite(Verb::kRenew) || expiry <= session.settled->expires_at + kClockSlack)
      return std::nullopt;
    return Step{.verb = Verb::kRenew, .key = key, .ttl_ms = ttl_ms};
  }
  if (session.HasWrite(Verb::kLogout)) return std::nullopt;
  return Step{Verb::kLogout, key};
}

std::optional<Step> LongWorkload::NextOfCounter() {
  const std::string key = CounterKey(Below(counts_.counters));
  const size_t increments = keys_[key].writes.size();
  if (increments == kIncrementsMax) return std::nullopt;
  return Step{.verb = Verb::kIncrement, .key = key, .delta = int64_t{1} << increments};
}

std::optional<Step> LongWorkload::NextOfField() {
  const bool is_set = Below(2) == 0;
  const int number = Below(counts_.maps);
  const std::string key = CollectionKey(is_set, number);
  const std::string name = FieldName(Below(FieldCount(number)));
  const Key& collection = keys_[key];
  if (absl::c_any_of(collection.writes, [&](const Write& write) { return write.step.field == name; }))
    return std::nullopt;
  // Adding a member again would change nothing that a check can see.
  if (FieldOf(collection.settled, name) && (is_set || Below(2) == 0))
    return Step{is_set ? Verb::kRemove : Verb::kDeleteField, key, name};
  return Step{is_set ? Verb::kAdd : Verb::kPutField, key, name, is_set ? "" : NewText(kFieldBytes)};
}

// The text is random, so it identifies its write.
std::string LongWorkload::NewText(size_t bytes) {
  std::string text;
  while (text.size() < bytes) absl::StrAppendFormat(&text, "%016x", random_());
  return text;
}

void LongWorkload::Acknowledge(const Step& step, const Answer& answer, absl::Time now) {
  const std::lock_guard lock(mutex_);
  if (step.verb == Verb::kRead) return CheckRead(step, answer, now);
  if (step.verb == Verb::kRenew && !answer.found) return;  // An earlier attempt may have found the session.
  for (Write& write : keys_.at(step.key).writes) {
    const Step& sent = write.step;
    write.is_acknowledged |= sent.verb == step.verb && sent.field == step.field && sent.delta == step.delta;
  }
}

// The answering node has everything from before the last checkpoint, but may lack any write of this epoch.
void LongWorkload::CheckRead(const Step& step, const Answer& answer, absl::Time now) {
  const Key& key = keys_[step.key];
  const Stored stored = answer.found ? Stored(StoredValue{answer.text}) : std::nullopt;
  std::vector<const Step*> writes;
  for (const Write& write : key.writes) {
    if (HasLeftTrace(write.step, key.settled, stored)) writes.push_back(&write.step);
  }
  const model::Reading expected = Predict(ReadingOf(step.key, key.settled), writes);
  const model::Reading found = ReadingOf(step.key, stored);
  if (MayRead(expected, found, now) || wrong_reads_.size() == kWrongReadsMax) return;
  wrong_reads_.push_back(absl::StrCat(step.key, ": expected ", Show(expected), ", read ", Show(found)));
}

std::vector<std::string> LongWorkload::TakeWrongReads() {
  const std::lock_guard lock(mutex_);
  return std::exchange(wrong_reads_, {});
}

std::string LongWorkload::CheckKey(const std::string& name, const Key& key, const NodeContents& contents) {
  const Stored stored = Find(contents, name);
  std::vector<const Step*> writes;
  for (const Write& write : key.writes) {
    if (write.is_acknowledged || HasLeftTrace(write.step, key.settled, stored)) writes.push_back(&write.step);
  }
  const model::Reading settled = ReadingOf(name, key.settled);
  const model::Reading expected = Predict(settled, writes);
  const model::Reading found = ReadingOf(name, stored);
  if (!MayRead(expected, found, contents.end)) {
    return absl::StrCat("expected ", Show(expected), ", found ", Show(found), "; the last checkpoint had ",
                        Show(settled));
  }
  if (!stored) return "";
  const absl::Time earliest = ExpiryOf(expected) - kClockSlack;
  const absl::Time latest = ExpiryOf(Predict(settled, writes, contents.end)) + kClockSlack;
  if (stored->expires_at < earliest || stored->expires_at > latest) {
    return absl::StrCat("expected an expiry from ", absl::FormatTime(earliest), " to ",
                        absl::FormatTime(latest), ", found ", absl::FormatTime(stored->expires_at));
  }
  return found.IsExpired(absl::ToUnixMillis(contents.begin - kClockSlack)) ? "is visible after its expiry"
                                                                           : "";
}

std::vector<std::string> LongWorkload::Check(const NodeContents& contents) const {
  const std::lock_guard lock(mutex_);
  std::vector<std::string> differences;
  for (const auto& [name, key] : keys_) {
    const std::string difference = CheckKey(name, key, contents);
    if (!difference.empty()) differences.push_back(absl::StrCat(name, ": ", difference));
  }
  for (const auto& [name, stored] : contents.keys) {
    if (!keys_.contains(name)) differences.push_back(name + ": no client has written this value");
  }
  return differences;
}

void LongWorkload::Settle(const NodeContents& contents) {
  const std::lock_guard lock(mutex_);
  for (auto& [name, key] : keys_) key = {Find(contents, name)};
}

}  // namespace lamppost::chaos
