"""At a pair, a snapshot has no write that can still be undone."""

import concurrent.futures
import subprocess
import threading

from tests.redis.resp import encode
from tests.redis.servers import RedisNode, ServerTest, make_primary, wait_until_in_sync
from tests.redis.three_hosts import three_hosts, wait_until_protected
from tests.support.nodes import PROGRAMS, TIMEOUT_S, start, wait_for

STATUS = "lamppost.kv.v1.KvService/Status"
WITHOUT_PRIMARY = "NODE_STATE_JOINING", "NODE_STATE_UNRESPONSIVE"


def stored_keys(node):
    """Includes the keys of unconfirmed writes."""
    return int(node.post(STATUS).get("keys", 0))


class BackupTest(ServerTest):
    def jobs_in(self, snapshot):
        with RedisNode("R") as restored:
            PROGRAMS.run("snapshot", "restore", snapshot, "--data-dir", restored.data, "--id", "R")
            start(restored)
            return restored.call("LRANGE", "jobs", 0, -1)

    def saved_jobs(self, node):
        snapshot = self.folder() / "snapshot"
        node.cli("snapshot", "save", snapshot)
        return self.jobs_in(snapshot)

    def assert_refused(self, node):
        """The command prints the first refusal, and then retries."""
        with subprocess.Popen([PROGRAMS.cli, "--node", node.address, "--timeout", f"{TIMEOUT_S}s", "snapshot", "save",
                               self.folder() / "snapshot"], stderr=subprocess.PIPE, text=True) as save:
            is_refused = any("save the snapshot at the other node" in line for line in save.stderr)
            save.kill()
        self.assertTrue(is_refused)

    def test_only_a_node_with_unconfirmed_writes_refuses_while_it_may_not_serve(self):
        a, b, w, router = self.enterContext(three_hosts())
        client = self.connect(a)
        client.call("RPUSH", "jobs", "first", "second")
        with router.cut(a, w):
            with router.cut(b, w), router.cut(a, b):
                client.send(encode("LMOVE", "jobs", "taken", "LEFT", "LEFT"))
                wait_for("A to store the write", lambda: stored_keys(a) == 2)
                self.assert_refused(a)
                self.assertEqual(self.saved_jobs(b), [b"first", b"second"])
                a.kill()
                a.start()
                wait_for("A to start", lambda: a.post(STATUS).get("state") in WITHOUT_PRIMARY)
                self.assert_refused(a)
                a.kill()
            wait_until_in_sync(b)
        a.start()
        wait_until_protected(a, b)
        self.assertEqual(self.saved_jobs(a), [b"first", b"second"])

    def test_a_snapshot_waits_for_its_writes_and_not_for_later_ones(self):
        a, b = nodes = self.start_pair("--failover-timeout", "30s")
        make_primary(a, nodes)
        client, has_saved = self.connect(a), threading.Event()
        a.cli("fault", "cut", "A", "B")
        client.send(encode("RPUSH", "jobs", "first"))
        wait_for("A to store the write", lambda: stored_keys(a) == 1)

        def write(connection):
            while not has_saved.is_set():
                connection.call("INCR", "id")

        with concurrent.futures.ThreadPoolExecutor(5) as pool:
            try:
                writers = [pool.submit(write, self.connect(a)) for _ in range(4)]
                saving = pool.submit(self.saved_jobs, a)
                self.assertRaises(concurrent.futures.TimeoutError, saving.result, timeout=1)
                a.cli("fault", "clear")
                self.assertEqual([saving.result(), self.saved_jobs(a), self.saved_jobs(b)], [[b"first"]] * 3)
            finally:
                has_saved.set()
        for writer in writers:
            writer.result()
