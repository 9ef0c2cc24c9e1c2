"""A client for Lamppost.

    import lamppost

    client = lamppost.Client(["10.0.0.1:8000", "10.0.0.2:8000"], servers="10.0.0.1:5000")
    client.put("x", "10")
    client.get("x")                          # "10"
    client.call("add", {"a": 1, "b": 2})     # 3
"""

from lamppost.client import Changed, Changes, Client, Collection, Conflict, Entry, Equals, If, MapUpdate, SetUpdate, Version
from lamppost.errors import (
    ConditionFailed,
    Error,
    FunctionFailed,
    LockLost,
    LockNotAcquired,
    NotDone,
    OutcomeUnknown,
    ReplicasPending,
)
from lamppost.lock import Lock, lock_holder
from lamppost.session import Session

__all__ = [
    "Changed",
    "Changes",
    "Client",
    "Collection",
    "ConditionFailed",
    "Conflict",
    "Entry",
    "Equals",
    "Error",
    "FunctionFailed",
    "If",
    "Lock",
    "LockLost",
    "LockNotAcquired",
    "MapUpdate",
    "NotDone",
    "OutcomeUnknown",
    "ReplicasPending",
    "Session",
    "SetUpdate",
    "Version",
    "lock_holder",
]
