"""Tests which replies wait for an fsync. The tests hold and count fsyncs, and measure no times."""

import concurrent.futures
import contextlib
import itertools
import select
import subprocess
import time

from tests.support.disk import Disk
from tests.support.network import two_hosts
from tests.support.nodes import PROGRAMS, TIMEOUT_S, start, wait_for, wait_until_converged
from tests.support.resp import NULL_ARRAY, Error, encode
from tests.support.servers import NodeWithRoles, ServerTest

KV = "lamppost.kv.v1.KvService/"
QUIET_S = 0.3  # For a reply that must not arrive. On a slow machine, the tests only check less.
READ = "return(redis.call('GET',KEYS[1]))"

CONTENTS = ["MSET changed old deleted old renamed old expiring old other old", "HSET hash field old", "SADD set a b",
            "ZADD scores 1 a", "RPUSH emptied job", "HSET other-hash field old", "SADD names ed",
            "RPUSH other-names ash"]
WRITES = ["SET changed new", "SET created new", "DEL deleted", "RENAME renamed target", "EXPIRE expiring 3600",
          "HSET hash field new", "SREM set a", "ZADD scores 2 a", "LPOP emptied"]
# Commands that change nothing, with their replies after the writes.
SHOWING_THE_WRITES = {
    "GET changed": b"new",
    "MGET other changed": [b"old", b"new"],
    "EXISTS created": 1,
    "TYPE created": "string",
    "SET created again NX": None,
    "LLEN created": Error("WRONGTYPE Operation against a key holding the wrong kind of value"),
    "INCR created": Error("ERR value is not an integer or out of range"),
    "GET deleted": None,
    "DEL deleted": 0,
    "TTL deleted": -2,
    "RENAME renamed again": Error("ERR no such key"),
    "COPY other target": 0,
    "EXPIRE expiring 100 NX": 0,
    "HGET hash field": b"new",
    "HGETALL hash": [b"field", b"new"],
    "HSCAN hash 0": [b"0", [b"field", b"new"]],
    "SISMEMBER set a": 0,
    "SCARD set": 1,
    "SUNION absent set": [b"b"],
    "SORT set ALPHA": [b"b"],
    "SORT names BY nosort GET chang*": [b"new"],
    "SORT names BY nosort GET delet*": [None],
    "SORT names BY creat*": Error("ERR One or more scores can't be converted into double"),
    "SORT_RO other-names ALPHA GET h*->field": [b"new"],
    "ZRANGEBYSCORE scores 0 1": [],
    "LPOP emptied": None,
    "BLPOP emptied 0.01": NULL_ARRAY,
    f"EVAL {READ} 1 changed": b"new",
    f"EVAL_RO {READ} 1 deleted": None,
    "EVAL return(redis.call('GET','changed')) 0": b"new",
    "EVAL return(redis.error_reply(redis.call('GET','changed')..'\\32value')) 0": Error("new value"),
    "SCAN 0 MATCH created COUNT 1000": [b"0", [b"created"]],
    "KEYS delete*": [],
    "DBSIZE": 12,
}
SHOWING_OTHER_KEYS = {
    "PING": "PONG",
    "GET other": b"old",
    "GET absent": None,
    "HGETALL other-hash": [b"field", b"old"],
    "SORT names BY nosort GET absent*": [None],
    "SET other new NX": None,
    "LPOP absent": None,
    "BLPOP absent 0.01": NULL_ARRAY,
    f"EVAL {READ} 1 other": b"old",
    f"EVAL_RO {READ} 1 other": b"old",
    "EVAL return(redis.call('RPOP',KEYS[1])) 1 absent": None,
}


def answered(clients, within_s):
    """Returns the clients with unread output, as soon as there is one."""
    ready = select.select([client.socket for client in clients], [], [], within_s)[0]
    return [client for client in clients if client.socket in ready]


class FsyncTest(ServerTest):
    def start_hosts(self, *options):
        """A is the primary. The timeout is long, so that a held fsync causes no fail-over."""
        disks = Disk(self.folder()), Disk(self.folder())
        self.a, self.b, _ = self.enterContext(two_hosts(
            "--failover-timeout", "30s", *options,
            environment_of_a=disks[0].environment, environment_of_b=disks[1].environment))
        self.disks = dict(zip([self.a, self.b], disks))

    @contextlib.contextmanager
    def held(self, *nodes):
        """Holds the fsyncs of the nodes. Fails if the context ends only after a fail-over or a drop."""
        roles = self.a.roles()
        with contextlib.ExitStack() as stack:
            for node in nodes:
                stack.enter_context(self.disks[node].held())
            yield
        self.assertEqual(self.a.roles(), roles)

    def open(self, *commands):
        """Returns a new client of the primary that has the replies to the commands."""
        client = self.connect(self.a)
        client.pipeline("PING", *commands)
        return client

    def send(self, *commands, client=None):
        client = client or self.open()
        client.send(b"".join(encode(*command.split()) for command in commands))
        return client

    def assert_waiting(self, **clients):
        early = answered(clients.values(), QUIET_S)
        self.assertEqual([name for name, client in clients.items() if client in early], [])


