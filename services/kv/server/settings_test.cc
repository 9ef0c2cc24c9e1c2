#include "services/kv/server/settings.h"

#include <gtest/gtest.h>
#include <stdlib.h>

#include <string>
#include <variant>
#include <vector>

namespace lamppost::kv {
namespace {

std::variant<Settings, ExitNow> Parse(std::vector<const char*> arguments) {
  arguments.insert(arguments.begin(), "lamppost-kv");
  return ParseCommandLine(static_cast<int>(arguments.size()), arguments.data());
}

Settings ParseValid(std::vector<const char*> arguments) {
  auto parsed = Parse(std::move(arguments));
  if (const auto* exit_now = std::get_if<ExitNow>(&parsed)) {
    ADD_FAILURE() << exit_now->text;
    return Settings();
  }
  return std::get<Settings>(parsed);
}

// Returns the error text, or "" if the arguments are valid.
std::string UsageErrorText(std::vector<const char*> arguments) {
  auto parsed = Parse(std::move(arguments));
  const auto* exit_now = std::get_if<ExitNow>(&parsed);
  if (exit_now == nullptr) return "";
  EXPECT_EQ(exit_now->code, 2);
  return exit_now->text;
}

TEST(SettingsTest, SizesTheCachesByTheMemoryLimit) {
  const Settings small = ParseValid({"--id", "A", "--port", "1", "--memory-bytes-max", "128MiB"});
  EXPECT_EQ(small.cache_bytes + 2 * small.memtable_bytes, uint64_t{16} << 20);
  const Settings large = ParseValid({"--id", "A", "--port", "1", "--memory-bytes-max", "100000000000"});
  EXPECT_EQ(large.cache_bytes, 12'500'000'000u - (8 << 20));
  EXPECT_EQ(large.memtable_bytes, uint64_t{64} << 20);
  const std::string error = UsageErrorText(
      {"--id", "A", "--port", "1", "--memory-bytes-max", "134217728", "--memtable-bytes", "67108864"});
  EXPECT_NE(error.find("need 136 MiB"), std::string::npos) << error;
}

TEST(SettingsTest, TheRedisPortRaisesTheDefaultSizeOfAValue) {
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1"}).value_bytes_max, 1u << 20);
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--redis-port", "2"}).value_bytes_max, 32u << 20);
  EXPECT_EQ(
      ParseValid({"--id", "A", "--port", "1", "--redis-port", "2", "--value-bytes-max", "9"}).value_bytes_max,
      9u);
}

TEST(SettingsTest, ParsesTheCommandFromTheReadme) {
  const Settings settings =
      ParseValid({"--id", "A", "--port", "8000", "--peers", "http://127.0.0.1:8001,http://127.0.0.1:8002"});
  EXPECT_EQ(settings.node_id, "A");
  ASSERT_EQ(settings.peers.size(), 2u);
  EXPECT_EQ(settings.peers[1].HostPort(), "127.0.0.1:8002");
  EXPECT_EQ(settings.listen[0].HostPort(), "localhost:8000");
  EXPECT_EQ(settings.durability, Durability::kSync);
  EXPECT_EQ(settings.tombstone_retention_ms, 3'600'000u);
  EXPECT_EQ(settings.data_directory, "A.lamppost");
  EXPECT_TRUE(settings.warnings.empty());
}

TEST(SettingsTest, DerivesTheListenAddressFromPeersAndOptions) {
  const auto host = [](std::vector<const char*> more) {
    std::vector<const char*> arguments = {"--id", "A", "--port", "8000"};
    arguments.insert(arguments.end(), more.begin(), more.end());
    return ParseValid(arguments).listen[0].host;
  };
  EXPECT_EQ(host({}), "localhost");
  EXPECT_EQ(host({"--peers", "http://127.0.0.1:8001,localhost:8002,[::1]:8003"}), "localhost");
  for (const char* peers : {"http://10.0.0.2:8001", "http://node2:8001", "http://[fd00::2]:8001",
                            "127.0.0.1:8001, http://10.0.0.2:8001"}) {
    EXPECT_EQ(host({"--peers", peers}), "0.0.0.0") << peers;
  }
  EXPECT_EQ(host({"--insecure"}), "0.0.0.0");
  EXPECT_EQ(host({"--listen", "127.0.0.2", "--peers", "http://10.0.0.2:8001"}), "127.0.0.2");
  EXPECT_EQ(host({"--listen", "::1"}), "::1");
}

TEST(SettingsTest, APeerOnAnotherHostNeedsTlsOrAChoiceOfPlainText) {
  const auto audience = [](const char* peers, std::vector<const char*> arguments = {}) {
    arguments.insert(arguments.end(), {"--id", "A", "--peers", peers});
    return ParseValid(arguments).audience;
  };
  for (const char* peers :
       {"10.0.0.2:1", "b:1", "dns:///b:1", "[fd00::2]:1", "http://b:1,c:1", "http://127.0.0.1:1,b:1"}) {
    const std::string error = UsageErrorText({"--id", "A", "--peers", peers});
    EXPECT_NE(error.find("--secret-file for TLS, or --insecure"), std::string::npos) << peers << error;
    EXPECT_NE(UsageErrorText({"--id", "A", "--peers", peers, "--listen", "10.0.0.1"}), "") << peers;
    EXPECT_EQ(audience(peers, {"--insecure"}), Audience::kEveryone);
    EXPECT_EQ(audience(peers, {"--listen", "127.0.0.1"}), Audience::kThisHost);
  }
  EXPECT_EQ(audience("b:1", {"--secret-file", "s"}), Audience::kAuthenticated);
  EXPECT_EQ(audience("http://b:1"), Audience::kNeighbors);
  EXPECT_EQ(audience("http://b:1", {"--listen", "10.0.0.1"}), Audience::kNeighbors);
  EXPECT_EQ(audience("http://127.0.0.1:1", {"--listen", "10.0.0.1"}), Audience::kNeighbors);
  EXPECT_EQ(audience("http://127.0.0.1:1"), Audience::kThisHost);
  EXPECT_NE(UsageErrorText({"--id", "W", "--as-witness", "--listen", "10.0.0.3"}), "");
}

TEST(SettingsTest, AcceptsOrdinarySpellings) {
  const Settings settings =
      ParseValid({"--id", "A", "--port", "08000", "--tombstone-retention", "7d", "--scrub-interval", "0s",
                  "--memory-bytes-max", "512Mi", "--redis-port", "2", "--redis-maxmemory-policy",
                  "ALLKEYS-LRU", "--allow-origins", "http://a, http://b"});
  EXPECT_EQ(settings.listen[0].port, 8000);
  EXPECT_EQ(settings.tombstone_retention_ms, 7u * 24 * 3600 * 1000);
  EXPECT_EQ(settings.scrub_interval_ms, 0u);
  EXPECT_EQ(settings.memory_bytes_max, uint64_t{512} << 20);
  EXPECT_EQ(NameOf(settings.eviction.policy), std::string("allkeys-lru"));
  EXPECT_EQ(settings.allowed_origins, (std::vector<std::string>{"http://a", "http://b"}));
}

TEST(SettingsTest, ListensOnFurtherLoopbackAddressesIfAPeerHasOne) {
  const auto hosts = [](const char* peers, std::vector<const char*> arguments = {}) {
    arguments.insert(arguments.end(), {"--id", "B", "--port", "8001", "--peers", peers});
    std::string joined;
    for (const Address& address : ParseValid(arguments).listen) joined += address.host + " ";
    return joined;
  };
  const std::string nine =
      "localhost 127.0.0.2 127.0.0.3 127.0.0.4 127.0.0.5 127.0.0.6 127.0.0.7 127.0.0.8 127.0.0.9 ";
  EXPECT_EQ(hosts("127.0.0.1:8000,127.0.0.3:8002"), nine);
  EXPECT_EQ(hosts("127.0.0.1:8000,127.0.0.2:8001,127.0.0.3:8002"), nine);
  EXPECT_EQ(hosts("127.0.0.1:8000,127.0.0.1:8002"), "localhost ");
  EXPECT_EQ(hosts("127.0.0.2:8001"), "localhost ");
  EXPECT_EQ(hosts("127.0.0.2:8001,127.0.0.3:8001"), "localhost ");
  EXPECT_EQ(hosts("127.0.0.3:8002,http://10.0.0.1:8000"), "0.0.0.0 ");
  EXPECT_EQ(hosts("127.0.0.3:8002", {"--listen", "127.0.0.2"}), "127.0.0.2 ");
}

TEST(SettingsTest, KeepsItsOwnAddressAndRemovesDuplicatePeers) {
  const char* const peers = "http://127.0.0.1:8000,http://127.0.0.1:8001,127.0.0.1:8001";
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "8000", "--peers", peers}).peers.size(), 2u);
  EXPECT_EQ(
      ParseValid({"--id", "A", "--port", "8000", "--listen", "127.0.0.2", "--peers", peers}).peers.size(),
      2u);
}

