from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ExchangeKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EXCHANGE_KIND_UNSPECIFIED: _ClassVar[ExchangeKind]
    EXCHANGE_KIND_DIRECT: _ClassVar[ExchangeKind]
    EXCHANGE_KIND_FANOUT: _ClassVar[ExchangeKind]
    EXCHANGE_KIND_TOPIC: _ClassVar[ExchangeKind]
    EXCHANGE_KIND_HEADERS: _ClassVar[ExchangeKind]
    EXCHANGE_KIND_CONSISTENT_HASH: _ClassVar[ExchangeKind]
EXCHANGE_KIND_UNSPECIFIED: ExchangeKind
EXCHANGE_KIND_DIRECT: ExchangeKind
EXCHANGE_KIND_FANOUT: ExchangeKind
EXCHANGE_KIND_TOPIC: ExchangeKind
EXCHANGE_KIND_HEADERS: ExchangeKind
EXCHANGE_KIND_CONSISTENT_HASH: ExchangeKind

class Exchange(_message.Message):
    __slots__ = ("name", "kind", "alternate", "bindings", "auto_delete", "internal", "hash_header", "hash_property", "policy", "effective_alternate", "rates", "durable", "delayed", "arguments", "messages_delayed", "holding_queue")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ALTERNATE_FIELD_NUMBER: _ClassVar[int]
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    HASH_HEADER_FIELD_NUMBER: _ClassVar[int]
    HASH_PROPERTY_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_ALTERNATE_FIELD_NUMBER: _ClassVar[int]
    RATES_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_DELAYED_FIELD_NUMBER: _ClassVar[int]
    HOLDING_QUEUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: ExchangeKind
    alternate: str
    bindings: int
    auto_delete: bool
    internal: bool
    hash_header: str
    hash_property: str
    policy: str
    effective_alternate: str
    rates: ExchangeRates
    durable: bool
    delayed: bool
    arguments: str
    messages_delayed: int
    holding_queue: str
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[ExchangeKind, str]] = ..., alternate: _Optional[str] = ..., bindings: _Optional[int] = ..., auto_delete: _Optional[bool] = ..., internal: _Optional[bool] = ..., hash_header: _Optional[str] = ..., hash_property: _Optional[str] = ..., policy: _Optional[str] = ..., effective_alternate: _Optional[str] = ..., rates: _Optional[_Union[ExchangeRates, _Mapping]] = ..., durable: _Optional[bool] = ..., delayed: _Optional[bool] = ..., arguments: _Optional[str] = ..., messages_delayed: _Optional[int] = ..., holding_queue: _Optional[str] = ...) -> None: ...

class ExchangeRates(_message.Message):
    __slots__ = ("routed", "unroutable")
    ROUTED_FIELD_NUMBER: _ClassVar[int]
    UNROUTABLE_FIELD_NUMBER: _ClassVar[int]
    routed: float
    unroutable: float
    def __init__(self, routed: _Optional[float] = ..., unroutable: _Optional[float] = ...) -> None: ...

class Binding(_message.Message):
    __slots__ = ("exchange", "routing_key", "queue", "destination_exchange", "arguments")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    queue: str
    destination_exchange: str
    arguments: str
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., queue: _Optional[str] = ..., destination_exchange: _Optional[str] = ..., arguments: _Optional[str] = ...) -> None: ...

class ListExchangesRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token", "with_rates")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_RATES_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    with_rates: bool
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_rates: _Optional[bool] = ...) -> None: ...

