// The commands load and dump.
#include "clients/cli/bulk/bulk_commands.h"

#include <sys/stat.h>

#include <algorithm>
#include <chrono>
#include <functional>
#include <memory>
#include <thread>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "clients/cli/bulk/commands.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/client.h"
#include "services/common/error.h"
#include "services/common/signal_waiter.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::cli {
namespace {

// The longest time that a line waits until its batch is full.
constexpr int64_t kFlushMs = 200;
// How long to wait for the answers to unanswered batches after a signal.
constexpr int64_t kSignalGraceMs = 5000;

std::optional<uint64_t> RegularFileBytes(int fd) {
  struct stat info;
  if (fstat(fd, &info) != 0 || !S_ISREG(info.st_mode)) return std::nullopt;
  return static_cast<uint64_t>(info.st_size);
}

// Sends all lines to the loader. Returns an error if the input is invalid or unreadable. Returns OK at the
// end of the input, and also if a batch has failed: Loader::Finish reports that.
absl::Status Feed(client::TimeSource* time, LineReader* lines, Loader* loader, Progress* progress) {
  int64_t flushed_ms = time->NowMs();
  absl::string_view line;
  while (true) {
    const absl::StatusOr<bool> more = lines->Next(&line);
    if (!more.ok()) return more.status();
    if (!*more) return absl::OkStatus();
    if (absl::StripAsciiWhitespace(line).empty()) continue;
    auto operation = ParseEntryLine(line);
    if (!operation.ok()) return operation.status();
    if (!loader->Add(lines->line_number(), *std::move(operation))) return absl::OkStatus();
    if (const int64_t now_ms = time->NowMs(); now_ms - flushed_ms >= kFlushMs) {
      if (!loader->Flush()) return absl::OkStatus();
      flushed_ms = now_ms;
    }
    progress->Update(lines->bytes_read(), loader->lines_written());
  }
}

std::string Summary(const LoadEnd& end, int64_t elapsed_ms, OutputFormat format) {
  if (format == OutputFormat::kRaw) return absl::StrCat(end.lines_written, "\n");
  if (format == OutputFormat::kJson) {
    return absl::StrCat(Line({{"lines_written", end.lines_written},
                              {"batches", end.batches_written},
                              {"elapsed_ms", elapsed_ms}}),
                        "\n");
  }
  const double rate =
      static_cast<double>(end.lines_written) * 1000 / static_cast<double>(std::max<int64_t>(1, elapsed_ms));
  return absl::StrFormat("loaded %d lines in %.1f s, %.0f a second\n", end.lines_written,
                         static_cast<double>(elapsed_ms) / 1000, rate);
}

// Reports the failure, where it occurred, and how many lines have been written.
int ReportStop(Context* context, const LoadEnd& end, const absl::Status& status, const std::string& where) {
  const std::string unsure =
      end.lines_unsure == 0 ? "" : absl::StrCat(", and ", end.lines_unsure, " more may have been");
  Failure failure{WithMessage(status, absl::StrCat(where, ": ", status.message(), "; ", end.lines_written,
                                                   end.lines_written == 1 ? " line was" : " lines were",
                                                   " written", unsure)),
                  end.outcome == client::Outcome::kDone ? client::Outcome::kFailed : end.outcome,
                  end.request_id};
  failure.details["lines_written"] = end.lines_written;
  if (end.lines_unsure > 0) failure.details["lines_unsure"] = end.lines_unsure;
  return context->Report(failure);
}

// Loads from the file descriptor, or from the context's input stream if `fd` is -1.
int Load(Context* context, int fd) {
  SignalWaiter signals;  // Before gRPC starts threads.
  const int64_t started_ms = context->time().NowMs();
  const auto client = context->MakeClient();
  Loader loader(client.get(),
                {context->arguments().in_flight, context->RemainingMs(), context->arguments().replicas});
  Progress progress(context->io(), &context->time(), ProgressUnit::kBytes, RegularFileBytes(fd));
  LiveInput input(fd, [&loader] { return loader.Flush(); });
  const ReadFn read = [&input](char* buffer, size_t bytes_max) { return input.Read(buffer, bytes_max); };
  LineReader lines = fd < 0 ? LineReader(context->io().in) : LineReader(read);
  absl::Status end_of_input;
  LoadEnd end;
  std::thread reader([&] {
    end_of_input = Feed(&context->time(), &lines, &loader, &progress);
    end = loader.Finish();
    signals.Wake();
  });
  if (signals.Wait() == SignalWaiter::Woken::kBySignal) {
    input.Stop();
    loader.GiveUpIn(kSignalGraceMs);
  }
  reader.join();
  progress.Clear();
  if (!end.status.ok()) {
    return ReportStop(context, end, end.status,
                      absl::StrCat("lines ", end.first_line, " to ", end.last_line));
  }
  if (!end_of_input.ok()) {
    const absl::string_view place = absl::IsCancelled(end_of_input) ? "before line " : "line ";
    return ReportStop(context, end, BadLine(end_of_input, end_of_input.message()),
                      absl::StrCat(place, lines.line_number()));
  }
  return context->Print(Summary(end, context->time().NowMs() - started_ms, context->arguments().format));
}

}  // namespace

