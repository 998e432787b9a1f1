"""Valid conversations that seed the fuzzers, as steps whose bytes a mutation can change without breaking the others.

A step is a letter and its data. Steps are joined by SEPARATOR, so that they need no lengths.
"""

import struct
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from tests.interop.amqp_suites.differential import frames
from tests.support.amqp import CAPABILITIES, CLOSE_FIELDS, PROTOCOL_HEADER
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

SEPARATOR = b"\xf5\xf5"
METHOD, HEADER, BODY = b"M", b"H", b"B"  # Their data is the channel, in one byte, and the payload.
RAW = b"R"  # Bytes without framing.
FLUSH = b"F"  # The member gets what was written since the last one, in one read.
WAIT = b"W"  # The same, and as many seconds pass as the first byte says.
TURN = b"Y"  # The same, and the event loop takes one turn. So does every unknown letter.
LOGIN = b"L"  # A new connection replaces the current one, and logs in.
DIAL = b"D"  # The same without a login.
SWITCH = b"S"  # To the other of two connections.
UNREAD = b"U"  # The client stops or resumes reading.
STALL = b"T"  # The log stops or resumes committing.
ALARM = b"A"  # A resource alarm begins or ends.
LEADER = b"N"  # The leader is lost or back.

TABLE = {
    "text": "é",
    "numbers": [1, 300, 40_000, 70_000, 2**31, 2**40, 1.5, Decimal("1.25")],
    "table": {"flag": True, "none": None, "bytes": bytearray(b"\xff"), "time": datetime.fromtimestamp(7, UTC)},
}
PROPERTIES: tuple[dict[str, Any], ...] = (
    {},
    {"headers": TABLE, "content_type": "a/b", "timestamp": datetime.fromtimestamp(7, UTC), "user_id": ADMIN},
    {"priority": 3, "expiration": "1000", "delivery_mode": 2, "message_id": "m", "correlation_id": "c"},
    {"headers": {"x-delay": 1_000, "x-death": [{"count": 1}]}, "app_id": "a", "message_type": "t"},
)
DEAD_LETTERS = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "d"}
QUEUE_ARGUMENTS: tuple[dict[str, Any], ...] = (
    {},
    {"x-message-ttl": 1_000, "x-max-priority": 5, **DEAD_LETTERS},
    {"x-max-length": 2, "x-expires": 9_000, "x-dead-letter-exchange": "amq.fanout"},
    {"x-max-length-bytes": 8, "x-overflow": "reject-publish", "x-consumer-timeout": 1_000},
    {"x-queue-type": "quorum", "x-delivery-limit": 1, "x-single-active-consumer": True, **DEAD_LETTERS},
)


def send(name: str, /, channel: int = 1, **fields: Any) -> bytes:
    return METHOD + bytes((channel,)) + frames.encode_method(name, fields)


def publish(key: str = "q", properties: dict[str, Any] | None = None, **fields: Any) -> list[bytes]:
    header = struct.pack(">HHQ", 60, 0, 4) + frames.encode_properties(properties or {})
    return [send("basic.publish", routing_key=key, **fields), HEADER + b"\1" + header, BODY + b"\1bo", BODY + b"\1dy"]


def shake_hands(mechanism: str = "PLAIN", heartbeat: int = 0) -> list[bytes]:
    table = frames.encode_properties({"headers": {"LOGIN": ADMIN, "PASSWORD": ADMIN_PASSWORD}})[6:].decode()
    response = f"\0{ADMIN}\0{ADMIN_PASSWORD}" if mechanism == "PLAIN" else table
    properties = {"capabilities": CAPABILITIES, "connection_name": "fuzz"}
    return [
        *(RAW + PROTOCOL_HEADER, FLUSH),
        *(send("connection.startok", 0, mechanism=mechanism, response=response, client_properties=properties), FLUSH),
        send("connection.tuneok", 0, channel_max=9, frame_max=4_096, heartbeat=heartbeat),
        *(send("connection.open", 0), FLUSH, send("channel.open"), FLUSH),
    ]


