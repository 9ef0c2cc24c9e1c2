"""A server never starts without acknowledged writes that its write-ahead log has lost, unless the operator agrees."""

import os
import shutil
import unittest

from tests.support.nodes import PROGRAMS, FunctionServer, Node, cluster, start, wait_for, wait_until_converged


def log_of(server):
    return max(server.data.rglob("0*.log"))


class TruncatedLogTest(unittest.TestCase):
    def assert_refuses(self, server, advice):
        known = len(server.log())
        server.start()
        wait_for("the server to decide", lambda: server.process.poll() is not None or server.is_ready())
        self.assertEqual(server.process.poll(), 1)
        self.assertRegex(server.log()[known:], "(?s)DATA_CORRUPT.*" + advice)

    def test_a_single_node_refuses_and_says_how_to_go_on(self):
        for durability, ends in [("sync", [Node.kill]), ("sync", [Node.cut_power]), ("interval", [Node.kill]),
                                 ("interval", [Node.stop, Node.cut_power])]:
            with self.subTest(durability=durability, ends=ends), Node("A", "--durability", durability) as node:
                start(node)
                node.cli("put", "x", "first")
                log = log_of(node)
                first = log.read_bytes()
                node.cli("put", "x", "second")
                for end in ends:
                    end(node)
                whole = log.read_bytes()
                log.unlink()
                self.assert_refuses(node, "rescue --all")
                for rest in b"", whole[:whole.index(b"second")], first.ljust(len(whole), b"\0"), first:
                    log.write_bytes(rest)
                    self.assert_refuses(node, "delete the file LOG_END")
                self.assertIn("an unknown number", PROGRAMS.run("rescue", "--all", node.data, node.folder / "rescued"))
                (node.data / "LOG_END").unlink()
                start(node)
                self.assertEqual(node.cli("get", "x"), "first\n")

    def test_a_restored_snapshot_and_an_older_copy_start(self):
        node = self.enterContext(Node("A"))
        start(node)
        node.cli("put", "x", "old")
        node.cli("snapshot", "save", node.folder / "snapshot")
        node.cli("snapshot", "restore", node.folder / "snapshot", "--data-dir", node.folder / "restored", "--id", "A")
        node.stop()
        shutil.copytree(node.data, node.folder / "copy")
        start(node)
        for name in "copy", "restored":
            node.cli("put", "x", "new")
            node.kill()
            node.data.rename(node.folder / f"before-{name}")
            (node.folder / name).rename(node.data)
            start(node)
            self.assertEqual(node.cli("get", "x"), "old\n")

    def test_a_node_with_a_peer_gets_the_writes_back_and_reports_the_damage(self):
        with cluster("AB") as (a, b):
            a.cli("put", "x", "kept", "--replicas", 2)
            a.kill()
            os.truncate(log_of(a), log_of(a).read_bytes().index(b"kept"))
            start(a)
            wait_until_converged([a, b])
            self.assertEqual(a.cli("get", "x"), "kept\n")
            wait_for("the report of the damage", lambda: a.metric("lamppost_kv_damaged_stores"))

    def test_a_function_server_refuses(self):
        server = self.enterContext(FunctionServer())
        start(server)
        server.cli("call", "echo", "a=1")
        server.kill()
        log = log_of(server)
        whole = log.read_bytes()
        log.unlink()
        self.assert_refuses(server, "move the directory away")
        log.write_bytes(whole[:len(whole) // 2])
        self.assert_refuses(server, "delete the file LOG_END.*runs again")
        log.write_bytes(whole)
        start(server)
