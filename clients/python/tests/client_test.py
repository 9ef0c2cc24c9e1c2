"""Tests the calls of the Python client with real servers. failure_test.py lets those servers fail."""

import asyncio
import concurrent.futures
import contextlib
import itertools
import json
import math
import random
import shutil
import time
import unittest
import uuid

import grpc

import lamppost
from servers import LoadBalancer, ServerTest, SharedPairTest, pair_with_witness
from tests.support.nodes import PROGRAMS, TIMEOUT_S, FunctionServer, Node, start, temporary_folder, wait_for

HOUR_S = 3600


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
        self.client = self.connect(self.start(Node("A")))
        self.client.put("ready", "")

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
        client = self.client
        client.put("x", "10", ttl_s=HOUR_S)
        self.assert_hours_left(client, x=1)
        self.assertEqual(client.get("x", ttl_s=2 * HOUR_S), "10")
        self.assertIsNone(client.expire("x", 3 * HOUR_S, if_no_expiry=True))
        self.assert_hours_left(client, x=2)
        self.assertEqual(client.expire("x", HOUR_S), client.entry("x").version)
        self.assertEqual(client.persist("x"), client.entry("x").version)
        self.assertEqual((client.get("x"), client.ttl("x")), ("10", math.inf))
        self.assertTrue(client.expire("x", 0))
        self.assertIsNone(client.expire("x", HOUR_S))
        self.assertIsNone(client.get("x", ttl_s=HOUR_S))
        self.assertIsNone(client.ttl("x"))

    def test_an_increment_renews_the_expiry_only_on_request(self):
        client = self.client
        client.increment("x", ttl_s=HOUR_S)
        client.increment("x", ttl_s=2 * HOUR_S)
        self.assert_hours_left(client, x=1)
        self.assertEqual(client.increment("x", ttl_s=3 * HOUR_S, renew=True), 3)
        self.assert_hours_left(client, x=3)

    def test_a_batch_has_expiries_and_conditions(self):
        client = self.client
        client.write({"old": "1", "kept": "1"}, ttls_s={"kept": HOUR_S})
        batch = {"increments": {"n": 1}, "ttls_s": {"new": HOUR_S, "n": 2 * HOUR_S, "old": 3 * HOUR_S, "kept": math.inf}}
        with self.assertRaises(lamppost.ConditionFailed):
            client.write({"new": "1"}, conditions={"old": lamppost.If.ABSENT}, **batch)
        self.assertIsNone(client.get("new"))
        client.write({"new": "1"}, conditions={"new": lamppost.If.ABSENT}, **batch)
        self.assert_hours_left(client, new=1, n=2, old=3)
        self.assertEqual(client.ttl("kept"), math.inf)
        self.assertIsNone(client.write({}, ttls_s={"unknown": HOUR_S}))

    def test_a_batch_checks_a_key_that_it_does_not_change(self):
        version = self.client.put("owner", "me")
        self.client.write({"x": "1"}, conditions={"owner": lamppost.Equals("me"), "y": lamppost.If.ABSENT})
        with self.assertRaises(lamppost.ConditionFailed) as caught:
            self.client.write({"x": "2"}, conditions={"x": lamppost.If.PRESENT, "owner": lamppost.Equals("you")})
        self.assertEqual(caught.exception.key, "owner")
        self.assertEqual((self.client.get("x"), self.client.entry("owner").version), ("1", version))

    def test_writes_only_if_the_condition_holds(self):
        first = self.client.put("x", "1", condition=lamppost.If.ABSENT)
        self.assertEqual(self.client.entry("x"), ("x", "1", first))
        self.client.put("x", "", condition=first)
        self.client.put("x", "2", condition=lamppost.Equals(b""))
        for write in (
            lambda: self.client.put("x", "3", condition=lamppost.If.ABSENT),
            lambda: self.client.delete("x", condition=first),
            lambda: self.client.delete("x", condition=lamppost.Equals("")),
            lambda: self.client.expire("x", 0, condition=first),
            lambda: self.client.increment("y", condition=lamppost.If.PRESENT),
        ):
            self.assertRaises(lamppost.ConditionFailed, write)
        self.assertEqual((self.client.get("x"), self.client.entry("y")), ("2", None))

    def test_maps_are_dicts_and_sets_are_sets(self):
        client = self.client
        changes = client.watch("my/")
        values = {"my/cart": {"tea": "2", "": b"\xff", "milk": "1"}, "my/tags": {"new"}}
        client.write({**values, "my/tags": frozenset({"new"})})
        self.assertEqual({entry.key: entry.value for entry in next(changes)}, values)
        self.assertEqual({entry.key: entry.value for entry in client.scan("my/")}, values)
        self.assertEqual(list(client.get("my/cart")), ["", "milk", "tea"])

        changed = client.update_map("my/cart", {"egg": "6", "jam": ""}, ["", "?"], {"tea": 3}, ttl_s=HOUR_S)
        self.assertEqual(changed, (2, 1))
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
            ("FIELD_INVALID", lambda: client.update_map("x", put={"a": "b"}, remove=["a"])),
            ("BATCH_TOO_LARGE", lambda: client.update_map("my/cart", dict.fromkeys(map(str, range(50_001)), ""))),
            ("CONDITION_FAILED", lambda: client.update_map("x", {"a": ""}, condition=lamppost.If.PRESENT)),
        ]:
            with self.assertRaises(lamppost.NotDone) as caught:
                call()
            self.assertEqual(caught.exception.reason, reason)
        self.assertRaises(TypeError, client.update_map, "my/cart", remove="tea")
        self.assertRaises(ValueError, client.get_fields, "my/cart", [])

    def test_reads_a_large_map_in_pages(self):
        client = self.client
        fields = {f"field-{number}": "x" * 100_000 for number in range(25)}
        client.update_map("large", fields)
        self.assertEqual(client.get("large"), fields)
        self.assertEqual(client.get("large", ttl_s=HOUR_S), fields)
        self.assertEqual([entry.value for entry in client.scan("large")], [lamppost.Collection("map", 25)])
        self.assertRaises(lamppost.ResultUnavailable, client.get, "large", ttl_s=0)
        self.assertIsNone(client.get("large"))

    def test_scan_returns_all_pages(self):
        keys = [f"page/{i:04}" for i in range(2500)]
        for begin in range(0, len(keys), 500):
            self.client.write({key: "" for key in keys[begin : begin + 500]})
        self.assertEqual([entry.key for entry in self.client.scan("page/")], keys)


