"""Probes of consuming: prefetch, acks, requeueing, cancelling, and who gets a message."""

from tests.interop.amqp_suites.differential.client import Probe


def probe_get(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 3)
    a.qos(1)  # does not apply to basic.get
    a.get("$q")
    a.get("$q", no_ack=True)
    a.get("$q")
    a.get("$q")
    a.ack(3)
    a.close()
    a.await_count("$q", 1)
    a.drain("$q")


def probe_prefetch_of_each_consumer(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 8)
    a.qos(2)
    a.consume("$q", "first")
    a.receive(2)
    a.consume("$q", "second")
    a.receive(2)
    a.count("$q")
    a.ack(1)
    a.receive(1)
    a.reject(3, requeue=False)
    a.receive(1)


def probe_global_prefetch(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 2)
    a.filled("$r", 5)
    a.qos(3, global_=True)
    a.consume("$q", "first")
    a.receive(2)
    a.consume("$r", "second")
    a.receive(1)
    a.ack(1)
    a.receive(1)
    a.qos(4, global_=True)
    a.receive(1)


def probe_later_prefetch_applies_to_new_consumers(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 6)
    a.qos(1)
    a.consume("$q", "old")
    a.receive(1)
    a.qos(3)
    a.receive(0)
    a.consume("$q", "new")
    a.receive(3)


def probe_no_ack_ignores_prefetch(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 3)
    a.qos(1)
    a.consume("$q", no_ack=True)
    a.receive(3)
    a.ack(1)
    a.receive(1)
    a.count("$q")


def probe_multiple_ack(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 3)
    a.filled("$r", 2)
    for queue in ("$q", "$r", "$q", "$r", "$q"):
        a.get(queue)
    a.ack(2)
    a.ack(3, multiple=True)
    a.close()
    a.await_count("$q", 1)
    a.await_count("$r", 1)
    a.get("$q")
    a.get("$r")
    a.ack(0, multiple=True)  # all
    a.close()
    a.count("$q")
    a.count("$r")


def probe_multiple_nack(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 6)
    for _ in range(5):
        a.get("$q")
    a.nack(2, requeue=False, multiple=True)
    a.nack(4, requeue=True, multiple=True)
    a.await_count("$q", 3)
    a.nack(0, requeue=True, multiple=True)
    a.await_count("$q", 4)
    a.drain("$q")


def probe_unknown_delivery_tag(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 2)
    for wrong in (
        lambda: a.ack(9),
        lambda: a.ack(0),
        lambda: a.ack(9, multiple=True),
        lambda: a.nack(9, requeue=True),
        lambda: a.reject(9, requeue=True),
    ):
        wrong()
        a.receive(1)
    a.get("$q")
    a.get("$q")
    a.ack(1)
    a.ack(1)
    a.receive(1)
    a.await_count("$q", 1)
    a.drain("$q")


def probe_requeued_messages_keep_their_order(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 4)
    for _ in range(3):
        a.get("$q")
    a.reject(3, requeue=True)
    a.nack(1, requeue=True)
    a.reject(2, requeue=True)
    a.await_count("$q", 4)
    a.drain("$q")


def probe_requeued_message_comes_again_and_again(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 1)
    a.qos(1)
    a.consume("$q")
    for tag in range(1, 8):
        a.receive(1)
        a.nack(tag, requeue=True)
    a.receive(1)


def probe_unacked_messages_return_when_the_consumer_ends(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.filled("$q", 3)
    for end in (a.close, a.connection.close, a.connection.drop):
        a.qos(2)
        a.consume("$q")
        a.receive(2)
        end()
        b.await_count("$q", 3)
    b.drain("$q")


def probe_recover(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 2)
    a.consume("$q")
    a.receive(2)
    a.call("basic.recover", requeue=True)
    a.receive(2)
    a.ack(3)
    a.ack(2)  # no longer valid
    a.receive(1)
    a.await_count("$q", 1)


def probe_cancel_keeps_unacked_messages(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 4)
    a.qos(3)
    a.consume("$q")
    a.receive(3)
    a.cancel()
    a.count("$q")
    a.ack(1)
    a.nack(2, requeue=True)
    a.receive(0)
    a.await_count("$q", 2)
    a.close()
    a.await_count("$q", 3)
    a.drain("$q")


def probe_consumer_tags(p: Probe) -> None:
    a = p.channel()
    a.queue("$q")
    a.cancel("unknown")
    a.consume("$q")
    a.cancel()
    a.consume("$q")
    b = p.channel(beside=a)
    b.consume("$q")
    b.count("$q")
    b.close()
    a.consume("$q")


def probe_deleted_queue_cancels_its_consumers(p: Probe) -> None:
    a, b, unaware = p.channel(), p.channel(), p.channel(capabilities={})
    a.filled("$q", 1)
    a.consume("$q")
    a.receive(1)
    unaware.consume("$q")
    b.call("queue.delete", queue="$q")
    a.receive(1)
    unaware.receive(0)
    b.filled("$q", 1)
    a.ack(1)  # must not reach the new queue
    a.count("$q")
    a.consume("$q")
    a.receive(1)


def probe_exclusive_consumer(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.queue("$q")
    a.consume("$q")
    refusal = b.call("basic.consume", queue="$q", consumer_tag="c", exclusive=True)
    p.note(f"has the word that Spring AMQP looks for: {'exclusive' in refusal.fields['reply_text']}")
    a.cancel()
    a.consume("$q", exclusive=True)
    b.consume("$q")
    b.get("$q")
    a.cancel()
    b.consume("$q")


def probe_single_active_consumer(p: Probe) -> None:
    a, b, c = p.channel(), p.channel(), p.channel()
    a.queue("$q", {"x-single-active-consumer": True})
    a.qos(1)
    a.consume("$q")
    b.consume("$q")
    c.publish("$q", b"1", b"2")
    a.receive(1)
    b.receive(0)
    c.count("$q")
    a.close()
    b.receive(2)


def probe_single_active_consumer_is_cancelled(p: Probe) -> None:
    a, b = p.channel(), p.channel()
    a.filled("$q", 2, {"x-single-active-consumer": True})
    a.qos(1)
    a.consume("$q")
    a.receive(1)
    b.consume("$q")
    a.ack(1)
    a.receive(1)
    a.ack(2)
    a.cancel()
    a.publish("$q", b"3")
    b.receive(1)


def probe_consumers_take_turns(p: Probe) -> None:
    a, b, c = p.channel(), p.channel(), p.channel()
    a.queue("$q")
    a.consume("$q")
    b.consume("$q")
    for consumer in (a, b, a, b):
        c.publish("$q", b"1")
        consumer.receive(1)


def probe_priorities(p: Probe) -> None:
    a = p.channel()
    for queue, arguments in (("$q", {"x-max-priority": 5}), ("$plain", None)):
        a.queue(queue, arguments)
        a.publish(queue, b"none")
        for priority in (1, 5, 0, 9, 3, 5):
            a.publish(queue, b"", priority=priority)
        a.get(queue)
        a.nack(1, requeue=True)
        a.await_count(queue, 7)
        a.drain(queue)
        a.close()
