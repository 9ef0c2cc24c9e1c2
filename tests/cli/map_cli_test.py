"""Tests the command line with maps and sets on real nodes. The Redis port shows which bytes they have stored."""

import json
import shlex
import subprocess

from tests.support.nodes import PROGRAMS, TIMEOUT_S, cluster, wait_until_converged
from tests.support.servers import ServerTest


class MapCliTest(ServerTest):
    def expect(self, node, command, output=None, exit_code=0, stdin=b""):
        """Runs a command, and returns its standard output, or its standard error if `exit_code` is not 0."""
        words = [PROGRAMS.cli, "--node", node.address, "--timeout", f"{TIMEOUT_S}s", *shlex.split(command)]
        result = subprocess.run(words, input=stdin, capture_output=True, check=False)
        self.assertEqual(result.returncode, exit_code, f"{command}: {result.stderr}")
        if output is not None:
            self.assertEqual(result.stdout, output, command)
        return (result.stderr if exit_code else result.stdout).decode(errors="replace")

    def test_changes_and_reads_fields_and_members(self):
        node = self.start_node()
        self.assertEqual(node.json("map", "put", "m", "b", "0", "a", "1", "b", "2", "--if-absent")["added"], 2)
        self.expect(node, "map put m c 3 --if-absent", exit_code=6)
        self.expect(node, "map incr m a -3 --ttl 1h", b"-2\n")
        self.expect(node, "map incr m a 3 --ttl 9h --request-id once", b"1\n")
        self.expect(node, "map incr m a 3 --ttl 9h --request-id once", b"1\n")
        self.expect(node, "map put m a 1 --ttl 9h --if-no-expiry")
        self.assertTrue(0 < node.call("TTL", "m") <= 3600)
        self.expect(node, "get m", b"{a=1,b=2}\n")
        self.expect(node, "get m -o raw", b'{"a":"1","b":"2"}')
        self.expect(node, "map get m", b"a  1\nb  2\n")
        self.expect(node, "map get m b", b"2\n")
        self.assertEqual(self.expect(node, "map get m z b -o raw", b"b\t2\n", exit_code=1), "field not found: z\n")
        self.expect(node, "map put m bytes - --bytes", stdin=b"\0\xff")
        self.assertEqual(node.call("HGET", "m", "bytes"), b"\0\xff")
        self.expect(node, "map get m bytes -o raw", b"\0\xff")
        self.expect(node, "map del m z", b"OK (nothing changed)\n")
        self.assertEqual(node.json("map", "del", "m", "a", "a", "b", "bytes")["removed"], 3)
        self.expect(node, "map get m", b"", exit_code=1)

        self.expect(node, "set add s z y x x --ttl 1h")
        self.expect(node, "set del s z")
        self.expect(node, "set get s", b"x\ny\n")
        self.expect(node, "set get s z", b"", exit_code=1)
        self.assertGreater(node.call("TTL", "s"), 0)
        self.assertRegex(self.expect(node, "scan"), r"\ns +\{x,y\} ")
        self.expect(node, "watch s --from-beginning --limit 1 -o raw", b'put\ts\t["x","y"]\n')
        self.expect(node, """watch s --from-beginning --limit 1 --exec 'grep -q x...y'""")
        for command in "map get s", "map get s x", "map put s a 1":
            self.assertIn("WRONG_TYPE", self.expect(node, command, b"", exit_code=3))

    def test_batches_dumps_and_snapshots_keep_maps_and_sets(self):
        node, other = self.start_node(), self.start_node()
        self.expect(node, "load -", stdin=b"""
            {"key":"m","map":{"n":"1","gone":"","bytes":{"data":"AP8="}}}
            {"event":"update_map","key":"m","put":{"a":"x"},"remove":["gone"],"increment":{"n":2}}
            {"key":"s","set":["c","a","c"],"expires_at":"2999-01-01T00:00:00Z"}""")
        self.expect(node, "write", stdin=b'{"event":"update_set","key":"s","add":["b"],"remove":["c"]}')
        dump = (b'{"key":"m","map":{"a":"x","bytes":{"data":"AP8="},"n":"3"}}\n'
                b'{"key":"s","set":["a","b"],"expires_at":"2999-01-01T00:00:00Z"}\n')
        self.expect(node, "dump -", dump)
        self.expect(other, "load -", stdin=dump)
        self.expect(other, "dump -", dump)
        self.assertEqual(node.json("snapshot", "save", self.folder() / "snapshot")["keys"], 2)

        # Together, these maps exceed the limit of a batch.
        puts = [{"key": f"large{i}", "map": {"a": "x" * 800_000}} for i in range(3)]
        changes = [{"event": "update_map", "key": f"large{i}", "put": {"b": "1"}} for i in range(3)]
        self.expect(node, "load -", stdin="\n".join(map(json.dumps, puts + changes)).encode())
        self.assertEqual(node.call("HLEN", "large2"), 2)

    def test_explains_and_resolves_the_conflict_of_a_field(self):
        a, b = nodes = self.enterContext(cluster("AB", "--enable-faults", "--clock", "hybrid"))
        a.cli("fault", "cut", "A", "B")
        for node, value in [(a, "early"), (b, "late")]:
            self.expect(node, f"map put m x {value} y {value}")
            self.expect(node, "map incr m n 2")
        a.cli("fault", "clear")
        wait_until_converged(nodes)
        explanation = self.expect(a, "explain m")
        self.assertIn("m = {n=4,x=late,y=late}\n", explanation)
        for row in [r"n \+= 2  by \S+@A\.1\n", r"x = late  by \S+@B\.1\n"]:
            self.assertRegex(explanation, row)
        writes = a.json("explain", "m", "--field", "y")["field_writes"]
        self.assertEqual([(each["field"], each["value"]["text"], each["hidden"]) for each in writes],
                         [("y", "late", False)])
        self.assertRegex(self.expect(a, "conflicts"), r"x=early +\S+ +x=late")
        self.expect(a, "conflicts resolve m --field x --keep loser")
        self.expect(a, "get m", b"{n=4,x=early,y=late}\n")
        self.assertEqual([each["field"] for each in a.json("conflicts", "--open")["conflicts"]], ["y"])
