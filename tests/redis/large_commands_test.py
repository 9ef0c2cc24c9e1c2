"""Tests that a large command is atomic and disturbs little, and that only its memory and its time limit it."""

import contextlib
import hashlib
import random
import select
import time
import uuid

from tests.support.nodes import Node, cluster, start, wait_for, wait_until_converged
from tests.support.resp import NULL_ARRAY, Connection, Error, encode
from tests.support.servers import (NodeWithPassword, Redis, ServerTest, logs_after_failure, make_primary, same_roles,
                                   wait_until_in_sync)

MIB, GIB = 1 << 20, 1 << 30
MEMORY, TIME = "--memory-bytes-max", "--redis-command-timeout"
AMPLE_TIME = (TIME, "5m")  # Only a test of the time limit may reach it.
QUIET_S = 5  # In this time, a node without heartbeats would lose its role.
SLACK_S = 10  # Lets the tests pass on a busy machine.

ENDLESS = "while true do end"
MEMORY_BOMBS = [
    "local text = 'x' while true do text = text .. text end",
    "local kept, text = {}, ('x'):rep(1e5) for i = 1, 1e9 do kept[i] = i .. text end",
    "for i = 1, 1e9 do redis.call('SETRANGE', 'bomb:' .. i, 1e6, 'x') end",
    "for i = 1, 1e9 do redis.call('RPUSH', 'bomb', i) end",
]
RELEASE_DUE_JOBS = """
local jobs = redis.call('ZRANGEBYSCORE', 'delayed', '-inf', '+inf')
for i = 1, #jobs do
  redis.call('RPUSH', 'queue', jobs[i])
  redis.call('ZREM', 'delayed', jobs[i])
  if KEYS[1] then redis.call('RPUSH', KEYS[1], 'signal') end
end
return #jobs
"""
DELETE_MATCHES = """
local cursor, deleted = '0', 0
repeat
  local next_cursor, keys = unpack(redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 500))
  for _, key in ipairs(keys) do deleted = deleted + redis.call('DEL', key) end
  cursor = next_cursor
until cursor == '0'
return deleted
"""


def add(client, words, rows):
    """Sends the command once for each thousand rows. A row is a tuple of further arguments."""
    rows = list(rows)
    for first in range(0, len(rows), 1000):
        reply = client.call(*words.split(), *(word for row in rows[first:first + 1000] for word in row))
        assert not isinstance(reply, Error), reply


