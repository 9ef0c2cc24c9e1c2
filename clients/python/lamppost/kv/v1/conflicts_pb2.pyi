from google.protobuf import timestamp_pb2 as _timestamp_pb2
from lamppost.clock.v1 import clock_pb2 as _clock_pb2
from lamppost.kv.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

ARRIVAL_WAY_CATCH_UP: ArrivalWay
ARRIVAL_WAY_FULL: ArrivalWay
ARRIVAL_WAY_LIVE: ArrivalWay
ARRIVAL_WAY_REPAIR: ArrivalWay
ARRIVAL_WAY_RESTORED: ArrivalWay
ARRIVAL_WAY_UNKNOWN: ArrivalWay
ARRIVAL_WAY_UNSPECIFIED: ArrivalWay
ARRIVAL_WAY_WRITTEN: ArrivalWay
CONFLICT_RESOLUTION_LOSER: ConflictResolution
CONFLICT_RESOLUTION_OPEN: ConflictResolution
CONFLICT_RESOLUTION_UNSPECIFIED: ConflictResolution
CONFLICT_RESOLUTION_VALUE: ConflictResolution
CONFLICT_RESOLUTION_WINNER: ConflictResolution
CONFLICT_RULE_BASE: ConflictRule
CONFLICT_RULE_COUNTER: ConflictRule
CONFLICT_RULE_EXPIRY: ConflictRule
CONFLICT_RULE_INCARNATION: ConflictRule
CONFLICT_RULE_NODE_ID: ConflictRule
CONFLICT_RULE_TYPE: ConflictRule
CONFLICT_RULE_UNDO: ConflictRule
CONFLICT_RULE_UNSPECIFIED: ConflictRule
DESCRIPTOR: _descriptor.FileDescriptor

class Arrival(_message.Message):
    __slots__ = ["at", "way"]
    AT_FIELD_NUMBER: _ClassVar[int]
    FROM_FIELD_NUMBER: _ClassVar[int]
    WAY_FIELD_NUMBER: _ClassVar[int]
    at: _timestamp_pb2.Timestamp
    way: ArrivalWay
    def __init__(self, way: _Optional[_Union[ArrivalWay, str]] = ..., at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping[str, object]]] = ..., **kwargs: object) -> None: ...

class Conflict(_message.Message):
    __slots__ = ["decided_by", "field", "found_at", "key", "loser", "resolution", "type", "winner"]
    DECIDED_BY_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    FOUND_AT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    LOSER_FIELD_NUMBER: _ClassVar[int]
    RESOLUTION_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    WINNER_FIELD_NUMBER: _ClassVar[int]
    decided_by: ConflictRule
    field: str
    found_at: _timestamp_pb2.Timestamp
    key: str
    loser: DetailedVersion
    resolution: ConflictResolution
    type: _types_pb2.ValueType
    winner: DetailedVersion
    def __init__(self, key: _Optional[str] = ..., loser: _Optional[_Union[DetailedVersion, _Mapping[str, object]]] = ..., winner: _Optional[_Union[DetailedVersion, _Mapping[str, object]]] = ..., decided_by: _Optional[_Union[ConflictRule, str]] = ..., found_at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping[str, object]]] = ..., resolution: _Optional[_Union[ConflictResolution, str]] = ..., field: _Optional[str] = ..., type: _Optional[_Union[_types_pb2.ValueType, str]] = ...) -> None: ...

class Counter(_message.Message):
    __slots__ = ["base", "parts", "start", "sum"]
    BASE_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    SUM_FIELD_NUMBER: _ClassVar[int]
    base: _clock_pb2.Timestamp
    parts: _containers.RepeatedCompositeFieldContainer[CounterPart]
    start: int
    sum: str
    def __init__(self, base: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., start: _Optional[int] = ..., parts: _Optional[_Iterable[_Union[CounterPart, _Mapping[str, object]]]] = ..., sum: _Optional[str] = ...) -> None: ...

