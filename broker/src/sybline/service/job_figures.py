"""The cluster's job figures: each member reports its last hour to the leader, and a reader adds them up (ADR-0056).

A report is larger than a note, so it is compressed and cut into pages. Each report has new keys for its pages, and
its head is sent last, so a reader never mixes two reports. This module checks no permissions; its callers must.
"""

import asyncio
import zlib
from collections.abc import Collection, Iterator
from contextlib import suppress
from operator import add
from typing import Final, Literal, NamedTuple

from msgspec import Raw, Struct, msgpack

from sybline.delivery.consumer_reports import REPORT_INTERVAL_S
from sybline.delivery.job_counter import JobCounter
from sybline.errors import SyblineError
from sybline.service.activity import ActivityDirectory
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.state_machine.vhosts.names import QueueKey
from sybline.telemetry.job_counts import MINUTE_MS, TOTALS, WINDOW_MINUTES, Minute

_TICK_S: Final = 0.5
_WINDOW_S: Final = WINDOW_MINUTES * 60
_START_SPREAD_S: Final = 60  # A member that started this much later than another has restarted, or joined.
_PAGE_BYTES: Final = 3_800  # With its key, it fits into a note.
_JOBS_PER_TURN: Final = 100  # After this many, the event loop gets a turn.


class _Head(Struct, array_like=True):
    """The start of a report. It is sent between members as an array, so only append fields. Times are ages."""

    number: int
    pages: int
    started_s: float
    removal_s: float | None  # When it last saw a member leave the cluster.
    overflowed_s: float | None


class _ReportedJob(Struct, array_like=True):
    """One member's last hour of one job name. It is sent between members as an array, so only append fields."""

    queue: QueueKey
    name: str | None
    totals: list[int]
    minutes: list[Minute]


class _Body(Struct, array_like=True):
    """The pages of a report, joined. It is sent between members as an array, so only append fields."""

    queues: dict[QueueKey, float] = {}  # The age of the first count.
    jobs: list[_ReportedJob] = []


class JobSums(NamedTuple):
    """The last hour of one job name, over all members."""

    totals: list[int]
    minutes: dict[int, Minute]


class Gap(NamedTuple):
    """Something that the figures lack."""

    kind: Literal["member_missing", "member_started", "member_removed", "first_count", "too_many_queues"]
    member: int = 0
    age_s: float = 0.0
    queues: tuple[QueueKey, ...] = ()


_heads: Final = msgpack.Decoder(_Head)
_bodies: Final = msgpack.Decoder(_Body)


