"""At a pair, the calls of gRPC and HTTP clients run at the primary, and follow the rules of Redis replies."""

import base64
import concurrent.futures
import contextlib
import hashlib
import http.client
import json
import socket
import struct
import threading
import uuid

from tests.support import http2
from tests.support.nodes import PROGRAMS, TIMEOUT_S, Node, cluster, start, wait_for
from tests.support.servers import NodeWithRoles, ServerTest, make_primary
from tests.support.tls_pair import TlsPairTest
from tests.witness.witness_test import KV, WitnessTest

ADMIN = "lamppost.kv.v1.AdminService/"
TEXT = http2.field(1, b"text")  # A Value.


def reason_of(answer):
    """Returns None unless the answer is an error."""
    reasons = (detail["debug"].get("reason") for detail in answer.get("details", []))
    return next(filter(None, reasons), answer.get("code"))


def put(node, key, text, **fields):
    return node.post(KV + "Put", key=key, value={"text": text}, **fields)


def get(node, key, **fields):
    answer = node.post(KV + "Get", key=key, **fields)
    return reason_of(answer) or answer.get("value", {}).get("text")


class Watch(contextlib.AbstractContextManager):
    """A watch over HTTP, which never moves to another node. `message` is its latest message."""

    def __init__(self, node, **request):
        self._connection = http.client.HTTPConnection(node.address, timeout=TIMEOUT_S)
        body = json.dumps(request).encode()
        self._connection.request("POST", f"/{KV}Watch", struct.pack(">BI", 0, len(body)) + body,
                                 {"content-type": "application/connect+json"})
        self._response = self._connection.getresponse()
        self.message = None

    def __exit__(self, *_):
        self._connection.close()

    def read(self):
        """Returns the keys of the next message, or the reason for the end of the watch."""
        is_last, size = struct.unpack(">BI", self._response.read(5))
        message = json.loads(self._response.read(size))
        if is_last:
            return reason_of(message["error"])
        self.message = message
        return [event["key"] for event in message.get("events", [])]

    def read_news(self):
        """Like read, but skips messages without keys."""
        return next(filter(None, iter(self.read, None)))

    def update(self, copy):
        """Applies messages to a dictionary of texts, up to the next one that is marked as consistent."""
        while isinstance(end := self.read(), list):
            copy.update({event["key"]: event["value"]["text"] for event in self.message.get("events", [])})
            if self.message.get("consistent"):
                return copy
        raise AssertionError(f"the watch has ended with {end}")


def write(node, texts):
    return node.post(KV + "Write", operations=[{"put": {"key": key, "value": {"text": text}}}
                                               for key, text in texts.items()])


