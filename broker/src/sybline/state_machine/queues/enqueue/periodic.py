"""Stores each occurrence of a periodic job once (F-25), and lets one scheduler claim it first (F-26)."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from sybline import limits
from sybline.jobs.schedule_headers import ScheduleState, checksum_of
from sybline.state_machine import versions
from sybline.state_machine.commands import EnqueueFrame, EnqueueMigrated
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.metadata.occurrences import SCHEDULE_NAME, Occurrence, read_occurrence
from sybline.state_machine.queues import schedules
from sybline.state_machine.queues.enqueue.duplicates import DuplicateFilter, Routes
from sybline.state_machine.queues.enqueue.parts import SameKeyMessages
from sybline.state_machine.queues.enqueue.writer import PublishWriter
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.routing.destinations import Destinations
from sybline.state_machine.queues.structures.schedule_table import Schedule
from sybline.state_machine.replies import KeyRejected, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares
from sybline.util.text import cut_to_bytes


def has_occurrences(state: State, command: EnqueueFrame) -> bool:
    """Return whether a publish may name a schedule. Migrated messages were accepted by their first broker."""
    is_named = b"".join(command.headers.sets).find(SCHEDULE_NAME) >= 0
    return is_named and state.version >= versions.SCHEDULES and type(command) is not EnqueueMigrated


def find_filter(
    state: State, command: EnqueueFrame, destinations: Destinations, routes: Routes
) -> DuplicateFilter | None:
    """Return the filter that a publish needs for its schedules or unique keys, or None."""
    if has_occurrences(state, command):
        return OccurrenceFilter(state, command, destinations, routes)
    return DuplicateFilter.of(state, command, destinations, routes)


def _check_claimed_room(rows: Mapping[Queue, Schedule]) -> Rejected | None:
    """Reject a claim if no queue has room, so that the application's code does not run in vain."""
    if any(each.has_room(1) or each.options.overflow == "drop_oldest" for each in rows):
        return None
    queue = next(iter(rows))
    if queue.free_capacity(0):
        return Rejected(Reason.QUEUE_BYTES_FULL, queue.name, (queue.config.max_bytes, queue.usage[1], 1))
    return Rejected(Reason.QUEUE_FULL, queue.name, (queue.config.size, queue.usage[0], 1))


