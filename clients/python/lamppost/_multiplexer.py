"""Sends the concurrent calls of one asyncio channel in the shared messages of KvService.Multiplex.

The rules are those of multiplexer.h in C++. An attempt ends as it would as a unary call: with the same errors, clock and
store id, and with an unknown effect if the stream breaks. No attempt waits for a stream to open, or for a message to
fill. Calls collect only until the event loop's next turn, or while the previous message is being written.

A proxy may limit the size of a whole stream, so a successor replaces each stream before it reaches _STREAM_BYTES_MAX. An
idle stream is closed, because proxies cut those.
"""

import asyncio
import collections
import contextlib
import math
from collections.abc import Callable
from typing import Any, NamedTuple

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from lamppost._failure import NO_ANSWER, Code, Failure, Interruption
from lamppost._runtime import Metadata, Work
from lamppost._store_binding import ANY_STORE, STORE_ID_KEY
from lamppost.kv.v1 import kv_service_pb2 as kv

_SERVICE = "/lamppost.kv.v1.KvService/"
METHODS = {
    _SERVICE + "Put": kv.MULTIPLEXED_METHOD_PUT,
    _SERVICE + "Get": kv.MULTIPLEXED_METHOD_GET,
    _SERVICE + "GetMany": kv.MULTIPLEXED_METHOD_GET_MANY,
    _SERVICE + "Delete": kv.MULTIPLEXED_METHOD_DELETE,
    _SERVICE + "Increment": kv.MULTIPLEXED_METHOD_INCREMENT,
    _SERVICE + "Expire": kv.MULTIPLEXED_METHOD_EXPIRE,
    _SERVICE + "UpdateMap": kv.MULTIPLEXED_METHOD_UPDATE_MAP,
    _SERVICE + "UpdateSet": kv.MULTIPLEXED_METHOD_UPDATE_SET,
    _SERVICE + "Write": kv.MULTIPLEXED_METHOD_WRITE,
}

# The limits in kv_service.proto.
_CALLS_MAX = 256
_REQUEST_BYTES_MAX = 16 << 10
_SHARED_RESPONSE_BYTES_MAX = 16 << 10
_MESSAGE_BYTES_MAX = 64 << 10
_TIMEOUT_MS_MAX = 2**32 - 1

_CALL_OVERHEAD_BYTES = 56  # With that of a message, because a call may be alone in one.
_STREAM_BYTES_MAX = 1_000_000  # Below nginx's default limit of 1 MiB.
_IDLE_PERIOD_S = 1.0  # A stream is closed after one to two such periods without a call, or without its first message.
_SHORT_PAUSE_S = 1.0
_LONG_PAUSE_S = 60.0
_LATE_TIMER_S = 0.05

# The result, or None if the call has not run.
type _End = kv.MultiplexedResult | Failure | None
type Spawn = Callable[[str, Callable[[], Work[None]]], object]


class Pauses:
    """Keeps calls unary for a while. Belongs to an address, so that it outlasts the links. Times are the event loop's."""

    def __init__(self) -> None:
        self.open_from = -math.inf
        self.unary_until = dict.fromkeys(METHODS, -math.inf)  # A large response would delay the others.


class _Call(NamedTuple):
    path: str
    request: bytes
    store: str
    deadline: float
    end: asyncio.Future[_End]


