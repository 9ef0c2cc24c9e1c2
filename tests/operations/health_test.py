"""Tests that a node is healthy only if clients should come to it, and that deletions free a full disk."""

import base64
import ctypes
import os
import shutil
import subprocess
import time

from tests.support.nodes import (NEW_MOUNTS, PROGRAMS, TIMEOUT_S, Node, cluster, enter_namespace, wait_for,
                                 wait_until_converged)
from tests.support.resp import Error
from tests.support.servers import RedisNode, ServerTest, make_primary, wait_until_in_sync

MIB = 1 << 20
DISK_BYTES = 48 * MIB
RESERVE_BYTES = 16 * MIB
KV = "lamppost.kv.v1.KvService/"
LIBC = ctypes.CDLL(None)


def enter_mount_namespace():
    all_private = 0x44000
    enter_namespace(NEW_MOUNTS)
    assert LIBC.mount(b"none", b"/", None, all_private, None) == 0


class SmallDisk:
    """For a Node."""

    def __init__(self, *arguments):
        super().__init__(*arguments, "--disk-reserve-bytes", RESERVE_BYTES)
        self.data.mkdir()
        assert LIBC.mount(b"test", bytes(self.data), b"tmpfs", 0, b"mode=700,size=%d" % DISK_BYTES) == 0
        self.ballast = self.data / "lost+found"

    def cut_power(self):
        super().cut_power()
        LIBC.umount(bytes(self.data))

    def resize(self, disk_bytes):
        remount = 32
        assert LIBC.mount(b"test", bytes(self.data), b"tmpfs", remount, b"size=%d" % disk_bytes) == 0

    def is_full(self):
        return self.json("status").get("write_refusal") == "WRITE_REFUSAL_DISK_FULL"

    def add_ballast(self, free_bytes):
        self.ballast.write_bytes(bytes(shutil.disk_usage(self.data).free - free_bytes))
        wait_for("all ballast to be noticed", lambda: self.metric("lamppost_kv_disk_free_bytes") < free_bytes + MIB)
        wait_for("the disk to be full", self.is_full)


class SmallDiskNode(SmallDisk, RedisNode):
    pass


class SmallDiskClusterNode(SmallDisk, Node):
    pass


def put(node, key, data=b"1"):
    """Returns the error's code, or None."""
    return node.post(KV + "Put", key=key, value={"data": base64.b64encode(data).decode()}).get("code")


def find(node, key):
    """Returns whether the key exists, or the error's code."""
    answer = node.post(KV + "Get", key=key)
    return answer.get("code", answer.get("found", False))


class HealthTest(ServerTest):
    def await_state(self, node, state):
        """Waits until the health check agrees with the state."""
        def agree():
            return (node.is_ready() == (state == "serving") and
                    node.json("status")["state"] == f"NODE_STATE_{state.upper()}")

        wait_for(f"{node.id} to be {state}", agree)

    def assert_no_backup(self, node, why):
        file = self.folder() / "backup"
        words = [PROGRAMS.cli, "--node", node.address, "--timeout", "2s", "snapshot", "save", file]
        result = subprocess.run(words, capture_output=True, text=True, check=False)
        self.assertNotEqual(result.returncode, 0)
        self.assertIn(why, result.stderr)
        self.assertFalse(file.exists())


