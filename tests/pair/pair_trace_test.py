"""The trace of a real pair with a witness.

To rewrite pair_trace.golden, run this module with LAMPPOST_REWRITE=1, and review the changes.
"""

import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import socket
import struct
import threading

from tests.support.nodes import TIMEOUT_S, Node, cluster, start, wait_for
from tests.support.servers import RedisNode, ServerTest, logs_after_failure, make_primary, wait_until_in_sync

KV, ADMIN = "lamppost.kv.v1.KvService/", "lamppost.kv.v1.AdminService/"
GOLDEN = pathlib.Path(__file__).with_name("pair_trace.golden")
# After a cut, the tests have this long to send their writes.
FAILOVER_TIMEOUT = "4s"
# For each kind of receive, the kinds that can be its send.
SENDS_OF = {"RECEIVE": {"SEND"}, "REQUEST": {"FORWARD"}, "PEER_RESPONSE": {"RESPONSE", "REFUSAL"}}
EVENTS = {"SEND", "RECEIVE", "WRITE", "PROGRESS", "REQUEST", "RESPONSE", "FORWARD", "PEER_RESPONSE"}
INCREMENT = {"key": "visits", "requestId": "first-visit"}


def reason_of(answer):
    return next(filter(None, (detail["debug"].get("reason") for detail in answer.get("details", []))), None)


def open_stream(node, method, *requests):
    """Returns the socket of a call over HTTP, and an iterator of its messages."""
    connection = http.client.HTTPConnection(node.address, timeout=TIMEOUT_S)
    bodies = [json.dumps(request).encode() for request in requests]
    connection.request("POST", "/" + method, b"".join(struct.pack(">BI", 0, len(body)) + body for body in bodies),
                       {"content-type": "application/connect+json"})
    sock, response = connection.sock, connection.getresponse()

    def messages():
        with contextlib.closing(connection), response, contextlib.suppress(OSError, http.client.HTTPException):
            while header := response.read(5):
                yield json.loads(response.read(struct.unpack(">BI", header)[1]))

    return sock, messages()


class Trace(contextlib.AbstractContextManager):
    """Collects the events of a node. Their kinds lack the prefix, and their counters are numbers."""

    def __init__(self, node):
        self.node = node
        self._events = []
        self._socket, messages = open_stream(node, ADMIN + "Trace", {})
        first = next(messages)
        self._reader = threading.Thread(target=self._read, args=[itertools.chain([first], messages)])
        self._reader.start()

    def __exit__(self, *_):
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._reader.join()

    def _read(self, messages):
        for message in messages:
            for event in message.get("events", []):
                counters = {name: int(event.get(name, 0)) for name in ("counter", "sentCounter", "writeCounter")}
                self._events.append({**event, **counters, "kind": event["kind"].removeprefix("TRACE_EVENT_KIND_")})

    def events(self):
        """Returns them in the order of the node's clock."""
        return sorted(self._events, key=lambda event: (event["counter"], event["kind"] not in EVENTS))

    def find(self, kind, **fields):
        return [event for event in self.events() if event["kind"] == kind and fields.items() <= event.items()]

    def wait_for(self, kind, **fields):
        return wait_for(f"{kind} {fields} at {self.node.id}", lambda: self.find(kind, **fields))[0]


def line_of(event):
    parts = [event["kind"].ljust(16), event.get("detail", "") if event["kind"] != "PAIR" else ""]
    parts += [f"{name}={','.join(event[name]) if name == 'keys' else event[name]}"
              for name in ("peer", "keys", "requestId", "error") if name in event]
    return f"{event['primary'] or '-'}  " + " ".join(filter(None, parts)).strip()


