"""Abuses the Redis port. The abuser gets an error or is closed, other clients are served, and memory stays bounded."""

import contextlib
import itertools
import os
import resource
import select
import socket
import threading

from tests.support.nodes import TIMEOUT_S, wait_for
from tests.support.resp import Error, encode
from tests.support.servers import ServerTest

MIB = 1 << 20
MEMORY_BYTES_MAX = 256 * MIB
CONNECTIONS_MAX = 4096  # With this much memory.
LARGE = b"v" * MIB
ADD_MANY = [("SADD", "many", *range(start, start + 10_000)) for start in range(0, 40_000, 10_000)]

# By default, AddressSanitizer holds back as much freed memory as the node may use in total.
os.environ["ASAN_OPTIONS"] = os.environ.get("ASAN_OPTIONS", "") + ":quarantine_size_mb=8"


def flood(client, chunks):
    """Sends chunks until the node answers with an error or closes the connection. Fails if it takes too many bytes."""
    sent_bytes, tail = 0, b"\n"
    with contextlib.suppress(ConnectionError):
        for chunk in chunks:
            rest = memoryview(chunk)
            while rest:
                readable, writable, _ = select.select([client.socket], [client.socket], [], TIMEOUT_S)
                assert readable or writable, "the node neither reads nor closes the connection"
                if readable:
                    tail = tail[-1:] + client.socket.recv(MIB)
                    if len(tail) == 1 or b"\n-" in tail:
                        return
                else:
                    rest = rest[client.socket.send(rest):]
            sent_bytes += len(chunk)
            assert sent_bytes < MEMORY_BYTES_MAX, "the node takes everything"


