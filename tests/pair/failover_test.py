"""The histories of a pair without a witness, with real processes. clock_test.py has those with wrong clocks.

Wherever a replica takes over by itself, the pair allows a split brain. manual_failover_test.py tests the default.

A test fails if a node needs SLACK_S longer than promised, so that a busy machine passes. The times are printed.
"""

import concurrent.futures
import contextlib
import itertools
import os
import select
import shutil
import threading
import time

from tests.support.network import two_hosts
from tests.support.nodes import Node, wait_for, wait_until_converged
from tests.support.resp import Connection, encode, is_refusal
from tests.support.servers import SPLIT_BRAIN, ServerTest, make_primary, wait_until_in_sync

SLACK_S = 10
HANG_S = 3.5
QUIET_S = 3  # Longer than the timeout of the nodes.


class Counters(contextlib.AbstractContextManager):
    """Clients that increment one counter, each at its node. With may_refuse, they retry after LOADING."""

    def __init__(self, nodes, may_refuse=False):
        self._may_refuse = may_refuse
        self.numbers = []
        self.times_s = []
        self._is_over = threading.Event()
        self._pool = concurrent.futures.ThreadPoolExecutor(len(nodes))
        self._results = [self._pool.submit(self._count, node) for node in nodes]

    def __exit__(self, *_):
        self._is_over.set()
        self._pool.shutdown()
        for result in self._results:
            result.result()

    def _count(self, node):
        while not self._is_over.wait(0.01):
            with contextlib.suppress(ConnectionError), Connection(node.redis_port, host=node.host) as connection:
                while not self._is_over.is_set():
                    number = connection.call("INCR", "counter")
                    if self._may_refuse and is_refusal(number):
                        break
                    assert isinstance(number, int), number
                    self.numbers.append(number)
                    self.times_s.append(time.monotonic())

    def wait_for_more(self):
        goal = len(self.numbers) + 50
        wait_for("more increments", lambda: len(self.numbers) >= goal)

    def longest_pause_s(self):
        return max(later - earlier for earlier, later in itertools.pairwise(sorted(self.times_s)))


class FailoverTest(ServerTest):
    def start_hosts(self, *options):
        self.a, self.b, self.cable = self.enterContext(two_hosts(*options))
        return self.a, self.b

    def freeze(self, node):
        node.freeze()
        self.addCleanup(node.thaw)

    def send(self, node, *words):
        """Returns a new connection that has sent the command."""
        client = self.connect(node)
        client.send(encode(*words))
        return client

    def open(self, node):
        """Returns a connection that the primary has answered."""
        client = self.connect(node)
        self.assertEqual(client.call("PING"), "PONG")
        return client

    def assert_time(self, what, actual_s, promised_s):
        print(f"{what}: {actual_s:.2f} s; promised: {promised_s} s")
        self.assertLess(actual_s, promised_s + SLACK_S, what)

    def wait_until_served(self, node, what, promised_s):
        began_s = time.monotonic()
        wait_for(f"{node.id} to serve", lambda: node.call("SET", "probe", 1) == "OK")
        self.assert_time(what, time.monotonic() - began_s, promised_s)

    def assert_no_reply(self, *clients):
        """The nodes close the connections without a reply."""
        self.assertEqual([client.read_until_closed() for client in clients], [[]] * len(clients))

    def assert_roles_stay(self, *nodes):
        before = [node.roles() for node in nodes]
        time.sleep(QUIET_S)
        self.assertEqual([node.roles() for node in nodes], before)

    def assert_nothing_lost(self, counters, node):
        self.assertEqual(len(set(counters.numbers)), len(counters.numbers))
        self.assertGreaterEqual(int(node.call("GET", "counter")), max(counters.numbers))

    def wait_until_refused(self, node, why):
        """Fails if the node runs a command before it gives this reason."""
        def gives_reason():
            reply = node.call("SET", "refused", node.id)
            self.assertTrue(is_refusal(reply), reply)
            return why in reply.text

        wait_for(f"{node.id} to say: {why}", gives_reason)
        wait_for(f"{node.id} to be unhealthy", lambda: not Node.is_ready(node))


