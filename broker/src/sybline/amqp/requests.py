"""Remembers a connection's latest messages with `reply-to`, so that a drain can tell what jobs wait for (ADR-0044)."""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from sybline.clock import Clock
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.vhosts.names import QueueKey

_REQUESTS_MAX: Final = 8
_PENDING_S: Final = 10.0  # An older request is taken as delivered, so that it does not let a whole backlog through.


class RecentRequests:
    """The last few distinct requests of one connection."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._sent_s: OrderedDict[tuple[tuple[str, str], bytes], float] = OrderedDict()  # The oldest is first.

    def record(self, destination: tuple[str, str], reply_to: bytes) -> None:
        """Record a publish to a routing key and an exchange."""
        self._sent_s[destination, reply_to] = self._clock.monotonic_s()
        self._sent_s.move_to_end((destination, reply_to))
        if len(self._sent_s) > _REQUESTS_MAX:
            self._sent_s.popitem(last=False)

    def list_calls(self, vhost: VhostReads) -> Iterator[tuple[QueueKey, QueueKey]]:
        """Yield each reply queue together with each queue in which its request or its reply may wait."""
        for ((routing_key, exchange), encoded), sent_s in self._sent_s.items():
            reply_to = encoded.decode(errors="replace")
            is_pending = self._clock.monotonic_s() - sent_s <= _PENDING_S
            # `reply-to` usually names a queue. In nameko, it is a routing key of the request's exchange.
            # A fanout or a wildcard takes any key to the request's own queues, which are no reply queues.
            targets = vhost.queues_of(routing_key, exchange) or ()
            bound = [each for each in vhost.queues_of(reply_to, exchange) or () if each not in targets]
            for reply in vhost.queues_of(reply_to, BY_QUEUE_NAME) or bound:
                yield reply, reply
                if is_pending:
                    yield from ((reply, each) for each in targets)