class HeldWriteCases:
    """For an FsyncTest that holds the disk of the node `slow`, while that of the node `fast` works."""

    def wait_until_written(self, key):
        wait_for(f"{self.fast.id} to have {key}", lambda: self.fast.own_value(key))

    @contextlib.contextmanager
    def unconfirmed(self, *writes):
        """Within the context, the writes have run and wait for their fsync."""
        writer = self.open("MULTI", "SET marker 1", *writes)
        with self.held(self.slow):
            self.send("EXEC", client=writer)
            self.wait_until_written("marker")
            yield
            self.assertFalse(answered([writer], 0))
        self.assertEqual([reply for reply in writer.read() if isinstance(reply, Error)], [])

    def test_only_the_replies_that_show_a_write_wait_for_it(self):
        self.open(*CONTENTS)
        with self.unconfirmed(*WRITES):
            clients = {command: self.send(command) for command in SHOWING_THE_WRITES}
            random_key = self.send("RANDOMKEY")
            for node in self.a, self.b:
                other = self.connect(node)
                self.assertEqual({each: other.call(*each.split()) for each in SHOWING_OTHER_KEYS}, SHOWING_OTHER_KEYS)
                self.assertEqual(other.call("WATCH", "other"), "OK")
                self.assertEqual(other.transaction("GET other"), [b"old"])
            self.assert_waiting(random_key=random_key, **clients)
        self.assertEqual({command: client.read() for command, client in clients.items()}, SHOWING_THE_WRITES)
        self.assertIsInstance(random_key.read(), bytes)

    def test_transactions_and_pipelines_wait_for_their_keys(self):
        self.open("SET other old")
        watcher = self.open("WATCH key", "MULTI", "GET other")
        reader = self.open("MULTI", "GET key", "GET other")
        in_database = self.open("SELECT 1")
        with self.unconfirmed("SET key new", "SELECT 1", "SET second new"):
            pipeline = self.send("GET key", "GET other")
            self.assert_waiting(watcher=self.send("EXEC", client=watcher), reader=self.send("EXEC", client=reader),
                                in_database=self.send("GET second", client=in_database), pipeline=pipeline,
                                at_replica=self.send("GET key", client=self.connect(self.b)))
            self.assert_waiting(pipeline=self.send("PING", client=pipeline))
        self.assertEqual([watcher.read(), reader.read(), in_database.read()], [NULL_ARRAY, [b"new", b"old"], b"new"])
        self.assertEqual([pipeline.read() for _ in range(3)], [b"new", b"old", "PONG"])

    def test_messages_and_blocked_commands_wait(self):
        notified, subscriber = self.open("SUBSCRIBE __keyspace@0__:key"), self.open("SUBSCRIBE news")
        worker, follower = self.send("BLPOP jobs 0"), self.send("XREAD BLOCK 0 STREAMS events 0")
        wait_for("both commands to block", lambda: b"blocked_clients:2" in self.a.call("INFO"))
        with self.unconfirmed("SET key new", "RPUSH jobs mail", "XADD events 1-1 field new"):
            self.send("PUBLISH news changed")
            self.assert_waiting(notified=notified, subscriber=subscriber, worker=worker, follower=follower)
        self.assertEqual([client.read()[-1] for client in (notified, subscriber, worker, follower)],
                         [b"set", b"changed", b"mail", [b"events", [[b"1-1", [b"field", b"new"]]]]])

    def test_a_read_waits_for_the_flushdb_that_has_deleted_its_key(self):
        writer = self.open("SET key old")
        with self.held(self.slow):
            self.send("FLUSHDB", client=writer)
            wait_for("the key to be deleted", lambda: self.fast.own_value("key") is None)
            reader = self.send("GET key")
            self.assert_waiting(writer=writer, reader=reader)
        self.assertEqual([writer.read(), reader.read()], ["OK", None])

    def test_an_fsync_does_not_confirm_a_write_from_after_its_start(self):
        with self.held(self.slow):
            self.send("MSET key first first 1")
            self.wait_until_written("first")
            self.disks[self.slow].wait_for_fsync()
            with self.disks[self.slow].step():
                writer = self.send("MSET key second second 1")
                self.wait_until_written("second")
            self.disks[self.slow].wait_for_fsync()
            reader = self.send("GET key")
            self.assert_waiting(writer=writer, reader=reader)
        self.assertEqual([writer.read(), reader.read()], ["OK", b"second"])


class HeldPrimaryTest(HeldWriteCases, FsyncTest):
    def setUp(self):
        self.start_hosts()
        self.slow, self.fast = self.a, self.b


class HeldReplicaTest(HeldWriteCases, FsyncTest):
    def setUp(self):
        self.start_hosts()
        self.slow, self.fast = self.b, self.a