class ClusterTest(ServerTest):
    def setUp(self):
        self.nodes = self.start_cluster("ABC")
        self.client = self.connect(*self.nodes)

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
        client.put("flag", "later")
        with self.assertRaises(lamppost.ConditionFailed):
            client.resolve("flag", keep="loser")
        self.assertEqual(client.get("flag"), "later")
        self.assertEqual(client.resolve("flag", keep="loser", force=True), 1)
        self.assertEqual(client.get("flag"), conflict.loser.value)
        self.assertEqual(client.resolve(prefix=""), 0)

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

    def test_a_session_reads_its_own_writes_at_every_node(self):
        session = lamppost.Session()
        clients = [self.connect(node, session=session) for node in self.nodes]
        for i in range(100):
            random.choice(clients).put("x", str(i))
            self.assertEqual(random.choice(clients).get("x"), str(i))
        later = self.connect(self.nodes[0], session=lamppost.Session(bytes(session)))
        self.assertEqual(later.get("x"), "99")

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

    def test_an_increment_with_an_id_of_the_caller_goes_to_one_address(self):
        for _ in range(2):
            self.assertEqual(self.client.increment("x", request_id="order-17", node=self.nodes[1].address), 1)
        self.assertEqual(self.connect(self.nodes[1]).entry("x").version.node_id, "B")
        self.assertRaises(ValueError, self.client.increment, "x", request_id="order-17", node="127.0.0.1:1")
        with self.assertRaises(lamppost.NotDone):
            self.client.increment("ready", request_id="not-a-number")

    def test_a_write_with_an_id_of_the_caller_reports_its_failed_condition(self):
        with self.assertRaises(lamppost.ConditionFailed):
            self.client.put("ready", "", condition=lamppost.If.ABSENT, request_id="order-17")


