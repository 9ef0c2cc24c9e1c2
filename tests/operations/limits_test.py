"""Tests the limits that gRPC, HTTP and the Redis port share: memory, and the number of connections."""

import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import resource
import select
import socket
import ssl
import struct

from tests.support.nodes import PROGRAMS, TIMEOUT_S, cluster, wait_for
from tests.support.resp import encode
from tests.support.servers import RedisNode, ServerTest, make_primary

MIB = 1 << 20
MEMORY_BYTES_MAX = 256 * MIB  # Allows 4,096 Redis clients, and 1,024 other connections.
OPTIONS = ("--memory-bytes-max", MEMORY_BYTES_MAX, "--durability", "interval")
LARGE = os.urandom(MIB)
SERVICE = "/lamppost.kv.v1.KvService/"
BUFFER_LIMIT = "67108864 bytes, a quarter of --memory-bytes-max"
# With AddressSanitizer, an idle node takes 50 MiB more, and every eight bytes take another one of shadow memory. Only
# then does .bazelrc set the variable.
SANITIZER_BYTES = 50 * MIB + MEMORY_BYTES_MAX // 8 if "ASAN_OPTIONS" in os.environ else 0

# By default, AddressSanitizer holds back as much freed memory as the node may use in total.
os.environ["ASAN_OPTIONS"] = os.environ.get("ASAN_OPTIONS", "") + ":quarantine_size_mb=8"
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def grpc_calls(method, message, count):
    """Returns the bytes of an HTTP/2 connection with this many equal calls."""
    def frame(kind, flags, stream, payload):
        return struct.pack(">IBBI", len(payload), kind, flags, stream)[1:] + payload

    headers = {":method": "POST", ":scheme": "http", ":path": SERVICE + method, ":authority": "node",
               "content-type": "application/grpc", "te": "trailers"}
    head = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items()).encode()
    body = struct.pack(">BI", 0, len(message)) + message
    calls = (frame(1, 4, stream, head) + frame(0, 1, stream, body) for stream in range(1, 2 * count, 2))
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"") + b"".join(calls)


def http_get(key, token="none", padding=0):
    body = json.dumps({"key": key}) + " " * padding
    return (f"POST {SERVICE}Get HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
            f"Authorization: Bearer {token}\r\nContent-Length: {len(body)}\r\n\r\n{body}").encode()


def http_answer(client):
    with http.client.HTTPResponse(client) as response:
        response.begin()
        return response.status, response.read().decode()


def send(client, data):
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        client.sendall(data)


def count_readable(clients):
    poller = select.poll()
    for client in clients:
        poller.register(client, select.POLLIN)
    return len(poller.poll(0))


class LimitTest(ServerTest):
    def open(self, port, source="127.0.0.1"):
        """Returns a socket whose kernel buffer takes little of a reply."""
        client = self.enterContext(socket.socket())
        client.settimeout(TIMEOUT_S)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.bind((source, 0))
        with contextlib.suppress(ConnectionResetError):
            client.connect(("127.0.0.1", port))
        return client