class OccurrenceFilter(DuplicateFilter):
    """Drops the occurrences that a queue has had, before their unique keys are read."""

    def __init__(self, state: State, command: EnqueueFrame, destinations: Destinations, routes: Routes) -> None:
        super().__init__(state, command, destinations, routes)
        self._has_claims = state.version >= versions.SCHEDULE_CLAIMS
        self._occurrences = {each: self._read_occurrence(each) for each in command.headers.sets}
        self._now_ms = state.calendar.wall_ms_at(state.now_ms)

    def _read_occurrence(self, stored: bytes) -> Occurrence | None:
        sent = read_occurrence(stored, with_claims=self._has_claims)
        return sent._replace(is_extra=False) if sent and self._state.version < versions.EXTRA_RUNS else sent

    def _is_read_by(self, queues: object) -> bool:
        return True

    def _store_part(self, part: SameKeyMessages, first: int, queues: tuple[Queue, ...], writer: PublishWriter) -> None:
        at = 0
        for messages, stored in self._rows.header_runs(first, part.run.count):
            if (sent := self._occurrences[stored]) is None:
                self._store_unique(part.cut(at, at + messages), first + at, queues, writer)
            else:
                self._store_occurrence(sent, part.cut(at, at + 1), first + at, queues, writer)
                if messages > 1:  # They repeat the first, or are rejected or skipped with it.
                    self._store_occurrence(sent, part.cut(at + 1, at + messages), first + at + 1, queues, writer)
            at += messages

    def _store_occurrence(
        self, sent: Occurrence, part: SameKeyMessages, first: int, queues: tuple[Queue, ...], writer: PublishWriter
    ) -> None:
        number, now_ms = part.run.key_number, self._now_ms
        before = writer.stored.get(number, 0)
        names = {each: self._name_in(each, sent.name, number) for each in queues}
        if not writer.is_rest_rejected(number) and (why := self._check(sent, names) or self._make_rows_fit(names)):
            writer.rejections[number] = KeyRejected(number, why, before)
        rows = self._read_rows(sent, names)
        takers = dict.fromkeys(each for each, row in rows.items() if row.accepts(sent, now_ms) and not row.paused)
        outcomes = self._store_unique(part, first, tuple(takers), writer)
        if writer.stored[number] == before:  # It is rejected, and its scheduler sends it again.
            return
        for queue, row in rows.items():
            if queue not in takers:
                self._report_duplicates(number, queue, before, part.run.count)
            # A schedule that depends on its last run has no next time, so only its announcements keep it.
            if (changed := self._row_after(sent, row, is_stored=outcomes.get(queue))) != row or sent.last_ms:
                changed = replace(changed, changed_ms=now_ms)
                if sent.is_extra:
                    changed = replace(self._read_row(queue, names[queue]).with_extra_runs(changed), changed_ms=now_ms)
                schedules.put(self._state, queue, names[queue], changed)

    def _name_in(self, queue: Queue, name: str, number: int) -> str:
        """Return the name of a schedule's row. Routes share a holding queue, and must not share its schedules."""
        if not queue.delays_for or number not in self._delayed:
            return name
        suffix = "@" + digest_of_key(self._delayed[number].scope + name.encode())[:8].hex()
        return cut_to_bytes(name, limits.SCHEDULE_NAME_BYTES_MAX - len(suffix)) + suffix

    def _read_row(self, queue: Queue, name: str) -> Schedule:
        row = schedules.find(queue, name) or Schedule(is_always_claimed=self._has_claims)
        return row.without_future(self._now_ms)

    def _read_rows(self, sent: Occurrence, names: Mapping[Queue, str]) -> dict[Queue, Schedule]:
        """Return the records that a publish is about."""
        rows = {each: self._read_row(each, name) for each, name in names.items()}
        return {each: row.extra_runs(self._now_ms) for each, row in rows.items()} if sent.is_extra else rows

    def _row_after(self, sent: Occurrence, row: Schedule, *, is_stored: bool | None) -> Schedule:
        if sent.claim_ms:
            changed = row.after_claim(sent, self._now_ms)
        elif not row.accepts(sent, self._now_ms):
            changed = row.after_dropped(sent, self._now_ms)
        elif is_stored is None and not row.paused:  # A full queue has skipped it, and takes the next attempt.
            changed = row
        else:
            changed = row.after_accepted(sent, "sent" if is_stored else "skipped")
        if not self._has_claims:
            return changed.as_version_8()
        # A publish that brings no time creates no row.
        return changed.after_publish(sent, self._now_ms) if row.changed_ms or changed != row else row

    def _check(self, sent: Occurrence, names: Mapping[Queue, str]) -> Rejected | None:
        """A scheduler with claims gets the schedule's state as fields, unless the publish has a message."""
        rows, wrong_clock = self._read_rows(sent, names), self._check_clock(sent)
        if sent.due_ms or not (sent.scheduler and rows):
            return wrong_clock or self._check_last_run(sent, rows)
        is_paused = all(each.paused for each in rows.values())
        is_claim = sent.claim_ms is not None and not sent.outcome
        is_denied = not sent.outcome and any(0 < sent.last_ms < each.due_ms for each in rows.values())
        if is_claim:
            is_denied |= is_paused or not all(each.grants(sent, self._now_ms) for each in rows.values())
        if not (is_denied or wrong_clock):
            return _check_claimed_room(rows) if is_claim else None
        state = ScheduleState(*map(max, ScheduleState(), *(each.describe() for each in rows.values())))
        state = state._replace(paused=int(is_paused), clock_ms=self._now_ms if wrong_clock else 0)
        return Rejected(
            Reason.CLAIM_DENIED, sent.name, (*state, self._list_requested(rows)) if sent.is_extra else (*state,)
        )

    def _list_requested(self, queues: Iterable[Queue]) -> str:
        names = [name for each in queues if each.schedules for name in each.schedules.list_waiting(self._now_ms)]
        return " ".join(map(checksum_of, names[: limits.EXTRA_RUNS_MAX]))

    def _check_clock(self, sent: Occurrence) -> Rejected | None:
        """A stored time from the future would silence the schedule, and a slow clock would repeat old occurrences."""
        now_ms, clock_ms = self._now_ms, sent.clock_ms or self._now_ms
        is_near = now_ms - limits.SCHEDULE_LATE_MS_MAX <= clock_ms <= now_ms + limits.CLOCK_SKEW_MS_MAX
        if is_near and max(sent.due_ms, sent.last_ms, sent.claim_ms or 0) <= now_ms + limits.SCHEDULE_EARLY_MS_MAX:
            return None
        return Rejected(Reason.WRONG_CLOCK, sent.name, (now_ms, sent.clock_ms or sent.due_ms or sent.last_ms))

    def _check_last_run(self, sent: Occurrence, rows: Mapping[Queue, Schedule]) -> Rejected | None:
        """Of the schedulers that decide on a run after the same last one, only the first succeeds."""
        if not sent.last_ms:
            return None
        stored_ms = max((each.due_ms for each in rows.values()), default=0)
        if sent.due_ms and not sent.scheduler:  # For a scheduler without claims, a claimed run is the last one.
            stored_ms = max([stored_ms, *(row.claimed_ms for row in rows.values() if self._now_ms < row.claim_end_ms)])
        if stored_ms in (0, sent.last_ms) or (sent.part and stored_ms == sent.due_ms):
            return None
        return Rejected(Reason.WRONG_LAST_RUN, sent.name, (stored_ms, sent.last_ms))

    def _make_rows_fit(self, names: Mapping[Queue, str]) -> Rejected | None:
        lacking = [each for each, name in names.items() if schedules.find(each, name) is None]
        for queue in lacking:
            schedules.sweep(self._state, queue, self._now_ms)
        return shares.SCHEDULES.check(self._state, self._caller, len(lacking)) if lacking else None
