"""A pair whose only copy of acknowledged writes is lost waits for the operator, and all others recover by themselves."""

import shutil

from tests.support.disk import Disk
from tests.support.nodes import NOT_SERVED, start, wait_for, wait_until_converged
from tests.support.resp import is_refusal
from tests.support.servers import make_primary, wait_until_in_sync
from tests.witness.witness_test import WitnessTest, cluster_id_of, record_at

HASHES, FIELDS, VALUE_BYTES = 300, 4, 15_000


def restore(node, backup, *options):
    node.empty_disk()
    node.programs.run("snapshot", "restore", backup, "--data-dir", node.data, "--id", node.id, *options)


class LossTest(WitnessTest):
    def assert_waits_until_forced(self, survivor, emptied, loss):
        for node in survivor, emptied:
            self.wait_until_refused(node, loss)
        for node in survivor, emptied:
            for verb in "health", "status":
                self.assertRegex(node.cli(verb, exit_codes=[NOT_SERVED]), f"(?s){loss}.*--force {survivor.id}")
        self.assertIn(f"{survivor.id} has the remaining data",
                      self.failure_of(emptied, "hand-over", "--force", "--yes", emptied.id))
        self.assertIn(loss, self.failure_of(survivor, "hand-over", "--force", survivor.id))
        self.assertTrue(is_refusal(survivor.call("INCR", "id")))
        emptied.cli("hand-over", "--force", "--yes", survivor.id)


class NamedStoreTest(LossTest):
    def give_ids_at_a_alone(self, *options):
        """Returns a backup from the time in between. Both nodes are down afterwards."""
        a, b, w = self.start_hosts(*options)
        a.call("INCR", "id")
        b.kill()
        self.wait_until_served(a, "from the loss of the replica until the primary serves", 5)
        self.assertEqual(a.call("INCR", "id"), 2)
        backup = self.folder() / "backup"
        a.cli("snapshot", "save", backup)
        self.assertEqual((a.call("INCR", "id"), record_at(w)), (3, ["A"]))
        a.kill()
        return backup

    def test_an_empty_disk_waits_for_the_operator(self):
        self.give_ids_at_a_alone()
        self.a.empty_disk()
        self.a.start()
        self.b.start()
        self.assert_waits_until_forced(self.b, self.a, "A has lost its store, and with it any writes")
        self.assert_after_recovery(self.b, id="1")

    def test_a_backup_waits_for_the_operator_and_then_counts(self):
        backup = self.give_ids_at_a_alone()
        restore(self.a, backup, "--same-cluster")
        self.a.start()
        self.b.start()
        self.assert_waits_until_forced(self.b, self.a, "A has lost its store, and with it any writes")
        self.assert_after_recovery(self.b, id="2")

    def test_the_store_that_returns_after_all_ends_the_wait(self):
        self.give_ids_at_a_alone()
        a, b, aside = self.a, self.b, self.folder() / "aside"
        shutil.move(a.data, aside)
        a.start()
        b.start()
        self.wait_until_refused(b, "A has lost its store")
        a.empty_disk()
        shutil.move(aside, a.data)
        a.start()
        self.assert_after_recovery(id="3")

    def test_a_new_cluster_from_a_backup_needs_no_operator(self):
        backup = self.give_ids_at_a_alone()
        restore(self.a, backup)
        self.b.empty_disk()
        start(self.a, self.b)
        self.assert_after_recovery(id="2")

    def test_a_store_with_a_new_name_needs_no_operator(self):
        self.give_ids_at_a_alone("--durability", "interval")
        self.a.cut_power()
        self.b.empty_disk()
        start(self.a, self.b)
        self.assert_after_recovery()


class BothDisksTest(LossTest):
    def lose_both_disks(self):
        for node in self.a, self.b:
            node.freeze()
        for node in self.a, self.b:
            node.empty_disk()
        for node in self.a, self.b:
            node.start()

    def test_the_pair_waits_each_time_until_a_force_or_a_restore(self):
        # A call to the witness must not time out on a slow machine, because a new pair would then start.
        a, b, w = self.start_hosts("--failover-timeout", "3s")
        self.assertEqual(a.call("INCR", "id"), 1)
        backup, first_id = self.folder() / "backup", cluster_id_of(a)
        a.cli("snapshot", "save", backup)
        self.lose_both_disks()
        self.assert_waits_until_forced(a, b, "both nodes have lost their stores")
        self.assert_after_recovery(id=None)

        self.lose_both_disks()
        self.wait_until_refused(a, "both nodes have lost their stores")
        restore(b, backup)
        b.start()
        self.assert_after_recovery(id="1")
        self.assertEqual(record_at(w, first_id), ["A", "B"])


class FullSyncTest(LossTest):
    def write_hashes(self, node, letter):
        client = self.connect(node)
        fields = [word for field in range(FIELDS) for word in (field, letter * VALUE_BYTES)]
        for number in range(HASHES):
            client.pipeline("MULTI", f"DEL h{number}", ("HSET", f"h{number}", *fields), "EXEC")

    def test_a_pair_without_a_witness_waits_if_the_source_of_a_full_sync_is_lost(self):
        disk = Disk(self.folder())
        short_disk = "--disk-reserve-bytes", shutil.disk_usage(self.folder()).free // 3
        a, b, _ = self.start_hosts(*short_disk, "--tombstone-retention", "1s", has_witness=False,
                                   environment_of_a=disk.environment)
        make_primary(b, [a, b])
        self.write_hashes(b, "o")
        a.kill()
        wait_for("B to give A up", lambda: "no longer waiting" in b.log())
        self.write_hashes(b, "n")
        self.connect(b).pipeline("SET deleted 1", "DEL deleted")
        wait_for("B to collect the tombstone", lambda: "tombstones" not in b.post("lamppost.kv.v1.KvService/Status"))

        disk.delay(0.9)  # B sends only one window for each fsync.
        starts = a.log().count("initial sync started")
        a.start()
        wait_for("the full Sync to begin", lambda: a.log().count("initial sync started") > starts)
        b.empty_disk()
        disk.delay(0)
        b.start()
        self.assert_waits_until_forced(a, b, "B has lost its store while A was copying")
        self.assertIs(wait_until_in_sync(a, b), a)
        wait_until_converged([a, b])

        b.stop()
        wait_until_in_sync(a)
        a.stop()
        start(a)