int RunLoad(Context* context) {
  const std::string& path = context->arguments().file;
  if (path == "-") return Load(context, context->io().in_fd);
  const absl::StatusOr<int> fd = OpenForReading(path);
  if (!fd.ok()) return context->ReportUsage(fd.status().message());
  return Load(context, *fd);
}

// The dump command.
namespace {

constexpr uint32_t kPageKeys = 10'000;

// Returns the total for the progress bar. Returns nullopt if the bar is off, the dump has a prefix, or the
// node does not answer.
std::optional<uint64_t> CountKeys(Context* context, client::Client* client) {
  if (context->io().progress == ProgressBar::kOff || !context->arguments().prefix.empty())
    return std::nullopt;
  client::CallOptions call;
  call.timeout_ms = std::min(context->RemainingMs().value_or(kDefaultTimeoutMs), kDefaultTimeoutMs);
  const auto status = client->Status(call);
  return status.ok() ? std::optional<uint64_t>(status.response.keys()) : std::nullopt;
}

struct DumpEnd {
  Failure failure;  // status is OK on success.
  uint64_t keys = 0;
  uint64_t bytes = 0;
};

// Appends the line of each key to the file.
DumpEnd Dump(Context* context, AtomicFile* file) {
  const auto client = context->MakeClient();
  Progress progress(context->io(), &context->time(), ProgressUnit::kKeys, CountKeys(context, client.get()));
  kv::v1::ScanRequest request;
  request.set_prefix(context->arguments().prefix);
  request.set_page_size(kPageKeys);
  client::ScanIterator scan(client.get(), request, context->RemainingMs());
  DumpEnd end;
  while (scan.Next()) {
    const std::string line = EntryLine(scan.entry());
    end.failure.status = file->Append(line);
    if (!end.failure.status.ok()) return end;
    ++end.keys;
    end.bytes += line.size();
    progress.Update(end.keys, end.keys);
  }
  end.failure = FailureOf(scan.end());
  return end;
}

}  // namespace

int RunDump(Context* context) {
  const Arguments& arguments = context->arguments();
  auto file = AtomicFile::Create(arguments.file);
  if (!file.ok()) return context->ReportUsage(file.status().message());
  DumpEnd end = Dump(context, file->get());
  if (end.failure.status.ok()) end.failure = Failure{(*file)->Commit()};
  if (!end.failure.status.ok()) return context->Report(end.failure);
  std::string summary =
      absl::StrCat("dumped ", end.keys, end.keys == 1 ? " key" : " keys", " to ", arguments.file);
  if (arguments.format == OutputFormat::kRaw) summary = absl::StrCat(end.keys);
  if (arguments.format == OutputFormat::kJson)
    summary = Line({{"keys", end.keys}, {"bytes", end.bytes}, {"file", arguments.file}});
  return context->PrintSummary(arguments.file, summary + "\n");
}

namespace {

constexpr auto kPollInterval = std::chrono::milliseconds(100);

size_t StoredBytes(const kv::v1::WriteOperation& operation) {
  // A node counts a changed map as a whole, and its size is not known here. So the change fills a batch.
  if (operation.has_update_map() || operation.has_update_set()) return kBatchBytesMax;
  return client::KeyOf(operation).size() + ValueBytes(operation.put().value());
}

// Gives `later` the effect of both operations, which have the same key. Returns false, and changes nothing,
// if one operation cannot replace both.
bool Absorb(const kv::v1::WriteOperation& earlier, kv::v1::WriteOperation* later) {
  if (client::HasCondition(earlier) || client::HasCondition(*later)) return false;
  if (later->has_put()) return true;
  if (!earlier.has_increment() || !later->has_increment()) return false;
  const kv::v1::IncrementOperation& first = earlier.increment();
  const kv::v1::IncrementOperation& second = later->increment();
  const bool has_same_ttl = first.ttl().seconds() == second.ttl().seconds() &&
                            first.ttl().nanos() == second.ttl().nanos() &&
                            first.if_no_expiry() == second.if_no_expiry();
  if (first.has_expires_at() || (first.has_ttl() && !has_same_ttl)) return false;
  int64_t sum = 0;
  if (__builtin_add_overflow(first.delta(), second.delta(), &sum)) return false;
  later->mutable_increment()->set_delta(sum);
  return true;
}

client::BulkOptions BulkOptionsOf(const client::Client& client, const LoaderOptions& options,
                                  std::function<void()> on_answer) {
  client::BulkOptions bulk;
  bulk.batches_max = static_cast<size_t>(options.in_flight);
  bulk.bytes_max = bulk.batches_max * kBatchBytesMax;
  bulk.replicas = options.replicas;
  bulk.timeout_ms = options.timeout_ms;
  if (client.options().timeout_ms) bulk.idle_timeout_ms = *client.options().timeout_ms;
  bulk.on_answer = [on_answer = std::move(on_answer)](const kv::v1::BulkWriteResponse&) { on_answer(); };
  return bulk;
}

}  // namespace

