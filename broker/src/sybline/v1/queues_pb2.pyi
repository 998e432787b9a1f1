from sybline.v1 import accounts_pb2 as _accounts_pb2
from sybline.v1 import results_pb2 as _results_pb2
from sybline.v1 import streams_pb2 as _streams_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ConsumerKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSUMER_KIND_UNSPECIFIED: _ClassVar[ConsumerKind]
    CONSUMER_KIND_STREAM: _ClassVar[ConsumerKind]
    CONSUMER_KIND_POLLING: _ClassVar[ConsumerKind]

class MessageState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MESSAGE_STATE_UNSPECIFIED: _ClassVar[MessageState]
    MESSAGE_STATE_READY: _ClassVar[MessageState]
    MESSAGE_STATE_LEASED: _ClassVar[MessageState]
    MESSAGE_STATE_DELAYED: _ClassVar[MessageState]
    MESSAGE_STATE_WAITING: _ClassVar[MessageState]
    MESSAGE_STATE_SCHEDULED: _ClassVar[MessageState]
    MESSAGE_STATE_BLOCKED: _ClassVar[MessageState]
    MESSAGE_STATE_RETAINED: _ClassVar[MessageState]
CONSUMER_KIND_UNSPECIFIED: ConsumerKind
CONSUMER_KIND_STREAM: ConsumerKind
CONSUMER_KIND_POLLING: ConsumerKind
MESSAGE_STATE_UNSPECIFIED: MessageState
MESSAGE_STATE_READY: MessageState
MESSAGE_STATE_LEASED: MessageState
MESSAGE_STATE_DELAYED: MessageState
MESSAGE_STATE_WAITING: MessageState
MESSAGE_STATE_SCHEDULED: MessageState
MESSAGE_STATE_BLOCKED: MessageState
MESSAGE_STATE_RETAINED: MessageState

class Queue(_message.Message):
    __slots__ = ("name", "routing_keys", "limits", "dead_letter_queue", "dead_letters_of", "access", "counts", "totals", "consumers", "owner", "options", "policy", "operator_policy", "effective_options", "option_sources", "definition", "stream", "expiry_suspended", "flow", "job_defaults", "delayed_exchange", "keeps_only_failures", "waits")
    class OptionSourcesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_OF_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_POLICY_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_OPTIONS_FIELD_NUMBER: _ClassVar[int]
    OPTION_SOURCES_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    FLOW_FIELD_NUMBER: _ClassVar[int]
    JOB_DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    DELAYED_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    KEEPS_ONLY_FAILURES_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_keys: _containers.RepeatedScalarFieldContainer[str]
    limits: QueueLimits
    dead_letter_queue: str
    dead_letters_of: str
    access: QueueAccess
    counts: QueueCounts
    totals: QueueTotals
    consumers: _containers.RepeatedCompositeFieldContainer[Consumer]
    owner: _accounts_pb2.Owner
    options: QueueOptions
    policy: str
    operator_policy: str
    effective_options: QueueOptions
    option_sources: _containers.ScalarMap[str, str]
    definition: QueueDefinition
    stream: StreamCounts
    expiry_suspended: bool
    flow: FlowStatus
    job_defaults: JobDefaults
    delayed_exchange: str
    keeps_only_failures: bool
    waits: Waits
    def __init__(self, name: _Optional[str] = ..., routing_keys: _Optional[_Iterable[str]] = ..., limits: _Optional[_Union[QueueLimits, _Mapping]] = ..., dead_letter_queue: _Optional[str] = ..., dead_letters_of: _Optional[str] = ..., access: _Optional[_Union[QueueAccess, _Mapping]] = ..., counts: _Optional[_Union[QueueCounts, _Mapping]] = ..., totals: _Optional[_Union[QueueTotals, _Mapping]] = ..., consumers: _Optional[_Iterable[_Union[Consumer, _Mapping]]] = ..., owner: _Optional[_Union[_accounts_pb2.Owner, _Mapping]] = ..., options: _Optional[_Union[QueueOptions, _Mapping]] = ..., policy: _Optional[str] = ..., operator_policy: _Optional[str] = ..., effective_options: _Optional[_Union[QueueOptions, _Mapping]] = ..., option_sources: _Optional[_Mapping[str, str]] = ..., definition: _Optional[_Union[QueueDefinition, _Mapping]] = ..., stream: _Optional[_Union[StreamCounts, _Mapping]] = ..., expiry_suspended: _Optional[bool] = ..., flow: _Optional[_Union[FlowStatus, _Mapping]] = ..., job_defaults: _Optional[_Union[JobDefaults, _Mapping]] = ..., delayed_exchange: _Optional[str] = ..., keeps_only_failures: _Optional[bool] = ..., waits: _Optional[_Union[Waits, _Mapping]] = ...) -> None: ...

class Waits(_message.Message):
    __slots__ = ("workers", "reasons", "omitted_groups")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    OMITTED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    workers: int
    reasons: _containers.RepeatedCompositeFieldContainer[Wait]
    omitted_groups: int
    def __init__(self, workers: _Optional[int] = ..., reasons: _Optional[_Iterable[_Union[Wait, _Mapping]]] = ..., omitted_groups: _Optional[int] = ...) -> None: ...

class Wait(_message.Message):
    __slots__ = ("kind", "text", "group", "policy")
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    kind: str
    text: str
    group: str
    policy: str
    def __init__(self, kind: _Optional[str] = ..., text: _Optional[str] = ..., group: _Optional[str] = ..., policy: _Optional[str] = ...) -> None: ...

class JobDefaults(_message.Message):
    __slots__ = ("dead_letter_queue", "limits")
    DEAD_LETTER_QUEUE_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    dead_letter_queue: bool
    limits: QueueOptions
    def __init__(self, dead_letter_queue: _Optional[bool] = ..., limits: _Optional[_Union[QueueOptions, _Mapping]] = ...) -> None: ...

class FlowStatus(_message.Message):
    __slots__ = ("held_by", "backlog", "paused_ms", "warnings", "groups_held_by", "group_exceptions", "paused_groups", "group_paused_ms", "suspects", "held_by_suspects")
    HELD_BY_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_FIELD_NUMBER: _ClassVar[int]
    PAUSED_MS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_HELD_BY_FIELD_NUMBER: _ClassVar[int]
    GROUP_EXCEPTIONS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    GROUP_PAUSED_MS_FIELD_NUMBER: _ClassVar[int]
    SUSPECTS_FIELD_NUMBER: _ClassVar[int]
    HELD_BY_SUSPECTS_FIELD_NUMBER: _ClassVar[int]
    held_by: str
    backlog: int
    paused_ms: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    groups_held_by: str
    group_exceptions: int
    paused_groups: int
    group_paused_ms: int
    suspects: int
    held_by_suspects: bool
    def __init__(self, held_by: _Optional[str] = ..., backlog: _Optional[int] = ..., paused_ms: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ..., groups_held_by: _Optional[str] = ..., group_exceptions: _Optional[int] = ..., paused_groups: _Optional[int] = ..., group_paused_ms: _Optional[int] = ..., suspects: _Optional[int] = ..., held_by_suspects: _Optional[bool] = ...) -> None: ...