class RestartTest(HealthTest):
    def test_a_restarted_node_is_unhealthy_until_it_has_the_missed_writes(self):
        a, b = self.enterContext(cluster("AB"))
        put(b, "session")
        wait_until_converged([a, b])
        a.kill()
        b.cli("del", "session")
        b.stop()
        at = b.options.index("--peers") + 1
        peers, b.options[at] = b.options[at], "127.0.0.1:1"  # B answers A, but cannot send its writes.
        b.start().wait_until_ready()

        a.start()
        self.await_state(a, "catching_up")
        self.assert_no_backup(a, "catching up")

        b.stop()
        b.options[at] = peers
        b.start()
        wait_until_converged([a, b])
        self.await_state(a, "serving")
        self.assertIs(find(a, "session"), False)

    def test_a_node_that_has_never_reached_its_peers_saves_no_backup(self):
        a, b = self.enterContext(cluster("AB"))
        put(a, "stock")
        wait_until_converged([a, b])
        a.cut_power()
        b.cli("snapshot", "save", self.folder() / "of-the-survivor")
        b.kill()
        shutil.rmtree(a.data)
        a.start().wait_until_ready()
        put(a, "session")
        self.assert_no_backup(a, "never received the data of all peers")
        b.start()
        wait_until_converged([a, b])
        a.cli("snapshot", "save", self.folder() / "complete")

    def test_two_empty_nodes_save_no_backup_while_the_third_is_away(self):
        a, b, c = nodes = self.enterContext(cluster("ABC"))
        put(c, "stock")
        for node in nodes:
            node.cut_power()
        for node in a, b:
            shutil.rmtree(node.data)
            node.start()
        wait_for("B to accept a write", lambda: put(b, "session") is None)
        wait_for("A to have the write", lambda: find(a, "session") is True)
        self.assert_no_backup(a, "never received the data of all peers")


