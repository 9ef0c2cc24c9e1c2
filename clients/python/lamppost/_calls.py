"""The calls of both clients, as coroutines. Client and AsyncClient take their signatures and documentation from here."""

import logging
import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from lamppost import _messages as messages
from lamppost._call_router import CallRouter
from lamppost._connection import Addresses, Connection, Kind
from lamppost._failure import RESULT_UNAVAILABLE
from lamppost._link import KV_METHODS
from lamppost._lock import AsyncLock, Lock
from lamppost._lock_holder import HolderWatch, read_holder
from lamppost._login import Login
from lamppost._logs import LogChunk, LogReader
from lamppost._runtime import Runtime, Source, Work
from lamppost._session import Session
from lamppost._values import (
    CallStatus,
    Change,
    Changed,
    Changes,
    Collection,
    Condition,
    Conflict,
    Entry,
    FieldValue,
    MapUpdate,
    ReadValue,
    SetUpdate,
    Value,
    Version,
)
from lamppost._watch import Watch
from lamppost.errors import ConditionFailed, FunctionFailed, NotDone, OutcomeUnknown, ResultUnavailable
from lamppost.kv.v1 import admin_service_pb2, conflicts_pb2
from lamppost.kv.v1 import kv_service_pb2 as kv
from lamppost.rpc.v1 import function_service_pb2 as rpc

_log = logging.getLogger("lamppost")

_WAIT_STEP_S = 1.0  # Of one GetCall, which must end well within the limit of a read attempt.
# After these errors, no attempt of a cancellation can have had an effect.
_NOT_CANCELLED = ("REQUEST_ID_UNKNOWN", "REQUEST_ID_INVALID", "ROLE_MISSING")

_STORE_METHODS = {**admin_service_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name, **KV_METHODS}


