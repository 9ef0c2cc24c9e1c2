"""Attacks from the network on an open port. The node keeps serving other clients, in bounded memory."""

import itertools
import json
import os
import random
import resource
import socket
import struct
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.request

import hosts

PACKAGE = os.environ["LAMPPOST_PACKAGE"]
CACHE = os.environ["LAMPPOST_HOSTS"]
PORT = 8000
CONNECTIONS = 10_000
# The node's own limit, and how far memory may exceed it between two checks of the node.
MEMORY_BYTES_MAX = 400 << 20
MEMORY_ABOVE_MAX = 800 << 20
# For reads by another client during the attack, which shares two processors with the node.
LATENCY_S_MAX = 5

# HTTP/2: https://www.rfc-editor.org/rfc/rfc9113
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADERS, RST_STREAM, SETTINGS, CONTINUATION = 1, 3, 4, 9
ACKNOWLEDGED, END_HEADERS = 1, 4


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">I", len(payload))[1:] + bytes([kind, flags]) + struct.pack(">I", stream) + payload


def header(name, value):
    """Encodes an HPACK literal without indexing and without Huffman coding."""
    return b"\x00" + bytes([len(name)]) + name + bytes([len(value)]) + value


def call_headers(path):
    pairs = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path), (b":authority", b"x")]
    pairs += [(b"content-type", b"application/grpc"), (b"te", b"trailers")]
    return b"".join(header(name, value) for name, value in pairs)


GREETING = PREFACE + frame(SETTINGS, 0, 0)
WATCH = call_headers(b"/lamppost.kv.v1.KvService/Watch")

# HTTP/1.1
JSON_PUT = b"POST /lamppost.kv.v1.KvService/Put HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
CHUNKED_PUT = JSON_PUT + b"Transfer-Encoding: chunked\r\n\r\n"


