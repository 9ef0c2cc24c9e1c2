"""What an operator sees of the primary, the hand-over, and the heartbeats between real nodes."""

import contextlib
import http.client
import json
import ssl
import subprocess
import time

from tests.redis.network import Proxy, Wire
from tests.redis.resp import encode
from tests.redis.servers import INDEPENDENT, RedisNode, ServerTest, wait_until_in_sync
from tests.support.nodes import PROGRAMS, TIMEOUT_S, VERDICTS, Node, cluster, start, wait_for, wait_until_converged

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
        self.assertEqual([node.metric("lamppost_kv_redis_primary") for node in (primary, replica)], [1, 0])
        epoch = primary.metric("lamppost_kv_redis_epoch")
        self.assertEqual(epoch, int(primary.json("status")["redis"]["epoch"]))
        self.assertEqual(primary.metric(f'lamppost_kv_redis_in_sync{{node="{replica.id}"}}'), 1)
        self.assertFalse(any(value for name, value in primary.metrics().items() if "Heartbeat" in name))

        replica.stop()
        self.assertIn(f"in-sync set {primary.id}: ", primary.log())
        self.assertEqual(primary.metrics()[f'lamppost_kv_redis_in_sync{{node="{replica.id}"}}'], 0)
        self.assertGreater(primary.metric("lamppost_kv_redis_epoch"), epoch)

    def test_a_node_is_joining_while_it_waits_for_a_member(self):
        primary, replica = primary_first(*self.start_pair())
        replica.stop()
        primary.stop()
        replica.options += ["--redis-wait", "forever"]
        replica.start()
        wait_for("the state joining", lambda: replica.post(API + "KvService/Status")["state"] == "NODE_STATE_JOINING")
        self.assertFalse(Node.is_ready(replica))
        self.assertEqual(replica.metric('lamppost_kv_state{state="joining"}'), 1)
        self.assertIn("no primary", replica.cli("status"))
        wait_for("the warning", lambda: "Redis clients wait " in replica.log())
        self.assertIn("NOT_PRIMARY", failure_of(replica, "hand-over", replica.id))
        start(primary)
        replica.wait_until_ready()

    def test_members_with_different_modes_say_so_once(self):
        nodes = a, b, c = [self.enterContext(node) for node in
                           (RedisNode("A"), RedisNode("B", *INDEPENDENT), Node("C"))]
        for node in nodes:
            node.options += ["--peers", ",".join(peer.address for peer in nodes)]
        start(*nodes)
        wait_until_converged(nodes)
        for node, others in (a, ["B", "C"]), (b, ["A"]):
            redis = node.json("status")["redis"]
            self.assertEqual((redis["mode"], redis["other_mode_members"]), ("REDIS_MODE_INDEPENDENT", others))
            self.assertIn("independent; the mode differs at " + ",".join(others), node.cli("status"))
            self.assertIn("REDIS_MODE_MISMATCH", failure_of(node, "hand-over", "A"))
            wait_for("the warning", lambda node=node: node.log().count("--redis-mode") == 1)
        self.assertNotIn("redis", c.json("status"))
        self.assertNotIn("redis", c.log().lower())

    def test_a_node_serves_while_a_member_with_another_mode_is_down(self):
        nodes = a, _, c = [self.enterContext(node) for node in
                           (RedisNode("A", "--redis-wait", "1s"), RedisNode("B"), Node("C"))]
        for node in nodes:
            node.options += ["--peers", ",".join(peer.address for peer in nodes)]
        start(*nodes)
        wait_until_converged(nodes)
        c.stop()
        a.stop()
        start(a)
        self.assertEqual(a.call("SET", "x", 1), "OK")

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
        self.assertGreater(sum(node.metric("lamppost_kv_redis_primaries_met_total") for node in nodes), 0)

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

        self.assertEqual(former.metric("lamppost_kv_redis_undone_keys_total"), 2)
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
        primary, second, third = primary_first(*self.enterContext(cluster("ABC", kind=RedisNode)))
        primary.call("SET", "x", 1)
        self.assertRegex(second.cli("hand-over", third.id), f"^OK primary {third.id}, epoch .* in sync .*{primary.id}")
        self.assertIs(wait_until_in_sync(primary, second, third), third)
        self.assertEqual(second.call("GET", "x"), b"1")
        self.assertEqual(third.json("hand-over", third.id)["redis"]["primary"], third.id)
        self.assertIn("MEMBER_UNKNOWN", failure_of(third, "hand-over", "D"))
        second.stop()
        self.assertIn("MEMBER_NOT_IN_SYNC", failure_of(third, "hand-over", second.id))

    def test_a_stopped_primary_leaves_a_successor(self):
        primary, replica = primary_first(*self.start_pair())
        primary.stop()
        self.assertEqual(replica.roles().primary, replica.id)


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
