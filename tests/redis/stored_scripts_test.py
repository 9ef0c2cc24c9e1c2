"""SCRIPT LOAD stores scripts under a key that gRPC clients neither see nor write. rescue_test.py covers a rescue."""

import json

from tests.support.nodes import PROGRAMS, start
from tests.support.servers import RedisNode, ServerTest, TwoPrimariesTest

KEY = "@db0/scripts"
API = "lamppost.kv.v1."
FAILED = 3
# The stored forms of keys of Redis clients that resemble KEY, in the order of a scan.
NEIGHBOURS = ["@db0/@db0/scripts", "@db0/scripts%FF", "@db1/scripts"]


def keys_in(json_lines):
    return [json.loads(line)["key"] for line in json_lines.splitlines()]


class OneNodeTest(ServerTest):
    def setUp(self):
        self.node = self.start_node()
        self.sha = self.node.call("SCRIPT", "LOAD", "return 7")
        self.connect(self.node).pipeline(("SET", KEY, 1), ("SET", b"scripts\xff", 1), "SELECT 1", "SET scripts 1")

    def test_no_list_or_count_has_the_key(self):
        node = self.node
        for prefix in "", "@db0/", KEY:
            expected = [key for key in NEIGHBOURS if key.startswith(prefix)]
            self.assertEqual([entry["key"] for entry in node.json("scan", prefix)["entries"]], expected)
            self.assertEqual(node.json("scan", prefix, "--count")["count"], len(expected))
            watched = node.cli("-o", "json", "watch", prefix, "--from-beginning", "--limit", len(expected))
            self.assertEqual(sorted(keys_in(watched)), expected)
        self.assertEqual([entry["key"] for entry in node.json("scan", "--reverse")["entries"]], NEIGHBOURS[::-1])
        self.assertEqual(keys_in(node.cli("dump", "-")), NEIGHBOURS)
        self.assertEqual(node.json("du")["keys"], len(NEIGHBOURS))
        self.assertEqual(node.metric("lamppost_kv_keys"), len(NEIGHBOURS))
        snapshot, rescued = self.folder() / "snapshot", self.folder() / "rescued"
        for action in "save", "verify":
            self.assertEqual(node.json("snapshot", action, snapshot)["keys"], len(NEIGHBOURS))
        node.stop()
        self.assertEqual(node.json("rescue", "--all", node.data, rescued)["readable_keys"], len(NEIGHBOURS))

    def test_a_watch_skips_its_changes(self):
        session = self.folder() / "session"
        self.node.cli("scan", "--session", session)
        self.connect(self.node).pipeline("SCRIPT FLUSH", ("SCRIPT", "LOAD", "return 8"), "SET last 1")
        self.assertEqual(keys_in(self.node.cli("-o", "json", "watch", "--session", session, "--limit", 1)), ["last"])

    def test_calls_that_name_the_key_fail(self):
        key, text = {"key": KEY}, {"text": "1"}
        writes = {"Put": {**key, "value": text}, "Delete": key, "Increment": key, "Expire": {**key, "ttl": "1s"},
                  "UpdateMap": {**key, "put": {"a": text}}, "UpdateSet": {**key, "add": ["a"]}}
        operations = [{name[0].lower() + name[1:]: request} for name, request in writes.items()]
        elements = {"type": "VALUE_TYPE_SET", "elements": [{"name": "YQ=="}]}
        operations += [{"load": {**key, "replace": True, "elements": elements}},
                       {"check": {**key, "condition": {"exists": True}}}]
        calls = [*((f"KvService/{name}", request) for name, request in writes.items()),
                 *(("KvService/Write", {"operations": [{"delete": {"key": "a"}}, each]}) for each in operations),
                 ("KvService/Get", key), ("AdminService/Explain", key), ("AdminService/ListConflicts", key),
                 ("AdminService/ResolveConflict", {**key, "value": text})]
        for method, request in calls:
            with self.subTest(method, request=request):
                self.assertIn("is reserved", self.node.post(API + method, **request).get("message", ""))
        for words in ("load", "-"), ("watch", "--key", KEY, "--from-beginning", "--limit", 1):
            self.node.cli(*words, stdin=json.dumps({**key, "value": "1"}) + "\n", exit_codes=[FAILED])

    def test_the_scripts_survive_the_deletion_of_their_prefix_and_a_backup(self):
        self.node.cli("del", "--prefix", "@db", "--yes")
        backups, restored = self.folder(), self.enterContext(RedisNode("R"))
        self.node.cli("snapshot", "rotate", backups)
        [snapshot] = backups.glob("*.empty.snapshot")  # Scripts are no data of clients.
        PROGRAMS.run("snapshot", "restore", snapshot, "--data-dir", restored.data, "--id", "R")
        start(restored)
        self.assertEqual(restored.call("EVALSHA", self.sha, 0), 7)
        self.assertEqual(restored.metric("lamppost_kv_keys"), 0)


class CutTest(TwoPrimariesTest):
    def test_a_script_that_loses_to_a_flush_is_no_conflict(self):
        self.a.call("SCRIPT", "LOAD", "return 1")
        self.cut()
        self.a.call("SCRIPT", "LOAD", "return 2")
        self.a.call("SET", "x", "a")
        self.b.pipeline("SET x b", "SCRIPT FLUSH")
        self.heal()
        for node in self.nodes:
            self.assertEqual([conflict["key"] for conflict in node.json("conflicts")["conflicts"]], ["x"])
