"""Sends the same random commands to Redis or Valkey and to a node, and compares every reply.

is_equivalent lists the differences that are allowed. LAMPPOST_FIRST_SEED selects other commands, and
LAMPPOST_SEEDS more of them.
"""

import collections
import contextlib
import os
import random
import re
import time

from tests.redis.random_collections import FIRST_MS, group_words
from tests.redis.random_commands import DATABASES, FUTURE_MS, TYPES, Generator, command, reads_of
from tests.redis.random_watches import CLIENTS, Expiry, Watchers
from tests.support.nodes import wait_for
from tests.support.resp import NULL_ARRAY, Connection, Error, Other, encode
from tests.support.servers import Redis, ServerTest, wait_until_in_sync

FIRST_SEED = int(os.environ.get("LAMPPOST_FIRST_SEED", 1))
SEEDS = int(os.environ.get("LAMPPOST_SEEDS", 50))  # For each version of the protocol.
COMMANDS_PER_SEED = 1000
FAILURES_MAX = 3
EXPIRY_MS = 15
END_OF_9999_MS = 253_402_300_800_000
STREAM_INFO_OF_7_0 = b"""length radix-tree-keys radix-tree-nodes last-generated-id max-deleted-entry-id entries-added
                         recorded-first-entry-id groups first-entry last-entry entries""".split()


def shape(reply):
    """Returns the reply without its strings and numbers."""
    if isinstance(reply, list):
        return [shape(item) for item in reply]
    if isinstance(reply, Other):
        return reply.kind, shape(reply.value)
    return reply if isinstance(reply, Error) else type(reply)


def pairs_of(reply):
    return list(reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True))


def without_identity(hello):
    identity = (b"server", b"version", b"id", b"modules")
    return [(name, type(value) if name in identity else value) for name, value in pairs_of(hello)]


def in_order(name, reply):
    """Sorts the keys, fields or members in the reply to a command."""
    if name.endswith("SCAN"):
        cursor, items = reply
        return cursor, sorted(pairs_of(items) if name in ("HSCAN", "ZSCAN") else items)
    if isinstance(reply, Other):
        return reply.kind, sorted(reply.value)
    return sorted(pairs_of(reply) if name == "HGETALL" else reply)


def with_numbers(reply):
    """Replaces scores by numbers. Integers keep their text, because clients parse them as such."""
    if isinstance(reply, (list, tuple)):
        return [with_numbers(item) for item in reply]
    if isinstance(reply, Other):
        return Other(reply.kind, with_numbers(reply.value))
    if not isinstance(reply, bytes) or not re.fullmatch(rb"-?(0|[1-9]\d*)(\.\d+)?(e[-+]\d+)?", reply):
        return reply
    number = float(reply)
    return reply if number.is_integer() and 0 < abs(number) < 1e17 else number + 0.0


def without_layout(stream_info):
    return [(name, type(value) if name.startswith(b"radix-tree") else value) for name, value in pairs_of(stream_info)
            if name in STREAM_INFO_OF_7_0]


def without_times(reply, times_ms):
    """Moves the times of consumers and pending entries from a reply into the list."""
    if isinstance(reply, dict):
        return dict(pairs_of(without_times([word for pair in reply.items() for word in pair], times_ms)))
    if not isinstance(reply, list):
        return reply
    is_pending_entry = len(reply) in (3, 4) and shape(reply[-2:]) == [int, int]
    rest = []
    for i, item in enumerate(reply):
        is_time = i == len(reply) - 2 if is_pending_entry else i > 0 and reply[i - 1] in (b"idle", b"seen-time")
        times_ms += [item] * is_time
        rest.append("time" if is_time else without_times(item, times_ms))
    return rest


def without_progress(reply):
    """Redis 7.0 miscounts the read entries after a trim. groups_test.py checks these two fields."""
    names = b"entries-read", b"lag"
    if isinstance(reply, dict):
        return {name: None if name in names else without_progress(value) for name, value in reply.items()}
    if not isinstance(reply, list):
        return reply
    return [None if i > 0 and reply[i - 1] in names else without_progress(item) for i, item in enumerate(reply)]


