"""The programs of this checkout read the fixtures of every release in this folder. record.py describes the fixtures.

The test of Sync messages needs grpcio.
"""

import importlib.util
import json
import pathlib
import subprocess
import unittest

from tests.compatibility.contents import CLUSTER, answer_to, contents_of, elements_of
from tests.support.nodes import PROGRAMS, TIMEOUT_S, FunctionServer, Node, reserve_port, start, wait_for


class FixtureTests:
    """The tests of one release. load_tests sets `fixtures` to its folder."""

    maxDiff = None
    fixtures = None

    def setUp(self):
        self.expected = json.loads((self.fixtures / "expected.json").read_bytes())

    def unpack(self, archive, server):
        server.data.mkdir()
        subprocess.run(["tar", "-xmf", self.fixtures / archive, "-C", server.data], check=True)

    def assert_retries_are_recognised(self, server, retries):
        for retry in retries:
            self.assertEqual(answer_to(server, retry["request"]), {**retry["answer"], "replayed": True})

    def test_node_opens_the_data_directory(self):
        node = self.enterContext(Node("A", "--cluster", CLUSTER))
        self.unpack("node.tar.gz", node)
        start(node)
        self.assertEqual(contents_of(node), self.expected["node"])
        self.assert_retries_are_recognised(node, self.expected["node_retries"])
        visits = int(node.json("get", "visits")["value"])
        self.assertEqual(int(node.json("incr", "visits")["value"]), visits + 1)

    def test_node_of_a_pair_opens_the_data_directory(self):
        if "pair" not in self.expected:
            self.skipTest("the stores of this release have no shape")
        node = self.enterContext(Node("P", "--cluster", CLUSTER, "--pair"))
        self.unpack("pair.tar.gz", node)
        start(node)
        self.assertEqual(elements_of(node), self.expected["pair"])

    def test_snapshot_can_be_restored(self):
        node = self.enterContext(Node("A", "--cluster", CLUSTER))
        PROGRAMS.run("snapshot", "restore", self.fixtures / "node.snap", "--data-dir", node.data, "--id", "A")
        start(node)
        self.assertEqual(contents_of(node), self.expected["node"])

    @unittest.skipUnless(importlib.util.find_spec("grpc"), "needs grpcio")
    def test_node_applies_the_sync_messages(self):
        from tests.compatibility import sync_links

        sender = f"127.0.0.1:{reserve_port()}"
        [answer] = sync_links.read_messages(self.fixtures / "answer.hex")
        self.enterContext(sync_links.answering(sender, answer))
        node = self.enterContext(Node("D", "--cluster", CLUSTER, "--peers", sender))
        node.start()

        def incarnation_once_linked():
            status = node.json("status")
            return any(peer["node_id"] == "A" for peer in status["peers"]) and int(status["incarnation"])

        incarnation = wait_for("D to reach A and to choose an incarnation", incarnation_once_linked)
        requests = sync_links.read_messages(self.fixtures / "sync.hex")
        refusals = sync_links.replay(node.address, incarnation, requests, TIMEOUT_S)
        self.assertEqual(refusals, [None] * len(requests), node.log())
        self.assertEqual(contents_of(node), self.expected["synced"])

    def test_function_server_opens_the_request_store(self):
        server = self.enterContext(FunctionServer("--id", "R"))
        self.unpack("rpc.tar.gz", server)
        start(server)
        self.assert_retries_are_recognised(server, self.expected["rpc_retries"])


def load_tests(loader, suite, _):
    releases = sorted(path.parent for path in pathlib.Path(__file__).parent.glob("*/expected.json"))
    assert releases, "there are no fixtures"
    for release in releases:
        case = type(f"Release {release.name}", (FixtureTests, unittest.TestCase), {"fixtures": release})
        suite.addTests(loader.loadTestsFromTestCase(case))
    return suite
