"""Adds a witness to the hosts of docs/two-hosts.md, and runs the procedures with a witness of docs/operations.md."""

import json
import os
import shutil
import unittest

import hosts
from cluster import CACHE, NAMES
from procedures import blocks_of, perform
from two_hosts_test import LIMIT_S, NODES, TwoHosts

WITNESS = "lp-w"
# The variables that docs/two-hosts.md exports.
LOG_IN = "export LAMPPOST_TLS_CA=/root/tls/ca.crt LAMPPOST_TOKEN_FILE=/root/tls/user-ops.token\n"


class WitnessedHosts(TwoHosts):
    def host(self, node):
        return self.hosts[WITNESS] if node == "W" else super().host(node)

    def perform(self, block):
        return perform(self, block.replace("# at A\n", "# at A\n" + LOG_IN), NODES, witness="W")

    def operate(self, section):
        return self.perform("".join(blocks_of("operations", section)))

    def add_witness(self):
        certificate, installation = blocks_of("two-hosts", "Add a witness")
        self.host("A").run("mv /root/ca.key /root/tls")
        self.perform(certificate)
        source, target = (os.path.join(self.host(node).directory, "root/tls") for node in "AW")
        os.makedirs(target)
        for name in ["ca.crt", "access", "server-W.crt", "server-W.key"]:
            shutil.copy(os.path.join(source, name), target)
        self.perform(installation)
        self.name_witness()

    def name_witness(self, port=8000):
        (block,) = blocks_of("two-hosts", "Name it at the nodes")
        self.perform(block.replace(":8000", f":{port}"))

    def redis_status(self, node):
        return json.loads(self.host(node).ask(LOG_IN + "lamppost -o json status") or "{}").get("redis", {})

    def await_protection(self):
        for node in NODES:
            hosts.wait_for(f"protection at {node}",
                           lambda: self.redis_status(node).get("witness", {}).get("problem") == "", LIMIT_S)

    def await_refusal(self, node):
        hosts.wait_for(f"{node} to refuse", lambda: "LOADING" in "".join(self.redis(node, "GET session:1")), LIMIT_S)


class WitnessTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        try:
            hosts.check_usable()
            test_hosts = hosts.Hosts([*[NAMES[node] for node in NODES], WITNESS], CACHE).__enter__()
        except hosts.Unusable as reason:
            raise unittest.SkipTest(str(reason))
        cls.addClassCleanup(test_hosts.__exit__, None, None, None)
        cls.pair = WitnessedHosts(test_hosts)
        cls.pair.set_up()
        cls.pair.add_witness()

    def setUp(self):
        self.pair.await_protection()

    def test_only_one_host_grants_a_lock_during_a_cut(self):
        pair = self.pair
        primary = pair.redis_status("A")["primary"]
        replica = NODES.replace(primary, "")
        self.addCleanup(pair.hosts.heal)
        pair.hosts.cut(NAMES["A"], NAMES["B"])
        pair.await_refusal(replica)
        pair.await_reply(primary, f"SET lock {primary} NX", "OK")
        self.assertIn("LOADING", pair.redis(replica, f"SET lock {replica} NX")[0])
        pair.hosts.heal()
        pair.await_everywhere("GET lock", primary)

    def test_each_host_may_fail_while_the_status_shows_protection(self):
        pair = self.pair
        for count, (lost, other) in enumerate(["AB", "BA", "WA"], 1):
            pair.await_protection()
            self.assertRegex(pair.operate("Stop a node"), "Served and safe: .*the witness lets either go on alone")
            self.assertEqual(pair.redis(other, "INCR orders"), [str(count)])
            pair.host(lost).power_off()
            try:
                pair.await_reply(other, f"SET without:{lost} 1", "OK")
                hosts.wait_for("the status to show the loss", lambda: pair.redis_status(other)["witness"]["problem"])
            finally:
                pair.host(lost).boot()

    def test_renewal_reaches_all_three_hosts_and_keeps_the_roles(self):
        pair = self.pair
        renewal, *installations = blocks_of("two-hosts", "Renew the certificates")
        epoch = pair.redis_status("A")["epoch"]
        pair.perform(renewal)
        for node, name in ("B", "node-B.crt"), ("W", "server-W.crt"):
            pair.host(node).copy_in(f"{pair.host('A').directory}/root/tls/{name}", f"/root/tls/{name}")
        pair.perform("".join(installations))
        for node in "ABW":
            hosts.wait_for(f"the reload at {node}", lambda: "reloaded certificates and users" in pair.host(node).ask(
                "journalctl -u 'lamppost-kv@*'"), LIMIT_S)
        pair.await_protection()
        self.assertEqual(pair.redis_status("A")["epoch"], epoch)

    def test_application_has_no_access_to_the_witness(self):
        address = self.pair.host("W").address
        answer = self.pair.host("A").ask(
            f"{LOG_IN}lamppost --node {address}:8000 --token-file /root/tls/user-app.token put x 1 2>&1")
        self.assertIn("UNAUTHENTICATED", answer)

    def test_empty_witness_protects_without_a_restart_of_the_nodes(self):
        pair = self.pair
        pair.operate("Replace the witness")
        scan = f"{LOG_IN}lamppost --node {pair.host('W').address}:8000 scan ''"
        hosts.wait_for("a new record", lambda: all(f"{node}/" in pair.host("A").ask(scan) for node in NODES), LIMIT_S)
        pair.await_protection()

    def test_witness_can_move_and_be_removed(self):
        pair = self.pair
        pair.host("W").run("""set -e
            sed 's/PORT=8000/PORT=8001/; s/@W/@X/' /etc/lamppost/kv-W.env >/etc/lamppost/kv-X.env
            echo LAMPPOST_KV_TLS_CERT=/etc/lamppost/tls/kv-X.crt >>/etc/lamppost/kv-X.env""")
        pair.host("A").run(f"lamppost tls init /root/tls server/X={pair.host('W').address}")
        for kind in ["crt", "key"]:
            pair.host("W").copy_in(f"{pair.host('A').directory}/root/tls/server-X.{kind}",
                                   f"/etc/lamppost/tls/kv-X.{kind}")
        pair.host("W").run("systemctl start lamppost-kv@X")
        pair.name_witness(port=8001)
        pair.await_protection()
        self.assertRegex(pair.redis_status("B")["witness"]["url"], ":8001$")

        pair.operate("Remove the witness")
        pair.await_everywhere("GET session:1", "alice")
        self.assertEqual([pair.redis_status(node).get("witness") for node in NODES], [None, None])
        pair.host("W").run("systemctl stop lamppost-kv@X && systemctl enable --now lamppost-kv@W")
        pair.name_witness()
        pair.await_protection()

    def lose_b_and_the_witness(self):
        self.pair.host("W").run("systemctl stop lamppost-kv@W")
        self.addCleanup(self.pair.host("W").run, "systemctl start lamppost-kv@W")
        self.pair.host("B").run("systemctl disable --now lamppost-kv@B")
        self.pair.await_refusal("A")

    def test_forced_node_serves_until_its_peer_returns_empty(self):
        pair = self.pair
        force, comeback = blocks_of("operations", "A node is gone for good")
        self.lose_b_and_the_witness()
        pair.perform(force)
        pair.await_reply("A", "SET forced 1", "OK")
        pair.host("A").run("systemctl restart lamppost-kv@A")
        pair.await_reply("A", "GET forced", "1")
        pair.perform(comeback)
        pair.await_everywhere("GET forced", "1")
        self.assertFalse(pair.redis_status("A")["witness"]["forced"])

    def test_empty_peer_makes_force_unnecessary(self):
        self.lose_b_and_the_witness()
        self.pair.perform(blocks_of("operations", "A node is gone for good")[1])
        self.pair.await_everywhere("GET session:1", "alice")

    def test_backup_is_restored_without_a_change_of_the_witness(self):
        pair = self.pair
        pair.host("A").run("systemctl start lamppost-backup")
        self.assertEqual(pair.redis("B", "SET later 1"), ["OK"])
        pair.follow("Restore a backup")
        pair.await_protection()
        pair.await_everywhere("EXISTS later", "0")
        pair.await_everywhere("GET session:1", "alice")


if __name__ == "__main__":
    unittest.main()
