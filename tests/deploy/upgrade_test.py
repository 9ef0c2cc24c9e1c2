"""A rolling upgrade and a downgrade under load: no request fails, no write is lost, and nothing takes effect twice.

LAMPPOST_OLD_PACKAGE and LAMPPOST_PACKAGE name the two packages. ./run upgrade sets them. The servers are plain
processes; package_upgrade_test.py upgrades hosts with apt and systemd.
"""

import collections
import contextlib
import itertools
import json
import os
import re
import subprocess
import threading
import time
import unittest
import uuid

import lamppost

from tests.integration.rpc.detached_test import Etcd
from tests.support.nodes import (TIMEOUT_S, FunctionServer, Node, Programs, cluster, start, temporary_folder, wait_for,
                                 wait_until_equal)
from tests.support.resp import Connection, Error
from tests.support.servers import RedisNode, make_primary

# Each client finishes this many rounds in every mix of versions, and during every fault.
ROUNDS_PER_STEP = 3
LOCK_NOT_ACQUIRED = 75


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

    In a handover of 1.1, the replica can drop the reply to an executed command. So a script skips a repeated increment.
    """

    ONCE = "if redis.call('GETSET', KEYS[1], ARGV[1]) ~= ARGV[1] then redis.call(ARGV[2], KEYS[2], unpack(ARGV, 3)) end"

    def __init__(self, nodes):
        self.ports = collections.deque(node.redis_port for node in nodes)
        self.connection = None
        self.marker = f"latest increment/{nodes[0].id}"
        self.increments = itertools.count()

    def call_once(self, command, key, *words):
        self.call("EVAL", self.ONCE, 2, self.marker, key, next(self.increments), command, *words)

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
        self.call_once("INCR", key)

    def put_field(self, key, field, value):
        self.call("HSET", key, field, value)

    def increment_field(self, key, field):
        self.call_once("HINCRBY", key, field, 1)

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None


class Load(threading.Thread):
    """Repeats a round of requests until it is told to end, or until a request fails."""

    def __init__(self, name):
        super().__init__(name=name, daemon=True)
        self.rounds = 0
        self.longest_round_s = 0
        self.failure = None
        self.must_end = threading.Event()

    def run(self):
        try:
            while not self.must_end.is_set():
                began = time.monotonic()
                self.run_round(self.rounds)
                self.longest_round_s = max(self.longest_round_s, time.monotonic() - began)
                self.rounds += 1
        except Exception as failure:
            self.failure = failure

    def run_round(self, number):
        raise NotImplementedError

    def end(self):
        self.must_end.set()
        self.join()


class Writer(Load):
    def __init__(self, name, client):
        super().__init__(name)
        self.client = client

    def run(self):
        with contextlib.closing(self.client):
            super().run()

    def run_round(self, number):
        self.client.put(f"{self.name}/{number}", str(number))
        if number % 2 == 1:
            self.client.delete(f"{self.name}/{number}")
        self.client.increment("rounds")
        self.client.put_field("latest round", self.name, str(number))
        self.client.increment_field("rounds by writer", self.name)


class LockHolder(Load):
    """Notes each of its fencing tokens in folder/tokens. Fails if it meets another holder, by folder/held."""

    SCRIPT = 'cd "$0" && mkdir held && echo $LAMPPOST_LOCK_TOKEN >>tokens && sleep 0.05 && rmdir held'

    def __init__(self, name, programs, lock_command, folder):
        super().__init__(name)
        self.programs = programs
        self.words = [*lock_command, "lock", "--", "sh", "-c", self.SCRIPT, folder]
        self.grants = 0

    def run_round(self, number):
        try:
            self.programs.run(*self.words)
            self.grants += 1
        except AssertionError as failure:
            # A node of 1.1 has no calls for locks. The client says so, or a new replica for its primary.
            if not re.search("UNIMPLEMENTED.*; (check the address, or upgrade the nodes|upgrade it)", str(failure)):
                raise
        time.sleep(0.3)  # The clients of 1.1 have no place in the queue.


class Caller(Load):
    """Makes a new call in each round, and repeats an earlier one, which may have run under another version."""

    def __init__(self, name, call):
        super().__init__(name)
        self.call = call

    def request_id(self, number):
        return f"{self.name}-{number}"

    def run_round(self, number):
        for request_id in self.request_id(number), self.request_id(number // 2):
            result = self.call(request_id)
            assert result == request_id, f"{request_id} has the result {result}"

    def request_ids(self):
        return map(self.request_id, range(self.rounds))


class Detacher(Load):
    """Keeps detached calls in a queue, so that a restart finds calls that a server has accepted but not yet run."""

    def __init__(self, name, client):
        super().__init__(name)
        self.client = client

    def ids_of(self, number):
        return [f"{self.name}-{number}-{place}" for place in range(4)]

    def run_round(self, number):
        for request_id in self.ids_of(number):
            self.client.start_call("serial", request_id=request_id)
        for request_id in self.ids_of(number):
            status = self.client.get_call(request_id, wait_s=TIMEOUT_S)
            assert status.result == request_id, f"{request_id} has the status {status}"

    def request_ids(self):
        return itertools.chain.from_iterable(map(self.ids_of, range(self.rounds)))


class Retrier(Load):
    """Increments a counter with a new request id, and retries an earlier id, which may be from another version."""

    def __init__(self, name, client, new_id):
        super().__init__(name)
        self.client, self.new_id, self.ids = client, new_id, []

    def run_round(self, number):
        self.ids.append(str(self.new_id()))
        for index in number, number // 2:
            value = self.client.increment(self.name, request_id=self.ids[index])
            assert value == index + 1, f"increment {index + 1} returns {value}"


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


class MixedVersionsTest(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(temporary_folder())
        self.old = Programs.unpack(os.environ["LAMPPOST_OLD_PACKAGE"], self.folder / "old")
        self.new = Programs.unpack(os.environ["LAMPPOST_PACKAGE"], self.folder / "new")
        self.versions = {"old": self.old, "new": self.new}
        self.loads, self.nodes = [], []

    def launch(self, process):
        start(self.enterContext(process))
        return process

    def add_load(self, load):
        self.loads.append(load)
        load.start()
        self.addCleanup(load.end)

    def check_settings(self, server):
        """Returns the result of the new program's --check, with the options of the server."""
        words = [self.new.kv if isinstance(server, Node) else self.new.rpc, *server.command()[1:], "--check"]
        return subprocess.run(list(map(str, words)), capture_output=True, text=True, check=False)

    def replace(self, server, programs):
        if programs is self.new:
            result = self.check_settings(server)
            self.assertEqual(result.returncode, 0, result.stderr)
        server.stop()
        server.programs = programs
        start(server)

    def wait_for_progress(self):
        for load, goal in [(load, load.rounds + ROUNDS_PER_STEP) for load in self.loads]:
            wait_for(f"{load.name} to make progress", lambda: load.failure or load.rounds >= goal)
        self.assert_no_request_has_failed()

    def end_loads(self):
        for load in self.loads:
            load.end()
        self.assert_no_request_has_failed()
        print(f"{sum(load.rounds for load in self.loads)} rounds, the longest in "
              f"{max(load.longest_round_s for load in self.loads):.1f} s", flush=True)

    def assert_no_request_has_failed(self):
        failures = {load.name: repr(load.failure) for load in self.loads if load.failure}
        self.assertFalse(failures, "\n" + "".join(node.log() for node in self.nodes))


