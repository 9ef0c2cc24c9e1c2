"""Runs the procedures of docs/reference/cluster.md on three hosts."""

import unittest

from cluster import NAMES, ClusterTestCase
from procedures import blocks_of, perform


class OperationsTest(ClusterTestCase):
    def test_backup_restores_the_whole_cluster(self):
        restore = "".join(blocks_of("reference/cluster", "Return all nodes to a backup by hand"))
        self.cluster.put("B", "kept", "before", "--replicas", "3")
        self.cluster.host("A").run("systemctl start lamppost-backup")
        self.cluster.put("B", "kept", "after", "--replicas", "3")
        self.cluster.put("B", "later", "1", "--replicas", "3")
        perform(self.cluster, restore)
        self.cluster.await_converged()
        for node in NAMES:
            self.assertEqual(self.cluster.get(node, "kept"), "before")
            self.assertIsNone(self.cluster.get(node, "later"))
            self.cluster.host(node).run(f"rm -r /var/lib/lamppost/kv-{node}.before-*")

    def test_removed_member_can_return(self):
        out, back = blocks_of("reference/cluster", "Remove a member and bring it back")
        self.cluster.put("A", "gone", "1", "--replicas", "3")
        listed = perform(self.cluster, out)
        self.assertIn("removed", listed.lower())
        self.assertEqual(self.cluster.command(["A"], ["del", "gone"])[0], 0)
        perform(self.cluster, back)
        self.cluster.await_converged()
        self.assertIsNone(self.cluster.get("C", "gone"))


if __name__ == "__main__":
    unittest.main()