class MemoryTest(LimitTest):
    def setUp(self):
        self.node = self.start_node(*OPTIONS)
        self.honest = self.connect(self.node)
        self.assertEqual(self.honest.call("SET", "large", LARGE), "OK")

    def tearDown(self):
        self.assertTrue(self.honest.call("GET", "large") == LARGE)
        self.node.cli("put", "x", 10)
        # A flood may exceed the limit for a moment (docs/reference/resources.md), because a thread returns freed memory
        # only when it gets a processor. The clients ask for gigabytes.
        self.assertLess(self.node.peak_memory_bytes(), MEMORY_BYTES_MAX * 9 // 8 + SANITIZER_BYTES)

    def leave_unread(self, *groups):
        """A group is a port, a number of clients, and the request of each. The node finds all requests at once."""
        requests = {self.open(port): data for port, count, data in groups for _ in range(count)}
        self.node.freeze()
        for client, data in requests.items():
            client.sendall(data)
        self.node.thaw()
        wait_for("the node to answer", lambda: count_readable(requests) == len(requests))
        wait_for("the log to name the limit", lambda: BUFFER_LIMIT in self.node.log())

    def test_unread_redis_replies(self):
        self.leave_unread((self.node.redis_port, 100, encode("MGET", *["large"] * 15)))
        self.assertLess(self.node.log().count(BUFFER_LIMIT), 4)

    def test_unread_replies_of_transactions(self):
        for first in encode("INCR", "n"), encode("KEYS", "*"):
            transaction = encode("MULTI") + first + encode("GET", "large") * 15 + encode("EXEC")
            self.leave_unread((self.node.redis_port, 40, transaction))

    def test_unread_grpc_responses(self):
        self.leave_unread((self.node.port, 500, grpc_calls("Get", b"\x12\x05large", 10)))

    def test_unread_watches(self):
        from_the_start = b"\x22\x00"
        self.leave_unread((self.node.port, 100, grpc_calls("Watch", from_the_start, 9)))

    def test_unread_http_answers(self):
        self.leave_unread((self.node.port, 500, http_get("large") * 4))

    def test_unread_http_answers_that_grow_in_json(self):
        self.honest.call("SET", "escaped", b"\1" * MIB)
        self.leave_unread((self.node.port, 50, http_get("escaped")))

    def test_all_protocols_at_once(self):
        self.leave_unread((self.node.redis_port, 100, encode("MGET", *["large"] * 7)),
                          (self.node.port, 200, grpc_calls("Get", b"\x12\x05large", 10)),
                          (self.node.port, 200, http_get("large") * 4))

    def test_many_subscribers_that_do_not_read(self):
        subscribers = [self.open(self.node.redis_port) for _ in range(100)]
        for client in subscribers:
            client.sendall(encode("PSUBSCRIBE", *["__key" + "*" * count for count in range(1, 11)]))
        wait_for("the subscriptions", lambda: count_readable(subscribers) == len(subscribers))
        self.honest.call("MSET", *[b"%01000d" % i for i in range(800)])
        wait_for("the log to name the limit", lambda: BUFFER_LIMIT in self.node.log())

    def test_unfinished_work_ends_with_an_error_that_names_the_limit(self):
        for data in (encode("ECHO", LARGE * 10)[:-9], encode("MULTI") + encode("SET", "k", LARGE) * 10,
                     encode("WATCH", *[b"%01000d" % i for i in range(10_000)])):
            clients = [self.connect(self.node) for _ in range(12)]
            for client in clients:
                client.send(data)
            replies = []
            for client in clients:
                client.socket.shutdown(socket.SHUT_WR)
                replies += client.read_until_closed()
            self.assertIn(BUFFER_LIMIT, str(replies))

    def test_too_large_a_request_gets_an_error_that_names_the_limit(self):
        for words in ("SET", "k", LARGE * 40), ("SUBSCRIBE", *[f"__key{i}" for i in range(300_000)]):
            client = self.connect(self.node)
            client.send(encode(*words))
            self.assert_error(client.read_until_closed()[-1], "ERR .* more than the allowed 16777216 bytes")

    def test_clients_that_read_can_request_more_than_the_limit_at_once(self):
        clients = [self.connect(self.node) for _ in range(80)]
        self.node.freeze()
        for client in clients:
            client.send(encode("GET", "large"))
        self.node.thaw()
        self.assertTrue(all(client.read() == LARGE for client in clients))

    def test_pipelines_wait_for_clients_that_read_late(self):
        page = LARGE[:60_000]
        self.honest.call("SET", "page", page)
        clients = [self.connect(self.node) for _ in range(60)]
        self.node.freeze()
        for client in clients:
            client.send(encode("GET", "page") * 200)
        self.node.thaw()
        wait_for("the node to answer", lambda: count_readable(client.socket for client in clients) == len(clients))
        self.assertTrue(all(client.read() == page for client in clients for _ in range(200)))

    def test_clients_can_send_more_than_the_limit_at_once(self):
        clients, request = [self.connect(self.node) for _ in range(100)], encode("SET", "large", LARGE)
        with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
            self.node.freeze()
            for client in clients:
                pool.submit(client.send, request)
            self.node.thaw()
            self.assertEqual([client.read() for client in clients], ["OK"] * len(clients))

    def test_a_transaction_that_waits_for_memory_begins_in_its_own_database(self):
        for _ in range(5):
            self.connect(self.node).call("WATCH", *[b"%01000d" % i for i in range(10_000)])
        self.assertGreater(self.node.metric("lamppost_kv_redis_buffer_bytes"), 48 * MIB)
        replies = self.connect(self.node).pipeline("MULTI", "GET large", "SELECT 1", "GET large", "ECHO word", "EXEC",
                                                   "GET large")
        self.assertTrue(replies[-2:] == [[LARGE, "OK", None, b"word"], None])

    def test_a_client_can_send_a_long_pipeline_before_it_reads(self):
        page = b"p" * 20_000
        replies = self.honest.pipeline(*[("SET", "page", page), "GET page"] * 2500)
        self.assertTrue(replies == ["OK", page] * 2500)


class UnauthenticatedTest(LimitTest):
    def setUp(self):
        tls = self.folder() / "tls"
        PROGRAMS.run("tls", "init", tls, "node/A=127.0.0.1", "user/app=read,write")
        self.token = (tls / "user-app.token").read_text().strip()
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.load_verify_locations(tls / "ca.crt")
        self.node = self.launch(RedisNode("A", *OPTIONS, "--listen", "127.0.0.1", "--access-file", tls / "access",
                                          "--tls-cert", tls / "node-A.crt", "--tls-key", tls / "node-A.key",
                                          "--tls-ca", tls / "ca.crt"))
        wait_for("the node to be ready", lambda: self.log_in().call("EXISTS", "ready") == 0)

    def log_in(self):
        client = self.connect(self.node)
        self.assertEqual(client.call("AUTH", self.token), "OK")
        return client

    def open_https(self):
        return self.enterContext(self.context.wrap_socket(self.open(self.node.port), server_hostname="127.0.0.1"))

    def assert_served(self, https):
        https.sendall(http_get("k", self.token))
        self.assertEqual(http_answer(https)[0], 200)

    def test_unauthenticated_clients_lose_their_own_connections_and_learn_why(self):
        pool, https = [self.log_in() for _ in range(20)], self.open_https()
        self.assert_served(https)
        redis_intruder, http_intruder = self.connect(self.node), self.open_https()
        http_intruder.sendall(http_get("k"))
        self.assertEqual(http_answer(http_intruder)[0], 401)
        for port, count in (self.node.port, 1400), (self.node.redis_port, 4700):
            intruders = [self.open(port, f"127.0.0.{1 + i % 200}") for i in range(count)]
            wait_for("the node to close unauthenticated clients", lambda: count_readable(intruders) > 600)
        self.assertEqual([client.call("PING") for client in pool], ["PONG"] * 20)
        self.assert_served(https)
        self.assert_error(redis_intruder.read(), "ERR closing the connection: max number of clients reached: .* 2730")
        # This port gets an eighth of the descriptors, and a connection with TLS needs three.
        connections_max = min(1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 8 // 3)
        self.assertRegex(str(http_answer(http_intruder)), f"429.*too many connections: .* {connections_max};")
        self.assertIn("too many connections", self.node.log())
        self.log_in()

    def test_uploads_of_unauthenticated_clients_do_not_end_a_larger_one_of_a_user(self):
        user, request = self.open_https(), http_get("k", self.token, padding=4 * MIB)
        user.sendall(request[:-1])
        for _ in range(30):
            send(self.open(self.node.port), http_get("k", padding=MIB)[:-1])
        wait_for("the log to name the limit", lambda: "HTTP requests of all clients exceed" in self.node.log())
        user.sendall(request[-1:])
        self.assertEqual(http_answer(user)[0], 200)


class LinkTest(LimitTest):
    def test_clients_from_the_address_of_a_member_do_not_end_its_link(self):
        node, peer = self.enterContext(cluster("AB", *OPTIONS, kind=RedisNode))
        make_primary(node, [node, peer])

        def links():
            """Returns the local addresses of the established connections to the node's gRPC port."""
            rows = [line.split() for table in pathlib.Path("/proc/net").glob("tcp*")
                    for line in table.read_text().splitlines()]
            return {row[1] for row in rows if row[2].endswith(f":{node.port:04X}") and row[3] == "01"}

        before = links()
        peer.freeze()  # Makes its link the most idle connection.
        self.addCleanup(peer.thaw)
        for _ in range(1100):
            send(self.open(node.port), http_get("k"))
        wait_for("the node to close clients", lambda: "too many connections" in node.log())
        self.assertTrue(before & links())