class FunctionsTest(MixedVersionsTest):
    def setUp(self):
        super().setUp()
        self.runs = self.folder / "runs"
        script = f'''echo $LAMPPOST_REQUEST_ID >>{self.runs}; sleep 0.1; printf '"%s"' $LAMPPOST_REQUEST_ID'''
        (self.folder / "functions").mkdir()
        for name, limits in ("note", {}), ("serial", {"concurrency_max": 1}):
            manifest = {"name": name, "command": ["sh", "-c", script], **limits}
            (self.folder / f"functions/{name}.json").write_text(json.dumps(manifest))

    def serve(self, *options):
        return self.launch(FunctionServer("--functions-dir", self.folder / "functions", *options, programs=self.old))

    def test_servers_that_share_etcd_all_stop_before_the_first_new_one_starts(self):
        etcd = self.launch(Etcd())
        servers = [self.serve("--request-store", f"etcd://{etcd.address}/test") for _ in range(2)]
        self.start_loads(servers)
        self.assertIn("a server of an earlier release still uses it", self.check_settings(servers[0]).stderr)
        self.wait_for_progress()
        for server in servers:
            server.stop()
        for server in servers:
            result = self.check_settings(server)
            self.assertEqual(result.returncode, 0, result.stderr)
            server.programs = self.new
            start(server)
            self.wait_for_progress()
        self.check_runs()

        servers[0].stop()
        servers[0].programs = self.old
        self.assertEqual(servers[0].start().process.wait(TIMEOUT_S), 1)
        self.assertIn("FORMAT_UNKNOWN", servers[0].log())

    def test_server_with_a_local_store(self):
        server = self.serve()
        self.start_loads([server])
        for programs in self.new, self.old:
            self.replace(server, programs)
            self.wait_for_progress()
        self.check_runs()

    def check_runs(self):
        self.end_loads()
        self.assertCountEqual(self.runs.read_text().split(),
                              [request_id for load in self.loads for request_id in load.request_ids()])

    def start_loads(self, servers):
        for index in range(len(servers)):
            self.start_callers(index, ",".join(server.address for server in servers[index:] + servers[:index]))
        self.wait_for_progress()

    def start_callers(self, index, addresses):
        client = self.enterContext(lamppost.Client(servers=addresses, timeout_s=TIMEOUT_S))
        self.add_load(Caller(f"python-{index}", lambda request_id: client.call("note", request_id=request_id)))
        self.add_load(Detacher(f"detached-{index}", client))
        for age, programs in self.versions.items():
            def call(request_id, programs=programs):
                return programs.run("--server", addresses, "call", "note", "--request-id", request_id).strip('"\n')

            self.add_load(Caller(f"{age}-cli-{index}", call))


