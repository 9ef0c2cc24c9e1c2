#include "services/server/limits/connection_guard.h"

#include <arpa/inet.h>
#include <linux/tcp.h>
#include <malloc.h>
#include <netinet/in.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <time.h>

#include <algorithm>
#include <functional>
#include <tuple>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/common/host.h"
#include "services/common/resources.h"
#include "services/server/limits/network_turns.h"

// gperftools' malloc, if linked, keeps freed memory. glibc returns it through malloc_trim.
extern "C" __attribute__((weak)) void MallocExtension_ReleaseFreeMemory();

namespace lamppost {
namespace {

// The process does not allocate memory faster than this: 4 GiB per second.
constexpr uint64_t kGrowthBytesPerMs = uint64_t{4} << 20;
// The processor time between two checks for floods. The second limit keeps their own share small.
constexpr absl::Duration kFloodCheckTime = absl::Milliseconds(20);
constexpr absl::Duration kFloodCheckTimeForAConnection = absl::Microseconds(100);
// A write causes most of its work after it has arrived, so traffic can explain this much later work.
constexpr absl::Duration kCreditMax = absl::Milliseconds(250);
// The steady rate of Connection::excess_bytes.
constexpr uint64_t kSteadyBytesForACheck = 1 << 20;

void ReleaseFreeMemory() {
  if (MallocExtension_ReleaseFreeMemory != nullptr) {
    MallocExtension_ReleaseFreeMemory();
  } else {
    malloc_trim(0);
  }
}

// Returns 0 if the descriptor is not a socket.
uint64_t CookieOf(int fd) {
  uint64_t cookie = 0;
  socklen_t size = sizeof(cookie);
  return getsockopt(fd, SOL_SOCKET, SO_COOKIE, &cookie, &size) == 0 ? cookie : 0;
}

tcp_info InfoOf(int fd) {
  tcp_info info = {};
  socklen_t size = sizeof(info);
  getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size);
  return info;
}

// Returns the bytes that have arrived and that the socket's owner has not read yet.
uint64_t WaitingBytes(int fd) {
  int bytes = 0;
  return ioctl(fd, FIONREAD, &bytes) == 0 ? bytes : 0;
}

// Returns for how long the client has been idle. A client whose bytes are unread is waiting for the server,
// so it is not idle. A client that has closed its side is the most idle of all.
uint32_t IdleMs(int fd) {
  constexpr uint8_t kCloseWait = 8;  // TCP_CLOSE_WAIT of <netinet/tcp.h>, which conflicts with <linux/tcp.h>.
  const tcp_info info = InfoOf(fd);
  if (info.tcpi_state == kCloseWait) return UINT32_MAX;
  return WaitingBytes(fd) > 0 ? 0 : info.tcpi_last_data_recv;
}

// Whether the other host has stopped answering. Silence alone does not show that: while a client reads
// nothing, the kernel asks its host less and less often, in the end every two minutes.
//
// | the client's window | the kernel sends | the host is dead after a long silence and                |
// | is closed           | probes           | three probes in a row without an answer                  |
// | is open             | the data again   | three retransmissions, and a silence beyond their pause  |
bool IsHostDead(int fd) {
  constexpr uint32_t kSilenceMs = 30'000;
  constexpr uint32_t kAnswerMs = 3000;
  constexpr int kAttempts = 3;
  const tcp_info info = InfoOf(fd);
  if (info.tcpi_last_ack_recv < kSilenceMs) return false;
  const uint32_t pause_ms = info.tcpi_rto / 1000 * 9 / 8;  // The kernel's timers can be late by an eighth.
  return info.tcpi_probes >= kAttempts ||
         (info.tcpi_retransmits >= kAttempts && info.tcpi_last_ack_recv > pause_ms + kAnswerMs);
}

bool IsOpen(int fd, uint64_t cookie) {
  return cookie != 0 && CookieOf(fd) == cookie;
}

// Disconnects the socket, so that its owner reads the end of the stream. Unlike shutdown(), this also drops
// the data that has already arrived; see connect(2).
void ResetSocket(int fd) {
  sockaddr nowhere = {};
  nowhere.sa_family = AF_UNSPEC;
  if (connect(fd, &nowhere, sizeof(nowhere)) != 0) shutdown(fd, SHUT_RDWR);  // A Unix socket.
}

// While this is on, the kernel sends only full packets, and all others after 200 ms. No effect on descriptors
// that are not TCP sockets.
void SetCork(int fd, int is_on) {
  setsockopt(fd, IPPROTO_TCP, TCP_CORK, &is_on, sizeof(is_on));
}

}  // namespace