def is_same_group_info(request, expected, actual, tolerance_ms):
    """A consumer that finds none of its pending entries is seen only once a second."""
    times_ms = [], []
    replies = [without_times(without_progress(reply), times) for reply, times in zip((expected, actual), times_ms)]
    if request.name == "XINFO" and request.words[1].upper() == b"STREAM":
        replies = [without_layout(reply) for reply in replies]
    return replies[0] == replies[1] and all(abs(a - b) <= tolerance_ms + 1000 for a, b in zip(*times_ms))


def is_same_sample(request, expected, actual):
    """Only a sample that is larger than the collection is not random."""
    if shape(expected) != shape(actual) or request.words[2:3] != [b"100"]:
        return shape(expected) == shape(actual)
    items = [with_numbers(reply.value if isinstance(reply, Other) else reply) for reply in (expected, actual)]
    return sorted(map(repr, items[0])) == sorted(map(repr, items[1]))


def is_same_expiry(name, expected, actual, tolerance_ms):
    unit_ms = 1 if name.startswith("P") else 1000
    is_absolute = name.endswith("TIME")
    if min(expected, actual) < 0 or (is_absolute and any(abs(expected * unit_ms - at) < 1000 for at in FUTURE_MS)):
        return expected == actual
    latest_ms = END_OF_9999_MS - (0 if is_absolute else time.time() * 1000)
    if expected * unit_ms > latest_ms:
        return abs(actual * unit_ms - latest_ms) <= tolerance_ms + 2000
    return abs(expected - actual) <= tolerance_ms // unit_ms + 1


def is_equivalent(request, expected, actual, tolerance_ms):
    """Returns whether the node's reply equals that of Redis, apart from the differences below."""
    name = request.name
    if expected == actual or type(expected) is not type(actual):
        return expected == actual
    # The error for an unknown command also says where the supported commands are listed.
    if isinstance(expected, Error) and expected.text.startswith("ERR unknown command"):
        return actual.text.startswith(expected.text.rstrip())
    # Each version of Redis words this error in another way.
    if isinstance(expected, Error):
        return all(reply.text.startswith("ERR Unbalanced") for reply in (expected, actual))
    # Keys, fields and members come in another order.
    if name in ("KEYS", "SCAN", "HGETALL", "HKEYS", "HVALS", "HSCAN", "SMEMBERS", "SSCAN", "SUNION", "SINTER", "SDIFF"):
        return in_order(name, expected) == in_order(name, actual)
    if name in ("HRANDFIELD", "SRANDMEMBER", "SPOP", "ZRANDMEMBER"):
        return is_same_sample(request, expected, actual)
    # A node writes a score with as few digits as Redis 7.2 does, and -0 as 0.
    if name == "ZSCAN":
        return with_numbers(in_order(name, expected)) == with_numbers(in_order(name, actual))
    if name.startswith(("Z", "BZ")):
        return with_numbers(expected) == with_numbers(actual)
    # Without ASC, DESC or COUNT, a node returns the nearest members first. With ANY, it may find others.
    if name.startswith(("GEOSEARCH", "GEORADIUS")) and isinstance(expected, list):
        options = {word.upper() for word in request.words}
        if b"ANY" in options:
            return shape(expected) == shape(actual)
        return not options & {b"ASC", b"DESC", b"COUNT"} and sorted(map(repr, expected)) == sorted(map(repr, actual))
    # A node stores streams in another way, and the servers deliver an entry at different moments.
    if name in ("XINFO", "XPENDING"):
        return is_same_group_info(request, expected, actual, tolerance_ms)
    # The servers run a command at different moments, and a node's expiries end with the year 9999.
    if name in ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"):
        return is_same_expiry(name, expected, actual, tolerance_ms)
    # Each server describes itself.
    if name == "HELLO":
        return without_identity(expected) == without_identity(actual)
    if name in ("TIME", "INFO", "ROLE") or request.words[1:] in ([b"ID"], [b"INFO"], [b"LIST"], [b"COUNT"]):
        return shape(expected) == shape(actual)
    return False


