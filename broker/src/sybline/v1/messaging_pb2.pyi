from sybline.v1 import streams_pb2 as _streams_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PublishMessageRequest(_message.Message):
    __slots__ = ("routing_key", "exchange", "body", "headers", "delay_ms", "deliver_at_ms", "ttl_ms", "priority", "group", "unique_key", "unique_until", "unique_for_ms", "unique_retry", "replace")
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_UNTIL_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_RETRY_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    routing_key: str
    exchange: str
    body: bytes
    headers: _streams_pb2.Headers
    delay_ms: int
    deliver_at_ms: int
    ttl_ms: int
    priority: int
    group: str
    unique_key: str
    unique_until: str
    unique_for_ms: int
    unique_retry: bool
    replace: bool
    def __init__(self, routing_key: _Optional[str] = ..., exchange: _Optional[str] = ..., body: _Optional[bytes] = ..., headers: _Optional[_Union[_streams_pb2.Headers, _Mapping]] = ..., delay_ms: _Optional[int] = ..., deliver_at_ms: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., priority: _Optional[int] = ..., group: _Optional[str] = ..., unique_key: _Optional[str] = ..., unique_until: _Optional[str] = ..., unique_for_ms: _Optional[int] = ..., unique_retry: _Optional[bool] = ..., replace: _Optional[bool] = ...) -> None: ...

class PublishMessageResponse(_message.Message):
    __slots__ = ("skipped_queues", "warnings", "duplicate_in")
    SKIPPED_QUEUES_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_IN_FIELD_NUMBER: _ClassVar[int]
    skipped_queues: _containers.RepeatedScalarFieldContainer[str]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    duplicate_in: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, skipped_queues: _Optional[_Iterable[str]] = ..., warnings: _Optional[_Iterable[str]] = ..., duplicate_in: _Optional[_Iterable[str]] = ...) -> None: ...

class FetchMessagesRequest(_message.Message):
    __slots__ = ("queue", "max_messages", "stream", "cursor")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    queue: str
    max_messages: int
    stream: _streams_pb2.StreamOptions
    cursor: str
    def __init__(self, queue: _Optional[str] = ..., max_messages: _Optional[int] = ..., stream: _Optional[_Union[_streams_pb2.StreamOptions, _Mapping]] = ..., cursor: _Optional[str] = ...) -> None: ...

class FetchMessagesResponse(_message.Message):
    __slots__ = ("messages", "cursor", "missed")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[FetchedMessage]
    cursor: str
    missed: int
    def __init__(self, messages: _Optional[_Iterable[_Union[FetchedMessage, _Mapping]]] = ..., cursor: _Optional[str] = ..., missed: _Optional[int] = ...) -> None: ...

class FetchedMessage(_message.Message):
    __slots__ = ("id", "body", "headers", "routing_key", "exchange", "priority", "group", "published_ms", "failures", "deliveries", "dead_letter", "offset", "cursor")
    ID_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_MS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    body: bytes
    headers: _streams_pb2.Headers
    routing_key: str
    exchange: str
    priority: int
    group: str
    published_ms: int
    failures: int
    deliveries: int
    dead_letter: _streams_pb2.DeadLetter
    offset: int
    cursor: str
    def __init__(self, id: _Optional[bytes] = ..., body: _Optional[bytes] = ..., headers: _Optional[_Union[_streams_pb2.Headers, _Mapping]] = ..., routing_key: _Optional[str] = ..., exchange: _Optional[str] = ..., priority: _Optional[int] = ..., group: _Optional[str] = ..., published_ms: _Optional[int] = ..., failures: _Optional[int] = ..., deliveries: _Optional[int] = ..., dead_letter: _Optional[_Union[_streams_pb2.DeadLetter, _Mapping]] = ..., offset: _Optional[int] = ..., cursor: _Optional[str] = ...) -> None: ...
