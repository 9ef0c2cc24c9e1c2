"""Tests that `health` and the metrics report what would stop the next start, or what the latest start has lost."""

import json
import os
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
        self.assertNotIn("however", self.await_health(node, SAFE))
        self.leave_free(node, 60)
        self.await_health(node, SAFE, "however, the disk of A is low on inodes")
        self.leave_free(node, 0)
        self.await_health(node, NOT_SERVED, "the disk of A has run out of inodes")
        self.assertEqual([node.metric(f"lamppost_kv_disk_{name}") for name in ("inodes", "free_inodes")], [2000, 0])
        self.assertGreater(node.metric("lamppost_kv_disk_free_bytes"), 0)
        self.assert_error(node.call("SET", "order", 2), "MISCONF.*inodes")
        self.assertEqual(node.call("GET", "order"), b"1")
        shutil.rmtree(node.ballast)
        self.assertNotIn("however", self.await_health(node, SAFE))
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
        self.backups = self.a.folder / "backups"
        self.backups.mkdir()
        self.a.call("SET", "id", 100)
        self.backup = self.back_up("2020-01-01")

    def back_up(self, day):
        path = self.backups / f"{day}T000000Z-A.snapshot"
        self.a.cli("snapshot", "save", path)
        return path

    def lose_stores(self, *nodes):
        for node in nodes:
            node.cut_power()
            shutil.rmtree(node.data)

    def start_again(self, *nodes):
        start(*nodes)
        wait_until_in_sync(*self.nodes)
        self.a.cli("health", "--wait", f"{TIMEOUT_S}s")

    def test_the_warning_outlasts_writes_backups_and_restarts_until_a_restore(self):
        self.lose_stores(*self.nodes)
        self.start_again(*self.nodes)
        self.assertEqual(self.a.call("INCR", "id"), 1)
        self.back_up("2020-01-02")
        self.a.stop()
        self.start_again(self.a)
        text = self.await_health(self.b, NEEDS_ATTENTION, "A has started empty")
        self.assertIn(f"'lamppost restore backups/{self.backup.name}'", text)
        self.assertEqual(self.a.metric("lamppost_kv_backup_unrestored"), 1)

        self.lose_stores(*self.nodes)
        PROGRAMS.run("snapshot", "restore", self.backup, "--data-dir", self.a.data, "--id", "A")
        self.start_again(*self.nodes)
        self.assertEqual(self.a.call("GET", "id"), b"100")
        self.await_health(self.b, SAFE)
        self.assertEqual(self.a.metric("lamppost_kv_backup_unrestored"), 0)
        self.backup.unlink()  # Rotation deletes it before the backup of the pair that has started empty.
        self.await_health(self.b, SAFE)

    def test_moving_the_backup_dismisses_the_warning(self):
        self.lose_stores(*self.nodes)
        self.start_again(*self.nodes)
        self.await_health(self.a, NEEDS_ATTENTION, "A has started empty")
        self.a.call("SET", "id", 1)
        self.back_up("2020-01-02")
        self.backup.rename(self.a.folder / self.backup.name)
        self.await_health(self.a, SAFE)

    def test_neither_a_new_disk_nor_deleted_keys_are_an_empty_start(self):
        self.a.call("FLUSHALL")
        self.a.stop()
        self.lose_stores(self.a)
        wait_until_in_sync(self.b)
        self.start_again(self.a)
        self.await_health(self.a, SAFE)