TEST(SettingsTest, WarnsAboutPlainTextOnNonLoopbackAddresses) {
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--insecure"}).warnings.size(), 1u);
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--listen", "127.0.0.1"}).warnings.size(), 0u);
}

TEST(SettingsTest, UsesTheSystemdStateDirectoryByDefault) {
  ASSERT_EQ(setenv("STATE_DIRECTORY", "/var/lib/lamppost", 1), 0);
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1"}).data_directory, "/var/lib/lamppost");
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--data-dir", "d"}).data_directory, "d");
  ASSERT_EQ(unsetenv("STATE_DIRECTORY"), 0);
}

TEST(SettingsTest, ErrorNamesTheInvalidOrMissingOption) {
  const std::vector<std::pair<std::vector<const char*>, std::string>> cases = {
      {{"--pair"}, "--id"},
      {{"--id", "A", "--port", "70000"}, "--port"},
      {{"--id", "A b", "--port", "1"}, "node id"},
      {{"--id", "", "--port", "1"}, "--id"},
      {{"--id", "A", "--port", "1", "--cluster", "ü"}, "cluster"},
      {{"--id", "A", "--port", "1", "--durability", "never"}, "--durability"},
      {{"--id", "A", "--port", "1", "--colour", "red"}, "--colour"},
      {{"--id", "A", "--port", "1", "--peers", "//h:1"}, "--peers"},
      {{"--id", "A", "--port", "1", "--peers", "https://h:1"}, "--peers"},
      {{"--id", "A", "--port", "1", "--peers", "h"}, "--peers"},
      {{"--id", "A", "--port", "1", "--listen", "example.com"}, "--listen"},
      {{"--id", "A", "--port", "1", "--log-level", "loud"}, "--log-level"},
      {{"--id", "A", "--port", "1", "--value-bytes-max", "0"}, "--value-bytes-max"},
      {{"--id", "A", "--port", "1", "--value-bytes-max", "33MiB"},
       "--value-bytes-max: 33MiB is more than 32MiB"},
      {{"--id", "A", "--port", "1", "--memtable-bytes", "64M"}, "--memtable-bytes: '64M' is not a size"},
      {{"--id", "A", "--port", "1", "--tombstone-retention", "60"},
       "--tombstone-retention: '60' is not a duration"},
  };
  for (const auto& [arguments, expected] : cases) {
    const std::string text = UsageErrorText(arguments);
    EXPECT_NE(text.find(expected), std::string::npos) << "expected " << expected << " in: " << text;
  }
}