class PairWithoutRedisTest(ServerTest):
    def setUp(self):
        self.a, self.b = nodes = self.enterContext(cluster("AB", "--pair", kind=NodeWithRoles))
        make_primary(self.a, nodes)

    def test_each_write_at_the_replica_runs_at_the_primary_and_moves_both_clocks(self):
        writes = {
            "Put": {"key": "value", "value": {"text": "1"}},
            "Increment": {"key": "counter"},
            "Expire": {"key": "value", "ttl": "3600s"},
            "UpdateMap": {"key": "map", "increment": {"field": 1}},
            "UpdateSet": {"key": "set", "add": ["member"]},
            "Write": {"operations": [{"put": {"key": "batch", "value": {"text": "1"}}}]},
            "Delete": {"key": "batch"},
        }
        answer = put(self.a, "value", "0")
        for method, request in writes.items():
            sent = int(answer["clock"]["counter"]) + 1_000_000  # A second ahead of the hybrid clocks.
            answer = self.b.post(KV + method, clock={"counter": sent}, **request)
            self.assertEqual((answer["version"]["nodeId"], answer["clock"]["nodeId"]), ("A", "B"), answer)
            # The events between them: A receives the request; A sends the response, and B receives it.
            self.assertGreater(int(answer["version"]["counter"]), sent + 1)
            self.assertGreater(int(answer["clock"]["counter"]), int(answer["version"]["counter"]) + 2)
        keys = [entry["key"] for entry in self.b.post(KV + "Scan")["entries"]]
        self.assertEqual(keys, ["counter", "map", "set", "value"])

    def test_the_replica_returns_the_errors_of_the_primary(self):
        self.assertIsNone(reason_of(put(self.a, "lock", "first", condition={"exists": False})))
        self.assertEqual(reason_of(put(self.b, "lock", "second", condition={"exists": False})), "CONDITION_FAILED")
        self.assertEqual(get(self.b, ""), "KEY_EMPTY")
        self.assertEqual(reason_of(put(self.b, "key", "", clock={"counter": 2**63})), "CLOCK_TOO_FAR_AHEAD")
        resolution = self.b.post(ADMIN + "ResolveConflict", key="lock", keepWinner=True)
        self.assertEqual(reason_of(resolution), "CONFLICT_UNKNOWN")

    def test_the_replica_rejects_an_oversized_batch_itself(self):
        batch = [{"put": {"key": f"user/{number}", "value": {"text": "active"}}} for number in range(30_000)]
        self.assertEqual(reason_of(self.a.post(KV + "Write", operations=batch)), "BATCH_TOO_LARGE")
        self.assertEqual(reason_of(self.b.post(KV + "Write", operations=batch)), "BATCH_TOO_LARGE")
        self.assertIsNone(reason_of(self.b.post(KV + "Write", operations=batch[:1000])))
        writes = [count for series, count in self.a.metrics().items()
                  if series.startswith("lamppost_requests_total") and 'method="Write"' in series]
        self.assertEqual(sum(writes), 2)

    def test_an_attempt_that_arrives_after_its_retry_gets_the_same_result(self):
        take = {"key": "lock", "value": {"text": "late"}, "condition": {"exists": False}, "requestId": "take"}
        put(self.a, "lock", "owner")
        self.assertEqual(reason_of(self.a.post(KV + "Put", retry=True, **take)), "CONDITION_FAILED")
        self.a.post(KV + "Delete", key="lock")
        self.assertEqual(reason_of(self.b.post(KV + "Put", **take)), "CONDITION_FAILED")

        shorten = {"key": "lock", "ttl": "60s", "requestId": "shorten"}
        self.assertNotIn("found", self.a.post(KV + "Expire", retry=True, **shorten))
        put(self.a, "lock", "next owner")
        late = self.b.post(KV + "Expire", **shorten)
        self.assertEqual((reason_of(late), late.get("found")), (None, None))
        self.assertNotIn("expiresAt", self.a.post(KV + "Get", key="lock"))

    def test_a_request_id_has_one_answer_through_changes_of_the_primary(self):
        take = {"key": "lock", "value": {"text": "mine"}, "condition": {"exists": False}, "requestId": "take"}
        put(self.a, "lock", "owner")
        self.assertEqual(reason_of(self.a.post(KV + "Put", retry=True, **take)), "CONDITION_FAILED")
        self.a.post(KV + "Delete", key="lock")
        for node in self.b, self.a:
            make_primary(node, [self.a, self.b])
            wait_for(f"{node.id} to serve", lambda node=node: get(node, "lock") is None)
            self.assertEqual(reason_of(node.post(KV + "Put", **take)), "CONDITION_FAILED")
        self.assertIsNone(get(self.a, "lock"))

    def test_request_ids_are_case_sensitive(self):
        timed = str(uuid.uuid7())[:-1] + "a"
        for request_id in "order-1", timed:
            answers = [self.b.post(KV + "Increment", key=request_id, requestId=each)
                       for each in (request_id, request_id.upper()) * 2]
            self.assertEqual([answer["value"] for answer in answers], ["1", "2", "1", "2"], request_id)

    def test_a_retry_reports_the_current_expiry(self):
        first, later = "2100-01-01T00:00:00Z", "2101-01-01T00:00:00Z"
        expire = {"key": "key", "expiresAt": first, "requestId": "expire"}
        put(self.a, "key", "1")
        self.assertEqual(self.b.post(KV + "Expire", **expire)["expiresAt"], first)
        self.a.post(KV + "Expire", key="key", expiresAt=later)
        retry = self.b.post(KV + "Expire", retry=True, **expire)
        self.assertEqual((retry["replayed"], retry["expiresAt"]), (True, later))
        put(self.a, "key", "never expires")
        retry = self.b.post(KV + "Expire", retry=True, **expire)
        self.assertEqual((retry["replayed"], retry.get("expiresAt")), (True, None))

    def test_a_check_guards_a_write_through_renewals_and_leaves_its_key_alone(self):
        def guarded(value, **fields):
            operations = [{"check": {"key": "lock", "condition": {"value": value}}}, {"increment": {"key": "n"}}]
            return reason_of(self.b.post(KV + "Write", operations=operations, **fields))

        mine = {"text": "mine"}
        self.assertEqual(guarded(mine), "CONDITION_FAILED")
        put(self.b, "lock", "mine")
        version = put(self.b, "lock", "mine", condition={"value": mine})["version"]
        self.assertIsNone(guarded(mine, requestId="first"))
        self.assertIsNone(guarded({"data": base64.b64encode(b"mine").decode()}))
        self.assertEqual(self.b.post(KV + "Get", key="lock")["version"], version)
        self.assertEqual(guarded({"text": "yours"}), "CONDITION_FAILED")
        self.assertEqual(guarded({"text": "yours"}, requestId="first"), "REQUEST_ID_REUSED")
        self.assertEqual(guarded({"set": {"members": ["mine"]}}), "CONDITION_INVALID")
        self.assertEqual(reason_of(self.b.post(KV + "Write", operations=[{"check": {"key": "lock"}}])),
                         "CONDITION_INVALID")
        self.assertIsNone(reason_of(self.b.post(KV + "Delete", key="lock", condition={"value": mine})))
        self.assertEqual(guarded(mine), "CONDITION_FAILED")
        self.assertIsNone(guarded(mine, requestId="first", retry=True))
        self.assertEqual(get(self.b, "n"), "2")

    def test_a_resumed_watch_marks_no_message_that_leaves_half_of_a_batch(self):
        copy = {"tls/cert": "1", "tls/key": "1"}
        session = write(self.a, copy)["session"]
        write(self.a, {"tls/cert": "2", "tls/key": "2"})
        for part in range(6):
            write(self.a, {f"tls/other/{part}/{i}": "x" for i in range(100)})
        write(self.a, {"tls/key": "2", "tls/name": "last"})
        with Watch(self.b, prefix="tls/", session=session, progressInterval="3600s") as watch:
            self.assertEqual(len(watch.update(copy)), 603)
            self.assertEqual(copy["tls/key"], "2")

    def test_the_first_mark_ends_the_listing_even_without_events(self):
        write(self.a, {f"old/{i}": "x" for i in range(1000)})
        write(self.a, {f"old/more/{i}": "x" for i in range(1000)})
        put(self.a, "other", "x")
        for prefix, count in ("old/", 2000), ("none/", 0):
            with Watch(self.b, prefix=prefix, session={}, progressInterval="3600s") as watch:
                self.assertEqual(len(watch.update({})), count)

    def test_each_marked_copy_has_whole_transfers_while_clients_write(self):
        def transfer(bank):
            balances = [0] * 700
            for step in range(150):
                payers = range(step * 37 % 100, 600, 2)  # Later transfers replace a part of each earlier one.
                for payer in payers:
                    balances[payer] -= 1
                balances[600 + step % 100] += len(payers)
                write(self.a, {f"{bank}/{i}": str(balances[i]) for i in (*payers, 600 + step % 100)})
            put(self.a, f"{bank}/end", "0")

        with Watch(self.b, session={}) as watch, concurrent.futures.ThreadPoolExecutor() as pool:
            transfers, copy = [pool.submit(transfer, bank) for bank in "xyz"], {}
            while not all(f"{bank}/end" in copy for bank in "xyz"):
                self.assertEqual(sum(map(int, watch.update(copy).values())), 0)
            for each in transfers:
                each.result()

    def test_large_values_and_bulk_writes_pass_the_replica(self):
        large = "x" * (1 << 20)
        put(self.b, "large", large)
        self.assertEqual(get(self.b, "large"), large)
        lines = "".join(json.dumps({"key": f"k{i}", "value": str(i)}) + "\n" for i in range(20_000))
        self.b.cli("load", "-", stdin=lines)
        self.assertEqual(self.a.post(KV + "Scan", prefix="k", countOnly=True)["count"], "20000")

    def test_the_watches_of_the_replica_hold_up_no_call(self):
        watches = [self.enterContext(Watch(self.b, key="key")) for _ in range(120)]  # More than a connection carries.
        for watch in watches:
            self.assertEqual(watch.read(), [])
        self.assertIsNone(reason_of(put(self.b, "key", "1")))
        for watch in watches:
            self.assertEqual(watch.read_news(), ["key"])
            watch.__exit__()
        wait_for("the watches to end at the primary", lambda: self.a.metric("lamppost_kv_watches") == 0)

    def test_an_increment_counts_unless_its_error_says_that_it_had_no_effect(self):
        is_over = threading.Event()
        answers = []

        def count(node):
            while not is_over.is_set():
                answers.append(node.post(KV + "Increment", key="counter"))

        def count_more():
            begin = len(answers)
            wait_for("more increments", lambda: sum("value" in answer for answer in answers[begin:]) >= 50)

        with concurrent.futures.ThreadPoolExecutor() as pool:
            counters = [pool.submit(count, node) for node in (self.a, self.b) * 2]
            try:
                for node in self.b, self.a:
                    count_more()
                    make_primary(node, [self.a, self.b])
                count_more()
            finally:
                is_over.set()
        for counter in counters:
            counter.result()
        reasons = list(map(reason_of, answers))
        values = [int(answer["value"]) for answer in answers if "value" in answer]
        self.assertLessEqual(set(reasons), {None, "NO_PRIMARY", "PRIMARY_LOST"})
        self.assertEqual(len(set(values)), len(values))
        total = int(self.b.post(KV + "Increment", key="counter", delta=0)["value"])
        self.assertIn(total - len(values), range(reasons.count("PRIMARY_LOST") + 1))


