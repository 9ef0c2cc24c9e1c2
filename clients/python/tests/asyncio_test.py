"""Tests what only the asyncio client has: its transport, and cancellation. The other tests cover the common rules."""

import asyncio
import contextlib
import gc
import sys
import threading
import unittest
from unittest import mock

import grpc
import lamppost
from lamppost._link import Link
from lamppost.kv.v1 import kv_service_pb2 as kv
from servers import ServerTest, SharedPairTest, pair_with_witness
from tests.support.nodes import TIMEOUT_S, FunctionServer, Node, start

HOUR_S = 3600


async def until(condition):
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 (it has no event)
            await asyncio.sleep(0.02)


async def cancel(*tasks):
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks, timeout=TIMEOUT_S)
    assert all(task.cancelled() for task in tasks), [task for task in tasks if not task.cancelled()]


def watches_of(node):
    return node.metric("lamppost_kv_watches")


def library_threads():
    """The frames name all threads, also those that gRPC has started."""
    return set(sys._current_frames()) - {threading.get_ident()}


class AsyncTest(unittest.IsolatedAsyncioTestCase):
    """Fails if a closed client leaves a task behind, or if the event loop has to log an error."""

    async def asyncSetUp(self):
        loop, errors = asyncio.get_running_loop(), []
        loop.set_debug(False)  # It records a stack for each callback.
        loop.set_exception_handler(lambda _, context: errors.append(context))

        async def check():
            await until(lambda: len(asyncio.all_tasks()) == 1)
            gc.collect()
            self.assertEqual(errors, [])

        self.addAsyncCleanup(check)

    async def connect_async(self, *nodes, **options):
        client = lamppost.AsyncClient([node.address for node in nodes], **{"timeout_s": TIMEOUT_S, **options})
        return await self.enterAsyncContext(client)


class CallTest(AsyncTest, ServerTest):
    async def test_reads_and_writes(self):
        node = self.start(Node("A"))
        client = await self.enterAsyncContext(lamppost.AsyncClient(f"localhost:{node.port}", timeout_s=TIMEOUT_S))
        version = await client.put("a", "1")
        with self.assertRaises(lamppost.ConditionFailed) as caught:
            await client.put("a", "2", condition=lamppost.If.ABSENT)
        self.assertEqual((caught.exception.key, await client.entry("a")), ("a", ("a", "1", version)))
        counts = await asyncio.gather(*(client.increment("n") for _ in range(200)))
        self.assertEqual(sorted(counts), list(range(1, 201)))
        await client.write({f"k/{i:04}": "x" * 1000 for i in range(1000)})
        await client.write({f"k/{i:04}": "x" * 1000 for i in range(1000, 1500)})
        self.assertEqual([entry.key async for entry in client.scan("k/")], [f"k/{i:04}" for i in range(1500)])

    async def test_a_write_whose_response_is_lost_counts_once(self):
        node = self.start(Node("A"))
        client = await self.connect_async(node)
        await client.get("visits")
        node.loses_responses_after = b"visits"
        count = asyncio.create_task(client.increment("visits"))
        await until(lambda: node.json("scan")["entries"] if node.loses_responses else False)
        node.cut()
        node.loses_responses = False
        self.assertEqual((await count, await client.get_int("visits")), (1, 1))

    async def test_calls_functions_and_cancels_the_waits_for_them(self):
        server = self.start(FunctionServer())
        client = await self.connect_async(servers=server.address)
        self.assertEqual(await client.call("add", {"a": 1, "b": 2}), 3)
        request_id = await client.start_call("sleep", {"ms": 50_000})
        waits = [asyncio.create_task(client.get_call(request_id, wait_s=HOUR_S)), asyncio.create_task(client.call("sleep", {"ms": 50_000}))]
        await until(lambda: len(server.cli("calls", "--method", "sleep", "-o", "raw").split()) == 2)
        await cancel(*waits)

    async def test_closing_the_client_ends_its_calls_and_cancels_no_task(self):
        node = self.start(Node("A"))
        client = await self.connect_async(node)
        watch = await client.watch().__aenter__()
        node.loses_responses_after = b"hangs"
        put, changes = asyncio.create_task(client.put("hangs", "")), asyncio.create_task(anext(watch, "end"))
        await until(lambda: node.loses_responses)
        await client.close()
        with self.assertRaises(lamppost.OutcomeUnknown):
            await put
        self.assertEqual(await changes, "end")
        with self.assertRaises(lamppost.NotDone):
            await client.get("x")

    async def test_belongs_to_one_event_loop(self):
        client = await self.connect_async(self.start(Node("A")))
        await client.get("x")
        with self.assertRaisesRegex(RuntimeError, "another event loop"):
            await asyncio.to_thread(asyncio.run, client.get("x"))

    async def test_the_threaded_client_also_works_inside_an_event_loop(self):
        client = self.connect(self.start(Node("A")))
        with client.watch() as watch:
            client.put("x", "1")
            self.assertEqual(next(watch), list(client.scan()))


