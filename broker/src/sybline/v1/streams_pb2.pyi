from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PublishRequest(_message.Message):
    __slots__ = ("producer", "sequence", "routing_keys", "key_numbers", "counts", "sizes", "bodies", "headers", "header_numbers", "destinations", "delays_ms", "deliver_at_ms", "ttls_ms", "priorities", "groups")
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    KEY_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    HEADER_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    DESTINATIONS_FIELD_NUMBER: _ClassVar[int]
    DELAYS_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TTLS_MS_FIELD_NUMBER: _ClassVar[int]
    PRIORITIES_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    producer: bytes
    sequence: int
    routing_keys: _containers.RepeatedScalarFieldContainer[str]
    key_numbers: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    bodies: bytes
    headers: _containers.RepeatedCompositeFieldContainer[Headers]
    header_numbers: _containers.RepeatedScalarFieldContainer[int]
    destinations: _containers.RepeatedCompositeFieldContainer[Destination]
    delays_ms: _containers.RepeatedScalarFieldContainer[int]
    deliver_at_ms: _containers.RepeatedScalarFieldContainer[int]
    ttls_ms: _containers.RepeatedScalarFieldContainer[int]
    priorities: _containers.RepeatedScalarFieldContainer[int]
    groups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, producer: _Optional[bytes] = ..., sequence: _Optional[int] = ..., routing_keys: _Optional[_Iterable[str]] = ..., key_numbers: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., bodies: _Optional[bytes] = ..., headers: _Optional[_Iterable[_Union[Headers, _Mapping]]] = ..., header_numbers: _Optional[_Iterable[int]] = ..., destinations: _Optional[_Iterable[_Union[Destination, _Mapping]]] = ..., delays_ms: _Optional[_Iterable[int]] = ..., deliver_at_ms: _Optional[_Iterable[int]] = ..., ttls_ms: _Optional[_Iterable[int]] = ..., priorities: _Optional[_Iterable[int]] = ..., groups: _Optional[_Iterable[str]] = ...) -> None: ...

class Destination(_message.Message):
    __slots__ = ("exchange", "routing_key")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ...) -> None: ...

