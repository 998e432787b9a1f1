"""Probes of publishing: routing, returns, confirms, transactions, properties and bodies."""

import struct
from datetime import UTC, datetime

from tests.interop.amqp_suites.differential import frames
from tests.interop.amqp_suites.differential.client import DIRECT_REPLY_TO, Probe


def probe_topic_patterns(p: Probe) -> None:
    a = p.channel()
    a.exchange("$x", "topic")
    patterns = ("#", "*", "", "a.*", "a.#", "#.b", "a.#.b", "*.*", "#.#", "a*", "a..b")
    for number, pattern in enumerate(patterns):
        a.queue(f"$q{number}")
        a.bind(f"$q{number}", "$x", pattern)
    for key in ("", "a", "a.b", "a.x.y.b", "a..b", "a.", ".", "ab", "a*"):
        a.publish(key, b"", exchange="$x")
    for number in range(len(patterns)):
        a.drain(f"$q{number}")


def probe_one_copy_over_several_routes_and_a_cycle(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$x", "topic")
    a.exchange("$y", "fanout")
    a.call("exchange.bind", source="$x", destination="$y", routing_key="#")
    a.call("exchange.bind", source="$y", destination="$x")
    for exchange, key in (("$x", "a.*"), ("$x", "a.*"), ("$x", "*.b"), ("$y", "ignored")):
        a.bind("$q", exchange, key)
    a.publish("a.b", b"1", exchange="$x")
    a.call("exchange.unbind", source="$x", destination="$y", routing_key="#")
    a.publish("c", b"2", exchange="$x")
    a.drain("$q")


def probe_internal_exchange(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$outer", "fanout")
    a.exchange("$inner", "fanout", internal=True)
    a.call("exchange.bind", source="$outer", destination="$inner")
    a.bind("$q", "$inner")
    a.publish("k", b"1", exchange="$outer")
    a.await_count("$q", 1)
    a.publish("k", b"2", exchange="$inner")
    a.receive(1)
    a.drain("$q")


def probe_alternate_exchange(p: Probe) -> None:
    a = p.channel()
    a.exchange("$x", arguments={"alternate-exchange": "$other"})
    a.publish("k", b"no alternate yet", exchange="$x", mandatory=True)
    a.receive(1)
    a.exchange("$other", arguments={"alternate-exchange": "$x"})
    for queue, exchange, key in (("$q", "$x", "both"), ("$rest", "$other", "both"), ("$rest", "$other", "k")):
        a.queue(queue)
        a.bind(queue, exchange, key)
    for key in ("both", "k", "none"):
        a.publish(key, b"1", exchange="$x", mandatory=True)
    a.receive(1)
    a.drain("$q")
    a.drain("$rest")


def probe_return_comes_before_the_confirm(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.call("confirm.select")
    a.publish("$none", b"1", mandatory=True, message_id="m", headers={"h": "v"})
    a.receive(2)
    a.publish("$none", b"2")
    a.receive(1)
    a.publish("$q", b"3", mandatory=True)
    a.receive(1)
    a.publish("$none", b"", exchange="amq.direct", mandatory=True)
    a.receive(2)


def probe_confirms_count_from_the_select(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 2)
    a.call("confirm.select")
    a.publish("$q", b"3", b"4", b"5")
    a.receive(3)
    a.call("confirm.select")
    a.publish("$q", b"6")
    a.receive(1)
    a.count("$q")
    a.publish("k", b"7", exchange="$none")
    a.receive(1)


def probe_publishes_before_a_close_are_kept(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q")
    a.publish("$q", b"1")
    a.close()
    a.publish("$q", b"2")
    a.publish("k", b"fails", exchange="$none")
    a.publish("$q", b"after the error")
    a.receive(1)
    a.publish("$q", b"3")
    a.connection.close()
    b.await_count("$q", 3)
    b.drain("$q")


def probe_transaction_of_publishes(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q")
    a.call("tx.select")
    a.publish("$q", b"rolled back")
    a.call("tx.rollback")
    a.publish("$q", b"1", b"2")
    a.publish("$none", b"3", mandatory=True)
    a.receive(0)
    b.count("$q")
    a.call("tx.commit")
    a.receive(1)
    a.call("tx.commit")
    a.publish("$q", b"never committed")
    a.close()
    b.drain("$q")


def probe_transaction_of_acks(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 3)
    a.call("tx.select")
    for _ in range(3):
        a.get("$q")
    a.ack(1)
    a.call("tx.rollback")  # the message stays unacked
    a.count("$q")
    a.ack(1)
    a.nack(2, requeue=True)
    a.count("$q")
    a.call("tx.commit")
    a.await_count("$q", 1)
    a.ack(3)
    a.close()
    a.await_count("$q", 2)
    a.drain("$q")


def probe_transactions_exclude_confirms(p: Probe) -> None:
    a = p.channel()
    a.call("tx.commit")
    a.call("tx.rollback")
    a.call("tx.select")
    a.call("tx.select")
    a.call("confirm.select")
    a.call("confirm.select")
    a.call("tx.select")


def probe_user_id(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.publish("$q", b"1", user_id="guest")
    a.get("$q", no_ack=True)
    a.publish("$q", b"2", user_id="someone else")
    a.receive(1)
    a.count("$q")


def probe_invalid_expiration(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    for expiration in ("soon", "-1", "1.5", "99999999999999999999"):
        a.publish("$q", b"1", expiration=expiration)
        a.receive(1)


def probe_all_properties_byte_for_byte(p: Probe) -> None:
    p.shows_bytes = True
    a = p.channel()
    a.queue("$q")
    texts = ("content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "message_type", "app_id")
    properties = {name: f"{name} ü" for name in texts}
    properties |= {"delivery_mode": 2, "priority": 200, "expiration": "600000", "user_id": "guest"}
    a.publish("$q", b"all", headers={"h": 1}, timestamp=datetime(2020, 1, 1, tzinfo=UTC), **properties)
    a.publish("$q", b"none")
    a.publish("$q", b"transient", delivery_mode=1, priority=0)
    a.send("basic.publish", routing_key="$q")
    a.content(b"empty values", b"\xa0\x80" + b"\0" + b"\0\0\0\0" + b"\0")  # content type, headers and message id
    a.drain("$q")


def probe_all_field_types_byte_for_byte(p: Probe) -> None:
    def sized(data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + data

    p.shows_bytes = True
    fields = [b"t\1", b"V", b"D\2" + struct.pack(">I", 314), b"T" + struct.pack(">Q", 1_600_000_000_000)]
    for kind, layout in zip("bBsuIilfd", "bBhHiIqfd", strict=True):
        fields.append(kind.encode() + struct.pack(f">{layout}", 5))
    fields += [b"S" + sized(b"not UTF-8: \xff"), b"x" + sized(b"\0\1"), b"F" + sized(b""), b"A" + sized(b"")]
    fields += [b"A" + sized(b"".join(fields)), b"F" + sized(b"\1kF" + sized(b"\1kb\xff"))]
    # The names are in order, because RabbitMQ sorts them.
    table = b"".join(b"\1" + bytes([ord("a") + number]) + each for number, each in enumerate(fields))
    a = p.channel()
    a.queue("$q")
    a.consume("$q", no_ack=True)
    for key in ("$q", "$none"):
        a.send("basic.publish", routing_key=key, mandatory=True)
        a.content(b"1", b"\x20\0" + sized(table))
        a.receive(1)


def probe_bodies_around_the_frame_size(p: Probe) -> None:
    a, small = p.channel(), p.channel(frame_max=8_192)
    a.queue("$q")
    fits = 8_192 - frames.FRAME_OVERHEAD
    for size in (0, 1, fits, fits + 1, 300_000):
        a.publish("$q", (bytes(range(251)) * (size // 251 + 1))[:size])
    a.send("basic.publish", routing_key="$q")
    a.content(b"a frame for each byte", chunk=1)
    a.await_count("$q", 6)
    small.drain("$q")


def probe_direct_reply_to(p: Probe) -> None:
    client, server = p.channel(), p.channel()
    server.queue("$requests")
    server.consume("$requests", no_ack=True)
    client.consume(DIRECT_REPLY_TO, no_ack=True)
    client.publish("$requests", b"ping", reply_to=DIRECT_REPLY_TO, correlation_id="1")
    reply_to = frames.decode_properties(server.receive(1)[0].properties)["reply_to"]
    server.publish(reply_to, b"pong", correlation_id="1")
    client.receive(1)
    server.count(reply_to)
    client.cancel()
    server.publish(reply_to, b"too late")
    client.receive(0)
    server.await_deleted(queue=reply_to)


def probe_direct_reply_to_misused(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.count(DIRECT_REPLY_TO)
    a.consume(DIRECT_REPLY_TO)
    a.publish("$q", b"without a consumer", reply_to=DIRECT_REPLY_TO)
    a.receive(1)
    a.consume(DIRECT_REPLY_TO, "first", no_ack=True)
    a.consume(DIRECT_REPLY_TO, "second", no_ack=True)