absl::Duration ProcessorTime() {
  timespec used = {};
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
  return absl::DurationFromTimespec(used);
}

std::string PeerOf(int fd) {
  sockaddr_storage storage = {};
  socklen_t size = sizeof(storage);
  if (getpeername(fd, reinterpret_cast<sockaddr*>(&storage), &size) != 0) return "";
  if (storage.ss_family == AF_UNIX) return absl::StrCat("unix:local:", CookieOf(fd));
  char host[INET6_ADDRSTRLEN] = {};
  const auto& v4 = reinterpret_cast<const sockaddr_in&>(storage);
  const auto& v6 = reinterpret_cast<const sockaddr_in6&>(storage);
  const int port = ntohs(v4.sin_port);  // At the same place in both families.
  if (storage.ss_family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&v6.sin6_addr)) {
    inet_ntop(AF_INET6, &v6.sin6_addr, host, sizeof(host));
    const std::string scope = v6.sin6_scope_id == 0 ? "" : absl::StrCat("%25", v6.sin6_scope_id);
    return absl::StrCat("ipv6:%5B", host, scope, "%5D:", port);
  }
  const void* address =
      storage.ss_family == AF_INET6 ? &v6.sin6_addr.s6_addr[12] : static_cast<const void*>(&v4.sin_addr);
  inet_ntop(AF_INET, address, host, sizeof(host));
  return absl::StrCat("ipv4:", host, ":", port);
}

ConnectionGuard::ConnectionGuard(ConnectionGuardOptions options)
    : options_(options), thread_([this] { Run(); }) {}

ConnectionGuard::~ConnectionGuard() {
  {
    absl::MutexLock lock(&mutex_);
    stopping_ = true;
  }
  thread_.join();
}

bool ConnectionGuard::HasCapacity() const {
  absl::MutexLock lock(&mutex_);
  return Number() < options_.connections_max;
}

std::string ConnectionGuard::Add(int fd, absl::string_view prefix) {
  const std::string name = absl::StrCat(prefix, PeerOf(fd));
  absl::MutexLock lock(&mutex_);
  has_new_ = true;
  has_unauthenticated_ = true;
  Connection& connection = connections_[name];
  // A client can use one port for two addresses of this server. One of its connections would have no limits.
  if (IsOpen(connection.fd, connection.cookie) && !PeerOf(connection.fd).empty()) {
    ResetSocket(fd);
    return "";
  }
  exempt_ -= connection.is_exempt;
  connection = {fd, CookieOf(fd), NetworkOf(fd)};
  return name;
}

bool ConnectionGuard::IsUnauthenticated(absl::string_view peer) const {
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  return it == connections_.end() || it->second.is_unauthenticated;
}

void ConnectionGuard::OnCertificateRefused(absl::string_view peer) {
  constexpr absl::Duration kRecent = absl::Seconds(20);
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it == connections_.end() ||
      (it->second.is_unauthenticated && absl::Now() < it->second.added_at + kRecent))
    return;
  Close(&*it, "its certificate is not accepted; connect again with a new one");
}

void ConnectionGuard::SetCloser(absl::string_view peer, Closer closer) {
  absl::MutexLock lock(&mutex_);
  if (const auto it = connections_.find(peer); it != connections_.end())
    it->second.closer = std::move(closer);
}

void ConnectionGuard::DropClosers() {
  absl::MutexLock lock(&mutex_);
  for (auto& [peer, connection] : connections_) connection.closer = nullptr;
}

