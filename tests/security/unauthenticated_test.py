"""Clients without a password or a valid certificate do their worst to the ports of a pair with a secret.

CostTest compares processor times within one run. In FloodTest, no write may wait for more than 2 s, and the roles of
the nodes must stay. A machine that stands still can break these two rules, too, but not each time. So such a case fails
only if all attempts fail.
"""

import contextlib
import http.client
import multiprocessing
import os
import pathlib
import socket
import ssl
import subprocess
import time

from tests.security import secret_test
from tests.support.http2 import ACK, DATA, END_HEADERS, END_STREAM, HEADERS, PREFACE, RST_STREAM, SETTINGS, frame
from tests.support.nodes import LOOPBACK, TIMEOUT_S, wait_for
from tests.support.resp import Connection, encode
from tests.support.servers import logs_after_failure

GET, PUT = "/lamppost.kv.v1.KvService/Get", "/lamppost.kv.v1.KvService/Put"
HEALTH = "/grpc.health.v1.Health/Check"
# A Put of the key lamppost/witness/x, which a node may write at a witness.
WITNESS_PUT = b"\x0a\x12lamppost/witness/x"
# A curve, and the options of `openssl ec`.
USUAL_KEY = ("prime256v1",)
COMPRESSED_KEY = ("secp224r1", "-conv_form", "compressed")
UNNAMED_CURVE = ("prime256v1", "-param_enc", "explicit")
AFTERMATH_S = 4
WAIT_S_MAX = 2
ATTEMPTS = 3


def processor_seconds(server):
    fields = pathlib.Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def calls(path, count, message=b"", first=0):
    """Returns the frames of that many calls. Later calls of a connection refer to the headers of the first one."""
    headers = {":method": "POST", ":scheme": "https", ":path": path, ":authority": "x", "te": "trailers",
               "content-type": "application/grpc"}
    whole = b"".join(b"\x40%c%b%c%b" % (len(name), name.encode(), len(value), value.encode())
                     for name, value in headers.items())
    short = bytes(128 + 62 + i for i in reversed(range(len(headers))))
    return b"".join(frame(HEADERS, END_HEADERS, 2 * i + 1, short if i else whole) +
                    frame(DATA, END_STREAM, 2 * i + 1, len(message).to_bytes(5) + message)
                    for i in range(first, first + count))


GREETING = PREFACE + frame(SETTINGS, 0, 0) + frame(SETTINGS, ACK, 0)


