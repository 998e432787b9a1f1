"""Finds and sends the runs that `sybline schedules run-now` has requested. They are claimed like regular ones."""

import logging
import random
from collections import defaultdict
from itertools import batched
from typing import Any, Final, override

from sybline.celery.beat.record import DeniedError, Record, schedule_name
from sybline.celery.beat.sending import ApplyError, OccurrenceTasks
from sybline.jobs import schedule_headers as names

_POLL_S: Final = 2.0  # At least. An idle scheduler polls when it wakes, every five seconds.
_ROUTES_PER_POLL: Final = 200  # Each costs a commit, and due runs must not wait for thousands of them.
log = logging.getLogger(__name__)


class _ExtraRecord(Record):
    """The record of a schedule's extra runs."""

    def __init__(self, scheduler: Any, regular: Record) -> None:
        super().__init__(scheduler, regular.entry)
        self.route = regular.route

    @override
    def headers(self, next_ms: int = 0) -> dict[str, Any]:
        return super().headers(next_ms) | {names.EXTRA_HEADER: 1}


class ExtraRuns:
    """Polls each route of a scheduler's entries with one read, however many entries share it."""

    def __init__(self, scheduler: Any) -> None:
        self._scheduler, self._polls, self._next_s = scheduler, 0, 0.0

    def send_requested(self) -> None:
        """Poll if it is time. A run that fails keeps its request, so a later poll finds it again."""
        scheduler = self._scheduler
        if scheduler.cluster_clock.monotonic_s() < self._next_s:
            return
        try:
            for records in self._next_routes():
                self._poll(records)
        except Exception as error:  # noqa: BLE001 - the scheduler's edge: the regular runs must go on
            scheduler.recover_or_exit()
            log.warning("beat: Cannot look for extra runs, or send one: %r", error)
        self._next_s = scheduler.cluster_clock.monotonic_s() + _POLL_S

    def _next_routes(self) -> list[list[Record]]:
        routes = defaultdict[tuple[str, str], list[Record]](list)
        for runner in self._scheduler.entry_runners.values():
            if (record := runner.record).is_read and not runner.is_removed:
                routes[str(record.route["exchange"]), record.route["routing_key"]].append(record)
        turns = list(batched(routes.values(), _ROUTES_PER_POLL, strict=False)) or [()]
        self._polls += 1
        turn = turns[self._polls % len(turns)]
        return random.sample(turn, len(turn))  # A route that always fails must not hide those after it.

    def _poll(self, records: list[Record]) -> None:
        poll = _ExtraRecord(self._scheduler, records[0])
        poll.request(poll.headers() | {names.CLAIM_HEADER: 0})
        for record in records if poll.requested else ():
            if names.checksum_of(schedule_name(record.entry)) in poll.requested:
                self._send(_ExtraRecord(self._scheduler, record))

    def _send(self, record: Record) -> None:
        entry, clock = record.entry, self._scheduler.cluster_clock
        try:
            record.read()
            if not (due_ms := record.state.claimed_ms or record.state.next_ms):
                return
            record.claim(due_ms, 0)
        except DeniedError as denied:  # Unless the clock is wrong, another scheduler sends it.
            if clock_ms := denied.args[0].clock_ms:
                clock.correct(clock_ms)
            return
        headers = record.headers() | {names.DUE_HEADER: due_ms}
        tasks = OccurrenceTasks(f"{entry.name} extra", headers, clock.now_ms, is_numbered=True)
        try:
            tasks.capture(lambda: self._scheduler.send_entry(entry))
        except ApplyError:
            log.exception("beat: Giving up the extra run of %s after %d tasks", entry.name, tasks.count)
        record.finish(due_ms, 0, "sent" if tasks.is_enqueued else "skipped")