size_t ValueBytes(const kv::v1::Value& value) {
  size_t bytes = value.text().size() + value.data().size();
  for (const auto& [name, field] : value.map().fields()) bytes += kv::Field{name}.Size() + ValueBytes(field);
  for (const std::string& member : value.set().members()) bytes += kv::Field{member}.Size();
  return bytes;
}

Loader::Loader(client::Client* client, LoaderOptions options)
    : writer_(client, BulkOptionsOf(*client, options, [this] { OnAnswer(); })) {}

bool Loader::Add(uint64_t line, kv::v1::WriteOperation operation) {
  const size_t bytes = StoredBytes(operation);
  const bool full = filling_.operations.size() >= kBatchOperationsMax ||
                    (!filling_.operations.empty() && filling_.bytes + bytes > kBatchBytesMax);
  if (full && !Submit()) return false;
  const auto earlier = filling_.position_of.find(client::KeyOf(operation));
  if (earlier != filling_.position_of.end() && !Absorb(filling_.operations[earlier->second], &operation)) {
    if (!Submit()) return false;
  }
  if (filling_.lines == 0) filling_.first_line = line;
  filling_.last_line = line;
  ++filling_.lines;
  const auto [it, is_new] =
      filling_.position_of.try_emplace(client::KeyOf(operation), filling_.operations.size());
  if (is_new) {
    filling_.operations.emplace_back();
  } else {
    filling_.bytes -= StoredBytes(filling_.operations[it->second]);
  }
  filling_.bytes += bytes;
  filling_.operations[it->second] = std::move(operation);
  return true;
}

bool Loader::SharesKeysInFlight(const Batch& batch) const {
  return std::any_of(batch.position_of.begin(), batch.position_of.end(),
                     [this](const auto& entry) { return keys_in_flight_.contains(entry.first); });
}

bool Loader::Submit() {
  std::vector<kv::v1::WriteOperation> operations = std::move(filling_.operations);
  {
    std::unique_lock<std::mutex> lock(mutex_);
    while (SharesKeysInFlight(filling_)) {
      if (writer_.HasFailed()) return false;
      changed_.wait_for(lock, kPollInterval);
    }
    for (const auto& [key, position] : filling_.position_of) keys_in_flight_.insert(key);
    in_flight_.push_back(std::exchange(filling_, Batch()));
  }
  return writer_.Add(std::move(operations));
}

void Loader::OnAnswer() {
  std::lock_guard<std::mutex> lock(mutex_);
  const Batch& batch = in_flight_.front();
  lines_written_ += batch.lines;
  for (const auto& [key, position] : batch.position_of) keys_in_flight_.erase(key);
  in_flight_.pop_front();
  changed_.notify_all();
}

LoadEnd Loader::Finish() {
  Flush();
  const client::BulkEnd bulk = writer_.Finish();
  std::lock_guard<std::mutex> lock(mutex_);
  LoadEnd end;
  end.status = bulk.status;
  end.outcome = bulk.outcome;
  end.request_id = bulk.request_id;
  end.lines_written = lines_written_;
  end.batches_written = bulk.answered;
  if (bulk.status.ok() || in_flight_.empty()) return end;
  end.first_line = in_flight_.front().first_line;
  end.last_line = in_flight_.front().last_line;
  // The write is done at one node, but not at the requested number of replicas.
  if (bulk.outcome == client::Outcome::kPending) end.lines_written += in_flight_.front().lines;
  for (size_t i = 1; i < in_flight_.size() && i <= bulk.sent_unanswered; ++i) {
    end.lines_unsure += in_flight_[i].lines;
  }
  return end;
}

uint64_t Loader::lines_written() const {
  std::lock_guard<std::mutex> lock(mutex_);
  return lines_written_;
}

}  // namespace lamppost::cli