def story_of(trace):
    """Returns the lines of the events that are the same in every run.

    That leaves out bookkeeping, the messages of a catch-up, and the PAIR notes without a new primary. A lost call ends
    on another thread than the claim. So its error moves behind the notes next to it, and has "?" as its primary. So
    does an unanswered claim, which times out at about the moment at which the node begins to refuse its clients.
    """
    def is_fixed(event):
        if event["kind"] in ("SEND", "RECEIVE", "DROP"):
            return event["message"] == "TRACE_MESSAGE_KIND_PUSH" and "keys" in event
        return "keys" in event or event["kind"].startswith("CLAIM")

    def is_of_failover(event):
        return event["kind"].startswith(("CLAIM", "PAIR")) or event.get("error") == "PRIMARY_LOST"

    def is_racing(event):
        return event["kind"] == "CLAIM_UNANSWERED" or event.get("error") == "PRIMARY_LOST"

    events, primary = [], None
    for event in trace.events():
        if event["kind"] == "PAIR" and event["primary"] != primary:
            primary = event["primary"]
            events.append(event)
        elif is_fixed(event):
            events.append(event)
    lines = []
    for _, run in itertools.groupby(events, is_of_failover):
        run = list(run)
        racing = sorted(filter(is_racing, run), key=lambda event: event.get("keys", []))
        lines += [line_of(event) for event in run if not is_racing(event)]
        lines += [line_of({**event, "primary": "?"}) for event in racing]
    return lines


