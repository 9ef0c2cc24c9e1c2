"""The command line client, and with it the C++ library, follows the primary of a pair."""

import json
import subprocess

from tests.support.nodes import PROGRAMS, TIMEOUT_S, Node, cluster, wait_for
from tests.support.servers import NodeWithRoles, ServerTest, make_primary


def streams_at(node, method):
    """Returns the numbers of open and of ended streams at the node, including those that it has forwarded."""
    series = node.metrics().items()
    return [sum(count for name, count in series if name.startswith(metric) and f'"{method}"' in name)
            for metric in ("lamppost_open_streams", "lamppost_requests_total")]


class FollowTest(ServerTest):
    def start_nodes(self, *options):
        """Returns the primary and the replica, once automatic failover is ready."""
        witness = self.launch(Node("W", "--as-witness"))
        nodes = self.enterContext(cluster("AB", "--witness", witness.address, *options, kind=NodeWithRoles))
        make_primary(nodes[0], nodes)
        wait_for("the witness", lambda: not any(node.pair_status()["witness"].get("problem") for node in nodes))
        return nodes

    def start_command(self, nodes, *words):
        """No attempt of the command times out, so only a role check can move it."""
        folder = self.folder()
        words = [PROGRAMS.cli, "--node", ",".join(node.address for node in nodes), "--attempt-timeout", "1h",
                 "--timeout", "2h", "--verbose", *words]
        with open(folder / "output", "w", encoding="utf-8") as output:
            command = self.enterContext(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=output))
        self.addCleanup(command.kill)
        command.output = (folder / "output").read_text
        return command

    def load_until_stored(self, load, key, node):
        """Writes to the command's input until the node has the key, because the command waits for a full batch."""
        def is_stored():
            load.stdin.write((json.dumps({"key": key, "value": "x" * 100_000}) + "\n").encode())
            load.stdin.flush()
            return node.post("lamppost.kv.v1.KvService/Get", key=key).get("found")

        wait_for(f"the key {key}", is_stored)

    def assert_succeeds(self, command):
        command.stdin.close()
        self.assertEqual(command.wait(TIMEOUT_S), 0, command.output())

    def test_commands_leave_a_hanging_primary(self):
        primary, replica = nodes = self.start_nodes()
        watch = self.start_command(nodes, "watch", "--keys-only", "--from-beginning")
        load = self.start_command(nodes, "load", "-")
        self.load_until_stored(load, "before", replica)
        wait_for("the watch", lambda: "before" in watch.output())

        primary.freeze()
        increment = self.start_command(nodes, "incr", "visits")
        lock = self.start_command(nodes, "lock", "job", "--", "true")
        load.stdin.write(b'{"key": "after", "value": ""}\n')
        for command in increment, lock, load:
            self.assert_succeeds(command)
            self.assertIn("PRIMARY_LOST", command.output(), "the attempt must be cancelled before gRPC gives up")
        self.assertEqual(replica.cli("get", "visits").strip(), "1")
        wait_for("the watch to move", lambda: "after" in watch.output())

    def test_a_load_leaves_the_replica_but_a_running_watch_stays(self):
        primary, replica = self.start_nodes("--failover-timeout", "30s")
        watch = self.start_command([replica, primary], "watch", "--keys-only", "--from-beginning")
        load = self.start_command([replica, primary], "load", "-")
        keys = (f"key{number}" for number in range(1_000_000))

        def has_load_moved():
            """If a role check times out, the load may open a further stream at the replica before it moves."""
            before = streams_at(replica, "BulkWrite")
            self.load_until_stored(load, next(keys), primary)
            open_streams, ended_streams = after = streams_at(replica, "BulkWrite")
            return before == after and not open_streams and ended_streams

        ended_streams = wait_for("the load to move", has_load_moved)
        self.load_until_stored(load, "last", primary)
        self.assert_succeeds(load)
        wait_for("the watch", lambda: "last" in watch.output())
        self.assertEqual([streams_at(replica, "BulkWrite"), streams_at(replica, "Watch")], [[0, ended_streams], [1, 0]])
