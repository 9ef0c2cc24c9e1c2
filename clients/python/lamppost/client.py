"""The client of lamppost-kv and lamppost-rpc."""

import enum
import itertools
import math
import time
from typing import Any, Dict, Iterator, List, Mapping, NamedTuple, Optional, Union

import grpc
from google.protobuf import duration_pb2, json_format

from lamppost.connection import Addresses, Connection, Kind
from lamppost.errors import FunctionFailed, NotDone, OutcomeUnknown
from lamppost.kv.v1 import admin_service_pb2, conflicts_pb2
from lamppost.kv.v1 import kv_service_pb2 as kv
from lamppost.rpc.v1 import function_service_pb2 as rpc
from lamppost.session import Session
from lamppost.watch import Watch

Value = Union[str, bytes]

_FOREVER_S = 1e9

_STORE_METHODS = {
    **admin_service_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name,
    **kv.DESCRIPTOR.services_by_name["KvService"].methods_by_name,
}
_CALL = rpc.DESCRIPTOR.services_by_name["FunctionService"].methods_by_name["Call"]


class Version(NamedTuple):
    """The Lamport timestamp of a write. With the hybrid clock, the counter is a time in microseconds since 1970."""

    counter: int
    node_id: str
    incarnation: int


class Entry(NamedTuple):
    """A key as a node has it. value: None if the key was deleted or has expired."""

    key: str
    value: Optional[Value]
    version: Version


class Conflict(NamedTuple):
    """Two concurrent writes of a key. The key may have changed since."""

    key: str
    winner: Entry
    loser: Entry


class If(enum.Enum):
    """A condition of a write. A Version is a condition, too: the key must have a value with that version.

    A condition is no lock. Each node checks only its own data, so the same write can succeed at two nodes. If their
    values differ, Client.conflicts then shows the loser.
    """

    ABSENT = enum.auto()
    PRESENT = enum.auto()


Condition = Union[If, Version, None]