class SeveralKeysTest(SharedPairTest):
    def test_reads_show_one_instant_and_writes_return_their_increments(self):
        a, b, missing = (self.key + name for name in "abc")
        self.assertEqual(self.client.increment_many({a: 100, b: 0}), {a: 100, b: 0})

        def transfer():
            for moved in range(1, 101):
                self.assertEqual(self.client.increment_many({a: -1, b: 1}), {a: 100 - moved, b: moved})

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            transfers = pool.submit(transfer)
            while not transfers.done():
                entries = self.client.get_many([a, missing, b, a])
                self.assertEqual((list(entries), sum(each.as_int() for each in entries.values())), ([a, b], 100))
            transfers.result()
        self.assertEqual(self.client.get_many([]), {})

    def test_a_batch_with_results_is_atomic_and_can_be_repeated(self):
        count, note, request_id = self.key + "/n", self.key + "/note", str(uuid.uuid7())
        options = {"changes": {note: "1"}, "conditions": {note: lamppost.If.ABSENT}}
        for _ in range(2):
            self.assertEqual(self.client.increment_many({count: 5}, request_id=request_id, **options), {count: 5})
        self.assertRaises(lamppost.ConditionFailed, self.client.increment_many, {count: 5}, **options)
        self.assertEqual(self.client.get_int(count), 5)

    def test_returns_a_value_as_one_type(self):
        client = self.client
        getters = (client.get_text, client.get_bytes, client.get_int, client.get_map, client.get_set)
        for get, value, result in zip(getters, (b"a", "a", "7", {"a": "1"}, {"a"}), ("a", b"a", 7, {"a": "1"}, {"a"})):
            client.delete(self.key)
            self.assertIsNone(get(self.key))
            client.put(self.key, value)
            self.assertEqual(get(self.key), result)


class ClosingTest(ServerTest):
    def test_another_thread_can_close_a_watch(self):
        node = self.start(Node("A"))
        client = self.connect(node)
        pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(1))
        self.addCleanup(client.close)
        for disturb in (lambda: None, node.kill):  # A watch without a node waits for it.
            watch = client.watch()
            reader = pool.submit(list, watch)
            wait_for("the reader", lambda: watch._is_reading)
            with self.assertLogs("lamppost") if disturb == node.kill else contextlib.nullcontext() as log:
                disturb()
                wait_for("a failed attempt", lambda: log is None or log.output)
            watch.close()
            self.assertEqual(reader.result(TIMEOUT_S), [])

    def test_a_closed_or_abandoned_watch_leaves_the_node(self):
        node = self.start(Node("A"))
        client = self.connect(node)
        closed, abandoned = client.watch(), client.watch()
        self.assertEqual(node.metric("lamppost_kv_watches"), 2)
        closed.close()
        del abandoned
        wait_for("the end of both watches", lambda: node.metric("lamppost_kv_watches") == 0)


