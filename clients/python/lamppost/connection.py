"""Repeats an operation at one server after another until it succeeds or its time is up."""

import itertools
import logging
import random
import threading
import time
from typing import Any, Callable, Optional

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from lamppost.clock.v1 import clock_pb2
from lamppost.errors import ConditionFailed, Error, NotDone, OutcomeUnknown, ReplicasPending

_log = logging.getLogger("lamppost")

_PAUSE_MIN_S = 0.05
_PAUSE_MAX_S = 2.0

_CHANNEL_OPTIONS = [
    ("grpc.enable_retries", 0),  # Repetitions are decided here.
    ("grpc.enable_http_proxy", 0),
    ("grpc.min_reconnect_backoff_ms", 1000),  # The time limit for connecting.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.keepalive_time_ms", 20_000),  # Notices a server that has vanished during a call.
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.max_receive_message_length", -1),
]

_Code = grpc.StatusCode
_TEMPORARY = (_Code.UNAVAILABLE, _Code.DEADLINE_EXCEEDED, _Code.CANCELLED)
# gRPC has not sent a request that fails with one of these messages.
_NOT_SENT = ("failed to connect", "DNS resolution failed", "errors resolving")
# These reasons concern one server, so that another one can help at once.
_ONLY_HERE = ("SESSION_AHEAD", "DISK_FULL", "NODE_REMOVED", "STARTING", "REFILLING", "NOT_A_MEMBER")
# A request that fails with one of these codes had no effect. The same holds for UNAVAILABLE with a reason, except those
# in _REASONS_WITH_EFFECT.
_REJECTED = (
    _Code.INVALID_ARGUMENT,
    _Code.NOT_FOUND,
    _Code.ALREADY_EXISTS,
    _Code.FAILED_PRECONDITION,
    _Code.OUT_OF_RANGE,
    _Code.RESOURCE_EXHAUSTED,
    _Code.PERMISSION_DENIED,
    _Code.UNAUTHENTICATED,
    _Code.UNIMPLEMENTED,
)
_REASONS_WITH_EFFECT = ("", "STORAGE_FAILED", "RUN_INTERRUPTED")
# A node gives these reasons only for a request id that it does not know.
_NOT_COUNTED = ("VALUE_NOT_INTEGER", "COUNTER_OVERFLOW")


class _Failure(Exception):
    """A failed attempt."""

    def __init__(self, error: grpc.RpcError) -> None:
        super().__init__(error.details() or str(error.code()))
        self.code: grpc.StatusCode = error.code()
        self.reason = ""  # As in docs/api.md; "" if the error does not come from the server.
        self.delay_s = 0.0  # How long the server asks the client to wait.
        self.server_clock = 0
        for name, value in error.trailing_metadata() or ():
            if name == "lamppost-clock-bin":
                self.server_clock = clock_pb2.Timestamp.FromString(value).counter
        status = rpc_status.from_call(error)
        for detail in status.details if status else ():
            info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
            if detail.Unpack(info):
                self.reason = info.reason
            elif detail.Unpack(retry):
                self.delay_s = retry.retry_delay.ToTimedelta().total_seconds()
        was_sent = bool(self.reason) or not str(self).startswith(_NOT_SENT)
        self.concerns_only_this_server = not was_sent or self.reason in _ONLY_HERE
        is_rejected = self.code in _REJECTED or (
            self.code == _Code.UNAVAILABLE and self.reason not in _REASONS_WITH_EFFECT
        )
        self.may_have_had_effect = was_sent and not is_rejected


