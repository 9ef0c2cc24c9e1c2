#include "tests/bench/redis.h"

#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "absl/time/clock.h"
#include "tests/bench/keys.h"
#include "tests/bench/redis_calls.h"
#include "tests/integration/testing/ports.h"

namespace lamppost::bench {
namespace {

constexpr int64_t kReplicationDeadlineMs = 300'000;
constexpr absl::Duration kProxyStartLimit = absl::Seconds(30);

// Sends a command; `command` does not include the final line break. Returns as much of the answer as one read
// delivers, or an empty string if the server is unreachable.
std::string SendCommand(int port, const std::string& command) {
  const int fd = testing::ConnectToLoopback(port);
  if (fd < 0) return "";
  const timeval timeout{10, 0};  // A slow disk can delay writes by seconds.
  setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout));
  std::string answer;
  const std::string line = command + "\r\n";
  char buffer[8192];
  if (send(fd, line.data(), line.size(), MSG_NOSIGNAL) == static_cast<ssize_t>(line.size())) {
    const ssize_t size = read(fd, buffer, sizeof(buffer));
    if (size > 0) answer.assign(buffer, static_cast<size_t>(size));
  }
  close(fd);
  return answer;
}

// Returns the value of a line of INFO replication, or an empty string.
std::string ReplicationField(int port, absl::string_view name) {
  const std::string info = SendCommand(port, "INFO replication");
  for (absl::string_view line : absl::StrSplit(info, "\r\n")) {
    if (absl::ConsumePrefix(&line, name)) return std::string(line);
  }
  return "";
}

struct CsvFigures {
  double per_second = 0;
  double p50_ms = 0;
  double p99_ms = 0;
};

// Parses the output of redis-benchmark --csv: a header line with "test","rps",…,"p50_latency_ms",… and one
// line per test.
absl::StatusOr<CsvFigures> ParseCsv(const std::string& text, const std::string& command) {
  std::vector<std::string> names;
  for (absl::string_view line : absl::StrSplit(text, '\n', absl::SkipEmpty())) {
    std::vector<std::string> cells =
        absl::StrSplit(absl::StripSuffix(absl::StripPrefix(line, "\""), "\""), "\",\"");
    if (cells[0] == "test") names = cells;
    if (!absl::StartsWith(cells[0], command) || names.size() != cells.size()) continue;
    CsvFigures figures;
    for (size_t i = 0; i < cells.size(); ++i) {
      double* const into = names[i] == "rps"              ? &figures.per_second
                           : names[i] == "p50_latency_ms" ? &figures.p50_ms
                           : names[i] == "p99_latency_ms" ? &figures.p99_ms
                                                          : nullptr;
      if (into != nullptr && !absl::SimpleAtod(cells[i], into)) break;
    }
    if (figures.per_second > 0) return figures;
  }
  return absl::InternalError(absl::StrCat("redis-benchmark printed no results for ", command, ":\n", text));
}

absl::StatusOr<LoadResult> RunRedisBenchmark(const std::string& program, int port, const RedisLoad& load,
                                             uint64_t calls, const std::string& output_path) {
  std::filesystem::remove(output_path);
  const auto start = std::chrono::steady_clock::now();
  std::vector<std::string> argv = {program,
                                   "-p",
                                   absl::StrCat(port),
                                   "-n",
                                   absl::StrCat(calls),
                                   "-c",
                                   absl::StrCat(load.connections),
                                   "-P",
                                   absl::StrCat(load.pipeline),
                                   "-r",
                                   absl::StrCat(load.keys),
                                   "--csv"};
  argv.insert(argv.end(), load.command.begin(), load.command.end());
  auto process = testing::Process::Start({.command = argv, .output_path = output_path});
  if (!process.ok()) return process.status();
  if ((*process)->Wait(absl::InfiniteDuration()).value() != 0) return (*process)->CheckRunning();
  const absl::StatusOr<CsvFigures> figures = ParseCsv(testing::ReadFile(output_path), load.command[0]);
  if (!figures.ok()) return figures.status();
  LoadResult result;
  result.calls = calls;
  result.seconds = std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
  result.calls_per_second = figures->per_second;
  result.p50_us = figures->p50_ms * 1000;
  result.p99_us = figures->p99_ms * 1000;
  return result;
}

}  // namespace