class NodesTest(MixedVersionsTest):
    def test_pair_without_a_witness(self):
        self.start_pair(lock_options=["--allow-inexact"])  # Such a pair of 1.1 can have split brain.
        self.start_redis_writers()
        with self.lasting_lock():
            self.upgrade_and_downgrade(self.nodes)

    def test_pair_with_a_witness(self):
        witness = self.start_pair_with_witness()
        self.start_redis_writers()
        with self.lasting_lock():
            self.upgrade_and_downgrade([*self.nodes, witness])

    def test_cluster(self):
        self.start_nodes("ABC", Node)
        self.upgrade_and_downgrade(self.nodes)

    def test_mixed_pair_survives_each_fault_in_both_roles(self):
        witness = self.start_pair_with_witness("--enable-faults")
        self.replace(self.nodes[0], self.new)
        for primary, victim, fault in itertools.product(self.nodes, self.nodes, [self.crash, self.hang, self.partition]):
            self.wait_until_healthy()
            make_primary(primary, self.nodes)
            self.wait_until_healthy()
            with fault(victim):
                self.wait_for_progress()
        self.wait_until_healthy()
        with self.hang(witness):
            self.wait_for_progress()
        self.check_writes()

    @contextlib.contextmanager
    def lasting_lock(self):
        """An old client holds one lock all the time, and fails if it loses that lock."""
        words = [self.old.cli, *self.lock_command, "lock-lasting", "--", "sh", "-c", "echo held; cat"]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
            self.assertEqual(holder.stdout.readline(), "held\n")
            yield
        self.assertEqual(holder.returncode, 0)

    @contextlib.contextmanager
    def crash(self, server):
        server.kill()
        yield
        start(server)

    @contextlib.contextmanager
    def hang(self, server):
        server.freeze()
        try:
            yield
        finally:
            server.thaw()

    @contextlib.contextmanager
    def partition(self, node):
        node.cli("fault", "cut", "A", "B")
        yield
        for each in self.nodes:
            each.cli("fault", "clear")

    def start_nodes(self, node_ids, kind, *options):
        """Each node is the first choice of some client, so every restart interrupts requests."""
        self.nodes = self.enterContext(cluster(node_ids, *options, kind=kind, programs=self.old))
        for age, programs in self.versions.items():
            self.add_load(Writer(f"{age}-cli", CommandLineClient(self.nodes, programs, self.folder / f"{age}.session")))
        for nodes in self.rotations():
            self.add_load(Writer(f"python-{nodes[0].id}", PythonClient(nodes)))

    def start_pair_with_witness(self, *options):
        witness = self.launch(Node("W", "--as-witness", programs=self.old))
        self.start_pair("--witness", witness.address, *options)
        return witness

    def start_pair(self, *options, lock_options=()):
        self.start_nodes("AB", RedisNode, *options)
        self.wait_until_healthy()
        self.lock_command = ["--node", ",".join(node.address for node in self.nodes), "lock", *lock_options]
        for age, programs in self.versions.items():
            self.add_load(LockHolder(f"{age}-lock", programs, self.lock_command, self.folder))
        for new_id in uuid.uuid4, uuid.uuid7:
            client = self.enterContext(lamppost.Client([node.address for node in self.nodes], timeout_s=TIMEOUT_S))
            self.add_load(Retrier(new_id.__name__, client, new_id))

    def start_redis_writers(self):
        for nodes in self.rotations():
            self.add_load(Writer(f"redis-{nodes[0].id}", RedisClient(nodes)))

    def rotations(self):
        return [self.nodes[index:] + self.nodes[:index] for index in range(len(self.nodes))]

    def wait_until_healthy(self):
        for node in self.nodes:
            node.cli("health", "--wait", f"{TIMEOUT_S}s")

    def upgrade_and_downgrade(self, servers):
        self.exercise()
        for programs, server in itertools.product([self.new, self.old], servers):
            self.wait_until_healthy()
            self.replace(server, programs)
            self.exercise()
            print(f"{server.id} is {'new' if programs is self.new else 'old'}; the longest round so far took "
                  f"{max(load.longest_round_s for load in self.loads):.1f} s", flush=True)
            self.assertEqual([node.json("status")["version"] for node in self.nodes],
                             [node.programs.version for node in self.nodes])
        self.check_writes()

    def exercise(self):
        """Lets the current mix of versions work, and checks that every node replicates to every other node."""
        self.wait_for_progress()
        for node in self.nodes:
            node.cli("del", "never written", "--replicas", len(self.nodes))
        if self.loads_of(LockHolder) and all(node.programs is self.new for node in self.nodes):
            self.wait_for_grants()

    def wait_for_grants(self):
        """New nodes grant locks to the clients of both versions, and respect the lasting lock."""
        self.new.run(*self.lock_command, "lock-lasting", "--no-wait", "--", "true", exit_codes=[LOCK_NOT_ACQUIRED])
        for holder, grants in [(holder, holder.grants) for holder in self.loads_of(LockHolder)]:
            wait_for(f"{holder.name} to get the lock", lambda: holder.failure or holder.grants > grants)
        self.assert_no_request_has_failed()

    def loads_of(self, kind):
        return [load for load in self.loads if isinstance(load, kind)]

    def check_writes(self):
        self.end_loads()
        if self.loads_of(LockHolder):
            tokens = list(map(int, (self.folder / "tokens").read_text().split()))
            self.assertEqual(tokens, sorted(set(tokens)))
        wait_until_equal(*self.nodes)
        for node in self.nodes:
            self.assert_has_acknowledged_writes(node)

    def assert_has_acknowledged_writes(self, node):
        with lamppost.Client([node.address], timeout_s=TIMEOUT_S) as client:
            stored = {entry.key: as_text(entry.value) for entry in client.scan()
                      if not entry.key.startswith(("lock", "lamppost/", "latest increment/"))}
        expected = acknowledged_by(self.loads_of(Writer))
        expected |= {load.name: str(load.rounds) for load in self.loads_of(Retrier)}
        differences = {key: (expected.get(key), stored.get(key)) for key in expected.keys() | stored.keys()
                       if expected.get(key) != stored.get(key)}
        self.assertFalse(differences, f"keys with their expected and their stored value on {node.id}")