class WatchTest(AsyncTest):
    def setUp(self):
        self.node = self.enterContext(Node("A", "--pair"))
        start(self.node)

    async def test_a_thousand_watchers_leave_nothing_behind(self):
        client = await self.connect_async(self.node)
        await client.put("feed/first", "")
        threads, tasks, never = library_threads(), asyncio.all_tasks(), asyncio.Event()
        kept = []  # So the garbage collector closes none of these.
        started, received = set(), set()

        async def view(number):
            watch = client.watch("feed/", since=lamppost.Session())
            if number % 4 < 3:
                kept.append(watch)
            async with watch if number % 4 == 2 else contextlib.nullcontext():
                async for changes in watch:
                    started.add(number)
                    if any(entry.key == "feed/news" for entry in changes):
                        received.add(number)
                        if number % 4 == 1:
                            await never.wait()  # Is cancelled outside of the watch.
                        if number % 4 >= 2:
                            return

        viewers = [asyncio.create_task(view(number)) for number in range(1000)]
        await until(lambda: len(started) == 1000)
        self.assertLessEqual(library_threads(), threads)
        await until(lambda: watches_of(self.node) == 1000)
        await client.put("feed/news", "")
        await until(lambda: len(received) == 1000)
        await cancel(*(viewer for number, viewer in enumerate(viewers) if number % 4 < 2))
        await asyncio.gather(*(viewer for number, viewer in enumerate(viewers) if number % 4 >= 2))

        await until(lambda: watches_of(self.node) == 0 and asyncio.all_tasks() == tasks)
        self.assertLessEqual(library_threads(), threads)
        self.assertEqual({link._users for link in client._calls.store.servers[0]._links if not link.is_closed}, {1})

    async def test_a_cancellation_at_any_step_of_the_start_leaves_no_watch(self):
        client = await self.connect_async(self.node)
        await client.get("x")
        for steps in range(200):
            viewer = asyncio.create_task(anext(client.watch()))
            for _ in range(steps):
                await asyncio.sleep(0)
            await cancel(viewer)
        await until(lambda: watches_of(self.node) == 0 and len(asyncio.all_tasks()) == 1)

    async def test_another_task_can_close_a_watch_and_a_timeout_can_end_it(self):
        client = await self.connect_async(self.node)
        async with client.watch() as watch:
            reader = asyncio.create_task(anext(watch, "end"))
            await asyncio.sleep(0)
            with self.assertRaisesRegex(RuntimeError, "already reading"):
                await anext(watch)
            await watch.aclose()
            self.assertEqual(await reader, "end")
        async with client.watch() as watch:
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.01)
            await until(lambda: watches_of(self.node) == 0)


