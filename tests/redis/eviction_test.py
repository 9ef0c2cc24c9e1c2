"""The limit of the live data, as a Redis client and an operator see it.

$CACHE_DISK_MB is the size of each small disk, which then takes ten times as much data. Set it to 500 for a long run,
with a limit of 80 MB.
"""

import itertools
import os
import random
import re
import shutil
import uuid

from tests.operations.health_test import LIBC, enter_mount_namespace
from tests.support.nodes import cluster, start, wait_for, wait_until_converged
from tests.support.resp import NULL_ARRAY
from tests.support.servers import SPLIT_BRAIN, Redis, RedisNode, ServerTest, same_roles, wait_until_in_sync

MIB = 1 << 20
DISK_BYTES = int(os.environ.get("CACHE_DISK_MB", 100)) * 10**6
VALUE_BYTES = 10_000
KV = "lamppost.kv.v1.KvService/"
LIMIT, POLICY = "--redis-maxmemory", "--redis-maxmemory-policy"


def number(client, name):
    return int(re.search(rb"\n%b:(\d+)" % name.encode(), client.call("INFO"))[1])


class LimitTest(ServerTest):
    def fill(self, client, prefix, count, *options):
        replies = [client.call("SET", f"{prefix}{key}", "v" * 10_000, *options) for key in range(count)]
        self.assertEqual(set(replies), {"OK"})

    def test_reports_evictions_as_redis_does(self):
        nodes = self.start_pair(LIMIT, "1MiB", POLICY, "allkeys-lru")
        primary = wait_until_in_sync(*nodes)
        client, watcher, subscriber = (self.connect(primary) for _ in range(3))
        subscriber.call("SUBSCRIBE", "__keyevent@0__:evicted")
        watcher.pipeline("SET oldest 1", "WATCH oldest")
        self.fill(client, "cache:", 300)
        wait_for("the limit to hold", lambda: number(client, "used_memory") <= MIB)

        evicted = number(client, "evicted_keys")
        self.assertEqual(evicted + client.call("DBSIZE"), 301)
        self.assertGreater(number(client, "used_memory"), 0.9 * MIB)
        self.assertIn(b"oldest", {subscriber.read()[2] for _ in range(evicted)})
        self.assertEqual(watcher.transaction("SET other 1"), NULL_ARRAY)
        self.assertEqual(number(client, "expired_keys"), 0)
        self.assertEqual(client.call("CONFIG", "GET", "maxmemory*"),
                         [b"maxmemory", b"1048576", b"maxmemory-policy", b"allkeys-lru"])
        self.assertIn(b"maxmemory_policy:allkeys-lru", client.call("INFO", "memory"))
        self.assertEqual({node: node.metric("lamppost_kv_redis_evicted_keys_total") for node in nodes},
                         {node: evicted if node is primary else 0 for node in nodes})
        self.assertEqual(primary.metric("lamppost_kv_redis_maxmemory_bytes"), MIB)
        wait_until_converged(nodes)
        self.assertEqual(*(node.metric("lamppost_kv_redis_data_bytes") for node in nodes))

    def test_only_reads_and_deletions_work_if_nothing_can_go(self):
        for policy in "noeviction", "volatile-lru", "volatile-ttl":
            with self.subTest(policy):
                node = self.start_node(LIMIT, "100kB", POLICY, policy)
                client = self.connect(node)
                client.call("RPUSH", "jobs", 1, 2)
                self.fill(client, "kept:", 10)
                for command in "SET a 1", "INCR b", "RPUSH c 1":
                    self.assert_error(client.call(*command.split()), "OOM command not allowed when used memory > ")
                self.assertEqual(node.post(KV + "Put", key="d", value={"text": "1"})["code"], "resource_exhausted")
                self.assertEqual(node.metric(f'lamppost_kv_redis_limit_failures_total{{option="{LIMIT}"}}'), 3)
                self.assertEqual(client.pipeline("STRLEN kept:0", "DBSIZE", "PING"), [10_000, 11, "PONG"])
                self.assertTrue(node.json("status")["redis"]["maxmemory_reached"])
                self.assertEqual(client.pipeline("LMOVE jobs active LEFT LEFT", "RENAME kept:1 moved"), [b"1", "OK"])
                self.assert_error(client.pipeline("MULTI", "DEL missing", "SET a 1", "EXEC")[-1], "OOM ")
                self.assertEqual(client.call("EVAL", "return redis.call('DEL', 'kept:0')", 0), 1)
                self.assertEqual(client.call("SET", "a", 1), "OK")

    def test_neither_eviction_nor_flushall_removes_request_ids(self):
        node = self.start_node(LIMIT, "100kB", POLICY, "allkeys-lru")
        client = self.connect(node)
        request_ids = "order-1", str(uuid.uuid7())

        def increment():
            answers = [node.post(KV + "Increment", key="counter", requestId=each) for each in request_ids]
            return [(answer["value"], answer.get("replayed", False)) for answer in answers]

        def has_evicted_counter():
            self.fill(client, f"cache:{next(rounds)}:", 20)
            return not client.call("KEYS", "counter")  # EXISTS would use the key.

        rounds = itertools.count()
        self.assertEqual(increment(), [("1", False), ("2", False)])
        wait_for("the eviction of the counter", has_evicted_counter)
        self.assertEqual(increment(), [("1", True), ("2", True)])
        self.assertEqual(client.call("FLUSHALL"), "OK")
        self.assertEqual(increment(), [("1", True), ("2", True)])
        self.assertEqual(client.call("DBSIZE"), 0)

    def test_a_holder_keeps_its_lock_at_the_limit(self):
        node = self.start_node(LIMIT, "100kB")
        client = self.connect(node)

        def call(method, name="job", **fields):
            return node.post(KV + method, name=name, **fields)

        self.assertTrue(call("AcquireLock", id="first", ttl="1s")["acquired"])
        self.fill(client, "kept:", 10)
        self.assertTrue(call("RenewLock", id="first").get("held"))
        refusal = call("AcquireLock", name="other job", id="second")
        self.assertEqual(refusal["details"][0]["debug"]["reason"], "MAXMEMORY_REACHED")

    def test_only_visible_keys_count_while_a_host_is_down(self):
        nodes = self.start_pair(SPLIT_BRAIN, LIMIT, "1MiB")
        primary = wait_until_in_sync(*nodes)
        [replica] = [node for node in nodes if node is not primary]
        replica.kill()
        client = self.connect(wait_until_in_sync(primary))
        client.call("SCRIPT", "LOAD", "return 1")
        for step in range(4):
            self.fill(client, f"text:{step}:", 30, "PX", 50)
            for key in f"expired:{step}", f"deleted:{step}", f"emptied:{step}":
                self.assertEqual(client.call("RPUSH", key, *["v" * 10_000] * 20), 20)
            client.pipeline(f"PEXPIRE expired:{step} 50", f"DEL deleted:{step}", f"LPOP emptied:{step} 20")
            wait_for("all keys to expire", lambda: client.call("DBSIZE") == 0)
        wait_for("no data to count", lambda: number(client, "used_memory") == 0)
        self.assertEqual(primary.metric("lamppost_kv_redis_data_bytes"), 0)
        self.assertFalse(primary.json("status")["redis"].get("maxmemory_reached"))
        self.assertGreater(int(primary.json("status")["keys"]), 120, "the node keeps them for its peer")

    def test_reads_write_nothing_but_keep_their_keys(self):
        node = self.start_node(LIMIT, "1MiB", POLICY, "allkeys-lru")
        client = self.connect(node)
        client.pipeline("SET a:redis 1", "SET a:grpc 1", "SET a:unread 1")
        version = node.post("lamppost.kv.v1.KvService/Get", key="a:redis")["version"]
        for batch in range(30):
            self.fill(client, f"b:{batch}:", 10)
            client.call("GET", "a:redis")
            node.post("lamppost.kv.v1.KvService/Get", key="a:grpc")
        self.assertEqual(client.call("MGET", "a:redis", "a:grpc", "a:unread"), [b"1", b"1", None])
        self.assertEqual(node.post("lamppost.kv.v1.KvService/Get", key="a:redis")["version"], version)

    def test_the_lfu_and_random_policies_act_like_their_lru_forms(self):
        for given, own in ("volatile-lfu", "volatile-lru"), ("allkeys-random", "allkeys-lru"):
            node = self.start_node(POLICY, given, "--redis-maxmemory", "128MiB")
            self.assertIn(f"{POLICY} {given} acts like {own}", node.log())
            self.assertEqual(self.connect(node).pipeline(f"CONFIG SET maxmemory 128mb maxmemory-policy {given}",
                                                         "CONFIG GET maxmemory-policy"),
                             ["OK", [b"maxmemory-policy", own.encode()]])

    def test_the_log_says_that_a_policy_needs_a_limit(self):
        node = self.start_node(POLICY, "allkeys-lru")
        wait_for("the warning", lambda: f"{POLICY} allkeys-lru evicts nothing" in node.log())
        self.assertEqual(self.connect(node).call("CONFIG", "GET", "maxmemory*"),
                         [b"maxmemory", b"0", b"maxmemory-policy", b"allkeys-lru"])

    def test_a_job_queue_beside_a_cache_loses_no_job(self):
        nodes = self.start_pair(LIMIT, DISK_BYTES // 20, POLICY, "volatile-lru")
        client = self.connect(wait_until_in_sync(*nodes))
        jobs = [b"%d" % job for job in range(DISK_BYTES // VALUE_BYTES // 20)]
        value = os.urandom(VALUE_BYTES)
        for job in jobs:
            replies = client.pipeline(("HSET", b"job:" + job, "state", "new"), ("RPUSH", "queue", job),
                                      *(("SET", b"page:%b:%d" % (job, page), value, "EX", 3600) for page in range(20)))
            self.assertEqual(replies, [1, int(job) + 1] + ["OK"] * 20)
        self.assertGreater(number(client, "evicted_keys"), 18 * len(jobs))
        self.assertEqual(client.call("LRANGE", "queue", 0, -1), jobs)
        self.assertEqual(client.call("EXISTS", *(b"job:" + job for job in jobs)), len(jobs))


class HitRateTest(ServerTest):
    KEYS = 20_000
    READS = 150_000
    VALUE = "v" * 1000

    def hit_rate(self, client):
        """Fills the cache at each miss, and counts the hits after it has warmed up. Popular keys are neighbours."""
        weights = list(itertools.accumulate(1 / rank for rank in range(1, self.KEYS + 1)))
        keys = [f"{key:05}" for key in random.Random(1).choices(range(self.KEYS), cum_weights=weights, k=self.READS)]
        hits = []
        for first in range(0, self.READS, 50):
            batch = keys[first:first + 50]
            values = client.pipeline(*(("GET", key) for key in batch))
            client.pipeline(*(("SET", key, self.VALUE) for key, value in zip(batch, values) if value is None))
            hits += [value is not None for value in values]
        return sum(hits[self.READS // 3:]) / len(hits[self.READS // 3:])

    def test_zipf_reads_hit_nearly_as_often_as_at_redis(self):
        redis = self.launch(Redis("--maxmemory-policy", "allkeys-lru"))
        redis.wait_until_ready()
        theirs = self.connect(redis)
        for key in range(self.KEYS // 10):
            theirs.call("SET", f"{key:05}", self.VALUE)
        theirs.pipeline(("CONFIG", "SET", "maxmemory", number(theirs, "used_memory")), "FLUSHALL")
        their_rate = self.hit_rate(theirs)
        room = theirs.call("DBSIZE")
        self.assertAlmostEqual(room / self.KEYS, 0.1, delta=0.02)

        ours = self.connect(self.start_node(LIMIT, room * (5 + len(self.VALUE) + 64), POLICY, "allkeys-lru"))
        our_rate = self.hit_rate(ours)
        print(f"with {room} keys, the hit rate is {our_rate:.3f}, and that of Redis {their_rate:.3f}")
        wait_for("the node to have no more keys than Redis", lambda: ours.call("DBSIZE") <= room)
        self.assertGreater(our_rate, 0.9 * their_rate)


class NodeOnSmallDisk(RedisNode):
    """With 500 MB, the reserve is the default."""

    def __init__(self, *arguments):
        super().__init__(*arguments, "--disk-reserve-bytes", 64 * MIB * DISK_BYTES // (500 * 10**6))
        self.data.mkdir()
        assert LIBC.mount(b"test", bytes(self.data), b"tmpfs", 0, b"mode=700,size=%d" % DISK_BYTES) == 0

    def cut_power(self):
        super().cut_power()
        LIBC.umount(bytes(self.data))


class FullDiskTest(ServerTest):
    def start_on_small_disk(self, *options):
        enter_mount_namespace()
        [node] = self.enterContext(cluster("A", *options, kind=NodeOnSmallDisk))
        return node, self.connect(wait_until_in_sync(node))

    def test_another_file_evicts_nothing(self):
        node, client = self.start_on_small_disk(LIMIT, DISK_BYTES // 4, POLICY, "allkeys-lru")
        logins = DISK_BYTES // 20 // VALUE_BYTES
        client.pipeline(*(("SET", f"login:{login}", os.urandom(VALUE_BYTES)) for login in range(logins)))
        self.assertNotIn("has space for only", node.cli("status"))
        with open(node.data / "other", "wb") as other:
            os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(node.data).free - DISK_BYTES // 4)
            wait_for("health to warn", lambda: "has space for only" in node.cli("status"))
            os.posix_fallocate(other.fileno(), os.path.getsize(other.name), DISK_BYTES // 8)
            wait_for("a full disk", lambda: "MISCONF" in str(client.call("SET", "login:0", 1)))
        os.remove(other.name)
        wait_for("room", lambda: client.call("SET", "login:0", 1) == "OK")
        self.assertEqual((client.call("DBSIZE"), number(client, "evicted_keys")), (logins, 0))

    def test_a_lock_stays_below_the_limit(self):
        _, client = self.start_on_small_disk(LIMIT, DISK_BYTES // 4, POLICY, "volatile-lru")
        for _ in range(DISK_BYTES // 5 // VALUE_BYTES // 50):
            client.call("RPUSH", "jobs", *(os.urandom(VALUE_BYTES) for _ in range(50)))
        self.assertGreater(number(client, "used_memory"), DISK_BYTES // 5)
        replies = [client.call("SET", "lock", holder, "NX", "EX", 600) for holder in range(20)]
        self.assertEqual(replies, ["OK"] + [None] * 19)


class SmallDiskTest(ServerTest):
    def setUp(self):
        enter_mount_namespace()
        self.nodes = self.enterContext(cluster("AB", LIMIT, DISK_BYTES * 16 // 100, POLICY, "allkeys-lru",
                                               kind=NodeOnSmallDisk))
        self.primary = wait_until_in_sync(*self.nodes)
        self.keys = (f"cache:{key * 2654435761 % 2**32:08x}" for key in itertools.count())

    def write(self, total_bytes):
        """Writes new keys without an expiry, whose values cannot be compressed."""
        client = self.connect(self.primary)
        for _ in range(total_bytes // VALUE_BYTES // 50):
            replies = client.pipeline(*(("SET", next(self.keys), os.urandom(VALUE_BYTES)) for _ in range(50)))
            self.assertEqual(set(replies), {"OK"})
        self.assertGreater(number(client, "used_memory"), DISK_BYTES // 8)

    def test_a_pair_takes_ten_times_its_disks(self):
        with same_roles(*self.nodes):
            self.write(10 * DISK_BYTES)
        wait_until_converged(self.nodes)

    def test_one_host_takes_ten_times_its_disk_and_its_peer_returns(self):
        self.write(DISK_BYTES // 2)
        [replica] = [node for node in self.nodes if node is not self.primary]
        replica.kill()
        wait_until_in_sync(self.primary)
        self.write(10 * DISK_BYTES)
        start(replica)
        wait_until_in_sync(*self.nodes)
        wait_until_converged(self.nodes)