class Client:
    """Stores values in a cluster, and calls functions. Thread-safe, and usable in both processes after a fork.

    nodes: lamppost-kv, as a list or as "10.0.0.1:8000,10.0.0.2:8000". servers: lamppost-rpc, in the same way; several
    servers must share a request store. One of the two is enough. An operation goes to the first address that works, and
    is repeated at the next one when it fails, for timeout_s at most. credentials: for TLS; see docs/clients.md.

    session: lets operations read their own writes at every node. The `session` of a single operation replaces it.

    Operations raise one of the exceptions in lamppost.errors. After OutcomeUnknown, repeat the operation with
    request_id=error.request_id. This performs it if the server does not know it yet.

    A write with a `condition` raises ConditionFailed if the condition does not hold at the answering node. A condition
    is no lock across nodes; see lamppost.If.
    """

    def __init__(
        self,
        nodes: Addresses = "",
        servers: Addresses = "",
        session: Optional[Session] = None,
        timeout_s: float = 10,
        credentials: Optional[grpc.ChannelCredentials] = None,
    ) -> None:
        self._session = session
        self._store = Connection(nodes, credentials, timeout_s)
        self._functions = Connection(servers, credentials, timeout_s)

    def put(
        self,
        key: str,
        value: Value,
        ttl_s: Optional[float] = None,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Optional[Session] = None,
    ) -> Version:
        """Sets a key. ttl_s: the key expires after this time. replicas: how many nodes must store the write before the
        call returns. condition: is checked only at the answering node, so it is no lock."""
        request = kv.PutRequest(replicas=replicas, **_put_fields(key, value, ttl_s, condition))
        return _version(self._write("Put", request, session, request_id).version)

    def delete(
        self,
        key: str,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Optional[Session] = None,
    ) -> Version:
        """Deletes a key, whether it exists or not. condition: as for put; it is no lock."""
        request = kv.DeleteRequest(key=key, replicas=replicas, condition=_condition(condition))
        return _version(self._write("Delete", request, session, request_id).version)

    def increment(
        self,
        key: str,
        delta: int = 1,
        ttl_s: Optional[float] = None,
        replicas: int = 1,
        request_id: str = "",
        node: str = "",
        renew: bool = False,
        condition: Condition = None,
        session: Optional[Session] = None,
    ) -> int:
        """Adds to a counter, and returns its new value at the answering node.

        ttl_s: sets the expiry if the counter has none, as a rate limit needs it; with renew, at every call.
        request_id: an increment counts once only if every call with its id reaches the same node. The id of an exception
        names that node. With an id of your own, the call goes only to the address `node`, by default the first one.
        condition: as for put; it is no lock.
        """
        request = kv.IncrementRequest(replicas=replicas, **_increment_fields(key, delta, ttl_s, renew, condition))
        return int(self._write("Increment", request, session, request_id, Kind.INCREMENT, node).value)

    def expire(
        self,
        key: str,
        ttl_s: float,
        replicas: int = 1,
        request_id: str = "",
        if_no_expiry: bool = False,
        condition: Condition = None,
        session: Optional[Session] = None,
    ) -> bool:
        """Lets a key expire after ttl_s, and keeps its value. Returns False if the key has no value.

        A ttl_s of 0 deletes the key. The change loses to a concurrent put or delete. if_no_expiry: keeps an existing
        expiry. Like the condition, this is checked only at the answering node, so it is no lock.
        """
        fields = _expire_fields(key, ttl_s, condition)
        request = kv.ExpireRequest(replicas=replicas, if_no_expiry=if_no_expiry, **fields)
        response = self._write("Expire", request, session, request_id)
        return bool(response.found or response.replayed)

    def persist(
        self,
        key: str,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Optional[Session] = None,
    ) -> bool:
        """Removes the expiry of a key. Otherwise like expire."""
        return self.expire(key, math.inf, replicas, request_id, condition=condition, session=session)

    def write(
        self,
        changes: Mapping[str, Optional[Value]],
        replicas: int = 1,
        request_id: str = "",
        increments: Optional[Mapping[str, int]] = None,
        node: str = "",
        ttls_s: Optional[Mapping[str, float]] = None,
        renew: bool = False,
        conditions: Optional[Mapping[str, Condition]] = None,
        session: Optional[Session] = None,
    ) -> Optional[Version]:
        """Sets several keys, deletes those whose value is None, and adds the increments, all at once or not at all.
        Returns None if nothing has changed.

        ttls_s: the time to live by key, as for put and increment. For any other key, the batch changes only the expiry,
        as expire does; math.inf removes it. With increments, request_id, node and renew are as for increment.
        conditions: by key. If one fails, nothing is written. They are no lock; see lamppost.If.
        """
        ttls_s, conditions = dict(ttls_s or {}), dict(conditions or {})
        request = kv.WriteRequest(replicas=replicas)
        add = request.operations.add
        for key, value in changes.items():
            condition = conditions.pop(key, None)
            if value is None:
                add(delete={"key": key, "condition": _condition(condition)})
            else:
                add(put=_put_fields(key, value, ttls_s.pop(key, None), condition))
        for key, delta in (increments or {}).items():
            add(increment=_increment_fields(key, delta, ttls_s.pop(key, None), renew, conditions.pop(key, None)))
        for key, ttl_s in ttls_s.items():
            add(expire=_expire_fields(key, ttl_s, conditions.pop(key, None)))
        if conditions:
            raise ValueError(f"a condition needs an operation on its key, but the batch has none for {list(conditions)}")
        response = self._write("Write", request, session, request_id, Kind.INCREMENT if increments else Kind.WRITE, node)
        return _version(response.version) if response.HasField("version") else None

    def get(self, key: str, ttl_s: Optional[float] = None, session: Optional[Session] = None) -> Optional[Value]:
        """Returns the value that the answering node has; None if there is none. ttl_s: also renews the expiry in the
        same step, as expire does. This never brings a deleted key back."""
        if ttl_s is None:
            return _value(self._call("Get", kv.GetRequest(key=key), session))
        request = kv.ExpireRequest(return_value=True, **_expire_fields(key, ttl_s, None))
        return _value(self._write("Expire", request, session))

    def entry(self, key: str, session: Optional[Session] = None) -> Optional[Entry]:
        """Like get, but also returns the version, which can be the condition of a write."""
        response = self._call("Get", kv.GetRequest(key=key), session)
        return _entry(key, response) if response.found else None

    def ttl(self, key: str, session: Optional[Session] = None) -> Optional[float]:
        """Returns the seconds until a key expires, by this machine's clock: math.inf if it never expires, and None if
        it has no value."""
        response = self._call("Get", kv.GetRequest(key=key), session)
        if not response.found:
            return None
        if not response.HasField("expires_at"):
            return math.inf
        return max(0.0, response.expires_at.ToMilliseconds() / 1000 - time.time())

    def scan(self, prefix: str = "", session: Optional[Session] = None) -> Iterator[Entry]:
        """Returns all keys with this prefix, in order."""
        for page in self._pages("Scan", kv.ScanRequest(prefix=prefix), session):
            for entry in page.entries:
                yield _entry(entry.key, entry)

    def conflicts(self, prefix: str = "", session: Optional[Session] = None) -> Iterator[Conflict]:
        """Returns the open conflicts of all keys with this prefix."""
        request = conflicts_pb2.ListConflictsRequest(prefix=prefix, open_only=True)
        for page in self._pages("ListConflicts", request, session):
            for each in page.conflicts:
                yield Conflict(each.key, _entry(each.key, each.winner), _entry(each.key, each.loser))

    def resolve(
        self, key: str = "", prefix: Optional[str] = None, keep: str = "winner", session: Optional[Session] = None
    ) -> int:
        """Resolves the open conflicts of a key, or of all keys with a prefix, and returns their number. keep: "winner"
        leaves the present values, and "loser" writes the losers again."""
        if keep not in ("winner", "loser"):
            raise ValueError(f'keep must be "winner" or "loser", not {keep!r}')
        request = conflicts_pb2.ResolveConflictRequest(key=key, prefix=prefix, **{f"keep_{keep}": True})
        resolved = 0
        while True:
            try:
                response = self._write("ResolveConflict", request, session)
            except NotDone as error:
                if error.reason == "CONFLICT_UNKNOWN":
                    return resolved
                raise
            resolved += response.resolved
            if not (response.has_more or response.replayed):
                return resolved

    def watch(
        self, prefix: str = "", since: Optional[Session] = None, timeout_s: float = _FOREVER_S
    ) -> Iterator[List[Entry]]:
        """Yields lists of the changes after this call, until timeout_s has passed or the client is closed. Values that are
        replaced quickly may be skipped. If a node fails or hangs, the watch continues at another one, or waits for one.
        since: continues after this session, and updates it; an empty session starts with all existing keys."""
        request = kv.WatchRequest(prefix=prefix)
        if since is not None:
            request.session.CopyFrom(since.message())
        messages = Watch(self._store, request, min(timeout_s, _FOREVER_S)).messages()

        def changes(first: kv.WatchResponse) -> Iterator[List[Entry]]:
            for message in itertools.chain([first], messages):
                if message.events:
                    yield [_entry(event.key, event) for event in message.events]
                if since is not None:
                    since.merge(message.session)

        return changes(next(messages))  # The watch starts now, and not with the first iteration.

    def call(self, method: str, params: Optional[Mapping[str, Any]] = None, request_id: str = "") -> Any:
        """Runs a function with JSON params, at most once for a request id, and returns its result. If it may run longer
        than timeout_s, create the Client with a larger one."""
        request = rpc.CallRequest(method=method, request_id=request_id)
        json_format.ParseDict(dict(params or {}), request.params)
        if _from_json(request.params) != dict(params or {}):
            raise ValueError("the params are not JSON: use text keys, lists instead of tuples, integers up to 2**53")
        send = lambda _, link, timeout_s: link.call_slow(_CALL, request, timeout_s)
        response = self._functions.call(Kind.FUNCTION, request, send)
        self._functions.observe(response.clock.counter)
        outcome = response.outcome
        if outcome.HasField("error"):
            raise FunctionFailed(outcome.error.message, outcome.error.reason, request.request_id)
        if outcome.HasField("unknown"):
            raise OutcomeUnknown(outcome.unknown.message, outcome.unknown.reason, request.request_id)
        return _from_json(outcome.result)

    def _write(
        self,
        method: str,
        request: Any,
        session: Optional[Session],
        request_id: str = "",
        kind: Kind = Kind.WRITE,
        node: str = "",
    ) -> Any:
        request.request_id = request_id
        return self._call(method, request, session, kind, node)

    def _pages(self, method: str, request: Any, session: Optional[Session]) -> Iterator[Any]:
        while True:
            page = self._call(method, request, session)
            yield page
            request.page_token = page.next_page_token
            if not request.page_token:
                return

    def _call(self, method: str, request: Any, session: Optional[Session], kind: Kind = Kind.READ, node: str = "") -> Any:
        session = session or self._session
        if session is not None:
            request.session.CopyFrom(session.message())
        send = lambda _, link, timeout_s: link.call(_STORE_METHODS[method], request, timeout_s)
        response = self._store.call(kind, request, send, node)
        self._store.observe(response.clock.counter)
        if session is not None and hasattr(response, "session"):
            session.merge(response.session)
        return response

    def close(self) -> None:
        """Also happens at the end of a with statement."""
        self._store.close()
        self._functions.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: Any) -> None:
        self.close()


