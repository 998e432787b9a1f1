"""The methods of AMQP 0-9-1 and of RabbitMQ's extensions. `method_codec` derives their encoding from the annotations.

A tag is `class id * 1000 + method id`. `str` is a short string, `bytes` a long string, and `bool` a bit.
"""

from typing import Annotated, TypeAlias

from msgspec import Struct

from sybline.amqp_codec.fields import FieldTable

# Unsigned integers, with their size in bytes.
Octet: TypeAlias = Annotated[int, 1]
Short: TypeAlias = Annotated[int, 2]
Long: TypeAlias = Annotated[int, 4]
LongLong: TypeAlias = Annotated[int, 8]


class AmqpMethod(Struct):
    """The base of all methods."""


# --- connection ---
class ConnectionStart(AmqpMethod, tag=10_010):
    version_major: Octet
    version_minor: Octet
    server_properties: FieldTable
    mechanisms: bytes
    locales: bytes


class ConnectionStartOk(AmqpMethod, tag=10_011):
    client_properties: FieldTable
    mechanism: str
    response: bytes
    locale: str


class ConnectionTune(AmqpMethod, tag=10_030):
    channel_max: Short
    frame_max: Long
    heartbeat: Short


class ConnectionTuneOk(AmqpMethod, tag=10_031):
    channel_max: Short
    frame_max: Long
    heartbeat: Short


class ConnectionOpen(AmqpMethod, tag=10_040):
    virtual_host: str
    reserved: str
    reserved_bit: bool


class ConnectionOpenOk(AmqpMethod, tag=10_041):
    reserved: str


class ConnectionClose(AmqpMethod, tag=10_050):
    reply_code: Short
    reply_text: str
    class_id: Short
    method_id: Short


class ConnectionCloseOk(AmqpMethod, tag=10_051):
    pass


class ConnectionBlocked(AmqpMethod, tag=10_060):
    reason: str


class ConnectionUnblocked(AmqpMethod, tag=10_061):
    pass


class ConnectionUpdateSecret(AmqpMethod, tag=10_070):
    new_secret: bytes
    reason: str


class ConnectionUpdateSecretOk(AmqpMethod, tag=10_071):
    pass


# --- channel ---
class ChannelOpen(AmqpMethod, tag=20_010):
    reserved: str


class ChannelOpenOk(AmqpMethod, tag=20_011):
    reserved: bytes


class ChannelFlow(AmqpMethod, tag=20_020):
    active: bool


class ChannelFlowOk(AmqpMethod, tag=20_021):
    active: bool


class ChannelClose(AmqpMethod, tag=20_040):
    reply_code: Short
    reply_text: str
    class_id: Short
    method_id: Short


class ChannelCloseOk(AmqpMethod, tag=20_041):
    pass


# --- access, which AMQP 0-9-1 has dropped and some clients still send ---
class AccessRequest(AmqpMethod, tag=30_010):
    realm: str
    exclusive: bool
    passive: bool
    active: bool
    write: bool
    read: bool


class AccessRequestOk(AmqpMethod, tag=30_011):
    ticket: Short


# --- exchange ---
class ExchangeDeclare(AmqpMethod, tag=40_010):
    reserved: Short
    exchange: str
    exchange_type: str
    passive: bool
    durable: bool
    auto_delete: bool
    internal: bool
    no_wait: bool
    arguments: FieldTable


class ExchangeDeclareOk(AmqpMethod, tag=40_011):
    pass


class ExchangeDelete(AmqpMethod, tag=40_020):
    reserved: Short
    exchange: str
    if_unused: bool
    no_wait: bool


class ExchangeDeleteOk(AmqpMethod, tag=40_021):
    pass


class ExchangeBind(AmqpMethod, tag=40_030):
    reserved: Short
    destination: str
    source: str
    routing_key: str
    no_wait: bool
    arguments: FieldTable


class ExchangeBindOk(AmqpMethod, tag=40_031):
    pass


class ExchangeUnbind(AmqpMethod, tag=40_040):
    reserved: Short
    destination: str
    source: str
    routing_key: str
    no_wait: bool
    arguments: FieldTable


class ExchangeUnbindOk(AmqpMethod, tag=40_051):
    pass