void ConnectionGuard::Trust(absl::FunctionRef<std::string()> peer) {
  if (!has_unauthenticated_) return;
  const std::string name = peer();
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(name);
  if (it != connections_.end() && std::exchange(it->second.is_unauthenticated, false))
    it->second.trust_number = ++last_trust_number_;
}

void ConnectionGuard::ForgetClient(absl::string_view peer) {
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it == connections_.end()) return;
  Connection& connection = it->second;
  has_unauthenticated_ = connection.is_unauthenticated = true;
  connection.is_reset = false;
  connection.outbound_fd = -1;
  connection.sent_bytes_before = InfoOf(connection.fd).tcpi_bytes_received;
}

void ConnectionGuard::Exempt(absl::string_view peer) {
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it != connections_.end() && !std::exchange(it->second.is_exempt, true)) ++exempt_;
}

void ConnectionGuard::SetOutbound(absl::string_view peer, int fd) {
  absl::MutexLock lock(&mutex_);
  if (const auto it = connections_.find(peer); it != connections_.end()) it->second.outbound_fd = fd;
}

std::shared_ptr<void> ConnectionGuard::ProtectLink(absl::string_view peer) {
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it == connections_.end()) return nullptr;
  if (std::exchange(it->second.is_unauthenticated, false)) it->second.trust_number = ++last_trust_number_;
  std::shared_ptr<void> link = it->second.link.lock();
  if (link == nullptr) it->second.link = link = std::make_shared<char>();
  return link;
}

bool ConnectionGuard::AdmitToGrpc(int fd) {
  const std::string peer = PeerOf(fd);
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(peer);
  if (it == connections_.end()) return true;  // The client has disconnected.
  const auto offences = offences_.find(it->second.network);
  const bool is_held = offences != offences_.end() && offences->second.strikes >= options_.floods.strikes_max;
  // No connection waits for more than one hold, or repeated floods would shut out all users of a proxy.
  it->second.is_grpc = !is_held || absl::Now() >= it->second.added_at + options_.floods.hold;
  return it->second.is_grpc;
}

uint64_t ConnectionGuard::SampleCall() {
  constexpr uint64_t kCallsForASample = 16;
  if (has_suspects_.load(std::memory_order_relaxed)) return 1;
  return calls_.fetch_add(1, std::memory_order_relaxed) % kCallsForASample == 0 ? kCallsForASample : 0;
}

void ConnectionGuard::CountAnswers(uint64_t count, absl::FunctionRef<std::string()> peer) {
  answers_.fetch_add(count, std::memory_order_relaxed);
  if (!has_suspects_.load(std::memory_order_relaxed)) return;
  const std::string address = peer();
  absl::MutexLock lock(&mutex_);
  const auto it = connections_.find(address);
  if (it == connections_.end()) return;
  it->second.strikes = 0;
  it->second.excess_bytes = 0;
}

void ConnectionGuard::Close(absl::string_view peer, const std::string& why) {
  absl::MutexLock lock(&mutex_);
  if (const auto it = connections_.find(peer); it != connections_.end()) Close(&*it, why);
}

// A connection may be closed in the meantime. Its descriptor can then belong to a new socket, for which the
// last loop changes nothing.
void ConnectionGuard::SendTogether(size_t messages, absl::FunctionRef<void()> send) {
  // With fewer messages for each connection, the additional system calls cost more than they save.
  constexpr size_t kMessagesForAConnection = 2;
  std::vector<int> corked;
  if (mutex_.TryLock()) {
    if (messages >= kMessagesForAConnection * connections_.size()) {
      for (const auto& [peer, connection] : connections_) corked.push_back(connection.fd);
    }
    mutex_.Unlock();
  }
  for (const int fd : corked) SetCork(fd, 1);
  send();
  for (const int fd : corked) SetCork(fd, 0);
}

void ConnectionGuard::Close(Entry* entry, const std::string& why) {
  auto& [peer, connection] = *entry;
  if (!IsOpen(connection.fd, connection.cookie) || std::exchange(connection.is_reset, true)) return;
  if (connection.closer) return connection.closer(why);
  log_.Add(peer, why);
  ResetSocket(connection.fd);
}

