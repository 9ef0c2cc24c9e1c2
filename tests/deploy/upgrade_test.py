"""A rolling upgrade under load, and the way back: no request fails, and no write is lost or applied twice.

LAMPPOST_OLD_PACKAGE and LAMPPOST_PACKAGE name the two packages. ./run upgrade sets them. The nodes are plain processes;
package_test.py checks that the Debian package restarts them in the same way.
"""

import collections
import contextlib
import itertools
import os
import threading
import time
import unittest

import lamppost

from tests.support.nodes import TIMEOUT_S, Node, Programs, cluster, start, temporary_folder, wait_for, wait_until_equal
from tests.support.resp import Connection, Error
from tests.support.servers import RedisNode

# Each client finishes this many rounds in every mix of versions.
ROUNDS_PER_STAY = 3


class PythonClient:
    def __init__(self, nodes):
        self.client = lamppost.Client([node.address for node in nodes], session=lamppost.Session(), timeout_s=TIMEOUT_S)
        self.put, self.delete, self.increment = self.client.put, self.client.delete, self.client.increment
        self.close = self.client.close

    def put_field(self, key, field, value):
        self.client.update_map(key, put={field: value})
        read = self.client.get_fields(key, [field])
        assert read == {field: value}, f"has written {value}, but reads {read}"

    def increment_field(self, key, field):
        self.client.increment(key, field=field)


class CommandLineClient:
    """Stays at the old version, because nodes are upgraded before their clients."""

    def __init__(self, nodes, programs, session_file):
        addresses = ",".join(node.address for node in nodes)
        self.run = lambda *words: programs.run("--node", addresses, *words, "--session", session_file)

    def put(self, key, value):
        self.run("put", key, value)

    def delete(self, key):
        self.run("del", key)

    def increment(self, key):
        self.run("incr", key)

    def put_field(self, key, field, value):
        self.run("map", "put", key, field, value)

    def increment_field(self, key, field):
        self.run("map", "incr", key, field)

    def close(self):
        pass


class RedisClient:
    """Repeats a command at the next node after a broken connection or LOADING, as Redis clients behind a proxy do.

    Its increments count once only if a stopping node answers every command that it has executed.
    """

    def __init__(self, nodes):
        self.ports = collections.deque(node.redis_port for node in nodes)
        self.connection = None

    def call(self, *words):
        def attempt():
            with contextlib.suppress(ConnectionError):
                self.connection = self.connection or Connection(self.ports[0])
                reply = self.connection.call(*words)
                if not isinstance(reply, Error):
                    return True
                assert reply.text.startswith("LOADING"), f"{words}: {reply.text}"
            self.close()
            self.ports.rotate(-1)
            return False

        wait_for(f"a node to answer {words}", attempt)

    def put(self, key, value):
        self.call("SET", key, value)

    def delete(self, key):
        self.call("DEL", key)

    def increment(self, key):
        self.call("INCR", key)

    def put_field(self, key, field, value):
        self.call("HSET", key, field, value)

    def increment_field(self, key, field):
        self.call("HINCRBY", key, field, 1)

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None


class Writer(threading.Thread):
    """Repeats a round of writes until it is told to end, or until a request fails."""

    def __init__(self, name, client):
        super().__init__(name=name, daemon=True)
        self.client = client
        self.rounds = 0
        self.longest_round_s = 0
        self.failure = None
        self.must_end = threading.Event()

    def run(self):
        try:
            while not self.must_end.is_set():
                began = time.monotonic()
                self.write_round(self.rounds)
                self.longest_round_s = max(self.longest_round_s, time.monotonic() - began)
                self.rounds += 1
        except Exception as failure:
            self.failure = failure
        self.client.close()

    def write_round(self, number):
        self.client.put(f"{self.name}/{number}", str(number))
        if number % 2 == 1:
            self.client.delete(f"{self.name}/{number}")
        self.client.increment("rounds")
        self.client.put_field("latest round", self.name, str(number))
        self.client.increment_field("rounds by writer", self.name)

    def end(self):
        self.must_end.set()
        self.join()