class FailoverTest(WitnessTest):
    def setUp(self):
        super().setUp()
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor())

    def test_an_isolated_primary_shows_no_unconfirmed_write(self):
        a, b, w = self.start_hosts()
        put(a, "other", "1")
        watch = self.enterContext(Watch(a, progressInterval="0.1s"))
        self.assertEqual(watch.read(), [])
        # Within the lease, which lasts a second, only the wait for the key can hold these calls back.
        with self.router.cut(a, b, w):
            write = self.pool.submit(put, a, "lock", "A", requestId="first")
            wait_for("A to commit or to refuse", lambda: a.own_value("lock") or write.done())
            calls = [self.pool.submit(a.post, KV + "Get", key="lock"), self.pool.submit(a.post, KV + "Scan"),
                     self.pool.submit(put, a, "lock", "second", condition={"exists": False}),
                     self.pool.submit(put, a, "lock", "A", requestId="first")]
            other = a.post(KV + "Get", key="other")
            for call in write, *calls:
                self.assertIn(reason_of(call.result()), ("NO_PRIMARY", "PRIMARY_LOST"))
            self.assertEqual(reason_of(write.result()), "PRIMARY_LOST" if a.own_value("lock") else "NO_PRIMARY")
            self.assertEqual(watch.read_news(), "NO_PRIMARY")

            self.wait_until_refused(a, "does not respond")
            refusal = put(a, "refused", "A")
            self.assertEqual(reason_of(refusal), "NO_PRIMARY")
            self.assertIn("does not respond", refusal["message"])
            self.assertIn("retryDelay", json.dumps(refusal))

            self.wait_until_served(b, "from the isolation of the primary until the replica serves", 5)
            for session in watch.message["session"], other.get("session"):
                self.assertIsNone(get(b, "lock", session=session))
            resumed = self.enterContext(Watch(b, key="lock", session=watch.message["session"]))
            self.assertIsNone(reason_of(put(b, "lock", "B", condition={"exists": False})))
            self.assertEqual(resumed.read_news(), ["lock"])
        self.assert_after_recovery(b, lock="B")

    def test_a_forwarded_call_does_not_say_that_it_had_no_effect_if_the_primary_is_lost(self):
        a, b, _ = self.start_hosts("--failover-timeout", "4s")
        watch = self.enterContext(Watch(b))
        self.assertEqual(watch.read(), [])
        put(b, "key", "connects B to A")
        self.assertEqual(watch.read_news(), ["key"])
        with self.router.dropping((a, b)):
            write = self.pool.submit(put, b, "key", "in doubt")
            wait_for("A to commit", lambda: a.own_value("key") == "in doubt")
            self.assertEqual(reason_of(write.result()), "PRIMARY_LOST")
            self.assertEqual(watch.read_news(), "PRIMARY_LOST")