class LockTest(AsyncTest, SharedPairTest):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.client = await self.connect_async(self.primary, self.replica)

    def lock(self, **options):
        return self.client.lock(self.key, **{"ttl_s": HOUR_S, **options})

    async def test_contenders_take_turns_with_rising_tokens(self):
        tokens = []

        async def work():
            async with self.lock() as lock:
                tokens.append(lock.token)
                count = await self.client.get_int(self.key + "/n") or 0
                await self.client.write({self.key + "/n": str(count + 1)}, guard=lock)

        await asyncio.gather(*(work() for _ in range(120)))
        self.assertEqual((await self.client.get_int(self.key + "/n"), tokens), (120, sorted(set(tokens))))

    async def test_waiters_without_a_library_leave_room_for_a_renewal_on_their_connection(self):
        async with grpc.aio.insecure_channel(self.replica.address, [("grpc.enable_http_proxy", 0)]) as channel:

            async def call(method, holder, **fields):
                request = getattr(kv, method + "Request")(name=self.key, id=holder, **fields)
                parse = getattr(kv, method + "Response").FromString
                stub = channel.unary_unary("/lamppost.kv.v1.KvService/" + method, response_deserializer=parse)
                while True:
                    try:
                        return await stub(request.SerializeToString(), timeout=TIMEOUT_S)
                    except grpc.RpcError as error:
                        # REFUSED_STREAM: gRPC 1.83 still counts a call for a moment after its answer has left.
                        if "RST_STREAM with error code 7" not in error.details():
                            raise

            long = {"seconds": HOUR_S}
            self.assertTrue((await call("AcquireLock", "holder", ttl=long)).acquired)
            waits = [call("AcquireLock", f"waiter{number}", ttl=long, wait=long) for number in range(200)]
            *refusals, renewal = await asyncio.gather(*waits, call("RenewLock", "holder"))
        self.assertTrue(renewal.held)
        self.assertEqual({(each.acquired, each.HasField("pause")) for each in refusals}, {(False, True), (False, False)})

    async def test_close_lets_a_task_that_was_just_cancelled_release_its_lock(self):
        other, is_held = await self.connect_async(self.primary), asyncio.Event()

        async def lead():
            async with other.lock(self.key, ttl_s=HOUR_S):
                is_held.set()
                await asyncio.sleep(HOUR_S)

        leader = asyncio.create_task(lead())
        await is_held.wait()
        leader.cancel()
        await other.close()
        self.assertIsNone(await self.client.holder(self.key))

    async def test_a_cancelled_waiter_releases_a_lock_that_was_granted_at_that_moment(self):
        is_granted, call = asyncio.Event(), Link.call

        async def delay_grant(link, method, request, timeout_s):
            response = await call(link, method, request, timeout_s)
            if method.name == "AcquireLock":
                is_granted.set()
                await asyncio.Event().wait()
            return response

        with mock.patch.object(Link, "call", delay_grant):
            waiter = asyncio.ensure_future(self.lock(holder="cancelled"))
            await is_granted.wait()
            self.assertEqual(await self.client.holder(self.key), "cancelled")
            await cancel(waiter)
        async with asyncio.timeout(TIMEOUT_S), self.lock():
            pass

    async def test_a_holder_releases_however_often_it_is_cancelled(self):
        """AnyIO, on which FastAPI runs, cancels a task again at each await."""
        is_held = asyncio.Event()

        async def hold():
            async with self.lock():
                is_held.set()
                await asyncio.Event().wait()

        holder = asyncio.create_task(hold())
        await is_held.wait()
        while holder.cancel():  # noqa: ASYNC110 (each step gets a cancellation)
            await asyncio.sleep(0)
        await self.client.close()
        self.assertIsNone(self.connect(self.primary).holder(self.key))

    async def test_a_timeout_ends_a_wait(self):
        async with self.lock():
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(0.2), self.lock():
                    self.fail("the lock has two holders")
        await (await self.lock(wait_s=TIMEOUT_S)).release()

    async def test_renews_and_notices_a_loss(self):
        with self.assertRaises(lamppost.LockLost):
            async with self.lock(ttl_s=10) as lock:
                version = (await self.client.entry(self.key)).version
                observer = self.connect(self.primary)
                await until(lambda: observer.entry(self.key).version != version)
                await self.client.delete(self.key)
                await asyncio.wait_for(lock.lost.wait(), TIMEOUT_S)
        lock = await self.lock()
        await self.client.close()
        self.assertEqual((lock.held, lock.lost.is_set()), (False, True))

    async def test_reports_each_holder(self):
        async with self.client.watch_holder(self.key) as holders:
            self.assertIsNone(await anext(holders))
            async with self.lock(holder="one"):
                self.assertEqual(await anext(holders), "one")
            self.assertIsNone(await anext(holders))


class FailoverTest(AsyncTest):
    async def test_a_write_a_watch_and_a_lock_leave_a_hanging_primary(self):
        primary, replica, _ = self.enterContext(pair_with_witness())
        client = await self.connect_async(primary, replica)
        async with client.watch("visits") as watch, client.lock("job", ttl_s=HOUR_S) as lock:
            primary.freeze()
            self.assertEqual(await client.increment_many({"visits": 1}, guard=lock), {"visits": 1})
            self.assertEqual((await asyncio.wait_for(anext(watch), TIMEOUT_S))[0].as_int(), 1)


if __name__ == "__main__":
    unittest.main()
