"""Tests how the asyncio client sends concurrent calls over a stream: against a scripted node, and against a real one."""

import asyncio
import time
import unittest
from unittest import mock

import grpc
import lamppost
from asyncio_test import AsyncTest, cancel, until
from google.rpc import error_details_pb2, status_pb2
from lamppost.kv.v1 import kv_service_pb2 as kv
from lamppost.kv.v1 import status_pb2 as node_status
from servers import ServerTest
from tests.support.nodes import TIMEOUT_S, Node

CLOCK = {"counter": 1000, "node_id": "A"}
STORE = "00000000000000ab"


def error_of(code, reason):
    status = status_pb2.Status(code=code.value[0], message=reason)
    status.details.add().Pack(error_details_pb2.ErrorInfo(reason=reason, domain="lamppost", metadata={"key": "k"}))
    return kv.MultiplexedError(code=status.code, message=reason, details=status.SerializeToString(), clock=CLOCK)


class ScriptedNode:
    """On a stream, the key of a call says what to do. Every Get returns its key as the value."""

    def __init__(self, has_stream=True):
        self.streams = []  # The bytes of each.
        self.ended_streams = 0
        self.streamed, self.unary = [], []  # Keys.
        handlers = {name: grpc.unary_unary_rpc_method_handler(self._unary(name)) for name in ("Get", "Increment", "Status")}
        if has_stream:
            handlers["Multiplex"] = grpc.stream_stream_rpc_method_handler(self._multiplex)
        health = {"Check": grpc.unary_unary_rpc_method_handler(self._check)}
        self.server = grpc.aio.server()
        self.server.add_generic_rpc_handlers([
            grpc.method_handlers_generic_handler("lamppost.kv.v1.KvService", handlers),
            grpc.method_handlers_generic_handler("grpc.health.v1.Health", health),
        ])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"

    async def _check(self, _request, context):
        context.set_trailing_metadata([("lamppost-store-id", STORE)])
        return b"\x08\x01"

    def _unary(self, method):
        async def handle(request, _context):
            if method == "Status":
                return node_status.StatusResponse(clock=CLOCK, shape=node_status.SHAPE_CLUSTER).SerializeToString()
            key = getattr(kv, method + "Request").FromString(request).key
            self.unary.append(key)
            return self._response(method, key)

        return handle

    def _response(self, method, key):
        if method == "Increment":
            return kv.IncrementResponse(clock=CLOCK, value=1).SerializeToString()
        return kv.GetResponse(clock=CLOCK, found=True, value={"text": "x" * 99_999 if key == "large" else key}).SerializeToString()

    async def _multiplex(self, messages, context):
        number = len(self.streams)
        self.streams.append(0)
        await context.write(kv.MultiplexResponse(clock={}).SerializeToString())
        async for data in messages:
            self.streams[number] += len(data) + 5
            message, answer = kv.MultiplexRequest.FromString(data), kv.MultiplexResponse()
            assert len(data) <= 65_536 and message.HasField("clock")
            for call in message.calls:
                assert call.store_id == int(STORE, 16) and call.timeout_ms > 0
                method = "Get" if call.method == kv.MULTIPLEXED_METHOD_GET else "Increment"
                key = getattr(kv, method + "Request").FromString(call.request).key
                self.streamed.append(key)
                if key == "drain":
                    answer.last = True
                    await context.write(answer.SerializeToString())
                    return
                if key == "break":
                    await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "a proxy has had enough")
                if key == "refuse":
                    answer.results.add(id=call.id, error=error_of(grpc.StatusCode.FAILED_PRECONDITION, "CONDITION_FAILED"))
                elif key != "hold":
                    answer.results.add(id=call.id, response=self._response(method, key))
            await context.write(answer.SerializeToString())
        self.ended_streams += 1


