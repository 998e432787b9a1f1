"""Probes of queues, exchanges and bindings: declaring, deleting, and how long they live."""

from tests.interop.amqp_suites.differential.client import Probe


def probe_missing_queue(p: Probe) -> None:
    a = p.channel()
    a.count("$q")
    a.get("$q")
    a.consume("$q")
    a.call("queue.purge", queue="$q")
    a.bind("$q", "amq.direct")
    a.call("queue.unbind", queue="$q", exchange="amq.direct")
    a.call("queue.delete", queue="$q")


def probe_missing_exchange(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$x", passive=True)
    a.bind("$q", "$x")
    a.call("exchange.bind", destination="$x", source="amq.direct")
    a.call("exchange.bind", destination="amq.direct", source="$x")
    a.call("queue.unbind", queue="$q", exchange="$x")
    a.call("exchange.delete", exchange="$x")
    a.publish("k", b"1", exchange="$x")
    a.receive(1)


def probe_reserved_names(p: Probe) -> None:
    a = p.channel()
    a.queue("amq.mine")
    a.exchange("amq.mine")
    a.call("exchange.delete", exchange="amq.fanout")
    for kind in ("direct", "fanout", "topic"):
        a.exchange(f"amq.{kind}", kind, passive=True)
        a.exchange(f"amq.{kind}", kind)
    a.exchange("amq.direct", "topic")


def probe_default_exchange_cannot_be_changed(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("")
    a.exchange("", passive=True)
    a.bind("$q", "", "k")
    a.call("queue.unbind", queue="$q", exchange="", routing_key="$q")
    a.call("exchange.bind", destination="", source="amq.direct")
    a.call("exchange.bind", destination="amq.direct", source="")
    a.call("exchange.delete", exchange="")


def probe_queue_redeclared_with_other_flags(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 1)
    a.queue("$q")
    a.queue("$q", durable=False)
    a.queue("$q", auto_delete=True)
    a.queue("$q", exclusive=True, durable=True)
    a.queue("$q", {"x-max-length": 1}, passive=True, durable=False, auto_delete=True)


def probe_queue_redeclared_with_other_arguments(p: Probe) -> None:
    a = p.channel()
    a.queue("$plain")
    for name, value, other in (
        ("x-message-ttl", 60_000, 70_000),
        ("x-expires", 60_000, 70_000),
        ("x-max-length", 5, 6),
        ("x-max-length-bytes", 500, 600),
        ("x-max-priority", 5, 6),
        ("x-dead-letter-exchange", "amq.direct", "amq.topic"),
        ("x-overflow", "reject-publish", "drop-head"),
        ("x-single-active-consumer", True, False),
    ):
        a.queue(f"${name}", {name: value})
        a.queue(f"${name}", {name: value})
        a.queue(f"${name}", {name: other})
        a.queue(f"${name}")
        a.queue("$plain", {name: value})


def probe_unknown_arguments_are_not_compared(p: Probe) -> None:
    a = p.channel()
    a.queue("$q", {"x-mine": 1})
    a.queue("$q", {"x-mine": 2, "other": "a"})
    a.queue("$q")
    a.queue("$q", {"x-queue-type": "classic"})
    a.exchange("$x", arguments={"x-mine": 1})
    a.exchange("$x", arguments={"x-mine": 2})


def probe_invalid_queue_arguments(p: Probe) -> None:
    a = p.channel()
    for number, arguments in enumerate(
        (
            {"x-message-ttl": -1},
            {"x-message-ttl": "60000"},
            {"x-expires": 0},
            {"x-max-length": -1},
            {"x-max-length-bytes": "many"},
            {"x-max-priority": 256},
            {"x-overflow": "sideways"},
            {"x-dead-letter-exchange": 1},
            {"x-dead-letter-routing-key": "without an exchange"},
            {"x-single-active-consumer": "yes"},
            {"x-queue-type": "unknown"},
        )
    ):
        a.queue(f"$q{number}", arguments)


def probe_exchange_redeclared(p: Probe) -> None:
    a = p.channel()
    a.exchange("$x")
    a.exchange("$x")
    a.exchange("$x", "fanout")
    a.exchange("$x", durable=False)
    a.exchange("$x", auto_delete=True)
    a.exchange("$x", internal=True)
    a.exchange("$x", arguments={"alternate-exchange": "amq.fanout"})
    a.exchange("$x", "fanout", passive=True, durable=False)
    a.exchange("$y", "unknown")


def probe_unusual_names(p: Probe) -> None:
    a = p.channel()
    for name in ("$größe", "$a=b c:e@f", "$a*#", "$" + "n" * 240):
        a.queue(name)
        a.exchange(name)
        a.bind(name, name, name)
        a.publish(name, b"1", exchange=name)
        a.get(name, no_ack=True)


def probe_empty_name_means_the_last_declared_queue(p: Probe) -> None:
    a = p.channel()
    a.exchange("$x")
    a.queue("$first")
    a.queue("$q")
    a.bind("", "$x", "")  # the key is then the queue's name too
    a.publish("$q", b"1", b"2", exchange="$x")
    a.get("", no_ack=True)
    a.call("queue.purge", queue="")
    a.consume("")
    a.cancel()
    a.call("queue.delete", queue="")
    a.count("$first")
    a.count("$q")


def probe_empty_name_without_a_declared_queue(p: Probe) -> None:
    a = p.channel()
    a.get("")
    a.consume("")
    a.bind("", "amq.direct")
    a.call("queue.purge", queue="")
    a.call("queue.delete", queue="")


def probe_generated_names(p: Probe) -> None:
    a = p.channel()
    names = [a.queue("", exclusive=True).fields["queue"] for _ in range(2)]
    p.note(f"begin with amq.gen-: {[name.startswith('amq.gen-') for name in names]}")
    a.count(names[0])
    a.queue(names[0], exclusive=True)
    a.consume(names[0], tag="")
    a.publish(names[0], b"1")
    a.receive(1)


def probe_exclusive_queue_is_locked_for_others(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q", exclusive=True)
    b.queue("$q", exclusive=True)
    b.queue("$q", durable=False)
    b.count("$q")
    b.consume("$q")
    b.get("$q")
    b.bind("$q", "amq.direct", "$k")
    b.call("queue.purge", queue="$q")
    b.call("queue.delete", queue="$q")
    b.publish("$q", b"anyone may publish")
    a.await_count("$q", 1)
    a.queue("$q", durable=False)


def probe_exclusive_queue_lives_as_long_as_its_connection(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q", exclusive=True)
    a.consume("$q")
    a.cancel()
    a.close()
    a.get("$q")
    a.connection.close()
    b.count("$q")
    b.queue("$q", exclusive=True)
    b.connection.drop()
    a.await_deleted(queue="$q")


def probe_auto_delete_queue_ends_with_its_last_consumer(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q", auto_delete=True)
    a.get("$q")
    a.connection.close()
    b.count("$q")  # it has never had a consumer
    b.consume("$q", "first")
    b.consume("$q", "second")
    b.cancel("first")
    b.count("$q")
    b.cancel("second")
    b.await_deleted(queue="$q")


def probe_auto_delete_queue_ends_with_a_channel_or_connection(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    for name, end in (("$channel", a.close), ("$connection", a.connection.close), ("$socket", a.connection.drop)):
        a.queue(name, auto_delete=True)
        a.consume(name)
        end()
        b.await_deleted(queue=name)


def probe_auto_delete_exchange_ends_with_its_last_binding(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$x", auto_delete=True)
    a.call("queue.unbind", queue="$q", exchange="$x", routing_key="never bound")
    a.bind("$q", "$x", "1")
    a.bind("$q", "$x", "2")
    a.call("queue.unbind", queue="$q", exchange="$x", routing_key="1")
    a.exchange("$x", passive=True)
    a.call("queue.unbind", queue="$q", exchange="$x", routing_key="2")
    a.exchange("$x", passive=True)


def probe_auto_delete_exchanges_end_in_a_chain(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$outer", auto_delete=True)
    a.exchange("$inner", auto_delete=True)
    a.call("exchange.bind", source="$outer", destination="$inner")
    a.bind("$q", "$inner")
    a.call("queue.delete", queue="$q")
    a.await_deleted(exchange="$inner")
    a.await_deleted(exchange="$outer")


def probe_delete_if_unused_or_empty(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.filled("$q", 2)
    a.exchange("$x")
    a.bind("$q", "$x")
    a.call("exchange.delete", exchange="$x", if_unused=True)
    a.call("queue.delete", queue="$q", if_empty=True)
    b.qos(1)
    b.consume("$q")
    b.receive(1)
    a.call("queue.delete", queue="$q", if_unused=True)
    b.cancel()
    a.call("queue.delete", queue="$q", if_unused=True)
    a.call("exchange.delete", exchange="$x", if_unused=True)


def probe_unacked_messages_are_not_purged_and_do_not_count(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 3)
    a.get("$q")
    a.call("queue.purge", queue="$q")
    a.nack(1, requeue=True)
    a.await_count("$q", 1)


def probe_bindings_end_with_their_queue_or_exchange(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.exchange("$x", "fanout")
    a.bind("$q", "$x")
    a.call("queue.delete", queue="$q")
    a.queue("$q")
    a.publish("", b"1", exchange="$x")
    a.bind("$q", "$x")
    a.call("exchange.delete", exchange="$x")
    a.exchange("$x", "fanout")
    a.publish("", b"2", exchange="$x")
    a.drain("$q")


def probe_no_wait(p: Probe) -> None:
    a = p.channel()
    a.send("exchange.declare", exchange="$x", nowait=True)
    a.send("queue.declare", queue="$q", durable=True, nowait=True)
    a.send("queue.bind", queue="$q", exchange="$x", routing_key="k", nowait=True)
    a.send("queue.purge", queue="$q", nowait=True)
    a.send("basic.consume", queue="$q", consumer_tag="c", nowait=True)
    a.publish("k", b"1", exchange="$x")
    a.receive(1)
    a.send("basic.cancel", consumer_tag="c", nowait=True)
    a.send("queue.delete", queue="$q", nowait=True)
    a.send("exchange.delete", exchange="$x", nowait=True)
    a.receive(0)
    a.send("queue.bind", queue="$q", exchange="amq.direct", nowait=True)
    a.receive(1)


def probe_unused_queue_expires(p: Probe) -> None:
    a = p.channel()
    a.queue("$used", {"x-expires": 1_000})
    a.consume("$used")
    a.queue("$unused", {"x-expires": 1_000})
    p.pause(3)  # polling would count as use
    a.count("$used")
    p.channel().count("$unused")
    a.cancel()
    p.pause(3)
    a.count("$used")


def probe_get_and_redeclaration_postpone_expiry(p: Probe) -> None:
    a = p.channel()
    a.queue("$got", {"x-expires": 2_500})
    a.queue("$declared", {"x-expires": 2_500})
    a.publish("$declared", b"1")
    for _ in range(4):
        p.pause(1)
        a.get("$got")
        a.queue("$declared", {"x-expires": 2_500})
