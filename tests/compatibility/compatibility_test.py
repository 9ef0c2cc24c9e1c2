"""The programs of this checkout read the fixtures of every release in this folder. record.py describes the fixtures.

The tests of messages need grpcio.
"""

import contextlib
import importlib.util
import json
import pathlib
import socket
import subprocess
import unittest
import unittest.mock

from tests.compatibility.contents import CLUSTER, WITNESS, WITNESS_PORT, answer_to, contents_of, pair_contents_of
from tests.support.nodes import (PROGRAMS, TIMEOUT_S, FunctionServer, Node, reserve_port, start, temporary_folder,
                                 wait_for, wait_until_converged)
from tests.support.servers import RedisNode, logs_after_failure, make_primary, wait_until_in_sync

needs_grpc = unittest.skipUnless(importlib.util.find_spec("grpc"), "needs grpcio")


def claim_witness_port():
    """Returns a socket that keeps other runs of this test from the port, or None."""
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    with contextlib.suppress(OSError):
        claim.bind(f"\0lamppost-test-port-{WITNESS_PORT}")
        return claim
    claim.close()
    return None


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

    def unpack_pair(self):
        """Starts the witness. Returns the former primary and its replica, which do not run yet."""
        self.enterContext(wait_for("the port of the witness", claim_witness_port))
        witness = self.enterContext(Node("W", "--as-witness", port=WITNESS_PORT))
        p, q = (self.enterContext(RedisNode(name, "--cluster", CLUSTER, *WITNESS)) for name in "PQ")
        p.options += ["--peers", q.address]
        q.options += ["--peers", p.address]
        for server, name in (witness, "witness"), (p, "primary"), (q, "replica"):
            self.unpack(f"{name}.tar.gz", server)
        start(witness)
        return p, q

    def test_replica_takes_over_by_the_record_and_the_primary_undoes_its_write(self):
        p, q = self.unpack_pair()
        start(q)
        self.assertEqual(pair_contents_of(q), self.expected["pair"])
        self.assert_retries_are_recognised(q, self.expected["pair_retries"])
        start(p)
        wait_until_converged([p, q])
        self.assertEqual([p.own_value("log/once"), p.own_value("new")], ["x", None])
        self.assertIn("unconfirmed", p.cli("conflicts"))
        make_primary(p, [p, q])
        self.assertEqual(pair_contents_of(p), self.expected["pair"])
        self.assert_retries_are_recognised(p, self.expected["pair_retries"])

    @needs_grpc
    def test_primary_runs_the_forwarded_call_and_the_tunnel(self):
        from tests.compatibility import pair_links

        p, q = self.unpack_pair()
        start(p, q)
        make_primary(p, [p, q])
        self.assertEqual(pair_links.forward(self.expected["forwarded"], q), "UNAVAILABLE", "no call moves twice")
        self.assertEqual(pair_links.forward(self.expected["forwarded"], p), "OK")
        self.assertRegex(pair_links.tunnel(self.expected["tunnel"], p), rb"(?s)^\*....:10\r\n.*\+OK\r\n\0{4}$")
        self.assertEqual(p.call("MGET", "forwarded", "tunnelled"), [b"10", b"10"])

    @needs_grpc
    def test_empty_node_follows_the_heartbeat_and_applies_the_syncs_of_the_primary(self):
        from tests.compatibility import pair_links, sync_links

        primary = f"127.0.0.1:{reserve_port()}"
        [answer], [heartbeat], requests = (sync_links.read_messages(self.fixtures / f"pair-{name}.hex")
                                           for name in ("answer", "heartbeat", "sync"))
        q = self.enterContext(RedisNode("Q", "--cluster", CLUSTER, "--peers", primary))
        with pair_links.playing_primary(primary, answer, heartbeat, q), logs_after_failure(q.start()):
            wait_for("Q to follow P", lambda: q.roles().primary == "P")
            self.assertEqual((q.roles().epoch, q.roles().in_sync), (self.expected["pair_epoch"], {"P", "Q"}))
            refusals = sync_links.replay(q.address, int(q.json("status")["incarnation"]), requests, TIMEOUT_S)
            self.assertEqual(refusals, [None] * len(requests))
        wait_for("Q to miss P", lambda: q.roles().primary is None)
        q.cli("hand-over", "--force", "Q", "--yes")
        wait_until_in_sync(q)
        self.assertEqual(pair_contents_of(q), self.expected["pair_synced"])
        self.assert_retries_are_recognised(
            q, [retry for retry in self.expected["pair_retries"] if not retry["request"][1].startswith("log/")])

    def test_backup_of_the_pair_can_be_restored(self):
        node = self.enterContext(RedisNode("P", "--cluster", CLUSTER))
        PROGRAMS.run("snapshot", "restore", self.fixtures / "pair.snap", "--data-dir", node.data, "--id", "P")
        start(node)
        self.assertEqual(pair_contents_of(node), self.expected["pair"])

    def test_snapshot_can_be_restored(self):
        node = self.enterContext(Node("A", "--cluster", CLUSTER))
        PROGRAMS.run("snapshot", "restore", self.fixtures / "node.snap", "--data-dir", node.data, "--id", "A")
        start(node)
        self.assertEqual(contents_of(node), self.expected["node"])

    @needs_grpc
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


@needs_grpc
class RecorderTest(unittest.TestCase):
    def test_only_the_fixtures_of_candidates_are_replaced(self):
        from tests.compatibility import record

        def record_version(version):
            program = work / "package/bin/lamppost-kv"
            program.parent.mkdir(parents=True, exist_ok=True)
            program.write_text(f"#!/bin/sh\necho lamppost-kv {version}\n")
            program.chmod(0o755)
            subprocess.run(["tar", "-cf", "package.tar", "package"], cwd=work, check=True)
            record.main(work / "package.tar", work / "fixtures")
            return {path.parent.name: path.read_text() for path in work.glob("fixtures/*/expected.json")}

        work, texts = self.enterContext(temporary_folder()), iter("abcde")
        self.enterContext(unittest.mock.patch.object(
            record, "record", lambda _, folder: (folder / "expected.json").write_text(next(texts))))
        self.assertEqual(record_version("1.0.0-rc.1"), {"1.0.0-rc.1": "a"})
        self.assertEqual(record_version("1.0.0-rc.1"), {"1.0.0-rc.1": "b"})
        self.assertEqual(record_version("1.0.0"), {"1.0.0": "c"})
        with self.assertRaisesRegex(SystemExit, "the fixtures of a release never change"):
            record_version("1.0.0")
        self.assertEqual(record_version("1.1.0-rc.1"), {"1.0.0": "c", "1.1.0-rc.1": "d"})


def load_tests(loader, suite, _):
    releases = sorted(path.parent for path in pathlib.Path(__file__).parent.glob("*/expected.json"))
    assert releases, "there are no fixtures"
    for release in releases:
        case = type(f"Release {release.name}", (FixtureTests, unittest.TestCase), {"fixtures": release})
        suite.addTests(loader.loadTestsFromTestCase(case))
    return suite
