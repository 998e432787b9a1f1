"""Probes of connection errors, and of the RabbitMQ features that Sybline rejects."""

from tests.interop.amqp_suites.differential import frames
from tests.interop.amqp_suites.differential.client import Probe


def probe_wrong_password(p: Probe) -> None:
    p.note(p.describe(p.channel(password="wrong").connection.open()))


def probe_unknown_virtual_host(p: Probe) -> None:
    p.note(p.describe(p.channel(virtual_host="other").connection.open()))


def probe_not_implemented(p: Probe) -> None:
    a = p.channel()
    a.qos(1, prefetch_size=1_000)
    a.call("channel.flow", active=True)
    a.call("channel.flow", active=False)
    a.call("basic.recover", requeue=False)
    a.send("basic.publish", routing_key="$q", immediate=True)
    a.content(b"1")
    a.receive(1)


def probe_channel_opened_twice(p: Probe) -> None:
    p.channel().call("channel.open")


def probe_method_on_a_channel_that_is_not_open(p: Probe) -> None:
    a = p.channel()
    a.ensure_open()
    a.connection.write(frames.frame(frames.METHOD, 99, frames.encode_method("tx.select", {})))
    a.receive(1)


def probe_content_out_of_order(p: Probe) -> None:
    a = p.channel()
    a.send("basic.publish", routing_key="$q")
    a.call("tx.select")
    a.ensure_open()
    a.content(b"")
    a.receive(1)


def probe_channel_error_leaves_other_channels_open(p: Probe) -> None:
    a = p.channel()
    b = p.channel(beside=a)
    a.queue("$q", exclusive=True)
    b.consume("$q")
    a.count("$none")
    a.publish("$q", b"1")
    b.receive(1)


def probe_stream_queue(p: Probe) -> None:
    p.channel().queue("$q", {"x-queue-type": "stream"})


def probe_headers_exchange(p: Probe) -> None:
    p.channel().exchange("$x", "headers")


def probe_reject_publish_dlx(p: Probe) -> None:
    p.channel().queue("$q", {"x-max-length": 1, "x-overflow": "reject-publish-dlx"})


def probe_consumer_priority(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.consume("$q", arguments={"x-priority": 5})


def probe_name_with_comma(p: Probe) -> None:
    p.channel().queue("$a,b")


def probe_names_with_a_slash(p: Probe) -> None:
    a = p.channel()
    a.queue("$a/b")
    a.exchange("$a/b")


def probe_sender_selected_routing(p: Probe) -> None:
    a = p.channel()
    for header in ("CC", "BCC"):
        b = p.channel(beside=a)
        b.call("confirm.select")
        b.publish("$q", b"1", headers={header: ["$other"]})
        b.receive(1)


def probe_body_of_five_mebibytes(p: Probe) -> None:
    a = p.channel()
    a.call("confirm.select")
    a.publish("$q", bytes(5 * 2**20))
    a.receive(1)


def probe_delivery_count_of_classic_queue(p: Probe) -> None:
    p.shows_delivery_count = True
    a = p.channel()
    a.filled("$q", 1)
    a.get("$q")
    a.reject(1, requeue=True)
    a.await_count("$q", 1)
    a.get("$q")
