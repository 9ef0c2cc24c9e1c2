"""What an operator sees of the primary, the hand-over, a third node, and the heartbeats between real nodes."""

import contextlib
import http.client
import json
import ssl
import subprocess
import time

from tests.redis.network import Proxy, Wire
from tests.redis.resp import encode, is_refusal
from tests.redis.servers import INDEPENDENT, RedisNode, ServerTest, logs_after_failure, wait_until_in_sync
from tests.support.nodes import (NOT_SERVED, PROGRAMS, TIMEOUT_S, UNSAFE, VERDICTS, Node, start, wait_for,
                                 wait_until_converged, wait_until_equal)

API = "lamppost.kv.v1."
HEARTBEAT = API + "ReplicationService/Heartbeat"
HAND_OVER = API + "AdminService/HandOver"


def primary_first(*nodes):
    primary = wait_until_in_sync(*nodes)
    return sorted(nodes, key=lambda node: node is not primary)


def failure_of(node, *words):
    result = subprocess.run([PROGRAMS.cli, "--node", node.address, "-o", "json", *words], capture_output=True,
                            text=True, check=False)
    assert result.returncode == 3, result
    return result.stderr


class StatusTest(ServerTest):
    def test_status_and_metrics_show_the_primary(self):
        primary, replica = primary_first(*self.start_pair())
        summary = rf"primary {primary.id}, epoch \d+, in sync A,B\n"
        self.assertRegex(replica.cli("status"), rf"redis +{summary}last change +epoch ")
        self.assertRegex(PROGRAMS.run("--node", f"{primary.address},{replica.address}", "status", exit_codes=VERDICTS),
                         rf"\nRedis at [AB],[AB]: {summary}")
        self.assertEqual([node.metric("lamppost_kv_pair_primary") for node in (primary, replica)], [1, 0])
        epoch = primary.metric("lamppost_kv_pair_epoch")
        self.assertEqual(epoch, int(primary.json("status")["redis"]["epoch"]))
        self.assertEqual(primary.metric(f'lamppost_kv_pair_in_sync{{node="{replica.id}"}}'), 1)
        self.assertFalse(any(value for name, value in primary.metrics().items() if "Heartbeat" in name))

        replica.stop()
        self.assertIn(f"in-sync set {primary.id}: ", primary.log())
        self.assertEqual(primary.metrics()[f'lamppost_kv_pair_in_sync{{node="{replica.id}"}}'], 0)
        self.assertGreater(primary.metric("lamppost_kv_pair_epoch"), epoch)

    def test_a_node_is_joining_while_it_waits_for_a_member(self):
        primary, replica = primary_first(*self.start_pair())
        replica.stop()
        primary.stop()
        replica.options += ["--failover-wait", "forever"]
        replica.start()
        wait_for("the state joining", lambda: replica.post(API + "KvService/Status")["state"] == "NODE_STATE_JOINING")
        self.assertFalse(Node.is_ready(replica))
        self.assertEqual(replica.metric('lamppost_kv_state{state="joining"}'), 1)
        self.assertIn("no primary", replica.cli("status"))
        wait_for("the warning", lambda: "Redis clients wait " in replica.log())
        self.assertIn("NOT_PRIMARY", failure_of(replica, "hand-over", replica.id))
        start(primary)
        replica.wait_until_ready()

    def start_mixed_pair(self, b):
        """Starts A in the mode primary, and B."""
        nodes = [self.enterContext(node) for node in (RedisNode("A", "--failover-wait", "2s"), b)]
        for node in nodes:
            node.options += ["--peers", ",".join(peer.address for peer in nodes)]
        start(*nodes)
        wait_until_converged(nodes)
        return nodes

    def test_members_with_different_modes_say_so(self):
        a, b = self.start_mixed_pair(RedisNode("B", *INDEPENDENT))
        for node, other, mode, summary in ((a, "B", "REDIS_MODE_PRIMARY", "primary A"),
                                           (b, "A", "REDIS_MODE_INDEPENDENT", "independent")):
            redis = node.json("status")["redis"]
            self.assertEqual((redis["mode"], redis["other_mode_members"]), (mode, [other]))
            self.assertIn(f"{summary}; the mode differs at {other}", node.cli("status"))
            self.assertIn("different Redis modes", node.cli("health", exit_codes=[UNSAFE]))
            wait_for("the warning", lambda node=node: "--redis-mode" in node.log())
        self.assertEqual(b.log().count("--redis-mode"), 1)
        self.assertIn(b"lamppost_mode:primary", a.call("INFO", "replication"))
        self.assertIn("MEMBER_NOT_IN_SYNC", failure_of(a, "hand-over", "B"))
        self.assertIn("REDIS_MODE_MISMATCH", failure_of(b, "hand-over", "A"))

    def test_a_node_serves_alone_beside_a_member_without_a_redis_port(self):
        a, b = self.start_mixed_pair(Node("B"))
        self.assertEqual(a.json("status")["redis"]["other_mode_members"], ["B"])
        self.assertEqual([a.call("SET", "x", 1), a.roles().in_sync], ["OK", {"A"}])
        self.assertNotIn("redis", b.json("status"))
        self.assertNotIn("redis", b.log().lower())
        b.stop()
        a.stop()
        start(a)
        self.assertEqual(a.call("INCR", "x"), 2)

    def test_a_removed_node_answers_with_an_error(self):
        primary, replica = primary_first(*self.start_pair())
        primary.call("SET", "x", 1)
        primary.cli("member", "remove", replica.id, "--force", "--yes")
        wait_for("the removal", lambda: replica.json("status")["state"] == "NODE_STATE_REMOVED")
        wait_for("the end of its route", lambda: not replica.json("status")["redis"]["primary"])
        self.assert_error(replica.call("GET", "x"), "LOADING .*member")

    def test_a_node_with_users_passes_no_client_to_a_node_without(self):
        primary, replica = primary_first(*self.start_pair())
        tls = self.folder() / "tls"
        PROGRAMS.run("tls", "init", tls, "user/alice=read")
        replica.stop()
        replica.options += ["--access-file", tls / "access"]
        replica.start()
        wait_for("the replica", lambda: Node.is_ready(replica))
        self.connect(replica).socket.sendall(encode("SET", "x", 1))
        wait_for("the warning", lambda: "the same --access-file" in replica.log())
        self.assertIsNone(primary.call("GET", "x"))

    def test_two_primaries_are_counted_when_they_meet(self):
        nodes = a, b = primary_first(*self.start_pair())
        a.cli("fault", "cut", "A", "B")
        wait_until_in_sync(a)
        wait_until_in_sync(b)
        a.cli("fault", "clear")
        wait_until_in_sync(a, b)
        self.assertGreater(sum(node.metric("lamppost_kv_pair_primaries_met_total") for node in nodes), 0)

    def test_an_undone_write_is_explained_and_can_be_restored(self):
        former, other = primary_first(*self.start_pair())
        client = self.connect(former)
        client.call("SET", "old", "before")
        former.post(API + "AdminService/SetLinkFault", fault={"to": other.id, "cut": True})
        client.send(encode("MSET", "old", "after", "new", "after"))
        wait_for("the commit", lambda: former.post(API + "KvService/Get", key="new").get("found"))
        former.kill()
        wait_until_in_sync(other)
        start(former)
        wait_until_converged([former, other])

        self.assertEqual(former.metric("lamppost_kv_pair_undone_keys_total"), 2)
        self.assertRegex(other.cli("conflicts"), r"new .* after +- +\(no value\) +undo +open")
        self.assertRegex(other.cli("conflicts", "old"), r"undone .* after\n +restored .* before\n +a former primary")
        self.assertRegex(other.cli("explain", "old"), r"after  undone, back to  .* before  open")
        self.assertIn("after  undone, back to  (no value)  open", other.cli("explain", "new", exit_codes=(1,)))
        other.cli("conflicts", "resolve", "new", "--keep", "loser")
        other.cli("conflicts", "resolve", "old", "--keep", "winner")
        wait_until_converged([former, other])
        self.assertEqual(former.call("MGET", "old", "new"), [b"before", b"after"])
        self.assertEqual(int(former.json("status")["ledger_open"]), 0)

    def test_an_undone_push_can_be_put_back(self):
        former, other = primary_first(*self.start_pair())
        client = self.connect(former)
        client.call("RPUSH", "jobs", "a", "b", "c")
        former.post(API + "AdminService/SetLinkFault", fault={"to": other.id, "cut": True})
        client.send(encode("RPUSH", "jobs", "d"))
        wait_for("the commit", lambda: len(former.json("get", "jobs")["elements"]) == 4)
        former.kill()
        wait_until_in_sync(other)
        start(former)
        wait_until_converged([former, other])

        self.assertRegex(other.cli("conflicts", "jobs"), r"undone .* #0=d\n")
        self.assertEqual(other.call("LLEN", "jobs"), 3)
        other.cli("conflicts", "resolve", "jobs", "--keep", "loser")
        self.assertEqual(other.call("LRANGE", "jobs", 0, -1), [b"a", b"b", b"c", b"d"])