class ListExchangesResponse(_message.Message):
    __slots__ = ("exchanges", "next_page_token", "total")
    EXCHANGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    exchanges: _containers.RepeatedCompositeFieldContainer[Exchange]
    next_page_token: str
    total: int
    def __init__(self, exchanges: _Optional[_Iterable[_Union[Exchange, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class GetExchangeRequest(_message.Message):
    __slots__ = ("name", "with_rates")
    NAME_FIELD_NUMBER: _ClassVar[int]
    WITH_RATES_FIELD_NUMBER: _ClassVar[int]
    name: str
    with_rates: bool
    def __init__(self, name: _Optional[str] = ..., with_rates: _Optional[bool] = ...) -> None: ...

class GetExchangeResponse(_message.Message):
    __slots__ = ("exchange",)
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    exchange: Exchange
    def __init__(self, exchange: _Optional[_Union[Exchange, _Mapping]] = ...) -> None: ...

class CreateExchangeRequest(_message.Message):
    __slots__ = ("name", "kind", "alternate", "internal", "hash_header", "hash_property", "auto_delete", "durable", "delayed", "arguments")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ALTERNATE_FIELD_NUMBER: _ClassVar[int]
    INTERNAL_FIELD_NUMBER: _ClassVar[int]
    HASH_HEADER_FIELD_NUMBER: _ClassVar[int]
    HASH_PROPERTY_FIELD_NUMBER: _ClassVar[int]
    AUTO_DELETE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: ExchangeKind
    alternate: str
    internal: bool
    hash_header: str
    hash_property: str
    auto_delete: bool
    durable: bool
    delayed: bool
    arguments: str
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[ExchangeKind, str]] = ..., alternate: _Optional[str] = ..., internal: _Optional[bool] = ..., hash_header: _Optional[str] = ..., hash_property: _Optional[str] = ..., auto_delete: _Optional[bool] = ..., durable: _Optional[bool] = ..., delayed: _Optional[bool] = ..., arguments: _Optional[str] = ...) -> None: ...

class CreateExchangeResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class UpdateExchangeRequest(_message.Message):
    __slots__ = ("name", "alternate")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ALTERNATE_FIELD_NUMBER: _ClassVar[int]
    name: str
    alternate: str
    def __init__(self, name: _Optional[str] = ..., alternate: _Optional[str] = ...) -> None: ...

class UpdateExchangeResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DeleteExchangeRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteExchangeResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class ListBindingsRequest(_message.Message):
    __slots__ = ("exchange", "queue", "page_size", "page_token")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    queue: str
    page_size: int
    page_token: str
    def __init__(self, exchange: _Optional[str] = ..., queue: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListBindingsResponse(_message.Message):
    __slots__ = ("bindings", "next_page_token")
    BINDINGS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    bindings: _containers.RepeatedCompositeFieldContainer[Binding]
    next_page_token: str
    def __init__(self, bindings: _Optional[_Iterable[_Union[Binding, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class BindRequest(_message.Message):
    __slots__ = ("exchange", "routing_key", "queue", "destination_exchange", "arguments")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    queue: str
    destination_exchange: str
    arguments: str
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., queue: _Optional[str] = ..., destination_exchange: _Optional[str] = ..., arguments: _Optional[str] = ...) -> None: ...

class BindResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class UnbindRequest(_message.Message):
    __slots__ = ("exchange", "routing_key", "queue", "destination_exchange", "arguments")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    DESTINATION_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    queue: str
    destination_exchange: str
    arguments: str
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., queue: _Optional[str] = ..., destination_exchange: _Optional[str] = ..., arguments: _Optional[str] = ...) -> None: ...

class UnbindResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class TraceRouteRequest(_message.Message):
    __slots__ = ("exchange", "routing_key", "headers")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    ROUTING_KEY_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    routing_key: str
    headers: str
    def __init__(self, exchange: _Optional[str] = ..., routing_key: _Optional[str] = ..., headers: _Optional[str] = ...) -> None: ...

class TraceRouteResponse(_message.Message):
    __slots__ = ("hops", "queues", "problem", "partial", "summary")
    HOPS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    hops: _containers.RepeatedCompositeFieldContainer[RouteHop]
    queues: _containers.RepeatedScalarFieldContainer[str]
    problem: str
    partial: bool
    summary: str
    def __init__(self, hops: _Optional[_Iterable[_Union[RouteHop, _Mapping]]] = ..., queues: _Optional[_Iterable[str]] = ..., problem: _Optional[str] = ..., partial: _Optional[bool] = ..., summary: _Optional[str] = ...) -> None: ...

class RouteHop(_message.Message):
    __slots__ = ("depth", "name", "is_queue", "via", "remark")
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_QUEUE_FIELD_NUMBER: _ClassVar[int]
    VIA_FIELD_NUMBER: _ClassVar[int]
    REMARK_FIELD_NUMBER: _ClassVar[int]
    depth: int
    name: str
    is_queue: bool
    via: str
    remark: str
    def __init__(self, depth: _Optional[int] = ..., name: _Optional[str] = ..., is_queue: _Optional[bool] = ..., via: _Optional[str] = ..., remark: _Optional[str] = ...) -> None: ...