class Reader:
    """A well-behaved client that reads during the attack, over gRPC and over HTTP in turn."""

    def __init__(self, program, address):
        self._command = [program, "--node", address, "get", "x", "-o", "raw", "--timeout", "20s"]
        url = f"{address}/lamppost.kv.v1.KvService/Get"
        self._request = urllib.request.Request(url, b'{"key":"x"}', {"content-type": "application/json"})
        self._stopping = threading.Event()
        self.failures = []
        self.slowest_s = 0.0
        self.reads = 0
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def _read_over_grpc(self):
        done = subprocess.run(self._command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
        return done.stdout.strip()

    def _read_over_http(self):
        try:
            with urllib.request.urlopen(self._request, timeout=20) as answer:
                return json.load(answer)["value"]["text"]
        except OSError as error:
            return f"over HTTP: {error}"

    def _read(self):
        for read in itertools.cycle([self._read_over_grpc, self._read_over_http]):
            if self._stopping.is_set():
                return
            start = time.monotonic()
            value = read()
            self.slowest_s = max(self.slowest_s, time.monotonic() - start)
            self.reads += 1
            if value != "10":
                self.failures.append(value)
            self._stopping.wait(0.1)

    def stop(self):
        self._stopping.set()
        self._thread.join()


class AbuseTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        wanted = CONNECTIONS + 1000
        if hard != resource.RLIM_INFINITY and hard < wanted:
            raise unittest.SkipTest(f"this test needs {wanted} open files, but the limit is {hard}")
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))
        try:
            hosts.check_usable()
            cls.hosts = hosts.Hosts(["lp-abuse"], CACHE).__enter__()
        except hosts.Unusable as reason:
            raise unittest.SkipTest(str(reason))
        cls.addClassCleanup(cls.hosts.__exit__, None, None, None)
        cls.other_address = cls.hosts.add_outside_address()
        work = tempfile.TemporaryDirectory()
        cls.addClassCleanup(work.cleanup)
        subprocess.run(["dpkg-deb", "-x", PACKAGE, work.name], check=True)
        cls.program = os.path.join(work.name, "usr/bin/lamppost")
        cls.host = cls.hosts["lp-abuse"]
        cls.host.copy_in(PACKAGE, "/root/lamppost.deb")
        cls.host.run("dpkg -i /root/lamppost.deb")
        cls.host.write("/etc/lamppost/kv-A.env", f"LAMPPOST_KV_PORT={PORT}\nLAMPPOST_KV_INSECURE=true\nLAMPPOST_KV_MEMORY_BYTES_MAX={MEMORY_BYTES_MAX}\n")
        cls.host.run("systemctl enable --now lamppost-kv@A && lamppost put x 10")

    def setUp(self):
        self.sockets = []
        self.addCleanup(self.close_all)
        self.pid = self.host.run("systemctl show -P MainPID lamppost-kv@A")
        self.reader = Reader(self.program, f"http://{self.host.address}:{PORT}")
        self.addCleanup(self.reader.stop)

    def memory_bytes(self, field):
        return int(self.host.run(f"awk '/^{field}:/{{print $2}}' /proc/{self.pid.strip()}/status")) << 10

    def connect(self, source_address=None):
        made = socket.create_connection((self.host.address, PORT), 30, source_address)
        self.sockets.append(made)
        return made

    def connect_from_other_address(self):
        """For attacks that exceed the limit of connections.

        The node then closes the most idle connections of the address that has the most. If the reader had the same
        address, a pause before its request would make it one of them.
        """
        return self.connect((self.other_address, 0))

    def connect_and_acknowledge_settings(self):
        """Connects and acknowledges the node's HTTP/2 settings."""
        to = self.connect()
        self.send(to, GREETING)
        to.recv(1000)
        self.send(to, frame(SETTINGS, ACKNOWLEDGED, 0))
        return to

    def close_all(self):
        for each in self.sockets:
            each.close()
        self.sockets.clear()

    def send(self, to, data):
        """Returns False if the node has closed the connection."""
        try:
            to.sendall(data)
            return True
        except OSError:
            return False

    def check(self):
        """Checks the node and the other client while the attack's connections are still open."""
        before = self.reader.reads
        hosts.wait_for("10 more reads", lambda: self.reader.reads >= before + 10, 60)
        # The peak since the node started.
        self.assertLess(self.memory_bytes("VmHWM"), MEMORY_BYTES_MAX + MEMORY_ABOVE_MAX)
        hosts.wait_for("the node to release memory", lambda: self.memory_bytes("VmRSS") < MEMORY_BYTES_MAX * 1.1)
        self.reader.stop()
        self.assertEqual(self.reader.failures, [])
        self.assertLess(self.reader.slowest_s, LATENCY_S_MAX)
        self.assertEqual(self.host.run("systemctl show -P MainPID lamppost-kv@A"), self.pid, "the node must not restart")

    def test_survives_random_bytes(self):
        noise = random.Random(1)
        for _ in range(100):
            self.send(self.connect(), noise.randbytes(10_000))
        self.check()

    def test_survives_random_bytes_after_a_valid_preface(self):
        noise = random.Random(2)
        for _ in range(100):
            self.send(self.connect(), GREETING + noise.randbytes(10_000))
        self.check()

    def test_survives_ten_thousand_idle_connections(self):
        for i in range(CONNECTIONS):
            to = self.connect_from_other_address()
            if i % 2 == 0:
                self.send(to, GREETING)
        self.check()

    def test_survives_headers_sent_byte_by_byte(self):
        slow = [self.connect() for _ in range(500)]
        bytes_to_come = GREETING + frame(HEADERS, END_HEADERS, 1, WATCH)
        for i in range(len(bytes_to_come) // 2):
            for to in slow:
                self.send(to, bytes_to_come[i : i + 1])
        self.check()

    def test_survives_frames_over_the_size_limit(self):
        for _ in range(100):
            to = self.connect()
            self.send(to, GREETING + b"\xff\xff\xff" + bytes([0, 0]) + struct.pack(">I", 1) + b"\0" * 100_000)
        self.check()

    def test_survives_endless_headers(self):
        for _ in range(20):
            to = self.connect()
            self.send(to, GREETING + frame(HEADERS, 0, 1, WATCH))
            more = frame(CONTINUATION, 0, 1, header(b"x-more", b"v" * 100) * 100)
            for _ in range(300):
                if not self.send(to, more):
                    break
        self.check()

    def test_survives_a_flood_of_streams(self):
        for _ in range(10):
            to = self.connect_and_acknowledge_settings()
            for stream in range(1, 20_000, 2):
                if not self.send(to, frame(HEADERS, END_HEADERS, stream, WATCH)):
                    break
        self.check()

    def test_survives_a_flood_of_streams_without_acknowledged_settings(self):
        for _ in range(20):
            to = self.connect()
            self.send(to, GREETING)
            for stream in range(1, 40_000, 2):
                if not self.send(to, frame(HEADERS, END_HEADERS, stream, WATCH)):
                    break
        self.check()

    def test_survives_streams_that_are_reset_immediately(self):
        for _ in range(10):
            to = self.connect_and_acknowledge_settings()
            for stream in range(1, 20_000, 2):
                reset = frame(RST_STREAM, 0, stream, struct.pack(">I", 8))
                if not self.send(to, frame(HEADERS, END_HEADERS, stream, WATCH) + reset):
                    break
        self.check()

    def test_survives_ten_thousand_idle_http_connections(self):
        for i in range(CONNECTIONS):
            self.send(self.connect_from_other_address(), b"GET /healthz HTTP/1.1\r\n" + b"\r\n" * (i % 2))
        self.check()

    def test_survives_http_headers_sent_byte_by_byte(self):
        slow = [self.connect() for _ in range(500)]
        for i in range(len(JSON_PUT)):
            for to in slow:
                self.send(to, JSON_PUT[i : i + 1])
        self.check()

    def test_survives_endless_chunks(self):
        endless = [b"1\r\nx\r\n" * 10_000, b"1" + b";x" * 30_000, b"0\r\n" + b"x: y\r\n" * 10_000, b"f0000\r\n" + b"{" * 60_000]
        for first in endless * 10:
            to = self.connect()
            self.send(to, CHUNKED_PUT + first)
            for _ in range(1000):
                if not self.send(to, b"x" * 60_000 if first.startswith(b"f") else first):
                    break
        self.check()

    def test_survives_large_and_deep_json(self):
        size = 4 << 20
        bodies = [b'{"value":' * (size // 9), b"[" * size, b'{"key":"' + b"x" * size, b'{"a":1,' * (size // 7)]
        bodies.append(b'{"session":{"versionVector":[' + b"{}," * (size // 3) + b"{}]}}")
        for body in bodies * 10:
            to = self.connect()
            self.send(to, JSON_PUT + b"Content-Length: %d\r\n\r\n" % len(body) + body)
        self.check()

    def test_survives_http_clients_that_do_not_read(self):
        self.host.run("head -c 1000000 /dev/zero | tr '\\0' x > /tmp/large && lamppost put large @/tmp/large")
        request = b"POST /lamppost.kv.v1.KvService/Get HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 15\r\n\r\n"
        for _ in range(1000):
            self.send(self.connect(), (request + b'{"key":"large"}') * 10)
        self.check()


if __name__ == "__main__":
    unittest.main()