class ReplayTest(ServerTest):
    """A retry returns the result of the first attempt or an error, but never a different result."""

    @contextlib.contextmanager
    def lost_response(self, client, meanwhile=lambda: None):
        """Makes the client repeat its next write, as if the response had been lost."""
        call = client._calls.store.call_method

        async def call_twice(*arguments):
            del client._calls.store.call_method
            await call(*arguments)
            meanwhile()
            return await call(*arguments)

        client._calls.store.call_method = call_twice
        yield client

    def test_a_get_with_a_ttl(self):
        client = self.connect(self.start(Node("A")))
        client.put("token", "alice")
        with self.lost_response(client, lambda: client.expire("token", 2 * HOUR_S)):
            self.assertEqual(client.get("token", ttl_s=HOUR_S), "alice")
        for ttl_s, meanwhile in itertools.product((0, HOUR_S), (client.delete, lambda key: client.put(key, "bob"))):
            client.put("token", "alice")
            with self.lost_response(client, lambda: meanwhile("token")), self.assertRaises(lamppost.ResultUnavailable):
                client.get("token", ttl_s=ttl_s)

    def test_counts_in_a_cluster(self):
        first, second = self.start_cluster("AB")
        for _ in range(2):
            self.assertEqual(self.connect(first).update_set("s", add=["x"], request_id="id", replicas=2).added, 1)
        self.assertRaises(lamppost.ResultUnavailable, self.connect(second).update_set, "s", add=["x"], request_id="id")
        second.cli("set", "add", "s", "x", "--request-id", "id", exit_codes=(11,))

    def test_the_number_of_resolved_conflicts(self):
        nodes = self.start_cluster("AB")
        client, other = map(self.connect, nodes)
        self.fault(nodes, "pause", "A")
        client.put("x", "a")
        other.put("x", "b")
        self.fault(nodes, "clear")
        wait_for("the conflict", lambda: list(client.conflicts()))
        with self.lost_response(client), self.assertRaises(lamppost.ResultUnavailable):
            client.resolve("x")
        self.assertEqual(list(client.conflicts()), [])

    def test_http_after_a_failover_and_a_restart(self):
        primary, replica, _ = self.enterContext(pair_with_witness())
        client = self.connect(primary, replica)
        client.write({"login": "alice", "token": "alice"})
        post = lambda node, method, **request: node.post(f"lamppost.kv.v1.KvService/{method}", **request)

        def attempt(node):
            renewed = post(node, "Expire", key="login", ttl="3600s", returnValue=True, requestId="renew")
            updated = post(node, "UpdateSet", key="set", add=["a"], requestId="add")
            self.assertEqual((renewed.get("value"), updated.get("added")), ({"text": "alice"}, 1), (renewed, updated))
            return post(node, "Expire", key="token", ttl="0s", returnValue=True, requestId="redeem")

        def assert_replayed(node):
            error = attempt(node)
            self.assertEqual((error["code"], error["details"][0]["debug"]["reason"]), ("unknown", "RESULT_UNAVAILABLE"))

        self.assertEqual(attempt(primary)["value"], {"text": "alice"})
        assert_replayed(replica)
        primary.kill()
        client.put("token", "bob")
        assert_replayed(replica)
        replica.kill()
        for node in (replica, primary):
            node.start()
        self.assertEqual(client.get("token"), "bob")
        assert_replayed(replica)