void ConnectionGuard::Run() {
  while (true) {
    {
      absl::MutexLock lock(&mutex_);
      if (!AwaitCheck()) return;
      CheckNumber();
      CheckHosts();
    }
    CheckMemory();
    CheckFloods();
  }
}

bool ConnectionGuard::AwaitCheck() {
  // With fewer connections, CheckNumber has nothing to do.
  const auto is_crowded = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) {
    return stopping_ || Number() > options_.connections_max / 2;
  };
  const bool is_alert = absl::Now() < alert_until_;
  if (pause_ms_ > options_.interval_ms && !is_alert && !is_crowded()) {
    mutex_.AwaitWithTimeout(absl::Condition(&is_crowded), absl::Milliseconds(pause_ms_));
  } else {
    mutex_.AwaitWithTimeout(absl::Condition(&stopping_), absl::Milliseconds(options_.interval_ms));
  }
  return !stopping_;
}

void ConnectionGuard::ChargeNetwork(uint64_t network, int strikes) {
  Offences& offences = offences_[network];
  offences.strikes = std::min(offences.strikes + strikes, options_.floods.strikes_max);
  offences.until = absl::Now() + options_.floods.hold;
}

void ConnectionGuard::DropClosed() {
  for (auto it = connections_.begin(); it != connections_.end();) {
    const auto each = it++;
    const Connection& connection = each->second;
    if (IsOpen(connection.fd, connection.cookie)) continue;
    if (connection.strikes > 0 && !connection.is_reset) ChargeNetwork(connection.network, connection.strikes);
    exempt_ -= connection.is_exempt;
    connections_.erase(each);
  }
  has_unauthenticated_ = std::any_of(connections_.begin(), connections_.end(),
                                     [](const Entry& entry) { return entry.second.is_unauthenticated; });
}

void ConnectionGuard::CheckNumber() {
  const bool is_due = std::exchange(has_new_, false) || Number() >= options_.connections_max;
  if (!is_due || Number() <= options_.connections_max / 2) return;
  DropClosed();
  const size_t keep = options_.connections_max - options_.connections_max / 4;
  std::vector<Entry*> established;
  std::vector<Entry*> newcomers;
  for (Entry& entry : connections_) {
    if (!entry.second.is_reset && !entry.second.is_exempt)
      (entry.second.is_unauthenticated ? newcomers : established).push_back(&entry);
  }
  std::ranges::sort(established, {}, [](const Entry* entry) { return entry->second.trust_number; });
  for (; established.size() > keep; established.pop_back()) {
    if (established.back()->second.MayBeClosed()) newcomers.push_back(established.back());
  }
  Trim(newcomers, std::max(keep - established.size(), options_.connections_max / 8));
}

void ConnectionGuard::Trim(const std::vector<Entry*>& group, size_t keep) {
  const size_t keep_of_network = options_.connections_max / 2;
  if (group.size() <= std::min(keep, keep_of_network)) return;
  struct Candidate {
    uint64_t network;
    uint32_t idle_ms;
    Entry* entry;
    size_t rank = 0;  // Within its network; the most active first.
  };
  std::vector<Candidate> candidates;
  for (Entry* const entry : group)
    candidates.push_back({entry->second.network, IdleMs(entry->second.fd), entry});
  std::sort(candidates.begin(), candidates.end(), [](const Candidate& a, const Candidate& b) {
    return std::tie(a.network, a.idle_ms) < std::tie(b.network, b.idle_ms);
  });
  for (size_t i = 1; i < candidates.size(); ++i) {
    if (candidates[i].network == candidates[i - 1].network) candidates[i].rank = candidates[i - 1].rank + 1;
  }
  std::sort(candidates.begin(), candidates.end(), [](const Candidate& a, const Candidate& b) {
    return std::tie(a.rank, a.idle_ms) > std::tie(b.rank, b.idle_ms);
  });
  // Resets a few more than necessary, so that not every new connection triggers a full check.
  const size_t excess = candidates.size() > keep ? candidates.size() - keep + keep / 8 : 0;
  const std::string why =
      absl::StrCat("too many connections: the server allows ", options_.connections_max,
                   "; use fewer, or raise --memory-bytes-max and the limit of open files");
  for (size_t i = 0; i < candidates.size() && (i < excess || candidates[i].rank >= keep_of_network); ++i)
    Close(candidates[i].entry, why);
}