class Comparison:
    """Runs the commands of one seed on several connections to each server. A difference raises AssertionError."""

    def __init__(self, servers, generator, replica_count, exit_stack):
        self.generator = generator
        self.replica_count = replica_count
        self.connections = [[exit_stack.enter_context(Connection(server.redis_port)) for server in servers]
                            for _ in range(CLIENTS)]
        self.queued = [[] for _ in range(CLIENTS)]  # The commands of each connection's transaction.
        self.history = []
        self.longest_step_ms = 0

    def run(self):
        hello = [command("HELLO", 3)] if self.generator.protocol == 3 else []
        self.step(0, hello + [command("FLUSHALL")])
        for index in range(1, CLIENTS):
            self.step(index, hello)
        while len(self.history) < COMMANDS_PER_SEED:
            self.run_round()
        for database in sorted(set(DATABASES)):
            self.step(0, [command("SELECT", database), command("KEYS", "*")])
            _, _, keys = self.history[-1]
            self.step(0, [read for key in keys for read in reads_of(key)])
        self.step(0, [command("QUIT")])
        assert [connection.read_until_closed() for connection in self.connections[0]] == [[], []]

    def run_round(self):
        for index, commands in self.generator.steps():
            self.step(index, commands)
        if self.generator.chance(0.05):
            self.compare_scans(["COUNT", self.generator.pick(1, 2, 10), *self.generator.scan_options()])

    def step(self, index, commands):
        data = b"".join(self.generator.encode(request.words) for request in commands)
        start = time.time()
        for connection in self.connections[index]:
            connection.send(data)
        redis, node = self.connections[index]
        for request in commands:
            for _ in range(request.reply_count):
                expected, actual = redis.read(), node.read()
                self.longest_step_ms = max(self.longest_step_ms, int((time.time() - start) * 1000) + 1)
                self.compare(index, request, expected, actual)
            self.history.append((index, request.words, expected))

    def compare(self, index, request, expected, actual):
        if request.name == "MULTI" and expected == "OK":
            self.queued[index] = []
        if expected == "QUEUED":
            self.queued[index].append(request)
        if request.name == "WAIT" and expected == 0 and actual == self.replica_count:
            return  # Redis has no replica.
        parts = [(request, expected, actual)]
        if request.name == "EXEC" and type(expected) is type(actual) is list and len(expected) == len(actual):
            parts = zip(self.queued[index], expected, actual)
        for part in parts:
            # One step has set an expiry, and another one reads it.
            if not is_equivalent(*part, tolerance_ms=2 * self.longest_step_ms):
                self.fail(index, part[0].words, *part[1:])

    def compare_scans(self, options):
        """Cursors and pages differ, but complete scans return the same keys."""
        results = []
        for connection in self.connections[0]:
            cursor, keys = connection.call("SCAN", 0, *options)
            while cursor != b"0":
                cursor, page = connection.call("SCAN", int(cursor), *options)
                keys += page
            results.append(sorted(set(keys)))
        if results[0] != results[1]:
            self.fail(0, ["SCAN", *options], *results)

    def fail(self, index, words, expected, actual):
        history = "".join("  %d: %.200r -> %.100r\n" % entry for entry in self.history[-30:])
        raise AssertionError("connection %d: %.300r\n  Redis: %.500r\n  node:  %.500r\nafter:\n%s" %
                             (index, words, expected, actual, history))


class GroupComparison(Comparison):
    """Nearly all commands concern the consumer groups of two streams, so that many entries are pending."""

    def run(self):
        self.generator.keys = self.generator.keys[:2]
        self.generator.type_weights = [200 * (each is group_words) for each in TYPES]
        super().run()

    def run_round(self):
        g = self.generator
        g.stream_ms += 1
        for key in g.keys:
            self.step(0, [*[command("DEL", key)] * g.chance(0.05), command("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"),
                          *[command("XADD", key, f"{FIRST_MS + g.stream_ms}-{i}", "f", "v") for i in range(3)],
                          command("XREADGROUP", "GROUP", "g", g.pick("a", "b"), "COUNT", g.pick(0, 2),
                                  "STREAMS", key, ">")])
        super().run_round()


