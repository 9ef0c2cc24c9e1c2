"""A pair and its witness with TLS: their rights at each other, and a node that may not serve."""

import subprocess

from tests.support.nodes import PROGRAMS, Node, wait_for
from tests.support.tls_pair import TlsPairTest, info

PREFIX = "lamppost/witness/"
RECORD = PREFIX + "0123456789abcdef"


class TlsWitnessTest(TlsPairTest):
    def setUp(self):
        super().setUp()
        self.certify(self.tls)
        PROGRAMS.run("tls", "init", self.tls, "server/W=127.0.0.1", "user/reader=read")
        self.witness = self.launch(Node("W", "--as-witness", "--listen", "127.0.0.1",
                                        "--access-file", self.tls / "access", *self.files_of("server-W")))
        self.primary, self.replica = self.start_tls_pair("--witness", self.witness.address)
        for node in (self.primary, self.replica):
            wait_for("protection", lambda: node.metric("lamppost_kv_pair_witness_protected"))

    def run_as(self, name, node, *words):
        """Returns both outputs of the command line client."""
        command = [PROGRAMS.cli, "--node", f"https://{node.address}", "--timeout", "30s", *self.files_of(name), *words]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout

    def test_a_node_writes_only_its_record_and_the_witness_has_no_access(self):
        self.assertRegex(self.run_as("node-A", self.witness, "scan", PREFIX), r"A/\w{16} B/\w{16}")
        token = ("--token-file", self.tls / "user-reader.token")
        for name, node, words in [("node-A", self.witness, ("put", "other", "x", "--if-absent")),
                                  ("node-A", self.witness, (*token, "put", RECORD, "x", "--if-absent")),
                                  ("user-reader", self.witness, ("put", RECORD, "x", "--if-absent")),
                                  ("node-A", self.primary, ("put", RECORD, "x", "--if-absent")),
                                  ("server-W", self.primary, ("get", "x"))]:
            self.assertIn("ROLE_MISSING", self.run_as(name, node, *words), (name, words))
        self.assertIn("SHAPE_MISMATCH",
                      self.run_as("user-ops", self.primary, "member", "add", "127.0.0.1:1", "--id", "C"))

    def test_the_role_read_suffices_for_the_verdict(self):
        self.assertRegex(self.run_as("user-reader", self.replica, "health", "--wait", "60s"),
                         "^Healthy: .*automatic failover is ready")

    def test_the_witness_grants_a_claim(self):
        self.assertEqual(self.log_in(self.primary).call("SET", "k", "v"), "OK")
        self.primary.kill()
        wait_for("the replica to serve", lambda: self.log_in(self.replica).call("GET", "k") == b"v")

    def test_a_survivor_without_its_witness_refuses_clients_until_it_is_forced(self):
        survivor = self.replica
        force = ("hand-over", "--force", "--yes", survivor.id)
        self.assertEqual(self.log_in(survivor).call("SET", "k", "v"), "OK")
        self.assertIn("MEMBER_IS_LIVE", self.run_as("user-ops", survivor, *force))
        self.witness.kill()
        self.primary.kill()
        wait_for("the refusal", lambda: info(self.log_in(survivor))["loading"] == "1")

        client = self.log_in(survivor)
        self.assertEqual(client.call("SELECT", 0), "OK")
        for reply in client.pipeline("PING", "GET k", "DEL k", "PUBLISH c m", "DBSIZE"):
            self.assert_error(reply, "LOADING .*the witness .* does not respond")
        lines = info(client)
        self.assertEqual((lines["lamppost_witness_protected"], lines.get("db0")), ("0", None))
        self.assert_error(self.connect(survivor).call("GET", "k"), "NOAUTH")

        self.assertIn(f"OK primary {survivor.id}", self.run_as("user-ops", survivor, *force))
        self.assertRaises(ConnectionError, client.call, "PING")
        survivor.kill()
        survivor.start()
        wait_for("the node to serve again", lambda: self.log_in(survivor).call("GET", "k") == b"v")