def delay_jobs(client, count, job_bytes):
    """Returns the jobs in the order of their scores."""
    jobs = [random.randbytes(job_bytes // 2).hex().encode() for _ in range(count)]
    add(client, "ZADD delayed", enumerate(jobs))
    return jobs


def reply_or_none(client):
    with contextlib.suppress(ConnectionError):
        return client.read()
    return None


class PairTest(ServerTest):
    def start_nodes(self, *options):
        self.nodes = self.start_pair(*options)
        self.find_roles()

    def find_roles(self):
        self.primary = wait_until_in_sync(*self.nodes)
        self.replica = next(node for node in self.nodes if node is not self.primary)
        self.client = self.connect(self.primary)

    def assert_memory_stayed_below(self, bytes_max):
        for node in self.nodes:
            self.assertLess(node.peak_memory_bytes(), bytes_max, node.id)

    def assert_reads_go_on(self, old_clients):
        """REQUIRES: The key "other" has the value 1."""
        for client in old_clients:
            self.assertEqual(client.call("GET", "other"), b"1")
        for node in self.nodes:
            self.assertTrue(Node.is_ready(node), f"/healthz of {node.id} fails")
            with Connection(node.redis_port) as client:
                for words in "HELLO 3", "CLIENT SETINFO LIB-NAME test", "CLIENT SETNAME a", "INFO", "SELECT 0", "PING":
                    self.assertNotIsInstance(client.call(*words.split()), Error, words)
                self.assertEqual(client.call("GET", "other"), b"1")


class BacklogCases:
    """The commands with which applications clear a backlog. They use self.client."""

    def test_a_script_releases_all_due_jobs(self):
        for count, job_bytes in (7000, 100), (3000, 3000):
            jobs = delay_jobs(self.client, count, job_bytes)
            self.assertEqual(self.client.call("EVAL", RELEASE_DUE_JOBS, 1, "signals"), count)
            self.assertTrue(self.client.call("LRANGE", "queue", 0, -1) == jobs)
            self.assertEqual(self.client.pipeline("ZCARD delayed", "LLEN signals", "DEL queue signals"), [0, count, 2])

    def test_a_script_a_command_and_a_transaction_clear_parts_of_a_cache(self):
        keys = [f"page:{i}" for i in range(110_000)]
        add(self.client, "MSET", ((key, 1) for key in [*keys, "post:stale"]))
        self.assertEqual(self.client.call("EVAL", DELETE_MATCHES, 0, "*:stale"), 1)
        self.assertEqual(self.client.call("DEL", *keys[:25_000]), 25_000)
        self.assertEqual(self.client.transaction(*(("DEL", key) for key in keys[-25_000:])), [1] * 25_000)
        self.assertEqual(self.client.call("DBSIZE"), 60_000)

    def test_a_trim_catches_up_after_a_burst(self):
        numbers = range(1, 26_001)
        add(self.client, "ZADD zset", zip(numbers, numbers))
        add(self.client, "RPUSH list", zip(numbers))
        self.client.pipeline(*(f"XADD stream {number} f v" for number in numbers[:-1]))
        self.assertEqual(self.client.pipeline("ZREMRANGEBYSCORE zset 0 25000", "LTRIM list -1000 -1",
                                              "XADD stream MAXLEN 1000 26000 f v"), [25_000, "OK", b"26000-0"])
        newest = [b"%d" % number for number in numbers[-1000:]]
        self.assertEqual(self.client.pipeline("ZRANGE zset 0 -1", "LRANGE list 0 -1", "XLEN stream"),
                         [newest, newest, 1000])

    def test_a_transaction_ranks_a_thousand_players_whose_scores_have_often_changed(self):
        players = range(20_000)
        best = players[-1000:]
        add(self.client, "ZADD board", zip(players, players))
        add(self.client, "ZADD board", ((player + game / 100, player) for game in range(60) for player in best))
        commands = [words for player in best for words in (f"ZINCRBY board 0.25 {player}", f"ZREVRANK board {player}")]
        replies = self.client.transaction(*commands, *(f"ZRANK board {player}" for player in players[::20]))
        self.assertNotIsInstance(replies, Error)
        self.assertEqual(replies[1:len(commands):2], list(reversed(range(1000))))
        self.assertEqual(replies[len(commands):], list(players[::20]))


class ControlTest(BacklogCases, ServerTest):
    def setUp(self):
        redis = self.launch(Redis())
        redis.wait_until_ready()
        self.client = self.connect(redis)


class BacklogTest(BacklogCases, PairTest):
    def setUp(self):
        self.start_nodes(MEMORY, GIB)
        self.client = self.connect(self.replica)
        self.enterContext(same_roles(*self.nodes))

    def tearDown(self):
        wait_until_converged(self.nodes)


class LimitTest(PairTest):
    def assert_each_fails_at(self, option, **requests):
        """A request is a list of commands, of which the last one must fail."""
        series = f'lamppost_kv_redis_limit_failures_total{{option="{option}"}}'
        keys, old_log = self.client.call("KEYS", "*"), self.primary.log()
        for name, commands in requests.items():
            with self.subTest(name), same_roles(*self.nodes):
                failures = self.primary.metrics()[series]  # The alert needs the series before the first failure.
                self.assert_error(self.client.pipeline(*commands)[-1], f"ERR .*{option}")
                self.assertEqual(self.client.call("KEYS", "*"), keys)
                wait_for("the counter to rise", lambda: self.primary.metric(series) == failures + 1)
        wait_for("the log to name the option", lambda: option in self.primary.log().removeprefix(old_log))
        wait_until_converged(self.nodes)

    def test_at_the_memory_limit_a_request_has_no_effect(self):
        self.start_nodes(MEMORY, 256 * MIB, *AMPLE_TIME)
        self.assert_each_fails_at(
            MEMORY,
            command=[("RPUSH", "k" * 16_000, *range(20_000))],  # Each element is stored with its key.
            transaction=["MULTI", *(f"SETRANGE k{i} {MIB} x" for i in range(300)), "EXEC"],
            script=[("EVAL", "for i = 1, 300 do redis.pcall('SETRANGE', i, 2^20, 'x') end", 0)],
            variables=[("EVAL", "redis.call('SET', 'k', 1) " + MEMORY_BOMBS[1], 0)])
        self.assert_memory_stayed_below(256 * MIB)

    def test_at_the_time_limit_a_request_has_no_effect(self):
        self.start_nodes(MEMORY, GIB, TIME, "1s")
        add(self.client, "SADD set", zip(range(20_000)))
        self.client.call("SETRANGE", "bits", MIB, "x")
        self.client.call("PFADD", "visitors", *range(5000))
        self.assert_each_fails_at(
            TIME,
            bits=[("BITOP", "OR", "k", *["bits"] * 200_000)],
            hyperloglogs=[("PFMERGE", "k", *["visitors"] * 500_000)],
            command=[("ZINTERSTORE", "k", 20_000, *["set"] * 20_000)],
            transaction=["MULTI", "SET k 1", *["SINTERCARD 1 set"] * 20_000, "EXEC"],
            script=[("EVAL", "redis.call('SET', 'k', 1) " + ENDLESS, 0)],
            read=[("ZINTERCARD", 20_000, *["set"] * 20_000)])

    def test_the_sweep_of_large_members_stays_within_the_memory(self):
        self.start_nodes(MEMORY, 256 * MIB)
        for number in range(700):
            self.assertEqual(self.client.call("ZADD", "jobs", number, (b"%d" % number).ljust(250_000)), 1)
        self.assertEqual(self.client.call("DEL", "jobs"), 1)
        for number in range(200):  # Each group sweeps a part.
            self.assertEqual(self.client.call("SET", "k", number), "OK")
        self.assert_memory_stayed_below(256 * MIB)

    def test_long_reads_do_not_hold_up_short_ones(self):
        self.start_nodes("--redis-threads", 1, *AMPLE_TIME)
        add(self.client, "SADD set", zip(range(20_000)))
        for _ in range(4):
            self.connect(self.primary).send(encode("ZINTERCARD", 20_000, *["set"] * 20_000))
        for _ in range(20):
            self.assertEqual(self.client.call("KEYS", "*"), [b"set"])
            time.sleep(0.05)

    def test_the_memory_of_the_smallest_member_counts(self):
        def restart_replica(memory_bytes):
            self.replica.stop()
            self.replica.options[self.replica.options.index(MEMORY) + 1] = memory_bytes
            start(self.replica)
            make_primary(self.primary, self.nodes)

        self.start_nodes(MEMORY, 4 * GIB)
        request = ("EVAL", "for i = 1, 40 do redis.call('SETRANGE', i, 2^20, 'x') end return 1", 0)
        restart_replica(128 * MIB)
        self.assert_each_fails_at(MEMORY, script=[request])
        self.replica.stop()  # It must be able to catch up later.
        self.assert_error(self.client.call(*request), f"ERR .*{MEMORY}")
        restart_replica(4 * GIB)
        self.assertEqual(self.client.call(*request), 1)

    def test_the_script_of_a_read_only_user_ends_soon(self):
        access = self.folder() / "access"
        access.write_text(f"reader read sha256:{hashlib.sha256(b'secret').hexdigest()}\n")
        nodes = self.enterContext(cluster("AB", "--access-file", access, *AMPLE_TIME, kind=NodeWithPassword))
        with same_roles(*nodes):
            for node, command in zip(nodes, ["EVAL", "EVAL_RO"]):
                client, began_s = self.connect(node), time.monotonic()
                self.assertEqual(client.call("AUTH", "secret"), "OK")
                self.assert_error(client.call(command, ENDLESS, 0), "ERR .*no effect")
                self.assert_error(client.transaction(*[(command, ENDLESS, 0)] * 100), "ERR .*no effect")
                self.assertLess(time.monotonic() - began_s, 1 + SLACK_S)


class LeastMemoryTest(ServerTest):
    def setUp(self):
        self.client = self.connect(self.start_node("--durability", "interval", MEMORY, 128 * MIB))

    def read(self, position):
        """Returns the ids that a consumer gets without a COUNT."""
        reply = self.client.call("XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", position)
        self.assertNotIsInstance(reply, Error)
        return [] if reply == NULL_ARRAY else [entry for entry, _ in reply[0][1]]

    def test_the_backlog_of_a_consumer_group_comes_in_parts(self):
        fill = "for i = 1, ARGV[1] do redis.call('XADD', 's', '*', 'f', ARGV[2]) end"
        for entries, value in (60_000, "v"), (100, "v" * 100_000):
            self.client.pipeline("DEL s", "XGROUP CREATE s g 0 MKSTREAM")
            for _ in range(20):
                self.client.call("EVAL", fill, 0, entries // 20, value)
            while self.read(">"):
                pass
            self.assertEqual(self.client.call("XPENDING", "s", "g")[0], entries)
            again = ["0"]
            while part := self.read(again[-1]):
                again += part
            self.assertEqual(len(again) - 1, entries)

    def test_the_nearest_members_of_a_large_area_take_little_memory(self):
        redis = self.launch(Redis())
        redis.wait_until_ready()
        fill = "for i = 1, 500 do redis.call('GEOADD', 'g', 10 + i / 500, 50 + ARGV[1] / 50, ARGV[2] .. i) end"
        replies = []
        for client in self.connect(redis), self.client:
            for row in range(50):
                client.call("EVAL", fill, 0, row, f"{row:1000}:")
            replies.append(client.call(*"GEOSEARCH g FROMLONLAT 10.5003 50.503 BYRADIUS 500 km ASC COUNT 3".split()))
        self.assertEqual(len(replies[0]), 3)
        self.assertEqual(*replies)


class ShortScriptTest(PairTest):
    def test_a_pause_of_the_primary_does_not_abort_it(self):
        """BullMQ would mark a job as failed if the script that completes it were aborted."""
        self.start_nodes()
        scripts = 200
        request = encode("EVAL", "for i = 1, 2e5 do end return redis.call('INCR', 'n')", 0)
        for _ in range(5):
            self.find_roles()
            self.client.send(request * scripts)
            replies = [self.client.read()]
            time.sleep(0.02)  # The first reply leaves between two scripts, but the pause must fall into one.
            self.primary.freeze()
            time.sleep(1.7)  # The lease lapses for long enough to abort a long script.
            self.primary.thaw()
            # On a busy machine, the pause can exceed the timeout, which closes the connection.
            replies += [reply_or_none(self.client) for _ in range(scripts - 1)]
            self.assertEqual([reply for reply in replies if isinstance(reply, Error)], [])


class EndlessScriptTest(PairTest):
    def setUp(self):
        self.start_nodes(*AMPLE_TIME)
        self.assertEqual(self.client.call("MSET", "k", "old", "other", 1), "OK")

    def begin_script(self):
        """Returns the script's connection as soon as the script has written."""
        client, mark = self.connect(self.primary), uuid.uuid4().hex
        client.send(encode("EVAL", "redis.call('SET', 'k', 'new') redis.log(redis.LOG_WARNING, ARGV[1]) " + ENDLESS,
                           0, mark))
        wait_for("the script to write", lambda: mark in self.primary.log())
        return client

    def assert_aborted_by(self, event, survivor, promised_s):
        with logs_after_failure(*self.nodes):
            script, began_s = self.begin_script(), time.monotonic()
            event()
            wait_for(f"{survivor.id} to accept writes", lambda: survivor.call("SET", "probe", 1) == "OK")
            waited_s = time.monotonic() - began_s
            print(f"writes go on after {waited_s:.2f} s; promised: {promised_s} s")
            self.assertLess(waited_s, promised_s + SLACK_S)
            self.assertIsInstance(reply_or_none(script), Error | None)

    def assert_no_effect(self):
        wait_until_in_sync(*self.nodes)
        wait_until_converged(self.nodes)
        self.assertEqual([node.own_value("k") for node in self.nodes], ["old", "old"])

    def test_script_kill_ends_it_from_old_and_new_connections_at_both_nodes(self):
        with same_roles(*self.nodes):
            for caller in self.client, self.connect(self.replica), self.primary, self.replica:
                self.assert_error(caller.call("SCRIPT", "KILL"), "NOTBUSY")
                script = self.begin_script()
                self.assertEqual(caller.call("SCRIPT", "KILL"), "OK")
                self.assert_error(script.read(), "ERR .*killed")
        self.assert_no_effect()

    def test_writes_wait_while_reads_go_on_and_the_roles_stay(self):
        readers, writers = ([self.connect(node) for node in self.nodes] for _ in range(2))
        with logs_after_failure(*self.nodes), same_roles(*self.nodes):
            self.assert_reads_go_on(readers)
            script, end_s = self.begin_script(), time.monotonic() + QUIET_S
            for writer in writers:
                writer.send(encode("INCR", "n"))
            while time.monotonic() < end_s:
                self.assertEqual(select.select([client.socket for client in (script, *writers)], [], [], 0.1)[0], [])
                self.assert_reads_go_on(readers)
            self.assertEqual(self.client.call("SCRIPT", "KILL"), "OK")
            self.assertCountEqual([writer.read() for writer in writers], [1, 2])
        self.assert_no_effect()

    def test_the_write_before_it_is_answered_and_can_be_read_and_the_status_is_true(self):
        script = self.connect(self.primary)
        script.send(encode("SET", "hot", 1) + encode("EVAL", ENDLESS, 0))
        self.assertEqual(script.read(), "OK")
        time.sleep(QUIET_S)
        self.assertEqual(self.client.pipeline("GET hot", "DBSIZE"), [b"1", 3])
        for node in self.nodes:
            self.assertNotIn("unreachable", node.cli("status") + node.log())
        self.assertEqual(self.client.call("SCRIPT", "KILL"), "OK")

    def test_the_return_of_the_replica_aborts_it(self):
        self.replica.stop()
        script = self.begin_script()
        start(self.replica)
        self.assert_error(script.read(), "LOADING .*a member is returning")
        self.assert_no_effect()

    def test_a_stop_of_the_primary_aborts_it(self):
        self.assert_aborted_by(self.primary.stop, self.replica, promised_s=1)
        start(self.primary)
        self.assert_no_effect()

    def test_a_hand_over_aborts_it(self):
        self.assert_aborted_by(lambda: self.replica.cli("hand-over", self.replica.id), self.replica, promised_s=1)
        self.assertIs(wait_until_in_sync(*self.nodes), self.replica)
        self.assert_no_effect()

    def test_the_end_of_the_replica_aborts_it(self):
        for end, promised_s in (self.replica.stop, 1), (self.replica.kill, 5):
            self.assert_aborted_by(end, self.primary, promised_s)
            start(self.replica)
            self.assert_no_effect()

    def test_a_hang_of_the_replica_aborts_it(self):
        self.addCleanup(self.replica.thaw)
        self.assert_aborted_by(self.replica.freeze, self.primary, promised_s=5)
        self.replica.thaw()
        self.assert_no_effect()
