"""Tests the Python client with servers that are killed, hang or lose their connections. These tests mostly wait."""

import collections
import concurrent.futures
import logging
import random
import threading
import time
import unittest
import uuid

import lamppost
from lamppost import _request_ids as request_ids
from servers import ServerTest, pair, pair_with_witness
from tests.support.nodes import TIMEOUT_S, FunctionServer, Node, reserve_port, wait_for

THREADS = 8
OPERATIONS = 5000
KILLS = 6  # By in_threads.


def in_threads(operation, servers):
    """Calls operation(i) for every i below OPERATIONS, and returns the exceptions. One of the threads also kills or cuts a
    server after every 50 of its operations, so that the number of faults does not depend on the machine's speed."""
    failures = []

    def disturb(server, is_kill):
        if not is_kill:
            return server.cut()
        server.kill()
        time.sleep(random.uniform(0, 0.3))
        server.start()

    def work(first):
        for i in range(first, OPERATIONS, THREADS):
            if i % 400 == 200:
                disturb(random.choice(servers), i % 800 == 200)
            try:
                operation(i)
            except lamppost.Error as error:
                failures.append((i, error))

    threads = [threading.Thread(target=work, args=(first,)) for first in range(THREADS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return failures


class ClusterTest(ServerTest):
    def setUp(self):
        self.nodes = self.start_cluster("ABC")
        self.client = self.connect(*self.nodes)

    def test_the_retry_of_a_conditional_write_stays_with_its_node(self):
        first, second, _ = self.nodes
        self.fault(self.nodes, "pause", "A")
        first.loses_responses_after = b"lost answer"
        put = lambda client, **options: client.put("x", "lost answer", condition=lamppost.If.ABSENT, **options)
        with self.assertRaises(lamppost.OutcomeUnknown) as caught:
            put(self.connect(first, second, timeout_s=5))
        first.loses_responses = False
        self.assertEqual(put(self.connect(second, first), request_id=caught.exception.request_id).node_id, "A")
        self.assertIsNone(self.connect(second).get("x"))

    def test_moves_on_from_a_node_that_is_not_ready(self):
        peers = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)
        outsider = self.start(Node("D", "--peers", peers))

        def is_rejected():
            try:
                self.connect(outsider, timeout_s=1).get("ready")
            except lamppost.NotDone as error:
                return error.reason == "NOT_A_MEMBER"

        wait_for("D to be rejected", is_rejected)
        self.connect(self.nodes[0]).put("x", "10")
        connect = lambda: self.connect(outsider, self.nodes[0])
        self.assertEqual(connect().get("x"), "10")
        self.assertEqual(connect().increment("x"), 11)
        self.assertRaises(lamppost.ConditionFailed, connect().put, "x", "0", condition=lamppost.If.ABSENT)

    def test_only_changes_of_fields_without_increments_move_on_to_another_node(self):
        first, second, _ = self.nodes
        self.fault(self.nodes, "pause", "A")
        self.connect(second).put("tags", "no set")

        def fails_after_a_lost_response(write, **options):
            first.loses_responses, first.loses_responses_after = False, b"lost answer"
            with self.assertRaises(lamppost.OutcomeUnknown) as caught:
                write(self.connect(first, second, **options))
            return caught.exception

        def cut_while_responses_are_lost():
            while not is_over.wait(0.05):
                if first.loses_responses:
                    first.cut()

        is_over = threading.Event()
        self.addCleanup(is_over.set)
        threading.Thread(target=cut_while_responses_are_lost, daemon=True).start()
        error = fails_after_a_lost_response(lambda client: client.update_set("tags", add=["lost answer"]))
        self.assertEqual((error.reason, error.node), ("WRONG_TYPE", second.address))
        for write in (
            lambda client: client.update_map("cart", increment={"lost answer": 1}),
            lambda client: client.write({"cart": lamppost.MapUpdate(increment={"lost answer": 1})}),
        ):
            self.assertEqual(fails_after_a_lost_response(write, timeout_s=2).node, first.address)
        self.assertIsNone(self.connect(second).get("cart"))

    def test_a_pending_write_stays_pending_if_its_node_fails(self):
        alone, *others = self.nodes
        for node in others:
            node.kill()
        with self.assertLogs("lamppost") as log, self.assertRaises(lamppost.ReplicasPending):
            logging.getLogger("lamppost").handlers[0].addFilter(lambda _: alone.kill() or True)
            self.connect(alone, timeout_s=4).put("x", "10", replicas=2)
        self.assertGreater(len(log.output), 1)

    def test_errors_show_whether_a_retry_is_safe(self):
        with self.assertRaises(lamppost.NotDone) as caught:
            self.client.put("", "10")
        self.assertEqual(caught.exception.reason, "KEY_EMPTY")
        alone, *others = self.nodes
        client = self.connect(alone, timeout_s=1)
        for node in others:
            node.kill()
        with self.assertRaises(lamppost.ReplicasPending):
            client.put("pending", "10", replicas=2)
        alone.loses_responses_after = b"lost answer"
        with self.assertRaises(lamppost.OutcomeUnknown) as caught:
            client.put("x", "lost answer")
        alone.loses_responses = False
        alone.cut()
        stored = {entry.key: entry for entry in self.connect(alone).scan()}
        self.assertEqual(client.put("x", "lost answer", request_id=caught.exception.request_id), stored["x"].version)
        for unreachable in (f"http://127.0.0.1:{reserve_port()}", "no-such-host-" * 9 + ":8000"):
            with self.assertRaises(lamppost.NotDone):
                lamppost.Client(unreachable, timeout_s=1).put("x", "11")

    def test_no_write_is_lost_or_applied_twice_while_nodes_fail(self):
        seen = collections.defaultdict(set)
        done = threading.Event()

        def watch():
            for entries in self.connect(*self.nodes).watch("k/", since=lamppost.Session()):
                for entry in entries:
                    seen[entry.key].add(entry.version)
                if len(seen) == OPERATIONS:
                    return done.set()

        threading.Thread(target=watch, daemon=True).start()
        failures = in_threads(lambda i: self.client.put(f"k/{i}", str(i)), self.nodes)
        self.assertEqual(failures, [])
        for node in self.nodes:  # `replicas` waits only for the writes of the answering node.
            self.connect(node).put("end", "", replicas=3)
        expected = {f"k/{i}": str(i) for i in range(OPERATIONS)}
        for node in self.nodes:
            self.assertEqual({entry.key: entry.value for entry in self.connect(node).scan("k/")}, expected)
        self.assertTrue(done.wait(30), f"the watch has seen only {len(seen)} keys")
        # A node that has not received the write before it gets a retry applies it again, but no node does so twice.
        for key, versions in seen.items():
            self.assertEqual(len({version.node_id for version in versions}), len(versions), f"{key}: {versions}")

    def test_increments_count_once_while_nodes_fail(self):
        self.assertEqual(in_threads(lambda _: self.client.increment("x", 2), self.nodes), [])
        session = lamppost.Session()
        for node in self.nodes:
            self.connect(node, session=session).write({}, increments={"x": -1})
        self.assertEqual(self.connect(*self.nodes, session=session).increment("x", 0), 2 * OPERATIONS - 3)

    def test_the_request_id_leads_an_increment_back_to_its_node(self):
        first, second, _ = self.nodes
        self.fault(self.nodes, "pause", "B")  # So A does not learn the request id.
        second.loses_responses_after = b"visits"
        with self.assertRaises(lamppost.OutcomeUnknown) as caught:
            self.connect(second, first, timeout_s=3).increment("visits", 5)
        self.assertEqual(caught.exception.node, second.address)
        repeat = lambda client: client.increment("visits", 5, request_id=caught.exception.request_id)
        self.assertRaises(lamppost.OutcomeUnknown, repeat, self.connect(first, timeout_s=0.3))
        second.loses_responses = False
        self.assertEqual(repeat(self.client), 5)
        self.assertIsNone(self.connect(first).get("visits"))

    def test_watch_yields_later_changes_until_its_time_is_up_or_the_client_is_closed(self):
        changes = self.client.watch("w/", timeout_s=3)
        self.client.put("w/x", "10")
        self.assertEqual([[entry.value for entry in entries] for entries in changes], [["10"]])
        client = self.connect(*self.nodes)
        changes = client.watch("w/", since=lamppost.Session())
        self.assertEqual(next(changes)[0].value, "10")
        threading.Timer(0.1, client.close).start()
        self.assertEqual(list(changes), [])


class PairTest(ServerTest):
    def test_returns_the_first_result_from_the_other_node(self):
        primary, replica, _ = map(self.behind_proxy, self.enterContext(pair_with_witness()))
        writes = {
            "visits": lambda client: client.increment("visits", 5),
            "orders": lambda client: client.increment("orders", 5, request_id="order-17"),
            "lock": lambda client: client.put("lock", "mine", condition=lamppost.If.ABSENT),
            "cart": lambda client: client.update_map("cart", increment={"a": 1, "b": 1}),
        }
        reader = self.connect(replica)
        with concurrent.futures.ThreadPoolExecutor(len(writes)) as pool:
            results = {}
            for key, write in writes.items():
                proxy = self.behind_proxy(primary)
                proxy.loses_responses_after = key.encode()
                results[key] = pool.submit(write, self.connect(proxy, replica))
            wait_for("the first attempts", lambda: all(reader.get(key) for key in writes))
            primary.kill()
        self.assertEqual([results[key].result() for key in ("visits", "orders", "cart")], [5, 5, (2, 0)])
        self.assertEqual(results["lock"].result(), reader.entry("lock").version)
        self.assertEqual([reader.get(key) for key in ("visits", "orders", "cart")], ["5", "5", {"a": "1", "b": "1"}])

    def test_if_split_brain_is_allowed_a_retry_waits_until_both_nodes_are_in_sync(self):
        primary, replica = self.enterContext(pair("--allow-split-brain"))
        primary.kill()
        client = self.connect(primary, replica)
        self.assertEqual(client.increment("x"), 1)
        earlier_id = request_ids.with_node(str(uuid.uuid7()), "A")
        with self.assertRaises(lamppost.OutcomeUnknown):
            self.connect(replica, timeout_s=1).increment("x", request_id=earlier_id)
        self.assertEqual(client.get("x"), "1")
        primary.start()
        self.assertEqual(client.increment("x", request_id=earlier_id), 2)


class LockTest(ServerTest):
    """Uses the default TTL and --failover-timeout. A fault lasts until the holder has renewed, so it outlasts a fail-over."""

    def setUp(self):
        *self.nodes, _ = self.enterContext(pair_with_witness())

    def assert_holder_and_waiter_survive(self, fault):
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(1))
        observer = self.connect(self.nodes[1])
        with lamppost.Client([node.address for node in self.nodes]) as client:
            with client.lock("job") as lock:
                waiter = pool.submit(client.lock, "job")
                time.sleep(5)  # Most of the time until the first renewal.
                fault()
                version = observer.entry("job").version
                wait_for("a renewal", lambda: observer.entry("job").version != version)
                client.write({"result": "1"}, guard=lock)
                self.assertTrue(lock.held)
                self.assertFalse(waiter.done())
            with waiter.result(TIMEOUT_S) as second:
                self.assertGreater(second.token, lock.token)

    def test_kill(self):
        self.assert_holder_and_waiter_survive(self.nodes[0].kill)

    def test_hang(self):
        """A host without power looks the same, because it sends no reset."""
        self.assert_holder_and_waiter_survive(self.nodes[0].freeze)

    def test_cut(self):
        self.nodes.reverse()  # The client prefers the replica, which then refuses it.
        self.assert_holder_and_waiter_survive(lambda: self.fault(self.nodes, "cut", "A", "B"))

    def test_an_outage_stops_the_holder_but_not_the_waiter(self):
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(1))
        client = self.connect(*self.nodes, timeout_s=3)
        lock = client.lock("job", ttl_s=5)
        wait = client.lock_waiter("job")
        waiter = pool.submit(wait.acquire)
        # A waiter that has never had an answer gives up after timeout_s, like any other call.
        wait_for("the waiter's first answer", lambda: wait._waiter._has_answer)
        for node in self.nodes:
            node.freeze()
        self.assertTrue(lock.lost.wait(TIMEOUT_S))
        time.sleep(6)  # The first takeover times out.
        for node in self.nodes:
            node.thaw()
        with waiter.result(TIMEOUT_S) as second:
            self.assertRaises(lamppost.LockLost, lock.release)
            self.assertEqual(client.get("job"), second.value)


class FunctionsTest(ServerTest):
    def setUp(self):
        self.server = self.start(FunctionServer())
        self.client = self.make_client(servers=self.server.address)

    def test_every_call_runs_once_while_the_server_fails(self):
        ids = [str(uuid.uuid4()) for _ in range(OPERATIONS)]
        failures = in_threads(lambda i: self.client.call("counter", {"name": "calls"}, request_id=ids[i]), [self.server])
        with open(f"{self.server.data}/counters/calls", encoding="ascii") as file:
            runs = file.read().split()
        self.assertEqual(len(runs), len(set(runs)), "a call has run twice")
        # A kill during a run leaves its outcome unknown.
        for i, error in failures:
            self.assertIsInstance(error, lamppost.OutcomeUnknown, f"call {i}: {error}")
        self.assertLessEqual(len(failures), KILLS * THREADS)
        missing = set(ids) - set(runs) - {ids[i] for i, _ in failures}
        self.assertEqual(missing, set(), "an acknowledged call has not run")


if __name__ == "__main__":
    unittest.main()