class Connection:
    """Interchangeable servers, and the client's Lamport clock. Thread-safe."""

    def __init__(
        self,
        addresses: str,
        credentials: Optional[grpc.ChannelCredentials],
        stub: Callable[[grpc.Channel], Any],
        timeout_s: float,
        attempt_timeout_s: float,
    ) -> None:
        self._addresses = [address.strip() for address in addresses.split(",")] if addresses else []
        if not all(self._addresses):
            raise ValueError(f"not a list of addresses such as 10.0.0.1:8000,10.0.0.2:8000: {addresses!r}")
        self._channels = [_open_channel(address, credentials) for address in self._addresses]
        self._stubs = [stub(channel) for channel in self._channels]
        self._timeout_s = timeout_s
        self._attempt_timeout_s = attempt_timeout_s
        self._mutex = threading.Lock()
        self._clock = 0
        self._preferred = 0  # The server that operations begin with.
        self.is_closed = False

    def observe(self, counter: int) -> None:
        """Receives a message from a server: the clock passes the server's clock."""
        with self._mutex:
            self._clock = max(self._clock, counter) + 1

    def call(
        self,
        send: Callable[..., Any],
        request: Any,
        request_id: str = "",
        is_repeated: bool = False,
        counts_at: Optional[str] = None,
    ) -> Any:
        """Returns the first response of send(stub, request, timeout_s).

        request_id: of an operation with an effect. is_repeated: an earlier call may have used this id.
        counts_at: for increments, which must not leave a server where they may have counted. If is_repeated, this is
        the address of that server; "" is the first one.
        """
        if not self._addresses:
            raise ValueError("no server for this operation: pass nodes=… (for the store) or servers=… to the Client")
        start = time.monotonic()
        until = start + self._timeout_s
        pause_s = _PAUSE_MIN_S
        pending = None  # A failure that proves the write done. Later failures do not change that.
        tried = set()
        server = self._preferred
        may_be_done_at = set(range(len(self._addresses)) if is_repeated else ())
        if counts_at is not None and is_repeated:
            server = self._addresses.index(counts_at or self._addresses[0])
            may_be_done_at = {server}
        for attempts in itertools.count(1):
            try:
                return self._attempt(server, send, request, until)
            except _Failure as caught:
                failure = caught
            address = self._addresses[server]
            _log.info("attempt %d at %s: %s", attempts, address, failure)
            if failure.may_have_had_effect:
                may_be_done_at.add(server)
            # A failed condition proves only that this node has not applied the write.
            if failure.reason == "CONDITION_FAILED":
                may_be_done_at.discard(server)
                break
            pending = failure if failure.reason == "REPLICAS_PENDING" else pending

            # If a write may have taken effect, it is repeated once at the same server, because only this one is certain
            # to recognise the request id.
            stays = bool(request_id) and failure.may_have_had_effect and server not in tried
            tried.add(server)
            if not stays and failure.reason != "REPLICAS_PENDING":
                following = self._leave(server)  # Other operations move on in any case.
                server = server if counts_at is not None and may_be_done_at else following
            if failure.concerns_only_this_server and server not in tried:
                continue
            wait_s = failure.delay_s + random.uniform(0, pause_s)
            if not (failure.code in _TEMPORARY or failure.delay_s) or time.monotonic() + wait_s >= until:
                break
            time.sleep(wait_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

        outcome: Callable[..., Error] = ConditionFailed if failure.reason == "CONDITION_FAILED" else NotDone
        is_refuted = failure.code == _Code.INVALID_ARGUMENT or failure.reason in _NOT_COUNTED
        if pending is not None:
            outcome, failure = ReplicasPending, pending
        elif request_id and may_be_done_at and not is_refuted:
            outcome = OutcomeUnknown
        message = f"{failure} ({attempts} attempts in {time.monotonic() - start:.1f} s)"
        raise outcome(message, failure.reason, request_id, failure.code, address)

    def _attempt(self, server: int, send: Callable[..., Any], request: Any, until: float) -> Any:
        with self._mutex:
            self._clock += 1
            request.clock.counter = self._clock
        timeout_s = min(self._attempt_timeout_s, max(0.0, until - time.monotonic()))
        try:
            return send(self._stubs[server], request, timeout_s)
        except grpc.RpcError as error:
            failure = _Failure(error)
            self.observe(failure.server_clock)
            raise failure from error

    def _leave(self, failed: int) -> int:
        with self._mutex:
            if self._preferred == failed:  # Otherwise another thread has left it already.
                self._preferred = (failed + 1) % len(self._addresses)
            return self._preferred

    def close(self) -> None:
        self.is_closed = True
        for channel in self._channels:
            channel.close()


def _open_channel(address: str, credentials: Optional[grpc.ChannelCredentials]) -> grpc.Channel:
    scheme, _, target = address.rpartition("://")
    if scheme not in ("", "http", "https"):
        raise ValueError(f"not an address such as 10.0.0.1:8000: {address!r}")
    if scheme == "https" and credentials is None:
        credentials = grpc.ssl_channel_credentials()
    if credentials is None:
        return grpc.insecure_channel(target, _CHANNEL_OPTIONS)
    return grpc.secure_channel(target, credentials, _CHANNEL_OPTIONS)