class Headers(_message.Message):
    __slots__ = ("texts", "data")
    class TextsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class DataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    TEXTS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    texts: _containers.ScalarMap[str, str]
    data: _containers.ScalarMap[str, bytes]
    def __init__(self, texts: _Optional[_Mapping[str, str]] = ..., data: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class PublishResponse(_message.Message):
    __slots__ = ("confirmed", "refusals", "skips", "duplicates")
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    SKIPS_FIELD_NUMBER: _ClassVar[int]
    DUPLICATES_FIELD_NUMBER: _ClassVar[int]
    confirmed: int
    refusals: _containers.RepeatedCompositeFieldContainer[PublishRefusal]
    skips: _containers.RepeatedCompositeFieldContainer[PublishSkip]
    duplicates: _containers.RepeatedCompositeFieldContainer[PublishSkip]
    def __init__(self, confirmed: _Optional[int] = ..., refusals: _Optional[_Iterable[_Union[PublishRefusal, _Mapping]]] = ..., skips: _Optional[_Iterable[_Union[PublishSkip, _Mapping]]] = ..., duplicates: _Optional[_Iterable[_Union[PublishSkip, _Mapping]]] = ...) -> None: ...

class PublishSkip(_message.Message):
    __slots__ = ("sequence", "count", "queue")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    count: int
    queue: str
    def __init__(self, sequence: _Optional[int] = ..., count: _Optional[int] = ..., queue: _Optional[str] = ...) -> None: ...

class PublishRefusal(_message.Message):
    __slots__ = ("sequence", "count", "code", "reason", "text", "retry_after_ms", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    count: int
    code: str
    reason: str
    text: str
    retry_after_ms: int
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, sequence: _Optional[int] = ..., count: _Optional[int] = ..., code: _Optional[str] = ..., reason: _Optional[str] = ..., text: _Optional[str] = ..., retry_after_ms: _Optional[int] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class ConsumeRequest(_message.Message):
    __slots__ = ("queue", "credit", "done", "returned", "rejected", "return_delays_ms", "credit_bytes", "keepalive", "awaits_answer", "subscription", "priority", "stream", "resume", "consumer_timeout_ms", "return_errors", "reject_errors", "done_errors", "slots", "unstarted_ids", "unstored_ids")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    RETURN_DELAYS_MS_FIELD_NUMBER: _ClassVar[int]
    CREDIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEEPALIVE_FIELD_NUMBER: _ClassVar[int]
    AWAITS_ANSWER_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    RETURN_ERRORS_FIELD_NUMBER: _ClassVar[int]
    REJECT_ERRORS_FIELD_NUMBER: _ClassVar[int]
    DONE_ERRORS_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    UNSTARTED_IDS_FIELD_NUMBER: _ClassVar[int]
    UNSTORED_IDS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    credit: int
    done: MessageRanges
    returned: MessageRanges
    rejected: MessageRanges
    return_delays_ms: _containers.RepeatedScalarFieldContainer[int]
    credit_bytes: int
    keepalive: bool
    awaits_answer: bool
    subscription: str
    priority: int
    stream: StreamOptions
    resume: Resume
    consumer_timeout_ms: int
    return_errors: _containers.RepeatedScalarFieldContainer[str]
    reject_errors: _containers.RepeatedScalarFieldContainer[str]
    done_errors: _containers.RepeatedScalarFieldContainer[str]
    slots: Slots
    unstarted_ids: _containers.RepeatedScalarFieldContainer[int]
    unstored_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, queue: _Optional[str] = ..., credit: _Optional[int] = ..., done: _Optional[_Union[MessageRanges, _Mapping]] = ..., returned: _Optional[_Union[MessageRanges, _Mapping]] = ..., rejected: _Optional[_Union[MessageRanges, _Mapping]] = ..., return_delays_ms: _Optional[_Iterable[int]] = ..., credit_bytes: _Optional[int] = ..., keepalive: _Optional[bool] = ..., awaits_answer: _Optional[bool] = ..., subscription: _Optional[str] = ..., priority: _Optional[int] = ..., stream: _Optional[_Union[StreamOptions, _Mapping]] = ..., resume: _Optional[_Union[Resume, _Mapping]] = ..., consumer_timeout_ms: _Optional[int] = ..., return_errors: _Optional[_Iterable[str]] = ..., reject_errors: _Optional[_Iterable[str]] = ..., done_errors: _Optional[_Iterable[str]] = ..., slots: _Optional[_Union[Slots, _Mapping]] = ..., unstarted_ids: _Optional[_Iterable[int]] = ..., unstored_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class Slots(_message.Message):
    __slots__ = ("name", "revision", "count", "order", "withheld")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    WITHHELD_FIELD_NUMBER: _ClassVar[int]
    name: str
    revision: int
    count: int
    order: _containers.RepeatedScalarFieldContainer[str]
    withheld: bool
    def __init__(self, name: _Optional[str] = ..., revision: _Optional[int] = ..., count: _Optional[int] = ..., order: _Optional[_Iterable[str]] = ..., withheld: _Optional[bool] = ...) -> None: ...

class Resume(_message.Message):
    __slots__ = ("session", "attempt", "held", "next_offset", "failed")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    session: bytes
    attempt: int
    held: MessageRanges
    next_offset: int
    failed: _containers.RepeatedCompositeFieldContainer[FailedEvent]
    def __init__(self, session: _Optional[bytes] = ..., attempt: _Optional[int] = ..., held: _Optional[_Union[MessageRanges, _Mapping]] = ..., next_offset: _Optional[int] = ..., failed: _Optional[_Iterable[_Union[FailedEvent, _Mapping]]] = ...) -> None: ...

class FailedEvent(_message.Message):
    __slots__ = ("offset", "failures", "delay_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    failures: int
    delay_ms: int
    def __init__(self, offset: _Optional[int] = ..., failures: _Optional[int] = ..., delay_ms: _Optional[int] = ...) -> None: ...

class ConsumerSession(_message.Message):
    __slots__ = ("id", "kept", "gone")
    ID_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    GONE_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    kept: MessageRanges
    gone: MessageRanges
    def __init__(self, id: _Optional[bytes] = ..., kept: _Optional[_Union[MessageRanges, _Mapping]] = ..., gone: _Optional[_Union[MessageRanges, _Mapping]] = ...) -> None: ...

class StreamOptions(_message.Message):
    __slots__ = ("start", "reader", "filters", "match_unfiltered", "reconnect", "incarnation", "history")
    START_FIELD_NUMBER: _ClassVar[int]
    READER_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    MATCH_UNFILTERED_FIELD_NUMBER: _ClassVar[int]
    RECONNECT_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    start: str
    reader: str
    filters: _containers.RepeatedScalarFieldContainer[str]
    match_unfiltered: bool
    reconnect: bool
    incarnation: int
    history: bytes
    def __init__(self, start: _Optional[str] = ..., reader: _Optional[str] = ..., filters: _Optional[_Iterable[str]] = ..., match_unfiltered: _Optional[bool] = ..., reconnect: _Optional[bool] = ..., incarnation: _Optional[int] = ..., history: _Optional[bytes] = ...) -> None: ...

class StreamProgress(_message.Message):
    __slots__ = ("start_offset", "missed", "next_offset", "incarnation")
    START_OFFSET_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    start_offset: int
    missed: int
    next_offset: int
    incarnation: int
    def __init__(self, start_offset: _Optional[int] = ..., missed: _Optional[int] = ..., next_offset: _Optional[int] = ..., incarnation: _Optional[int] = ...) -> None: ...

class MessageRanges(_message.Message):
    __slots__ = ("ids", "counts")
    IDS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ...) -> None: ...

class ConsumeResponse(_message.Message):
    __slots__ = ("ids", "counts", "sizes", "failures", "bodies", "answered", "answered_too_late", "ending", "deliveries", "published_ms", "headers", "header_numbers", "dead_letters", "dead_letter_numbers", "destinations", "destination_numbers", "priorities", "groups", "stream", "session", "acks_affect_publishes", "acks_affect_other_keys", "consumer_timeout_ms", "history", "max_attempts", "cancelled")
    IDS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_TOO_LATE_FIELD_NUMBER: _ClassVar[int]
    ENDING_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_MS_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    HEADER_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    DESTINATIONS_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    PRIORITIES_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ACKS_AFFECT_PUBLISHES_FIELD_NUMBER: _ClassVar[int]
    ACKS_AFFECT_OTHER_KEYS_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    failures: _containers.RepeatedScalarFieldContainer[int]
    bodies: bytes
    answered: int
    answered_too_late: int
    ending: bool
    deliveries: _containers.RepeatedScalarFieldContainer[int]
    published_ms: _containers.RepeatedScalarFieldContainer[int]
    headers: _containers.RepeatedCompositeFieldContainer[Headers]
    header_numbers: _containers.RepeatedScalarFieldContainer[int]
    dead_letters: _containers.RepeatedCompositeFieldContainer[DeadLetter]
    dead_letter_numbers: _containers.RepeatedScalarFieldContainer[int]
    destinations: _containers.RepeatedCompositeFieldContainer[Destination]
    destination_numbers: _containers.RepeatedScalarFieldContainer[int]
    priorities: _containers.RepeatedScalarFieldContainer[int]
    groups: _containers.RepeatedScalarFieldContainer[str]
    stream: StreamProgress
    session: ConsumerSession
    acks_affect_publishes: bool
    acks_affect_other_keys: bool
    consumer_timeout_ms: int
    history: bytes
    max_attempts: int
    cancelled: _containers.RepeatedCompositeFieldContainer[CancelNotice]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., failures: _Optional[_Iterable[int]] = ..., bodies: _Optional[bytes] = ..., answered: _Optional[int] = ..., answered_too_late: _Optional[int] = ..., ending: _Optional[bool] = ..., deliveries: _Optional[_Iterable[int]] = ..., published_ms: _Optional[_Iterable[int]] = ..., headers: _Optional[_Iterable[_Union[Headers, _Mapping]]] = ..., header_numbers: _Optional[_Iterable[int]] = ..., dead_letters: _Optional[_Iterable[_Union[DeadLetter, _Mapping]]] = ..., dead_letter_numbers: _Optional[_Iterable[int]] = ..., destinations: _Optional[_Iterable[_Union[Destination, _Mapping]]] = ..., destination_numbers: _Optional[_Iterable[int]] = ..., priorities: _Optional[_Iterable[int]] = ..., groups: _Optional[_Iterable[str]] = ..., stream: _Optional[_Union[StreamProgress, _Mapping]] = ..., session: _Optional[_Union[ConsumerSession, _Mapping]] = ..., acks_affect_publishes: _Optional[bool] = ..., acks_affect_other_keys: _Optional[bool] = ..., consumer_timeout_ms: _Optional[int] = ..., history: _Optional[bytes] = ..., max_attempts: _Optional[int] = ..., cancelled: _Optional[_Iterable[_Union[CancelNotice, _Mapping]]] = ...) -> None: ...

class CancelNotice(_message.Message):
    __slots__ = ("ids", "by", "terminate")
    IDS_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    TERMINATE_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    by: str
    terminate: bool
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., by: _Optional[str] = ..., terminate: _Optional[bool] = ...) -> None: ...

class DeadLetter(_message.Message):
    __slots__ = ("queue", "reason", "failures", "first_failed_ms", "last_failed_ms", "deaths", "redriven")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    FIRST_FAILED_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_FAILED_MS_FIELD_NUMBER: _ClassVar[int]
    DEATHS_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    queue: str
    reason: str
    failures: int
    first_failed_ms: int
    last_failed_ms: int
    deaths: _containers.RepeatedCompositeFieldContainer[Death]
    redriven: bool
    def __init__(self, queue: _Optional[str] = ..., reason: _Optional[str] = ..., failures: _Optional[int] = ..., first_failed_ms: _Optional[int] = ..., last_failed_ms: _Optional[int] = ..., deaths: _Optional[_Iterable[_Union[Death, _Mapping]]] = ..., redriven: _Optional[bool] = ...) -> None: ...

class Death(_message.Message):
    __slots__ = ("queue", "reason", "count", "at_ms")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    queue: str
    reason: str
    count: int
    at_ms: int
    def __init__(self, queue: _Optional[str] = ..., reason: _Optional[str] = ..., count: _Optional[int] = ..., at_ms: _Optional[int] = ...) -> None: ...