class AbuseTest(ServerTest):
    def setUp(self):
        self.node = self.start_node("--memory-bytes-max", MEMORY_BYTES_MAX, "--durability", "interval")
        self.bystander = self.connect(self.node)
        self.assertEqual(self.bystander.call("SET", "large", LARGE), "OK")

    def tearDown(self):
        self.assert_others_are_served()
        self.assertLess(self.node.peak_memory_bytes(), MEMORY_BYTES_MAX)

    def assert_others_are_served(self):
        self.assertEqual(self.bystander.pipeline("SET mine 1", "INCR mine"), ["OK", 2])
        self.assertEqual(self.node.call("GET", "mine"), b"2")

    def wait_for_closed(self, count):
        wait_for("connections to be closed",
                 lambda: self.node.metric("lamppost_kv_redis_closed_connections_total") >= count)

    def test_huge_lengths_are_rejected(self):
        for data, error in [(b"*3000000000\r\n", "Protocol error"), (b"*9223372036854775807\r\n", "Protocol error"),
                            (b"*1\r\n$17000000\r\n", "the request .* --memory-bytes-max"),
                            (b"*1\r\n$" + b"9" * 30 + b"\r\n", "Protocol error")]:
            client = self.connect(self.node)
            client.send(data)
            self.assert_error(client.read_until_closed()[0], "ERR " + error)

    def test_announced_lengths_take_no_memory(self):
        for _ in range(200):
            client = self.connect(self.node)
            client.send(b"PING\r\n*1000000\r\n$8000000\r\nv")
            self.assertEqual(client.read(), "PONG")

    def test_requests_without_an_end_are_rejected(self):
        for start, chunk in [(b"", b"a" * MIB), (b"*", b"1" * MIB), (b"*1\r\n$", b"1" * MIB),
                             (b"*1000000\r\n", b"$1000\r\n%b\r\n" % (b"v" * 1000) * 1000)]:
            flood(self.connect(self.node), itertools.chain([start], itertools.repeat(chunk)))

    def test_many_unfinished_requests_share_one_limit(self):
        for _ in range(40):
            with contextlib.suppress(ConnectionError):
                self.connect(self.node).send(b"*2\r\n$4\r\nECHO\r\n$15000000\r\n" + LARGE * 10)
        self.wait_for_closed(30)

    def test_an_endless_pipeline_does_not_starve_others(self):
        client = self.connect(self.node)

        def repeat(action):
            with contextlib.suppress(OSError):
                while action() != b"":
                    pass

        chunk = encode("INCR", "hits") * 1000
        threads = [threading.Thread(target=repeat, args=[action])
                   for action in (lambda: client.send(chunk), lambda: client.socket.recv(MIB))]
        for thread in threads:
            thread.start()
        try:
            wait_for("the pipeline to run", lambda: self.bystander.call("EXISTS", "hits"))
            for _ in range(20):
                self.assert_others_are_served()
        finally:
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_RDWR)
            for thread in threads:
                thread.join()

    def test_a_pipeline_of_slow_reads_lets_others_have_their_turn(self):
        client = self.connect(self.node)
        client.pipeline(*ADD_MANY)
        # The node finds the requests of both clients at once.
        self.node.freeze()
        client.send(encode("SINTERCARD", 1, "many") * 100 + encode("CLIENT", "LIST"))
        self.bystander.send(encode("CLIENT", "SETNAME", "served"))
        self.node.thaw()
        self.assertEqual(self.bystander.read(), "OK")
        self.assertIn(b"name=served", [client.read() for _ in range(101)][-1])

    def test_an_endless_pipeline_with_unread_replies_is_closed(self):
        client = self.connect(self.node)
        chunk = encode("GET", "large") * 10_000
        for _ in range(MEMORY_BYTES_MAX // len(chunk)):
            client.send(chunk)
        *replies, last = client.read_until_closed()
        self.assertTrue(set(replies) == {LARGE})
        self.assert_error(last, "ERR closing the connection: .* a quarter of --memory-bytes-max")
        self.assertIn("a quarter of --memory-bytes-max", self.node.log())

    def test_unread_replies_wait_for_their_client(self):
        client = self.connect(self.node)
        client.send(encode("GET", "large") * 300 + encode("INCR", "after"))
        for _ in range(20):
            self.assert_others_are_served()
        self.assertIsNone(self.bystander.call("GET", "after"))
        for _ in range(300):
            self.assertTrue(client.read() == LARGE)
        self.assertEqual(client.read(), 1)

    def test_small_requests_that_write_large_values_wait_for_each_other(self):
        replies = self.connect(self.node).pipeline(*[f"SETRANGE padded:{i} 999999 x" for i in range(150)])
        self.assertEqual(replies, [1_000_000] * 150)

    def assert_each_times_out(self, *requests):
        """A request is a list of commands, of which the last one must fail."""
        self.node.stop()
        self.node.options += ["--redis-command-timeout", "400ms"]
        self.node.start().wait_until_ready()
        self.bystander = self.connect(self.node)
        for commands in requests:
            with self.subTest(repr(commands[:2])[:50]):
                self.assert_error(self.connect(self.node).pipeline(*commands)[-1], "ERR .*--redis-command-timeout")

    def test_a_command_cannot_work_without_an_end(self):
        self.assert_each_times_out([("EXISTS", *["large"] * 300_000)],
                                   ["MULTI", *["SETRANGE large 0 x"] * 50_000, "EXEC"])
        self.assertEqual(self.node.call("WATCH", *["large"] * 50_000), "OK")  # It reads none of them.
        patterns = ["*[%s]%d" % ("~" * 2000, i) for i in range(100)]
        self.assert_error(self.connect(self.node).call("PSUBSCRIBE", *patterns), "ERR the patterns")

    def test_a_command_on_a_hash_or_set_cannot_work_without_an_end(self):
        self.bystander.pipeline(*ADD_MANY, ("HSET", "wide", "f", LARGE[:-100]), ("SADD", "long", LARGE[:-100]))
        self.assert_each_times_out(*(["MULTI", *[command] * count, "EXEC"] for command, count in [
            ("SINTERCARD 1 many", 20_000), ("SSCAN many 0 COUNT 10000 MATCH x", 20_000), ("HINCRBY wide f 1", 50_000),
            (("SSCAN", "long", 0, "MATCH", "*" + "v" * 2000 + "x"), 1000)]))

    def test_a_transaction_reads_a_large_set_only_once_for_many_changes(self):
        self.bystander.pipeline(*ADD_MANY)
        changes = [words for i in range(3000) for words in (f"SREM many {i}", f"SISMEMBER many {i}")]
        self.assertEqual(self.connect(self.node).transaction(*changes), [1, 0] * 3000)

    def test_small_requests_that_change_a_large_hash_wait_for_each_other(self):
        self.bystander.call("HSET", "wide", "f", LARGE[:-100])
        self.assertEqual(self.connect(self.node).pipeline(*["HINCRBY wide n 1"] * 150), list(range(1, 151)))

    def test_a_huge_set_is_refused(self):
        for members in range(430_000), [b"\xff" * 15_000_000]:
            self.assert_error(self.connect(self.node).call("SADD", "huge", *members), "ERR .* more than the allowed")
        self.assertEqual(self.bystander.call("EXISTS", "huge"), 0)

    def test_a_huge_field_is_refused(self):
        for command in "HSET", "HSETNX", "HINCRBY", "HINCRBYFLOAT":
            self.assert_error(self.bystander.call(command, "huge", b"\xff" * 15_000_000, 1), "ERR .* more than the allowed")

    def test_clients_may_leave_while_wait_counts(self):
        for _ in range(30):
            self.bystander.send(encode("MSET", *[f"busy:{i}" for i in range(10_000)]))
            with self.connect(self.node) as client:
                client.send(encode("WAIT", 1, 1))
            self.assertEqual(self.bystander.read(), "OK")

    def test_a_huge_reply_is_refused(self):
        self.bystander.call("HSET", "wide", "f", LARGE[:-100])
        for commands in ([("MGET", *["large"] * 1000)], ["MULTI", *["GET large"] * 1000, "EXEC"],
                         [("HMGET", "wide", *["f"] * 1000)], ["MULTI", *["HGETALL wide"] * 1000, "EXEC"]):
            with contextlib.suppress(ConnectionError):
                self.assertIs(type(self.connect(self.node).pipeline(*commands)[-1]), Error)

    def test_a_transaction_without_an_end_is_refused(self):
        for words in ("SET", "queued", "v" * 1000), ("PING",):
            client = self.connect(self.node)
            client.call("MULTI")
            flood(client, itertools.repeat(encode(*words) * 1000))
        self.assertIsNone(self.bystander.call("GET", "queued"))

    def test_endless_watches_and_subscriptions_are_refused(self):
        for name in "WATCH", "SUBSCRIBE", "PSUBSCRIBE":
            with self.subTest(name):
                chunks = (encode(name, *[b"__keyspace@0__:%0900d" % (i + j) for j in range(100)])
                          for i in itertools.count(step=100))
                flood(self.connect(self.node), chunks)

    def test_a_subscriber_that_does_not_read_is_closed(self):
        subscriber = self.connect(self.node)
        subscriber.pipeline(*[("PSUBSCRIBE", "__key" + "*" * count) for count in range(1, 51)])
        # Each write causes 100 messages of a kilobyte.
        for i in range(600):
            self.assertEqual(self.bystander.call("SET", b"%01000d" % i, 1), "OK")
        self.wait_for_closed(1)
        self.assert_error(subscriber.read_until_closed()[-1], "ERR closing .* 33554432 bytes of messages")

    def test_a_pattern_with_many_stars_ends(self):
        self.bystander.call("SET", "a" * 1000, 1)
        self.assertEqual(self.node.call("KEYS", "a*" * 100 + "b"), [])

    def test_a_flood_of_idle_connections_spares_established_clients(self):
        _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
        idle, poller = {}, select.poll()

        def are_few_open():
            for descriptor, _ in poller.poll(0):
                poller.unregister(descriptor)
                idle.pop(descriptor).close()
            return len(idle) <= CONNECTIONS_MAX

        self.addCleanup(lambda: [connection.close() for connection in idle.values()])
        for i in range(1, 10_001):
            # From another address than that of the bystander.
            with contextlib.suppress(ConnectionResetError):
                connection = socket.create_connection(("127.0.0.1", self.node.redis_port), TIMEOUT_S, ("127.0.0.2", 0))
                idle[connection.fileno()] = connection
                poller.register(connection, select.POLLIN)
            if i % 1000 == 0:
                wait_for("the node to refuse connections", are_few_open)
                self.assertEqual(self.bystander.call("PING"), "PONG")
        for connection in idle.values():
            connection.close()
        wait_for("the slots to be free", lambda: self.node.metric("lamppost_kv_redis_connections") == 1)