TEST(SettingsTest, HelpAndVersionExitWithZero) {
  const auto help = Parse({"--help"});
  EXPECT_EQ(std::get<ExitNow>(help).code, 0);
  for (const char* part : {"Example", "--peers", "--durability sync|interval", "[64MiB]"})
    EXPECT_NE(std::get<ExitNow>(help).text.find(part), std::string::npos) << part;
  for (const char* type : {" TEXT", " INT", " UINT"})
    EXPECT_EQ(std::get<ExitNow>(help).text.find(type), std::string::npos) << "an option lacks a type_name";
  const auto version = Parse({"--version"});
  EXPECT_EQ(std::get<ExitNow>(version).code, 0);
}

TEST(RedisPort, SelectsTheHybridClockUnlessAClockIsGiven) {
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1"}).clock, ClockKind::kLogical);
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--redis-port", "2"}).clock, ClockKind::kHybrid);
  EXPECT_EQ(ParseValid({"--id", "A", "--port", "1", "--redis-port", "2", "--clock", "logical"}).clock,
            ClockKind::kLogical);
}

TEST(Shape, IsAPairWithItsOptionAWitnessOrARedisPort) {
  const auto parse = [](std::vector<const char*> more) {
    more.insert(more.end(), {"--id", "A", "--port", "1", "--peers", "http://b:1"});
    return ParseValid(more);
  };
  EXPECT_FALSE(parse({}).failover.has_value());
  for (const Settings& pair :
       {parse({"--pair"}), parse({"--witness", "w:1"}), parse({"--redis-port", "2"})}) {
    EXPECT_EQ(pair.failover.value().wait_ms, 30'000u);
    EXPECT_EQ(pair.clock, ClockKind::kHybrid);
  }
  EXPECT_EQ(parse({"--pair", "--failover-wait", "2m"}).failover.value().wait_ms, 120'000u);
  EXPECT_EQ(parse({"--pair", "--failover-wait", "forever"}).failover.value().wait_ms, UINT64_MAX);
  EXPECT_NE(UsageErrorText({"--id", "A", "--port", "1", "--pair", "--failover-wait", "soon"}), "");
  const std::string error = UsageErrorText({"--id", "A", "--port", "1", "--failover-wait", "1m"});
  EXPECT_NE(error.find("require --pair"), std::string::npos) << error;
}

TEST(Pair, HasAShorterDefaultTimeoutWithAWitness) {
  const FailoverOptions without = ParseValid({"--id", "A", "--pair"}).failover.value();
  const FailoverOptions with =
      ParseValid({"--id", "A", "--peers", "http://b:1", "--witness", "w:1"}).failover.value();
  EXPECT_EQ(without.timeout_ms, 2000u);
  EXPECT_EQ(with.timeout_ms, 1000u);
  EXPECT_EQ(with.witness_write_ms(), without.witness_write_ms());
  EXPECT_EQ(with.refusal_delay_ms(), without.refusal_delay_ms());
}

TEST(RedisPort, TakesATimeoutWithinItsBounds) {
  const auto with = [](const char* timeout) -> std::vector<const char*> {
    return {"--id", "A", "--port", "1", "--redis-port", "2", "--failover-timeout", timeout};
  };
  EXPECT_EQ(ParseValid(with("1s")).failover.value().timeout_ms, 1000u);
  EXPECT_EQ(ParseValid(with("30s")).failover.value().timeout_ms, 30'000u);
  for (const char* const wrong : {"0", "999ms", "31s", "1d"})
    EXPECT_NE(UsageErrorText(with(wrong)).find("from 1s to 30s"), std::string::npos) << wrong;
  std::vector<const char*> impatient = with("20s");
  impatient.insert(impatient.end(), {"--allow-split-brain", "--failover-wait", "3s"});
  EXPECT_NE(UsageErrorText(impatient).find("raise --failover-wait"), std::string::npos);
}

std::string ErrorWithRedisPort(std::vector<const char*> more) {
  more.insert(more.end(), {"--id", "A", "--port", "1", "--redis-port", "2"});
  return UsageErrorText(more);
}

TEST(RedisPort, RefusesAWaitBelowTheDefaultTimeout) {
  for (const char* const wait : {"0", "1999ms"}) {
    EXPECT_NE(ErrorWithRedisPort({"--allow-split-brain", "--failover-wait", wait})
                  .find("raise --failover-wait to at least 2s"),
              std::string::npos)
        << wait;
  }
  EXPECT_EQ(ErrorWithRedisPort({"--allow-split-brain", "--failover-wait", "2s"}), "");
  EXPECT_EQ(ErrorWithRedisPort({"--allow-split-brain", "--failover-wait", "1s", "--failover-timeout", "1s"}),
            "");
  EXPECT_EQ(ErrorWithRedisPort({"--failover-wait", "0"}), "") << "the option has no effect";
}

TEST(SplitBrain, NeedsAPairWithoutAWitness) {
  EXPECT_NE(UsageErrorText({"--id", "A", "--port", "1", "--allow-split-brain"}).find("requires --pair"),
            std::string::npos);
  EXPECT_NE(ErrorWithRedisPort({"--allow-split-brain", "--witness", "w:1", "--peers", "http://b:1"})
                .find("contradicts"),
            std::string::npos);
}

TEST(RedisPort, HasAPrimaryOnlyForTwoNodes) {
  for (const char* const peers : {"http://b:1", "http://a:1,http://b:1", "http://a:9,http://b:9",
                                  "127.0.0.1:1,127.0.0.1:3", "http://b:1,http://b:1,http://a:1"})
    EXPECT_EQ(ErrorWithRedisPort({"--peers", peers}), "") << peers;
  for (const char* const peers : {"http://a:1,http://b:1,http://c:1", "127.0.0.1:3,localhost:4"}) {
    const std::string error = ErrorWithRedisPort({"--peers", peers});
    EXPECT_NE(error.find("a pair has only two nodes"), std::string::npos) << peers;
    EXPECT_EQ(UsageErrorText({"--id", "A", "--port", "1", "--peers", peers}), "") << peers;
    // The store may know that one of them was removed.
    EXPECT_EQ(ErrorWithRedisPort({"--peers", peers, "--data-dir", "."}), "") << peers;
  }
}

std::vector<const char*> WithWitness(const char* url, std::vector<const char*> more) {
  more.insert(more.end(), {"--id", "A", "--port", "1", "--redis-port", "2", "--witness", url});
  return more;
}

TEST(RedisPort, TakesAWitnessForTwoNodes) {
  for (const char* const peers : {"http://b:1", "http://a:1,http://b:1"}) {
    const Settings settings =
        ParseValid(WithWitness("Third:1", {"--peers", peers, "--failover-wait", "60s"}));
    EXPECT_EQ(settings.witness.value().Url(Transport::kPlainText), "http://third:1");
  }
  const auto on_one_port = WithWitness("127.0.0.3:1", {"--listen", "127.0.0.1", "--peers", "127.0.0.2:1"});
  EXPECT_EQ(UsageErrorText(on_one_port), "");
  // The store of a survivor has lost its peer.
  EXPECT_EQ(UsageErrorText(WithWitness("w:1", {"--data-dir", "."})), "");
}

TEST(RedisPort, RefusesAWrongSetUpOfAWitness) {
  const std::pair<std::vector<const char*>, const char*> cases[] = {
      {WithWitness("w", {"--peers", "http://b:1"}), "--witness: "},
      {WithWitness("https://w:1", {"--peers", "http://b:1"}), "requires TLS"},
      {WithWitness("http://B:1", {"--peers", "http://b:1"}), "is one of --peers"},
      {WithWitness("127.0.0.1:1", {"--peers", "http://b:1"}), "is this node"},
      {WithWitness("127.0.0.1:1", {"--peers", "localhost:3"}), "is this node"},
      {WithWitness("w:1", {"--peers", "http://a:1,http://b:1,http://c:1"}), "only two nodes"},
      {WithWitness("w:1", {}), "exactly two members"},
  };
  for (const auto& [arguments, expected] : cases) {
    const std::string error = UsageErrorText(arguments);
    EXPECT_NE(error.find(expected), std::string::npos) << expected << ": " << error;
  }
}

TEST(RedisPort, AcceptsPlainTextWithTlsOnlyFromPrivateNetworksByDefault) {
  const auto parse = [](std::vector<const char*> more) {
    more.insert(more.end(), {"--id", "A", "--redis-port", "2", "--secret-file", "s"});
    return ParseValid(more);
  };
  const char* const option = "--redis-plain-text-from";
  EXPECT_EQ(parse({}).redis_plain_text_networks, Networks::Private());
  EXPECT_FALSE(OptionsThatClientsNotice(parse({})).contains(option)) << "as in earlier releases";
  EXPECT_FALSE(OptionsThatClientsNotice(parse({option, "private"})).contains(option));
  EXPECT_EQ(OptionsThatClientsNotice(parse({option, "anywhere"}))[option], "anywhere");
}

TEST(RedisPort, StaysOnLoopbackWithoutCredentials) {
  const auto host_with = [](std::vector<const char*> more) {
    more.insert(more.end(), {"--id", "A", "--port", "1", "--redis-port", "2"});
    return ParseValid(more).redis.value_or(Address()).host;
  };
  EXPECT_EQ(host_with({}), "localhost");
  EXPECT_EQ(host_with({"--peers", "http://10.0.0.2:1"}), "localhost");
  EXPECT_EQ(host_with({"--peers", "http://10.0.0.2:1", "--listen", "10.0.0.1"}), "localhost");
  EXPECT_EQ(host_with({"--insecure"}), "0.0.0.0");
  EXPECT_EQ(host_with({"--access-file", "users", "--insecure", "--listen", "10.0.0.1"}), "10.0.0.1");
  EXPECT_NE(UsageErrorText({"--id", "A", "--port", "1", "--access-file", "users"}), "");
}

}  // namespace
}  // namespace lamppost::kv