Contender RedisBenchmarkOf(std::string name, const RedisPrograms& programs, int port, const RedisLoad& load,
                           const std::string& directory) {
  Contender contender;
  contender.name = std::move(name);
  // redis-benchmark takes a number of calls instead of a duration, so each round uses the previous rate.
  contender.run = [=, per_second = 30'000.0](int64_t duration_ms) mutable {
    const double calls = std::max(1000.0, per_second * static_cast<double>(duration_ms) / 1000);
    absl::StatusOr<LoadResult> result = RunRedisBenchmark(
        programs.benchmark, port, load, static_cast<uint64_t>(calls), directory + "/redis-benchmark.csv");
    if (result.ok()) per_second = result->calls_per_second;
    return result;
  };
  return contender;
}

absl::Status FillWithCommands(int port, const RedisWords& command, uint64_t count,
                              const std::function<RedisWords(uint64_t)>& item_at) {
  constexpr size_t kCommandBytes = 100'000;
  RedisConnection connection(port);
  absl::Status status;
  for (uint64_t next = 0; status.ok() && next < count;) {
    RedisWords words = command;
    for (size_t bytes = 0; bytes < kCommandBytes && next < count; ++next) {
      for (std::string& word : item_at(next)) bytes += words.emplace_back(std::move(word)).size();
    }
    status = connection.Call(RedisCall().Add(words));
  }
  return status;
}

absl::Status FillWithMset(int port, const KeySpace& space,
                          const std::function<std::string(uint64_t)>& key_at) {
  Random random(1);
  return FillWithCommands(port, {"MSET"}, space.keys, [&](uint64_t index) {
    return RedisWords{key_at(index), RandomValue(space.value_bytes, &random)};
  });
}

std::string ChangingValue(size_t bytes) {
  constexpr absl::string_view kDigits = "__rand_int__";
  Random random(1);
  std::string text;
  while (text.size() + kDigits.size() < bytes) text.push_back(static_cast<char>('a' + random.Below(26)));
  return absl::StrCat(text, kDigits);
}

std::string RedisBenchmarkDigits(uint64_t index) {
  return absl::StrFormat("%012d", index);
}

std::string RedisBenchmarkKeyAt(uint64_t index) {
  return "key:" + RedisBenchmarkDigits(index);
}

absl::StatusOr<Haproxy> StartHaproxy(const std::string& program, int server_port, int connections,
                                     const std::string& directory) {
  const absl::StatusOr<int> port = testing::ReservePort();
  if (!port.ok()) return port.status();
  const std::string config = directory + "/haproxy.cfg";
  // The connections of the previous round may still be closing.
  std::ofstream(config) << "global\n maxconn " << 2 * connections << "\n"
                        << "listen redis\n mode tcp\n bind 127.0.0.1:" << *port << "\n"
                        << " timeout connect 10s\n timeout client 1h\n timeout server 1h\n"
                        << " server primary 127.0.0.1:" << server_port << "\n";
  auto process = testing::Process::Start(
      {.command = {program, "-db", "-f", config}, .output_path = directory + "/haproxy.log"});
  if (!process.ok()) return process.status();
  const absl::Time deadline = absl::Now() + kProxyStartLimit;
  while (SendCommand(*port, "PING") != "+PONG\r\n") {
    if (absl::Status status = (*process)->CheckRunning(); !status.ok()) return status;
    if (absl::Now() > deadline) return absl::DeadlineExceededError("HAProxy does not forward a PING");
    absl::SleepFor(absl::Milliseconds(10));
  }
  return Haproxy{*std::move(process), *port};
}

