"""When a pair with a witness fails over: at once after a crash, but not because a running node is slow.

At the beginning of each test, A is the primary, B is in sync, and all connections between them pass through proxies.
"""

import concurrent.futures
import contextlib
import threading
import time

from tests.pair.failover_test import Counters, FailoverTest
from tests.support.disk import Disk
from tests.support.network import two_hosts
from tests.support.nodes import Node, start, wait_for
from tests.support.resp import Connection, is_refusal
from tests.support.servers import same_roles, wait_until_in_sync

HINT = "has closed its connection, and refuses a new one"
LONG_TIMEOUT_S = 8


class Readers(contextlib.AbstractContextManager):
    """Clients that read the counter, each on its node. Fails if one of them misses an acknowledged increment."""

    def __init__(self, nodes, counters):
        self._is_over = threading.Event()
        self._pool = concurrent.futures.ThreadPoolExecutor(len(nodes))
        self._results = [self._pool.submit(self._read, node, counters) for node in nodes]

    def __exit__(self, *_):
        self._is_over.set()
        self._pool.shutdown()
        assert all(result.result() > 0 for result in self._results), "a node has served no read"

    def _read(self, node, counters):
        reads = 0
        while not self._is_over.wait(0.01):
            with contextlib.suppress(ConnectionError), Connection(node.redis_port) as connection:
                while not self._is_over.wait(0.002):
                    acknowledged = max(counters.numbers[-100:], default=0)
                    reply = connection.call("GET", "counter")
                    if is_refusal(reply):
                        break
                    assert int(reply or 0) >= acknowledged, f"{node.id} returns {reply} after {acknowledged}"
                    reads += 1
        return reads


class TimeoutTest(FailoverTest):
    def start_hosts(self, *options):
        witness = self.enterContext(Node("W", "--as-witness"))
        start(witness)
        self.disks = [Disk(self.folder()) for _ in "AB"]
        self.a, self.b, self.cable = self.enterContext(
            two_hosts("--witness", witness.address, *options, environment_of_a=self.disks[0].environment,
                      environment_of_b=self.disks[1].environment))
        self.wait_until_protected()
        return self.a, self.b

    def wait_until_protected(self):
        """Returns the primary."""
        nodes = self.a, self.b
        wait_until_in_sync(*nodes)
        wait_for("the witness to protect the pair",
                 lambda: all("problem" not in node.pair_status()["witness"] for node in nodes))
        return wait_until_in_sync(*nodes)

    @contextlib.contextmanager
    def load(self, *nodes):
        """Yields the writers, and checks all reads and writes."""
        with Counters(nodes, may_refuse=True) as counters, Readers(nodes, counters):
            counters.wait_for_more()
            yield counters
            counters.wait_for_more()
        self.assertEqual(len(set(counters.numbers)), len(counters.numbers), "a number was issued twice")

    @contextlib.contextmanager
    def stopped(self, *proxies):
        """Within the context, the proxies have closed their connections, and close each new one."""
        targets = {self.cable.opened_by_a: self.b, self.cable.opened_by_b: self.a}
        for proxy in proxies:
            proxy.move_clients([])
        yield
        for proxy in proxies:
            proxy.move_clients([targets[proxy].port])

    def check_restarts_of_proxies(self, outages_s):
        to_b, to_a = self.cable.opened_by_a, self.cable.opened_by_b
        with self.load(self.a, self.b) as counters:
            for outage_s in outages_s:
                for proxies in (to_b, to_a), (to_a, to_b), (to_a,), (to_b,):
                    with self.stopped(*proxies):
                        time.sleep(outage_s)
                    counters.wait_for_more()
                    began_s = time.monotonic()
                    self.assertIs(self.wait_until_protected(), self.a)
                    self.assert_time("from the restart of a proxy until the pair is protected",
                                     time.monotonic() - began_s, 3)
        self.assertIn(HINT, self.a.log())
        self.assertNotIn("primary=B", self.b.log().partition(HINT)[2])