class PairTest(SharedPairTest):
    def test_a_write_with_an_id_of_the_caller_reports_its_refusal(self):
        self.client.put(self.key, "taken")
        connect = lambda: self.connect(self.primary, self.replica)  # A new client does not know the shape.
        with self.assertRaises(lamppost.ConditionFailed):
            connect().put(self.key, "mine", condition=lamppost.If.ABSENT, request_id="job-17")
        with self.assertRaises(lamppost.NotDone) as caught:
            connect().update_set(self.key, add=["a"], request_id="job-18")
        self.assertEqual(caught.exception.reason, "WRONG_TYPE")

        # The refusal also stops an earlier attempt that arrives late.
        self.client.delete(self.key)
        late = {"key": self.key, "value": {"text": "mine"}, "condition": {"exists": False}, "requestId": "job-17"}
        self.assertEqual(self.primary.post("lamppost.kv.v1.KvService/Put", **late).get("code"), "failed_precondition")

    def test_many_watches_leave_room_for_other_calls(self):
        client = self.connect(self.primary)
        watches = [client.watch(self.key) for _ in range(120)]
        client.put(self.key, "1")
        self.assertEqual([next(watch)[0].value for watch in watches], ["1"] * 120)

    def test_a_watch_marks_the_end_of_its_listing(self):
        listing = next(self.client.watch(self.key, since=lamppost.Session()))
        self.assertEqual((listing, listing.consistent), ([], True))
        keys = self.write_keys(1500)
        self.assertEqual(next(consistent_copies(self.client.watch(self.key, since=lamppost.Session()), {})), keys)

    def test_a_copy_shows_no_half_of_a_batch_after_a_broken_connection(self):
        proxy = self.behind_proxy(self.replica)
        cert, key, name = (f"{self.key}/{each}" for each in ("cert", "key", "name"))
        self.client.write({cert: "1", key: "1"})
        copies = consistent_copies(self.connect(proxy).watch(self.key, since=lamppost.Session()), {})
        self.assertEqual(next(copies), {cert: "1", key: "1"})
        proxy.cut()  # The watch connects again only when it is read.
        self.client.write({cert: "2", key: "2"})
        self.write_keys(1000)
        self.client.write({key: "2", name: "last"})
        for copy in copies:
            self.assertEqual(copy[cert], copy[key])
            if name in copy:
                break
        self.assertEqual(len(copy), 1003)

    def test_a_watch_reports_what_a_scan_has_missed(self):
        keys, session, copy = self.write_keys(1500), lamppost.Session(), {}
        for entry in self.client.scan(self.key, session=session):
            if not copy:
                self.client.put(entry.key, "new")
                keys[entry.key] = "new"
            copy[entry.key] = entry.value
        self.client.get("other", session=session)
        for since in (lamppost.Session(str(session)), session):
            self.assertEqual(next(consistent_copies(self.client.watch(self.key, since=since), dict(copy))), keys)

    def test_every_kind_of_call_leaves_a_witness(self):
        calls = [
            lambda client: client.get(self.key),
            lambda client: list(client.scan(self.key)),
            lambda client: list(client.conflicts()),
            lambda client: client.watch(self.key),
            lambda client: client.put(self.key, "1"),
            lambda client: client.put(self.key, "1", request_id="put-17"),
            lambda client: client.put(self.key, "1", condition=lamppost.If.PRESENT),
            lambda client: client.increment(self.key),
            lambda client: client.increment(self.key, request_id="increment-17"),
            lambda client: client.lock(self.key + "/lock").release(),
        ]
        for number, call in enumerate(calls):
            with self.subTest(number):
                call(self.connect(self.witness, self.replica))
                with self.assertRaisesRegex(lamppost.NotDone, r"\(\d attempts") as caught:
                    call(self.connect(self.witness, self.witness))
                self.assertEqual(caught.exception.reason, "NODE_IS_WITNESS")

    def write_keys(self, number):
        keys = [f"{self.key}/other/{i:04}" for i in range(number)]
        for begin in range(0, number, 100):
            self.client.write(dict.fromkeys(keys[begin : begin + 100], "old"))
        return dict.fromkeys(keys, "old")