class HandOverTest(ServerTest):
    def test_any_member_finds_the_primary(self):
        first, second = primary_first(*self.start_pair())
        first.call("SET", "x", 1)
        self.assertRegex(second.cli("hand-over", second.id), f"^OK primary {second.id}, epoch .* in sync .*{first.id}")
        self.assertIs(wait_until_in_sync(first, second), second)
        self.assertEqual(first.call("GET", "x"), b"1")
        self.assertEqual(second.json("hand-over", second.id)["redis"]["primary"], second.id)
        self.assertIn("MEMBER_UNKNOWN", failure_of(second, "hand-over", "D"))
        first.stop()
        self.assertIn("MEMBER_NOT_IN_SYNC", failure_of(second, "hand-over", first.id))

    def test_a_stopped_primary_leaves_a_successor(self):
        primary, replica = primary_first(*self.start_pair())
        primary.stop()
        self.assertEqual(replica.roles().primary, replica.id)


class ThirdNodeTest(ServerTest):
    BOTH_CHOICES = "one or two nodes.*--redis-mode independent"

    def assert_start_is_refused(self, node):
        node.start()
        self.assertNotEqual(node.process.wait(TIMEOUT_S), 0)
        node.process = None
        self.assertRegex(node.log().splitlines()[-1], self.BOTH_CHOICES)

    def start_three_in_the_mode_primary(self):
        """Each node has written its id while the nodes were independent. Only A has been a primary before."""
        nodes = [self.enterContext(RedisNode(node_id)) for node_id in "ABC"]
        self.enterContext(logs_after_failure(*nodes))
        start(nodes[0])
        nodes[0].stop()
        for node in nodes:
            node.options += [*INDEPENDENT, "--peers", ",".join(peer.address for peer in nodes)]
        start(*nodes)
        for node in nodes:
            self.assertEqual(node.call("SET", node.id, 1), "OK")
        wait_until_converged(nodes)
        for node in nodes:
            node.stop()
            node.options[node.options.index("independent")] = "primary"
            node.start()
        for node in nodes:
            wait_for("the refusal", lambda node=node: is_refusal(node.call("SET", "refused", 1)))
            self.assert_error(node.call("GET", "A"), "LOADING .*lamppost member remove.*--redis-mode independent")
        return nodes

    def test_a_new_node_with_two_other_peers_does_not_start(self):
        for own_entries in 0, 1:
            node = self.enterContext(RedisNode("A"))
            node.options += ["--peers", ",".join([node.address] * own_entries + ["127.0.0.1:1", "127.0.0.1:2"])]
            self.assert_start_is_refused(node)
            self.assertFalse(node.data.exists())

    def test_a_node_of_a_pair_does_not_restart_with_a_third_peer(self):
        primary, replica = primary_first(*self.start_pair())
        replica.stop()
        peers = replica.options[-1]
        replica.options[-1] += ",127.0.0.1:1"
        self.assert_start_is_refused(replica)
        self.assertEqual(primary.call("SET", "x", 1), "OK")
        replica.options[-1] = peers
        start(replica)
        wait_until_in_sync(primary, replica)

    def test_a_third_member_is_added_only_if_no_node_has_the_mode_primary(self):
        for with_primary in "A", "B", "C", None:
            with self.subTest(with_primary), contextlib.ExitStack() as stack:
                a, b, c = [stack.enter_context(RedisNode(each, *(() if each == with_primary else INDEPENDENT)))
                           for each in "ABC"]
                for node, peer in (a, b), (b, a), (c, a):
                    node.options += ["--peers", peer.address]
                    node.start()
                wait_for("A to hear B", lambda: any(peer.get("versionVector") for peer in
                                                    a.post(API + "KvService/Status")["peers"]))
                wait_for("C to listen", c.pair_status)
                if with_primary:
                    self.assertRegex(failure_of(a, "member", "add", c.address),
                                     f"cannot add C: {with_primary} has .*{self.BOTH_CHOICES}")
                    self.assertEqual([each["node_id"] for each in a.json("member", "list")["members"]], ["A", "B"])
                else:
                    a.cli("member", "add", c.address)
                    wait_until_converged([a, b, c])

    def test_a_peer_that_has_never_answered_leaves_no_room_for_a_member(self):
        a = self.launch(RedisNode("A", "--peers", "127.0.0.1:1"))
        c = self.launch(RedisNode("C", "--peers", a.address))
        wait_for("both to listen", lambda: a.pair_status() and c.pair_status())
        for address in c.address, "127.0.0.1:2":
            self.assertRegex(failure_of(a, "member", "add", address), self.BOTH_CHOICES)

    def test_a_single_node_gets_its_peer_with_member_add(self):
        a = self.start_node()
        a.call("SET", "x", 1)
        b = self.launch(RedisNode("B", "--peers", a.address))
        wait_for("B to listen", b.pair_status)
        a.cli("member", "add", b.address)
        wait_until_in_sync(a, b)
        self.assertEqual(b.own_value("x"), "1")

    def test_three_members_serve_again_as_two(self):
        a, b, c = self.start_three_in_the_mode_primary()
        self.assertIn("more than the two members", a.cli("health", exit_codes=[NOT_SERVED]))
        self.assertIn("Keep two with 'lamppost member remove'", a.cli("status"))
        c.cli("put", "late", 1, "--replicas", 3)
        c.stop()
        a.cli("member", "remove", "C", "--yes")
        wait_until_in_sync(a, b)
        self.assertEqual(b.call("MGET", "A", "B", "C", "late", "refused"), [b"1"] * 4 + [None])
        for node in a, b:  # Their --peers still list C.
            node.stop()
            start(node)
            wait_until_in_sync(a, b)
        a.cli("health", "--wait", "30s")

    def test_three_members_serve_again_as_independent_nodes(self):
        nodes = self.start_three_in_the_mode_primary()
        for node in nodes:
            node.stop()
            node.options[node.options.index("primary")] = "independent"
            node.start()
            wait_for(f"{node.id} to serve", lambda node=node: node.call("INCR", node.id) == 2)
        wait_until_equal(*nodes)
        self.assertEqual(nodes[0].call("MGET", "A", "B", "C"), [b"2"] * 3)


