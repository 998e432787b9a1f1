"""The last minutes of each queue, from the listings that users ask for: members keep no history.

A queue that no page shows is not sampled. So a history may be young, and charts show it so.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any, Final

from sybline.console.troubles import REJECTED_WITHIN_S, Trend, Trouble, count_rejected, find_troubles
from sybline.v1 import queues_pb2 as pb

EVERY_S: Final = 2.0
KEPT: Final = 90  # samples
_FORGOTTEN_S: Final = 600.0  # after which a queue that no page shows is dropped
_TREND: Final = 30  # samples beside each queue of a list: the last minute
ShownQueue = dict[str, Any]  # as the pages read it


def _ring() -> deque[float]:
    return deque(maxlen=KEPT)


@dataclass(slots=True)
class _Queue:
    at_s: float
    published: int
    acked: int
    rejected: int
    rejected_at_s: float = float("-inf")  # when `rejected` last rose
    ready: deque[float] = field(default_factory=_ring)
    rates_in: deque[float] = field(default_factory=_ring)
    rates_out: deque[float] = field(default_factory=_ring)

    def add(self, ready: int, rate_in: float, rate_out: float, *, samples: int) -> None:
        """Add what came since the last sample. That was so many `samples` ago."""
        before = self.ready[-1]
        self.ready.extend(round(before + (ready - before) * n / samples) for n in range(1, samples + 1))
        self.rates_in.extend([rate_in] * samples)
        self.rates_out.extend([rate_out] * samples)


class History:
    """Samples by the name of the queue."""

    def __init__(self) -> None:
        self._queues: dict[str, _Queue] = {}

    def take(self, queues: Iterable[pb.Queue], now_s: float) -> None:
        """Add a sample of each queue whose last one is old enough.

        Where samples are missing, the charts get a straight line and the mean rates.
        """
        for queue in queues:
            totals = queue.totals
            published, out = totals.published + totals.moved_in, totals.acked + totals.redriven
            known = self._queues.get(queue.name)
            # A queue is new, was created again, or was last sampled so long ago that a mean rate would mislead.
            if known is None or published < known.published or now_s - known.at_s > _FORGOTTEN_S:
                known = self._queues[queue.name] = _Queue(now_s, published, out, count_rejected(queue))
                known.ready.append(queue.counts.ready)  # A rate needs a second sample.
                continue
            passed_s = now_s - known.at_s
            if passed_s < EVERY_S * 0.8:
                continue
            rate_in = round((published - known.published) / passed_s, 1)
            rate_out = round(max(0, out - known.acked) / passed_s, 1)
            known.add(queue.counts.ready, rate_in, rate_out, samples=min(round(passed_s / EVERY_S), KEPT))
            rejected = count_rejected(queue)
            if rejected > known.rejected:
                known.rejected_at_s = known.at_s  # The earliest possible time, so that an old rejection is not new.
            known.at_s, known.published, known.acked, known.rejected = now_s, published, out, rejected
        for name in [name for name, known in self._queues.items() if now_s - known.at_s > _FORGOTTEN_S]:
            del self._queues[name]

    def show(self, queue: pb.Queue) -> ShownQueue:
        """Return what a list shows of a queue that was taken before.

        `origin`: the queue whose dead letters it takes, "" after that was deleted; None for queues without any.
        `in` and `out` are None until there are two samples. `trouble` is the first of `troubles`, or "".
        """
        known, counts = self._queues[queue.name], queue.counts
        troubles = self.troubles(queue)
        trend = list(known.ready)[-_TREND:]
        if trend.count(trend[0]) == len(trend):
            trend = trend[:1]  # most of many queues are calm, and pages draw a single sample as a level line
        return {
            "name": queue.name,
            "origin": None if queue.routing_keys else queue.dead_letters_of,  # only dead-letter queues have no key
            "consumers": counts.consumers,
            "ready": counts.ready,
            "leased": counts.leased,
            "delayed": counts.delayed + counts.waiting,
            "in": known.rates_in[-1] if known.rates_in else None,
            "out": known.rates_out[-1] if known.rates_out else None,
            "oldest_s": counts.oldest_ms // 1000,
            "trend": trend,
            "trouble": troubles[0].kind if troubles else "",
            "troubles": [each._asdict() for each in troubles],
        }

    def troubles(self, queue: pb.Queue) -> list[Trouble]:
        """Return why a queue that was taken before needs attention."""
        known = self._queues[queue.name]
        if not known.rates_in:
            return find_troubles(queue)
        trend = Trend(
            ready_before=int(known.ready[-min(_TREND, len(known.ready))]),
            rate_in=known.rates_in[-1],
            rate_out=known.rates_out[-1],
            has_rejected=known.at_s - known.rejected_at_s <= REJECTED_WITHIN_S,
        )
        return find_troubles(queue, trend)

    def rings(self, name: str) -> tuple[list[float], list[float], list[float]]:
        """Return ready messages and both rates of a queue, oldest first. The rates begin one sample later."""
        known = self._queues[name]
        return list(known.ready), list(known.rates_in), list(known.rates_out)

    def sums(self, queues: Iterable[pb.Queue]) -> tuple[list[float], list[float], list[float]]:
        """Return the same of all these queues together. A queue that is younger than others was empty before."""
        rings = [self.rings(queue.name) for queue in queues]
        ready, rates_in, rates_out = (
            [
                round(sum(samples), 1)
                for samples in zip_longest(*(reversed(each[column]) for each in rings), fillvalue=0.0)
            ][::-1]
            for column in range(3)
        )
        return ready, rates_in, rates_out
