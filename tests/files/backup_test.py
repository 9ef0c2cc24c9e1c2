"""Tests the metric behind the alert LamppostBackupMissing."""

import os
import unittest

from tests.support.nodes import Node, start

METRIC = "lamppost_kv_last_backup_seconds"


class BackupTest(unittest.TestCase):
    def test_only_a_stored_backup_counts(self):
        node, unwatched = self.enterContext(Node("A", "--backup-dir", "backups")), self.enterContext(Node("B"))
        start(node, unwatched)
        self.assertNotIn(METRIC, unwatched.metrics())
        self.assertEqual(node.metrics()[METRIC], 0)
        backups = node.folder / "backups"
        backups.mkdir()
        node.cli("put", "x", 1)
        for name, seconds in ("a.snapshot", 2000), ("b.snapshot", 1000):
            node.cli("snapshot", "save", backups / name)
            os.utime(backups / name, (seconds, seconds))
        node.cli("snapshot", "save", "/dev/full", exit_codes=[3])
        (backups / "empty.snapshot").touch()
        (backups / "unfinished.snapshot.1").write_text("a part")
        self.assertEqual(node.metric(METRIC), 2000)
