"""The exceptions of failed operations. The class shows whether it is safe to start the operation again."""

from typing import Optional

import grpc

__all__ = [
    "ConditionFailed",
    "Error",
    "FunctionFailed",
    "LockLost",
    "LockNotAcquired",
    "NotDone",
    "OutcomeUnknown",
    "ReplicasPending",
]


class Error(Exception):
    """The base class."""

    def __init__(
        self,
        message: str,
        reason: str = "",
        request_id: str = "",
        code: Optional[grpc.StatusCode] = None,
        node: str = "",
        key: str = "",
    ):
        super().__init__(message)
        self.reason = reason  # As in docs/reference/api.md, such as KEY_EMPTY; "" if no server has given one.
        self.request_id = request_id  # Of a write or a function call; "" if it needed a new one and was never sent.
        self.code = code
        self.node = node  # The address that was used last.
        self.key = key  # The name of a lock, or the first 128 bytes of the key whose condition has failed.


class NotDone(Error):
    """Nothing has changed, and nothing will. It is safe to start the operation again."""


class ConditionFailed(NotDone):
    """The condition of a write does not hold at the answering node, so nothing was written."""


class LockNotAcquired(NotDone):
    """Another holder has the lock, and wait_s has passed."""


class LockLost(Error):
    """The lock is no longer held, so another holder may be at work. If a guarded write raises it, that write has changed
    nothing. It is no ConditionFailed, because reading again and retrying cannot help."""


class OutcomeUnknown(Error):
    """The operation may have taken effect, or may still do so. To retry, pass the request_id of this exception. A
    function then starts at most once. A node that already has the write does not apply it again, but another may. An
    increment or a write with a condition runs once, because its retry goes only to the node that may have it. At a pair,
    a retry may go to either node; see "Retries" in docs/reference/clients.md.

    With a reason such as WRONG_TYPE, one node of a cluster may have applied the write, and another node has then
    rejected the retry. Read the key to find out."""


class ReplicasPending(Error):
    """The write is stored at one node, but not yet at as many as requested. It will get there; do not start it again.
    Repeat it with the same request_id to wait for longer."""


class FunctionFailed(Error):
    """The function has run and reported a failure. A repetition with the same request_id returns the same one."""

    # The ends of a program's standard output and standard error.
    output = ""
    error_output = ""