class WitnessRoleTest(ServerTest):
    def setUp(self):
        self.witness = self.enterContext(Node("W", "--as-witness"))
        start(self.witness)

    def test_it_refuses_each_call_of_a_client(self):
        record, text = "lamppost/witness/0123456789abcdef", {"text": "1"}
        calls = [("Put", {"key": "lock", "value": text, "condition": {"exists": False}}),
                 ("Put", {"key": record, "value": text}), ("Delete", {"key": record}), ("Increment", {"key": record}),
                 ("Expire", {"key": record, "ttl": "1s"}), ("UpdateMap", {"key": "k", "put": {"a": text}}),
                 ("UpdateSet", {"key": "k", "add": ["a"]}), ("Write", {"operations": [{"delete": {"key": "k"}}]}),
                 ("Get", {"key": "lock"}), ("Scan", {}), ("Scan", {"prefix": "lamppost/"})]
        calls = [(KV + method, request) for method, request in calls]
        calls += [(ADMIN + "AddMember", {"address": "127.0.0.1:1", "nodeId": "X"}), (ADMIN + "Explain", {"key": "k"}),
                  (ADMIN + "ListConflicts", {}), ("lamppost.kv.internal.v1.RescueService/Rescue", {})]
        for method, request in calls:
            answer = self.witness.post(method, **request)
            self.assertEqual((answer.get("code"), reason_of(answer)), ("unavailable", "NODE_IS_WITNESS"), method)
        with Watch(self.witness, key="lock") as watch:
            self.assertEqual(watch.read(), "NODE_IS_WITNESS")
        status = self.witness.post(KV + "Status")
        self.assertEqual((status["shape"], status.get("keys"), status.get("tombstones")),
                         ("SHAPE_WITNESS", None, None))

        self.assertIsNone(reason_of(put(self.witness, record, "A/1", condition={"exists": False})))
        self.assertIn(record, self.witness.cli("scan", "lamppost/witness/"))

    def test_no_cluster_takes_it_as_a_member(self):
        [node] = self.enterContext(cluster("A"))
        self.assertEqual(reason_of(node.post(ADMIN + "AddMember", address=self.witness.address)), "SHAPE_MISMATCH")