absl::StatusOr<std::unique_ptr<RedisServers>> RedisServers::Start(const RedisPrograms& programs,
                                                                  const std::string& directory, int replicas,
                                                                  const std::string& appendfsync,
                                                                  Environment environment) {
  absl::StatusOr<std::vector<int>> ports = testing::ReservePorts(1 + kReplicasMax);
  if (!ports.ok()) return ports.status();
  std::unique_ptr<RedisServers> servers(
      new RedisServers(programs, directory, appendfsync, *std::move(ports)));
  servers->environment_ = std::move(environment);
  for (int i = 0; i <= replicas; ++i) {
    if (absl::Status status = servers->StartServer(); !status.ok()) return status;
  }
  if (absl::Status status = servers->WaitConverged(); !status.ok()) return status;
  return servers;
}

absl::Status RedisServers::StartServer() {
  const std::string own = absl::StrCat(directory_, "/r", processes_.size());
  std::filesystem::create_directories(own);
  std::vector<std::string> argv = {
      programs_.server, "--port", absl::StrCat(ports_[processes_.size()]), "--bind", "127.0.0.1",
      "--dir",          own};
  if (absl::EndsWith(programs_.server, "kvrocks")) {
    argv.insert(argv.end(), {"--rocksdb.write_options.sync", appendfsync_ == "always" ? "yes" : "no"});
    if (!processes_.empty()) argv.insert(argv.end(), {"--slaveof", absl::StrCat("127.0.0.1 ", ports_[0])});
  } else {
    // By default, a master waits 5 s for more replicas before it sends its data to a new one.
    argv.insert(argv.end(), {"--appendonly", "yes", "--appendfsync", appendfsync_,
                             "--repl-diskless-sync-delay", "0", "--save", ""});
    if (!processes_.empty()) argv.insert(argv.end(), {"--replicaof", "127.0.0.1", absl::StrCat(ports_[0])});
  }
  auto process = testing::Process::Start(
      {.command = argv, .environment = environment_, .output_path = absl::StrCat(own, ".log")});
  if (!process.ok()) return process.status();
  processes_.push_back(*std::move(process));
  return absl::OkStatus();
}

absl::Status RedisServers::AddReplica() {
  absl::Status status = StartServer();
  return status.ok() ? WaitConverged() : status;
}

absl::Status RedisServers::WaitConverged() {
  const absl::Time deadline = absl::Now() + absl::Milliseconds(kReplicationDeadlineMs);
  while (absl::Now() < deadline) {
    for (const auto& process : processes_) {
      if (absl::Status status = process->CheckRunning(); !status.ok()) return status;
    }
    if (HaveConverged()) return absl::OkStatus();
    absl::SleepFor(absl::Milliseconds(10));
  }
  return absl::DeadlineExceededError(absl::StrCat(
      "the Redis replicas do not have all data of the master after ", kReplicationDeadlineMs, " ms"));
}

bool RedisServers::HaveConverged() const {
  const std::string offset = ReplicationField(ports_[0], "master_repl_offset:");
  if (offset.empty()) return false;
  for (size_t i = 1; i < processes_.size(); ++i) {
    if (ReplicationField(ports_[i], "master_link_status:") != "up") return false;
    if (ReplicationField(ports_[i], "slave_repl_offset:") != offset) return false;
  }
  return true;
}

absl::Status RedisServers::Fill(const KeySpace& space) {
  // A rewrite of the append-only file would delay the copy to a new replica.
  SendCommand(ports_[0], "CONFIG SET auto-aof-rewrite-percentage 0");
  return FillWithMset(ports_[0], space, KeyAt);
}

double RedisServers::CpuSeconds() const {
  double seconds = 0;
  for (const auto& process : processes_) seconds += process->CpuSeconds();
  return seconds;
}

uint64_t RedisServers::WrittenBytes() const {
  uint64_t bytes = 0;
  for (const auto& process : processes_) bytes += BytesWrittenBy(process->pid());
  return bytes;
}

}  // namespace lamppost::bench
