"""Tests the command line with collections of all types and sizes. The Redis port writes and checks them."""

import json
import subprocess

from tests.support.contents import LARGE, contents, differing_keys, fill
from tests.support.nodes import PROGRAMS, wait_for
from tests.support.servers import SPLIT_BRAIN, RedisNode, ServerTest, cut_apart, heal, make_primary


class CopyTest(ServerTest):
    def test_shows_and_copies_all_types_at_any_size(self):
        node = self.start_node()
        fill(self.connect(node))
        node.call("SET", "escaped", "\x01" * (3 << 20))
        self.check_shown(node)
        expected, folder = contents(self.connect(node)), self.folder()
        self.assertEqual(node.json("dump", folder / "dump")["keys"], len(expected))
        self.assertEqual(node.json("snapshot", "save", folder / "snapshot")["keys"], len(expected))
        node.stop()
        self.assertEqual(node.json("rescue", "--all", node.data, folder / "rescued")["keys"], len(expected))

        copy = self.start_node()
        for file in "dump", "rescued":
            copy.call("RPUSH", "large:list", "is replaced")
            copy.cli("load", folder / file)
            self.assertEqual(differing_keys(contents(self.connect(copy)), expected), [], file)
            self.assertEqual(copy.call("EXPIRETIME", "small:stream"), 9999999999)
            copy.call("FLUSHALL")
        restored = self.enterContext(RedisNode("R"))
        PROGRAMS.run("snapshot", "restore", folder / "snapshot", "--data-dir", restored.data, "--id", "R")
        restored.start().wait_until_ready()
        self.assertEqual(differing_keys(contents(self.connect(restored)), expected), [])

    def check_shown(self, node):
        self.assertEqual(node.cli("get", "small:list"), "a\nb\n\\xff\n\nb\n")
        self.assertEqual(node.cli("get", "small:list", "--limit", 2, "-o", "raw"), "a\nb\n")
        self.assertEqual(node.cli("get", "small:zset"), "a     -inf\n\\xff  0.1\n      1e+100\n")
        self.assertEqual(node.cli("get", "small:stream"), "1-1  f=\\xff f=\n")
        self.assertEqual(node.json("get", "small:stream")["elements"], [["1-1", "f", {"data": "/w=="}, "f", ""]])
        self.assertEqual(node.json("get", "empty-stream")["elements"], [])
        self.assertEqual(node.cli("get", "large:list", "--limit", LARGE - 1).encode().splitlines(),
                         node.call("LRANGE", "large:list", 0, -2))
        scores = node.json("get", "large:zset")
        self.assertEqual(scores["collection"], {"type": "sorted set", "size": LARGE})
        self.assertEqual([word.encode() for element in scores["elements"] for word in element],
                         node.call("ZRANGE", "large:zset", 0, -1, "WITHSCORES"))
        self.assertEqual(len(node.cli("map", "get", "large:hash").splitlines()), LARGE)
        self.assertEqual(len(node.json("get", "large:set", "--ttl", "9h")["set"]), LARGE)
        self.assertRegex(node.cli("scan", "large:"), rf"\nlarge:hash +\(map, {LARGE} elements\) ")
        self.assertIn("small:stream = (stream, 1 element)\n", node.cli("explain", "small:stream"))
        self.assertIn("select one with --field", node.cli("explain", "large:set"))
        self.assertEqual(node.cli("watch", "empty", "--from-beginning", "--limit", 1, "-o", "raw"),
                         'put\tempty-stream\t{"type":"stream","size":0}\n')
        sizes = {row["key"]: row["stored_bytes"] for row in node.json("du", "large:")["largest"]}
        self.assertEqual(len(sizes), 5)
        self.assertGreater(min(sizes.values()), 20 * LARGE)

    def test_loads_a_line_that_is_larger_than_a_batch(self):
        node = self.start_node()
        names = [str(i) for i in range(LARGE)]
        lines = [{"key": "set", "set": names, "ttl": "9h"}, {"key": "list", "type": "list", "elements": names}]
        summary = node.json("load", "-", stdin="\n".join(map(json.dumps, lines)))
        self.assertEqual(summary["lines_written"], 2)
        self.assertEqual([node.call("SCARD", "set"), node.call("LINDEX", "list", -1)], [LARGE, names[-1].encode()])
        self.assertGreater(node.call("TTL", "set"), 0)

    def test_commands_on_fields_refuse_a_sorted_set(self):
        node = self.start_node()
        node.call("ZADD", "k", 1, "m")
        self.assert_refused(node, "map get k", "read it with get")
        self.assert_refused(node, "explain k --field m", "WRONG_TYPE")

    def assert_refused(self, node, command, error):
        with self.assertRaisesRegex(AssertionError, f"exits with 3: .*{error}"):
            node.cli(*command.split())

    def test_an_emptied_collection_is_reported_as_deleted_once(self):
        node = self.start_node()
        subscriber = self.connect(node)
        subscriber.call("SUBSCRIBE", "__keyspace@0__:k")
        node.call("RPUSH", "k", "x")
        command = [PROGRAMS.cli, "--node", node.address, "watch", "k", "--from-beginning", "--limit", "3", "-o", "raw"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
            try:
                events = [watch.stdout.readline()]
                node.call("LPOP", "k")
                events.append(watch.stdout.readline())
                wait_for("a tombstone to replace the header",
                         lambda: "expired and was deleted" in node.cli("explain", "k", exit_codes=(1,)))
                node.call("SET", "key", "ends the watch")
                events.append(watch.stdout.readline())
            finally:
                watch.kill()
        self.assertEqual([event.split()[:2] for event in events], [["put", "k"], ["delete", "k"], ["put", "key"]])
        node.call("SET", "k", "ends the subscription")
        self.assertEqual([subscriber.read()[-1] for _ in range(4)], [b"rpush", b"lpop", b"del", b"set"])

    def test_large_events_and_conflicts_reach_peers_and_clients(self):
        a, b = nodes = self.start_pair(SPLIT_BRAIN)
        cut_apart(a, b)
        a.call("SET", "batch:first", "x" * 60_000)
        a.call("MSET", *(word for i in range(4) for word in (f"batch:{i}", "x" * ((2 << 20) - 100))))
        for node in nodes:
            node.call("SET", "k", node.id * (3 << 20))
        heal(a, b)
        self.assertEqual(len(b.cli("watch", "batch:", "--from-beginning", "--limit", 5, "-o", "raw").splitlines()), 5)
        self.assertEqual(len(b.json("explain", "k")["rivals"]), 1)


class RescueTest(ServerTest):
    """A's store has writes that B lacks. Each test then rescues that store at B."""

    def setUp(self):
        self.a, self.b = self.start_pair(SPLIT_BRAIN, "--tombstone-retention", "1s")
        make_primary(self.a, [self.a, self.b])
        self.at_a = self.connect(self.a)
        self.at_a.pipeline("HSET hash old 1 removed 1", "RPUSH list old", "ZADD zset 1 old", "XADD stream 1-0 old 1")
        cut_apart(self.a, self.b)
        self.at_b = self.connect(self.b)

    def rescue(self, **options):
        self.a.kill()
        return self.b.json("rescue", self.a.data, self.a.folder / "rescued", **options)

    def test_carries_all_additions_and_removals(self):
        self.at_a.pipeline("HINCRBY hash old 2", "HDEL hash removed", "RPUSH list ended", "DEL list", "RPUSH list new",
                           "SADD set ended", "DEL set", "EXPIREAT zset 9999999999", "XADD stream 2-0 new 1",
                           "XDEL stream 1-0")
        fill(self.at_a, large=15_000)
        expected = contents(self.at_a)
        summary = self.rescue()
        self.assertEqual([summary[keys] for keys in ("affected", "concurrent", "unconfirmed")], [[], [], []])
        self.assertEqual(differing_keys(contents(self.at_b), expected), [])
        self.assertEqual(self.at_b.call("EXPIRETIME", "zset"), 9999999999)

    def test_saves_whole_keys_if_the_node_has_written_in_the_cut(self):
        fill(self.at_a, large=15_000)
        self.at_a.pipeline("HDEL hash removed", "DEL zset")
        self.at_b.pipeline("DEL hash", "RPUSH list new")
        in_store, at_node = contents(self.at_a), contents(self.at_b)
        self.assertEqual([each["key"] for each in self.rescue(exit_codes=[6])["deletions"]], ["zset"])
        self.assertEqual(contents(self.at_b), at_node)
        self.b.cli("load", self.a.folder / "rescued")
        self.assertEqual(differing_keys(contents(self.at_b), in_store), [b"list", b"zset"])

    def test_carries_removals_whose_tombstones_the_store_has_collected(self):
        self.at_a.pipeline("RPUSH list new", "LPOP list", "DEL zset", "HDEL hash removed")
        self.a.cli("member", "remove", "B", "--yes", "--force")
        wait_for("the collection", lambda: "tombstones" not in self.a.post("lamppost.kv.v1.KvService/Status"))
        expected = contents(self.at_a)
        self.rescue()
        self.assertEqual(contents(self.at_b), expected)
