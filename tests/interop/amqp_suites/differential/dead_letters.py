"""Probes of expiry, length limits, delivery limits, and the headers of dead letters."""

from typing import Any

from tests.interop.amqp_suites.differential.client import Channel, Probe


def _to(queue: str) -> dict[str, Any]:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def _with_dead_letters(p: Probe, arguments: dict[str, Any] | None = None) -> Channel:
    """Return a channel that has declared `$q`, whose dead letters go to `$dead`."""
    a = p.channel()
    a.queue("$dead")
    a.queue("$q", _to("$dead") | (arguments or {}))
    return a


def probe_queue_ttl(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-message-ttl": 200})
    a.publish("$q", b"1", b"2")
    a.await_count("$dead", 2)
    a.drain("$q")
    a.drain("$dead")


def probe_message_ttl_is_removed_from_a_dead_letter(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-message-ttl": 600_000})
    a.publish("$q", b"1", expiration="200", message_id="m", priority=3, delivery_mode=2, headers={"mine": 7})
    a.await_count("$dead", 1)
    p.pause(0.5)
    a.drain("$dead")


def probe_shorter_ttl_applies(p: Probe) -> None:
    a = p.channel()
    a.queue("$q", {"x-message-ttl": 200})
    a.publish("$q", b"1", expiration="600000")
    p.pause(0.6)
    a.drain("$q")


def probe_ttl_of_zero_needs_a_waiting_consumer(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-message-ttl": 0})
    a.publish("$q", b"1")
    a.await_count("$dead", 1)
    a.consume("$q")
    a.publish("$q", b"2")
    a.receive(1)
    a.drain("$dead")


def probe_unacked_message_expires_only_when_requeued(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-message-ttl": 1_500})
    a.publish("$q", b"1")
    a.get("$q")
    p.pause(2)
    a.count("$dead")
    a.nack(1, requeue=True)
    a.await_count("$dead", 1)
    a.drain("$dead")


def probe_length_limit_drops_the_oldest(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-max-length": 2})
    a.call("confirm.select")
    a.publish("$q", b"1", b"2", b"3", b"4")
    a.receive(4)
    a.await_count("$dead", 2)
    a.drain("$q")
    a.drain("$dead")


def probe_length_limit_rejects_publishes(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-max-length": 1, "x-overflow": "reject-publish"})
    a.publish("$q", b"1", b"without confirms")
    a.await_count("$q", 1)
    a.call("confirm.select")
    a.publish("$q", b"2", mandatory=True)
    a.receive(1)
    a.drain("$q")
    a.publish("$q", b"3")
    a.receive(1)
    a.count("$dead")


def probe_one_full_queue_of_two_nacks_the_publish(p: Probe) -> None:
    a = p.channel()
    a.filled("$full", 1, {"x-max-length": 1, "x-overflow": "reject-publish"})
    a.queue("$free")
    a.exchange("$x", "fanout")
    a.bind("$full", "$x")
    a.bind("$free", "$x")
    a.call("confirm.select")
    a.publish("", b"2", exchange="$x")
    a.receive(1)
    a.drain("$full")
    a.drain("$free")


def probe_length_limit_does_not_count_unacked_messages(p: Probe) -> None:
    a = p.channel()
    for overflow in ("drop-head", "reject-publish"):
        queue = f"${overflow}"
        a.filled(queue, 2, {"x-max-length": 2, "x-overflow": overflow})
        a.get(queue)
        a.publish(queue, b"3", b"4")
        a.drain(queue)
        a.close()


def probe_requeue_into_a_full_queue(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-max-length": 1})
    a.publish("$q", b"1")
    a.get("$q")
    a.publish("$q", b"2")
    a.nack(1, requeue=True)
    a.await_count("$dead", 1)
    a.drain("$q")
    a.drain("$dead")


def probe_length_limit_of_zero(p: Probe) -> None:
    a = _with_dead_letters(p, {"x-max-length": 0})
    a.publish("$q", b"1")
    a.await_count("$dead", 1)
    a.count("$q")


def probe_byte_limit_counts_bodies(p: Probe) -> None:
    a = p.channel()
    a.queue("$q", {"x-max-length-bytes": 10})
    a.publish("$q", b"1111", b"2222", b"33", message_id="is not counted")
    a.await_count("$q", 3)
    a.publish("$q", b"4")
    a.drain("$q")


def probe_body_over_the_byte_limit(p: Probe) -> None:
    a = p.channel()
    a.queue("$q", {"x-max-length-bytes": 10})
    a.publish("$q", b"5", b"over the limit alone")
    a.drain("$q")


def probe_delivery_limit(p: Probe) -> None:
    p.shows_delivery_count = True
    a = _with_dead_letters(p, {"x-queue-type": "quorum", "x-delivery-limit": 2})
    a.consume("$q")
    a.publish("$q", b"1")
    a.receive(1)
    a.reject(1, requeue=True)
    a.receive(1)
    a.nack(2, requeue=True)
    a.receive(1)
    a.reject(3, requeue=True)
    a.await_count("$dead", 1)
    p.shows_delivery_count = False
    a.drain("$dead")


def probe_rejected_message_keeps_its_key(p: Probe) -> None:
    a = p.channel()
    a.exchange("$x", "topic")
    a.exchange("$dlx", "topic")
    a.queue("$q", {"x-dead-letter-exchange": "$dlx"})
    a.queue("$dead")
    a.bind("$q", "$x", "#")
    a.bind("$dead", "$dlx", "a.*")
    for tag, key in enumerate(("unroutable", "a.b"), 1):
        a.publish(key, b"1", exchange="$x", expiration="600000")
        a.get("$q")
        a.reject(tag, requeue=False)
    a.await_count("$dead", 1)
    a.drain("$dead")


def probe_dead_letter_exchange_is_looked_up_late(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 2, {"x-dead-letter-exchange": "$dlx"})
    a.get("$q")
    a.reject(1, requeue=False)
    p.pause(0.5)
    a.exchange("$dlx", "fanout")
    for queue in ("$dead", "$copy"):
        a.queue(queue)
        a.bind(queue, "$dlx")
    a.get("$q")
    a.reject(2, requeue=False)
    for queue in ("$dead", "$copy"):
        a.await_count(queue, 1)
        a.drain(queue)


def probe_deaths_over_three_queues(p: Probe) -> None:
    a = p.channel()
    a.queue("$dead")
    a.queue("$third", _to("$dead"))
    a.queue("$second", _to("$third") | {"x-max-length": 1})
    a.queue("$first", _to("$second") | {"x-message-ttl": 100})
    a.publish("$first", b"1")
    a.await_count("$second", 1)
    a.publish("$second", b"pushes it out")
    a.await_count("$third", 1)
    a.get("$third")
    a.nack(1, requeue=False)
    a.await_count("$dead", 1)
    a.drain("$dead")


def probe_deaths_are_counted_in_a_retry_cycle(p: Probe) -> None:
    a = p.channel()
    a.queue("$work", _to("$wait"))
    a.queue("$wait", _to("$work") | {"x-message-ttl": 100})
    a.consume("$work")
    a.publish("$work", b"1")
    for tag in (1, 2, 3):
        a.receive(1)
        a.reject(tag, requeue=False)
    a.receive(1)


def probe_cycle_without_a_reject_drops_the_message(p: Probe) -> None:
    a = p.channel()
    a.exchange("$dlx", "fanout")
    a.queue("$q", {"x-dead-letter-exchange": "$dlx", "x-message-ttl": 100})
    a.queue("$witness")
    a.bind("$q", "$dlx")
    a.bind("$witness", "$dlx")
    a.publish("$q", b"1")
    a.await_count("$witness", 1)
    p.pause(1)
    a.count("$q")
    a.drain("$witness")


def probe_rejected_message_returns_to_its_own_queue(p: Probe) -> None:
    a = p.channel()
    a.filled("$q", 1, _to("$q"))
    for tag in (1, 2):
        a.get("$q")
        a.reject(tag, requeue=False)
        a.await_count("$q", 1)
    a.drain("$q")


def probe_publishers_own_x_death(p: Probe) -> None:
    a = _with_dead_letters(p)
    death = {"queue": "$q", "reason": "rejected", "count": 5, "exchange": "", "routing-keys": ["$q"]}
    a.publish("$q", b"1", headers={"x-death": [death], "x-first-death-queue": "earlier"})
    a.get("$q")
    a.reject(1, requeue=False)
    a.await_count("$dead", 1)
    a.drain("$dead")


def probe_purge_and_delete_make_no_dead_letters(p: Probe) -> None:
    a = _with_dead_letters(p)
    a.publish("$q", b"1")
    a.call("queue.purge", queue="$q")
    a.publish("$q", b"2")
    a.await_count("$q", 1)
    a.call("queue.delete", queue="$q")
    p.pause(0.5)
    a.count("$dead")


def probe_cc_and_bcc_of_dead_letters_apply_across_exchanges(p: Probe) -> None:
    a = p.channel()
    a.exchange("$outer")
    a.exchange("$inner")
    a.call("exchange.bind", destination="$inner", source="$outer", routing_key="hidden")
    for key in ("shown", "hidden"):
        a.queue(f"${key}")
        a.bind(f"${key}", "$inner", key)
    for queue, replaced in (("$keeps", {}), ("$replaces", {"x-dead-letter-routing-key": "hidden"})):
        a.queue(queue, {"x-message-ttl": 100, "x-dead-letter-exchange": "$outer", **replaced})
        a.publish(queue, b"1", headers={"CC": ["shown"], "BCC": ["hidden"]})
        a.await_count("$hidden", 1)
        p.pause(0.2)
        a.drain("$hidden")
        a.drain("$shown")