# A request and the same operation in a batch have these fields in common.
def _put_fields(key: str, value: Value, ttl_s: Optional[float], condition: Condition) -> Dict[str, Any]:
    kind = "text" if isinstance(value, str) else "data"
    return {"key": key, "value": {kind: value}, "ttl": _duration(ttl_s), "condition": _condition(condition)}


def _increment_fields(key: str, delta: int, ttl_s: Optional[float], renew: bool, condition: Condition) -> Dict[str, Any]:
    ttl = _duration(ttl_s)
    if_no_expiry = ttl is not None and not renew
    return {"key": key, "delta": delta, "ttl": ttl, "if_no_expiry": if_no_expiry, "condition": _condition(condition)}


def _expire_fields(key: str, ttl_s: float, condition: Condition) -> Dict[str, Any]:
    expiry = {"persist": True} if ttl_s == math.inf else {"ttl": _duration(ttl_s)}
    return {"key": key, "condition": _condition(condition), **expiry}


def _duration(seconds: Optional[float]) -> Optional[duration_pb2.Duration]:
    if seconds is None or seconds == math.inf:
        return None
    duration = duration_pb2.Duration()
    duration.FromMilliseconds(round(seconds * 1000))
    return duration


def _condition(condition: Condition) -> Optional[kv.Condition]:
    if condition is None:
        return None
    if isinstance(condition, If):
        return kv.Condition(exists=condition is If.PRESENT)
    return kv.Condition(version=condition._asdict())


def _value(message: Any) -> Optional[Value]:
    if not message.HasField("value"):
        return None
    return message.value.text if message.value.HasField("text") else message.value.data


def _entry(key: str, message: Any) -> Entry:
    return Entry(key, _value(message), _version(message.version))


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
