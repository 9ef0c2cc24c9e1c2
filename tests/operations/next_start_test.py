"""Tests that `health` and the metrics report what would stop the next start, or what the latest start has lost."""

import json
import os
import re
import shutil
import subprocess

from tests.operations.health_test import LIBC, SmallDiskNode, enter_mount_namespace
from tests.support.nodes import (NEEDS_ATTENTION, NOT_SERVED, PROGRAMS, SAFE, TIMEOUT_S, UNSAFE, Node, cluster, start,
                                 wait_for)
from tests.support.servers import NodeWithPassword, RedisNode, ServerTest, make_primary, wait_until_in_sync


class NextStartTest(ServerTest):
    def caller_options(self, node):
        return ["--node", node.address]

    def run_cli(self, node, *words):
        return subprocess.run([PROGRAMS.cli, *self.caller_options(node), *words], stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, check=False)

    def await_health(self, node, exit_code, words=""):
        """Returns the verdict and its advice, once they have the exit code and contain the words."""
        results = []

        def has_verdict():
            results[:] = [self.run_cli(node, "health")]
            return results[0].returncode == exit_code and words in results[0].stdout

        try:
            wait_for(f"the exit code {exit_code} and '{words}'", has_verdict)
        except AssertionError as failure:
            failure.add_note(str(results[0]))
            raise
        return results[0].stdout

    def assert_reported_until_repaired(self, asked, owner, name, path, content):
        """Replaces a file of the server `owner`, or deletes the file if the content is None."""
        good = path.read_bytes()
        if content is None:
            path.unlink()
        else:
            path.write_text(content)
        self.assertIn(path.name, self.await_health(asked, UNSAFE, f"Degraded: {name} would not start again"))
        self.assertEqual(self.run_cli(asked, "health", "--wait", "100ms").returncode, UNSAFE)
        self.assertEqual(owner.metric("lamppost_kv_file_unusable"), 1)
        self.assertEqual(self.run_cli(asked, "put", "x", "1").returncode, 0)
        path.write_bytes(good)
        self.await_health(asked, SAFE)
        self.assertEqual(owner.metric("lamppost_kv_file_unusable"), 0)


class SecretTest(NextStartTest):
    def caller_options(self, node):
        return ["--node", f"https://{node.address}", "--tls-ca", node.data / "tls/ca.crt",
                "--token-file", node.data / "tls/admin.token"]

    def test_files_of_the_nodes_and_of_the_witness(self):
        secret = PROGRAMS.run("secret", "new")
        options = ["--listen", "127.0.0.1", "--secret-file", "secret"]
        witness = self.enterContext(Node("W", "--as-witness", *options))
        (witness.folder / "secret").write_text(PROGRAMS.run("secret", "witness", "-", stdin=secret))
        options += ["--access-file", "access", "--witness", f"https://{witness.address}", "--failover-timeout", "20s"]
        a, b = nodes = [self.enterContext(Node(node_id, *options)) for node_id in "AB"]
        for node in nodes:
            node.options += ["--peers", ",".join(f"https://{peer.address}" for peer in nodes)]
            (node.folder / "secret").write_text(secret)
            (node.folder / "access").write_text(f"app read sha256:{'ab' * 32}\n")
        start(witness, a, b)
        self.await_health(a, SAFE)

        self.assert_reported_until_repaired(a, a, "A", a.folder / "access", f"app readonly sha256:{'ab' * 32}\n")
        self.assert_reported_until_repaired(a, b, "B", b.folder / "secret", None)
        self.assert_reported_until_repaired(a, witness, "the witness", witness.folder / "secret", "a typo")
        (b.folder / "access").unlink()
        wait_for("A to report B's file",
                 lambda: json.loads(self.run_cli(a, "status", "-o", "json").stdout)["peers"][0]["file_error"])

        (a.folder / "secret").write_text(PROGRAMS.run("secret", "new"))
        wait_for("A to name the secret", lambda: "different secrets" in self.run_cli(a, "health").stdout)
        self.assertNotIn("--force", self.run_cli(a, "health").stdout)


class CertificateTest(NextStartTest):
    def caller_options(self, node):
        return ["--node", f"https://{node.address}", "--tls-ca", self.tls / "ca.crt",
                "--token-file", self.tls / "user-ops.token"]

    def test_a_missing_certificate(self):
        self.tls = self.folder()
        PROGRAMS.run("tls", "init", self.tls, "node/A=127.0.0.1", "user/ops=admin")
        node = self.enterContext(Node("A", "--listen", "127.0.0.1", "--access-file", self.tls / "access",
                                      "--tls-ca", self.tls / "ca.crt", "--tls-cert", self.tls / "node-A.crt",
                                      "--tls-key", self.tls / "node-A.key"))
        start(node)
        self.assert_reported_until_repaired(node, node, "A", self.tls / "node-A.crt", None)


class PlainTextTest(NextStartTest):
    def test_the_users_of_a_redis_port(self):
        access = self.folder() / "access"
        PROGRAMS.run("secret", "user", access, "app", "read,write")
        node = self.enterContext(NodeWithPassword("A", "--access-file", access))
        start(node)
        self.assert_reported_until_repaired(node, node, "A", access, "a typo")


