"""Tests redis-py with its default settings, with RESP2, and with asyncio."""

import asyncio
import concurrent.futures
import datetime
import unittest

import redis
import redis.asyncio

from cluster import url
from tests.support.nodes import TIMEOUT_S, wait_for


class RedisPyTest(unittest.TestCase):
    options = {}

    def connect(self, node, database=0, **options):
        client = redis.Redis.from_url(url(node, database), **self.options, **options)
        self.addCleanup(client.close)
        return client

    def setUp(self):
        self.a = self.connect("A")
        self.b = self.connect("B")
        self.a.flushall()
        self.replicate()

    def replicate(self):
        wait_for("B to have the writes", lambda: self.a.wait(1, 1000) == 1)

    def test_any_bytes_arrive_at_the_other_node_with_their_expiry(self):
        every_byte = bytes(range(256))
        self.assertTrue(self.a.set(every_byte, every_byte * 1000, ex=datetime.timedelta(hours=1)))
        self.replicate()
        self.assertEqual(self.b.get(every_byte), every_byte * 1000)
        self.assertAlmostEqual(self.b.ttl(every_byte), 3600, delta=TIMEOUT_S)
        self.assertEqual(self.b.keys(), [every_byte])

    def test_replies_have_the_documented_types(self):
        self.assertIs(self.a.set("k", "old", nx=True), True)
        self.assertIsNone(self.a.set("k", "other", nx=True))
        self.assertEqual(self.a.set("k", "new", get=True), b"old")
        self.assertEqual(self.a.mget("k", "absent"), [b"new", None])
        self.assertIs(self.a.expire("absent", 10), False)
        self.assertEqual(self.a.getdel("k"), b"new")

    def test_a_cart_and_its_tags_arrive_at_the_other_node(self):
        self.assertEqual(self.a.hset("cart", mapping={"apples": 1, "milk": 1, b"\xff": b"\0"}), 3)
        self.a.pipeline().hincrby("cart", "apples", 2).hdel("cart", "milk").sadd("tags", *range(300)).execute()
        self.replicate()
        self.assertEqual(self.b.hgetall("cart"), {b"apples": b"3", b"\xff": b"\0"})
        self.assertEqual(self.b.smembers("tags"), {b"%d" % i for i in range(300)})
        self.assertCountEqual(self.b.sscan_iter("tags"), self.b.smembers("tags"))
        self.assertRaisesRegex(redis.ResponseError, "WRONGTYPE", self.b.get, "cart")

    def test_a_health_page_can_describe_the_server(self):
        client = self.connect("A", 2, client_name="health", decode_responses=True)
        client.set("k", "v", ex=3600)
        self.assertEqual(client.info()["role"], "master")
        self.assertEqual(client.info("keyspace")["db2"]["expires"], 1)
        self.assertEqual(client.config_get("maxmemory-policy"), {"maxmemory-policy": "noeviction"})
        self.assertEqual(client.client_info()["db"], 2)
        self.assertIn("health", [entry["name"] for entry in client.client_list()])
        self.assertEqual(client.command()["get"]["arity"], 2)

    def test_a_pipeline_reads_its_own_writes(self):
        for is_transaction in (True, False):
            with self.subTest(is_transaction=is_transaction), self.a.pipeline(transaction=is_transaction) as pipeline:
                for i in range(500):
                    pipeline.set("k", i).incr("k").get("k")
                self.assertEqual(pipeline.execute(), [reply for i in range(1, 501) for reply in (True, i, b"%d" % i)])

    def test_an_error_fails_only_its_command(self):
        replies = self.a.pipeline().set("k", "text").incr("k").incr("n").execute(raise_on_error=False)
        self.assertIsInstance(replies[1], redis.ResponseError)
        self.assertEqual(replies[::2], [True, 1])
        with self.assertRaisesRegex(redis.ResponseError, "unknown command"):
            self.a.execute_command("NO-SUCH-COMMAND")
        self.assertEqual(self.a.get("k"), b"text")

    def test_threads_that_share_a_pool_lose_no_optimistic_update(self):
        def append_digit(pipeline):
            value = pipeline.get("digits") or b""
            pipeline.multi()
            pipeline.set("digits", value + b"1")

        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda _: self.a.transaction(append_digit, "digits"), range(60)))
        self.assertEqual(self.a.strlen("digits"), 60)

    def test_a_write_from_the_other_node_aborts_a_transaction(self):
        with self.b.pipeline() as pipeline:
            pipeline.watch("owner")
            self.a.set("owner", "A")
            self.replicate()
            pipeline.multi()
            self.assertRaises(redis.WatchError, pipeline.set("owner", "B").execute)
        self.assertEqual(self.b.get("owner"), b"A")

    def test_a_scan_finds_all_keys_while_they_are_deleted(self):
        self.a.mset({f"{kind}:{i}": i for kind in ("cache", "user") for i in range(150)})
        for key in self.a.scan_iter("cache:*"):
            self.a.unlink(key)
        self.assertEqual(set(self.a.scan_iter(_type="string")), {b"user:%d" % i for i in range(150)})

    def test_a_subscriber_hears_of_writes_at_the_other_node(self):
        self.b.config_set("notify-keyspace-events", "KEA")
        with self.b.pubsub() as subscriber:
            def next_message():
                message = subscriber.get_message(timeout=TIMEOUT_S)
                return message["channel"], message["data"]

            subscriber.psubscribe("__keyspace@0__:config:*")
            subscriber.subscribe("__keyevent@0__:expired")
            self.assertEqual([next_message()[1], next_message()[1]], [1, 2])
            self.a.mset({"other": 1, "config:mode": "on"})
            self.assertEqual(next_message(), (b"__keyspace@0__:config:mode", b"set"))
            self.a.delete("config:mode")
            self.assertEqual(next_message(), (b"__keyspace@0__:config:mode", b"del"))
            self.a.set("lease", "", px=50)
            self.assertEqual(next_message(), (b"__keyevent@0__:expired", b"lease"))


class Resp2Test(RedisPyTest):
    options = {"protocol": 2}


class AsyncioTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.a = redis.asyncio.from_url(url("A", 5), decode_responses=True)
        self.b = redis.asyncio.from_url(url("B", 5), decode_responses=True)
        self.addAsyncCleanup(self.a.aclose)
        self.addAsyncCleanup(self.b.aclose)

    async def test_a_rate_limiter_counts_every_concurrent_request(self):
        async def count_request():
            async with self.a.pipeline() as pipeline:
                return await pipeline.incr("requests").expire("requests", 3600, nx=True).execute()

        replies = await asyncio.gather(*(count_request() for _ in range(50)))
        self.assertEqual(sorted(replies), [[count, count == 1] for count in range(1, 51)])

    async def test_a_scan_finds_all_keys(self):
        values = {f"größe:{i}": i for i in range(100)}
        await self.a.mset(values)
        self.assertEqual({key async for key in self.a.scan_iter("größe:*")}, set(values))

    async def test_a_subscriber_hears_of_writes_at_the_other_node(self):
        await self.b.config_set("notify-keyspace-events", "KEA")
        async with self.b.pubsub() as subscriber:
            await subscriber.subscribe("__keyspace@5__:job")
            self.assertEqual((await subscriber.get_message(timeout=TIMEOUT_S))["type"], "subscribe")
            await self.a.set("job", "done")
            self.assertEqual((await subscriber.get_message(timeout=TIMEOUT_S))["data"], "set")