class CounterPart(_message.Message):
    __slots__ = ["last", "node_id", "sum"]
    LAST_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    SUM_FIELD_NUMBER: _ClassVar[int]
    last: _clock_pb2.Timestamp
    node_id: str
    sum: str
    def __init__(self, node_id: _Optional[str] = ..., last: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., sum: _Optional[str] = ...) -> None: ...

class DetailedVersion(_message.Message):
    __slots__ = ["base", "causal_context", "counter", "deleted", "expires_at", "expiry_changes", "merged", "replaces_expired", "value", "version"]
    BASE_FIELD_NUMBER: _ClassVar[int]
    CAUSAL_CONTEXT_FIELD_NUMBER: _ClassVar[int]
    COUNTER_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    MERGED_FIELD_NUMBER: _ClassVar[int]
    REPLACES_EXPIRED_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    base: _clock_pb2.Timestamp
    causal_context: _containers.RepeatedCompositeFieldContainer[_clock_pb2.VersionVectorEntry]
    counter: Counter
    deleted: bool
    expires_at: _timestamp_pb2.Timestamp
    expiry_changes: _containers.RepeatedCompositeFieldContainer[ExpiryChange]
    merged: bool
    replaces_expired: bool
    value: _types_pb2.Value
    version: _clock_pb2.Timestamp
    def __init__(self, version: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., value: _Optional[_Union[_types_pb2.Value, _Mapping[str, object]]] = ..., deleted: bool = ..., expires_at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping[str, object]]] = ..., causal_context: _Optional[_Iterable[_Union[_clock_pb2.VersionVectorEntry, _Mapping[str, object]]]] = ..., replaces_expired: bool = ..., counter: _Optional[_Union[Counter, _Mapping[str, object]]] = ..., merged: bool = ..., base: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., expiry_changes: _Optional[_Iterable[_Union[ExpiryChange, _Mapping[str, object]]]] = ...) -> None: ...

class ExpiryChange(_message.Message):
    __slots__ = ["expires_at", "version"]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    expires_at: _timestamp_pb2.Timestamp
    version: _clock_pb2.Timestamp
    def __init__(self, version: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., expires_at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping[str, object]]] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ["clock", "field", "key", "session"]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    clock: _clock_pb2.Timestamp
    field: str
    key: str
    session: _types_pb2.Session
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., key: _Optional[str] = ..., session: _Optional[_Union[_types_pb2.Session, _Mapping[str, object]]] = ..., field: _Optional[str] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ["arrival", "blocked_by", "clock", "current", "expired", "field_writes", "has_more_field_writes", "has_more_rivals", "key", "members", "rivals", "stable"]
    ARRIVAL_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_BY_FIELD_NUMBER: _ClassVar[int]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    FIELD_WRITES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_WRITES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_RIVALS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    RIVALS_FIELD_NUMBER: _ClassVar[int]
    STABLE_FIELD_NUMBER: _ClassVar[int]
    arrival: Arrival
    blocked_by: _containers.RepeatedCompositeFieldContainer[_types_pb2.StabilityBlocker]
    clock: _clock_pb2.Timestamp
    current: DetailedVersion
    expired: bool
    field_writes: _containers.RepeatedCompositeFieldContainer[FieldWrite]
    has_more_field_writes: bool
    has_more_rivals: bool
    key: str
    members: int
    rivals: _containers.RepeatedCompositeFieldContainer[Conflict]
    stable: bool
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., key: _Optional[str] = ..., current: _Optional[_Union[DetailedVersion, _Mapping[str, object]]] = ..., expired: bool = ..., arrival: _Optional[_Union[Arrival, _Mapping[str, object]]] = ..., stable: bool = ..., blocked_by: _Optional[_Iterable[_Union[_types_pb2.StabilityBlocker, _Mapping[str, object]]]] = ..., rivals: _Optional[_Iterable[_Union[Conflict, _Mapping[str, object]]]] = ..., has_more_rivals: bool = ..., members: _Optional[int] = ..., field_writes: _Optional[_Iterable[_Union[FieldWrite, _Mapping[str, object]]]] = ..., has_more_field_writes: bool = ...) -> None: ...