class InodeTest(NextStartTest):
    def limit_inodes(self, node, total):
        remount = 32
        assert LIBC.mount(b"test", bytes(node.data), b"tmpfs", remount, b"size=1g,nr_inodes=%d" % total) == 0

    def leave_free(self, node, inodes):
        node.ballast.mkdir(exist_ok=True)
        while (free := os.statvfs(node.data).f_favail) > inodes:
            (node.ballast / str(free)).mkdir(exist_ok=True)

    def test_a_disk_without_inodes_is_full_until_files_are_deleted(self):
        enter_mount_namespace()
        node = self.enterContext(SmallDiskNode("A"))
        self.limit_inodes(node, 2000)
        start(node)
        node.call("SET", "order", 1)
        self.assertNotIn("warning", self.await_health(node, SAFE))
        self.leave_free(node, 60)
        self.await_health(node, SAFE, "warning: the disk of A is low on inodes")
        self.leave_free(node, 0)
        self.await_health(node, NOT_SERVED, "the disk of A has run out of inodes")
        self.assertEqual([node.metric(f"lamppost_kv_disk_{name}") for name in ("inodes", "free_inodes")], [2000, 0])
        self.assertGreater(node.metric("lamppost_kv_disk_free_bytes"), 0)
        self.assert_error(node.call("SET", "order", 2), "MISCONF.*inodes")
        self.assertEqual(node.call("GET", "order"), b"1")
        shutil.rmtree(node.ballast)
        self.assertNotIn("warning", self.await_health(node, SAFE))
        self.assertEqual(node.call("SET", "order", 2), "OK")

    def test_the_peer_takes_over_and_names_the_cause(self):
        enter_mount_namespace()
        a, b = nodes = self.enterContext(cluster("AB", kind=SmallDiskNode))
        make_primary(a, nodes)
        self.limit_inodes(a, 200)
        self.leave_free(a, 0)
        wait_for("B to take over", lambda: b.roles().primary == "B")
        self.assertEqual(b.call("SET", "order", 1), "OK")
        self.await_health(b, UNSAFE, "Degraded: the disk of A has run out of inodes; B is the primary")


class EmptyStartTest(NextStartTest):
    def setUp(self):
        self.a, self.b = self.nodes = self.enterContext(cluster("AB", "--backup-dir", "backups", kind=RedisNode))
        self.a.call("SET", "id", 100)

    def back_up(self, node, day="2020-01-01"):
        path = node.folder / "backups" / f"{day}T000000Z-{node.id}.snapshot"
        path.parent.mkdir(exist_ok=True)
        node.cli("snapshot", "save", path)
        return path

    def lose_stores(self, *nodes):
        for node in nodes:
            node.cut_power()
            shutil.rmtree(node.data)

    def start_again(self, *nodes):
        start(*nodes)
        wait_until_in_sync(*self.nodes)
        self.a.cli("health", "--wait", f"{TIMEOUT_S}s")

    def assert_empty_start_waits(self, owner):
        """`owner` is the node with the backup. Returns the words of the forced failover that `health` prints."""
        self.lose_stores(*self.nodes)
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            text = self.await_health(node, NOT_SERVED, f"run 'lamppost restore' on the host of {owner.id}")
            self.assertRegex(text, "lost (its store: it is|their stores: they are) empty")
            self.assert_error(node.call("INCR", "id"), "LOADING")
        return re.search("'lamppost (hand-over .*?)'", text)[1].split()

    def restore(self, node, backup):
        self.lose_stores(node)
        PROGRAMS.run("snapshot", "restore", backup, "--data-dir", node.data, "--id", node.id)
        self.start_again(node)
        self.assertEqual([each.call("GET", "id") for each in self.nodes], [b"100"] * len(self.nodes))
        self.await_health(self.a, SAFE)

    def test_a_backup_on_either_host_holds_both_nodes_until_it_is_restored(self):
        for owner in self.nodes:
            backup = self.back_up(owner)
            self.assert_empty_start_waits(owner)
            self.restore(owner, backup)
            backup.unlink()

    def test_a_backup_holds_the_nodes_although_their_witness_is_new(self):
        backup = self.back_up(self.b)
        witness = self.launch(Node("W", "--as-witness"))
        for node in self.nodes:
            node.options += ["--witness", witness.address]
        self.assert_empty_start_waits(self.b)
        self.restore(self.b, backup)

    def test_a_single_node_waits_until_a_restore_or_a_force(self):
        self.a = self.start_node("--backup-dir", "backups")
        self.nodes = [self.a]
        self.a.call("SET", "id", 100)
        backup = self.back_up(self.a)
        self.assert_empty_start_waits(self.a)
        self.restore(self.a, backup)
        self.a.cli(*self.assert_empty_start_waits(self.a), "--yes")
        self.assertEqual(self.a.call("INCR", "id"), 1)

    def test_after_a_force_a_warning_outlasts_backups_and_restarts_until_the_backup_is_moved(self):
        backup = self.back_up(self.b)
        self.b.cli(*self.assert_empty_start_waits(self.b), "--yes")
        wait_until_in_sync(*self.nodes)
        self.assertEqual(self.a.call("INCR", "id"), 1)
        later = self.back_up(self.b, "2020-01-02")
        self.b.cli("snapshot", "rotate", backup.parent, "--keep", "1")
        self.assertEqual((backup.exists(), later.exists()), (True, False))
        self.b.stop()
        self.start_again(self.b)
        text = self.await_health(self.a, NEEDS_ATTENTION, "B has started empty")
        self.assertIn(f"'lamppost restore backups/{backup.name}'", text)
        self.assertEqual(self.b.metric("lamppost_kv_backup_unrestored"), 1)
        backup.rename(self.b.folder / backup.name)
        self.await_health(self.a, SAFE)
        self.assertEqual(self.b.metric("lamppost_kv_backup_unrestored"), 0)

    def test_neither_a_new_disk_nor_deleted_keys_are_an_empty_start(self):
        self.back_up(self.a)
        self.a.call("FLUSHALL")
        self.a.stop()
        self.lose_stores(self.a)
        wait_until_in_sync(self.b)
        self.start_again(self.a)
        self.await_health(self.a, SAFE)
