"""One queue for each option and for likely pairs of options.

`tests/behaviour/promises` tries each promise on each of them.
"""

from sybline.queue_options.combinations import RETENTION_OPTIONS
from tests.support.filter_model import call_as
from tests.support.python_client import connect

TENANT = "acme"
JOBS = [b"job 1", b"job 2", b"job 3"]  # They fill each queue that has a limit.
_NO_OPTIONS = ("paused", "tenant", "headers")  # A queue is not created with these.
_DLX = {"dead_letter_exchange": "dlx"}
_BACKOFF = {"retry_delay_ms": "5s"}
_DROP_HEAD = {"overflow": "drop_oldest", "max_messages": 3}

# By option: its value, and the options without which it has no effect.
OPTION_ROWS = {
    "max_messages": {"max_messages": 3},
    "max_bytes": {"max_bytes": 15},
    "max_attempts": {"max_attempts": 1},
    "overflow": _DROP_HEAD,
    "limits_exclude_unacked": {"limits_exclude_unacked": True, "max_messages": 3},
    "message_ttl_ms": {"message_ttl_ms": "1h"},
    "max_priority": {"max_priority": 5},
    "retry_delay_ms": _BACKOFF,
    "retry_delay_max_ms": {"retry_delay_max_ms": "5s", **_BACKOFF},
    "retry_factor": {"retry_factor": 3, **_BACKOFF},
    "retry_jitter_percent": {"retry_jitter_percent": 0, **_BACKOFF},
    "dead_letter_exchange": _DLX,
    "dead_letter_routing_key": {"dead_letter_routing_key": "failed"},
    "empty_dead_letter_routing_key": {"empty_dead_letter_routing_key": True, **_DLX},
    "drop_unroutable_dead_letters": {"drop_unroutable_dead_letters": True, **_DLX},
    "single_active_consumer": {"single_active_consumer": True},
    "exclusive": {"exclusive": True},
    "auto_delete": {"auto_delete": True},
    "expires_ms": {"expires_ms": "1d"},
    "retention_ms": {"retention_ms": "1d"},
    "retention_bytes": {"retention_bytes": 1 << 30},
    "paused": {"paused": True},
    "rate_limit": {"rate_limit": 1000},
    "rate_period_ms": {"rate_period_ms": "2s", "rate_limit": 1000},
    "rate_burst": {"rate_burst": 50, "rate_limit": 10},
    "max_unacked": {"max_unacked": 1},
    "group_max_unacked": {"group_max_unacked": 2},
    "consumer_timeout_ms": {"consumer_timeout_ms": "30s"},
    "unique_until": {"unique_until": "ack"},
    "unique_for_ms": {"unique_for_ms": "1h"},
    "group_rate_limit": {"group_rate_limit": 1000},
    "group_rate_period_ms": {"group_rate_period_ms": "2s", "group_rate_limit": 1000},
    "group_rate_burst": {"group_rate_burst": 50, "group_rate_limit": 10},
    "job_figures": {"job_figures": "always"},
    "job_history_ms": {"job_history_ms": "7d"},
}
_SINGLE_ROWS = OPTION_ROWS | {
    "plain": {},
    "skip": {"overflow": "skip", "max_messages": 3},
    "unique_until_delivery": {"unique_until": "delivery"},
    "own_rule": {"headers": {"x-unique-until": "ack"}},
    "paused_tenant": {"tenant": {"paused": True}},
    "tenant_rate": {"tenant": {"rate_limit": 1000}},
}
_PAIRS = [
    ("unique_until", "max_attempts"),
    ("unique_until", "overflow"),
    ("unique_until", "dead_letter_exchange"),
    ("unique_until", "paused_tenant"),
    ("overflow", "limits_exclude_unacked"),
    ("overflow", "dead_letter_exchange"),
    ("group_rate_limit", "retry_delay_ms"),
    ("group_rate_limit", "max_priority"),
    ("group_max_unacked", "paused_tenant"),
    ("message_ttl_ms", "paused_tenant"),
    ("expires_ms", "single_active_consumer"),
]
ROWS = _SINGLE_ROWS | {f"{a}+{b}": _SINGLE_ROWS[a] | _SINGLE_ROWS[b] for a, b in _PAIRS}


class Scene:
    """A member, its clients, and the queues of one row. A row's pause begins only with `set_pause`."""

    def __init__(self, amqp, admin, row):
        self.amqp, self.api, self._admin, self.row = amqp, amqp.api, admin, row
        self.broker = connect(amqp.api)
        self.headers = row.get("headers", {})  # Of each job.
        self.is_stream = any(name in row for name in RETENTION_OPTIONS)
        self.has_own_pause = "paused" in row or "paused" in row.get("tenant", ())

    async def create(self, queue="q", jobs=JOBS, channel=None, **changes):
        """Create a queue with jobs. If it is exclusive, it belongs to the connection of `channel`."""
        options = {name: value for name, value in (self.row | changes).items() if name not in _NO_OPTIONS}
        if channel is not None and "exclusive" in options:
            await channel.call("queue.declare", queue=queue, exclusive=True)
            await self.call("BindQueue", queue, routing_key=queue)
        else:
            await self.broker.create_queue(queue, queue_type="stream" if self.is_stream else "", **options)
        if "tenant" in self.row and not self.has_own_pause:
            await self.broker.update_group(queue, TENANT, **self.row["tenant"])
        for body in jobs:
            assert await self.broker.publish(queue, body, self.headers, group=TENANT, unique_key=body.decode()) is None

    async def set_pause(self, paused, queue="q"):
        if "paused" in self.row:
            await self.broker.update_queue(queue, paused=paused)
        elif self.has_own_pause:
            await self.broker.update_group(queue, TENANT, paused=paused)

    def consume(self, queue="q", **options):
        """A stream's reader has no lease, and so none of the options."""
        return self.broker.consume(queue, prefetch=1, **({"start": "first"} if self.is_stream else options))

    async def amqp_consume(self, channel, queue="q"):
        await channel.call("basic.qos", prefetch_count=1)
        await channel.call(
            "basic.consume", queue=queue, arguments={"x-stream-offset": "first"} if self.is_stream else {}
        )

    async def call(self, method, name="q", **fields):
        return await call_as(self._admin, method, name=name, **fields)

    async def bodies(self, queue="q"):
        self.api.log.machine.check_invariants()
        return [each.body for each in (await self.call("PeekMessages", queue, page_size=1000)).messages]
