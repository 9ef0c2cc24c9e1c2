"""The programs of this checkout read the fixtures of every release in this folder. record.py describes the fixtures.

LAMPPOST_PROGRAMS lists the three programs, separated by colons. The test of Sync messages needs grpcio.
"""

import contextlib
import importlib.util
import json
import os
import pathlib
import subprocess
import tempfile
import unittest

from tests.compatibility.contents import CLUSTER, answer_to, contents_of
from tests.compatibility.nodes import FunctionServer, Node, Programs, start
from tests.redis.resp import TIMEOUT_S
from tests.redis.servers import reserve_port, wait_for

PROGRAMS = Programs(os.environ["LAMPPOST_PROGRAMS"].split(":"))


class FixtureTests:
    """The tests of one release. load_tests sets `fixtures` to its folder."""

    maxDiff = None
    fixtures = None

    def setUp(self):
        self.stack = contextlib.ExitStack()
        self.addCleanup(self.stack.close)
        self.folder = self.stack.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR")))
        self.expected = json.loads((self.fixtures / "expected.json").read_bytes())

    def new(self, kind, server_id, *options):
        server = kind(self.folder, server_id, reserve_port(), options)
        self.stack.callback(server.kill)
        return server

    def start_from(self, archive, server):
        server.data.mkdir()
        subprocess.run(["tar", "-xmf", self.fixtures / archive, "-C", server.data], check=True)
        start(PROGRAMS, server)

    def assert_retries_are_recognised(self, server, retries):
        for retry in retries:
            self.assertEqual(answer_to(server, retry["request"]), {**retry["answer"], "replayed": True})

    def test_node_opens_the_data_directory(self):
        node = self.new(Node, "A", "--cluster", CLUSTER)
        self.start_from("node.tar.gz", node)
        self.assertEqual(contents_of(node), self.expected["node"])
        self.assert_retries_are_recognised(node, self.expected["node_retries"])
        visits = int(node.run("get", "visits")["value"])
        self.assertEqual(int(node.run("incr", "visits")["value"]), visits + 1)

    def test_snapshot_can_be_restored(self):
        node = self.new(Node, "A", "--cluster", CLUSTER)
        PROGRAMS.run("snapshot", "restore", self.fixtures / "node.snap", "--data-dir", node.data, "--id", "A")
        start(PROGRAMS, node)
        self.assertEqual(contents_of(node), self.expected["node"])

    @unittest.skipUnless(importlib.util.find_spec("grpc"), "needs grpcio")
    def test_node_applies_the_sync_messages(self):
        from tests.compatibility import sync_links

        sender = f"127.0.0.1:{reserve_port()}"
        [answer] = sync_links.read_messages(self.fixtures / "answer.hex")
        self.stack.enter_context(sync_links.answering(sender, answer))
        node = self.new(Node, "D", "--cluster", CLUSTER, "--peers", sender)
        node.launch(PROGRAMS)

        def incarnation_once_linked():
            status = node.run("status")
            return any(peer["node_id"] == "A" for peer in status["peers"]) and int(status["incarnation"])

        incarnation = wait_for("D to reach A and to choose an incarnation", incarnation_once_linked)
        requests = sync_links.read_messages(self.fixtures / "sync.hex")
        refusals = sync_links.replay(node.address, incarnation, requests, TIMEOUT_S)
        self.assertEqual(refusals, [None] * len(requests), node.log())
        self.assertEqual(contents_of(node), self.expected["synced"])

    def test_function_server_opens_the_request_store(self):
        server = self.new(FunctionServer, "R")
        self.start_from("rpc.tar.gz", server)
        self.assert_retries_are_recognised(server, self.expected["rpc_retries"])


def load_tests(loader, suite, _):
    releases = sorted(path.parent for path in pathlib.Path(__file__).parent.glob("*/expected.json"))
    assert releases, "there are no fixtures"
    for release in releases:
        case = type(f"Release {release.name}", (FixtureTests, unittest.TestCase), {"fixtures": release})
        suite.addTests(loader.loadTestsFromTestCase(case))
    return suite