def connect(port, context):
    connection = socket.create_connection((LOOPBACK, port), TIMEOUT_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return context.wrap_socket(connection) if context else connection


def call_with_grpc(port, context, path, count, message=b""):
    """Returns when all calls have ended."""
    at_once = 50
    with connect(port, context) as connection, connection.makefile("rb") as frames:
        connection.sendall(GREETING)
        for first in range(0, count, at_once):
            connection.sendall(calls(path, at_once, message, first))
            ended = 0
            while ended < at_once:
                head = frames.read(9)
                assert len(head) == 9, "the server has closed the connection"
                frames.read(int.from_bytes(head[:3]))
                ended += head[3] == HEADERS and head[4] & END_STREAM


class UnauthenticatedTest(secret_test.SecretPairTest):
    def intruder(self, protocol, fillers=None, key=USUAL_KEY, version=ssl.TLSVersion.TLSv1_3):
        """Returns a context with a self-signed certificate and that many further ones. None: no certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
        context.set_alpn_protocols([protocol])
        if fillers is None:
            return context
        folder = self.folder()

        def openssl(*words, stdin=b""):
            return subprocess.run(["openssl", *words], cwd=folder, input=stdin, check=True, capture_output=True).stdout

        def certify(name, curve, *options):
            openssl("ec", *options, "-out", name, stdin=openssl("ecparam", "-name", curve, "-genkey"))
            return openssl("req", "-x509", "-key", name, "-subj", f"/CN={name}")

        (folder / "chain").write_bytes(certify("own", *USUAL_KEY) + certify("filler", *key) * fillers)
        context.load_cert_chain(folder / "chain", folder / "own")
        return context

    def tls_ports(self):
        """Returns the port for each protocol."""
        return {"h2": self.primary.port, "http/1.1": self.primary.port, "lamppost-tunnel": self.primary.port,
                "redis": self.primary.redis_port}


class CostTest(UnauthenticatedTest):
    def setUp(self):
        self.start_servers()

    def cost(self, server, work, *arguments):
        before = processor_seconds(server)
        work(*arguments)
        return max(processor_seconds(server) - before, 0.05)  # The kernel counts in steps of 10 ms.

    def assert_chain_is_free(self, server, protocol, work):
        without, with_chain = (self.cost(server, work, self.intruder(protocol, fillers)) for fillers in (None, 31))
        self.assertLess(with_chain, 4 * without)

    def test_grpc_calls_do_not_verify_the_chain_again(self):
        self.assert_chain_is_free(self.primary, "h2", lambda tls: call_with_grpc(self.primary.port, tls, GET, 500))

    def test_puts_at_a_witness_do_not_parse_the_chain_again(self):
        self.assert_chain_is_free(self.witness, "h2",
                                  lambda tls: call_with_grpc(self.witness.port, tls, PUT, 500, WITNESS_PUT))

    def test_http_requests_do_not_verify_the_chain_again(self):
        def post(tls):
            with contextlib.closing(http.client.HTTPSConnection(self.primary.address, context=tls)) as connection:
                for _ in range(300):
                    connection.request("POST", GET, "{}", {"content-type": "application/json"})
                    answer = connection.getresponse()
                    self.assertGreaterEqual(answer.status, 400, answer.read())

        self.assert_chain_is_free(self.primary, "http/1.1", post)

    def test_redis_resets_do_not_verify_the_chain_again(self):
        for node in self.nodes:
            def reset(tls, node=node):
                with Connection(node.redis_port, tls) as client:
                    self.assertEqual(client.pipeline(*["RESET"] * 500), ["RESET"] * 500)

            with self.subTest(node.id):
                self.assert_chain_is_free(self.primary, "redis", reset)

    def test_a_refused_chain_costs_as_little_as_none(self):
        def shake_hands(port, tls):
            for _ in range(20):
                with contextlib.suppress(OSError), connect(port, tls) as connection:
                    connection.sendall(b"\0" * 30 + b"\r\n")
                    connection.recv(1)

        for protocol, port in self.tls_ports().items():
            for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
                usual = self.cost(self.primary, shake_hands, port, self.intruder(protocol, version=version))
                for fillers, key in (200, USUAL_KEY), (31, COMPRESSED_KEY):
                    with self.subTest(protocol=protocol, version=version, key=key):
                        tls = self.intruder(protocol, fillers, key, version)
                        self.assertLess(self.cost(self.primary, shake_hands, port, tls), 3 * usual)

    def test_the_log_explains_a_refused_key(self):
        with self.assertRaises(OSError):
            connect(self.primary.port, self.intruder("h2", 1, UNNAMED_CURVE, ssl.TLSVersion.TLSv1_2)).close()
        wait_for("the reason", lambda: "a certificate has an unusual key" in self.primary.log(), timeout_s=10)


def send_from_many(port, context, count, requests):
    """Opens all connections first, so that their requests arrive at once. Reads no answer."""
    with contextlib.ExitStack() as stack:
        for connection in [stack.enter_context(connect(port, context)) for _ in range(count)]:
            with contextlib.suppress(OSError):
                connection.sendall(requests)
        time.sleep(AFTERMATH_S)


def finish_handshakes_at_once(port, context, count):
    """Holds the certificates of many connections back, and then sends them together."""
    with contextlib.ExitStack() as stack:
        flights = {}
        for _ in range(count):
            connection = stack.enter_context(connect(port, None))
            incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            tls = context.wrap_bio(incoming, outgoing)
            while connection not in flights:
                try:
                    tls.do_handshake()
                    flights[connection] = outgoing.read()
                except ssl.SSLWantReadError:
                    connection.sendall(outgoing.read())
                    received = connection.recv(1 << 16)
                    incoming.write(received) if received else incoming.write_eof()
        for connection, flight in flights.items():
            with contextlib.suppress(OSError):
                connection.sendall(flight)
        time.sleep(AFTERMATH_S)


class FloodTest(UnauthenticatedTest):
    patience = ()

    def setUp(self):
        self.start_servers()

    def longest_wait(self, attack, arguments):
        self.wait_for_protection()
        epoch = self.info_of(self.primary)["lamppost_epoch"]
        client = self.log_in(self.replica)
        attacker = multiprocessing.get_context("fork").Process(target=attack, args=arguments)
        attacker.start()
        try:
            longest = 0
            while attacker.is_alive():
                began = time.monotonic()
                self.assertEqual(client.call("SET", "key", "value"), "OK")
                longest = max(longest, time.monotonic() - began)
                time.sleep(0.01)
        finally:
            attacker.kill()
            attacker.join()
        self.assertEqual(attacker.exitcode, 0, "the attack has not reached its target")
        self.assertEqual(self.info_of(self.primary)["lamppost_epoch"], epoch)
        return longest

    def assert_harmless(self, attack, *arguments):
        for _ in range(ATTEMPTS - 1):
            with contextlib.suppress(AssertionError, OSError):
                return self.assertLess(self.longest_wait(attack, arguments), WAIT_S_MAX)
        with logs_after_failure(*self.servers):
            return self.assertLess(self.longest_wait(attack, arguments), WAIT_S_MAX)

    def test_calls_with_a_long_chain(self):
        self.assert_harmless(send_from_many, self.primary.port, self.intruder("h2", 31), 24, GREETING + calls(GET, 100))

    def test_calls_of_many_connections(self):
        requests = GREETING + calls(HEALTH, 1000)
        self.assert_harmless(send_from_many, self.primary.port, self.intruder("h2"), 400, requests)

    def test_calls_that_are_reset_at_once(self):
        requests = b"".join(calls(GET, 1, first=i) + frame(RST_STREAM, 0, 2 * i + 1, bytes(4)) for i in range(1000))
        self.assert_harmless(send_from_many, self.primary.port, self.intruder("h2"), 200, GREETING + requests)

    def test_calls_in_plain_text(self):
        self.assert_harmless(send_from_many, self.primary.port, None, 400, GREETING + calls(GET, 1000))

    def test_handshakes_with_grpc(self):
        self.assert_harmless(finish_handshakes_at_once, self.primary.port, self.intruder("h2", 31), 400)

    def test_handshakes_with_redis(self):
        self.assert_harmless(finish_handshakes_at_once, self.primary.redis_port, self.intruder("redis", 31), 400)

    def test_wrong_passwords(self):
        self.assert_harmless(send_from_many, self.primary.redis_port, None, 300, encode("AUTH", "wrong") * 1000)

    def test_http_requests(self):
        request = (f"POST {GET} HTTP/1.1\r\nhost: {LOOPBACK}\r\n"
                   "content-type: application/json\r\ncontent-length: 2\r\n\r\n{}")
        self.assert_harmless(send_from_many, self.primary.port, self.intruder("http/1.1"), 200, request.encode() * 500)
