"""Fifty clients of a user who may only read do their worst to a pair, while an application uses both nodes.

The application must keep its connections and get all its messages, no write may wait for more than 2 s, and the roles
of the nodes must stay. The readers may get any error, and may lose their connections.

A machine that stands still can break these rules, too, but not each time. So a case fails only if all attempts fail.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import multiprocessing
import re
import select
import socket
import threading
import time

from tests.support.http2 import call_repeatedly, field
from tests.support.nodes import LOOPBACK, PROGRAMS, start
from tests.support.resp import Connection, encode
from tests.support.servers import RedisNode, ServerTest, logs_after_failure, same_roles, wait_until_in_sync

READERS = 50
ATTACK_S = 5
AFTERMATH_S = 2  # The end of a connection can be costly, too.
WAIT_S_MAX = 2
ATTEMPTS = 3
MIB = 1 << 20
# Patterns cost the most with long names.
CHANNEL, KEY = b"a" * 2000, b"a" * 1900
COSTLY_PATTERN = b"*" + b"?" * 1800 + b"b*"
MANY = 300_000
KV = "/lamppost.kv.v1.KvService/"
# These replies mean that an attack has a mistake, and does not reach its target.
MISTAKE = re.compile(rb"-(NOAUTH|NOPERM|WRONGTYPE|ERR (unknown|wrong number|syntax|Error compiling)).*|"
                     rb"HTTP/1.1 40[1345]")


def names(count, prefix=b""):
    """Returns short names that are not in order."""
    return [b"%b%x" % (prefix, i * 2654435761 % 2**32) for i in range(count)]


def long_names(count):
    return [(b"%d" % i).rjust(2000, b"a") for i in range(count)]


@dataclasses.dataclass(frozen=True)
class Attack:
    """A reader connects, sends the requests, and discards the replies. When its connection ends, it starts again."""

    requests: bytes
    stays: bool = False  # Otherwise the reader quits after the last request.
    reads: bool = True
    logs_in: bool = True

    def run(self, node, token):
        self.exchange(node.redis_port, [encode("AUTH", token) * self.logs_in, self.requests,
                                        encode("QUIT") * (not self.stays)])

    def exchange(self, port, parts):
        buffer, parts, unsent = bytearray(MIB), map(memoryview, filter(None, parts)), b""
        with socket.create_connection((LOOPBACK, port)) as connection:
            connection.setblocking(False)
            while True:
                unsent = unsent or next(parts, b"")
                readable, writable, _ = select.select([connection] * self.reads, [connection] * bool(unsent), [])
                if writable:
                    unsent = unsent[connection.send(unsent[:MIB]):]
                if readable:
                    size = connection.recv_into(buffer)
                    if size == 0:
                        return
                    mistake = self.logs_in and MISTAKE.search(buffer, 0, min(size, 200))
                    assert not mistake, f"{self.requests[:60]} gets {mistake[0]}"


@dataclasses.dataclass(frozen=True)
class HttpAttack(Attack):
    """Repeats a call with the JSON in `requests`."""

    path: str = ""

    def run(self, node, token):
        head = (f"POST {self.path} HTTP/1.1\r\nhost: {LOOPBACK}\r\nauthorization: Bearer {token}\r\n"
                f"content-type: application/json\r\ncontent-length: {len(self.requests)}\r\n\r\n")
        self.exchange(node.port, itertools.cycle([head.encode(), self.requests]))


@dataclasses.dataclass(frozen=True)
class GrpcAttack:
    path: str
    message: bytes
    calls_at_once: int
    logs_in: bool = True

    def run(self, node, token):
        with socket.create_connection((LOOPBACK, node.port)) as connection:
            call_repeatedly(connection, self.path, self.logs_in and token, self.message, self.calls_at_once)


def repeated(count, *words, **options):
    return Attack(encode(*words) * count, **options)


def over_http(method, **request):
    return HttpAttack(json.dumps(request).encode(), path=KV + method)


def huge_subscriptions():
    channels = names(MANY)
    return [repeated(1, "SUBSCRIBE", *names(1_000_000)), repeated(1, "SSUBSCRIBE", *channels),
            Attack(encode("SUBSCRIBE", *channels) + encode("UNSUBSCRIBE", *channels))]


def subscriptions_that_end_at_once():
    """Each request is small, but its end has to undo all of them."""
    channels = names(MANY)
    requests = b"".join(encode("SUBSCRIBE", *channels[i:i + 100]) for i in range(0, MANY, 100))
    return [Attack(requests + end) for end in (b"", encode("UNSUBSCRIBE"), encode("RESET"))] + \
        [Attack(requests, stays=True)]


def lists_of_channels():
    channels = long_names(20_000)
    subscribe = b"".join(encode("SUBSCRIBE", *channels[i:i + 100]) for i in range(0, len(channels), 100))
    return [Attack(subscribe, stays=True), *[repeated(100, "PUBSUB", "CHANNELS", COSTLY_PATTERN)] * 4,
            repeated(100, "PUBSUB", "CHANNELS"), repeated(3, "PUBSUB", "NUMSUB", *names(MANY)),
            repeated(100, "EVAL_RO", "return redis.pcall('pubsub', 'channels', ARGV[1])", 0, COSTLY_PATTERN)]


def costly_patterns():
    patterns = [b"%b%d" % (COSTLY_PATTERN, i) for i in range(12)]
    ranges = b"[\x80-\x7f]" * 400
    return [repeated(1, "PSUBSCRIBE", *patterns, stays=True), repeated(1, "PSUBSCRIBE", *[ranges] * 5000),
            Attack((encode("PSUBSCRIBE", ranges) + encode("PUNSUBSCRIBE")) * 2000),
            repeated(100, "CONFIG", "GET", *[ranges] * 64)]


def patterns_that_match_everything():
    """Each write of the application causes thousands of messages."""
    patterns = [b"*" * before + b"?" + b"*" * after for before in range(1, 18) for after in range(18)]
    return [repeated(1, "PSUBSCRIBE", *patterns, stays=True, reads=reads) for reads in (True, False)]


def huge_watches():
    keys = names(MANY)
    return [Attack(encode("WATCH", *keys) + end) for end in (b"", encode("UNWATCH"), b"MULTI\r\nEXEC\r\n")] + \
        [repeated(10, "WATCH", *["large"] * 10_000), repeated(1, "WATCH", KEY, "counter", *keys, stays=True)]


def huge_reads():
    keys = names(MANY)
    return [repeated(3, "MGET", *keys), repeated(3, "EXISTS", *["large"] * MANY), repeated(3, "HMGET", "hash", *keys),
            repeated(10, "MGET", *["large"] * 25), repeated(1000, "BITCOUNT", "large"),
            repeated(3, "PFCOUNT", *["visitors"] * MANY), repeated(3, "XREAD", "STREAMS", *keys, *[0] * MANY),
            repeated(3, "BITFIELD_RO", "large", *["GET", "u8", 0] * MANY)]


def huge_transactions():
    return [Attack(b"MULTI\r\n" + first + encode(*words) * count + end)
            for first in (b"", encode("EVAL_RO", "return 1", 0))
            for words, count, end in [(["PING"], MANY, b"EXEC\r\n"), (["PING"], MANY, b"DISCARD\r\n"),
                                      (["INFO"], 20_000, b"EXEC\r\n"), (["SINTERCARD", 1, "set"], 1000, b"EXEC\r\n")]]


def descriptions_of_the_server():
    return [repeated(3, "COMMAND", "INFO", *["get"] * 1_000_000), repeated(3, "INFO", *["all"] * 1_000_000),
            repeated(5000, "INFO", "everything"), repeated(5000, "COMMAND"), repeated(100_000, "CLIENT", "INFO"),
            repeated(3, "HELLO", 2, *["SETNAME", "x"] * MANY)]


def endless_scripts():
    return [repeated(100, name, source, 0) for name in ("EVAL", "EVAL_RO") for source in [
        "while true do end", "while true do pcall(function() while true do end end) end",
        "while true do redis.call('sintercard', 1, 'set') end",
        "return string.find(string.rep('a', 100000), '.-.-.-.-b')"]]


def scripts_just_within_the_limits():
    return [repeated(1000, "EVAL", f"for i = 1, {steps} do end", 0) for steps in (10**5, 10**6, 10**7)]


def hungry_scripts():
    return [repeated(100, "EVAL", source, 0) for source in [
        "local s = 'x' while true do s = s .. s end", "local t = {} for i = 1, 1e9 do t[i] = {i} end",
        "return #string.rep('x', 1e8)", "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)"]]


def costly_sources():
    """The sources differ, so the cache does not help."""
    bodies = [b"local a " + b"a = a or a and a " * 55_000, b"local a return " + b"a or " * 190_000 + b"a",
              b"local a if a then " + b"elseif a then " * 70_000 + b"end",
              b"return {%b}" % b",".join(b"'%b'" % name for name in names(80_000))]
    return [*(Attack(b"".join(encode("SCRIPT", "LOAD", b"%b --%d" % (body, i)) for i in range(count)))
              for body, count in [*((body, 10) for body in bodies), (b"return 1", 100_000)]),
            repeated(3, "SCRIPT", "EXISTS", *names(MANY))]


def blocked_reads():
    """The application adds to the stream. A reader with the highest id is woken each time, and never served."""
    keys = ["stream", *names(100_000)]
    return [repeated(100, "XREAD", "BLOCK", 0, "STREAMS", "stream", "$"),
            *(repeated(3, "XREAD", "BLOCK", timeout_ms, "STREAMS", *keys, *[first_id] * len(keys))
              for timeout_ms, first_id in [(0, "$"), (1, 2**63), (0, 2**63)]),
            repeated(1, "XREAD", "BLOCK", 0, "STREAMS", *["stream"] * 100_000, *[2**63] * 100_000)]


def waits_for_replicas():
    return [repeated(10_000, "WAIT", 0, 0), repeated(10_000, "WAIT", 5, 1), repeated(1, "WAIT", 5, 0)]


def scans():
    return [repeated(100, *words) for words in [
        ("KEYS", COSTLY_PATTERN), ("KEYS", "*"), ("DBSIZE",), ("SCAN", 0, "COUNT", 10**9, "MATCH", COSTLY_PATTERN),
        ("SUNION", *["set"] * 1000), ("SDIFF", *["set"] * 1000), ("SORT_RO", "set", "ALPHA"), ("HGETALL", "hash"),
        ("SRANDMEMBER", "set", -5_000_000), ("ZUNION", 1000, *["set"] * 1000)]]


def logins():
    return [repeated(100_000, "AUTH", "wrong"), repeated(100_000, "AUTH", "wrong", logs_in=False),
            repeated(3, "AUTH", b"x" * (30 * MIB)), repeated(1, "PING"), repeated(1, "PING", logs_in=False)]


def unread_replies():
    return [repeated(count, *words, stays=True, reads=False) for count, *words in [
        (1000, "GET", "large"), (10, "MGET", *["large"] * 25), (10, "ECHO", b"x" * (30 * MIB))]]


def unfinished_requests():
    return [Attack(encode("MGET", *words)[:-1], stays=True) for words in (names(1_000_000), [b"x" * (30 * MIB)] * 3)]


def reads_over_http():
    entries = [{"origin": {"nodeId": f"N{i}", "incarnation": 1}, "counter": 1} for i in range(10_000)]
    return [over_http("Get", key="large"), over_http("Get", key="hash"),
            over_http("Get", key="counter", session={"versionVector": entries}),
            over_http("Scan", pageSize=10_000), over_http("Scan", countOnly=True), over_http("Status")]


def large_gets_over_grpc():
    return [GrpcAttack(KV + "Get", field(2, key), 1000) for key in (b"hash", b"set", b"large")]


def gets_of_many_fields_over_grpc():
    return [GrpcAttack(KV + "Get", field(2, b"hash") + b"".join(field(4, name) for name in names(MANY)), 2)]


def small_gets_over_grpc():
    return [GrpcAttack(KV + "Get", field(2, b"counter"), 1000)]


def scans_over_grpc():
    return [GrpcAttack(KV + "Scan", b"", 1000)]


def statuses_over_grpc():
    with_activity = b"\x10\x01"
    return [GrpcAttack(KV + "Status", with_activity, 1000)]


def watches_over_grpc():
    """With an empty session, a watch begins with all keys."""
    return [GrpcAttack(KV + "Watch", field(4, b""), 100)]


def sessions_over_grpc():
    one = b"\x10\x01"  # The incarnation of an origin, or the counter of an entry.
    session = b"".join(field(1, field(1, field(1, b"N%d" % i) + one) + one) for i in range(10_000))
    return [GrpcAttack(KV + "Get", field(2, KEY) + field(3, session), 20)]


def huge_requests_over_grpc():
    """Two bytes of a request become an object in memory."""
    return [GrpcAttack(KV + method, field(number, field(1, b"") * count), 1) for count in (15 * MIB, 2_000_000)
            for method, number in [("Get", 3), ("Watch", 4)]] + \
        [GrpcAttack(KV + "Status", field(15, b"") * (15 * MIB), 1)]


def huge_requests_of_unauthenticated_clients():
    return [GrpcAttack(path, field(15, b"") * (15 * MIB), 1, logs_in=False) for path in [
        "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch", KV + "Get",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"]]


def huge_requests_over_http():
    return [over_http("Get", key="hash", fields=[""] * 400_000),
            over_http("Get", key="hash", session={"versionVector": [{}] * 400_000}),
            over_http("Get", key="hash", fields=[""] * (5 * MIB))]


REDIS_KINDS = [huge_subscriptions, subscriptions_that_end_at_once, lists_of_channels, costly_patterns,
               patterns_that_match_everything, huge_watches, huge_reads, huge_transactions, descriptions_of_the_server,
               endless_scripts, scripts_just_within_the_limits, hungry_scripts, costly_sources, blocked_reads,
               waits_for_replicas, scans, logins, unread_replies, unfinished_requests]
GRPC_KINDS = [reads_over_http, huge_requests_over_http, large_gets_over_grpc, gets_of_many_fields_over_grpc,
              small_gets_over_grpc, scans_over_grpc, statuses_over_grpc, watches_over_grpc, sessions_over_grpc,
              huge_requests_over_grpc, huge_requests_of_unauthenticated_clients]


def mixture(kinds):
    """Begins with the first attack of each kind, because there are more attacks than readers."""
    return [attack for rank in itertools.zip_longest(*(kind() for kind in kinds)) for attack in rank if attack]


def all_kinds_for_redis():
    return mixture(REDIS_KINDS)


def all_kinds_for_grpc_and_http():
    return mixture(GRPC_KINDS)


def attack_for_ever(attacks, primary, replica, token, may_begin, mistakes):
    """Runs in a process of its own, so that its threads do not delay those of the application."""
    def repeat(attack, node):
        try:
            while True:
                with contextlib.suppress(OSError):
                    attack.run(node, token)
        except Exception as mistake:
            mistakes.put(repr(mistake))

    may_begin.wait()
    for number, attack in zip(range(READERS), itertools.cycle(attacks)):
        threading.Thread(target=repeat, args=[attack, primary if number < 0.8 * READERS else replica]).start()
    threading.Event().wait()


class GuardedNode(RedisNode):
    """A node with an access file. The test uses it as an admin."""

    def __init__(self, node_id, users):
        super().__init__(node_id, "--listen", "127.0.0.1", "--access-file", users / "access",
                         "--memory-bytes-max", "2GiB")
        self.token = (users / "user-ops.token").read_text().strip()

    def log_in(self):
        connection = Connection(self.redis_port)
        connection.call("AUTH", self.token)
        return connection

    def is_ready(self):
        with self.log_in() as connection:
            return connection.call("EXISTS", "ready") == 0


class Application(contextlib.AbstractContextManager):
    """The clients of an application at one node: one writes and publishes, one subscribes, and one is idle."""

    def __init__(self, node):
        self._longest_wait_s = 0
        self._node = node
        self._stack = contextlib.ExitStack()
        self._writer, self._subscriber, self._idle = (self._stack.enter_context(node.log_in()) for _ in range(3))
        self._channel = CHANNEL + node.id.encode()
        self._subscriber.call("SUBSCRIBE", self._channel)
        self._subscriber.call("PSUBSCRIBE", "__keyspace@0__:counter")
        self._is_over = threading.Event()
        self._result = self._stack.enter_context(concurrent.futures.ThreadPoolExecutor(1)).submit(self._work)

    def __exit__(self, *_):
        self._is_over.set()
        for connection in self._writer, self._subscriber:
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)
        self._stack.close()

    def stop(self):
        """Returns the longest wait of a write, or raises the error of a client."""
        self._is_over.set()
        self._result.result()
        assert self._idle.call("PING") == "PONG"
        return self._longest_wait_s

    def _write(self, *words):
        began_s = time.monotonic()
        reply = self._writer.call(*words)
        wait_s = time.monotonic() - began_s
        assert isinstance(reply, (int, str, bytes)), f"{words[0]} at {self._node.id} gets {reply}"
        assert wait_s <= WAIT_S_MAX, f"{words[0]} at {self._node.id} has waited for {wait_s:.1f} s"
        self._longest_wait_s = max(self._longest_wait_s, wait_s)

    def _work(self):
        for number in itertools.count():
            self._write("SET", KEY, number)
            self._write("EVAL", "return redis.call('incr', KEYS[1])", 1, "counter")
            self._write("XADD", "stream", "*", "number", number)
            self._write("PUBLISH", self._channel, number)
            while (message := self._subscriber.read()) != [b"message", self._channel, b"%d" % number]:
                assert isinstance(message, list) and message[0] == b"pmessage", f"the subscriber gets {message}"
            if self._is_over.wait(0.02):
                return


def fill(client):
    members = names(20_000)
    replies = client.pipeline(
        ("SET", "large", b"v" * (4 * MIB)), ("SADD", "set", *members), ("PFADD", "visitors", *members),
        ("HSET", "hash", *(word for member in members for word in (member, b"v" * 100))),
        ("MSET", *(word for key in long_names(2000) for word in (key, 1))), ("XADD", "stream", "*", "number", 0),
        "CONFIG SET notify-keyspace-events KEA")
    assert all(isinstance(reply, (int, str, bytes)) for reply in replies), replies


class GreedyReadersTest(ServerTest):
    def attempt(self, attacks, stack):
        users = self.folder()
        PROGRAMS.run("tls", "init", users, "user/ops=admin", "user/reader=read")
        nodes = [stack.enter_context(GuardedNode(node_id, users)) for node_id in "AB"]
        for node in nodes:
            node.options += ["--peers", ",".join(peer.address for peer in nodes)]
            stack.callback(node.kill)  # A node that has failed the test may also take long to stop.
        start(*nodes)
        primary = wait_until_in_sync(*nodes)
        replica = next(node for node in nodes if node is not primary)
        with primary.log_in() as client:
            fill(client)

        # The readers must not inherit the connections of the application, or a lock of its threads.
        fork = multiprocessing.get_context("fork")
        may_begin, mistakes = fork.Event(), fork.SimpleQueue()
        token = (users / "user-reader.token").read_text().strip()
        readers = fork.Process(target=attack_for_ever, args=[attacks, primary, replica, token, may_begin, mistakes])
        readers.start()
        stack.callback(readers.join)
        stack.callback(readers.kill)

        with logs_after_failure(*nodes), same_roles(*nodes):
            applications = [stack.enter_context(Application(node)) for node in nodes]
            may_begin.set()
            time.sleep(ATTACK_S)
            readers.kill()
            time.sleep(AFTERMATH_S)
            longest_wait_s = max(application.stop() for application in applications)
        print(f"the longest wait of a write is {longest_wait_s:.2f} s", flush=True)
        self.assertTrue(mistakes.empty(), mistakes.empty() or mistakes.get())

    def check(self, attacks):
        for attempts_left in reversed(range(ATTEMPTS)):
            try:
                with contextlib.ExitStack() as stack:
                    return self.attempt(attacks, stack)
            except (AssertionError, OSError) as failure:
                if attempts_left == 0:
                    raise
                print(f"an attempt has failed: {failure}", flush=True)


def with_a_case_for_each(*kinds):
    def add_cases(test_class):
        for kind in kinds:
            setattr(test_class, f"test_{kind.__name__}", lambda self, kind=kind: self.check(kind()))
        return test_class

    return add_cases


@with_a_case_for_each(all_kinds_for_redis, all_kinds_for_grpc_and_http)
class MixTest(GreedyReadersTest):
    pass


@with_a_case_for_each(*REDIS_KINDS)
class RedisTest(GreedyReadersTest):
    pass


@with_a_case_for_each(*GRPC_KINDS)
class GrpcTest(GreedyReadersTest):
    pass