def consistent_copies(watch, copy):
    """Applies the changes of a watch to the copy, and yields it at each mark."""
    for changes in watch:
        copy.update({entry.key: entry.value for entry in changes})
        if changes.consistent:
            yield copy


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

    def test_detaches_awaits_and_cancels_calls(self):
        request_id = self.client.start_call("add", {"a": 1, "b": 2})
        status = self.client.get_call(request_id, wait_s=math.inf)
        self.assertEqual((status.state, status.method, status.outcome, status.result), ("DONE", "add", "result", 3))
        self.assertEqual(self.client.cancel_call(request_id), status)

        self.client.start_call("sleep", {"ms": 25_000}, request_id="nap")
        self.assertEqual(self.client.get_call("nap", wait_s=0.05).state, "RUNNING")
        self.client.cancel_call("nap")
        self.assertRegex(self.client.get_call("nap", wait_s=math.inf).reason, "^CANCELLED")
        for method in self.client.get_call, self.client.cancel_call:
            with self.assertRaises(lamppost.NotDone) as caught:
                method("unused")
            self.assertEqual(caught.exception.reason, "REQUEST_ID_UNKNOWN")

    def test_lookups_find_the_server_that_knows_the_call(self):
        other = self.start(FunctionServer())
        self.client.start_call("sleep", {"ms": 25_000}, request_id="nap")
        for addresses in itertools.permutations([other.address, self.server.address]):
            client = self.make_client(servers=list(addresses))
            self.assertEqual(client.get_call("nap").method, "sleep")
            self.assertEqual(client.cancel_call("nap").method, "sleep")

    def test_no_number_changes_silently(self):
        for number in (2**53 + 1, 2**60, -(10**400)):
            with self.assertRaisesRegex(ValueError, "as text"):
                self.client.call("echo", {"ids": [number]})
        self.assertEqual(repr(self.client.call("echo", {"n": [2**53, 1e23]})), "{'n': [9007199254740992, 1e+23]}")

    def test_params_keep_their_structure_or_are_refused(self):
        params = {"empty": [{}, [], "", None], "flags": {"on": True, "off": False}, "numbers": [0, -1.5]}
        self.assertEqual(self.client.call("echo", params), params)
        self.assertIs(self.client.call("echo", params)["flags"]["on"], True)
        self.assertEqual(self.client.call("echo"), {})
        endless = []
        endless.append(endless)
        for value, error in ((1,), ValueError), ({1: ""}, ValueError), (math.nan, ValueError), (endless, ValueError), (b"", TypeError):
            with self.assertRaisesRegex(error, "params"):
                self.client.call("echo", {"x": value})

    def test_a_key_value_node_is_named_as_the_mistake(self):
        node = self.start(Node("A"))
        self.connect(node).get("ready")
        for request_id in ("", "own"):
            with self.assertRaisesRegex(lamppost.NotDone, f"{node.address} is not a lamppost-rpc.*1 attempt"):
                self.make_client(servers=node.address).call("echo", request_id=request_id)
        PROGRAMS.run("--server", node.address, "call", "echo", "--request-id", "own", exit_codes=(3,))


