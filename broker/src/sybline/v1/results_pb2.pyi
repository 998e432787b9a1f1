from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class NewResult(_message.Message):
    __slots__ = ("queue", "key", "value", "status", "state", "content_type", "ttl_ms", "origin", "keep_first", "counter", "add")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIRST_FIELD_NUMBER: _ClassVar[int]
    COUNTER_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    queue: str
    key: str
    value: bytes
    status: str
    state: str
    content_type: str
    ttl_ms: int
    origin: int
    keep_first: bool
    counter: str
    add: int
    def __init__(self, queue: _Optional[str] = ..., key: _Optional[str] = ..., value: _Optional[bytes] = ..., status: _Optional[str] = ..., state: _Optional[str] = ..., content_type: _Optional[str] = ..., ttl_ms: _Optional[int] = ..., origin: _Optional[int] = ..., keep_first: _Optional[bool] = ..., counter: _Optional[str] = ..., add: _Optional[int] = ...) -> None: ...

class StoreResultsRequest(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[NewResult]
    def __init__(self, results: _Optional[_Iterable[_Union[NewResult, _Mapping]]] = ...) -> None: ...

class StoreResultsResponse(_message.Message):
    __slots__ = ("stored", "counts")
    STORED_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    stored: _containers.RepeatedScalarFieldContainer[bool]
    counts: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, stored: _Optional[_Iterable[bool]] = ..., counts: _Optional[_Iterable[int]] = ...) -> None: ...

class GetResultsRequest(_message.Message):
    __slots__ = ("keys", "queue", "wait_ms", "wait_for_all", "progress_after", "peek", "value_bytes_max")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    WAIT_FOR_ALL_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_AFTER_FIELD_NUMBER: _ClassVar[int]
    PEEK_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[str]
    queue: str
    wait_ms: int
    wait_for_all: bool
    progress_after: int
    peek: bool
    value_bytes_max: int
    def __init__(self, keys: _Optional[_Iterable[str]] = ..., queue: _Optional[str] = ..., wait_ms: _Optional[int] = ..., wait_for_all: _Optional[bool] = ..., progress_after: _Optional[int] = ..., peek: _Optional[bool] = ..., value_bytes_max: _Optional[int] = ...) -> None: ...

class Result(_message.Message):
    __slots__ = ("key", "queue", "value", "status", "state", "content_type", "revision", "expires_at_ms", "value_bytes", "cancelled_by")
    KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_BY_FIELD_NUMBER: _ClassVar[int]
    key: str
    queue: str
    value: bytes
    status: str
    state: str
    content_type: str
    revision: int
    expires_at_ms: int
    value_bytes: int
    cancelled_by: str
    def __init__(self, key: _Optional[str] = ..., queue: _Optional[str] = ..., value: _Optional[bytes] = ..., status: _Optional[str] = ..., state: _Optional[str] = ..., content_type: _Optional[str] = ..., revision: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., value_bytes: _Optional[int] = ..., cancelled_by: _Optional[str] = ...) -> None: ...

class GetResultsResponse(_message.Message):
    __slots__ = ("results", "remaining", "withheld")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    WITHHELD_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[Result]
    remaining: _containers.RepeatedScalarFieldContainer[str]
    withheld: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, results: _Optional[_Iterable[_Union[Result, _Mapping]]] = ..., remaining: _Optional[_Iterable[str]] = ..., withheld: _Optional[_Iterable[str]] = ...) -> None: ...

class ForgetResultsRequest(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, keys: _Optional[_Iterable[str]] = ...) -> None: ...

class ForgetResultsResponse(_message.Message):
    __slots__ = ("forgotten",)
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    forgotten: int
    def __init__(self, forgotten: _Optional[int] = ...) -> None: ...

class CallFailure(_message.Message):
    __slots__ = ("code", "reason", "text", "retryable")
    CODE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    RETRYABLE_FIELD_NUMBER: _ClassVar[int]
    code: str
    reason: str
    text: str
    retryable: bool
    def __init__(self, code: _Optional[str] = ..., reason: _Optional[str] = ..., text: _Optional[str] = ..., retryable: _Optional[bool] = ...) -> None: ...