class ScriptedNodeTest(AsyncTest):
    async def start(self, has_stream=True, **options):
        self.node = ScriptedNode(has_stream)
        await self.node.server.start()
        self.addAsyncCleanup(self.node.server.stop, None)
        self.client = await self.connect_async(self.node, **options)

    async def open_stream(self):
        count = len(self.node.streamed)
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.node.streamed) == count:
                self.assertEqual(await asyncio.gather(self.client.get("a"), self.client.get("b")), ["a", "b"])

    async def hold(self):
        """Returns a call that waits on the stream, so that all others have company."""
        while True:
            await self.open_stream()
            company, held = (asyncio.create_task(self.client.get(key)) for key in ("a", "hold"))
            await company
            await until(lambda held=held: held.done() or "hold" in self.node.streamed)
            if not held.done():
                self.addAsyncCleanup(self.end, held)
                return held

    async def end(self, task):
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    async def start_holding(self):
        self.enterContext(mock.patch("lamppost._connection._ATTEMPT_TIMEOUT_S", TIMEOUT_S))
        self.enterContext(mock.patch("lamppost._multiplexer._IDLE_PERIOD_S", TIMEOUT_S))
        await self.start()
        return await self.hold()

    async def test_a_lone_call_opens_no_stream(self):
        await self.start()
        for _ in range(20):
            await self.client.get("x")
        self.assertEqual(self.node.streams, [])

    async def test_calls_stay_unary_at_a_node_without_the_stream(self):
        await self.start(has_stream=False)
        keys = [str(number) for number in range(20)]
        for _ in range(5):
            self.assertEqual(await asyncio.gather(*map(self.client.get, keys)), keys)
        self.assertEqual(len(self.node.unary), 100)

    async def test_results_and_errors_overtake_a_slow_call_which_can_be_cancelled(self):
        held = await self.start_holding()
        with self.assertRaises(lamppost.ConditionFailed) as caught:
            await self.client.increment("refuse")
        self.assertEqual(caught.exception.key, "k")
        await cancel(held)
        await self.open_stream()
        self.assertEqual(len(self.node.streams), 1)

    async def test_an_increment_on_a_broken_stream_is_not_repeated_in_a_cluster(self):
        await self.start_holding()
        with self.assertRaises(lamppost.OutcomeUnknown):
            await self.client.increment("break")
        self.assertEqual((self.node.streamed + self.node.unary).count("break"), 1)

    async def test_a_call_that_a_draining_node_has_not_run_becomes_unary(self):
        held = await self.start_holding()
        with self.assertNoLogs("lamppost", "INFO"):
            self.assertEqual((await self.client.increment("drain"), await held), (1, "hold"))
        self.assertIn("drain", self.node.streamed)

    async def test_an_attempt_ends_at_its_deadline(self):
        await self.start_holding()
        self.client._calls.store.timeout_s = 0.05
        with self.assertRaisesRegex(lamppost.NotDone, "Deadline Exceeded"):
            await self.client.get("hold")

    async def test_closing_the_client_ends_the_calls_of_a_stream(self):
        await self.start_holding()
        increment = asyncio.create_task(self.client.increment("hold"))
        await until(lambda: self.node.streamed.count("hold") == 2)
        await self.client.close()
        with self.assertRaises(lamppost.OutcomeUnknown):
            await increment

    async def test_large_values_stay_unary(self):
        await self.start_holding()
        self.enterContext(mock.patch("lamppost._multiplexer._SHORT_PAUSE_S", TIMEOUT_S))
        for key in "k" * 16_384, "large", "large":
            await self.client.get(key)
        self.assertEqual(self.node.unary[-2:], ["k" * 16_384, "large"])

    async def test_a_stream_is_replaced_before_the_limit_of_a_proxy(self):
        await self.start()
        await self.open_stream()
        keys = [str(number) * 10_000 for number in range(10)]
        end = time.monotonic() + TIMEOUT_S
        while sum(self.node.streams) < 3 << 20 and time.monotonic() < end:
            self.assertEqual(await asyncio.gather(*map(self.client.get, keys)), keys)
        self.assertGreater(len(self.node.streams), 3)
        self.assertLess(max(self.node.streams), 1 << 20)

    async def test_an_idle_stream_is_closed_and_another_one_opens(self):
        await self.start()
        await self.open_stream()
        await until(lambda: self.node.ended_streams == len(self.node.streams))
        await self.open_stream()


class RealNodeTest(AsyncTest, ServerTest):
    async def test_increments_count_once_although_their_stream_breaks(self):
        node = self.start(Node("A", "--pair"))
        node.wait_until_ready()
        client, counts = await self.connect_async(node), []

        async def count():
            while not is_done:
                counts.append(await client.increment("n"))

        is_done = False
        async with asyncio.TaskGroup() as tasks:
            for _ in range(20):
                tasks.create_task(count())
            for _ in range(3):
                before = node.metric("lamppost_kv_multiplexed_calls_total")
                await until(lambda before=before: node.metric("lamppost_kv_multiplexed_calls_total") > before + 50)
                node.cut()
            is_done = True
        self.assertEqual(sorted(counts), list(range(1, await client.get_int("n") + 1)))


if __name__ == "__main__":
    unittest.main()
