"""Tracks, on the leader, which consumers have recently fetched from each queue (N-6).

This is used only to withhold a nacked message for a while from the consumer that nacked it. Other members report polls
and query the leader through notes, which are payloads piggybacked on read-index requests. A new leader rebuilds the
table from the next polls. Other kinds of notes are passed on to `consumer_reports.py` and `activity_reports.py`.
"""

from collections import OrderedDict
from typing import Final

from sybline import limits
from sybline.auth.tokens import CONSUMER_BYTES
from sybline.clock import Clock
from sybline.delivery.activity_reports import ACTIVITY_NOTES, ReportedActivity
from sybline.delivery.consumer_reports import ReportedConsumers
from sybline.state_machine.vhosts.names import QueueKey

_POLLED: Final = b"P"
_ASKED: Final = b"A"
_YES: Final = b"\x01"
_NO: Final = b"\x00"
_NEVER_S: Final = float("-inf")
_RECENT_MS: Final = limits.POLL_MEMORY_MS + limits.POLL_REPORT_MS


def _pad_consumer_id(consumer: bytes) -> bytes:
    """Pad a consumer id to its fixed length in poll reports. Non-replicated sessions, as in Redis, have shorter ids."""
    return consumer.ljust(CONSUMER_BYTES, b"\0")


def encode_poll_note(queue: QueueKey, consumer: bytes) -> bytes:
    """Return the note that reports a poll to the leader."""
    return _POLLED + _pad_consumer_id(consumer) + queue.encode()


def encode_poll_query_note(queue: QueueKey, consumer: bytes) -> bytes:
    """Return the note that asks the leader whether another consumer polls. `has_other_poller` parses the reply."""
    return _ASKED + _pad_consumer_id(consumer) + queue.encode()


def has_other_poller(reply: bytes) -> bool:
    """Return whether the leader knows of another poller."""
    return reply == _YES


class _RecentPollers:
    """The last two distinct pollers of a queue, which suffice to tell any consumer whether another one has polled."""

    __slots__ = ("earlier", "earlier_s", "last", "last_s")

    def __init__(self) -> None:
        self.last = self.earlier = b""
        self.last_s = self.earlier_s = _NEVER_S

    def record_poll(self, consumer: bytes, now_s: float) -> None:
        if consumer != self.last:
            self.earlier, self.earlier_s = self.last, self.last_s
            self.last = consumer
        self.last_s = now_s

    def last_other_poll_s(self, consumer: bytes) -> float:
        return self.earlier_s if consumer == self.last else self.last_s


class RecentPolls:
    """The polls known to this member, which matter only while it is the leader. Replication calls `on_note`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._queues: OrderedDict[str, _RecentPollers] = OrderedDict()  # The least recently polled is first.
        self.consumers = ReportedConsumers(clock)
        self.activity = ReportedActivity(clock)

    def __len__(self) -> int:
        return len(self._queues)

    def record_poll(self, queue: QueueKey, consumer: bytes) -> None:
        """Record a poll. A new queue replaces those without a recent one, which may have been deleted long ago."""
        recent, now_s = self._queues.get(queue), self._clock.monotonic_s()
        if recent is None:
            while self._queues and (now_s - next(iter(self._queues.values())).last_s) * 1000 > _RECENT_MS:
                self._queues.popitem(last=False)
            recent = self._queues[queue] = _RecentPollers()
            if len(self._queues) > limits.QUEUES_MAX:
                self._queues.popitem(last=False)
        else:
            self._queues.move_to_end(queue)
        recent.record_poll(_pad_consumer_id(consumer), now_s)

    def has_other_recent_poller(self, queue: QueueKey, consumer: bytes) -> bool:
        """Return whether another consumer polled within POLL_MEMORY_MS. Reports may be POLL_REPORT_MS late."""
        recent = self._queues.get(queue)
        if recent is None:
            return False
        age_s = self._clock.monotonic_s() - recent.last_other_poll_s(_pad_consumer_id(consumer))
        return age_s * 1000 <= _RECENT_MS

    def on_note(self, note: bytes) -> bytes:
        """Handle a member's note and return the reply, which is empty for a malformed note."""
        kind, consumer = note[:1], note[1 : 1 + CONSUMER_BYTES]
        if kind not in (_POLLED, _ASKED):
            return (self.activity if kind in ACTIVITY_NOTES else self.consumers).on_note(note)
        try:
            queue = QueueKey(note[1 + CONSUMER_BYTES :].decode())
        except UnicodeDecodeError:
            return b""
        if kind == _POLLED:
            self.record_poll(queue, consumer)
            return b""
        return _YES if self.has_other_recent_poller(queue, consumer) else _NO


class PollReportThrottle:
    """Rate-limits poll reports to the leader: the first is sent immediately, then at most one per POLL_REPORT_MS."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._reported_s: OrderedDict[tuple[str, bytes], float] = OrderedDict()  # The oldest report is first.
        self._term = -1

    def is_due(self, queue: QueueKey, consumer: bytes, term: int) -> bool:
        """Return whether to report a poll now, and count it as reported. A new leader gets all reports again."""
        if term != self._term:
            self._reported_s.clear()
            self._term = term
        now_s = self._clock.monotonic_s()
        reported = self._reported_s
        key = (queue, consumer)
        if (now_s - reported.get(key, _NEVER_S)) * 1000 < limits.POLL_REPORT_MS:
            return False
        reported[key] = now_s
        reported.move_to_end(key)
        oldest_s = now_s - limits.POLL_REPORT_MS / 1000  # Sessions end, and an older report holds nothing back.
        while len(reported) > limits.POLL_REPORTS_MAX or next(iter(reported.values())) < oldest_s:
            reported.popitem(last=False)
        return True
