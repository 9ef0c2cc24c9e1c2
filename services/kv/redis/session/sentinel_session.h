// One client of the Sentinel port, from its requests to their replies (docs/reference/failover.md). It knows
// no socket.
//
// Both nodes name the primary as the master, and list each other as a sentinel. Some clients replace their
// own list by that answer, so it never leaves the other node out, or marks it as down. There are no replicas
// to read from, because the replica forwards its clients.
//
// The port shares nothing with the sessions of the Redis port: no keys, channels or users. It has nothing to
// protect, so it accepts any password, and checks none.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_SENTINEL_SESSION_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_SENTINEL_SESSION_H_

#include <cstddef>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/common/address.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {

class SentinelSession {
 public:
  // With these limits, the memory of a client stays below kIdleClientBytesMax.
  static constexpr size_t kRequestBytesMax = size_t{4} << 10;
  static constexpr size_t kNameBytesMax = 128;  // Of a master, a channel or a pattern.
  static constexpr size_t kSubscriptionsMax = 16;

  enum class Master {
    kSelf,
    kPeer,
    kAwaited,  // There is none, but this node will soon know one.
    kUnknown,  // Only the other node may know one.
  };
  static bool IsNode(Master master) { return master == Master::kSelf || master == Master::kPeer; }

  // The present state of the pair, with the addresses for this client.
  struct View {
    Master master = Master::kAwaited;
    Address own_redis;
    Address own_sentinel;
    std::optional<Address> peer_redis;
    std::optional<Address> peer_sentinel;

    bool HasMaster() const { return IsNode(master); }
    const Address& MasterAddress() const {
      return master == Master::kPeer && peer_redis ? *peer_redis : own_redis;
    }
  };

  // name: the master's name, until the client asks for another one.
  explicit SentinelSession(std::string name) : name_(std::move(name)) {}

  // Consumes *input up to the end of the next request, and appends the reply to *output. REQUIRES: !IsOver.
  void Answer(absl::string_view* input, const View& view, std::string* output);
  // Appends the messages about a new master for each subscription that they match, if there is a master.
  void Announce(const View& view, std::string* output) const;
  // Whether the client has sent QUIT or an invalid request. Disconnect it after the output.
  bool IsOver() const { return is_over_; }

 private:
  enum class Kind { kChannel, kPattern };

  void Run(const Request& request, const View& view, Reply* reply);
  void Greet(const Request& request, Reply* reply);
  void Hello(const Request& request, Reply* reply);
  void AnswerQuestion(const Request& request, const View& view, Reply* reply);
  void DescribeMaster(const View& view, Reply* reply) const;
  std::string Info(const View& view) const;
  void Subscribe(Kind kind, const Request& request, Reply* reply);
  void Unsubscribe(Kind kind, const Request& request, Reply* reply);
  void Confirm(absl::string_view verb, const std::string* name, Reply* reply) const;

  std::string name_;
  RequestParser parser_;
  Resp version_ = Resp::k2;
  // The channels of Announce that each subscription matches.
  std::map<std::pair<Kind, std::string>, std::vector<absl::string_view>> subscriptions_;
  bool is_over_ = false;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_SENTINEL_SESSION_H_