class Calls:
    def __init__(
        self, runtime: Runtime, nodes: Addresses, servers: Addresses, login: Login, session: Session | None, timeout_s: float
    ) -> None:
        self.store = Connection(runtime, nodes, login, timeout_s, has_nodes=True)
        self._functions = Connection(runtime, servers, login, timeout_s, has_nodes=False)
        self._router = CallRouter(self._functions)
        self._session = session

    async def put(
        self,
        key: str,
        value: Value,
        *,
        ttl_s: float | None = None,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Session | None = None,
    ) -> Version:
        """Sets a key, and returns its new version.

        A dict or a set must not be empty, and replaces the whole key. To keep concurrent changes, use update_map or
        update_set.

        ttl_s: expires the key after this many seconds.
        replicas: the number of nodes that must store the write before the call returns.
        condition: see lamppost.If.
        """
        request = kv.PutRequest(replicas=replicas, **messages.put_fields(key, value, ttl_s, condition))
        return messages.read_version((await self._write("Put", request, session, request_id)).version)

    async def delete(
        self,
        key: str,
        *,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Session | None = None,
    ) -> Version:
        """Deletes a key, whether it exists or not. condition: as for put."""
        request = kv.DeleteRequest(key=key, replicas=replicas, condition=messages.to_condition(condition))
        return messages.read_version((await self._write("Delete", request, session, request_id)).version)

    async def increment(
        self,
        key: str,
        delta: int = 1,
        *,
        ttl_s: float | None = None,
        replicas: int = 1,
        request_id: str = "",
        node: str = "",
        renew: bool = False,
        condition: Condition = None,
        session: Session | None = None,
        field: str | None = None,
    ) -> int:
        """Adds to a counter, or to `field` of a map, and returns the new value on the responding node.

        ttl_s: sets the expiry only if the counter has none, which suits a rate limiter. With renew, every call sets it.
        request_id: in a cluster, an increment is counted once only if every call with its id reaches the same node. The
        id in an exception identifies that node. With an id of your own, the call goes only to the address `node`, by
        default the first address. In a pair, the call moves to the other node if necessary.
        condition: as for put.
        """
        fields = messages.amendment_fields(key, ttl_s, renew, condition)
        request = kv.IncrementRequest(replicas=replicas, delta=delta, field=field, **fields)
        return int((await self._write("Increment", request, session, request_id, node)).value)

    async def update_map(
        self,
        key: str,
        put: Mapping[str, FieldValue] | None = None,
        remove: Iterable[str] = (),
        increment: Mapping[str, int] | None = None,
        *,
        ttl_s: float | None = None,
        replicas: int = 1,
        request_id: str = "",
        node: str = "",
        renew: bool = False,
        condition: Condition = None,
        session: Session | None = None,
    ) -> Changed:
        """Atomically sets, removes and increments fields of a map. Concurrent changes to other fields are kept.

        Creates the map if the key has no value; removing the last field removes the key. Fails with the reason
        WRONG_TYPE if the value is not a map. ttl_s and renew work as in Client.increment, and apply to the whole key.
        If the update has increments, request_id and node also work as in Client.increment.
        """
        fields = messages.map_fields(MapUpdate(put, remove, increment))
        fields |= messages.amendment_fields(key, ttl_s, renew, condition)
        request = kv.UpdateMapRequest(replicas=replicas, **fields)
        response = await self._write("UpdateMap", request, session, request_id, node)
        return Changed(response.added, response.removed)

    async def update_set(
        self,
        key: str,
        add: Iterable[str] = (),
        remove: Iterable[str] = (),
        *,
        ttl_s: float | None = None,
        replicas: int = 1,
        request_id: str = "",
        renew: bool = False,
        condition: Condition = None,
        session: Session | None = None,
    ) -> Changed:
        """Adds and removes members of a set, as update_map does for fields."""
        fields = messages.amendment_fields(key, ttl_s, renew, condition)
        request = kv.UpdateSetRequest(replicas=replicas, **messages.set_fields(SetUpdate(add, remove)), **fields)
        response = await self._write("UpdateSet", request, session, request_id)
        return Changed(response.added, response.removed)

    async def expire(
        self,
        key: str,
        ttl_s: float,
        *,
        replicas: int = 1,
        request_id: str = "",
        if_no_expiry: bool = False,
        condition: Condition = None,
        session: Session | None = None,
    ) -> Version | None:
        """Makes a key expire after ttl_s seconds, and keeps its value. A ttl_s of 0 deletes the key.

        Returns the key's new version, or None if nothing changed because the key has no value or if_no_expiry applies.
        A concurrent put or delete wins over this change.

        if_no_expiry: keeps an existing expiry. The node checks this option like a condition.
        """
        fields = messages.expire_fields(key, ttl_s, condition)
        request = kv.ExpireRequest(replicas=replicas, if_no_expiry=if_no_expiry, **fields)
        return messages.read_version_if_changed(await self._write("Expire", request, session, request_id))

    async def persist(
        self,
        key: str,
        *,
        replicas: int = 1,
        request_id: str = "",
        condition: Condition = None,
        session: Session | None = None,
    ) -> Version | None:
        """Removes the expiry of a key. Otherwise like expire."""
        return await self.expire(
            key, math.inf, replicas=replicas, request_id=request_id, condition=condition, session=session
        )

    async def write(
        self,
        changes: Mapping[str, Change],
        *,
        replicas: int = 1,
        request_id: str = "",
        increments: Mapping[str, int] | None = None,
        node: str = "",
        ttls_s: Mapping[str, float] | None = None,
        renew: bool = False,
        conditions: Mapping[str, Condition] | None = None,
        session: Session | None = None,
        guard: Lock | AsyncLock | None = None,
    ) -> Version | None:
        """Atomically sets several keys, deletes the keys whose value is None, and applies the increments. A MapUpdate
        or SetUpdate in place of a value changes only fields or members. Returns None if nothing changed.

        ttls_s: the time to live of each key, as in put, increment and update_map. If the batch does not otherwise write
        a key, it changes only that key's expiry, as expire does; math.inf removes the expiry.
        request_id, node, renew: if the batch has increments, these work as in increment.
        conditions: the condition for each key, which may be a key that the batch does not change. If a condition fails,
        nothing is written, and the `key` of ConditionFailed names the key. See lamppost.If.
        guard: writes only if the store still has this acquisition of the lock, and otherwise raises LockLost.
        """
        request = messages.to_batch(changes, increments, ttls_s, renew, conditions)
        request.replicas = replicas
        return messages.read_version_if_changed(await self._write_batch(request, guard, session, request_id, node))

    async def increment_many(
        self,
        increments: Mapping[str, int],
        *,
        changes: Mapping[str, Change] | None = None,
        replicas: int = 1,
        request_id: str = "",
        node: str = "",
        ttls_s: Mapping[str, float] | None = None,
        renew: bool = False,
        conditions: Mapping[str, Condition] | None = None,
        session: Session | None = None,
        guard: Lock | AsyncLock | None = None,
    ) -> dict[str, int]:
        """Like write, but returns the new value of each counter in `increments`.

        Raises ResultUnavailable if the batch is written, but its response was lost, and the node cannot reproduce it.
        """
        request = messages.to_batch(changes or {}, increments, ttls_s, renew, conditions)
        request.replicas, request.return_increments = replicas, True
        response = await self._write_batch(request, guard, session, request_id, node)
        if any(key not in response.increments for key in increments):
            message = "the batch is written, but the node is too old to return the results of increments; upgrade it"
            raise ResultUnavailable(message, RESULT_UNAVAILABLE, request.request_id)
        return {key: response.increments[key] for key in increments}

    async def holder(self, name: str) -> str | None:
        """Returns the `holder` text of a lock, or None if the lock is free. Requires only the read role.

        A holder that has died stays until a waiter takes over. Raises NotDone with the reason NOT_A_LOCK if the key has
        another kind of value.
        """
        return await read_holder(self.store, name)

    def watch_holder(self, name: str, *, timeout_s: float = math.inf) -> Source[str | None]:
        """Yields what `holder` returns, first immediately, and then whenever the lock is acquired or released.

        A holder that comes and goes quickly may be skipped. Like a watch, the feed outlasts failovers, and ends when
        timeout_s has elapsed, or when the feed or the client is closed.
        """
        return HolderWatch(self.store, name, timeout_s)

    async def get(self, key: str, *, ttl_s: float | None = None, session: Session | None = None) -> ReadValue | None:
        """Returns the key's value on the responding node, or None if the key has no value.

        A map or set of more than 1 MiB takes several calls to read, so the result may mix data from different moments.

        ttl_s: also resets the expiry in the same step, as expire does. This never brings a deleted key back. With 0,
        the call reads and deletes the key, as for a one-time token. Raises ResultUnavailable if the expiry was changed,
        but the value is no longer known. That happens if a response is lost and the key is deleted or changed before
        the retry, as it always is with 0. It also happens if the call deletes a map or set of more than 1 MiB.
        """
        if ttl_s is None:
            entry = await self.entry(key, session=session)
            return None if entry is None else entry.value
        request = kv.ExpireRequest(return_value=True, **messages.expire_fields(key, ttl_s, None))
        response = await self._write("Expire", request, session)
        if not response.found:
            return None
        value = messages.read_value(response)
        if isinstance(value, Collection) and value.type in ("map", "set"):  # Only Get returns the pages.
            is_deleted = not request.persist and not response.HasField("expires_at")
            value = None if is_deleted else await self.get(key, session=session)
        if value is None:
            message = f"the expiry of key {key!r} was changed, but the key was deleted before its value could be read"
            raise ResultUnavailable(message, RESULT_UNAVAILABLE, request.request_id)
        return value

    async def get_text(self, key: str, *, session: Session | None = None) -> str | None:
        """Like get, but returns text; see Entry.as_text."""
        entry = await self.entry(key, session=session)
        return None if entry is None else entry.as_text()

    async def get_bytes(self, key: str, *, session: Session | None = None) -> bytes | None:
        """Like get, but returns bytes; see Entry.as_bytes."""
        entry = await self.entry(key, session=session)
        return None if entry is None else entry.as_bytes()

    async def get_int(self, key: str, *, session: Session | None = None) -> int | None:
        """Like get, but returns an integer; see Entry.as_int."""
        entry = await self.entry(key, session=session)
        return None if entry is None else entry.as_int()

    async def get_map(self, key: str, *, session: Session | None = None) -> dict[str, str] | None:
        """Like get, but returns a map of text; see Entry.as_map."""
        entry = await self.entry(key, session=session)
        return None if entry is None else entry.as_map()

    async def get_set(self, key: str, *, session: Session | None = None) -> set[str] | None:
        """Like get, but returns a set; see Entry.as_set."""
        entry = await self.entry(key, session=session)
        return None if entry is None else entry.as_set()

    async def get_many(self, keys: Iterable[str], *, session: Session | None = None) -> dict[str, Entry]:
        """Reads several keys at one instant, and returns the entries of those that have a value.

        The limits are those of write: 1000 keys, and 2 MiB. A map or set of more than 1 MiB is returned as a Collection.
        """
        request = kv.GetManyRequest(keys=dict.fromkeys(messages.to_names(keys)))
        if not request.keys:
            return {}
        response = await self._call("GetMany", request, session)
        return {each.key: messages.read_entry(each.key, each) for each in response.results if each.found}

    async def get_fields(self, key: str, names: Iterable[str], *, session: Session | None = None) -> ReadValue | None:
        """Like get, but returns only those of the named map fields or set members that exist. Fails with the reason
        WRONG_TYPE for other kinds of value.
        """
        request = kv.GetRequest(key=key, fields=messages.to_names(names))
        if not request.fields:
            raise ValueError("get_fields needs at least one name; to read all fields, use get")
        return messages.read_value(await self._call("Get", request, session))

    async def entry(self, key: str, *, session: Session | None = None) -> Entry | None:
        """Like get, but also returns the version, which you can use as the condition of a write."""
        request = kv.GetRequest(key=key)
        response = await self._read_page("Get", request, session)
        while request.page_token:
            page = await self._read_page("Get", request, session)
            response.found = page.found
            response.value.MergeFrom(page.value)
        return messages.read_entry(key, response) if response.found else None

    async def ttl(self, key: str, *, session: Session | None = None) -> float | None:
        """Returns the seconds until a key expires, by this machine's clock: math.inf if it never expires, and None if
        it has no value."""
        response = await self._call("Get", kv.GetRequest(key=key), session)
        if not response.found:
            return None
        if not response.HasField("expires_at"):
            return math.inf
        return max(0.0, int(response.expires_at.ToMilliseconds()) / 1000 - time.time())

    def scan(self, prefix: str = "", *, session: Session | None = None) -> Source[Entry]:
        """Returns all keys with this prefix, in order. A long scan may mix data from different moments. To keep the
        result up to date, pass a session, and then pass the same session to watch as `since`.
        """
        request = kv.ScanRequest(prefix=prefix)
        return _Pages(lambda: self._read_page("Scan", request, session), messages.read_entries)

    def conflicts(self, prefix: str = "", *, session: Session | None = None) -> Source[Conflict]:
        """Returns the open conflicts of all keys with this prefix."""
        request = conflicts_pb2.ListConflictsRequest(prefix=prefix, open_only=True)
        return _Pages(lambda: self._read_page("ListConflicts", request, session), messages.read_conflicts)

    async def resolve(
        self,
        key: str = "",
        *,
        prefix: str | None = None,
        keep: str = "winner",
        session: Session | None = None,
        field: str | None = None,
        force: bool = False,
    ) -> int:
        """Resolves the open conflicts of a key, or of all keys with a prefix, and returns how many it resolved.

        keep: "winner" keeps the current values, and "loser" writes the losing values again.
        field: selects one element, as in Conflict.
        force: lets the loser replace a value of `key` that has changed since the conflict. Without it, the call then
            raises ConditionFailed. With `prefix`, and among the elements of a key, such conflicts stay open.

        If a response was lost, the call still resolves the conflicts, and then raises ResultUnavailable, because their
        number is unknown.
        """
        if keep not in ("winner", "loser"):
            raise ValueError(f'keep must be "winner" or "loser", not {keep!r}')
        request = conflicts_pb2.ResolveConflictRequest(key=key, prefix=prefix, field=field, force=force)
        setattr(request, f"keep_{keep}", True)
        resolved, is_replayed = 0, False
        while True:
            try:
                response = await self._write("ResolveConflict", request, session)
            except NotDone as error:
                if error.reason == "CONFLICT_UNKNOWN":
                    break
                raise
            resolved += response.resolved
            is_replayed |= response.replayed
            if not (response.has_more or response.replayed):
                break
        if is_replayed:
            message = "the conflicts are resolved, but their number is unknown, because a response was lost"
            raise ResultUnavailable(message, RESULT_UNAVAILABLE)
        return resolved

    def watch(self, prefix: str = "", *, since: Session | None = None, timeout_s: float = math.inf) -> Source[Changes]:
        """Yields lists of changes, until timeout_s has elapsed, or the feed or the client is closed.

        The watch of a Client starts with this call. For an AsyncClient, see lamppost.AsyncFeed.

        Values that are overwritten quickly may be skipped. If a node fails or hangs, the watch continues on another
        node, or waits until a node is available.

        since: resumes after the latest scan or watch with this session, or, if there was none, after all of the
        session's operations. An empty session starts with all existing keys. The session covers a list once you ask for
        the next list, so use a separate session for each prefix. After an error with the reason WATCH_TOO_OLD, start a
        new copy with an empty session.

        With a pair, your copy of the keys never shows part of a batch if you collect the entries and apply them only
        when a list is `consistent`; see lamppost.Changes. With `since`, such a list arrives as soon as the watch has
        caught up.
        """
        return Watch(self.store, prefix, since, timeout_s)

    async def call(self, method: str, params: Mapping[str, Any] | None = None, *, request_id: str = "") -> Any:
        """Runs a function with JSON params, at most once per request id, and returns its result.

        If the function may run longer than timeout_s, create the Client with a larger timeout_s. Raises ValueError for
        an integer beyond 2**53. Logs a warning if the server has killed processes that outlived the function's program.
        """
        request = messages.with_params(rpc.CallRequest(method=method, request_id=request_id), params)
        outcome = (await self._router.call("Call", request)).outcome
        if outcome.killed_processes:
            _log.warning(
                "call %s of %r: the server killed %d of the program's processes that were still running after the "
                "program had exited, so some work may be incomplete; make the script wait for its background processes",
                request.request_id,
                method,
                outcome.killed_processes,
            )
        if outcome.HasField("error"):
            failed = FunctionFailed(outcome.error.message, outcome.error.reason, request.request_id)
            failed.output, failed.error_output = outcome.error.output, outcome.error.error_output
            raise failed
        if outcome.HasField("unknown"):
            reason = messages.name_of(rpc.UnknownOutcomeReason, outcome.unknown.reason)
            unknown = OutcomeUnknown(outcome.unknown.message, reason, request.request_id)
            unknown.output, unknown.error_output = outcome.output, outcome.error_output
            raise unknown
        return messages.from_json(outcome.result)

    async def start_call(self, method: str, params: Mapping[str, Any] | None = None, *, request_id: str = "") -> str:
        """Queues a detached call, and returns its request id as soon as the call is durable.

        The function then runs without a caller, at most once per request id. get_call returns its outcome.
        """
        request = messages.with_params(rpc.StartCallRequest(method=method, request_id=request_id), params)
        return str((await self._router.call("StartCall", request)).request_id)

    async def get_call(self, request_id: str, *, wait_s: float = 0) -> CallStatus:
        """Returns the status of a call, after waiting up to wait_s (which may be math.inf) for its outcome.

        timeout_s does not limit the wait, but only how long the servers may be unreachable. Raises NotDone with the
        reason REQUEST_ID_UNKNOWN if no server knows the id.
        """
        until = time.monotonic() + wait_s
        while True:
            asked_at = time.monotonic()
            step_s = max(0.0, min(until - asked_at, _WAIT_STEP_S, self._functions.timeout_s / 2))
            request = rpc.GetCallRequest(request_id=request_id)
            request.wait.FromMilliseconds(math.ceil(step_s * 1000))
            response = await self._router.look_up("GetCall", Kind.READ, request)
            if response.state == rpc.CALL_STATE_DONE or time.monotonic() >= until:
                return messages.read_call_status(response)
            # A server that is shutting down responds without waiting.
            await self._functions.runtime.sleep(asked_at + step_s - time.monotonic())

    async def cancel_call(self, request_id: str) -> CallStatus:
        """Cancels a call, and returns its status once the cancellation is durable.

        A queued call never starts. A running program gets SIGTERM, and the state is RUNNING until it has exited. A
        finished call keeps its outcome. An unknown id raises NotDone with the reason REQUEST_ID_UNKNOWN.
        """
        if not request_id:
            raise ValueError("the request id is empty")
        request = rpc.CancelCallRequest(request_id=request_id)
        try:
            return messages.read_call_status(await self._router.look_up("CancelCall", Kind.FUNCTION, request))
        except OutcomeUnknown as error:
            if error.reason not in _NOT_CANCELLED:
                raise
            raise NotDone(str(error.__cause__), error.reason, request_id) from error.__cause__

    def read_log(self, request_id: str, *, offset: int = 0, follow: bool = False) -> Source[LogChunk]:
        """Yields the log of a call from an offset, in chunks, without a gap or a repeat even across a reconnect.

        With follow, waits while the call is queued, and continues until it has ended. timeout_s limits only how long
        the server with the log may be unreachable. Raises NotDone with the reason LOG_UNKNOWN if no server has the log.
        """
        return LogReader(self._functions, request_id, offset, follow)

    async def _write(self, method: str, request: Any, session: Session | None, request_id: str = "", node: str = "") -> Any:
        request.request_id = request_id
        return await self._call(method, request, session, Kind.ONCE if messages.must_run_once(request) else Kind.WRITE, node)

    async def _write_batch(
        self, request: kv.WriteRequest, guard: Lock | AsyncLock | None, session: Session | None, request_id: str, node: str
    ) -> Any:
        if guard is not None:
            request.operations.insert(0, guard._check())
        try:
            return await self._write("Write", request, session, request_id, node)
        except ConditionFailed as error:
            # The error has only the beginning of a long key, which other keys of the batch may share.
            if guard is not None and guard.name.startswith(error.key) and await self.get(guard.name) != guard.value:
                raise guard._refused() from error
            raise

    async def _read_page(self, method: str, request: Any, session: Session | None) -> Any:
        """Also makes the request ask for the next page."""
        session = session or self._session
        page = await self._call(method, request, session)
        # The later pages lack changes of the first one, so a watch must start here. A Get may belong to a scan.
        if session is not None and not request.page_token:
            if method == "Scan" or (method == "Get" and page.next_page_token and not session._has_watch_start):
                session._set_watch_start(page.session)
        request.page_token = page.next_page_token
        return page

    async def _call(self, method: str, request: Any, session: Session | None, kind: Kind = Kind.READ, node: str = "") -> Any:
        session = session or self._session
        if session is not None:
            request.session.CopyFrom(session._message())
        response = await self.store.call_method(_STORE_METHODS[method], kind, request, node)
        if session is not None and hasattr(response, "session"):
            session._merge(response.session)
        return response

    def close(self) -> None:
        self.store.close()
        self._functions.close()


class _Pages[T]:
    """A Source of the items of a request with pages."""

    def __init__(self, read_page: Callable[[], Work[Any]], items_of: Callable[[Any], Sequence[T]]) -> None:
        self._read_page = read_page
        self._items_of = items_of
        self._has_ended = False

    async def start(self) -> None:
        pass

    async def next(self) -> Sequence[T] | None:
        if self._has_ended:
            return None
        page = await self._read_page()
        self._has_ended = not page.next_page_token
        return self._items_of(page)

    def close(self) -> None:
        pass