class WatchComparison(Comparison):
    """Several clients watch and change the same keys. Each EXEC must succeed exactly if it does at Redis."""

    def run_round(self):
        for index, step in Watchers(self.generator).steps():
            if isinstance(step, Expiry):
                self.let_expire(index, step)
            else:
                self.step(index, step)

    def let_expire(self, index, expiry):
        end_ms = int(time.time() * 1000) + EXPIRY_MS
        watch = [command("WATCH", expiry.key)]
        self.step(index, [*expiry.creation, command("PEXPIREAT", expiry.key, end_ms)])
        if expiry.is_watched_before:
            self.step(index, watch)
            # On a slow machine, the key may have expired before the WATCH at only one of the servers.
            if time.time() * 1000 >= end_ms:
                self.step(index, [command("UNWATCH")])
        for connection in self.connections[index]:
            wait_for("the key to expire", lambda: connection.call("EXISTS", expiry.key) == 0)
        self.step(index, watch)


class ComparisonTest(ServerTest):
    seeds = SEEDS
    replica_count = 0

    def start_compared_node(self):
        return self.start_node("--durability", "interval")

    def setUp(self):
        redis = Redis("--hz", "500")  # Redis then ends a blocked command in time.
        self.servers = [self.launch(redis), self.start_compared_node()]
        self.servers[0].wait_until_ready()
        self.is_redis_7_0 = b"redis_version:7.0." in self.servers[0].call("INFO", "server")

    def compare_random_commands(self, protocol, kind=Comparison):
        """Returns the commands with their replies."""
        failures, history = [], []
        for seed in range(FIRST_SEED, FIRST_SEED + self.seeds):
            generator = Generator(f"{seed}/{protocol}", protocol, self.is_redis_7_0, self.replica_count == 0)
            with contextlib.ExitStack() as exit_stack:
                comparison = kind(self.servers, generator, self.replica_count, exit_stack)
                try:
                    comparison.run()
                except AssertionError as failure:
                    failures.append(f"seed {seed}, {failure}")
            history += comparison.history
            if len(failures) == FAILURES_MAX:
                break
        if failures:
            self.fail("\n".join(failures))
        return history

    def test_random_commands_with_resp2(self):
        self.compare_random_commands(2)

    def test_random_commands_with_resp3(self):
        self.compare_random_commands(3)

    def test_random_commands_on_consumer_groups(self):
        self.seeds = max(self.seeds // 2, 5)
        for protocol in (2, 3) if self.is_redis_7_0 else ():
            history = self.compare_random_commands(protocol, GroupComparison)
            effective = {words[0].upper() for _, words, reply in history
                         if reply and not isinstance(reply, (Error, Other)) and reply != "QUEUED"}
            self.assertLessEqual(set(b"XGROUP XREADGROUP XACK XPENDING XCLAIM XAUTOCLAIM XSETID".split()), effective)

    def test_each_command_has_the_flags_and_keys_that_it_has_in_redis(self):
        if not self.is_redis_7_0:
            return
        redis, node = self.servers
        known = set("write readonly denyoom admin pubsub noscript blocking loading no_auth movablekeys".split())
        # A node cannot publish while it loads. Scripts may call its ROLE and its pops, and never count as mere reads.
        differences = {"publish": {"loading"}, "spublish": {"loading"}, "role": {"noscript"}, "eval_ro": {"readonly"},
                       "evalsha_ro": {"readonly"},
                       **dict.fromkeys("blpop brpop blmove brpoplpush bzpopmin bzpopmax".split(), {"noscript"})}
        for name, arity, flags, *keys in (row[:6] for row in node.call("COMMAND")):
            theirs = redis.call("COMMAND", "INFO", name)[0]
            subcommands = theirs[9] if name != b"command" else []
            # Redis has flags only for the subcommands.
            shown = [row for row in subcommands if not row[0].endswith(b"|help")]
            with self.subTest(name):
                if subcommands:
                    self.assertEqual("loading" in flags, all("loading" in row[2] for row in shown))
                    continue
                # ZRANK has the option of Redis 7.2. Only a Redis Cluster treats sharded channels as keys.
                if name not in (b"zrank", b"zrevrank") and "pubsub" not in flags:
                    self.assertEqual([arity, *keys], [theirs[1], *theirs[3:6]])
                self.assertEqual(set(flags) & known ^ set(theirs[2]) & known, differences.get(name.decode(), set()))

    def test_a_geo_search_finds_exactly_the_members_within_its_radius(self):
        """Redis misses some members near the edges of the map, but its GEODIST is right there, too."""
        redis, node = map(self.connect, self.servers)
        chance = random.Random(FIRST_SEED)

        def coordinate(limit):
            return chance.choice([-1, 1]) * limit * chance.choice([1, chance.random(), 1 - chance.random() ** 8])

        names = [b"%d" % i for i in range(200)]
        places = [word for name in names for word in (coordinate(180), coordinate(85.05112878), name)]
        for client in redis, node:
            client.call("GEOADD", "world", *places)
        for name in "GEOPOS", "GEOHASH":
            if self.is_redis_7_0:
                self.assertEqual(node.call(name, "world", *names), redis.call(name, "world", *names))
        for centre in names:
            distances = list(map(float, redis.pipeline(*[("GEODIST", "world", centre, name) for name in names])))
            radius = sorted(distances)[int(len(names) * chance.random() ** 3)] + 0.001
            self.assertCountEqual(node.call("GEORADIUSBYMEMBER", "world", centre, radius, "m"),
                                  [name for name, distance in zip(names, distances) if distance < radius])

    def test_sort_with_all_of_its_options(self):
        """The weights of ALPHA differ, because Redis leaves the order of equal ones open."""
        redis, node = map(self.connect, self.servers)
        chance = random.Random(FIRST_SEED)
        ids = [b"%d" % i for i in chance.sample(range(-5, 200), 12)]
        contents = [("RPUSH", "list", *ids), ("SADD", "set", *ids), ("RPUSH", "words", "b", "", b"\xff", "a"),
                    ("ZADD", "zset", *[word for each in ids for word in (chance.randrange(3), each)]),
                    "SET string 1", "SET n: 3", ("HSET", b"h:\xff", b"\xff", "bytes")]
        zero = "" if self.is_redis_7_0 else 0  # Redis 8 rejects an empty weight.
        for i, each in enumerate(ids[1:]):
            contents += [("SET", b"n:" + each, chance.choice([1, 2, -1.5, zero, "1e3"])),
                         ("SET", b"t:" + each + b"->", chance.choice("xyz") + str(i)),
                         ("HSET", b"h:" + each, "n", chance.randrange(4), "a->b", i,
                          "t", chance.choice("xyz") + str(i))]
        weights = ["n:*", "h:*->n", "h:*->absent", "h:*", "n:*->n", "nosort", "#", "t:*->"]

        def options():
            return chance.choice([
                ["ASC"], ["DESC"], ["LIMIT", chance.randrange(-1, 14), chance.randrange(-1, 14)],
                ["BY", chance.choice(weights)], ["GET", "#"], ["GET", chance.choice(weights)], ["STORE", "result"],
                ["GET", chance.choice(["h:*->t", "h:*->a->b", b"h:*->\xff", "*", "**"])]])

        for client in redis, node:
            client.pipeline(*contents)
        for _ in range(20 * self.seeds):
            words = [word for _ in range(chance.randrange(5)) for word in options()]
            key = chance.choice(["list", "set", "zset"] * 3 + ["words", "absent", "string"])
            if key != "words" and chance.random() < 0.3:
                words += ["ALPHA", *(["BY", chance.choice(["t:*->", "h:*->t"])] if "BY" in words else [])]
            words = [chance.choice(["SORT", "SORT", "SORT_RO"]), key, *words, *["GET"] * (chance.random() < 0.02)]
            if chance.random() < 0.2:
                words = ["EVAL", "return redis.pcall(unpack(ARGV))", 0, *words]
            commands = words, "LRANGE result 0 -1"
            self.assertEqual(node.pipeline(*commands), redis.pipeline(*commands), words)

    def test_tools_get_the_answers_of_a_plain_redis(self):
        commands = ["CLUSTER SLOTS", "CLUSTER INFO", "READONLY", "READWRITE", "FUNCTION LIST", "ACL WHOAMI",
                    "LATENCY LATEST", "LATENCY HISTORY command", "LATENCY RESET", "MODULE LIST",
                    "COMMAND LIST FILTERBY PATTERN GETD*", "COMMAND LIST FILTERBY PATTERN slowlog|l*",
                    "COMMAND LIST FILTERBY MODULE a", "COMMAND LIST FILTERBY a b", "COMMAND LIST a",
                    "CONFIG SET MAXMEMORY-POLICY NoEviction", "CONFIG SET maxmemory 0mb timeout 0",
                    "CONFIG SET timeout 0 slowlog-max-len 7", "CONFIG GET slowlog-max-len", "CONFIG SET timeout 0 save"]
        redis, node = [self.connect(server).pipeline(*commands) for server in self.servers]
        if self.is_redis_7_0:
            self.assertEqual(dict(zip(commands, node)), dict(zip(commands, redis)))
        self.assertAlmostEqual(self.servers[1].call("LASTSAVE"), time.time(), delta=60)

    def test_a_number_that_overflows_is_no_float(self):
        for server in self.servers:
            for command in "ZADD z 1e99999 a", "HINCRBYFLOAT h a 1e99999", "GEOADD g 1e99999 0 a":
                self.assert_error(self.connect(server).call(*command.split()), "ERR value is not a valid float")

    def test_time_has_new_microseconds_at_each_call(self):
        script = "local t = {} for i = 1, 3 do for _ = 1, 5000 do end t[i] = redis.call('TIME') end return t"
        for server in self.servers if self.is_redis_7_0 else self.servers[1:]:  # Valkey stops a script's time.
            before_us = time.time_ns() // 1000
            replies = self.connect(server).pipeline(*[("EVAL", script, 0)] * 20)
            times_us = [int(seconds) * 10**6 + int(micros) for reply in replies for seconds, micros in reply]
            self.assertEqual(times_us, sorted(set(times_us)))
            self.assertTrue(before_us <= times_us[0] and times_us[-1] <= time.time_ns() // 1000)

    def test_info_has_the_fields_that_dashboards_read_in_the_formats_of_redis(self):
        formats = {rb"\d+": "uptime_in_days server_time_usec connected_clients blocked_clients used_memory "
                            "used_memory_peak total_system_memory maxmemory",
                   rb"\d+\.\d\d[KMGT]": "used_memory_human used_memory_peak_human total_system_memory_human",
                   rb"0B": "maxmemory_human", rb"\d+\.\d\d%": "used_memory_peak_perc",
                   rb"\d+\.\d\d": "mem_fragmentation_ratio", rb"Linux \S+ \S+": "os"}
        for server in self.servers:
            info = server.call("INFO")
            for pattern, names in formats.items():
                for name in names.split():
                    self.assertRegex(info, rb"\n%s:%s\r" % (name.encode(), pattern))

    def test_interleaved_watches(self):
        history = self.compare_random_commands(2, WatchComparison)
        aborts = collections.Counter(reply == NULL_ARRAY for _, words, reply in history if words == [b"EXEC"])
        print(f"{aborts[True]} of {aborts.total()} transactions were aborted")
        self.assertGreater(min(aborts[True], aborts[False]), aborts.total() / 10, "one verdict is too rare")

    def test_malformed_requests_get_the_same_error_and_end_the_connection(self):
        only_7_0 = [b'GET "a"b\r\n'] if self.is_redis_7_0 else []  # Valkey accepts text after a quote.
        for data in [b"*abc\r\n", b"*\r\n", b"*01\r\n", b"*99999999999\r\n", b"*1\r\n:1\r\n", b"*1\r\n$-1\r\n",
                     b"*1\r\n$abc\r\n", b"*1\r\n$99999999999\r\n", b"*1\r\n*1\r\n", b'GET "a\r\n', b"GET 'a\r\n",
                     *only_7_0]:
            with self.subTest(data):
                replies = []
                for server in self.servers:
                    connection = self.connect(server)
                    connection.send(encode("SET", "a", 1) + data + encode("PING"))
                    replies.append(connection.read_until_closed())
                self.assertEqual(*replies)


class ThroughReplicaTest(ComparisonTest):
    seeds = SEEDS // 10
    replica_count = 1

    def start_compared_node(self):
        nodes = self.start_pair("--durability", "interval")
        primary = wait_until_in_sync(*nodes)
        return next(node for node in nodes if node is not primary)
