"""A has served alone, and its store turns up after a force of B. A rescue merges only while that is exact."""

import json
import stat
import subprocess

from tests.support.contents import contents, differing_keys, fill
from tests.support.nodes import PROGRAMS, wait_for
from tests.support.servers import ServerTest, make_primary, wait_until_in_sync
from tests.support.three_hosts import three_hosts, wait_until_protected

NOT_MERGED = 6
MOVE = "LMOVE ready running LEFT RIGHT"


class LostStoreTest(ServerTest):
    def setUp(self):
        self.a, self.b, self.w, _ = self.enterContext(three_hosts("--tombstone-retention", "1s", "--enable-faults"))
        self.store = self.a.folder / "lost"

    def lose_store_of_a(self):
        self.a.cut_power()
        self.a.data.rename(self.store)
        self.b.start()
        self.a.start()
        wait_for("the pair to ask", lambda: all("loss" in node.pair_status() for node in (self.a, self.b)))
        self.b.cli("hand-over", "--force", "--yes", "B")
        make_primary(self.b, [self.a, self.b])

    def wait_until_forgotten(self, keys):
        def is_clean(node):
            status = node.post("lamppost.kv.v1.KvService/Status")
            return int(status.get("keys", 0)) == keys and "tombstones" not in status

        wait_for("the nodes to clean up", lambda: is_clean(self.a) and is_clean(self.b))

    def test_after_writes_of_clients_it_changes_nothing_and_saves_the_keys(self):
        a, b = self.a, self.b
        self.connect(a).pipeline("INCRBY paid 100", "HINCRBY account paid 100", "RPUSH ready 1 2 3", "RPUSH running 0",
                                 "MSET untouched 1 deleted 1")
        b.stop()
        wait_until_in_sync(a)
        self.connect(a).pipeline("INCRBY paid 1000", "HINCRBY account paid 1000", MOVE, "SET new 1", "DEL deleted")
        a.call("SCRIPT", "LOAD", "return 7")  # Neither the summary nor the file has the key of the scripts.
        self.lose_store_of_a()
        client = self.connect(b)
        client.pipeline("INCR paid", "HINCRBY account paid 1", MOVE, MOVE, "LTRIM running 0 0")
        self.wait_until_forgotten(keys=6)
        before = contents(client)

        file = self.folder() / "file"
        summary = b.json("rescue", self.store, file, exit_codes=[NOT_MERGED])
        self.assertEqual(contents(client), before)
        sides = {each["key"]: (each["store"], each["nodes"]) for each in summary["values"]}
        self.assertEqual(list(sides), ["account", "paid", "ready", "running", "new"])
        self.assertEqual([side["value"] for side in sides["paid"]], ["1100", "101"])
        self.assertEqual([side["elements"] for side in sides["running"]], [["0", "1"], ["0"]])
        self.assertEqual([each["key"] for each in summary["deletions"]], ["deleted"])
        lines = file.read_text().splitlines()
        self.assertEqual([json.loads(line) for line in lines], [store for store, _ in sides.values()])
        self.assertEqual(stat.S_IMODE(file.stat().st_mode), 0o600)
        b.cli("rescue", self.store, file, exit_codes=[2])

        folder = self.folder()
        result = subprocess.run([PROGRAMS.cli, "--node", a.address, "rescue", self.store], cwd=folder, text=True,
                                capture_output=True, check=False)
        self.assertEqual(result.returncode, NOT_MERGED, result.stderr)
        self.assertRegex(result.stdout, '(?s)nothing was changed.*paid\n +store: "1100"\n +nodes: "101".*overwrites')
        self.assertEqual([path.read_text() for path in folder.glob("rescued-*.jsonl")], [file.read_text()])
        b.cli("load", "-", stdin=lines[-1] + "\n")
        self.assertEqual(contents(client), {**before, b"new": b"1"})

    def test_replica_has_the_merged_writes_when_it_takes_over(self):
        a, b = self.a, self.b
        a.call("SET", "ids", 10)
        b.stop()
        wait_until_in_sync(a)
        self.connect(a).pipeline("INCRBY ids 100", "SET rescued yes")
        sha = a.call("SCRIPT", "LOAD", "return 7")
        self.lose_store_of_a()
        wait_until_protected(a, b)
        summary = b.json("rescue", self.store)
        self.assertEqual((summary["outcome"], summary["keys"]), ("merged", 2))
        self.assertEqual(a.json("rescue", self.store)["outcome"], "nothing_lacking")
        self.assertIn("A is missing the writes of a rescue", b.log())
        self.assertEqual(b.call("INCR", "ids"), 111)
        wait_until_protected(a, b)
        b.cut_power()
        wait_until_in_sync(a)
        self.assertEqual(a.call("MGET", "ids", "rescued"), [b"111", b"yes"])
        self.assertEqual(a.call("EVALSHA", sha, 0), 7)

    def test_it_warns_while_the_merged_writes_are_on_one_disk(self):
        a, b = self.a, self.b
        b.stop()
        wait_until_in_sync(a)
        a.call("SET", "rescued", "yes")
        self.lose_store_of_a()
        wait_until_protected(a, b)
        a.cut_power()
        result = subprocess.run([PROGRAMS.cli, "--node", b.address, "--timeout", "30s", "rescue", self.store],
                                text=True, capture_output=True, check=False)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("only B may have the rescued writes so far; keep DIR", result.stderr)

    def test_waiting_node_merges_nothing_because_its_peer_may_have_served(self):
        a, b = self.a, self.b
        a.call("RPUSH", "ready", 1)
        b.stop()
        wait_until_in_sync(a)
        self.connect(a).pipeline(MOVE)
        self.lose_store_of_a()
        wait_until_protected(a, b)
        b.stop()
        wait_until_in_sync(a)
        self.connect(a).pipeline(MOVE, "LREM running 1 1")  # The job runs again, and finishes.
        a.stop()
        b.start()
        wait_for("B to ask the witness",
                 lambda: "has allowed A to run without a replica" in b.cli("health", exit_codes=[3, 9]))
        b.cli("rescue", self.store, self.folder() / "file", exit_codes=[3])
        a.start()
        wait_until_protected(a, b)
        b.cli("rescue", self.store, self.folder() / "file", exit_codes=[NOT_MERGED])
        self.assertEqual(a.call("KEYS", "*"), [])

    def test_without_writes_of_clients_it_merges_exactly_although_the_nodes_have_cleaned_up(self):
        a, b = self.a, self.b
        make_primary(b, [a, b])
        wait_until_protected(a, b)
        client = self.connect(b)
        fill(client, large=0)
        client.pipeline("INCRBY paid 100", "RPUSH ready 1 2 3", "SET deleted 1", "HSET session a 1", "INCR limit",
                        "HSET replaced a 1", "SET cached 1", "RPUSH queue 1")
        self.w.stop()  # B must not serve alone.
        # B fails with a write that it has not acknowledged, and before it has removed the empty queue.
        client.pipeline(*(f"EXPIRE {key} 6" for key in ("session", "limit", "replaced", "cached")), "LPOP queue")
        b.post("lamppost.kv.v1.AdminService/SetLinkFault", fault={"to": "A", "cut": True})
        client.send(b"SET unacknowledged 1\r\n")
        wait_for("B to store the write", lambda: b.own_value("unacknowledged") == "1")
        b.kill()
        self.w.start()
        wait_until_in_sync(a)
        client = self.connect(a)
        client.pipeline("INCRBY paid 1000", MOVE, "DEL deleted", "HSET session b 2", "PERSIST session", "INCR limit",
                        "PERSIST limit", "SET replaced 1", "RPUSH queue 2", "HDEL small:hash a", "SADD small:set 1",
                        "LPOP small:list", "ZADD small:zset 1 a", "XADD small:stream 3-0 a b",
                        *(("SET", f"large{i}", "x" * 200_000) for i in range(5)))
        expected = {**contents(client), b"unacknowledged": b"1"}
        expected.pop(b"cached", None)
        self.lose_store_of_a()
        self.wait_until_forgotten(keys=11)

        summary = a.json("rescue", self.store)  # A is the replica.
        self.assertEqual((summary["outcome"], summary["file"]), ("merged", None))
        for node in b, a:
            make_primary(node, [a, b])
            self.assertEqual(differing_keys(contents(self.connect(node)), expected), [])
        self.assertEqual(self.connect(a).pipeline("INCR paid", "TTL session", "EXPIRETIME small:stream"),
                         [1101, -1, 9999999999])
        self.assertRegex(b.cli("rescue", self.store), "already have every readable write.*\nunreadable: 0 keys")