class Multiplexer:
    def __init__(self, channel: grpc.aio.Channel, spawn: Spawn, pauses: Pauses) -> None:
        self._channel = channel
        self._spawn = spawn
        self._pauses = pauses
        self._loop = asyncio.get_running_loop()
        self._streams: set[_Stream] = set()
        self._current: _Stream | None = None  # Takes new calls.
        self._opening: _Stream | None = None  # Becomes the current one with the node's first message.

    def submit(self, path: str, request: bytes, deadline: float, metadata: Metadata) -> asyncio.Future[_End] | None:
        """Returns the future end of the call, which `read` interprets, or None if no stream can take the call.

        REQUIRES: the path is in METHODS, and the first entry of the metadata names the store.
        """
        now, stream = self._loop.time(), self._current
        if len(request) > _REQUEST_BYTES_MAX or now < self._pauses.unary_until[path]:
            return None
        needs_stream = stream is None or stream.size_bytes > _STREAM_BYTES_MAX // 2
        if needs_stream and self._opening is None and now >= self._pauses.open_from:
            self._opening = _Stream(self, metadata[1:])
            self._streams.add(self._opening)
        if stream is None:
            return None
        call = _Call(path, request, str(metadata[0][1]), deadline, self._loop.create_future())
        return call.end if stream.take(call) else None

    def read(self, path: str, end: kv.MultiplexedResult | Failure) -> tuple[bytes, Metadata]:
        """Returns the response and the trailers, or raises Failure."""
        if isinstance(end, Failure):
            raise end
        if not (response := end.response):  # Every response has a clock.
            raise Failure.from_multiplexed(end.error)
        if len(response) > _SHARED_RESPONSE_BYTES_MAX:
            self._pauses.unary_until[path] = self._loop.time() + _SHORT_PAUSE_S
        return response, ((STORE_ID_KEY, f"{end.store_id:016x}"),) if end.store_id else ()

    def close(self) -> None:
        """Ends all calls with Interruption. REQUIRES: submit is not called afterwards."""
        for stream in list(self._streams):
            stream.end(None)