def _list_uses() -> Iterator[list[bytes]]:
    """Return what a client may do with the queues `q` and `d`."""
    consume, get = send("basic.consume", queue="q", consumer_tag="c"), send("basic.get", queue="q")
    ack, reject = send("basic.ack", delivery_tag=1), send("basic.reject", delivery_tag=2, requeue=False)
    nack = send("basic.nack", delivery_tag=0, multiple=True, requeue=True)
    yield [send("basic.qos", prefetch_count=2), consume, FLUSH, ack, reject, FLUSH, nack, WAIT + b"\3"]
    yield [get, get, FLUSH, reject, send("basic.recover", requeue=True), send("basic.get", queue="d", no_ack=True)]
    yield [
        send("basic.qos", prefetch_count=1, global_=True),
        consume,
        FLUSH,
        send("basic.cancel", consumer_tag="c"),
        ack,
    ]
    yield [consume, SWITCH, LOGIN, consume, FLUSH, send("queue.delete", queue="q"), FLUSH, SWITCH, ack]
    yield [UNREAD, consume, get, WAIT + b"\1", UNREAD, FLUSH, STALL, ack, *publish(), WAIT + b"\1", STALL]


def _list_others() -> Iterator[list[bytes]]:
    declare, reply_to = send("queue.declare", queue="q"), "amq.rabbitmq.reply-to"
    binding = {"queue": "q", "exchange": "x", "routing_key": "a.*"}
    link = {"source": "amq.topic", "destination": "x", "routing_key": "#"}
    yield [
        send("exchange.declare", exchange="x", exchange_type="topic", arguments={"alternate-exchange": "amq.fanout"}),
        *(declare, send("queue.bind", **binding), send("exchange.bind", **link), send("confirm.select")),
        *publish("a.b", exchange="amq.topic"),
        *publish("none", exchange="x", mandatory=True),
        *(send("queue.purge", queue="q"), send("queue.unbind", **binding), send("exchange.unbind", **link)),
        send("exchange.delete", exchange="x"),
    ]
    yield [
        *(declare, send("tx.select"), *publish(), send("tx.commit"), send("basic.get", queue="q"), FLUSH),
        *(send("basic.ack", delivery_tag=1), *publish(), send("tx.rollback"), send("basic.ack", delivery_tag=1)),
        send("tx.commit"),
    ]
    yield [
        *(declare, send("basic.consume", queue=reply_to, no_ack=True), *publish("q", {"reply_to": reply_to})),
        send("basic.get", queue="q"),
        *(send("queue.declare", exclusive=True, auto_delete=True), send("basic.consume", exclusive=True)),
        *(send("channel.open", 2), send("channel.flow", 2, active=True), send("queue.purge", 2, queue="none"), FLUSH),
        *(send("channel.closeok", 2), send("channel.open", 2)),
    ]
    yield [declare, ALARM, *publish(), WAIT + b"\1", ALARM, WAIT + b"\1", LEADER, *publish(), WAIT + b"\1", LEADER]


def list_conversations() -> list[list[bytes]]:
    close = [FLUSH, send("channel.close", **CLOSE_FIELDS), FLUSH, send("connection.close", 0, **CLOSE_FIELDS)]
    found = [[DIAL, *shake_hands(), *close], [DIAL, *shake_hands("AMQPLAIN", heartbeat=1), WAIT + b"\5"]]
    for arguments in QUEUE_ARGUMENTS:
        filled = [LOGIN, send("queue.declare", queue="d"), send("queue.declare", queue="q", arguments=arguments)]
        filled += [send("confirm.select"), *(step for each in PROPERTIES for step in publish("q", each)), FLUSH]
        found += [[*filled, *use, *(close if number % 2 else ())] for number, use in enumerate(_list_uses())]
    return found + [[LOGIN, *each, *close] for each in _list_others()]
