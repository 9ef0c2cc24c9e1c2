"""Tests the Python client with real servers. Some of them are killed, and connections are cut."""

import collections
import concurrent.futures
import logging
import math
import random
import threading
import time
import unittest
import uuid

import grpc

import lamppost
from lamppost import request_ids
from servers import ServerTest
from tests.support.nodes import PROGRAMS, FunctionServer, Node, cluster, reserve_port, temporary_folder, wait_for

HOUR_S = 3600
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


class TlsTest(unittest.TestCase):
    def test_uses_certificates(self):
        directory = self.enterContext(temporary_folder())
        subjects = ["node/A=127.0.0.1", "user/ops=admin"]
        PROGRAMS.run("tls", "init", directory, *subjects)
        flags = [f"--tls-{flag}={directory}/{file}" for flag, file in [("cert", "node-A.crt"), ("key", "node-A.key"), ("ca", "ca.crt")]]
        node = self.enterContext(Node("A", f"--access-file={directory}/access", *flags)).start()
        files = []
        for name in ("ca.crt", "user-ops.key", "user-ops.crt"):
            with open(f"{directory}/{name}", "rb") as file:
                files.append(file.read())
        client = self.enterContext(lamppost.Client(node.address, credentials=grpc.ssl_channel_credentials(*files)))
        client.put("x", "10")
        self.assertEqual(client.get("x"), "10")


