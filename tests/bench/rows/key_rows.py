"""The operations on keys through each interface, at a single node.

Each interface is compared with the one below it, and the lowest ones with etcd or Redis, so a ratio shows what that
interface adds.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

import grpc
import lamppost
from google.protobuf.message import Message
from lamppost.kv.v1 import kv_service_pb2 as kv

from tests.bench.rows import tools
from tests.bench.rows.etcd import Operation, etcdctl_title
from tests.bench.rows.features import Feature, features, values
from tests.bench.rows.interfaces import CHANNEL_OPTIONS, method_of, new_id
from tests.bench.rows.measure import Measure, Side, Work, repeated
from tests.bench.rows.stage import MEGABYTE, SMALL, Stage, random_entries, random_text, store
from tests.bench.rows.table import Row, checked
from tests.support.nodes import TIMEOUT_S, Process
from tests.support.resp import Connection, encode
from tests.support.servers import RedisPort

_TASKS = 128
_BULK_KEYS = 50_000


def _in_turn(name: str, steps: Sequence[Callable[[], object]], feature: Feature, server: Process) -> Side:
    return repeated(name, checked(lambda: [step() for step in steps], feature.expected), server)


def _requests(name: str, call: Callable[[Message], object], feature: Feature, server: Process) -> Side:
    return _in_turn(name, [lambda: list(map(call, feature.requests()))], feature, server)


def _plain_stub(feature: Feature, stage: Stage) -> Side:
    return _requests("a generated stub", stage.stub(stage.node).call, feature, stage.node)


def _grpc(feature: Feature, stage: Stage) -> Iterator[Side]:
    store(stage.stub(stage.node), feature.stored)
    yield _plain_stub(feature, stage)
    store(stage.etcd, feature.stored)
    yield _in_turn(stage.etcd.title, list(map(stage.etcd.by_grpc, feature.etcd)), feature, stage.etcd)


def _http(feature: Feature, stage: Stage) -> Iterator[Side]:
    store(stage.stub(stage.node), feature.stored)
    yield _requests("HTTP", stage.http(stage.node).call, feature, stage.node)
    yield _plain_stub(feature, stage)


def _tls(feature: Feature, stage: Stage) -> Iterator[Side]:
    for name, stub, node in (
        ("TLS", stage.tls_stub(), stage.tls_node),
        ("plain text", stage.stub(stage.node), stage.node),
    ):
        store(stub, feature.stored)
        yield _requests(name, stub.call, feature, node)


def _python(feature: Feature, stage: Stage) -> Iterator[Side]:
    store(stage.stub(stage.node), feature.stored)
    yield _in_turn("Client", [partial(feature.python, stage.library(stage.node))], feature, stage.node)
    yield _plain_stub(feature, stage)


def _cli(feature: Feature, stage: Stage) -> Iterator[Side]:
    store(stage.stub(stage.node), feature.stored)
    steps = [
        partial(tools.run, *stage.cli(stage.node), *each.words, stdin=each.stdin.encode()) for each in feature.commands
    ]
    yield _in_turn("lamppost", steps, feature, stage.node)
    store(stage.etcd, feature.stored)
    yield _in_turn(etcdctl_title(), list(map(stage.etcd.by_etcdctl, feature.etcd)), feature, stage.etcd)


def _asyncio(verb: str, stage: Stage) -> Iterator[Side]:
    entries = random_entries("asyncio/", _TASKS)
    store(stage.stub(stage.node), entries)
    loop = stage.row.enter_context(asyncio.Runner())

    def side(name: str, calls: Sequence[Callable[[str], Awaitable[object]]]) -> Side:
        """Each task has a key of its own, and the tasks share the `calls` evenly."""

        async def task(
            call: Callable[[str], Awaitable[object]], key: str, end: float, latencies_s: list[float]
        ) -> None:
            now = time.perf_counter()
            while True:
                before = now
                assert await call(key)
                now = time.perf_counter()
                latencies_s.append(now - before)
                if now >= end:
                    return

        async def run(seconds: float) -> Work:
            start, latencies_s = time.perf_counter(), list[float]()
            async with asyncio.TaskGroup() as tasks:
                for index, key in enumerate(entries):
                    tasks.create_task(task(calls[index % len(calls)], key, start + seconds, latencies_s))
            return Work.of(latencies_s, time.perf_counter() - start)

        return Side(name, lambda seconds: loop.run(run(seconds)), [stage.node])

    async def connect() -> Callable[[str], Awaitable[object]]:
        channel = grpc.aio.insecure_channel(stage.node.address, CHANNEL_OPTIONS)
        stage.row.callback(lambda: loop.run(channel.close()))
        get, put = method_of(channel, kv.GetRequest), method_of(channel, kv.PutRequest)
        if verb == "get":
            return lambda key: get(kv.GetRequest(key=key), timeout=TIMEOUT_S)
        return lambda key: put(
            kv.PutRequest(key=key, value={"text": entries[key]}, request_id=new_id()), timeout=TIMEOUT_S
        )

    client = lamppost.AsyncClient(stage.node.address, timeout_s=TIMEOUT_S)
    stage.row.callback(lambda: loop.run(client.close()))
    yield side("AsyncClient", [client.get if verb == "get" else lambda key: client.put(key, entries[key])])
    # A connection allows only 100 calls at a time.
    yield side("grpc.aio stubs on two connections", [loop.run(connect()) for _ in range(2)])


def _redis(verb: str, size: int, stage: Stage) -> Iterator[Side]:
    text = random_text(size).encode()
    words, reply = (("SET", "redis", text), "OK") if verb == "set" else (("GET", "redis"), text)

    def side(name: str, server: RedisPort) -> Side:
        connection = stage.row.enter_context(Connection(server.redis_port))
        connection.call("SET", "redis", text)

        def call() -> None:
            assert connection.call(*words) == reply

        return repeated(name, call, server)

    yield side("the Redis port", stage.node)
    yield side("Redis with appendfsync always", stage.redis)


def _load(stage: Stage) -> Iterator[Side]:
    entries = random_entries("load/", stage.plan.scaled(_BULK_KEYS))
    shuffled = sorted(entries.items(), key=lambda entry: entry[1])
    path = stage.node.folder / "load.jsonl"
    path.write_text("".join(json.dumps({"key": key, "value": text}) + "\n" for key, text in shuffled))
    yield repeated("lamppost", partial(tools.run, *stage.cli(stage.node), "load", path), stage.node)
    commands = b"".join(encode("SET", key, text) for key, text in shuffled)
    words = tools.find("redis-cli"), "-h", stage.redis.host, "-p", stage.redis.redis_port, "--pipe"
    yield repeated("redis-cli --pipe, with appendfsync always", partial(tools.run, *words, stdin=commands), stage.redis)


def _dump(stage: Stage) -> Iterator[Side]:
    entries = random_entries("dump/", stage.plan.scaled(_BULK_KEYS))
    last = entries[max(entries)]
    store(stage.stub(stage.node), entries)
    dump = partial(tools.run, *stage.cli(stage.node), "dump", "-", "--prefix", "dump/")
    yield repeated("lamppost", checked(dump, last), stage.node)
    store(stage.etcd, entries)
    yield repeated(etcdctl_title(), checked(stage.etcd.by_etcdctl([Operation("scan", "dump/")]), last), stage.etcd)


def _snapshot(stage: Stage) -> Iterator[Side]:
    def side(name: str, words: Sequence[str], server: Process) -> Side:
        def save() -> None:
            tools.run(*words, "snapshot", "save", server.folder / "snapshot")
            (server.folder / "snapshot").unlink()

        return repeated(name, save, server)

    entries = random_entries("snapshot/", stage.plan.scaled(_BULK_KEYS))
    store(stage.stub(stage.node), entries)
    yield side("lamppost", stage.cli(stage.node), stage.node)
    store(stage.etcd, entries)
    yield side(etcdctl_title(), stage.etcd.etcdctl(), stage.etcd)


def _version(stage: Stage) -> Iterator[Side]:
    yield repeated("lamppost", partial(tools.run, stage.programs.cli, "--version"))
    yield repeated(etcdctl_title(), partial(tools.run, tools.find("etcdctl"), "version"))


def rows() -> Iterator[Row]:
    for prefix, how, measure, sides, subjects in (
        ("grpc", "over gRPC", Measure.SERVER_CPU, _grpc, features),
        ("http", "over HTTP", Measure.SERVER_CPU, _http, features),
        ("tls", "over gRPC with TLS", Measure.SERVER_CPU, _tls, values),
        ("py", "with the Python client", Measure.CLIENT_CPU, _python, features),
        ("cli", "with the CLI", Measure.CLIENT_CPU, _cli, features),
    ):
        for feature in subjects():
            yield Row(f"{prefix}_{feature.name}", f"{feature.description}, {how}", measure, partial(sides, feature))
    yield Row("cli_load", f"`load` of {_BULK_KEYS:,} keys", Measure.TOTAL_CPU, _load)
    yield Row("cli_dump", f"`dump` of {_BULK_KEYS:,} keys", Measure.TOTAL_CPU, _dump)
    yield Row("cli_snapshot", f"`snapshot save` of {_BULK_KEYS:,} keys", Measure.TOTAL_CPU, _snapshot)
    yield Row("cli_version", "`--version`, which only starts the program", Measure.TOTAL_CPU, _version)
    for verb in "put", "get":
        yield Row(
            f"asyncio_{verb}",
            f"{verb.title()} with the asyncio client, {_TASKS} in flight",
            Measure.THROUGHPUT,
            partial(_asyncio, verb),
        )
    for verb in "set", "get":
        for suffix, size in ("", SMALL), ("_1mb", MEGABYTE):
            yield Row(
                f"redis_{verb}{suffix}",
                f"{verb.upper()} of {size:,} bytes, over the Redis protocol",
                Measure.SERVER_CPU,
                partial(_redis, verb, size),
            )
