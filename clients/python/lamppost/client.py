"""The client of lamppost-kv and lamppost-rpc."""

import secrets
import threading
import time
import uuid
from typing import Any, Dict, Iterator, List, Mapping, NamedTuple, Optional, Tuple, Union

import grpc
from google.protobuf import json_format

from lamppost.connection import Connection
from lamppost.errors import FunctionFailed, OutcomeUnknown
from lamppost.kv.v1 import kv_service_pb2 as kv
from lamppost.kv.v1 import types_pb2
from lamppost.kv.v1.kv_service_pb2_grpc import KvServiceStub
from lamppost.rpc.v1 import function_service_pb2 as rpc
from lamppost.rpc.v1.function_service_pb2_grpc import FunctionServiceStub

Value = Union[str, bytes]

_FOREVER_S = 1e9


class Version(NamedTuple):
    """The Lamport timestamp of a write. Of two versions of a key, every node keeps the greater one."""

    counter: int
    node_id: str
    incarnation: int


class Entry(NamedTuple):
    """A key as a node has it. value: None if the key was deleted or has expired."""

    key: str
    value: Optional[Value]
    version: Version


class Session:
    """Records the reads and writes of its clients, so that they never read older data from another node. Several clients
    can share one; bytes(session) stores it, and Session(stored) continues it. Thread-safe."""

    def __init__(self, stored: bytes = b"") -> None:
        self._mutex = threading.Lock()
        self._counters: Dict[Any, int] = {}
        self.merge(types_pb2.Session.FromString(stored))

    def merge(self, session: types_pb2.Session) -> None:
        with self._mutex:
            for entry in session.version_vector:
                origin = (entry.origin.node_id, entry.origin.incarnation)
                self._counters[origin] = max(entry.counter, self._counters.get(origin, 0))

    def message(self) -> types_pb2.Session:
        session = types_pb2.Session()
        with self._mutex:
            for (node_id, incarnation), counter in sorted(self._counters.items()):
                entry = session.version_vector.add(counter=counter)
                entry.origin.node_id, entry.origin.incarnation = node_id, incarnation
        return session

    def __bytes__(self) -> bytes:
        return self.message().SerializeToString()