class StoreTest(ServerTest):
    def setUp(self):
        self.nodes = self.start_cluster("ABC")
        self.client = self.connect(*self.nodes)

    def assert_hours_left(self, client, **hours):
        self.assertEqual({key: round(client.ttl(key) / HOUR_S) for key in hours}, hours)

    def test_writes_and_reads(self):
        first = self.client.put("x", "10")
        second = self.client.write({"x": "11", "y": b"\x00\xff", "ready": None})
        self.assertGreater(second, first)
        self.assertEqual(self.client.get("x"), "11")
        self.assertEqual(self.client.get("y"), b"\x00\xff")
        self.assertIsNone(self.client.get("ready"))
        entries = list(self.client.scan())
        self.assertEqual([(entry.key, entry.value) for entry in entries], [("x", "11"), ("y", b"\x00\xff")])
        self.assertEqual(entries[0].version, second)
        self.client.delete("x")
        self.client.put("z", "", ttl_s=0.05)
        while self.client.get("z") is not None:
            time.sleep(0.01)
        self.assertEqual([entry.key for entry in self.client.scan("y")], ["y"])

    def test_changes_the_expiry_and_keeps_the_value(self):
        client = self.connect(self.nodes[0])
        client.put("x", "10", ttl_s=HOUR_S)
        self.assert_hours_left(client, x=1)
        self.assertEqual(client.get("x", ttl_s=2 * HOUR_S), "10")
        self.assertTrue(client.expire("x", 3 * HOUR_S, if_no_expiry=True))
        self.assert_hours_left(client, x=2)
        self.assertTrue(client.persist("x"))
        self.assertEqual((client.get("x"), client.ttl("x")), ("10", math.inf))
        self.assertTrue(client.expire("x", 0))
        self.assertFalse(client.expire("x", HOUR_S))
        self.assertIsNone(client.get("x", ttl_s=HOUR_S))
        self.assertIsNone(client.ttl("x"))

    def test_an_increment_renews_the_expiry_only_on_request(self):
        client = self.connect(self.nodes[0])
        client.increment("x", ttl_s=HOUR_S)
        client.increment("x", ttl_s=2 * HOUR_S)
        self.assert_hours_left(client, x=1)
        self.assertEqual(client.increment("x", ttl_s=3 * HOUR_S, renew=True), 3)
        self.assert_hours_left(client, x=3)

    def test_a_batch_has_expiries_and_conditions(self):
        client = self.connect(self.nodes[0])
        client.write({"old": "1", "kept": "1"}, ttls_s={"kept": HOUR_S})
        batch = {"increments": {"n": 1}, "ttls_s": {"new": HOUR_S, "n": 2 * HOUR_S, "old": 3 * HOUR_S, "kept": math.inf}}
        with self.assertRaises(lamppost.ConditionFailed):
            client.write({"new": "1"}, conditions={"old": lamppost.If.ABSENT}, **batch)
        self.assertIsNone(client.get("new"))
        client.write({"new": "1"}, conditions={"new": lamppost.If.ABSENT}, **batch)
        self.assert_hours_left(client, new=1, n=2, old=3)
        self.assertEqual(client.ttl("kept"), math.inf)
        self.assertIsNone(client.write({}, ttls_s={"unknown": HOUR_S}))
        with self.assertRaises(ValueError):
            client.write({"x": "1"}, conditions={"y": lamppost.If.ABSENT})

    def test_writes_only_if_the_condition_holds(self):
        first = self.client.put("x", "1", condition=lamppost.If.ABSENT)
        self.assertEqual(self.client.entry("x"), ("x", "1", first))
        self.client.put("x", "2", condition=first)
        for write in (
            lambda: self.client.put("x", "3", condition=lamppost.If.ABSENT),
            lambda: self.client.delete("x", condition=first),
            lambda: self.client.expire("x", 0, condition=first),
            lambda: self.client.increment("y", condition=lamppost.If.PRESENT),
        ):
            self.assertRaises(lamppost.ConditionFailed, write)
        self.assertEqual((self.client.get("x"), self.client.entry("y")), ("2", None))

    def test_a_condition_does_not_fail_plainly_if_another_node_may_have_the_write(self):
        first, second, _ = self.nodes
        client = self.connect(first, second)
        client.put("x", "1", replicas=3)
        first.loses_responses = True
        with self.assertRaises(lamppost.OutcomeUnknown) as caught:
            client.put("x", "2", condition=lamppost.If.ABSENT)
        self.assertEqual(caught.exception.reason, "CONDITION_FAILED")

    def test_moves_on_from_a_node_that_is_not_ready(self):
        peers = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)
        stranger = self.start(Node("D", "--peers", peers))

        def is_rejected():
            try:
                self.connect(stranger, timeout_s=1).get("ready")
            except lamppost.NotDone as error:
                return error.reason == "NOT_A_MEMBER"

        wait_for("D to be rejected", is_rejected)
        self.connect(self.nodes[0]).put("x", "10")
        connect = lambda: self.connect(stranger, self.nodes[0])
        self.assertEqual(connect().get("x"), "10")
        self.assertEqual(connect().increment("x"), 11)
        self.assertRaises(lamppost.ConditionFailed, connect().put, "x", "0", condition=lamppost.If.ABSENT)

    def test_lists_and_resolves_conflicts_by_prefix(self):
        client, other = (self.connect(node, session=lamppost.Session()) for node in self.nodes[:2])
        keys = ["flag", *(f"user/{i}" for i in range(150))]  # More than one page, and more than one call resolves.
        self.fault(self.nodes, "pause", "A")
        client.write(dict.fromkeys(keys, "a"))
        other.write(dict.fromkeys(keys, "b"))
        self.fault(self.nodes, "clear")
        wait_for("all conflicts", lambda: len(list(client.conflicts())) == len(keys))
        (conflict,) = client.conflicts("fl")
        self.assertEqual({conflict.winner.value, conflict.loser.value}, {"a", "b"})
        self.assertEqual(client.resolve(prefix="user/"), 150)
        self.assertEqual(client.get("user/0"), conflict.winner.value)
        self.assertEqual(client.resolve("flag", keep="loser"), 1)
        self.assertEqual(client.get("flag"), conflict.loser.value)
        self.assertEqual(client.resolve(prefix=""), 0)

    def test_maps_are_dicts_and_sets_are_sets(self):
        client = self.connect(self.nodes[0])
        changes = client.watch("my/")
        values = {"my/cart": {"tea": "2", "": b"\xff", "milk": "1"}, "my/tags": {"new"}}
        client.write({**values, "my/tags": frozenset({"new"})})
        self.assertEqual({entry.key: entry.value for entry in next(changes)}, values)
        self.assertEqual({entry.key: entry.value for entry in client.scan("my/")}, values)
        self.assertEqual(list(client.get("my/cart")), ["", "milk", "tea"])

        self.assertEqual(client.update_map("my/cart", {"egg": "6", "jam": ""}, ["", "?"], {"tea": 3}, HOUR_S), (2, 1))
        self.assertEqual(client.increment("my/cart", -2, field="egg"), 4)
        self.assertEqual(client.get_fields("my/cart", ["egg", "tea", ""]), {"egg": "4", "tea": "5"})
        self.assertEqual(client.update_set("my/tags", add={"a", "b"}, remove=["new"]), (2, 1))
        self.assertEqual(client.get_fields("my/tags", ["a", "new"]), {"a"})
        self.assertEqual([client.get_fields(key, ["?"]) for key in [*values, "unknown"]], [{}, set(), None])

        cart, tags = lamppost.MapUpdate({"n": "1"}, ["egg", "jam", "milk"], {"tea": 1}), lamppost.SetUpdate(["c"], ["a"])
        client.write({"my/cart": cart, "my/tags": tags}, ttls_s=dict.fromkeys(values, 2 * HOUR_S))
        self.assertEqual([client.get(key) for key in values], [{"n": "1", "tea": "6"}, {"b", "c"}])
        self.assert_hours_left(client, **{"my/cart": 1, "my/tags": 2})
        client.update_set("my/tags", remove=["b", "c"])
        self.assertIsNone(client.get("my/tags"))

        for reason, call in [
            ("WRONG_TYPE", lambda: client.update_set("my/cart", add=["a"])),
            ("WRONG_TYPE", lambda: client.increment("ready", field="n", request_id="order-17")),
            ("WRONG_TYPE", lambda: client.get_fields("ready", ["a"])),
            ("FIELDS_MISSING", lambda: client.put("x", {})),
            ("FIELD_INVALID", lambda: client.put("x", {"a": {"b": "c"}})),
            ("BATCH_TOO_LARGE", lambda: client.update_map("my/cart", dict.fromkeys(map(str, range(50_001)), ""))),
            ("CONDITION_FAILED", lambda: client.update_map("x", {"a": ""}, condition=lamppost.If.PRESENT)),
        ]:
            with self.assertRaises(lamppost.NotDone) as caught:
                call()
            self.assertEqual(caught.exception.reason, reason)
        self.assertRaises(TypeError, client.update_map, "my/cart", remove="tea")
        self.assertRaises(ValueError, client.get_fields, "my/cart", [])

    def test_reads_a_large_map_in_pages(self):
        client = self.connect(self.nodes[0])
        fields = {f"field-{number}": "x" * 100_000 for number in range(25)}
        client.update_map("large", fields)
        self.assertEqual(client.get("large"), fields)
        self.assertEqual(client.get("large", ttl_s=HOUR_S), fields)
        self.assertEqual([entry.value for entry in client.scan("large")], [lamppost.Collection("map", 25)])

    def test_lists_and_resolves_conflicts_of_fields(self):
        client, other = (self.connect(node) for node in self.nodes[:2])
        self.fault(self.nodes, "pause", "A")
        client.update_map("cart", {"milk": "a", "tea": "a", "egg": "a"})
        other.update_map("cart", {"milk": "b", "tea": "b", "jam": "b"})
        self.fault(self.nodes, "clear")
        wait_for("the merged cart", lambda: len(list(client.conflicts())) == 2 and len(client.get("cart")) == 4)
        milk, tea = sorted(client.conflicts(), key=lambda conflict: conflict.field)
        self.assertEqual((milk.field, {milk.winner.value, milk.loser.value}), ("milk", {"a", "b"}))
        self.assertEqual(client.resolve("cart", field="tea", keep="loser"), 1)
        self.assertEqual(client.get("cart"), {"egg": "a", "jam": "b", "milk": milk.winner.value, "tea": tea.loser.value})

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

    def test_scan_returns_all_pages(self):
        keys = [f"page/{i:04}" for i in range(2500)]
        for begin in range(0, len(keys), 500):
            self.client.write({key: "" for key in keys[begin : begin + 500]})
        self.assertEqual([entry.key for entry in self.client.scan("page/")], keys)

    def test_a_session_reads_its_own_writes_at_every_node(self):
        session = lamppost.Session()
        clients = [self.connect(node, session=session) for node in self.nodes]
        for i in range(300):
            random.choice(clients).put("x", str(i))
            self.assertEqual(random.choice(clients).get("x"), str(i))
        later = self.connect(self.nodes[0], session=lamppost.Session(bytes(session)))
        self.assertEqual(later.get("x"), "299")

    def test_the_session_of_a_single_call_travels_as_text(self):
        self.fault(self.nodes, "pause", "B")
        session = lamppost.Session()
        self.connect(self.nodes[1]).put("login", "alice", session=session)
        cookie = str(session)
        self.assertRegex(cookie, r"^[A-Za-z0-9_-]+$")
        self.assertIsNone(self.client.get("login"))
        self.assertEqual(self.client.get("login", session=lamppost.Session(cookie)), "alice")
        for damaged in ("not a session", "ä", cookie[:-2]):
            self.assertRaises(ValueError, lamppost.Session, damaged)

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

    def test_watch_yields_later_changes_until_its_time_is_up_or_the_client_is_closed(self):
        changes = self.client.watch("w/", timeout_s=3)
        self.client.put("w/x", "10")
        self.assertEqual([[entry.value for entry in entries] for entries in changes], [["10"]])
        client = self.connect(*self.nodes)
        changes = client.watch("w/", since=lamppost.Session())
        self.assertEqual(next(changes)[0].value, "10")
        threading.Timer(0.1, client.close).start()
        self.assertEqual(list(changes), [])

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

    def test_an_increment_with_an_id_of_the_caller_goes_to_one_address(self):
        for _ in range(2):
            self.assertEqual(self.client.increment("x", request_id="order-17", node=self.nodes[1].address), 1)
        self.assertEqual(self.connect(self.nodes[1]).entry("x").version.node_id, "B")
        self.assertRaises(ValueError, self.client.increment, "x", request_id="order-17", node="127.0.0.1:1")
        with self.assertRaises(lamppost.NotDone):
            self.client.increment("ready", request_id="not-a-number")