void ConnectionGuard::CheckHosts() {
  constexpr uint64_t kIntervalMs = 3000;
  if (MonotonicMs() < hosts_checked_ms_ + kIntervalMs) return;
  hosts_checked_ms_ = MonotonicMs();
  for (Entry& entry : connections_) {
    const Connection& connection = entry.second;
    if (!connection.MayBeClosed()) continue;
    if (IsHostDead(connection.fd) || (connection.outbound_fd >= 0 && IsHostDead(connection.outbound_fd)))
      Close(&entry, "the other host no longer responds");
  }
}

void ConnectionGuard::CheckMemory() {
  const uint64_t bytes_max = options_.process_bytes_max;
  // Predicts the memory after the next check, when the owners have noticed the resets.
  const auto expect = [&] {
    const uint64_t bytes = ResidentBytes();
    usual_bytes_ = std::min(bytes, (15 * usual_bytes_ + bytes) / 16);
    return bytes + std::min(bytes - usual_bytes_, bytes_max / 6);
  };
  uint64_t expected_bytes = expect();
  // First returns freed memory to the system, which may suffice: each phase of a large command frees much.
  if (expected_bytes > bytes_max / 8 * 7) {
    ReleaseFreeMemory();
    expected_bytes = expect();
  }
  const bool is_short = expected_bytes > bytes_max;
  pause_ms_ = is_short ? 0 : std::min((bytes_max - expected_bytes) / kGrowthBytesPerMs, options_.recent_ms);
  const absl::Time now = absl::Now();
  if (!is_short && now < sent_bytes_taken_ + absl::Milliseconds(options_.recent_ms)) return;

  absl::MutexLock lock(&mutex_);
  DropClosed();
  if (is_short) return CloseSenders(expected_bytes - bytes_max, now);
  sent_bytes_taken_ = now;
  // All bytes of an unauthenticated client count, because it can fill the memory slowly, too.
  for (auto& [peer, connection] : connections_) {
    if (!connection.is_unauthenticated)
      connection.sent_bytes_before = InfoOf(connection.fd).tcpi_bytes_received;
  }
}

void ConnectionGuard::CloseSenders(uint64_t excess_bytes, absl::Time now) {
  std::vector<std::tuple<bool, uint64_t, Entry*>> senders;
  for (Entry& entry : connections_) {
    const Connection& connection = entry.second;
    const uint64_t sent_bytes = InfoOf(connection.fd).tcpi_bytes_received - connection.sent_bytes_before;
    if (connection.MayBeClosed() && sent_bytes >= options_.sent_bytes_min)
      senders.emplace_back(connection.is_unauthenticated, sent_bytes, &entry);
  }
  std::sort(senders.begin(), senders.end(), std::greater<>());
  const std::string why =
      absl::StrCat("memory is low: the process is reaching --memory-bytes-max, ", options_.process_bytes_max,
                   " bytes; send less at once, or raise that option");
  // The memory of closed unauthenticated clients takes time to return, so the other clients are spared for a
  // while. Far above the limit, they are not spared. Otherwise a few unauthenticated clients could shield a
  // client that fills the memory.
  const bool is_far_above = excess_bytes > options_.process_bytes_max / 2;
  // The server's own work, such as a large Redis command, can grow fast but stays within the limit. Clients
  // that have sent little in total are not its cause.
  uint64_t grpc_bytes = 0;
  for (const auto& [is_unauthenticated, sent_bytes, entry] : senders)
    grpc_bytes += entry->second.is_grpc ? sent_bytes : 0;
  const bool is_own_work =
      grpc_bytes < options_.process_bytes_max / 128 && ResidentBytes() <= options_.process_bytes_max;
  size_t closed = 0;
  for (const auto& [is_unauthenticated, sent_bytes, entry] : senders) {
    if (!is_unauthenticated && is_own_work) return;
    // Redis and HTTP requests have limits of their own, so they are hardly the cause.
    if (!is_unauthenticated && !entry->second.is_grpc && !is_far_above) continue;
    if (closed++ >= options_.senders_min && excess_bytes == 0) return;
    if (is_unauthenticated) unauthenticated_blamed_until_ = now + absl::Milliseconds(options_.recent_ms);
    if (!is_unauthenticated && now < unauthenticated_blamed_until_ && !is_far_above) return;
    excess_bytes -= std::min(excess_bytes, sent_bytes);
    Close(entry, why);
  }
}