class FieldWrite(_message.Message):
    __slots__ = ["field", "hidden", "increments", "removed", "value", "version"]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    HIDDEN_FIELD_NUMBER: _ClassVar[int]
    INCREMENTS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    field: str
    hidden: bool
    increments: str
    removed: bool
    value: _types_pb2.Value
    version: _clock_pb2.Timestamp
    def __init__(self, field: _Optional[str] = ..., version: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., value: _Optional[_Union[_types_pb2.Value, _Mapping[str, object]]] = ..., increments: _Optional[str] = ..., removed: bool = ..., hidden: bool = ...) -> None: ...

class ListConflictsRequest(_message.Message):
    __slots__ = ["clock", "key", "open_only", "page_size", "page_token", "prefix", "session"]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    OPEN_ONLY_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    clock: _clock_pb2.Timestamp
    key: str
    open_only: bool
    page_size: int
    page_token: str
    prefix: str
    session: _types_pb2.Session
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., key: _Optional[str] = ..., open_only: bool = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., session: _Optional[_Union[_types_pb2.Session, _Mapping[str, object]]] = ..., prefix: _Optional[str] = ...) -> None: ...

class ListConflictsResponse(_message.Message):
    __slots__ = ["clock", "conflicts", "dropped", "next_page_token"]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    clock: _clock_pb2.Timestamp
    conflicts: _containers.RepeatedCompositeFieldContainer[Conflict]
    dropped: int
    next_page_token: str
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., conflicts: _Optional[_Iterable[_Union[Conflict, _Mapping[str, object]]]] = ..., next_page_token: _Optional[str] = ..., dropped: _Optional[int] = ...) -> None: ...

class ResolveConflictRequest(_message.Message):
    __slots__ = ["clock", "field", "force", "keep_loser", "keep_winner", "key", "loser", "prefix", "replicas", "request_id", "session", "value"]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    KEEP_LOSER_FIELD_NUMBER: _ClassVar[int]
    KEEP_WINNER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    LOSER_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    clock: _clock_pb2.Timestamp
    field: str
    force: bool
    keep_loser: bool
    keep_winner: bool
    key: str
    loser: _clock_pb2.Timestamp
    prefix: str
    replicas: int
    request_id: str
    session: _types_pb2.Session
    value: _types_pb2.Value
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., key: _Optional[str] = ..., loser: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., keep_loser: bool = ..., keep_winner: bool = ..., value: _Optional[_Union[_types_pb2.Value, _Mapping[str, object]]] = ..., request_id: _Optional[str] = ..., replicas: _Optional[int] = ..., session: _Optional[_Union[_types_pb2.Session, _Mapping[str, object]]] = ..., prefix: _Optional[str] = ..., field: _Optional[str] = ..., force: bool = ...) -> None: ...

class ResolveConflictResponse(_message.Message):
    __slots__ = ["clock", "has_more", "replayed", "replicas", "resolved", "session", "version"]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    REPLAYED_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    clock: _clock_pb2.Timestamp
    has_more: bool
    replayed: bool
    replicas: int
    resolved: int
    session: _types_pb2.Session
    version: _clock_pb2.Timestamp
    def __init__(self, clock: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., version: _Optional[_Union[_clock_pb2.Timestamp, _Mapping[str, object]]] = ..., resolved: _Optional[int] = ..., has_more: bool = ..., session: _Optional[_Union[_types_pb2.Session, _Mapping[str, object]]] = ..., replayed: bool = ..., replicas: _Optional[int] = ...) -> None: ...

class ConflictRule(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()

class ConflictResolution(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()

class ArrivalWay(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