class HeartbeatTest(ServerTest):
    def assert_epoch_lasts(self, nodes, disturb):
        roles = wait_until_in_sync(*nodes).roles()
        disturb()
        time.sleep(3)  # Longer than the timeout.
        self.assertEqual([node.roles() for node in nodes], [roles, roles])

    def test_a_slow_link_changes_nothing(self):
        nodes = a, _ = self.start_pair()
        self.assert_epoch_lasts(nodes, lambda: [a.cli("fault", "delay", *ends, "300ms") for ends in ("AB", "BA")])

    def test_a_silent_connection_is_replaced(self):
        nodes = a, b = [self.enterContext(RedisNode(node_id)) for node_id in "AB"]
        wires = [Wire(), Wire()]
        proxy = self.enterContext(Proxy([b.port], wires))
        a.options += ["--peers", f"127.0.0.1:{proxy.port}"]
        b.options += ["--peers", a.address]
        start(b, a)

        def silence_open_connections():
            wires[0].delay_s = wires[1].delay_s = 3600
            wires[:] = Wire(), Wire()

        self.assert_epoch_lasts(nodes, silence_open_connections)

    def test_a_heartbeat_is_checked_and_is_no_event(self):
        node = self.start_node("--clock", "logical")
        heartbeat = {"clock": {"counter": 10**6, "nodeId": "B"}, "cluster": "lamppost", "fence": 1}
        counters = {node.post(HEARTBEAT, **heartbeat)["clock"].get("counter", 0) for _ in range(5)}
        self.assertEqual(len(counters), 1)
        self.assertLess(int(counters.pop()), 10**6)
        self.assertEqual(node.post(HEARTBEAT, **heartbeat, successor="a b")["code"], "invalid_argument")
        independent = self.start_node(*INDEPENDENT)
        self.assertEqual(independent.post(HEARTBEAT, **heartbeat)["code"], "failed_precondition")

    def test_with_tls_only_the_named_node_sends_heartbeats_and_only_admins_hand_over(self):
        tls = self.folder() / "tls"
        PROGRAMS.run("tls", "init", tls, "node/A=127.0.0.1", "node/B=127.0.0.1", "user/ops=admin",
                     "user/app=read,write")
        node = self.launch(RedisNode("A", "--tls-cert", tls / "node-A.crt", "--tls-key", tls / "node-A.key",
                                     "--tls-ca", tls / "ca.crt", "--access-file", tls / "access"))

        def code_of(caller, method, **request):
            context = ssl.create_default_context(cafile=tls / "ca.crt")
            context.load_cert_chain(tls / f"{caller}.crt", tls / f"{caller}.key")
            connection = http.client.HTTPSConnection(node.address, timeout=TIMEOUT_S, context=context)
            with contextlib.closing(connection):
                connection.request("POST", "/" + method, json.dumps(request), {"content-type": "application/json"})
                return json.load(connection.getresponse()).get("code", "ok")

        wait_for("a primary", lambda: code_of("user-ops", HAND_OVER, nodeId="A") == "ok")
        self.assertEqual(code_of("user-app", HAND_OVER, nodeId="A"), "permission_denied")
        for caller, sender, code in [("node-B", "B", "ok"), ("node-B", "C", "permission_denied"),
                                     ("user-ops", "B", "permission_denied")]:
            self.assertEqual(code_of(caller, HEARTBEAT, clock={"nodeId": sender}, cluster="lamppost", fence=1), code)
