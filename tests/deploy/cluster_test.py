"""A cluster of three hosts under network cuts, kills, power failures, a full disk and an upgrade.

Afterwards every node has every acknowledged write, and all nodes have the same contents.
"""

import json
import os
import tempfile
import unittest

import hosts
from cluster import DEB, NAMES, ClusterTestCase, Load
from package_test import newer_package


class ClusterTest(ClusterTestCase):
    def tearDown(self):
        self.cluster.hosts.heal()

    def load(self):
        load = Load(self.cluster)
        self.addCleanup(load.stop)
        self.await_more_writes(load)
        return load

    def await_more_writes(self, load):
        goal = len(load.acknowledged) + 15
        hosts.wait_for("the cluster to accept writes", lambda: len(load.acknowledged) >= goal, 60)

    def check_nothing_is_lost(self, load):
        self.await_more_writes(load)
        load.stop()
        self.cluster.await_converged()
        for node in NAMES:
            code, out = self.cluster.command([node], ["dump", "-"])
            self.assertEqual(code, 0)
            stored = {line["key"]: line["value"] for line in map(json.loads, out.splitlines())}
            lost = {key for key, value in load.acknowledged.items() if stored.get(key) != value}
            self.assertEqual(lost, set(), f"{node} lacks some of the {len(load.acknowledged)} acknowledged writes")

    def await_active(self, node):
        hosts.wait_for(f"node {node} to be active again", lambda: self.cluster.is_active(node), 60)

    def test_scenario_a_session_waits_for_a_delayed_write(self):
        cluster = self.cluster
        cluster.put("A", "scenario/x", "old", "--replicas", "3")
        cluster.cut_off("C")
        with tempfile.TemporaryDirectory() as work:
            session = os.path.join(work, "session")
            cluster.put("A", "scenario/x", "new", "--session", session)
            self.assertEqual(cluster.get("C", "scenario/x"), "old")
            self.assertIsNone(cluster.get("C", "scenario/x", "--session", session, "--timeout", "1s"))
            cluster.hosts.heal()
            self.assertEqual(cluster.get("C", "scenario/x", "--session", session, "--timeout", "30s"), "new")

    def test_scenario_b_nodes_agree_on_the_winner_and_list_the_loser(self):
        cluster = self.cluster
        for node in NAMES:
            cluster.cut_off(node)
        cluster.put("A", "scenario/color", "red")
        cluster.put("B", "scenario/color", "blue")
        self.assertEqual(cluster.get("A", "scenario/color"), "red")
        self.assertEqual(cluster.get("B", "scenario/color"), "blue")
        cluster.hosts.heal()
        cluster.await_converged()
        winners = {cluster.get(node, "scenario/color") for node in NAMES}
        self.assertEqual(len(winners), 1)
        loser = ({"red", "blue"} - winners).pop()
        for node in NAMES:
            code, out = cluster.command([node], ["conflicts", "scenario/color", "-o", "json"])
            self.assertEqual(code, 0)
            self.assertIn(f'"{loser}"', out, node)

    def test_scenario_c_isolated_node_catches_up_with_writes_and_deletions(self):
        cluster = self.cluster
        cluster.put("A", "scenario/gone", "here", "--replicas", "3")
        cluster.cut_off("C")
        for i in range(6):
            cluster.put("AB"[i % 2], f"scenario/item-{i}", str(i))
        self.assertEqual(cluster.command(["B"], ["del", "scenario/gone"])[0], 0)
        self.assertEqual(cluster.get("C", "scenario/gone"), "here")
        cluster.hosts.heal()
        cluster.await_converged()
        for node in NAMES:
            self.assertIsNone(cluster.get(node, "scenario/gone"))
            self.assertEqual(cluster.get(node, "scenario/item-5"), "5")

    def test_killed_nodes_restart_automatically(self):
        load = self.load()
        for node in NAMES:
            self.cluster.host(node).run(f"systemctl kill -s KILL lamppost-kv@{node}")
            self.await_active(node)
        self.check_nothing_is_lost(load)

    def test_hosts_recover_from_a_power_failure(self):
        load = self.load()
        for node in ["B", "C"]:
            self.cluster.host(node).power_off()
            self.await_more_writes(load)
            self.cluster.host(node).boot()
            self.await_active(node)
        self.check_nothing_is_lost(load)

    def test_full_disk_rejects_writes_until_there_is_space(self):
        cluster = self.cluster
        load = self.load()
        filler = os.path.join(cluster.hosts.disk(NAMES["B"]), "filler")
        try:
            with open(filler, "wb") as file:
                while True:
                    file.write(b"\0" * (1 << 20))
                    file.flush()
        except OSError:
            pass
        hosts.wait_for(
            "node B to reject writes", lambda: cluster.command(["B"], ["put", "full", "1", "--timeout", "1s"])[0] != 0
        )
        self.assertEqual(cluster.command(["A"], ["put", "full", "1"])[0], 0)
        self.await_more_writes(load)
        os.remove(filler)
        self.await_active("B")
        hosts.wait_for(
            "node B to accept writes", lambda: cluster.command(["B"], ["put", "full", "2", "--timeout", "1s"])[0] == 0
        )
        self.check_nothing_is_lost(load)

    def test_host_by_host_upgrade_loses_no_writes(self):
        cluster = self.cluster
        newer = os.path.join(self.cluster.hosts.disk(NAMES["A"]), "..", "newer.deb")
        newer_package(newer)
        load = self.load()
        for node in NAMES:
            cluster.host(node).copy_in(newer, DEB)
            cluster.host(node).run(f"dpkg -i {DEB}")
            self.assertTrue(cluster.is_active(node), "dpkg must wait until the node serves again")
        self.check_nothing_is_lost(load)
        for node in NAMES:
            self.assertIn("+later", cluster.host(node).run("dpkg-query -W lamppost"))


if __name__ == "__main__":
    unittest.main()
