"""Finds the jobs that need attention now, of which the figures of finished runs say nothing."""

import asyncio
from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from sybline.service.call import Call
from sybline.service.job_states import RETRYING, RUNNING, WAITING
from sybline.service.member import MemberServices
from sybline.service.message_filter import CountedField, MessageFilter, find_counted_fields
from sybline.service.scans import Scan
from sybline.service.wall_time import measure_ages
from sybline.state_machine.queues.structures.states import BLOCKED, DELAYED, LEASED, READY, SCHEDULED
from sybline.state_machine.reads.statistics import QueueStats
from sybline.telemetry.work_metrics import is_for_delays

SAMPLE_MESSAGES: Final = 2_000  # For each queue and kind of warning. Reading them takes about 40 ms.
_SAMPLED_IN_ALL: Final = 10_000  # Many queues share this, so that the call's time suffices for all of them.
_QUEUES_PER_TURN: Final = 50
_LONG_FACTOR: Final = 3  # Times the p95 of the last hour.
_LONG_MS_MIN: Final = 10_000
_LONG_WITHOUT_RUNS_MS: Final = 300_000
_FIELDS: Final = (
    *find_counted_fields(["job", "job_state"]),
    CountedField("since", lambda each, _: str(each.leased_ms)),
)


class JobWarning(NamedTuple):
    """What is wrong with the jobs of one name in one state."""

    job: str
    job_state: str
    jobs: int
    text: str


class _Sample(NamedTuple):
    rows: list[list[str]]  # The values of _FIELDS.
    is_whole: bool

    def warn(self, job: str, job_state: str, jobs: int, text: str) -> JobWarning:
        return JobWarning(job, job_state, jobs, f"{'' if self.is_whole else 'at least '}{jobs:,} {text}")


class WarningFinder:
    """Examines queues for one call. The caller has checked the permissions."""

    def __init__(self, services: MemberServices, call: Call) -> None:
        self._services, self._call = services, call
        self._sample_size = SAMPLE_MESSAGES
        self.cut_short: set[str] = set()  # The queues with a sample that is neither whole nor of the full size.

    async def select(self, names: Iterable[str]) -> list[str]:
        """Return the queues whose counts call for a sample, and share the samples among those."""
        selected = []
        for number, name in enumerate(names):
            if number % _QUEUES_PER_TURN == 0:
                await asyncio.sleep(0)
            if (queue := self._read(name)) and any(self._suspect(queue)):
                selected.append(name)
        self._sample_size = min(SAMPLE_MESSAGES, _SAMPLED_IN_ALL // max(1, len(selected)))
        return selected

    async def examine(self, name: str, p95_ms: dict[str, int]) -> list[JobWarning]:
        """Return the warnings of a queue. `p95_ms` has the run time of each job name that has one."""
        await asyncio.sleep(0)
        if (queue := self._read(name)) is None:
            return []
        is_idle, has_old_runs, has_delays = self._suspect(queue)
        is_counted = self._services.api_context.machine().has_job_figures(queue.key)
        return [
            *(each for each in (await self._find_unserved(queue) if is_idle else ()) if each.job or is_counted),
            *(await self._find_long_runs(queue, p95_ms) if has_old_runs else ()),
            *(await self._find_retries(queue) if has_delays else ()),
        ]

    def _read(self, name: str) -> QueueStats | None:
        machine, key = self._services.api_context.machine(), self._call.caller.queue_key(name)
        return machine.queue(key) if machine.queue_number(key) and machine.count_messages(key) else None

    def _suspect(self, queue: QueueStats) -> tuple[bool, bool, bool]:
        """Return whether a queue's counts allow for jobs without a worker, for long runs, and for retries."""
        context, since_ms = self._services.api_context, queue.oldest_unacked_ms
        is_idle = queue.ready > queue.dead_letters_held and not (queue.leased or queue.source or queue.delays_for)
        if not context.machine().has_job_figures(queue.key):
            # A worker turns the figures on, so the queue that never had one lacks them.
            return is_idle and queue.options.job_figures != "never" and not is_for_delays(queue), False, False
        has_old_runs = since_ms is not None and measure_ages(context)(since_ms) >= _LONG_MS_MIN
        return is_idle, has_old_runs, bool(queue.scheduled or queue.delayed)

    async def _sample(self, queue: QueueStats, *states: str) -> _Sample:
        scan, rows = Scan(self._services.scanner, self._call, queue.name), list[list[str]]()
        async for matches in scan.slices(MessageFilter(states=frozenset(states)), _FIELDS):
            rows += [each.values for each in matches]
            if len(rows) >= self._sample_size:
                break
        if not scan.is_complete and len(rows) < SAMPLE_MESSAGES:
            self.cut_short.add(queue.name)
        return _Sample(rows, scan.is_complete)

    async def _find_unserved(self, queue: QueueStats) -> list[JobWarning]:
        if await self._services.directory.list_consumers(self._call, queue.key):
            return []
        sample = await self._sample(queue, READY, BLOCKED)
        counts = Counter(job for job, state, _ in sample.rows if state in (WAITING, RETRYING))
        return [sample.warn(job, WAITING, jobs, "waiting without a worker") for job, jobs in counts.items()]

    async def _find_retries(self, queue: QueueStats) -> list[JobWarning]:
        sample = await self._sample(queue, SCHEDULED, DELAYED)
        counts = Counter(job for job, state, _ in sample.rows if state == RETRYING)
        return [sample.warn(job, RETRYING, jobs, "retrying") for job, jobs in counts.items()]

    async def _find_long_runs(self, queue: QueueStats, p95_ms: dict[str, int]) -> list[JobWarning]:
        to_age = measure_ages(self._services.api_context)
        sample, ages_ms = await self._sample(queue, LEASED), dict[str, list[int]]()
        for job, _, since_ms in sample.rows:
            limit_ms = max(_LONG_MS_MIN, _LONG_FACTOR * p95_ms[job]) if job in p95_ms else _LONG_WITHOUT_RUNS_MS
            if (age_ms := to_age(int(since_ms))) >= limit_ms:
                ages_ms.setdefault(job, []).append(age_ms)
        return [
            sample.warn(job, RUNNING, len(ages), f"running long: {format_age(max(ages) / 1000)}")
            for job, ages in ages_ms.items()
        ]


def format_age(age_s: float) -> str:
    """Return an age in whole minutes or seconds."""
    return f"{age_s // 60:.0f} min" if age_s >= 60 else f"{age_s:.0f} s"
