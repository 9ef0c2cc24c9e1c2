"""Tests the Sentinel port of real nodes. apps/sentinel_clients_test.py runs client libraries against it."""

import subprocess

from tests.redis.resp import NULL_ARRAY, Connection, Error, Other, encode
from tests.redis.servers import NodeWithPassword, RedisNode, ServerTest, make_primary
from tests.redis.three_hosts import three_hosts, wait_until_protected
from tests.redis.tls_pair import TlsPairTest
from tests.support.nodes import PROGRAMS, TIMEOUT_S, reserve_port, start, wait_for

ASK = "SENTINEL", "get-master-addr-by-name", "shop"


def address_of(node):
    return [node.host.encode(), b"%d" % node.redis_port]


def switch_to(node, name=b"shop"):
    return [b"+switch-master", b" ".join([name, *address_of(node) * 2])]


class OneNodeTest(ServerTest):
    def start_sentinel(self, *options):
        self.port = reserve_port()
        self.node = self.launch(NodeWithPassword("A", "--redis-sentinel-port", self.port, *options))
        self.node.wait_until_ready()
        return wait_for("the Sentinel port", self.sentinel)

    def sentinel(self, host="127.0.0.1"):
        return self.enterContext(Connection(self.port, host=host))

    def test_names_the_address_that_the_client_has_reached_for_any_name(self):
        client = self.start_sentinel("--listen", "0.0.0.0", "--insecure")
        port = b"%d" % self.node.redis_port
        self.assertEqual(client.call("SENTINEL", "MASTERS")[0][:8],
                         [b"name", b"mymaster", b"ip", b"127.0.0.1", b"port", port, b"flags", b"master"])
        self.assertEqual(self.sentinel("127.0.0.2").call(*ASK), [b"127.0.0.2", port])
        self.assertEqual(client.call("HELLO", 3)[b"mode"], b"sentinel")
        self.assertEqual(client.call("SENTINEL", "MASTER", "other")[b"name"], b"other")
        self.assertEqual(client.pipeline("SENTINEL REPLICAS x", "SENTINEL SLAVES x", "SENTINEL SENTINELS x", "ROLE"),
                         [[], [], [], [b"sentinel", [b"other"]]])
        self.assertIn(b"status=ok,address=127.0.0.1:" + port, client.call("INFO").value)
        self.assertEqual(client.pipeline("PSUBSCRIBE *", "PING", "PUNSUBSCRIBE", "QUIT"),
                         [Other(b">", [b"psubscribe", b"*", 1]), "PONG", Other(b">", [b"punsubscribe", b"*", 0]), "OK"])
        self.assertEqual(client.read_until_closed(), [])

    def test_options_give_the_name_and_the_address(self):
        client = self.start_sentinel("--redis-sentinel-name", "cache", "--redis-sentinel-announce", "a.example:7000")
        self.assertEqual(client.call("SENTINEL", "MASTERS")[0][:6],
                         [b"name", b"cache", b"ip", b"a.example", b"port", b"7000"])
        self.assertEqual(client.call(*ASK), [b"a.example", b"7000"])

    def test_a_stranger_gets_no_data_and_no_message_can_be_forged(self):
        access = self.folder() / "access"
        token = PROGRAMS.run("secret", "user", access, "app", "read,write").strip()
        stranger = self.start_sentinel("--access-file", access)
        listener, user = self.sentinel(), self.connect(self.node)
        listener.call("PSUBSCRIBE", "*")
        self.assertEqual(stranger.pipeline("AUTH wrong", ("AUTH", token)), ["OK", "OK"])
        for reply in stranger.pipeline("GET a", "PUBLISH +switch-master forged", "CLIENT LIST", "MONITOR"):
            self.assert_error(reply, f"ERR unknown command .* the Redis port is 127.0.0.1:{self.node.redis_port}")
        self.assertEqual(user.pipeline(("AUTH", token), "SET a 1", "PUBLISH +switch-master forged"), ["OK", "OK", 0])
        listener.send(encode("PING"))
        # The node may have become the primary just after the subscription.
        while (message := listener.read()) != [b"pong", b""]:
            self.assertEqual(message[2:], switch_to(self.node, b"mymaster"))

    def test_import_asks_for_the_master(self):
        port = self.start_sentinel().socket.getpeername()[1]
        with self.assertRaisesRegex(AssertionError, "is a Sentinel, which has no keys"):
            PROGRAMS.run("import", f"redis://127.0.0.1:{port}", "--dry-run")

    def test_a_client_takes_little_memory(self):
        client = self.start_sentinel()
        replies = client.pipeline(*[("SUBSCRIBE", i) for i in range(17)],
                                  ("PSUBSCRIBE", "*" * 129), (*ASK[:2], "n" * 129))
        self.assertEqual([isinstance(reply, Error) for reply in replies], [False] * 16 + [True] * 3)
        for data in b"*1\r\n$100000\r\n", b"*1000\r\n" + b"$0\r\n\r\n" * 300, b"x" * 4097, b"a " * 500 + b"\n":
            client = self.sentinel()
            client.send(data)
            self.assert_error(client.read(), "ERR Protocol error")
            self.assertEqual(client.read_until_closed(), [])

        # The replies to these requests would take a gigabyte.
        before, deaf = self.node.peak_memory_bytes(), self.sentinel()
        deaf.socket.settimeout(1)
        with self.assertRaises(TimeoutError):
            deaf.send(b"SENTINEL MASTERS\n" * 6_000_000)
        self.assertEqual(self.sentinel().call(*ASK), address_of(self.node))
        self.assertLess(self.node.peak_memory_bytes() - before, 32 << 20)

    def test_its_clients_give_way_to_those_of_the_redis_port(self):
        self.start_sentinel("--memory-bytes-max", "128MiB")
        seats = int(self.connect(self.node).call("CONFIG", "GET", "maxclients")[1])
        strangers = [self.sentinel() for _ in range(seats)]
        self.assertEqual(strangers[-1].call("PING"), "PONG")
        self.assertEqual(self.connect(self.node).call("PING"), "PONG")

    def test_wrong_options_are_explained(self):
        port = "--redis-sentinel-port", 26379
        for options, error in [(("--redis-sentinel-name", "a"), "require --redis-sentinel-port"),
                               ((*port, "--redis-sentinel-name", "a b"), "--redis-sentinel-name: use"),
                               ((*port, "--redis-sentinel-announce", "host"), "--redis-sentinel-announce: ")]:
            with RedisNode("A", *options) as node:
                result = subprocess.run(list(map(str, node.command())), capture_output=True, text=True,
                                        timeout=TIMEOUT_S)
                self.assertIn(error, result.stderr)