class GroupException(_message.Message):
    __slots__ = ("group", "options", "paused_ms", "messages")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_MS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    group: str
    options: QueueOptions
    paused_ms: int
    messages: int
    def __init__(self, group: _Optional[str] = ..., options: _Optional[_Union[QueueOptions, _Mapping]] = ..., paused_ms: _Optional[int] = ..., messages: _Optional[int] = ...) -> None: ...

class ConfigureGroupsRequest(_message.Message):
    __slots__ = ("name", "groups")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    name: str
    groups: _containers.RepeatedCompositeFieldContainer[GroupException]
    def __init__(self, name: _Optional[str] = ..., groups: _Optional[_Iterable[_Union[GroupException, _Mapping]]] = ...) -> None: ...

class ConfigureGroupsResponse(_message.Message):
    __slots__ = ("groups", "warnings", "unchanged")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[GroupException]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    unchanged: bool
    def __init__(self, groups: _Optional[_Iterable[_Union[GroupException, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ..., unchanged: _Optional[bool] = ...) -> None: ...

class ListGroupExceptionsRequest(_message.Message):
    __slots__ = ("name", "page_size", "page_token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    page_size: int
    page_token: str
    def __init__(self, name: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListGroupExceptionsResponse(_message.Message):
    __slots__ = ("groups", "next_page_token", "total")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[GroupException]
    next_page_token: str
    total: int
    def __init__(self, groups: _Optional[_Iterable[_Union[GroupException, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class StreamCounts(_message.Message):
    __slots__ = ("first_offset", "next_offset", "first_ms", "readers", "held", "pending_deletion", "slowest_reader")
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    FIRST_MS_FIELD_NUMBER: _ClassVar[int]
    READERS_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    PENDING_DELETION_FIELD_NUMBER: _ClassVar[int]
    SLOWEST_READER_FIELD_NUMBER: _ClassVar[int]
    first_offset: int
    next_offset: int
    first_ms: int
    readers: int
    held: bool
    pending_deletion: PendingDeletion
    slowest_reader: NamedReader
    def __init__(self, first_offset: _Optional[int] = ..., next_offset: _Optional[int] = ..., first_ms: _Optional[int] = ..., readers: _Optional[int] = ..., held: _Optional[bool] = ..., pending_deletion: _Optional[_Union[PendingDeletion, _Mapping]] = ..., slowest_reader: _Optional[_Union[NamedReader, _Mapping]] = ...) -> None: ...

class PendingDeletion(_message.Message):
    __slots__ = ("messages", "left_ms")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LEFT_MS_FIELD_NUMBER: _ClassVar[int]
    messages: int
    left_ms: int
    def __init__(self, messages: _Optional[int] = ..., left_ms: _Optional[int] = ...) -> None: ...

class NamedReader(_message.Message):
    __slots__ = ("name", "offset", "lag", "missed", "idle_ms", "retention_percent")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_PERCENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    offset: int
    lag: int
    missed: int
    idle_ms: int
    retention_percent: int
    def __init__(self, name: _Optional[str] = ..., offset: _Optional[int] = ..., lag: _Optional[int] = ..., missed: _Optional[int] = ..., idle_ms: _Optional[int] = ..., retention_percent: _Optional[int] = ...) -> None: ...

class QueueDefinition(_message.Message):
    __slots__ = ("type", "durable", "arguments", "options", "defaults")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    type: str
    durable: bool
    arguments: str
    options: QueueOptions
    defaults: PartialLimits
    def __init__(self, type: _Optional[str] = ..., durable: _Optional[bool] = ..., arguments: _Optional[str] = ..., options: _Optional[_Union[QueueOptions, _Mapping]] = ..., defaults: _Optional[_Union[PartialLimits, _Mapping]] = ...) -> None: ...

class Consumer(_message.Message):
    __slots__ = ("session", "username", "address", "member", "kind", "prefetch", "unacked", "oldest_unacked_ms", "protocol", "rate", "reader", "automatic_acks", "timeout_ms", "client_name")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PREFETCH_FIELD_NUMBER: _ClassVar[int]
    UNACKED_FIELD_NUMBER: _ClassVar[int]
    OLDEST_UNACKED_MS_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    READER_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_ACKS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_NAME_FIELD_NUMBER: _ClassVar[int]
    session: str
    username: str
    address: str
    member: str
    kind: ConsumerKind
    prefetch: int
    unacked: int
    oldest_unacked_ms: int
    protocol: str
    rate: float
    reader: str
    automatic_acks: bool
    timeout_ms: int
    client_name: str
    def __init__(self, session: _Optional[str] = ..., username: _Optional[str] = ..., address: _Optional[str] = ..., member: _Optional[str] = ..., kind: _Optional[_Union[ConsumerKind, str]] = ..., prefetch: _Optional[int] = ..., unacked: _Optional[int] = ..., oldest_unacked_ms: _Optional[int] = ..., protocol: _Optional[str] = ..., rate: _Optional[float] = ..., reader: _Optional[str] = ..., automatic_acks: _Optional[bool] = ..., timeout_ms: _Optional[int] = ..., client_name: _Optional[str] = ...) -> None: ...

class QueueLimits(_message.Message):
    __slots__ = ("messages", "bytes", "deliveries")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    bytes: int
    deliveries: int
    def __init__(self, messages: _Optional[int] = ..., bytes: _Optional[int] = ..., deliveries: _Optional[int] = ...) -> None: ...

class PartialLimits(_message.Message):
    __slots__ = ("max_messages", "max_bytes", "max_attempts")
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    max_messages: int
    max_bytes: int
    max_attempts: int
    def __init__(self, max_messages: _Optional[int] = ..., max_bytes: _Optional[int] = ..., max_attempts: _Optional[int] = ...) -> None: ...

class QueueOptions(_message.Message):
    __slots__ = ("max_messages", "max_bytes", "max_attempts", "overflow", "message_ttl_ms", "max_priority", "retry_delay_ms", "retry_delay_max_ms", "retry_factor", "retry_jitter_percent", "dead_letter_exchange", "dead_letter_routing_key", "single_active_consumer", "exclusive", "auto_delete", "expires_ms", "limits_exclude_unacked", "drop_unroutable_dead_letters", "empty_dead_letter_routing_key", "retention_ms", "retention_bytes", "paused", "rate_limit", "rate_period_ms", "rate_burst", "max_unacked", "group_max_unacked", "consumer_timeout_ms", "unique_until", "unique_for_ms", "group_rate_limit", "group_rate_period_ms", "group_rate_burst", "job_figures", "job_history_ms")
    MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    OVERFLOW_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_TTL_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_PRIORITY_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_MAX_MS_FIELD_NUMBER: _ClassVar[int]
    RETRY_FACTOR_FIELD_NUMBER: _ClassVar[int]
    RETRY_JITTER_PERCENT_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    SINGLE_ACTIVE_CONSUMER_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    LIMITS_EXCLUDE_UNACKED_FIELD_NUMBER: _ClassVar[int]
    DROP_UNROUTABLE_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    EMPTY_DEAD_LETTER_ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    RATE_PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    RATE_BURST_FIELD_NUMBER: _ClassVar[int]
    MAX_UNACKED_FIELD_NUMBER: _ClassVar[int]
    GROUP_MAX_UNACKED_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_UNTIL_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    GROUP_RATE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    GROUP_RATE_PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    GROUP_RATE_BURST_FIELD_NUMBER: _ClassVar[int]
    JOB_FIGURES_FIELD_NUMBER: _ClassVar[int]
    JOB_HISTORY_MS_FIELD_NUMBER: _ClassVar[int]
    max_messages: int
    max_bytes: int
    max_attempts: int
    overflow: str
    message_ttl_ms: int
    max_priority: int
    retry_delay_ms: int
    retry_delay_max_ms: int
    retry_factor: int
    retry_jitter_percent: int
    dead_letter_exchange: str
    dead_letter_routing_key: str
    single_active_consumer: bool
    exclusive: bool
    auto_delete: bool
    expires_ms: int
    limits_exclude_unacked: bool
    drop_unroutable_dead_letters: bool
    empty_dead_letter_routing_key: bool
    retention_ms: int
    retention_bytes: int
    paused: bool
    rate_limit: int
    rate_period_ms: int
    rate_burst: int
    max_unacked: int
    group_max_unacked: int
    consumer_timeout_ms: int
    unique_until: str
    unique_for_ms: int
    group_rate_limit: int
    group_rate_period_ms: int
    group_rate_burst: int
    job_figures: str
    job_history_ms: int
    def __init__(self, max_messages: _Optional[int] = ..., max_bytes: _Optional[int] = ..., max_attempts: _Optional[int] = ..., overflow: _Optional[str] = ..., message_ttl_ms: _Optional[int] = ..., max_priority: _Optional[int] = ..., retry_delay_ms: _Optional[int] = ..., retry_delay_max_ms: _Optional[int] = ..., retry_factor: _Optional[int] = ..., retry_jitter_percent: _Optional[int] = ..., dead_letter_exchange: _Optional[str] = ..., dead_letter_routing_key: _Optional[str] = ..., single_active_consumer: _Optional[bool] = ..., exclusive: _Optional[bool] = ..., auto_delete: _Optional[bool] = ..., expires_ms: _Optional[int] = ..., limits_exclude_unacked: _Optional[bool] = ..., drop_unroutable_dead_letters: _Optional[bool] = ..., empty_dead_letter_routing_key: _Optional[bool] = ..., retention_ms: _Optional[int] = ..., retention_bytes: _Optional[int] = ..., paused: _Optional[bool] = ..., rate_limit: _Optional[int] = ..., rate_period_ms: _Optional[int] = ..., rate_burst: _Optional[int] = ..., max_unacked: _Optional[int] = ..., group_max_unacked: _Optional[int] = ..., consumer_timeout_ms: _Optional[int] = ..., unique_until: _Optional[str] = ..., unique_for_ms: _Optional[int] = ..., group_rate_limit: _Optional[int] = ..., group_rate_period_ms: _Optional[int] = ..., group_rate_burst: _Optional[int] = ..., job_figures: _Optional[str] = ..., job_history_ms: _Optional[int] = ...) -> None: ...

class QueueAccess(_message.Message):
    __slots__ = ("producers", "consumers")
    PRODUCERS_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    producers: _containers.RepeatedScalarFieldContainer[str]
    consumers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, producers: _Optional[_Iterable[str]] = ..., consumers: _Optional[_Iterable[str]] = ...) -> None: ...

class QueueCounts(_message.Message):
    __slots__ = ("ready", "leased", "delayed", "waiting", "bytes", "consumers", "oldest_ms", "oldest_unacked_ms", "last_rejected_ms_ago", "scheduled", "blocked", "excluded_bytes", "dead_letters", "retained", "last_vhost_full_ms_ago", "unique_keys", "max_unique_keys", "error_text_bytes")
    READY_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_MS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_UNACKED_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_REJECTED_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    EXCLUDED_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    LAST_VHOST_FULL_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEYS_FIELD_NUMBER: _ClassVar[int]
    MAX_UNIQUE_KEYS_FIELD_NUMBER: _ClassVar[int]
    ERROR_TEXT_BYTES_FIELD_NUMBER: _ClassVar[int]
    ready: int
    leased: int
    delayed: int
    waiting: int
    bytes: int
    consumers: int
    oldest_ms: int
    oldest_unacked_ms: int
    last_rejected_ms_ago: int
    scheduled: int
    blocked: int
    excluded_bytes: int
    dead_letters: int
    retained: int
    last_vhost_full_ms_ago: int
    unique_keys: int
    max_unique_keys: int
    error_text_bytes: int
    def __init__(self, ready: _Optional[int] = ..., leased: _Optional[int] = ..., delayed: _Optional[int] = ..., waiting: _Optional[int] = ..., bytes: _Optional[int] = ..., consumers: _Optional[int] = ..., oldest_ms: _Optional[int] = ..., oldest_unacked_ms: _Optional[int] = ..., last_rejected_ms_ago: _Optional[int] = ..., scheduled: _Optional[int] = ..., blocked: _Optional[int] = ..., excluded_bytes: _Optional[int] = ..., dead_letters: _Optional[int] = ..., retained: _Optional[int] = ..., last_vhost_full_ms_ago: _Optional[int] = ..., unique_keys: _Optional[int] = ..., max_unique_keys: _Optional[int] = ..., error_text_bytes: _Optional[int] = ...) -> None: ...

class QueueTotals(_message.Message):
    __slots__ = ("published", "moved_in", "delivered", "redelivered", "acked", "returned", "redriven", "dead_lettered", "removed", "refused", "duplicates", "trimmed_error_texts")
    class DeadLetteredEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class RemovedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class RefusedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    MOVED_IN_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERED_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    DUPLICATES_FIELD_NUMBER: _ClassVar[int]
    TRIMMED_ERROR_TEXTS_FIELD_NUMBER: _ClassVar[int]
    published: int
    moved_in: int
    delivered: int
    redelivered: int
    acked: int
    returned: int
    redriven: int
    dead_lettered: _containers.ScalarMap[str, int]
    removed: _containers.ScalarMap[str, int]
    refused: _containers.ScalarMap[str, int]
    duplicates: int
    trimmed_error_texts: int
    def __init__(self, published: _Optional[int] = ..., moved_in: _Optional[int] = ..., delivered: _Optional[int] = ..., redelivered: _Optional[int] = ..., acked: _Optional[int] = ..., returned: _Optional[int] = ..., redriven: _Optional[int] = ..., dead_lettered: _Optional[_Mapping[str, int]] = ..., removed: _Optional[_Mapping[str, int]] = ..., refused: _Optional[_Mapping[str, int]] = ..., duplicates: _Optional[int] = ..., trimmed_error_texts: _Optional[int] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token", "with_waits")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_WAITS_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    with_waits: bool
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_waits: _Optional[bool] = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("queues", "next_page_token", "total")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[Queue]
    next_page_token: str
    total: int
    def __init__(self, queues: _Optional[_Iterable[_Union[Queue, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class GetQueueRequest(_message.Message):
    __slots__ = ("name", "with_consumers", "with_waits", "groups", "groups_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    WITH_CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    WITH_WAITS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_MAX_FIELD_NUMBER: _ClassVar[int]
    name: str
    with_consumers: bool
    with_waits: bool
    groups: _containers.RepeatedScalarFieldContainer[str]
    groups_max: int
    def __init__(self, name: _Optional[str] = ..., with_consumers: _Optional[bool] = ..., with_waits: _Optional[bool] = ..., groups: _Optional[_Iterable[str]] = ..., groups_max: _Optional[int] = ...) -> None: ...

class GetQueueResponse(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class DeclareQueueRequest(_message.Message):
    __slots__ = ("name", "routing_keys", "options", "dead_letters", "defaults")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_keys: _containers.RepeatedScalarFieldContainer[str]
    options: QueueOptions
    dead_letters: bool
    defaults: PartialLimits
    def __init__(self, name: _Optional[str] = ..., routing_keys: _Optional[_Iterable[str]] = ..., options: _Optional[_Union[QueueOptions, _Mapping]] = ..., dead_letters: _Optional[bool] = ..., defaults: _Optional[_Union[PartialLimits, _Mapping]] = ...) -> None: ...

class DeclareQueueResponse(_message.Message):
    __slots__ = ("queue", "warnings")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class DefineQueueRequest(_message.Message):
    __slots__ = ("name", "routing_keys", "definition", "dead_letters", "replace")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_keys: _containers.RepeatedScalarFieldContainer[str]
    definition: QueueDefinition
    dead_letters: bool
    replace: bool
    def __init__(self, name: _Optional[str] = ..., routing_keys: _Optional[_Iterable[str]] = ..., definition: _Optional[_Union[QueueDefinition, _Mapping]] = ..., dead_letters: _Optional[bool] = ..., replace: _Optional[bool] = ...) -> None: ...

class DefineQueueResponse(_message.Message):
    __slots__ = ("queue", "warnings")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class ConfigureQueueRequest(_message.Message):
    __slots__ = ("name", "options", "dead_letters", "job_defaults", "default_job_history_ms", "job_limits", "keep_job_limits")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    JOB_DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_JOB_HISTORY_MS_FIELD_NUMBER: _ClassVar[int]
    JOB_LIMITS_FIELD_NUMBER: _ClassVar[int]
    KEEP_JOB_LIMITS_FIELD_NUMBER: _ClassVar[int]
    name: str
    options: QueueOptions
    dead_letters: bool
    job_defaults: bool
    default_job_history_ms: int
    job_limits: QueueOptions
    keep_job_limits: bool
    def __init__(self, name: _Optional[str] = ..., options: _Optional[_Union[QueueOptions, _Mapping]] = ..., dead_letters: _Optional[bool] = ..., job_defaults: _Optional[bool] = ..., default_job_history_ms: _Optional[int] = ..., job_limits: _Optional[_Union[QueueOptions, _Mapping]] = ..., keep_job_limits: _Optional[bool] = ...) -> None: ...

class ConfigureQueueResponse(_message.Message):
    __slots__ = ("queue", "warnings")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateQueueRequest(_message.Message):
    __slots__ = ("name", "routing_keys", "limits", "dead_letters", "options", "defaults")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    DEFAULTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_keys: _containers.RepeatedScalarFieldContainer[str]
    limits: QueueLimits
    dead_letters: bool
    options: PartialLimits
    defaults: PartialLimits
    def __init__(self, name: _Optional[str] = ..., routing_keys: _Optional[_Iterable[str]] = ..., limits: _Optional[_Union[QueueLimits, _Mapping]] = ..., dead_letters: _Optional[bool] = ..., options: _Optional[_Union[PartialLimits, _Mapping]] = ..., defaults: _Optional[_Union[PartialLimits, _Mapping]] = ...) -> None: ...

class CreateQueueResponse(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class UpdateQueueRequest(_message.Message):
    __slots__ = ("name", "limits", "explicit")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    EXPLICIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    limits: QueueLimits
    explicit: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., limits: _Optional[_Union[QueueLimits, _Mapping]] = ..., explicit: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateQueueResponse(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class DeleteQueueRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteQueueResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class SetQueueOwnerRequest(_message.Message):
    __slots__ = ("name", "owner", "expected_owner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OWNER_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: _accounts_pb2.Owner
    expected_owner: str
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[_Union[_accounts_pb2.Owner, _Mapping]] = ..., expected_owner: _Optional[str] = ...) -> None: ...

class SetQueueOwnerResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DeleteOwnedQueueRequest(_message.Message):
    __slots__ = ("name", "expected_owner", "if_empty")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OWNER_FIELD_NUMBER: _ClassVar[int]
    IF_EMPTY_FIELD_NUMBER: _ClassVar[int]
    name: str
    expected_owner: str
    if_empty: bool
    def __init__(self, name: _Optional[str] = ..., expected_owner: _Optional[str] = ..., if_empty: _Optional[bool] = ...) -> None: ...

class DeleteOwnedQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BindQueueRequest(_message.Message):
    __slots__ = ("name", "routing_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_key: str
    def __init__(self, name: _Optional[str] = ..., routing_key: _Optional[str] = ...) -> None: ...

class BindQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class UnbindQueueRequest(_message.Message):
    __slots__ = ("name", "routing_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    routing_key: str
    def __init__(self, name: _Optional[str] = ..., routing_key: _Optional[str] = ...) -> None: ...

class UnbindQueueResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class SetQueueAccessRequest(_message.Message):
    __slots__ = ("name", "access")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    name: str
    access: QueueAccess
    def __init__(self, name: _Optional[str] = ..., access: _Optional[_Union[QueueAccess, _Mapping]] = ...) -> None: ...

class SetQueueAccessResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PurgeQueueRequest(_message.Message):
    __slots__ = ("name", "ids", "leased", "all")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    name: str
    ids: _containers.RepeatedScalarFieldContainer[int]
    leased: bool
    all: bool
    def __init__(self, name: _Optional[str] = ..., ids: _Optional[_Iterable[int]] = ..., leased: _Optional[bool] = ..., all: _Optional[bool] = ...) -> None: ...

class PurgeQueueResponse(_message.Message):
    __slots__ = ("purged", "kept_ids")
    PURGED_FIELD_NUMBER: _ClassVar[int]
    KEPT_IDS_FIELD_NUMBER: _ClassVar[int]
    purged: int
    kept_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, purged: _Optional[int] = ..., kept_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class PeekMessagesRequest(_message.Message):
    __slots__ = ("name", "page_size", "after", "body_bytes_max", "session", "id", "body_offset", "start")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    BODY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BODY_OFFSET_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    name: str
    page_size: int
    after: int
    body_bytes_max: int
    session: str
    id: int
    body_offset: int
    start: str
    def __init__(self, name: _Optional[str] = ..., page_size: _Optional[int] = ..., after: _Optional[int] = ..., body_bytes_max: _Optional[int] = ..., session: _Optional[str] = ..., id: _Optional[int] = ..., body_offset: _Optional[int] = ..., start: _Optional[str] = ...) -> None: ...

class PeekMessagesResponse(_message.Message):
    __slots__ = ("messages", "next")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[StoredMessage]
    next: int
    def __init__(self, messages: _Optional[_Iterable[_Union[StoredMessage, _Mapping]]] = ..., next: _Optional[int] = ...) -> None: ...

class StoredMessage(_message.Message):
    __slots__ = ("id", "state", "body", "size", "failures", "age_ms", "headers", "dead_letter", "session", "body_offset", "destination", "priority", "group", "ready_at_ms", "expires_at_ms", "job", "job_id", "error", "call", "frames", "job_state", "failed_attempts", "at_ms", "running")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    BODY_OFFSET_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    READY_AT_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    FRAMES_FIELD_NUMBER: _ClassVar[int]
    JOB_STATE_FIELD_NUMBER: _ClassVar[int]
    FAILED_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    id: int
    state: MessageState
    body: bytes
    size: int
    failures: int
    age_ms: int
    headers: _streams_pb2.Headers
    dead_letter: _streams_pb2.DeadLetter
    session: str
    body_offset: int
    destination: _streams_pb2.Destination
    priority: int
    group: str
    ready_at_ms: int
    expires_at_ms: int
    job: str
    job_id: str
    error: str
    call: str
    frames: _containers.RepeatedScalarFieldContainer[str]
    job_state: str
    failed_attempts: int
    at_ms: int
    running: RunningJob
    def __init__(self, id: _Optional[int] = ..., state: _Optional[_Union[MessageState, str]] = ..., body: _Optional[bytes] = ..., size: _Optional[int] = ..., failures: _Optional[int] = ..., age_ms: _Optional[int] = ..., headers: _Optional[_Union[_streams_pb2.Headers, _Mapping]] = ..., dead_letter: _Optional[_Union[_streams_pb2.DeadLetter, _Mapping]] = ..., session: _Optional[str] = ..., body_offset: _Optional[int] = ..., destination: _Optional[_Union[_streams_pb2.Destination, _Mapping]] = ..., priority: _Optional[int] = ..., group: _Optional[str] = ..., ready_at_ms: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., job: _Optional[str] = ..., job_id: _Optional[str] = ..., error: _Optional[str] = ..., call: _Optional[str] = ..., frames: _Optional[_Iterable[str]] = ..., job_state: _Optional[str] = ..., failed_attempts: _Optional[int] = ..., at_ms: _Optional[int] = ..., running: _Optional[_Union[RunningJob, _Mapping]] = ...) -> None: ...

class RunningJob(_message.Message):
    __slots__ = ("worker", "since_ms", "stop_command", "stop_advice")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    STOP_COMMAND_FIELD_NUMBER: _ClassVar[int]
    STOP_ADVICE_FIELD_NUMBER: _ClassVar[int]
    worker: str
    since_ms: int
    stop_command: str
    stop_advice: str
    def __init__(self, worker: _Optional[str] = ..., since_ms: _Optional[int] = ..., stop_command: _Optional[str] = ..., stop_advice: _Optional[str] = ...) -> None: ...

class MessageFilter(_message.Message):
    __slots__ = ("group", "headers", "states", "reason", "contains", "job", "job_id", "session", "error", "error_type", "since_ms", "until_ms", "cause", "job_state", "lacking")
    class HeadersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    GROUP_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_TYPE_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    JOB_STATE_FIELD_NUMBER: _ClassVar[int]
    LACKING_FIELD_NUMBER: _ClassVar[int]
    group: str
    headers: _containers.ScalarMap[str, str]
    states: _containers.RepeatedScalarFieldContainer[MessageState]
    reason: str
    contains: str
    job: str
    job_id: str
    session: str
    error: str
    error_type: str
    since_ms: int
    until_ms: int
    cause: str
    job_state: str
    lacking: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, group: _Optional[str] = ..., headers: _Optional[_Mapping[str, str]] = ..., states: _Optional[_Iterable[_Union[MessageState, str]]] = ..., reason: _Optional[str] = ..., contains: _Optional[str] = ..., job: _Optional[str] = ..., job_id: _Optional[str] = ..., session: _Optional[str] = ..., error: _Optional[str] = ..., error_type: _Optional[str] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ..., cause: _Optional[str] = ..., job_state: _Optional[str] = ..., lacking: _Optional[_Iterable[str]] = ...) -> None: ...

class ScanProgress(_message.Message):
    __slots__ = ("complete", "cursor", "first_cursor", "scanned", "total")
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    FIRST_CURSOR_FIELD_NUMBER: _ClassVar[int]
    SCANNED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    complete: bool
    cursor: str
    first_cursor: str
    scanned: int
    total: int
    def __init__(self, complete: _Optional[bool] = ..., cursor: _Optional[str] = ..., first_cursor: _Optional[str] = ..., scanned: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class FindMessagesRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "page_size", "body_bytes_max", "start", "loose", "words", "newest_first")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    BODY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    LOOSE_FIELD_NUMBER: _ClassVar[int]
    WORDS_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIRST_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    page_size: int
    body_bytes_max: int
    start: str
    loose: bool
    words: _containers.RepeatedScalarFieldContainer[str]
    newest_first: bool
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., page_size: _Optional[int] = ..., body_bytes_max: _Optional[int] = ..., start: _Optional[str] = ..., loose: _Optional[bool] = ..., words: _Optional[_Iterable[str]] = ..., newest_first: _Optional[bool] = ...) -> None: ...

class FindMessagesResponse(_message.Message):
    __slots__ = ("messages", "progress")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[StoredMessage]
    progress: ScanProgress
    def __init__(self, messages: _Optional[_Iterable[_Union[StoredMessage, _Mapping]]] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ...) -> None: ...

class CountMessagesRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "by")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    by: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., by: _Optional[_Iterable[str]] = ...) -> None: ...

class CountMessagesResponse(_message.Message):
    __slots__ = ("matched", "tallies", "progress")
    MATCHED_FIELD_NUMBER: _ClassVar[int]
    TALLIES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    matched: int
    tallies: _containers.RepeatedCompositeFieldContainer[Tally]
    progress: ScanProgress
    def __init__(self, matched: _Optional[int] = ..., tallies: _Optional[_Iterable[_Union[Tally, _Mapping]]] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ...) -> None: ...

class Tally(_message.Message):
    __slots__ = ("by", "values", "cut")
    BY_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    CUT_FIELD_NUMBER: _ClassVar[int]
    by: str
    values: _containers.RepeatedCompositeFieldContainer[ValueCount]
    cut: int
    def __init__(self, by: _Optional[str] = ..., values: _Optional[_Iterable[_Union[ValueCount, _Mapping]]] = ..., cut: _Optional[int] = ...) -> None: ...

class ValueCount(_message.Message):
    __slots__ = ("value", "messages", "example")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    EXAMPLE_FIELD_NUMBER: _ClassVar[int]
    value: str
    messages: int
    example: str
    def __init__(self, value: _Optional[str] = ..., messages: _Optional[int] = ..., example: _Optional[str] = ...) -> None: ...

class PurgeMatchingRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "leased", "count", "all", "decode")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    DECODE_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    leased: bool
    count: int
    all: bool
    decode: bool
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., leased: _Optional[bool] = ..., count: _Optional[int] = ..., all: _Optional[bool] = ..., decode: _Optional[bool] = ...) -> None: ...

class PurgeMatchingResponse(_message.Message):
    __slots__ = ("purged", "kept", "progress", "kept_encoded")
    PURGED_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    KEPT_ENCODED_FIELD_NUMBER: _ClassVar[int]
    purged: int
    kept: int
    progress: ScanProgress
    kept_encoded: int
    def __init__(self, purged: _Optional[int] = ..., kept: _Optional[int] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ..., kept_encoded: _Optional[int] = ...) -> None: ...

class RescheduleMessagesRequest(_message.Message):
    __slots__ = ("name", "ids", "delay_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    ids: _containers.RepeatedScalarFieldContainer[int]
    delay_ms: int
    def __init__(self, name: _Optional[str] = ..., ids: _Optional[_Iterable[int]] = ..., delay_ms: _Optional[int] = ...) -> None: ...

class RescheduleMessagesResponse(_message.Message):
    __slots__ = ("rescheduled",)
    RESCHEDULED_FIELD_NUMBER: _ClassVar[int]
    rescheduled: int
    def __init__(self, rescheduled: _Optional[int] = ...) -> None: ...

class RunMatchingRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "count", "all", "ids")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    count: int
    all: bool
    ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., count: _Optional[int] = ..., all: _Optional[bool] = ..., ids: _Optional[_Iterable[int]] = ...) -> None: ...

class RunMatchingResponse(_message.Message):
    __slots__ = ("released", "progress")
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    released: int
    progress: ScanProgress
    def __init__(self, released: _Optional[int] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ...) -> None: ...

class CancelJobsRequest(_message.Message):
    __slots__ = ("job_ids", "stamps", "terminate")
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    STAMPS_FIELD_NUMBER: _ClassVar[int]
    TERMINATE_FIELD_NUMBER: _ClassVar[int]
    job_ids: _containers.RepeatedScalarFieldContainer[str]
    stamps: _containers.RepeatedScalarFieldContainer[str]
    terminate: bool
    def __init__(self, job_ids: _Optional[_Iterable[str]] = ..., stamps: _Optional[_Iterable[str]] = ..., terminate: _Optional[bool] = ...) -> None: ...

class CancelJobsResponse(_message.Message):
    __slots__ = ("cancelled", "running", "stopped", "not_stopped")
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    NOT_STOPPED_FIELD_NUMBER: _ClassVar[int]
    cancelled: int
    running: int
    stopped: int
    not_stopped: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cancelled: _Optional[int] = ..., running: _Optional[int] = ..., stopped: _Optional[int] = ..., not_stopped: _Optional[_Iterable[str]] = ...) -> None: ...

class CancelMatchingRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "count", "terminate")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TERMINATE_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    count: int
    terminate: bool
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., count: _Optional[int] = ..., terminate: _Optional[bool] = ...) -> None: ...

class CancelMatchingResponse(_message.Message):
    __slots__ = ("cancelled", "running", "stopped", "not_stopped", "progress")
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    NOT_STOPPED_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    cancelled: int
    running: int
    stopped: int
    not_stopped: _containers.RepeatedScalarFieldContainer[str]
    progress: ScanProgress
    def __init__(self, cancelled: _Optional[int] = ..., running: _Optional[int] = ..., stopped: _Optional[int] = ..., not_stopped: _Optional[_Iterable[str]] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ...) -> None: ...

class CancelByKeyRequest(_message.Message):
    __slots__ = ("name", "unique_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    unique_key: str
    def __init__(self, name: _Optional[str] = ..., unique_key: _Optional[str] = ...) -> None: ...

class CancelByKeyResponse(_message.Message):
    __slots__ = ("cancelled",)
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    cancelled: int
    def __init__(self, cancelled: _Optional[int] = ...) -> None: ...

class FreeKeyRequest(_message.Message):
    __slots__ = ("name", "unique_key", "unacked_only")
    NAME_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_KEY_FIELD_NUMBER: _ClassVar[int]
    UNACKED_ONLY_FIELD_NUMBER: _ClassVar[int]
    name: str
    unique_key: str
    unacked_only: bool
    def __init__(self, name: _Optional[str] = ..., unique_key: _Optional[str] = ..., unacked_only: _Optional[bool] = ...) -> None: ...

class FreeKeyResponse(_message.Message):
    __slots__ = ("was_taken",)
    WAS_TAKEN_FIELD_NUMBER: _ClassVar[int]
    was_taken: bool
    def __init__(self, was_taken: _Optional[bool] = ...) -> None: ...

class ClaimOrphanRequest(_message.Message):
    __slots__ = ("name", "done_id", "released_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DONE_ID_FIELD_NUMBER: _ClassVar[int]
    RELEASED_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    done_id: int
    released_id: int
    def __init__(self, name: _Optional[str] = ..., done_id: _Optional[int] = ..., released_id: _Optional[int] = ...) -> None: ...

class ClaimOrphanResponse(_message.Message):
    __slots__ = ("id", "body", "unstored")
    ID_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    UNSTORED_FIELD_NUMBER: _ClassVar[int]
    id: int
    body: bytes
    unstored: str
    def __init__(self, id: _Optional[int] = ..., body: _Optional[bytes] = ..., unstored: _Optional[str] = ...) -> None: ...

class RedriveMatchingRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "count", "target")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    count: int
    target: str
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., count: _Optional[int] = ..., target: _Optional[str] = ...) -> None: ...

class RedriveMatchingResponse(_message.Message):
    __slots__ = ("moved", "kept", "progress")
    MOVED_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    moved: int
    kept: int
    progress: ScanProgress
    def __init__(self, moved: _Optional[int] = ..., kept: _Optional[int] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ...) -> None: ...

class Schedule(_message.Message):
    __slots__ = ("queue", "name", "last_run_at_ms", "next_run_at_ms", "runs", "skipped", "gaps", "overdue_ms", "paused", "status", "skipped_in_a_row", "missed_at_ms", "job")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    LAST_RUN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    NEXT_RUN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_MS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_IN_A_ROW_FIELD_NUMBER: _ClassVar[int]
    MISSED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    queue: str
    name: str
    last_run_at_ms: int
    next_run_at_ms: int
    runs: int
    skipped: int
    gaps: int
    overdue_ms: int
    paused: bool
    status: str
    skipped_in_a_row: int
    missed_at_ms: int
    job: str
    def __init__(self, queue: _Optional[str] = ..., name: _Optional[str] = ..., last_run_at_ms: _Optional[int] = ..., next_run_at_ms: _Optional[int] = ..., runs: _Optional[int] = ..., skipped: _Optional[int] = ..., gaps: _Optional[int] = ..., overdue_ms: _Optional[int] = ..., paused: _Optional[bool] = ..., status: _Optional[str] = ..., skipped_in_a_row: _Optional[int] = ..., missed_at_ms: _Optional[int] = ..., job: _Optional[str] = ...) -> None: ...

class ListJobFiguresRequest(_message.Message):
    __slots__ = ("name", "with_minutes", "with_warnings")
    NAME_FIELD_NUMBER: _ClassVar[int]
    WITH_MINUTES_FIELD_NUMBER: _ClassVar[int]
    WITH_WARNINGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    with_minutes: bool
    with_warnings: bool
    def __init__(self, name: _Optional[str] = ..., with_minutes: _Optional[bool] = ..., with_warnings: _Optional[bool] = ...) -> None: ...

class ListJobFiguresResponse(_message.Message):
    __slots__ = ("jobs", "gaps", "queues", "now_ms", "total")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NOW_MS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[JobFigures]
    gaps: _containers.RepeatedCompositeFieldContainer[JobFiguresGap]
    queues: _containers.RepeatedScalarFieldContainer[str]
    now_ms: int
    total: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[JobFigures, _Mapping]]] = ..., gaps: _Optional[_Iterable[_Union[JobFiguresGap, _Mapping]]] = ..., queues: _Optional[_Iterable[str]] = ..., now_ms: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class JobFigures(_message.Message):
    __slots__ = ("queue", "job", "others", "done", "retried", "failed", "unknown", "wait", "run", "minutes", "warnings", "cancelled")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    MINUTES_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    queue: str
    job: str
    others: bool
    done: int
    retried: int
    failed: int
    unknown: int
    wait: JobTimes
    run: JobTimes
    minutes: _containers.RepeatedCompositeFieldContainer[JobMinute]
    warnings: _containers.RepeatedCompositeFieldContainer[JobWarning]
    cancelled: int
    def __init__(self, queue: _Optional[str] = ..., job: _Optional[str] = ..., others: _Optional[bool] = ..., done: _Optional[int] = ..., retried: _Optional[int] = ..., failed: _Optional[int] = ..., unknown: _Optional[int] = ..., wait: _Optional[_Union[JobTimes, _Mapping]] = ..., run: _Optional[_Union[JobTimes, _Mapping]] = ..., minutes: _Optional[_Iterable[_Union[JobMinute, _Mapping]]] = ..., warnings: _Optional[_Iterable[_Union[JobWarning, _Mapping]]] = ..., cancelled: _Optional[int] = ...) -> None: ...

class JobWarning(_message.Message):
    __slots__ = ("job_state", "jobs", "text")
    JOB_STATE_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    job_state: str
    jobs: int
    text: str
    def __init__(self, job_state: _Optional[str] = ..., jobs: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class JobTimes(_message.Message):
    __slots__ = ("count", "p50_ms", "p95_ms")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    P50_MS_FIELD_NUMBER: _ClassVar[int]
    P95_MS_FIELD_NUMBER: _ClassVar[int]
    count: int
    p50_ms: int
    p95_ms: int
    def __init__(self, count: _Optional[int] = ..., p50_ms: _Optional[int] = ..., p95_ms: _Optional[int] = ...) -> None: ...

class JobMinute(_message.Message):
    __slots__ = ("at_ms", "done", "retried", "failed", "mean_run_ms")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    MEAN_RUN_MS_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    done: int
    retried: int
    failed: int
    mean_run_ms: int
    def __init__(self, at_ms: _Optional[int] = ..., done: _Optional[int] = ..., retried: _Optional[int] = ..., failed: _Optional[int] = ..., mean_run_ms: _Optional[int] = ...) -> None: ...

class JobFiguresGap(_message.Message):
    __slots__ = ("kind", "member", "since_ms", "text")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    member: int
    since_ms: int
    text: str
    def __init__(self, kind: _Optional[str] = ..., member: _Optional[int] = ..., since_ms: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class FindJobRunsRequest(_message.Message):
    __slots__ = ("name", "filter", "cursor", "page_size", "loose", "words", "outcomes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    LOOSE_FIELD_NUMBER: _ClassVar[int]
    WORDS_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    name: str
    filter: MessageFilter
    cursor: str
    page_size: int
    loose: bool
    words: _containers.RepeatedScalarFieldContainer[str]
    outcomes: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., filter: _Optional[_Union[MessageFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., page_size: _Optional[int] = ..., loose: _Optional[bool] = ..., words: _Optional[_Iterable[str]] = ..., outcomes: _Optional[_Iterable[str]] = ...) -> None: ...

class FindJobRunsResponse(_message.Message):
    __slots__ = ("runs", "progress", "gaps", "enabled", "since_ms")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedCompositeFieldContainer[JobRun]
    progress: ScanProgress
    gaps: _containers.RepeatedCompositeFieldContainer[JobHistoryGap]
    enabled: bool
    since_ms: int
    def __init__(self, runs: _Optional[_Iterable[_Union[JobRun, _Mapping]]] = ..., progress: _Optional[_Union[ScanProgress, _Mapping]] = ..., gaps: _Optional[_Iterable[_Union[JobHistoryGap, _Mapping]]] = ..., enabled: _Optional[bool] = ..., since_ms: _Optional[int] = ...) -> None: ...

class JobRun(_message.Message):
    __slots__ = ("job", "job_id", "group", "outcome", "error", "frames", "worker", "attempt", "due_at_ms", "started_at_ms", "ended_at_ms")
    JOB_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    FRAMES_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    DUE_AT_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    job: str
    job_id: str
    group: str
    outcome: str
    error: str
    frames: _containers.RepeatedScalarFieldContainer[str]
    worker: str
    attempt: int
    due_at_ms: int
    started_at_ms: int
    ended_at_ms: int
    def __init__(self, job: _Optional[str] = ..., job_id: _Optional[str] = ..., group: _Optional[str] = ..., outcome: _Optional[str] = ..., error: _Optional[str] = ..., frames: _Optional[_Iterable[str]] = ..., worker: _Optional[str] = ..., attempt: _Optional[int] = ..., due_at_ms: _Optional[int] = ..., started_at_ms: _Optional[int] = ..., ended_at_ms: _Optional[int] = ...) -> None: ...

class JobHistoryGap(_message.Message):
    __slots__ = ("kind", "member", "since_ms", "until_ms", "text")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    member: int
    since_ms: int
    until_ms: int
    text: str
    def __init__(self, kind: _Optional[str] = ..., member: _Optional[int] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class ListSchedulesRequest(_message.Message):
    __slots__ = ("name", "page_size", "page_token", "needs_attention")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    NEEDS_ATTENTION_FIELD_NUMBER: _ClassVar[int]
    name: str
    page_size: int
    page_token: str
    needs_attention: bool
    def __init__(self, name: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., needs_attention: _Optional[bool] = ...) -> None: ...

class ListSchedulesResponse(_message.Message):
    __slots__ = ("schedules", "next_page_token", "total")
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    schedules: _containers.RepeatedCompositeFieldContainer[Schedule]
    next_page_token: str
    total: int
    def __init__(self, schedules: _Optional[_Iterable[_Union[Schedule, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class ConfigureScheduleRequest(_message.Message):
    __slots__ = ("name", "schedule", "paused")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    name: str
    schedule: str
    paused: bool
    def __init__(self, name: _Optional[str] = ..., schedule: _Optional[str] = ..., paused: _Optional[bool] = ...) -> None: ...

class ConfigureScheduleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RunScheduleRequest(_message.Message):
    __slots__ = ("name", "schedule", "due_at_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    DUE_AT_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    schedule: str
    due_at_ms: int
    def __init__(self, name: _Optional[str] = ..., schedule: _Optional[str] = ..., due_at_ms: _Optional[int] = ...) -> None: ...

class RunScheduleResponse(_message.Message):
    __slots__ = ("due_at_ms", "status", "text")
    DUE_AT_MS_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    due_at_ms: int
    status: str
    text: str
    def __init__(self, due_at_ms: _Optional[int] = ..., status: _Optional[str] = ..., text: _Optional[str] = ...) -> None: ...

class ForgetScheduleRequest(_message.Message):
    __slots__ = ("name", "schedule")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    name: str
    schedule: str
    def __init__(self, name: _Optional[str] = ..., schedule: _Optional[str] = ...) -> None: ...

class ForgetScheduleResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class ListGroupsRequest(_message.Message):
    __slots__ = ("name", "count")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    name: str
    count: int
    def __init__(self, name: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class ListGroupsResponse(_message.Message):
    __slots__ = ("groups", "total")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[Group]
    total: int
    def __init__(self, groups: _Optional[_Iterable[_Union[Group, _Mapping]]] = ..., total: _Optional[int] = ...) -> None: ...

class Group(_message.Message):
    __slots__ = ("name", "messages")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    name: str
    messages: int
    def __init__(self, name: _Optional[str] = ..., messages: _Optional[int] = ...) -> None: ...

class RedriveMessagesRequest(_message.Message):
    __slots__ = ("name", "ids", "count", "target", "reason")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    name: str
    ids: _containers.RepeatedScalarFieldContainer[int]
    count: int
    target: str
    reason: str
    def __init__(self, name: _Optional[str] = ..., ids: _Optional[_Iterable[int]] = ..., count: _Optional[int] = ..., target: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class RedriveMessagesResponse(_message.Message):
    __slots__ = ("moved",)
    MOVED_FIELD_NUMBER: _ClassVar[int]
    moved: int
    def __init__(self, moved: _Optional[int] = ...) -> None: ...

class ReplayStreamRequest(_message.Message):
    __slots__ = ("name", "target", "start", "end")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    name: str
    target: str
    start: str
    end: str
    def __init__(self, name: _Optional[str] = ..., target: _Optional[str] = ..., start: _Optional[str] = ..., end: _Optional[str] = ...) -> None: ...

class ReplayStreamResponse(_message.Message):
    __slots__ = ("replayed", "next_offset", "end_offset")
    REPLAYED_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    replayed: int
    next_offset: int
    end_offset: int
    def __init__(self, replayed: _Optional[int] = ..., next_offset: _Optional[int] = ..., end_offset: _Optional[int] = ...) -> None: ...

class ListReadersRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListReadersResponse(_message.Message):
    __slots__ = ("readers",)
    READERS_FIELD_NUMBER: _ClassVar[int]
    readers: _containers.RepeatedCompositeFieldContainer[NamedReader]
    def __init__(self, readers: _Optional[_Iterable[_Union[NamedReader, _Mapping]]] = ...) -> None: ...

class ResetReaderRequest(_message.Message):
    __slots__ = ("name", "reader", "start", "create")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READER_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    CREATE_FIELD_NUMBER: _ClassVar[int]
    name: str
    reader: str
    start: str
    create: bool
    def __init__(self, name: _Optional[str] = ..., reader: _Optional[str] = ..., start: _Optional[str] = ..., create: _Optional[bool] = ...) -> None: ...

class ResetReaderResponse(_message.Message):
    __slots__ = ("offset",)
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    offset: int
    def __init__(self, offset: _Optional[int] = ...) -> None: ...

class TrimStreamRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class TrimStreamResponse(_message.Message):
    __slots__ = ("trimmed",)
    TRIMMED_FIELD_NUMBER: _ClassVar[int]
    trimmed: int
    def __init__(self, trimmed: _Optional[int] = ...) -> None: ...

class DeleteReaderRequest(_message.Message):
    __slots__ = ("name", "reader")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READER_FIELD_NUMBER: _ClassVar[int]
    name: str
    reader: str
    def __init__(self, name: _Optional[str] = ..., reader: _Optional[str] = ...) -> None: ...

class DeleteReaderResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...
