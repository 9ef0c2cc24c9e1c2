"""Sessions, which let a caller read its own writes at every node."""

import base64
from typing import Dict, Tuple, Union

from google.protobuf.message import DecodeError

from lamppost.fork import GUARD
from lamppost.kv.v1 import types_pb2


class Session:
    """Records reads and writes, so that later operations never read older data from another node. Thread-safe.

    Several clients can share a session. bytes(session) stores it, str(session) does so as text that fits into a cookie
    or a URL, and Session(stored) continues either. Raises ValueError if `stored` is neither.
    """

    def __init__(self, stored: Union[bytes, str] = b"") -> None:
        self._counters: Dict[Tuple[str, int], int] = {}  # By node id and incarnation.
        try:
            if isinstance(stored, str):
                stored = base64.b64decode(stored + "=" * (-len(stored) % 4), altchars="-_", validate=True)
            self.merge(types_pb2.Session.FromString(stored))
        except (ValueError, DecodeError) as error:
            raise ValueError("not a stored session: pass the result of str(session) or bytes(session)") from error

    def merge(self, session: types_pb2.Session) -> None:
        with GUARD.lock:
            for entry in session.version_vector:
                origin = (entry.origin.node_id, entry.origin.incarnation)
                self._counters[origin] = max(entry.counter, self._counters.get(origin, 0))

    def message(self) -> types_pb2.Session:
        with GUARD.lock:
            counters = sorted(self._counters.items())
        session = types_pb2.Session()
        for (node_id, incarnation), counter in counters:
            entry = session.version_vector.add(counter=counter)
            entry.origin.node_id, entry.origin.incarnation = node_id, incarnation
        return session

    def __bytes__(self) -> bytes:
        return self.message().SerializeToString()

    def __str__(self) -> str:
        return base64.urlsafe_b64encode(bytes(self)).decode().rstrip("=")