class RightsTest(TlsPairTest):
    """Each node has its own users."""

    def setUp(self):
        super().setUp()
        PROGRAMS.run("tls", "init", self.tls, "node/A=127.0.0.1", "node/B=127.0.0.1", "node/C=127.0.0.1",
                     "user/ops=admin", "user/reader=read", "user/writer=read,write", "user/blind=write")
        self.primary, self.replica = self.start_tls_pair()

    def may_put(self, node, certificate, **metadata):
        return self.may_call(node, certificate, "Put", http2.field(2, b"key") + http2.field(3, TEXT), metadata)

    def may_call(self, node, certificate, method, request, metadata):
        context = self.context(certificate)
        context.set_alpn_protocols(["h2"])
        with context.wrap_socket(socket.create_connection((node.host, node.port), TIMEOUT_S),
                                 server_hostname=node.host) as connection:
            return http2.succeeds(connection, f"/{KV}{method}", metadata, request)

    def token_of(self, user):
        return (self.tls / f"user-{user}.token").read_text().strip()

    def test_a_caller_has_the_same_rights_at_both_nodes_whatever_it_claims(self):
        claims = [{}, {"lamppost-client-uri": "lamppost://user/ops"},
                  {"lamppost-client-token-bin": base64.b64encode(self.token_of("ops").encode()).decode()}]
        for node in self.primary, self.replica:
            self.assertTrue(self.may_put(node, "user-writer"))
            self.assertTrue(self.may_put(node, None, authorization=f"Bearer {self.token_of('writer')}"))
            for claim in claims:
                for certificate in None, "user-reader", "node-C":
                    self.assertFalse(self.may_put(node, certificate, **claim), (node.id, certificate, claim))
                self.assertFalse(self.may_put(node, None, authorization=f"Bearer {self.token_of('reader')}", **claim))
        self.assertTrue(self.may_put(self.primary, f"node-{self.replica.id}", **claims[1]), "the claims are genuine")

    def test_a_condition_on_a_value_also_needs_the_role_read(self):
        condition = http2.field(3, TEXT)
        check = http2.field(8, http2.field(1, b"key") + http2.field(2, condition))
        requests = {"Put": http2.field(2, b"key") + http2.field(3, TEXT) + http2.field(9, condition),
                    "Write": http2.field(2, check), "BulkWrite": http2.field(3, check)}
        for node in self.primary, self.replica:
            self.assertTrue(self.may_put(node, "user-blind"))
            for method, request in requests.items():
                self.assertTrue(self.may_call(node, "user-writer", method, request, {}), method)
                self.assertFalse(self.may_call(node, "user-blind", method, request, {}), method)

    def test_the_users_of_the_primary_decide(self):
        def hash_of(user):
            return hashlib.sha256(self.token_of(user).encode()).hexdigest()

        access = self.tls / "access-of-the-replica"
        access.write_text(f"ops admin sha256:{hash_of('ops')}\nreader admin sha256:{hash_of('reader')}\nwriter read\n")
        self.replica.stop()
        self.replica.options[self.replica.options.index("--access-file") + 1] = access
        self.replica.start()
        self.assertEqual(self.wait_until_in_sync([self.primary, self.replica]), [self.primary, self.replica])
        self.assertTrue(self.may_put(self.replica, "user-writer"))
        self.assertFalse(self.may_put(self.replica, "user-reader"))
        self.assertFalse(self.may_put(self.replica, None, authorization=f"Bearer {self.token_of('reader')}"))