class PairTest(ServerTest):
    def start_pair(self, *options):
        """Returns the primary and its replica."""
        nodes = [self.behind_proxy(node) for node in self.enterContext(cluster("AB", "--pair", *options))]

        def is_protected(node):
            pair = node.json("status")["pair"]
            return len(pair["in_sync"]) == 2 and not (pair.get("witness") or {}).get("problem")

        wait_for("the pair to be in sync", lambda: all(map(is_protected, nodes)))
        return nodes if nodes[0].json("status")["pair"]["primary"] == "A" else nodes[::-1]

    def test_returns_the_first_result_from_the_other_node(self):
        witness = self.enterContext(Node("W")).start()
        primary, replica = self.start_pair("--witness", witness.address)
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

    def test_without_a_witness_a_retry_waits_until_both_nodes_are_in_sync(self):
        primary, replica = self.start_pair()
        primary.kill()
        client = self.connect(primary, replica)
        self.assertEqual(client.increment("x"), 1)
        earlier_id = request_ids.NewId().for_increment("A")
        with self.assertRaises(lamppost.OutcomeUnknown):
            self.connect(replica, timeout_s=1).increment("x", request_id=earlier_id)
        self.assertEqual(client.get("x"), "1")
        primary.start()
        self.assertEqual(client.increment("x", request_id=earlier_id), 2)


class FunctionsTest(ServerTest):
    def setUp(self):
        self.server = self.start(FunctionServer())
        self.client = self.make_client(servers=self.server.address)

    def test_returns_results_and_failures(self):
        self.assertEqual(self.client.call("add", {"a": 1, "b": 2}), 3)
        self.assertEqual(self.client.call("add", {"a": 1, "b": 2}, request_id="first"), 3)
        with self.assertRaises(ValueError):
            self.client.get("x")
        with self.assertRaises(lamppost.NotDone) as caught:
            self.client.call("unknown")
        self.assertEqual(caught.exception.reason, "FUNCTION_UNKNOWN")
        with self.assertRaises(lamppost.NotDone) as caught:
            self.client.call("add", {"a": 3, "b": 4}, request_id="first")
        self.assertEqual(caught.exception.reason, "REQUEST_ID_REUSED")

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
