"""The exchanges and queues of a chaos run with all delivery features, and how each queue is consumed."""

from dataclasses import dataclass, field

import sybline

EVENTS = "events"
# Where each routing key of the exchange EVENTS leads. `orders.paid.eu` reaches the queue `orders` on two paths.
ROUTES = {
    "orders.new.eu": ("eu", "orders"),
    "orders.paid.eu": ("eu", "orders", "audit"),
    "orders": ("orders",),
    "refunds.paid.us": ("audit", "orders"),
    "users.new.eu": ("unrouted",),
}
QUEUE_TTL_S = 0.4
BACKOFF_S = 0.05
BACKOFF_S_MAX = 0.4
PRIORITY_MAX = 3
_BACKOFF = {"retry_delay_ms": round(BACKOFF_S * 1000), "retry_delay_max_ms": round(BACKOFF_S_MAX * 1000)}
_BACKLOG = {"max_messages": 30}  # Publishers are faster than the limits, and the drain must be short.
_TO_DEAD = {"dead_letter_exchange": "dead"}


@dataclass(frozen=True)
class QueuePlan:
    """The options of a queue, and the habits of its consumers."""

    options: dict[str, object] = field(default_factory=dict)
    consumers: int = 1
    prefetch: int = 10
    work_s: float = 0.0  # for each message; a slow consumer lets messages pile up, expire and overflow
    nack_share: float = 0.0  # only with backoff
    close_share: float = 0.0  # of the messages, after which the consumer closes and another one opens


QUEUES = {
    "eu": QueuePlan(),
    "orders": QueuePlan(consumers=2),
    "audit": QueuePlan(),
    "unrouted": QueuePlan(),
    "delays": QueuePlan(_BACKOFF, consumers=2, nack_share=0.1),
    "groups": QueuePlan({**_BACKOFF, "max_priority": PRIORITY_MAX}, consumers=3, prefetch=2, nack_share=0.15),
    "single": QueuePlan({"single_active_consumer": True}, consumers=3, close_share=0.02),
    "levels": QueuePlan({"single_active_consumer": True, "max_priority": PRIORITY_MAX}, prefetch=1, work_s=0.005),
    "ttl": QueuePlan({**_TO_DEAD, "message_ttl_ms": round(QUEUE_TTL_S * 1000)}, prefetch=1, work_s=0.04),
    "drops": QueuePlan({**_TO_DEAD, "max_messages": 8, "overflow": "drop_oldest"}, prefetch=1, work_s=0.1),
    "skips": QueuePlan({"max_messages": 8, "overflow": "skip"}, prefetch=1, work_s=0.1),
    "rejects": QueuePlan({"max_messages": 8}, prefetch=1, work_s=0.1),
    "rated": QueuePlan(
        {**_BACKOFF, **_BACKLOG, "rate_limit": 10, "rate_burst": 3}, consumers=2, prefetch=1, nack_share=0.1
    ),
    "fair": QueuePlan(
        {**_BACKOFF, **_BACKLOG, "max_unacked": 3, "group_max_unacked": 2},
        consumers=5,
        prefetch=1,
        work_s=0.2,
        nack_share=0.1,
    ),
    "paused": QueuePlan(_BACKLOG, prefetch=1),
    "tenants": QueuePlan(
        {**_BACKOFF, **_BACKLOG, "group_rate_limit": 4, "group_rate_burst": 2, "group_max_unacked": 2},
        consumers=4,
        prefetch=1,
        work_s=0.02,
        nack_share=0.1,
    ),
    "once": QueuePlan({**_BACKOFF, "unique_until": "ack"}, consumers=2, prefetch=1, work_s=0.1, nack_share=0.1),
    "timed": QueuePlan({"unique_for_ms": 1_000}),
    "periodic": QueuePlan(),
    "reminders": QueuePlan({"max_messages": 2}),  # Due messages often find it full.
    "dead": QueuePlan(prefetch=50),
}
LATER = "later"  # a delayed exchange
EXCEPTIONS = {("tenants", "vip"): {"rate_limit": 10, "rate_burst": 3, "max_unacked": 1}}  # By queue and group.
CROWDED = "crowded"  # a fanout exchange
CROWDED_QUEUES = ("drops", "skips")
REQUESTS = "prices"
TEMPORARY_OPTIONS = ({"exclusive": True}, {"auto_delete": True}, {"expires_ms": 2_000})


async def declare(broker: sybline.Broker) -> None:
    """Create all exchanges, queues and bindings."""
    for name in ("dead", "unrouted", "audit", CROWDED):
        await broker.create_exchange(name, "fanout")
    await broker.create_exchange(EVENTS, "topic", alternate="unrouted")
    for name, plan in QUEUES.items():
        await broker.create_queue(name, max_attempts=0, **plan.options)
    for (queue, group), options in EXCEPTIONS.items():
        await broker.update_group(queue, group, **options)
    await broker.create_queue(REQUESTS, max_attempts=0)
    await broker.bind_exchange("audit", "#.paid.*", exchange=EVENTS)
    for queue, key, exchange in (
        ("eu", "orders.*.eu", EVENTS),
        ("orders", "orders.#", EVENTS),
        ("orders", "", "audit"),
        ("audit", "", "audit"),
        ("unrouted", "", "unrouted"),
        ("dead", "", "dead"),
        *((queue, "", CROWDED) for queue in CROWDED_QUEUES),
    ):
        await broker.bind(queue, key, exchange=exchange)
