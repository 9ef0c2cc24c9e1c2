"""Keeps the retries of a function call away from request stores that do not know its earlier attempts.

the call                                  goes to
has certainly not run                     any server
may have run in a known store             only servers with that store
may have run anywhere: the caller's id    the store that knows the id, or else that of the first server. Until then, it
                                          waits for all servers.

The last case has one exception. If all servers that respond use one store in etcd, the others are assumed to use it,
too. Otherwise one dead server would stop all such calls.
"""

import contextlib
import time
from typing import Any, Dict, Iterator

from lamppost import _request_ids as request_ids
from lamppost._connection import Connection, Kind
from lamppost._failure import REQUEST_STORE_MISMATCH, Failure, NoFunctions, OtherStore, StoreReplaced
from lamppost._fork import GUARD
from lamppost._link import Link
from lamppost._server import Server
from lamppost.errors import OutcomeUnknown
from lamppost.rpc.v1 import function_service_pb2 as rpc

_METHODS = rpc.DESCRIPTOR.services_by_name["FunctionService"].methods_by_name
_ETCD_STORE_PREFIX = "etcd-"
_QUESTION_TIMEOUT_S = 2.0
_UNKNOWN_CALLS_MAX = 1000


class CallRouter:
    """Thread-safe."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # The stores of the latest calls with an unknown outcome, by request id.
        self._unknown_calls: Dict[str, str] = {}

    def call(self, request: rpc.CallRequest) -> rpc.CallResponse:
        """Like Connection.call_method."""
        call = _Call(self._connection, request, self._unknown_calls.get(request.request_id, ""))
        try:
            response = self._connection.call(Kind.FUNCTION, request, call.send)
        except OutcomeUnknown:
            with GUARD.lock:
                self._unknown_calls[request.request_id] = call.store_id
                if len(self._unknown_calls) > _UNKNOWN_CALLS_MAX:
                    del self._unknown_calls[next(iter(self._unknown_calls))]
            raise
        self._connection.observe(response.clock.counter)
        return response


class _Call:
    """The attempts of one call."""

    def __init__(self, connection: Connection, request: rpc.CallRequest, store_id: str) -> None:
        self.store_id = store_id  # The store in which the call may have run; "" if it is unknown.
        self._servers = connection.servers
        self._request = request
        self._may_have_run = bool(request.request_id)
        self._sent_to = None  # The server of the latest attempt that may have run.
        self._until = 0.0  # The end of the current attempt, by time.monotonic.

    def send(self, server: Server, link: Link, timeout_s: float) -> rpc.CallResponse:
        self._until = time.monotonic() + timeout_s
        if len(self._servers) > 1 or link.has_several_ips or self.store_id:
            self._request.request_store_id = self._admit(server, link)
        try:
            with _naming_wrong_server(server):
                return link.call_slow(_METHODS["Call"], self._request, self._remaining_s())
        except Failure as failure:
            if failure.reason == REQUEST_STORE_MISMATCH:
                link.store_id = ""
                raise StoreReplaced(server.address.text) from None
            if self._may_have_run or failure.may_have_had_effect:
                self._may_have_run, self.store_id, self._sent_to = True, self._request.request_store_id, server
            raise

    def _admit(self, server: Server, link: Link) -> str:
        """Returns the id of the server's store. Raises Failure if the call must not go there."""
        if self.store_id not in ("", link.store_id):
            link.store_id = ""  # It may be out of date.
        store_id = self._store_of(server, link)
        if self._may_have_run and store_id != (self.store_id or self._locate(store_id)):
            if server is self._sent_to:
                raise StoreReplaced(server.address.text)
            raise OtherStore(f"the call may have run in a request store that {server.address.text} does not use")
        return store_id

    def _locate(self, store_id: str) -> str:
        """Returns the store for a call that may have run anywhere. store_id: that of one server."""
        if store_id.startswith(_ETCD_STORE_PREFIX):
            store_ids = {store_id}
            for server in self._servers:
                if not server.is_avoided:
                    with contextlib.suppress(Failure), _asking(server) as link:
                        store_ids.add(self._store_of(server, link))
            if len(store_ids) == 1:
                return store_id
        return self._search()

    def _search(self) -> str:
        request_id = self._request.request_id
        first = expired = silence = ""
        suggested = [each for each in self._servers if request_ids.suggests_address(request_id, each.address.target)]
        for server in dict.fromkeys(suggested + self._servers):
            try:
                with _asking(server) as link:
                    store_id = self._store_of(server, link)
                    self._ask(server, link, "GetCall", rpc.GetCallRequest(request_id=request_id))
                return store_id
            except NoFunctions:
                pass
            except Failure as failure:
                if failure.reason == "REQUEST_ID_EXPIRED":
                    expired = store_id
                elif failure.reason in ("REQUEST_ID_UNKNOWN", "REQUEST_ID_INVALID"):
                    first = first or store_id
                else:
                    silence = f"{server.address.text} may have run this request id, and cannot be asked: {failure}"
        if silence and not expired:
            raise OtherStore(silence)
        return expired or first

    def _store_of(self, server: Server, link: Link) -> str:
        store_id = link.store_id or self._ask(server, link, "ListFunctions", rpc.ListFunctionsRequest()).request_store_id
        if not store_id:
            raise OtherStore(f"{server.address.text} did not identify its request store")
        link.store_id = store_id
        return store_id

    def _ask(self, server: Server, link: Link, method: str, request: Any) -> Any:
        try:
            with _naming_wrong_server(server):
                return link.call(_METHODS[method], request, min(_QUESTION_TIMEOUT_S, self._remaining_s()))
        except Failure as failure:
            failure.was_sent = False  # The call itself.
            raise

    def _remaining_s(self) -> float:
        return max(0.0, self._until - time.monotonic())


@contextlib.contextmanager
def _asking(server: Server) -> Iterator[Link]:
    """Like Server.linked, for a question besides the attempts."""
    try:
        with server.linked() as link:
            yield link
    except Failure as failure:
        server.on_failure(failure)
        raise


@contextlib.contextmanager
def _naming_wrong_server(server: Server) -> Iterator[None]:
    try:
        yield
    except Failure as failure:
        if failure.is_missing_method:
            raise NoFunctions(server.address.text) from None
        raise