class PairTraceTest(ServerTest):
    """At the beginning of each test, A is the primary, B is in sync, the witness names both, and both are traced."""

    def setUp(self):
        witness = self.enterContext(Node("W", "--as-witness"))
        start(witness)
        self.a, self.b = nodes = self.enterContext(
            cluster("AB", "--enable-faults", "--witness", witness.address, "--failover-timeout", FAILOVER_TIMEOUT,
                    kind=RedisNode))
        self.enterContext(logs_after_failure(*nodes))
        make_primary(self.a, nodes)
        wait_for("the witness to name both nodes",
                 lambda: all("problem" not in node.pair_status()["witness"] for node in nodes))
        self.of_a, self.of_b = (self.enterContext(Trace(node)) for node in nodes)
        self.began = {trace.node.id: trace.wait_for("PAIR", primary="A")["counter"] for trace in (self.of_a, self.of_b)}
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor())

    def cut(self, node, to):
        self.assertNotIn("code", node.post(ADMIN + "SetLinkFault", fault={"to": to, "cut": True}))

    def begin_an_increment_that_stays_unanswered(self):
        """Returns its future answer, once both nodes have stored it."""
        self.cut(self.b, "A")
        answer = self.pool.submit(self.b.post, KV + "Increment", **INCREMENT)
        self.of_a.wait_for("WAIT", keys=["visits"])
        self.of_b.wait_for("RECEIVE", keys=["visits"])
        return answer

    def assert_retry_is_replayed_at_b(self):
        self.of_b.wait_for("PAIR", primary="B")
        answer = self.b.post(KV + "Increment", **INCREMENT, retry=True)
        self.assertEqual((answer.get("value"), answer.get("replayed")), ("1", True), answer)
        self.assertEqual(self.of_b.wait_for("REPLAY")["writeCounter"],
                         self.of_a.wait_for("WRITE", keys=["visits"])["counter"])

    def assert_each_receive_has_its_send(self):
        """Returns the number of receives."""
        traces = {"A": self.of_a, "B": self.of_b}
        receives = 0
        for node_id, trace in traces.items():
            counters = [event["counter"] for event in trace.events() if event["kind"] in EVENTS]
            self.assertEqual(len(counters), len(set(counters)), "two events have the same counter")
            for event in trace.events():
                self.assertIn("primary", event)
                if event["kind"] not in SENDS_OF or (event["kind"] == "REQUEST" and "peer" not in event):
                    continue
                if 0 < event["sentCounter"] < self.began[event["peer"]]:
                    continue  # The message is older than the trace.
                wait_for(f"the send of {event}", lambda event=event, node_id=node_id: any(
                    traces[event["peer"]].find(kind, counter=event["sentCounter"], peer=node_id)
                    for kind in SENDS_OF[event["kind"]]))
                self.assertLess(event["sentCounter"], event["counter"], event)
                receives += 1
        return receives

    def test_the_trace_of_a_primary_that_is_cut_off_matches_the_golden_file(self):
        a, b, of_a, of_b = self.a, self.b, self.of_a, self.of_b
        self.assertIn("A to witness: cut", a.cli("fault", "cut", "A", "witness"))
        increment = self.begin_an_increment_that_stays_unanswered()
        self.cut(a, "B")
        put = self.pool.submit(a.post, KV + "Put", key="only-at-A", value={"text": "1"})
        self.assertEqual([reason_of(call.result()) for call in (increment, put)], ["PRIMARY_LOST"] * 2)
        self.assert_retry_is_replayed_at_b()
        of_a.wait_for("CLAIM_UNANSWERED")
        self.assertEqual(reason_of(a.post(KV + "Increment", **INCREMENT, retry=True)), "NO_PRIMARY")
        a.cli("fault", "clear", "witness", "A")
        of_a.wait_for("CLAIM_REFUSED")
        a.cli("fault", "clear")
        self.assertIs(wait_until_in_sync(a, b), b)
        self.assertEqual(a.post(KV + "Increment", key="visits", requestId="second-visit").get("value"), "2")
        for trace in of_a, of_b:
            trace.wait_for("RESPONSE", requestId="second-visit")

        self.assertGreaterEqual(self.assert_each_receive_has_its_send(), 5)
        text = "".join(f"At {trace.node.id}. Each line begins with the node's primary.\n" +
                       "".join(f"  {line}\n" for line in story_of(trace)) for trace in (of_a, of_b))
        if os.environ.get("LAMPPOST_REWRITE"):
            GOLDEN.write_text(text)
        self.maxDiff = None
        self.assertEqual(text, GOLDEN.read_text())

    def test_the_trace_of_a_killed_primary_has_the_lines_of_the_overview(self):
        def newest_line():
            events = self.b.post(KV + "Status", withActivity=True)["activity"]["events"]
            return [event["text"].removeprefix("Pair: ") for event in events if event["text"].startswith("Pair: ")][-1]

        increment = self.begin_an_increment_that_stays_unanswered()
        self.a.kill()
        self.assertEqual(reason_of(increment.result()), "PRIMARY_LOST")
        self.assert_retry_is_replayed_at_b()
        self.assertEqual(self.assert_each_receive_has_its_send(), 2)
        self.assertFalse(self.of_b.find("PEER_RESPONSE"))
        wait_for("the Overview's line", lambda: self.of_b.find("PAIR", primary="B", detail=newest_line()))

    def test_streams_reads_and_errors_of_the_primary_pass_through_the_replica(self):
        operations = [{"put": {"key": key, "value": {"text": "1"}}} for key in ("x", "y")]
        self.b.post(KV + "Write", operations=operations)
        self.b.post(KV + "Get", key="x", clock={"counter": 1})
        self.assertEqual(reason_of(self.b.post(KV + "Increment", key="")), "KEY_EMPTY")
        watch, messages = open_stream(self.b, KV + "Watch", {"key": "y", "clock": {"counter": 1}})
        next(messages)
        watch.shutdown(socket.SHUT_RDWR)
        list(messages)
        self.of_b.wait_for("FORWARD", detail="WatchRequest", keys=["y"], peer="A")
        self.of_a.wait_for("REQUEST", detail="WatchRequest", keys=["y"], peer="B")
        self.of_b.wait_for("PEER_RESPONSE", detail="WriteResponse", keys=["x", "y"], peer="A")
        self.of_b.wait_for("PEER_RESPONSE", detail="GetResponse", keys=["x"], peer="A")
        self.of_b.wait_for("PEER_RESPONSE", detail="an error", error="KEY_EMPTY", peer="A")
        self.b.cli("load", "-", stdin='{"key": "z", "value": "1"}\n')
        self.of_a.wait_for("REQUEST", detail="BulkWriteRequest", keys=["z"], peer="B")
        self.of_b.wait_for("PEER_RESPONSE", detail="BulkWriteResponse", peer="A")
        self.assert_each_receive_has_its_send()
        self.assertEqual([event for event in self.of_b.find("REQUEST") if "Response" in event["detail"]], [])

    def test_a_request_with_a_counter_ahead_of_the_replica_is_no_event_there(self):
        ahead = int(self.b.post(KV + "Status")["clock"].get("counter", 0)) + 1000
        self.b.post(KV + "Put", key="x", value={"text": "1"}, clock={"counter": ahead})
        self.of_b.wait_for("FORWARD_UNCHANGED", detail="PutRequest", keys=["x"], peer="A")
        self.assertNotIn("peer", self.of_a.wait_for("REQUEST", detail="PutRequest (via B)", keys=["x"]))
        self.of_b.wait_for("PEER_RESPONSE", keys=["x"], peer="A")
        self.assert_each_receive_has_its_send()

    def test_a_read_that_never_leaves_a_deposed_primary_has_only_its_error(self):
        self.cut(self.a, "witness")
        self.begin_an_increment_that_stays_unanswered()
        self.assertEqual(reason_of(self.a.post(KV + "Get", key="visits", clock={"counter": 1})), "NO_PRIMARY")
        self.of_a.wait_for("RESPONSE", error="NO_PRIMARY", keys=["visits"])
        self.assertFalse(self.of_a.find("RESPONSE", detail="GetResponse"))

    def test_a_redis_write_waits_for_the_replica(self):
        self.assertEqual(self.b.call("INCR", "visits"), 1)
        write = self.of_a.wait_for("WRITE", keys=["visits"])
        for kind in "WAIT", "CONFIRMATION":
            self.of_a.wait_for(kind, keys=["visits"], peer="B", writeCounter=write["counter"])

    def test_a_fault_cannot_begin_at_the_witness(self):
        self.a.cli("fault", "cut", "witness", "A", "--one-way", exit_codes=[3])
        self.assertEqual(self.a.cli("fault", "list"), "no faults\n")