class CountTest(FsyncTest):
    def is_one_fsync_enough(self, idle_s):
        """Ends one fsync at each node, once both nodes are in theirs."""
        client = self.open()
        time.sleep(idle_s)
        with self.held(self.a, self.b):
            self.send(f"SET key {time.monotonic()}", client=client)
            for disk in self.disks.values():
                disk.wait_for_fsync()
            with self.disks[self.a].step(), self.disks[self.b].step():
                self.assertFalse(answered([client], 0))
            is_enough = bool(answered([client], within_s=5))
        self.assertEqual(client.read(), "OK")
        return is_enough

    def test_a_write_waits_for_one_fsync_at_both_nodes_at_once(self):
        self.start_hosts()
        for idle_s in 0.1, 3:
            # An attempt fails if a node has just begun an fsync of its own, such as for the clock's reservation.
            self.assertTrue(any(self.is_one_fsync_enough(idle_s) for _ in range(3)), f"after {idle_s} s")

    def test_the_clean_up_after_a_write_needs_no_fsync_of_its_own(self):
        self.start_hosts()
        client, writes = self.open(), 100
        before = {disk: disk.fsyncs() for disk in self.disks.values()}
        for number in range(writes):
            self.assertEqual(client.call("SET", "key", number), "OK")
            time.sleep(0.002)  # Otherwise the next write could share the fsync of the clean-up.
        for disk, fsyncs in before.items():
            self.assertIn(disk.fsyncs() - fsyncs, range(writes, writes * 3 // 2))

    def test_with_interval_no_reply_waits_for_an_fsync(self):
        self.start_hosts("--durability", "interval")
        client = self.open("SET key old")
        with self.held(self.a, self.b):
            self.assertEqual(client.pipeline("SET key new", "GET key"), ["OK", b"new"])


class GrpcTest(FsyncTest):
    def setUp(self):
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(8))

    def put(self, node, text, **options):
        return self.pool.submit(node.post, KV + "Put", key="key", value={"text": text}, **options)

    def watch(self, node):
        """Returns the future of the key's next change."""
        words = [PROGRAMS.cli, "--node", node.address, "watch", "key", "--from-beginning", "-o", "raw"]
        process = self.enterContext(subprocess.Popen(words, stdout=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        self.assertIn("old value", self.pool.submit(process.stdout.readline).result(TIMEOUT_S))
        return self.pool.submit(process.stdout.readline)

    def check_that_no_node_shows_a_put(self, *held_nodes):
        nodes = self.a, self.b
        self.put(self.a, "old value").result()
        wait_until_converged(nodes)
        changes = [self.watch(node) for node in nodes]
        with self.held(*held_nodes):
            put = self.put(self.a, "new value")
            self.disks[self.a].wait_for_fsync()
            time.sleep(QUIET_S)
            reads = [self.pool.submit(node.post, KV + method, **request)
                     for node in nodes for method, request in [("Get", {"key": "key"}), ("Scan", {})]]
            for read in concurrent.futures.wait(reads, QUIET_S).done:
                self.assertIn("old value", str(read.result()))
            self.assertEqual([each.result() for each in [put, *changes] if each.done()], [])
        self.assertIn("version", put.result())
        for read in reads:
            self.assertNotIn("code", read.result())
        for change in changes:
            self.assertIn("new value", change.result(TIMEOUT_S))

    def test_no_node_shows_a_put_that_is_on_no_disk(self):
        self.start_hosts()
        self.check_that_no_node_shows_a_put(self.a, self.b)

    def test_a_put_at_either_node_waits_for_both_disks(self):
        self.start_hosts()
        for origin, held in itertools.product([self.a, self.b], repeat=2):
            with self.held(held):
                put = self.put(origin, origin.id)
                self.assertFalse(concurrent.futures.wait([put], QUIET_S).done)
            self.assertIn("version", put.result())

    def start_cluster(self):
        disks = Disk(self.folder()), Disk(self.folder())
        nodes = self.a, self.b = [self.enterContext(NodeWithRoles(node_id, environment=disk.environment))
                                  for node_id, disk in zip("AB", disks)]
        self.disks = dict(zip(nodes, disks))
        for node in nodes:
            node.options += ["--peers", f"{self.a.address},{self.b.address}"]
        start(*nodes)

    def test_in_a_cluster_no_node_shows_a_put_before_the_fsync_of_its_origin(self):
        self.start_cluster()
        self.check_that_no_node_shows_a_put(self.a)

    def test_in_a_cluster_a_put_waits_for_the_disk_of_the_peer_only_if_it_asks_for_replicas(self):
        self.start_cluster()
        for origin, peer in (self.a, self.b), (self.b, self.a):
            with self.held(peer):
                self.assertIn("version", self.put(origin, origin.id).result())
                self.assertEqual(origin.post(KV + "Get", key="key")["value"]["text"], origin.id)
                put = self.put(origin, "on both disks", replicas=2)
                self.assertFalse(concurrent.futures.wait([put], QUIET_S).done)
            self.assertIn("version", put.result())