class _Stream:
    def __init__(self, owner: Multiplexer, login: Metadata) -> None:
        self.size_bytes = 0  # An upper bound for all calls so far.
        self._owner = owner
        self._loop = owner._loop
        method: Any = owner._channel.stream_stream(_SERVICE + "Multiplex")
        self._rpc = method(metadata=login)
        self._queued = collections.deque[_Call]()
        self._sent: dict[int, _Call] = {}  # By id, until their results arrive.
        self._last_id = 0
        self._is_writing = False
        self._is_retired = False  # It takes no more calls.
        self._has_ended = False
        self._has_last_message = False  # The calls without a result have not run.
        self._was_used = True  # In this idle period.
        self._idle_timer = self._loop.call_later(_IDLE_PERIOD_S, self._close_if_idle)
        # One timer serves all deadlines, because a timer for each call is slow.
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._first_deadline = math.inf
        owner._spawn("lamppost-read", self._read)

    def take(self, call: _Call) -> bool:
        """Returns False if the stream is full."""
        size_bytes = self.size_bytes + len(call.request) + _CALL_OVERHEAD_BYTES
        if size_bytes > _STREAM_BYTES_MAX or len(self._queued) + len(self._sent) >= _CALLS_MAX:
            return False
        self.size_bytes, self._was_used = size_bytes, True
        self._queued.append(call)
        if call.deadline < self._first_deadline:
            self._set_deadline_timer(call.deadline)
        if not self._is_writing:
            self._start_writing()
        return True

    def end(self, status: Failure | None) -> None:
        """Ends all calls. status: that of the stream; None if this client has ended it. Idempotent."""
        if self._has_ended:
            return
        self._has_ended = True
        was_expected = self._is_retired
        self._retire()
        self._owner._streams.discard(self)
        self._idle_timer.cancel()
        self._set_deadline_timer(math.inf)
        self._rpc.cancel()
        for call in self._queued:
            _end(call, Interruption(was_sent=False) if status is None else None)
        lost = [] if self._has_last_message else list(self._sent.values())
        for call in lost:
            _end(call, Interruption(was_sent=True) if status is None else _failure_of_lost_call(status))
        for call in self._sent.values():
            _end(call, None)
        self._queued.clear()
        self._sent.clear()
        if status is None or (was_expected and not lost):
            return
        # A proxy that has broken a stream may have a limit that breaks the next one, too.
        is_lasting = _failure_of_lost_call(status).is_proxy_fault if lost else status.code == Code.UNIMPLEMENTED
        if self._is_writing and status.code == Code.INTERNAL:
            is_lasting = False  # After a failed write, grpc.aio reports this in place of the real status.
        pauses = self._owner._pauses
        pauses.open_from = max(pauses.open_from, self._loop.time() + (_LONG_PAUSE_S if is_lasting else _SHORT_PAUSE_S))

    def _retire(self) -> None:
        """Half-closes the stream once it has written the calls that it has taken."""
        if self._owner._current is self:
            self._owner._current = None
        if self._owner._opening is self:
            self._owner._opening = None
        self._is_retired = True
        if not self._is_writing and not self._has_ended:
            self._start_writing()

    def _start_writing(self) -> None:
        self._is_writing = True
        self._owner._spawn("lamppost-write", self._write)

    async def _write(self) -> None:
        # After an error, the read fails, too, and ends the stream.
        with contextlib.suppress(grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError):
            while self._queued and not self._rpc.done():
                message = self._next_message()
                if message.calls:
                    await self._rpc.write(message.SerializeToString())
            if self._is_retired:
                await self._rpc.done_writing()
            elif not self._queued:
                self._is_writing = False

    def _next_message(self) -> kv.MultiplexRequest:
        """Takes as many queued calls as fit. Drops those that nobody waits for."""
        message = kv.MultiplexRequest(clock={})
        add, queued, now = message.calls.add, self._queued, self._loop.time()
        room = _MESSAGE_BYTES_MAX
        while queued and (room := room - len(queued[0].request) - _CALL_OVERHEAD_BYTES) >= 0:
            path, request, store, deadline, end = call = queued.popleft()
            if deadline <= now:
                _end(call, _deadline_exceeded())
            elif not end.done():
                self._last_id += 1
                self._sent[self._last_id] = call
                add(
                    id=self._last_id,
                    method=METHODS[path],
                    request=request,
                    timeout_ms=math.ceil(min((deadline - now) * 1000, _TIMEOUT_MS_MAX)),
                    store_id=0 if store == ANY_STORE else int(store, 16),
                )
        return message

    async def _read(self) -> None:
        status = None
        try:
            while isinstance(data := await self._rpc.read(), bytes) and not self._has_ended:
                self._handle(kv.MultiplexResponse.FromString(data))
            status = Failure(Code.UNKNOWN, "the other side has closed it")
        except grpc.RpcError as error:
            status = Failure.from_grpc(error)
        except DecodeError:
            status = Failure(Code.INTERNAL, "a message is invalid")
        finally:
            self.end(status)

    def _handle(self, message: kv.MultiplexResponse) -> None:
        for result in message.results:
            call = self._sent.pop(result.id, None)
            if call is not None and not call.end.done():
                call.end.set_result(result)
        owner = self._owner
        if message.last:
            self._has_last_message = True
            self._retire()
        elif owner._opening is self:
            if owner._current is not None:
                owner._current._retire()
            owner._current, owner._opening = self, None

    def _set_deadline_timer(self, deadline: float) -> None:
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        self._first_deadline = deadline
        self._deadline_timer = None if deadline == math.inf else self._loop.call_at(deadline, self._on_deadline)

    def _on_deadline(self) -> None:
        now = self._loop.time()
        if now > self._first_deadline + _LATE_TIMER_S:
            # The application has blocked the event loop, so results that arrived in time may still be unread.
            self._deadline_timer = self._loop.call_later(_LATE_TIMER_S, self._end_overdue_calls)
        else:
            self._end_overdue_calls()

    def _end_overdue_calls(self) -> None:
        now = self._loop.time()
        waiting = [call for call in (*self._queued, *self._sent.values()) if not call.end.done()]
        for call in waiting:
            if call.deadline <= now:
                _end(call, _deadline_exceeded())
        self._set_deadline_timer(min((call.deadline for call in waiting if call.deadline > now), default=math.inf))

    def _close_if_idle(self) -> None:
        if self._was_used:
            self._was_used = False
            self._idle_timer = self._loop.call_later(_IDLE_PERIOD_S, self._close_if_idle)
        elif self._owner._opening is self:
            self.end(Failure(Code.DEADLINE_EXCEEDED, "a proxy holds the first message back"))
        else:
            self._retire()


def _end(call: _Call, end: _End) -> None:
    if not call.end.done():
        call.end.set_result(end)


def _deadline_exceeded() -> Failure:
    return Failure(Code.DEADLINE_EXCEEDED, "Deadline Exceeded")


def _failure_of_lost_call(status: Failure) -> Failure:
    """The call may have run, so it must not get a status of the stream that excludes an effect. Unless the connection has
    failed, assumes that a proxy has ended the stream, because a retry could then reach another node."""
    if not status.reason and status.code in NO_ANSWER:
        return Failure(status.code, str(status))
    return Failure(Code.INTERNAL, f"the stream of calls ended without a response: {status}")