class NoWitnessTraceTest(ServerTest):
    def test_a_replica_without_a_link_refuses_a_call(self):
        """Without a witness, a node remains the replica of a crashed primary until the timeout."""
        a, b = nodes = self.start_pair("--failover-timeout", "30s")
        make_primary(a, nodes)
        of_b = self.enterContext(Trace(b))
        a.kill()
        wait_for("a refusal", lambda: reason_of(b.post(KV + "Increment", key="x")) == "NO_PRIMARY")
        of_b.wait_for("REFUSAL", error="NO_PRIMARY", keys=["x"])


class ClusterTraceTest(ServerTest):
    def test_a_cluster_has_neither_the_fields_of_a_pair_nor_a_witness(self):
        a, _ = self.enterContext(cluster("AB", "--enable-faults"))
        trace = self.enterContext(Trace(a))
        a.post(KV + "Increment", **INCREMENT)
        a.post(KV + "Increment", **INCREMENT)
        self.assertEqual(reason_of(a.post(ADMIN + "SetLinkFault", fault={"to": "witness", "cut": True})),
                         "MEMBER_UNKNOWN")
        trace.wait_for("RESPONSE", detail="an error")
        for event in trace.events():
            self.assertIn(event["kind"], {"REQUEST", "RESPONSE", "WRITE", "SEND", "RECEIVE", "PROGRESS", "FOLLOW"})
            self.assertFalse({"primary", "error", "requestId"} & event.keys(), event)
        self.assertNotIn("keys", trace.wait_for("REQUEST"))