bool ConnectionGuard::Observe(Connection* connection, absl::Duration* explained) const {
  // In this order, bytes that arrive in between do not look as if they had been read.
  const uint64_t sent_bytes =
      std::max<uint64_t>(InfoOf(connection->fd).tcpi_bytes_received, connection->sent_bytes);
  const uint64_t waiting_bytes = std::min(WaitingBytes(connection->fd), sent_bytes);
  const uint64_t new_bytes = sent_bytes - connection->sent_bytes;
  // Also looks at the last check, because gRPC can read all data at once and then work on it for a long time.
  const bool has_waited = std::max(waiting_bytes, connection->sent_bytes - connection->read_bytes) >=
                          options_.floods.waiting_bytes_min;
  const uint64_t read_bytes = std::max(sent_bytes - waiting_bytes, connection->read_bytes);
  const bool was_read = read_bytes > connection->read_bytes;
  // Bytes explain work when the owner reads them, not on arrival, because a full socket gets no new ones.
  *explained += (read_bytes - connection->read_bytes) * options_.floods.byte_cost;
  connection->sent_bytes = sent_bytes;
  connection->read_bytes = read_bytes;
  if (!connection->is_grpc || !connection->link.expired()) return false;

  const uint64_t excess_bytes =
      std::max(connection->excess_bytes + new_bytes, kSteadyBytesForACheck) - kSteadyBytesForACheck;
  // Counting begins only now, because the guard may have missed the answers to the earlier bytes.
  connection->excess_bytes =
      connection->excess_bytes == 0 ? std::min<uint64_t>(excess_bytes, 1) : excess_bytes;
  if (has_waited) return was_read;
  if (connection->strikes > 0) --connection->strikes;
  return false;
}

// Checks are spaced by processor time, so a slow or busy machine causes no strikes.
void ConnectionGuard::CheckFloods() {
  const FloodLimits& limits = options_.floods;
  const absl::Duration used = limits.processor_time() - processor_time_;
  const absl::Time now = absl::Now();
  absl::MutexLock lock(&mutex_);
  absl::erase_if(offences_, [now](const auto& each) { return each.second.until <= now; });
  if (used < std::max(kFloodCheckTime, connections_.size() * kFloodCheckTimeForAConnection)) return;
  processor_time_ += used;
  DropClosed();

  absl::Duration explained = credit_ + answers_.exchange(0, std::memory_order_relaxed) * limits.answer_cost;
  std::vector<Connection*> busy;
  for (auto& [peer, connection] : connections_) {
    if (!connection.is_reset && Observe(&connection, &explained)) busy.push_back(&connection);
  }
  if (used > explained) {
    for (Connection* const connection : busy) connection->strikes += 2;
  }
  credit_ = std::clamp(explained - used, absl::ZeroDuration(), kCreditMax);

  bool has_suspects = false;
  for (Entry& entry : connections_) {
    const Connection& connection = entry.second;
    if (!connection.MayBeClosed() || (connection.strikes == 0 && connection.excess_bytes == 0)) continue;
    has_suspects = true;
    alert_until_ = now + 2 * limits.hold;  // A flood is likely to resume after the hold.
    if (connection.strikes >= limits.strikes_max ||
        connection.excess_bytes > options_.process_bytes_max / 4) {
      Close(&entry, "flood of frames: the connection causes much work and completes no authorised call");
      ChargeNetwork(connection.network, limits.strikes_max);
    }
  }
  has_suspects_.store(has_suspects, std::memory_order_relaxed);
}

}  // namespace lamppost