def acknowledged_by(writers):
    """Returns the contents that the rounds of the writers add up to."""
    return {
        **{f"{writer.name}/{number}": str(number) for writer in writers for number in range(0, writer.rounds, 2)},
        "rounds": str(sum(writer.rounds for writer in writers)),
        "latest round": {writer.name: str(writer.rounds - 1) for writer in writers},
        "rounds by writer": {writer.name: str(writer.rounds) for writer in writers},
    }


def as_text(value):
    """The Redis port may store a value as bytes."""
    if isinstance(value, dict):
        return {name: as_text(field) for name, field in value.items()}
    return value.decode() if isinstance(value, bytes) else value


class UpgradeTest(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(temporary_folder())
        self.old = Programs.unpack(os.environ["LAMPPOST_OLD_PACKAGE"], self.folder / "old")
        self.new = Programs.unpack(os.environ["LAMPPOST_PACKAGE"], self.folder / "new")
        self.nodes, self.writers = [], []

    def test_pair(self):
        self.upgrade_and_go_back("AB", RedisNode)

    def test_cluster(self):
        self.upgrade_and_go_back("ABC", Node)

    def upgrade_and_go_back(self, node_ids, kind):
        self.nodes = self.enterContext(cluster(node_ids, kind=kind, programs=self.old))
        self.start_writers()
        self.stay()
        for programs, node in itertools.product([self.new, self.old], self.nodes):
            node.stop()
            node.programs = programs
            start(node)
            self.assertEqual(node.json("status")["version"], programs.version)
            self.stay()
        for writer in self.writers:
            writer.end()
        self.assert_no_request_has_failed()
        wait_until_equal(*self.nodes)
        for node in self.nodes:
            self.assert_has_acknowledged_writes(node)
        print(f"{self.old.version} to {self.new.version} and back: {sum(w.rounds for w in self.writers)} rounds of "
              f"writes, the longest in {max(w.longest_round_s for w in self.writers):.1f} s", flush=True)

    def start_writers(self):
        """Every node is the first choice of a client of each of its ports, so every restart interrupts some."""
        clients = {"cli": CommandLineClient(self.nodes, self.old, self.folder / "session")}
        for index, node in enumerate(self.nodes):
            preferred = self.nodes[index:] + self.nodes[:index]
            clients[f"python-{node.id}"] = PythonClient(preferred)
            if isinstance(node, RedisNode):
                clients[f"redis-{node.id}"] = RedisClient(preferred)
        for name, client in clients.items():
            self.writers.append(Writer(name, client))
            self.writers[-1].start()
            self.addCleanup(self.writers[-1].end)

    def stay(self):
        """Lets the present mix of versions work, and checks that every node replicates to every other one."""
        for writer, goal in [(writer, writer.rounds + ROUNDS_PER_STAY) for writer in self.writers]:
            wait_for(f"{writer.name} to make progress", lambda: writer.failure or writer.rounds >= goal)
        self.assert_no_request_has_failed()
        for node in self.nodes:
            node.cli("del", "never written", "--replicas", len(self.nodes))

    def assert_no_request_has_failed(self):
        failures = {writer.name: repr(writer.failure) for writer in self.writers if writer.failure}
        self.assertFalse(failures, "\n" + "".join(node.log() for node in self.nodes))

    def assert_has_acknowledged_writes(self, node):
        with lamppost.Client([node.address], timeout_s=TIMEOUT_S) as client:
            stored = {entry.key: as_text(entry.value) for entry in client.scan()}
        expected = acknowledged_by(self.writers)
        differences = {key: (expected.get(key), stored.get(key)) for key in expected.keys() | stored.keys()
                       if expected.get(key) != stored.get(key)}
        self.assertFalse(differences, f"keys with their expected and their stored value at {node.id}")
