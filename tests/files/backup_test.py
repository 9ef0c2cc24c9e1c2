"""Tests regular backups, and what `health` and the metrics say about them."""

import os
import pathlib
import time
import unittest

from tests.support.nodes import NEEDS_ATTENTION, Node, start, wait_for

METRIC = "lamppost_kv_last_backup_timestamp_seconds"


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


class RotationTest(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node("A", "--backup-dir", "backups"))
        start(self.node)
        self.backups = self.node.folder / "backups"

    def rotate(self, *options, exit_code=0):
        self.node.cli("snapshot", "rotate", self.backups, *options, exit_codes=[exit_code])

    def names(self):
        return sorted(path.name for path in self.backups.iterdir())

    def assert_attention(self, clause):
        sentence = f"^Needs attention: {clause}; A is serving"
        for command in "health", "status":
            self.assertRegex(self.node.cli(command, exit_codes=[NEEDS_ATTENTION]), sentence)
        self.assertRegex(self.node.cli("health", "--wait", "1h"), sentence)

    def test_health_names_an_overdue_backup(self):
        self.node.cli("health")  # Backups are not set up.
        self.backups.mkdir()
        self.node.cli("health")
        long_ago = (time.time() - 40 * 86400,) * 2
        os.utime(self.backups, long_ago)
        self.assert_attention("the first backup of A is overdue")
        self.rotate()
        self.node.cli("health")
        os.utime(self.backups / self.names()[0], long_ago)
        self.assert_attention(r"the backup of A is overdue \(the newest is from .* UTC\)")

    def test_only_the_owner_can_read_a_backup(self):
        self.addCleanup(os.umask, os.umask(0o022))
        self.backups.mkdir()
        self.rotate()
        self.assertEqual((self.backups / self.names()[0]).stat().st_mode & 0o777, 0o600)

    def test_failure_of_the_command_is_a_failed_backup(self):
        self.backups.mkdir()
        copies = self.node.folder / "copies"
        for command in f'cp "$1" {copies}/', f"cp -t {copies}":
            self.rotate("--command", command, exit_code=3)
            self.assert_attention("the latest backup of A has failed")
            self.assertEqual(self.node.metric("lamppost_kv_last_backup_failed"), 1)
            copies.mkdir()
            self.rotate("--command", command)
            self.node.cli("health")
            (copy,) = copies.iterdir()
            self.assertEqual(copy.read_bytes(), (self.backups / copy.name).read_bytes())
            copy.unlink()
            copies.rmdir()

    def test_hanging_command_is_ended_with_its_children(self):
        self.backups.mkdir()
        child = self.node.folder / "child"
        self.rotate("--command", f"timeout 1h sleep 1h & echo $! >{child}; wait # $1", "--command-timeout", "2s",
                    exit_code=3)
        self.assert_attention("the latest backup of A has failed")
        for process_id in child.read_text().split() if child.exists() else []:
            wait_for("the child to end", lambda: not pathlib.Path("/proc", process_id).exists())

    def test_next_backup_removes_the_parts_of_a_killed_one(self):
        self.backups.mkdir()
        for name in "incoming", "incoming.Ab3xYz":
            (self.backups / name).write_text("a part")
        self.rotate()
        self.assertRegex(" ".join(self.names()), r"^\S+Z-A\.empty\.snapshot$")

    def test_extra_backups_displace_no_daily_ones(self):
        self.backups.mkdir()
        self.node.cli("put", "x", 1)
        daily = ["2020-01-02T120000Z.snapshot", "2020-01-20T000000Z-A.snapshot"]
        surplus = ["2020-01-01T000000Z-A.snapshot", "2020-01-02T000000Z-A.snapshot"]
        extra = [f"2020-01-21T00000{second}Z-A.snapshot" for second in range(6)]
        for name in daily + surplus + extra:
            (self.backups / name).write_text("old")
        self.rotate("--keep", 4, "--command", "false", exit_code=3)
        self.assertEqual([name for name in self.names() if name.startswith("2020")], daily + extra[-3:])

    def test_empty_backups_displace_none_with_data(self):
        self.backups.mkdir()
        old = [f"2020-01-0{day}T000000Z.snapshot" for day in (1, 2)]
        for name in [*old, "2020-01-03T000000Z.empty.snapshot", "mine.snapshot"]:
            (self.backups / name).write_text("old")
        self.rotate("--keep", 2)
        *kept, empty, mine = self.names()
        self.assertEqual((kept, mine), (old, "mine.snapshot"))
        self.assertRegex(empty, r"Z-A\.empty\.snapshot$")
        self.node.cli("put", "x", 1)
        self.rotate("--keep", 2)
        *kept, new, mine = self.names()
        self.assertEqual(kept, old[1:])
        self.assertEqual(self.node.cli("snapshot", "verify", self.backups / new, "-o", "raw"), "1\n")