class TlsTest(TlsPairTest):
    def test_a_client_may_use_tls_without_a_certificate(self):
        self.certify(self.tls)
        port = reserve_port()
        node = self.launch(RedisNode("A", "--redis-sentinel-port", port, "--listen", "127.0.0.1", "--access-file",
                                     self.tls / "access", *self.files_of("node-A")))
        client = wait_for("the port", lambda: self.enterContext(Connection(port, self.context(certificate=None))))
        wait_for("a master", lambda: client.call(*ASK) == address_of(node))


class FailoverTest(ServerTest):
    def setUp(self):
        self.a, self.b, self.witness, self.router = self.enterContext(three_hosts("--redis-sentinel-port", 26379))

    def sentinel(self, node):
        return self.enterContext(Connection(26379, host=node.host))

    def subscriber(self, node):
        client = self.sentinel(node)
        self.assertEqual(client.call(*ASK), address_of(node))
        client.call("SUBSCRIBE", "+switch-master")
        return client

    def test_the_primary_announces_itself_whenever_clients_may_have_to_leave_its_peer(self):
        a, b = self.a, self.b
        at_b, everything = self.subscriber(b), self.sentinel(b)
        everything.call("PSUBSCRIBE", "*")
        make_primary(b, [a, b])
        self.assertEqual(at_b.read(), [b"message", *switch_to(b)])
        self.assertEqual(everything.read(), [b"pmessage", b"*", *switch_to(b, b"mymaster")])

        for primary in b, a:
            self.assertIs(wait_until_protected(a, b), primary)
            at_a = self.subscriber(a)
            b.kill()
            self.assertEqual(at_a.read(), [b"message", *switch_to(a)])
            start(b)

    def test_a_node_that_may_not_serve_names_no_master(self):
        a, b = self.a, self.b
        asker, at_a, at_b = self.sentinel(a), self.subscriber(a), self.subscriber(b)
        with self.router.cut(a, b, self.witness):
            self.assertEqual(at_b.read(), [b"message", *switch_to(b)])
            self.assertEqual(asker.pipeline(ASK, "SENTINEL MASTERS"), [NULL_ARRAY, []])
            for reply in self.sentinel(a).pipeline("HELLO 3", "AUTH x", "PING", "SENTINEL MASTER shop"):
                self.assert_error(reply, "LOADING")
        wait_until_protected(a, b)
        wait_for("the replica to name itself", lambda: asker.call(*ASK) == address_of(a))
        self.assertEqual(at_a.call("PING"), [b"pong", b""], "the subscriber stays, and A has announced nothing")