class KillTest(FailoverTest):
    def test_a_former_primary_undoes_the_writes_that_no_client_has_seen(self):
        a, b = self.start_hosts(SPLIT_BRAIN)
        self.connect(a).pipeline("HSET cart apples 1", "SET hits 10")
        deleter, counter, locker, reader, rival, subscriber = clients = [self.open(a) for _ in range(6)]
        subscriber.call("SUBSCRIBE", "__keyspace@0__:lock")
        self.cable.cut()
        deleter.send(encode("DEL", "cart"))
        counter.send(encode("INCRBY", "hits", 100))
        locker.send(encode("SET", "lock", "A", "NX"))
        wait_for("A to commit", lambda: (a.own_value("hits"), a.own_value("lock")) == ("110", "A"))
        reader.send(encode("GET", "lock"))
        rival.send(encode("SET", "lock", "rival", "NX"))
        select.select([client.socket for client in clients], [], [], 0.2)
        a.kill()
        self.assert_no_reply(*clients)

        self.wait_until_served(b, "from a kill until the replica serves", 5)
        self.cable.heal()  # The last messages of A arrive now.
        survivor = self.connect(b)
        self.assertEqual(survivor.pipeline("HSET cart pears 2", "INCR hits", "GET lock"), [1, 11, None])
        a.start()
        self.assertIs(wait_until_in_sync(a, b), b)
        wait_until_converged([a, b])
        self.assertEqual(survivor.pipeline("HMGET cart apples pears", "MGET hits lock"), [[b"1", b"2"], [b"11", None]])
        self.assertEqual([a.own_value("hits"), a.own_value("lock")], ["11", None])
        self.assertEqual(int(a.pair_status()["undoneKeys"]), 3)
        self.assertCountEqual([each["key"] for each in b.json("conflicts")["conflicts"]], ["cart", "hits", "lock"])

    def let_b_die_with_a_later_write(self, wait):
        a, b = self.start_hosts(SPLIT_BRAIN, "--failover-wait", wait)
        a.call("SET", "k", "old")
        a.kill()
        wait_for("B to serve", lambda: b.call("SET", "k", "new") == "OK")
        b.kill()
        return a, b

    def test_a_restarted_node_waits_for_the_node_that_may_have_later_writes(self):
        a, b = self.let_b_die_with_a_later_write("forever")
        a.start()
        client = wait_for("A to listen", lambda: self.send(a, "GET", "k"))
        self.assertFalse(select.select([client.socket], [], [], QUIET_S)[0])
        self.assertFalse(Node.is_ready(a))
        b.start()
        self.assertEqual(client.read(), b"new")
        wait_until_in_sync(a, b)

    def test_a_restarted_node_serves_alone_after_its_wait(self):
        a, b = self.let_b_die_with_a_later_write(f"{QUIET_S}s")
        began_s = time.monotonic()
        a.start()
        self.assertEqual(wait_for("A to serve", lambda: a.call("GET", "k")), b"old")
        self.assertGreater(time.monotonic() - began_s, QUIET_S)
        wait_for("a warning", lambda: "acknowledged writes may be missing" in a.log())
        a.call("SET", "alone", 1)
        b.start()
        wait_until_in_sync(a, b)
        self.assertEqual(a.call("MGET", "k", "alone"), [b"new", b"1"])

    def test_both_nodes_lose_power_under_load_and_start_in_either_order(self):
        nodes = self.start_hosts()
        with Counters(nodes * 2, may_refuse=True) as counters:
            for primary_starts_first in True, False:
                primary = wait_until_in_sync(*nodes)
                counters.wait_for_more()
                for node in nodes:
                    node.process.kill()
                for node in nodes:
                    node.cut_power()
                for node in sorted(nodes, key=lambda each: (each is primary) != primary_starts_first):
                    node.start()
                    wait_for(f"{node.id} to start", node.roles)
                counters.wait_for_more()
        self.assert_nothing_lost(counters, wait_until_in_sync(*nodes))

    def test_an_emptied_primary_forwards_its_connections_while_it_refills(self):
        a, b = self.start_hosts(SPLIT_BRAIN)
        values = [os.urandom(100_000) for _ in range(100)]
        self.connect(a).pipeline(*[("SET", f"k{i}", value) for i, value in enumerate(values)])
        a.cut_power()
        shutil.rmtree(a.data)
        self.cable.limit(2e6)
        a.start()
        self.assertEqual(wait_for("A to serve", lambda: a.call("DBSIZE")), len(values))
        self.assertEqual(self.connect(a).pipeline("DEL k99", "GET k99"), [1, None])
        self.assertEqual([(node.roles().primary, node.roles().in_sync) for node in (a, b)], [("B", {"B"})] * 2)
        self.assertFalse(Node.is_ready(a))
        self.cable.limit(1e9)
        self.assertIs(wait_until_in_sync(a, b), b)
        b.kill()
        self.assertTrue(wait_for("A to serve", lambda: a.call("MGET", "k98", "k99")) == [values[98], None])