# --- queue ---
class QueueDeclare(AmqpMethod, tag=50_010):
    reserved: Short
    queue: str
    passive: bool
    durable: bool
    exclusive: bool
    auto_delete: bool
    no_wait: bool
    arguments: FieldTable


class QueueDeclareOk(AmqpMethod, tag=50_011):
    queue: str
    message_count: Long
    consumer_count: Long


class QueueBind(AmqpMethod, tag=50_020):
    reserved: Short
    queue: str
    exchange: str
    routing_key: str
    no_wait: bool
    arguments: FieldTable


class QueueBindOk(AmqpMethod, tag=50_021):
    pass


class QueuePurge(AmqpMethod, tag=50_030):
    reserved: Short
    queue: str
    no_wait: bool


class QueuePurgeOk(AmqpMethod, tag=50_031):
    message_count: Long


class QueueDelete(AmqpMethod, tag=50_040):
    reserved: Short
    queue: str
    if_unused: bool
    if_empty: bool
    no_wait: bool


class QueueDeleteOk(AmqpMethod, tag=50_041):
    message_count: Long


class QueueUnbind(AmqpMethod, tag=50_050):
    reserved: Short
    queue: str
    exchange: str
    routing_key: str
    arguments: FieldTable


class QueueUnbindOk(AmqpMethod, tag=50_051):
    pass


# --- basic ---
class BasicQos(AmqpMethod, tag=60_010):
    prefetch_size: Long
    prefetch_count: Short
    is_global: bool


class BasicQosOk(AmqpMethod, tag=60_011):
    pass


class BasicConsume(AmqpMethod, tag=60_020):
    reserved: Short
    queue: str
    consumer_tag: str
    no_local: bool
    no_ack: bool
    exclusive: bool
    no_wait: bool
    arguments: FieldTable


class BasicConsumeOk(AmqpMethod, tag=60_021):
    consumer_tag: str


class BasicCancel(AmqpMethod, tag=60_030):
    consumer_tag: str
    no_wait: bool


class BasicCancelOk(AmqpMethod, tag=60_031):
    consumer_tag: str


class BasicPublish(AmqpMethod, tag=60_040):
    reserved: Short
    exchange: str
    routing_key: str
    mandatory: bool
    immediate: bool


class BasicReturn(AmqpMethod, tag=60_050):
    reply_code: Short
    reply_text: str
    exchange: str
    routing_key: str


class BasicDeliver(AmqpMethod, tag=60_060):
    consumer_tag: str
    delivery_tag: LongLong
    redelivered: bool
    exchange: str
    routing_key: str


class BasicGet(AmqpMethod, tag=60_070):
    reserved: Short
    queue: str
    no_ack: bool


class BasicGetOk(AmqpMethod, tag=60_071):
    delivery_tag: LongLong
    redelivered: bool
    exchange: str
    routing_key: str
    message_count: Long


class BasicGetEmpty(AmqpMethod, tag=60_072):
    reserved: str


class BasicAck(AmqpMethod, tag=60_080):
    delivery_tag: LongLong
    multiple: bool


class BasicReject(AmqpMethod, tag=60_090):
    delivery_tag: LongLong
    requeue: bool


class BasicRecoverAsync(AmqpMethod, tag=60_100):
    requeue: bool


class BasicRecover(AmqpMethod, tag=60_110):
    requeue: bool


class BasicRecoverOk(AmqpMethod, tag=60_111):
    pass


class BasicNack(AmqpMethod, tag=60_120):
    delivery_tag: LongLong
    multiple: bool
    requeue: bool


# --- confirm and tx ---
class ConfirmSelect(AmqpMethod, tag=85_010):
    no_wait: bool


class ConfirmSelectOk(AmqpMethod, tag=85_011):
    pass


class TxSelect(AmqpMethod, tag=90_010):
    pass


class TxSelectOk(AmqpMethod, tag=90_011):
    pass


class TxCommit(AmqpMethod, tag=90_020):
    pass


class TxCommitOk(AmqpMethod, tag=90_021):
    pass


class TxRollback(AmqpMethod, tag=90_030):
    pass


class TxRollbackOk(AmqpMethod, tag=90_031):
    pass