class CrashTest(TimeoutTest):
    """The timeout is so long that a slow machine cannot blur the difference between a hint and a timeout."""

    def setUp(self):
        self.start_hosts("--failover-timeout", f"{LONG_TIMEOUT_S}s")

    def time_until_served(self, node, fault):
        began_s = time.monotonic()
        fault()
        wait_for(f"{node.id} to serve", lambda: node.call("SET", "probe", 1) == "OK")
        return time.monotonic() - began_s

    def test_the_primary_continues_at_once_after_a_crash_of_its_replica(self):
        self.assertLess(self.time_until_served(self.a, self.b.kill), LONG_TIMEOUT_S - 1)
        self.assertIn(HINT, self.a.log())

    def test_the_replica_waits_only_for_the_lease_after_a_crash_of_its_primary(self):
        pause_s = self.time_until_served(self.b, self.a.kill)
        self.assertGreater(pause_s, LONG_TIMEOUT_S / 2)
        self.assertLess(pause_s, LONG_TIMEOUT_S)

    def test_a_false_hint_causes_no_stale_read(self):
        with self.load(self.a, self.b):
            self.cable.opened_by_a.is_cut = True  # A notices nothing, and serves reads until its lease ends.
            with self.stopped(self.cable.opened_by_b):
                wait_for("B to take over", lambda: self.b.roles().primary == "B")
            self.cable.heal()
            self.assertIs(self.wait_until_protected(), self.b)

    def test_the_primary_stays_if_a_proxy_restarts(self):
        self.check_restarts_of_proxies([0.3])


class DefaultsTest(TimeoutTest):
    """Needs a machine that does not stall the nodes any further."""

    def test_the_primary_stays_if_a_proxy_restarts(self):
        self.start_hosts()
        self.check_restarts_of_proxies([0.02, 0.3, 0.7, 2])

    def test_the_roles_stay_through_short_stalls(self):
        nodes = self.start_hosts()
        with same_roles(*nodes), self.load(*nodes) as counters:
            for node in nodes * 4:
                node.freeze()
                time.sleep(0.6)
                node.thaw()
                time.sleep(0.3)
                counters.wait_for_more()

    def test_the_roles_stay_with_a_slow_disk_or_link(self):
        nodes = self.start_hosts()
        for part, delay_s in (self.disks[0], 1.5), (self.disks[1], 1.5), (self.cable, 0.15):
            with self.subTest(part=part, delay_s=delay_s), same_roles(*nodes), self.load(*nodes):
                part.delay(delay_s)
                time.sleep(10)
                part.delay(0)

    def test_a_replica_with_a_slow_disk_gets_back_in_sync(self):
        nodes = self.start_hosts()
        self.disks[0].delay(1.5)
        self.a.cli("hand-over", "B")
        self.assertIs(self.wait_until_protected(), self.b)
        self.assert_roles_stay(*nodes)

    def test_the_primary_stays_if_a_proxy_restarts_during_a_script(self):
        a, _ = self.start_hosts()
        script = self.send(a, "EVAL", "redis.call('SET', 'k', 1) while true do end", 0)
        time.sleep(1)
        with self.stopped(self.cable.opened_by_a, self.cable.opened_by_b):
            script.read()  # The primary aborts the script in order to drop its replica.
            time.sleep(1)
        self.assertIs(self.wait_until_protected(), a)

    def test_the_roles_stay_through_a_long_script(self):
        nodes = self.start_hosts()
        script = "local n = 0 for i = 1, tonumber(ARGV[1]) do n = n + 1 end return redis.call('INCR', 'scripts')"
        with same_roles(*nodes), self.load(*nodes):
            rounds, duration_s = 10**7, 0
            while duration_s < 10:
                began_s = time.monotonic()
                self.assertIsInstance(self.a.call("EVAL", script, 0, rounds), int)
                duration_s = time.monotonic() - began_s
                rounds = int(rounds * min(10, 12 / duration_s))

    def test_the_primary_stays_if_both_disks_are_slow_while_memtables_are_flushed(self):
        a, b = self.start_hosts("--memtable-bytes", "1MiB")
        client = self.open(a)
        for disk in self.disks:
            disk.delay(2.5)
        for i in range(6):
            self.assertEqual(client.call("SET", f"key{i}", "x" * 400_000), "OK")
        for disk in self.disks:
            disk.delay(0)
        self.assertIs(self.wait_until_protected(), a)
        self.assertNotIn("was paused", a.log() + b.log())