class WholeTransactionsTest(FailoverTest):
    """The primary dies while its replica has the first of two transfers, which change the same account."""

    def setUp(self):
        a, _ = self.start_hosts(SPLIT_BRAIN)
        self.connect(a).pipeline("MSET a 100 b 100 c 100", "RPUSH ready job1 job2")
        files = [f"file{number}" for number in range(30)]
        for key in files:
            a.call("SETRANGE", key, 999_999, "x")
        self.files = itertools.cycle(files)
        self.epoch = a.roles().epoch

    def send_transfer(self, source, target, amount):
        commands = [("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount),
                    ("LMOVE", "ready", "running", "LEFT", "RIGHT"), ("EXEC",)]
        self.connect(self.a).send(b"".join(encode(*command) for command in commands))
        wait_for("A to commit", lambda: self.a.own_value(target) == str(100 + amount))

    def write_megabytes(self, count):
        """A new expiry writes the whole value again. So the client is faster than the cable, even on a busy machine."""
        for key in itertools.islice(self.files, count):
            self.assertNotIn("code", self.a.post("lamppost.kv.v1.KvService/Expire", key=key, ttl="3600s"))

    def send_transfers(self):
        self.send_transfer("a", "b", 30)
        self.write_megabytes(3)
        self.send_transfer("b", "c", 5)

    def assert_whole_after_a_kill(self):
        def read():
            accounts, ready, running = self.connect(b).pipeline("MGET a b c", "LRANGE ready 0 -1", "LRANGE running 0 -1")
            return sum(map(int, accounts)), sorted(ready + running)

        a, b = self.a, self.b
        wait_for("the first transfer to reach B", lambda: b.own_value("a") == "70")
        self.assertEqual(a.roles().epoch, self.epoch)
        a.kill()
        self.cable.reset()
        self.assertEqual(wait_for("B to serve", read), (300, [b"job1", b"job2"]))
        self.cable.limit(1e9)
        a.start()
        wait_until_in_sync(a, b)
        self.assertEqual(read(), (300, [b"job1", b"job2"]))

    def test_after_a_new_connection(self):
        self.cable.limit(16e6)
        self.write_megabytes(2)
        self.send_transfers()
        self.cable.reset()
        self.assert_whole_after_a_kill()

    def test_after_a_burst_over_grpc(self):
        self.cable.limit(16e6)
        self.write_megabytes(10)
        self.send_transfers()
        self.write_megabytes(15)
        self.assert_whole_after_a_kill()

    def test_a_burst_over_grpc_waits_for_the_replica_only_while_it_is_in_sync(self):
        self.cable.limit(40e6)
        sent_bytes = self.cable.from_a.carried_bytes
        self.write_megabytes(45)
        self.assertGreater(self.cable.from_a.carried_bytes - sent_bytes, 20e6)
        self.assertEqual(self.a.roles().epoch, self.epoch)
        self.freeze(self.b)
        self.write_megabytes(30)
        self.assertEqual(self.a.roles().in_sync, {"A"})


class HangTest(FailoverTest):
    def test_a_primary_that_wakes_answers_nothing_and_leaves_no_write(self):
        a, b = self.start_hosts(SPLIT_BRAIN)
        a.call("MSET", "unsent", "old", "written", "old", "read", "old")
        unsent, writer, reader = clients = [self.open(a) for _ in range(3)]
        self.cable.cut()
        unsent.send(encode("SET", "unsent", "new"))
        wait_for("A to commit", lambda: a.own_value("unsent") == "new")
        self.freeze(a)
        writer.send(encode("SET", "written", "new"))
        reader.send(encode("GET", "read"))
        clients.append(self.send(a, "SET", "written", "unaccepted"))
        wake_s = time.monotonic() + HANG_S
        self.wait_until_served(b, "from a hang until the replica serves", 5)
        self.cable.heal()
        survivor = self.connect(b)
        self.assertEqual(survivor.call("DEL", "unsent", "written", "read"), 3)
        time.sleep(max(0, wake_s - time.monotonic()))
        log_before = a.log()
        a.thaw()

        self.assert_no_reply(*clients)
        self.assertIs(wait_until_in_sync(a, b), b)
        wait_until_converged([a, b])
        self.assertEqual(survivor.call("EXISTS", "unsent", "written", "read"), 0)
        self.assertNotIn(" primary=A ", a.log().removeprefix(log_before))

    def test_a_replica_that_wakes_discards_the_waiting_requests(self):
        a, b = self.start_hosts()
        survivor, opened = self.open(a), self.open(b)
        survivor.call("SET", "k", "old")
        self.freeze(b)
        opened.send(encode("SET", "k", "opened"))
        unaccepted = self.send(b, "SET", "k", "unaccepted")
        began_s = time.monotonic()
        self.assertEqual(survivor.call("DEL", "k"), 1)
        self.assert_time("the stall of the primary", time.monotonic() - began_s, 3)
        time.sleep(max(0, began_s + HANG_S - time.monotonic()))
        b.thaw()

        self.assertEqual(wait_for("the first read at B", lambda: [b.call("GET", "k")]), [None])
        self.assert_no_reply(opened, unaccepted)
        self.assertIs(wait_until_in_sync(a, b), a)
        self.assertIsNone(survivor.call("GET", "k"))

    def assert_woken_node_waits(self, sleeper, other):
        """The cut keeps the heartbeats from the sleeper's kernel, as a frozen host would."""
        self.freeze(sleeper)
        wake_s = time.monotonic() + HANG_S
        self.cable.cut()
        wait_for(f"{other.id} to serve alone", lambda: other.call("SET", "lock", "first") == "OK")
        other.stop()
        self.cable.reset()
        self.cable.heal()
        time.sleep(max(0, wake_s - time.monotonic()))
        log_before = sleeper.log()
        sleeper.thaw()
        wait_for(f"{sleeper.id} to give up on {other.id}", lambda: sleeper.roles().in_sync == {sleeper.id} or
                 "clients are waiting" in sleeper.log().removeprefix(log_before))
        self.assertIsNone(sleeper.roles().primary)
        client = self.send(sleeper, "SET", "lock", "second", "NX")
        other.start()
        self.assertIsNone(client.read())

    def test_a_replica_that_wakes_alone_waits_for_the_node_with_later_writes(self):
        a, b = self.start_hosts(SPLIT_BRAIN, "--failover-wait", "forever")
        self.assert_woken_node_waits(b, a)

    def test_a_primary_that_wakes_alone_waits_for_the_node_with_later_writes(self):
        a, b = self.start_hosts(SPLIT_BRAIN, "--failover-wait", "forever")
        self.assert_woken_node_waits(a, b)


class CutTest(FailoverTest):
    def test_both_nodes_serve_while_only_one_can_connect(self):
        a, b = self.start_hosts(SPLIT_BRAIN)
        self.cable.opened_by_b.is_cut = True
        for node in a, b:
            wait_until_in_sync(node)
            self.assertEqual(node.call("SET", node.id, 1), "OK")
        self.assert_roles_stay(a, b)
        self.cable.heal()
        wait_until_in_sync(a, b)
        self.assertEqual(b.call("MGET", "A", "B"), [b"1", b"1"])


class TimeoutTest(FailoverTest):
    def test_one_member_with_a_long_timeout_lets_both_wait_out_a_cut(self):
        a, b = nodes = self.start_hosts()
        b.stop()
        b.options += ["--failover-timeout", "30s"]
        b.start().wait_until_ready()
        for primary in nodes:
            make_primary(primary, nodes)
            clients = [self.open(node) for node in nodes]
            self.cable.cut()
            for client in clients:
                client.send(encode("INCR", primary.id))
            self.assert_roles_stay(a, b)
            self.cable.heal()
            self.assertCountEqual([client.read() for client in clients], [1, 2])

    def test_a_hang_within_the_timeout_closes_no_connection(self):
        a, b = self.start_hosts("--failover-timeout", "30s")
        clients = [self.open(a), self.open(b)]
        self.freeze(a)
        for client in clients:
            client.send(encode("INCR", "counter"))
        self.assert_roles_stay(b)
        a.thaw()
        self.assertCountEqual([client.read() for client in clients], [1, 2])


class StopTest(FailoverTest):
    def test_a_handover_waits_until_the_replica_has_passed_on_all_replies(self):
        a, b = self.start_hosts()

        def count_unanswered_increments():
            make_primary(a, [a, b])
            a.call("DEL", "counter")
            with Counters([b] * 8) as counters:
                counters.wait_for_more()
                make_primary(b, [a, b])
                counters.wait_for_more()
            return int(b.call("GET", "counter")) - len(counters.numbers)

        self.cable.delay_responses_to_b(0.1)
        counts = [count_unanswered_increments() for _ in range(3)]
        # On a busy machine, one handover may reach its time limit for the replies.
        self.assertGreaterEqual(counts.count(0), 2, counts)

    def test_a_rolling_restart_hands_over(self):
        nodes = self.start_hosts()
        with Counters(nodes * 2) as counters:
            for node in *nodes, nodes[1]:
                counters.wait_for_more()
                node.stop()
                counters.wait_for_more()
                node.start()
                wait_for(f"{node.id} to be healthy", lambda node=node: Node.is_ready(node))
        self.assert_nothing_lost(counters, nodes[0])
        self.assert_time("the longest pause of a rolling restart", counters.longest_pause_s(), 1)
        for node in nodes:
            self.assertIn("handing over: this node is stopping", node.log())