class RequestStoresTest(ServerTest):
    """Two function servers, each with a store of its own."""

    def start_servers(self, *options):
        folder = self.enterContext(temporary_folder())
        self.runs = self.enterContext(temporary_folder()) / "runs"
        self.runs.touch()
        # The first run lasts until its server dies.
        script = f"test -s {self.runs}; was_run=$?; echo run >>{self.runs}; test $was_run = 0 || sleep 600"
        self.gate = self.runs.with_name("gate")
        commands = {
            "pay": script,
            "fail": "echo step; echo why >&2; false",
            "wait": f"echo step; echo why >&2; echo run >>{self.runs}; until test -e {self.gate}; do sleep 0.02; done",
            "leak": "sleep 600 >/dev/null 2>&1 & printf done",
        }
        for name, command in commands.items():
            manifest = {"command": ["sh", "-c", command], "result": "text"}
            if name == "wait":
                manifest.update(when_abandoned="kill", abandon_grace="1ms", concurrency_max=1)
            (folder / f"{name}.json").write_text(json.dumps(manifest))
        self.a, self.b = (self.enterContext(FunctionServer("--functions-dir", folder, *options)) for _ in "ab")
        start(self.a, self.b)
        self.client = self.make_client(servers=[self.a.address, self.b.address])

    def balance(self, mode, *servers):
        balancer = self.enterContext(LoadBalancer(mode, *servers))
        start(balancer)
        return balancer

    def start_call(self, client, method):
        """Returns the future of a call, once its program has started."""
        threads = concurrent.futures.ThreadPoolExecutor(1)
        self.addCleanup(threads.shutdown, wait=False)
        call = threads.submit(client.call, method)
        wait_for("the run", self.runs.read_text)
        return call

    def test_a_call_that_may_have_run_waits_for_its_store(self):
        self.start_servers()
        with concurrent.futures.ThreadPoolExecutor() as threads, self.assertLogs("lamppost") as log:
            call = threads.submit(self.client.call, "pay")
            wait_for("the run", self.runs.read_text)
            self.a.kill()
            wait_for("a retry", lambda: call.done() or any("in a request store that" in line for line in log.output))
            self.a.start()
            self.assertEqual(getattr(call.exception(), "reason", ""), "SERVER_CRASHED")
        self.a.kill()
        with self.assertRaises(lamppost.OutcomeUnknown):
            outsider = self.make_client(servers=[self.b.address, self.a.address], timeout_s=0.5)
            outsider.call("pay", request_id=call.exception().request_id)
        self.assertEqual(self.runs.read_text(), "run\n")
        self.assertEqual(self.client.call("add", {"a": 1, "b": 2}), 3, "a new call may go anywhere")

    def test_the_callers_id_goes_to_the_store_that_knows_it(self):
        self.start_servers()
        with self.assertRaises(lamppost.FunctionFailed):
            self.make_client(servers=self.b.address).call("fail", request_id="old")
        with self.assertRaises(lamppost.FunctionFailed) as caught:
            self.client.call("fail", request_id="old")
        self.assertEqual((caught.exception.output, caught.exception.error_output), ("step\n", "why\n"))
        self.assertEqual(self.a.cli("calls", "-o", "raw"), "")

    def test_reads_and_follows_the_log_of_any_listed_server(self):
        self.start_servers()
        self.make_client(servers=self.b.address).start_call("wait", request_id="job")
        follower = self.client.read_log("job", follow=True)
        chunks = [next(follower)]
        self.gate.touch()
        chunks += follower
        self.assertCountEqual([(chunk.stream, chunk.data) for chunk in chunks], [("stdout", b"step\n"), ("stderr", b"why\n")])
        self.assertEqual(list(self.client.read_log("job", offset=chunks[0].next_offset)), chunks[1:])

        async def follow():
            async with lamppost.AsyncClient(servers=[self.a.address, self.b.address], timeout_s=TIMEOUT_S) as client:
                return [chunk async for chunk in client.read_log("job", follow=True)]

        self.assertEqual(asyncio.run(follow()), chunks)
        with self.assertRaises(lamppost.NotDone) as caught:
            list(self.client.read_log("other"))
        self.assertEqual(caught.exception.reason, "LOG_UNKNOWN")

    def test_a_client_survives_a_new_store(self):
        self.start_servers("--request-store", "memory")
        for request_id in ("", "", "own"):
            self.assertEqual(self.client.call("add", {"a": 1, "b": 2}, request_id=request_id), 3)
            self.a.kill()
            start(self.a)

    def test_only_a_call_that_has_not_run_moves_to_a_server_with_an_empty_store(self):
        self.start_servers()
        client = self.make_client(servers=self.a.address, timeout_s=3)
        call = self.start_call(client, "pay")
        self.a.cut_power()
        shutil.rmtree(self.a.data)
        start(self.a)
        self.assertIsInstance(call.exception(), lamppost.OutcomeUnknown)
        self.assertRaises(lamppost.OutcomeUnknown, client.call, "pay", request_id=call.exception().request_id)
        self.assertEqual(self.runs.read_text(), "run\n")
        self.assertEqual(client.call("add", {"a": 1, "b": 2}), 3)

    def test_a_rejection_does_not_bind_the_callers_id_to_the_store_of_a_single_server(self):
        self.start_servers("--request-store", "memory", "--drain-timeout", "1ms")
        client = self.make_client(servers=self.a.address)
        self.start_call(self.make_client(servers=self.a.address), "wait")
        with concurrent.futures.ThreadPoolExecutor(1) as threads:
            queued = threads.submit(client.call, "wait", request_id="queued")
            wait_for("the call to be queued", lambda: "queued" in self.a.cli("calls", "-o", "raw"))
            self.a.stop()
            start(self.a)
            self.gate.touch()
            self.assertIn("step", queued.result())

    def test_a_retry_finds_its_store_behind_a_load_balancer(self):
        self.start_servers("--enable-faults")
        self.gate.touch()
        for mode in ("tcp", "http"):
            with self.subTest(mode):
                self.runs.write_text("")
                for server in (self.a, self.b):
                    server.cli("fault", "rpc", "lose-reply", "--times", 1)
                self.make_client(servers=self.balance(mode, self.a, self.b).address).call("wait")
                self.assertEqual(self.runs.read_text(), "run\n")

    def test_new_calls_pass_a_load_balancer_that_takes_turns_for_each_request(self):
        self.start_servers()
        for servers in ([self.a, self.b], [self.a, self.b, self.b]):
            client = self.make_client(servers=self.balance("http", *servers).address)
            for request_id in ("", "", "", "own"):
                self.assertEqual(client.call("add", {"a": 1, "b": 2}, request_id=request_id), 3)

    def test_a_waiting_call_keeps_its_connection_when_another_thread_reconnects(self):
        self.start_servers("--enable-faults")
        client = self.make_client(servers=self.balance("tcp", self.a, self.b).address)
        call = self.start_call(client, "wait")
        for server in (self.a, self.b):
            server.cli("fault", "rpc", "lose-reply", "--times", 1)
        with self.assertLogs("lamppost"):  # The failed attempts.
            self.assertEqual(client.call("add", {"a": 1, "b": 2}), 3)
        self.gate.touch()
        self.assertIn("step", call.result())
        self.assertEqual(self.runs.read_text(), "run\n")

    def test_a_new_id_of_the_caller_goes_to_the_lowest_store_id_in_any_order(self):
        self.start_servers("--request-store", "memory")
        clients = [self.client, self.make_client(servers=[self.b.address, self.a.address])]
        store_id = lambda server: server.json("functions")["request_store_id"].encode()
        for i, client in enumerate(clients):
            client.call("echo", request_id=f"nightly-{i}")
        lowest = min(self.a, self.b, key=store_id)
        self.assertEqual(sorted(lowest.cli("calls", "-o", "raw").split()), ["nightly-0", "nightly-1"])

    def test_an_outdated_store_id_does_not_decide_where_the_callers_id_goes(self):
        self.start_servers()
        third = self.enterContext(FunctionServer())
        start(third)
        low, middle, high = sorted([self.a, self.b, third], key=lambda each: each.json("functions")["request_store_id"])
        replaced = self.behind_proxy(high)
        client = self.make_client(servers=[middle.address, replaced.address])
        client.call("echo", request_id="before")
        replaced.port = low.port
        replaced.cut()
        client.call("echo", request_id="after")
        self.assertEqual(low.cli("calls", "-o", "raw").split(), ["after"])

    def test_a_run_that_a_shutdown_has_cancelled_keeps_its_output_and_its_store(self):
        self.start_servers("--drain-timeout", "1ms")
        proxy = self.behind_proxy(self.a)
        client = self.make_client(servers=proxy.address)
        call = self.start_call(client, "wait")
        self.a.stop()
        start(self.a)
        error = call.exception()
        self.assertEqual((error.reason, error.output, error.error_output), ("SHUT_DOWN", "step\n", "why\n"))
        self.gate.touch()
        proxy.port = self.b.port
        proxy.cut()
        with self.assertLogs("lamppost") as log, concurrent.futures.ThreadPoolExecutor(1) as threads:
            retry = threads.submit(client.call, "wait", request_id=error.request_id)
            wait_for("a rejection", lambda: retry.done() or any("no longer leads" in line for line in log.output))
            proxy.port = self.a.port
        self.assertEqual(getattr(retry.exception(), "reason", ""), "SHUT_DOWN")

    def test_warns_of_killed_processes(self):
        self.start_servers()
        with self.assertLogs("lamppost", "WARNING") as log:
            self.assertEqual(self.client.call("leak"), "done")
        self.assertIn("killed 1 of the program's processes", log.output[0])


if __name__ == "__main__":
    unittest.main()