class Client:
    """Stores values in a cluster, and calls functions. Thread-safe.

    nodes: lamppost-kv, for example "10.0.0.1:8000,10.0.0.2:8000". servers: lamppost-rpc, for example
    "10.0.0.1:5000". One of the two is enough. An operation goes to the server that worked last, and is repeated at the
    next one when it fails, for timeout_s at most. credentials: for TLS; see docs/clients.md.

    Operations raise one of the exceptions in lamppost.errors. After OutcomeUnknown, repeat the operation with
    request_id=error.request_id. This performs it if the server does not know it yet.
    """

    def __init__(
        self,
        nodes: str = "",
        servers: str = "",
        session: Optional[Session] = None,
        timeout_s: float = 10,
        credentials: Optional[grpc.ChannelCredentials] = None,
    ) -> None:
        self._session = session
        self._store = Connection(nodes, credentials, KvServiceStub, timeout_s, attempt_timeout_s=2)
        self._functions = Connection(servers, credentials, FunctionServiceStub, timeout_s, attempt_timeout_s=5)

    def put(
        self, key: str, value: Value, ttl_s: Optional[float] = None, replicas: int = 1, request_id: str = ""
    ) -> Version:
        """Sets a key. ttl_s: the key expires after this time. replicas: how many nodes must store the write before the call
        returns."""
        return self._write("Put", _put(kv.PutRequest(replicas=replicas), key, value, ttl_s), request_id)

    def delete(self, key: str, replicas: int = 1, request_id: str = "") -> Version:
        """Deletes a key, whether it exists or not."""
        return self._write("Delete", kv.DeleteRequest(key=key, replicas=replicas), request_id)

    def increment(
        self,
        key: str,
        delta: int = 1,
        ttl_s: Optional[float] = None,
        replicas: int = 1,
        request_id: str = "",
        node: str = "",
    ) -> int:
        """Adds to a counter, and returns its new value at the answering node. Without ttl_s, the expiry stays. With a
        request_id, the call may be a retry, so it goes only to `node` (error.node), or else to the first node."""
        request = kv.IncrementRequest(key=key, delta=delta, replicas=replicas, request_id=request_id or _new_request_id())
        if ttl_s is not None:
            request.ttl.FromMilliseconds(round(ttl_s * 1000))
        return int(self._call("Increment", request, request.request_id, bool(request_id), node).value)

    def write(
        self,
        changes: Mapping[str, Optional[Value]],
        replicas: int = 1,
        request_id: str = "",
        increments: Optional[Mapping[str, int]] = None,
        node: str = "",
    ) -> Version:
        """Sets several keys, deletes those whose value is None, and adds the increments, all at once or not at all.
        node: as for increment."""
        request = kv.WriteRequest(replicas=replicas)
        for key, value in changes.items():
            if value is None:
                request.operations.add().delete.key = key
            else:
                _put(request.operations.add().put, key, value, None)
        for key, delta in (increments or {}).items():
            request.operations.add(increment=kv.IncrementOperation(key=key, delta=delta))
        return self._write("Write", request, request_id, node if increments else None)

    def get(self, key: str) -> Optional[Value]:
        """Returns the value that the answering node has; None if there is none."""
        response = self._call("Get", kv.GetRequest(key=key))
        return _value(response.value) if response.found else None

    def scan(self, prefix: str = "") -> Iterator[Entry]:
        """Returns all keys with this prefix, in order."""
        request = kv.ScanRequest(prefix=prefix)
        while True:
            page = self._call("Scan", request)
            for entry in page.entries:
                yield _entry(entry)
            request.page_token = page.next_page_token
            if not request.page_token:
                return

    def watch(
        self, prefix: str = "", since: Optional[Session] = None, timeout_s: float = _FOREVER_S
    ) -> Iterator[List[Entry]]:
        """Yields lists of the changes after this call, until timeout_s has passed or the client is closed. If a node fails,
        continues at another one. Values that are replaced quickly may be skipped. since: continues after this session,
        and updates it; an empty session starts with all existing keys."""
        request = kv.WatchRequest(prefix=prefix)
        if since is not None:
            request.session.CopyFrom(since.message())
        until = time.monotonic() + timeout_s

        def open_stream(stub: Any, request: kv.WatchRequest, _: float) -> Tuple[Any, Any]:
            stream = stub.Watch(request, timeout=max(0.0, until - time.monotonic()))
            return next(stream), stream

        def changes(message: Any, stream: Any) -> Iterator[List[Entry]]:
            while True:
                try:
                    while True:
                        self._store.observe(message.clock.counter)
                        if message.events:
                            yield [_entry(event, event.deleted) for event in message.events]
                        request.session.CopyFrom(message.session)
                        if since is not None:
                            since.merge(message.session)
                        message = next(stream)
                except grpc.RpcError as error:
                    if self._store.is_closed or error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                        return
                finally:
                    stream.cancel()
                message, stream = self._store.call(open_stream, request)

        return changes(*self._store.call(open_stream, request))

    def call(self, method: str, params: Optional[Mapping[str, Any]] = None, request_id: str = "") -> Any:
        """Runs a function with JSON params, at most once for a request id, and returns its result. If it may run longer
        than timeout_s, create the Client with a larger one."""
        request = rpc.CallRequest(method=method, request_id=request_id or _new_request_id())
        json_format.ParseDict(dict(params or {}), request.params)
        if _from_json(request.params) != dict(params or {}):
            raise ValueError("the params are not JSON: use text keys, lists instead of tuples, integers up to 2**53")
        send = lambda stub, request, timeout_s: stub.Call(request, timeout=timeout_s)
        response = self._functions.call(send, request, request.request_id, is_repeated=bool(request_id))
        self._functions.observe(response.clock.counter)
        outcome = response.outcome
        if outcome.HasField("error"):
            raise FunctionFailed(outcome.error.message, outcome.error.reason, request.request_id)
        if outcome.HasField("unknown"):
            raise OutcomeUnknown(outcome.unknown.message, outcome.unknown.reason, request.request_id)
        return _from_json(outcome.result)

    def _write(self, method: str, request: Any, request_id: str, counts_at: Optional[str] = None) -> Version:
        request.request_id = request_id or _new_request_id()
        return _version(self._call(method, request, request.request_id, bool(request_id), counts_at).version)

    def _call(
        self, method: str, request: Any, request_id: str = "", is_repeated: bool = False, counts_at: Optional[str] = None
    ) -> Any:
        if self._session is not None:
            request.session.CopyFrom(self._session.message())
        send = lambda stub, request, timeout_s: getattr(stub, method)(request, timeout=timeout_s)
        response = self._store.call(send, request, request_id, is_repeated, counts_at)
        self._store.observe(response.clock.counter)
        if self._session is not None:
            self._session.merge(response.session)
        return response

    def close(self) -> None:
        """Also happens at the end of a with statement."""
        self._store.close()
        self._functions.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: Any) -> None:
        self.close()


def _new_request_id() -> str:
    """A UUID of version 7 (RFC 9562). It begins with its time, so that servers can forget old ids."""
    unix_ms = time.time_ns() // 1_000_000
    random_bits = secrets.randbits(74)
    high, low = random_bits >> 62, random_bits & (1 << 62) - 1
    return str(uuid.UUID(int=unix_ms << 80 | 7 << 76 | high << 64 | 2 << 62 | low))


def _put(request: Any, key: str, value: Value, ttl_s: Optional[float]) -> Any:
    request.key = key
    if isinstance(value, str):
        request.value.text = value
    else:
        request.value.data = value
    if ttl_s is not None:
        request.ttl.FromMilliseconds(round(ttl_s * 1000))
    return request


def _value(value: types_pb2.Value) -> Value:
    return value.text if value.HasField("text") else value.data


def _entry(entry: Any, is_deleted: bool = False) -> Entry:
    return Entry(entry.key, None if is_deleted else _value(entry.value), _version(entry.version))


def _version(version: Any) -> Version:
    return Version(version.counter, version.node_id, version.incarnation)


def _from_json(message: Any) -> Any:
    def convert(value: Any) -> Any:  # JSON has one kind of number: 3, not 3.0.
        if isinstance(value, dict):
            return {key: convert(item) for key, item in value.items()}
        if isinstance(value, list):
            return [convert(item) for item in value]
        return int(value) if isinstance(value, float) and value.is_integer() else value

    return convert(json_format.MessageToDict(message))
