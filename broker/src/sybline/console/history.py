"""Recent queue statistics for the charts, sampled whenever a user lists queues. Members keep no history.

A queue is sampled only while a page shows it, so its history may be short.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any, Final

from sybline.client.job_views.queues import count_consumers, effective_options
from sybline.console.troubles import QueueProblem, Trend, describe_delivery_throttle, find_queue_problems
from sybline.v1 import queues_pb2 as pb

EVERY_S: Final = 2.0
KEPT: Final = 90  # Samples per queue.
_FORGOTTEN_S: Final = 600.0  # A queue that no page has shown for this long is dropped.
_TREND: Final = 30  # Samples in a list's sparkline: the last minute.
Series = tuple[list[float], list[float], list[float]]  # Ready or retained messages and both rates, oldest first.
ShownQueue = dict[str, Any]  # A queue as the pages receive it in JSON.


def _new_ring_buffer() -> deque[float]:
    return deque(maxlen=KEPT)


@dataclass(slots=True)
class _QueueSamples:
    at_s: float
    published: int
    acked: int
    ready: deque[float] = field(default_factory=_new_ring_buffer)
    rates_in: deque[float] = field(default_factory=_new_ring_buffer)
    rates_out: deque[float] = field(default_factory=_new_ring_buffer)

    def add(self, ready: int, rate_in: float, rate_out: float, *, samples: int) -> None:
        """Add the given number of samples, interpolated between the last sample and these values."""
        before = self.ready[-1]
        self.ready.extend(round(before + (ready - before) * n / samples) for n in range(1, samples + 1))
        self.rates_in.extend([rate_in] * samples)
        self.rates_out.extend([rate_out] * samples)


class History:
    """The samples of the queues of one virtual host, by queue name."""

    def __init__(self) -> None:
        self._queues: dict[str, _QueueSamples] = {}

    def record_samples(self, queues: Iterable[pb.Queue], now_s: float) -> None:
        """Record a sample of each queue, at most about once per EVERY_S.

        Gaps are filled with linearly interpolated message counts and average rates.
        """
        for queue in queues:
            totals, depth = queue.totals, queue.counts.ready + queue.counts.retained
            published, out = totals.published + totals.moved_in, totals.acked + totals.redriven
            known = self._queues.get(queue.name)
            # A queue is new, was created again, or was last sampled so long ago that a mean rate would mislead.
            if known is None or published < known.published or now_s - known.at_s > _FORGOTTEN_S:
                known = self._queues[queue.name] = _QueueSamples(now_s, published, out)
                known.ready.append(depth)  # A rate needs a second sample.
                continue
            passed_s = now_s - known.at_s
            if passed_s < EVERY_S * 0.8:
                continue
            rate_in = round((published - known.published) / passed_s, 1)
            rate_out = round(max(0, out - known.acked) / passed_s, 1)
            known.add(depth, rate_in, rate_out, samples=min(round(passed_s / EVERY_S), KEPT))
            known.at_s, known.published, known.acked = now_s, published, out
        for name in [name for name, known in self._queues.items() if now_s - known.at_s > _FORGOTTEN_S]:
            del self._queues[name]

    def build_row(self, queue: pb.Queue) -> ShownQueue:
        """Return a queue's table row as JSON data. Call `record_samples` for the queue first.

        `origin` is the source queue of a dead-letter queue, "" if the source was deleted, and None for other queues.
        `in` and `out` are messages per second, or None until there are two samples. `trouble` is the kind of the most
        severe problem, or "".
        For a stream, `out` is always None.
        """
        known, counts = self._queues[queue.name], queue.counts
        options = effective_options(queue)
        troubles = self.troubles(queue)
        trend = list(known.ready)[-_TREND:]
        if trend.count(trend[0]) == len(trend):
            trend = trend[:1]  # Most queues are idle, and pages draw a single sample as a flat line.
        return {
            "name": queue.name,
            "type": queue.definition.type,
            "policy": ", ".join(filter(None, (queue.policy, queue.operator_policy))),
            "origin": None if queue.routing_keys else queue.dead_letters_of,  # only dead-letter queues have no key
            "consumers": count_consumers(queue),
            "ready": counts.ready,
            **({"retained": counts.retained} if queue.HasField("stream") else {}),
            "leased": counts.leased,
            "delayed": counts.delayed + counts.waiting,
            "scheduled": counts.scheduled,
            "blocked": counts.blocked,
            **({"held_by": describe_delivery_throttle(queue)} if describe_delivery_throttle(queue) else {}),
            **({"has_history": True} if options.job_history_ms else {}),
            "dead_letters": counts.dead_letters,
            "in": known.rates_in[-1] if known.rates_in else None,
            "out": known.rates_out[-1] if known.rates_out and not queue.HasField("stream") else None,
            "oldest_s": counts.oldest_ms // 1000,
            "trend": trend,
            "trouble": troubles[0].kind if troubles else "",
            "troubles": [each._asdict() for each in troubles],
        }

    def troubles(self, queue: pb.Queue) -> list[QueueProblem]:
        """Return the problems of a sampled queue, taking its recent trend into account."""
        known = self._queues[queue.name]
        if not known.rates_in:
            return find_queue_problems(queue)
        trend = Trend(
            ready_before=int(known.ready[-min(_TREND, len(known.ready))]),
            rate_in=known.rates_in[-1],
            rate_out=known.rates_out[-1],
        )
        return find_queue_problems(queue, trend)

    def time_series(self, name: str) -> Series:
        """Return a queue's ready counts and in/out rates, oldest first. The rates begin one sample later."""
        known = self._queues[name]
        return list(known.ready), list(known.rates_in), list(known.rates_out)

    def summed_series(self, queues: Iterable[pb.Queue]) -> Series:
        """Return the series of these queues, summed. A queue counts as empty before its first sample.

        Streams are left out: reading them removes no messages, so they would look like a growing backlog.
        """
        return sum_series([self.time_series(queue.name) for queue in queues if not queue.HasField("stream")])


def sum_series(series: Sequence[Series]) -> Series:
    """Sum time series sample by sample, aligned at their newest sample."""
    ready, rates_in, rates_out = (
        [round(sum(samples), 1) for samples in zip_longest(*(reversed(each[column]) for each in series), fillvalue=0.0)]
        for column in range(3)
    )
    return ready[::-1], rates_in[::-1], rates_out[::-1]


class Histories:
    """The sample history of each virtual host, kept apart because queue names are unique only within one."""

    def __init__(self) -> None:
        self._vhosts: dict[str, tuple[float, History]] = {}  # With the time of the last use, the oldest first.

    def for_vhost(self, vhost: str, now_s: float) -> History:
        """Return the history of a virtual host, and evict histories that have not been viewed recently."""
        history = self._vhosts.pop(vhost)[1] if vhost in self._vhosts else History()
        self._vhosts[vhost] = now_s, history
        while now_s - self._vhosts[oldest := next(iter(self._vhosts))][0] > _FORGOTTEN_S:
            del self._vhosts[oldest]
        return history