class FullClusterTest(HealthTest):
    @classmethod
    def setUpClass(cls):
        enter_mount_namespace()

    def setUp(self):
        self.nodes = self.enterContext(cluster("AB", "--enable-faults", kind=SmallDiskClusterNode))

    def write(self, node, prefix, mebibytes):
        for i in range(mebibytes * 8):
            self.assertIsNone(put(node, f"{prefix}{i}", os.urandom(MIB // 8)))

    def test_a_full_node_is_unhealthy_while_a_healthy_peer_is_reachable(self):
        a, b = self.nodes
        a.add_ballast(RESERVE_BYTES - MIB)
        self.await_state(a, "disk_full")
        self.assertEqual([put(a, "k"), put(b, "k")], ["resource_exhausted", None])
        wait_for("A to store the write of B in its reserve", lambda: find(a, "k") is True)
        b.add_ballast(RESERVE_BYTES - MIB)
        self.await_state(a, "serving")
        self.await_state(b, "serving")

    def test_a_node_without_room_for_the_writes_of_its_peer_serves_no_deleted_key(self):
        a, b = self.nodes
        for key in "session", "p:1":
            put(a, key)
        wait_until_converged([a, b])
        a.add_ballast(RESERVE_BYTES // 8)
        self.write(b, "k", 1)
        b.cli("del", "session")
        wait_for("A to reject reads", lambda: find(a, "session") is not True)
        self.assertEqual(find(a, "session"), "resource_exhausted")
        self.assertEqual(PROGRAMS.run("--node", f"{a.address},{b.address}", "-o", "raw", "get", "session",
                                      exit_codes=(1,)), "")
        a.cli("del", "--prefix", "p:", "--yes")
        a.ballast.unlink()
        a.wait_until_ready()
        self.assertIs(find(a, "session"), False)

    def test_new_nodes_that_fill_up_during_a_cut_still_accept_deletions(self):
        a, _ = self.nodes
        a.cli("fault", "cut", "A", "B")
        for node in self.nodes:
            self.write(node, node.id, 10)
            node.add_ballast(RESERVE_BYTES + 4 * MIB)
        a.cli("fault", "clear")
        for node in self.nodes:
            wait_for("a refused catch-up", lambda node=node: "cannot store" in node.log())
        for node in self.nodes:
            self.assertTrue(node.post(KV + "Delete", key=f"{node.id}0")["found"])


class FullDiskTest(HealthTest):
    @classmethod
    def setUpClass(cls):
        enter_mount_namespace()

    def start(self, node_ids):
        """The first node is the primary."""
        nodes = self.enterContext(cluster(node_ids, kind=SmallDiskNode))
        make_primary(nodes[0], nodes)
        return nodes

    def test_a_new_node_that_cannot_take_a_write_is_not_healthy(self):
        node = self.enterContext(SmallDiskNode("A"))
        node.ballast.write_bytes(bytes(DISK_BYTES - RESERVE_BYTES))
        node.start()
        wait_for("the advice", lambda: "enlarge the volume, delete keys, or lower --disk-reserve-bytes" in node.log())
        wait_for("the state", lambda: node.post(KV + "Status").get("state") == "NODE_STATE_DISK_FULL")
        self.assertFalse(Node.is_ready(node))
        self.assert_error(wait_for("the Redis port", lambda: node.call("PING")), "MISCONF")
        node.ballast.unlink()
        wait_for("its health", lambda: Node.is_ready(node))
        self.assertEqual(node.call("SET", "a", 1), "OK")

    def write(self, node, prefix, mebibytes, *options):
        """Writes values that cannot be compressed. Returns the first error."""
        for i in range(mebibytes * 8):
            words = "SET", f"{prefix}{i}", os.urandom(MIB // 8), *options
            # A primary that hands over closes its connections.
            if isinstance(reply := wait_for("a reply", lambda: node.call(*words)), Error):
                return reply
        return None

    def await_room(self, node):
        wait_for(f"{node.id} to accept writes", lambda: node.call("SET", "new", 1) == "OK")

    def test_a_full_primary_hands_over_and_forwards_its_connections(self):
        a, b = self.start("AB")
        a.call("SET", "session", "alice")
        a.add_ballast(RESERVE_BYTES // 8)
        wait_for("B to be the primary", lambda: a.roles().primary == "B")
        self.assertIsNone(self.write(a, "k", 1))
        self.assertEqual(self.connect(a).pipeline("DEL session", "GET session"), [1, None])
        self.assertEqual(b.roles().in_sync, {"B"})
        a.ballast.unlink()
        self.assertIs(wait_until_in_sync(a, b), b)
        self.assertIsNone(a.own_value("session"))

    def test_a_full_node_accepts_every_form_of_deletion(self):
        a, b = self.start("AB")
        client = self.connect(a)
        client.pipeline(*(f"SET k{i} v" for i in range(9)), "HSET h a 1 b 2 c 3", "SADD s a b", "SET p:1 v")
        client.pipeline("XADD p:2 1 f v", "XADD p:2 2 f v", "XGROUP CREATE p:2 g 0",
                        "XREADGROUP GROUP g c STREAMS p:2 >")
        wait_until_converged([a, b])
        for node in b, a:  # A full primary would hand over to a replica with room.
            node.add_ballast(RESERVE_BYTES // 8)
        self.assertEqual(client.pipeline("DEL k0", "UNLINK k1", "GETDEL k2", "EXPIRE k3 0", "HDEL h a", "SREM s a"),
                         [1, 1, b"v", 1, 1, 1])
        self.assert_error(client.call("XCLAIM", "p:2", "g", "d", 0, 1), "MISCONF ")
        self.assertEqual(client.pipeline("XACK p:2 g 1", "XGROUP DELCONSUMER p:2 g c", "XGROUP DESTROY p:2 g"),
                         [1, 1, 1])
        wait_until_converged([a, b])
        self.assertEqual(client.pipeline("MULTI", "DEL k4", "HDEL h b", "EXEC")[-1], [1, 1])
        self.assert_error(client.pipeline("MULTI", "DEL k5", "SET new v", "EXEC")[-1], "MISCONF ")
        a.cli("del", "k6")
        a.cli("del", "--prefix", "p:", "--yes")
        wait_until_converged([a, b])
        self.assertCountEqual(b.call("KEYS", "*"), [b"k5", b"k7", b"k8", b"h", b"s"])
        self.assertEqual(client.pipeline("FLUSHDB", "DBSIZE"), ["OK", 0])
        wait_for("the tombstones to be collected", lambda: int(a.json("status")["tombstones"]) == 0)
        b.kill()
        a.cli("member", "remove", "B", "--yes", "--force")

    def test_deletions_free_disks_that_the_data_has_filled(self):
        a, b = self.start("AB")
        self.write(a, "old:", 6)
        self.assert_error(self.write(a, "k", DISK_BYTES // MIB), "MISCONF ")
        a.cli("del", "--prefix", "old:", "--yes")
        for node in a, b:
            wait_for("the space to come back", lambda node=node: shutil.disk_usage(node.data).used < 12 * MIB)
            self.await_room(node)

    def test_expiry_frees_two_disks_that_large_values_have_filled(self):
        """The undo log copies more than the reserve, and the store begins a flush in the middle of that."""
        disk_bytes = 112 * MIB
        a, b = self.start("AB")
        for node in a, b:
            node.stop()
            node.resize(disk_bytes)
            node.options[node.options.index("--disk-reserve-bytes") + 1] = 4 * MIB
            node.start()
        wait_until_in_sync(a, b)
        expiry = "EXAT", int(time.time()) + 12  # On a slow machine, the disks do not get full before that.
        for i in range(disk_bytes // MIB):
            if isinstance(wait_for("a reply", lambda i=i: a.call("SET", i, os.urandom(10**6), *expiry)), Error):
                break

        def has_room(node):
            node.assert_running()
            return shutil.disk_usage(node.data).used < disk_bytes // 3

        wait_for("the space to come back", lambda: all([has_room(a), has_room(b)]), 2 * TIMEOUT_S)
        self.await_room(a)

    def start_with_a_large_peer(self):
        a, b = self.start("AB")
        b.resize(8 * DISK_BYTES)
        make_primary(b, [a, b])
        a.call("SET", "kept", 1)
        return a, b

    def test_deletions_at_the_peer_free_a_node_that_is_too_full_to_catch_up(self):
        a, b = self.start_with_a_large_peer()
        self.assertIsNone(self.write(b, "old:", 30))
        wait_until_in_sync(b)
        self.assertIsNone(self.write(b, "new:", 4))
        b.cli("del", "--prefix", "old:", "--yes")
        wait_until_converged([a, b])
        self.await_room(a)
        self.assertEqual(a.call("DBSIZE"), 4 * 8 + 2)

    def test_expiry_frees_a_node_that_is_too_full_to_catch_up(self):
        a, b = self.start_with_a_large_peer()
        # On a slow machine, the values expire earlier, and the test only checks less.
        expiry = "EXAT", int(time.time()) + 8
        self.write(a, "of-a:", DISK_BYTES // MIB, *expiry)
        self.assertIsNone(self.write(b, "of-b:", 60, *expiry))
        self.assertIsNone(self.write(b, "new:", 10))
        wait_until_converged([a, b])
        self.await_room(a)

    def test_expiry_frees_a_full_disk_although_a_member_is_absent(self):
        a, b = self.start("AB")
        b.call("MSET", "session", "alice", "kept", 1)
        wait_until_converged([a, b])
        b.stop()
        a.call("DEL", "session")
        self.write(a, "k", DISK_BYTES // MIB, "PX", 100)  # Fills the disk, unless the machine is very slow.
        wait_for("A to give B up", lambda: a.metric('lamppost_kv_peer_given_up{peer="B"}') == 1)
        wait_for("the space to come back", lambda: shutil.disk_usage(a.data).used < 6 * MIB)
        self.await_room(a)
        self.assertIn("no longer waiting for B", a.log())
        self.assertIn("B is absent, and A has stopped waiting for it", a.cli("health", exit_codes=(8,)))
        b.start()
        wait_until_converged([a, b])
        self.assertCountEqual(b.call("KEYS", "*"), [b"kept", b"new"])
        self.assertEqual(a.metric('lamppost_kv_peer_given_up{peer="B"}'), 0)

    def test_flushall_frees_expired_values_without_the_peer_and_without_room_for_a_copy(self):
        a, b = self.start("AB")
        b.stop()
        a.stop()
        a.options[a.options.index("--disk-reserve-bytes") + 1] = 4 * MIB
        a.start().wait_until_ready()
        self.assertIsNone(self.write(a, "k", 12, "PX", 100))
        a.add_ballast(3 * MIB)
        wait_for("the values to expire", lambda: a.call("DBSIZE") == 0)
        self.assertEqual(a.call("FLUSHALL"), "OK")
        self.await_room(a)