class JobFigures:
    """Reports this member's job figures, and reads those of the cluster."""

    def __init__(self, api_context: ApiContext, counter: JobCounter, activity: ActivityDirectory) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._clock = api_context.clock
        self._counter = counter
        self._activity = activity
        self._started_s = self._clock.monotonic_s()
        self._minute = self._clock.wall_ms() // MINUTE_MS
        self._members: set[int] = set()
        self._removal_s: float | None = None

    # --- reporting ---
    async def keep_reporting(self) -> None:
        """Report periodically, and to each new leader. Runs until cancelled."""
        term, reported_s = -1, 0.0
        while True:
            await asyncio.sleep(_TICK_S)
            self._end_minute_if_due()
            status, now_s = self._log.status(), self._clock.monotonic_s()
            if status.leader is not None and (status.term != term or now_s - reported_s >= REPORT_INTERVAL_S):
                with suppress(SyblineError):  # The next tick tries again.
                    await self.report()
                    term, reported_s = status.term, now_s

    def _end_minute_if_due(self) -> None:
        if (minute := self._clock.wall_ms() // MINUTE_MS) != self._minute:
            for _, _, counts in self._counter.list_jobs():
                counts.end_minute(self._minute, minute)
            self._minute = minute

    async def report(self) -> None:
        """Send this member's figures to the leader. Without any, the head alone shows that the member is there.

        Raises:
            NoLeader: No leader responded in time.
        """
        self._end_minute_if_due()
        self._counter.tidy()
        members = set(self._list_members())
        if self._members - members:
            self._removal_s = self._clock.monotonic_s()
        self._members = members
        body, member, number = await self._encode_body(), self._log.status().member, self._clock.wall_ms()
        pages = {
            _key(member, number, page): body[at : at + _PAGE_BYTES]
            for page, at in enumerate(range(0, len(body), _PAGE_BYTES))
        }
        now_s = self._clock.monotonic_s()
        removal_s, overflowed_s = (None if each is None else now_s - each for each in self._last_losses())
        head = _Head(number, len(pages), now_s - self._started_s, removal_s, overflowed_s)
        await self._activity.report_values(pages | {_key(member): msgpack.encode(head)}, REPORT_INTERVAL_S)

    def _last_losses(self) -> tuple[float | None, float | None]:
        return self._removal_s, self._counter.overflowed_s

    def _list_members(self) -> list[int]:
        return [each.info.id for each in self._log.membership().members]

    async def _encode_body(self) -> bytes:
        if not self._counter.queues:
            return b""
        now_s, jobs = self._clock.monotonic_s(), []
        queues = {key: now_s - each.since_s for key, each in self._counter.queues.items()}
        for number, (queue, name, counts) in enumerate(list(self._counter.list_jobs()), 1):
            if not counts.is_idle:
                totals, minutes = counts.last_hour(self._minute)
                jobs.append((queue, name, totals, list(map(Raw, minutes))))
            if number % _JOBS_PER_TURN == 0:
                await asyncio.sleep(0)
        return zlib.compress(msgpack.encode((queues, jobs)), 1)

    # --- reading ---
    async def read(
        self, call: Call, queues: Collection[QueueKey], *, with_minutes: bool
    ) -> tuple[dict[tuple[QueueKey, str | None], JobSums], list[Gap]]:
        """Return the figures of these queues by queue and name, and what they lack.

        Raises:
            NoLeader: No leader responded in time.
        """
        sums: dict[tuple[QueueKey, str | None], JobSums] = {}
        heads: dict[int, _Head | None] = {}
        counted_s: dict[QueueKey, float] = {}
        for member in self._list_members():
            heads[member], body = await self._read_report(call, member)
            for queue in body.queues.keys() & queues:
                counted_s[queue] = max(body.queues[queue], counted_s.get(queue, 0))
            for number, job in enumerate((each for each in body.jobs if each.queue in queues), 1):
                _add_job(sums.setdefault((job.queue, job.name), JobSums([0] * TOTALS, {})), job, with_minutes)
                if number % _JOBS_PER_TURN == 0:
                    await asyncio.sleep(0)
        used = [each for each in queues if self._machine().has_delivered(each)]
        return sums, list(_find_gaps(heads, {each: counted_s.get(each) for each in used}))

    async def _read_report(self, call: Call, member: int) -> tuple[_Head | None, _Body]:
        found = await self._activity.query_values([_key(member)], call.remaining_s)
        if not any(found):
            return None, _Body()
        head = _heads.decode(found[0][0])
        keys = [_key(member, head.number, page) for page in range(head.pages)]
        pages = [each[0] for each in await self._activity.query_values(keys, call.remaining_s) if each]
        if len(pages) < head.pages:  # The leader has changed meanwhile.
            return None, _Body()
        return head, _bodies.decode(zlib.decompress(b"".join(pages))) if pages else _Body()


def _key(member: int, *page: int) -> bytes:
    return msgpack.encode(("jobs", "report", member, *page))


def _add_job(sums: JobSums, job: _ReportedJob, with_minutes: bool) -> None:
    sums.totals[: len(job.totals)] = map(add, sums.totals, job.totals)
    for minute in job.minutes if with_minutes else ():
        known = sums.minutes.get(minute.number)
        sums.minutes[minute.number] = (
            minute if known is None else Minute(minute.number, *map(add, known[1:], minute[1:]))
        )


def _find_gaps(heads: dict[int, _Head | None], counted_s: dict[QueueKey, float | None]) -> Iterator[Gap]:
    """`counted_s` has the age of the first count in each queue that has ever delivered, or None if it has no count."""
    if not counted_s:
        return
    # What a member has missed before a queue's first count is part of that queue's gap.
    covered_s = min(_WINDOW_S, max([_WINDOW_S if each is None else each for each in counted_s.values()]))
    if young := {queue: age_s for queue, age_s in counted_s.items() if age_s is not None and age_s < _WINDOW_S}:
        yield Gap("first_count", age_s=max(young.values()), queues=tuple(sorted(young)))
    present = [each for each in heads.values() if each is not None]
    oldest_s = max([each.started_s for each in present], default=0.0)
    for member, head in heads.items():
        if head is None:
            yield Gap("member_missing", member)
        elif head.started_s < max(covered_s, min(_WINDOW_S, oldest_s - _START_SPREAD_S)):
            yield Gap("member_started", member, head.started_s)
    if removals := [each.removal_s for each in present if each.removal_s is not None and each.removal_s < covered_s]:
        yield Gap("member_removed", age_s=min(removals))
    if lost := [
        each.overflowed_s for each in present if each.overflowed_s is not None and each.overflowed_s < _WINDOW_S
    ]:
        yield Gap("too_many_queues", age_s=min(lost))
