"""Searches a job history from its newest record, without an index (ADR-0061). The caller checks the permission.

Members append independently, so the stream is only roughly in the order of time, and the record of a retry may stand
on either side of its run. A search therefore reads some seconds ahead of the chunk that it evaluates.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from sybline import limits
from sybline.delivery import job_records
from sybline.delivery.job_records import Chunk, Place, RetryRecord, RunRecord
from sybline.service.call import Call
from sybline.service.message_content import MessageContent
from sybline.service.message_filter import MessageFilter
from sybline.service.scans import CALL_S, SLICE_MESSAGES, Scanner
from sybline.service.validation import invalid
from sybline.state_machine.declared.stream_starts import Start
from sybline.state_machine.streams.reads import JobHistory, StreamView
from sybline.state_machine.streams.segments import RetainedRange
from sybline.state_machine.vhosts.names import QueueKey

_LATE_MS: Final = 10_000  # A record that was appended later than this is sorted as if it had ended so long before.
_READ_AHEAD_MS: Final = 2 * _LATE_MS
_SKEW_MS: Final = 1_000  # Between two members' estimates of the cluster's time.
_SEEK_MARGIN_MS: Final = 3_600_000  # Far more than a member keeps a record in its buffer.
_RECORDS_PER_TURN: Final = 500
_CURSOR: Final = struct.Struct(">2Q3q")  # The stream, the offset at which reading continues, and a place.
_NEWEST: Final[Place] = (1 << 62, 0, 0)


class RunFilter(NamedTuple):
    """Conditions that a run must all meet."""

    conditions: MessageFilter
    outcomes: Collection[str]
    texts: Sequence[str]  # Each match has these, in any case. They rule out most batches without decoding them.

    def accepts(self, run: RunRecord) -> bool:
        wanted = self.conditions
        return (
            wanted.job_id in ("", run.job_id)
            and wanted.job in ("", run.job)
            and wanted.group in ("", run.group)
            and not any({"job": run.job, "group": run.group}.get(name, run.error) for name in wanted.lacking)
            and (not self.outcomes or run.outcome in self.outcomes)
            and wanted.covers(run.ended_ms)
            and (not (wanted.error or wanted.error_type or wanted.cause) or wanted.accepts_error(run.error))
            and (wanted.loose is None or wanted.loose.accepts(_RunContent(run), run.error))
        )


class _RunContent(MessageContent):
    """Presents a record to a loose search."""

    __slots__ = ("_job",)

    def __init__(self, run: RunRecord) -> None:
        super().__init__(f"{run.job_id}\n{run.worker}".encode(), b"", run.group)
        self._job = run.job

    def job(self) -> str:
        return self._job


class HistorySearch:
    """One call's part of a search."""

    def __init__(self, scanner: Scanner, call: Call, history: JobHistory, wanted: RunFilter, cursor: str) -> None:
        """Start a search, or continue the one of `cursor`.

        Raises:
            CallError: the cursor is not one of this history.
        """
        self._scanner, self._call, self._history, self._wanted = scanner, call, history, wanted
        stream, times = self._stream(), wanted.conditions
        self._first = stream.seek(Start("time", times.since_ms - _READ_AHEAD_MS), 0)
        self._end, self._before, self._mark = stream.next_offset, _NEWEST, scanner.marks.issue()
        if cursor:
            self._continue_at(cursor)
        elif times.until_ms:
            # The first later message may be a merged one, which begins earlier. So the search ends at the second.
            offset = stream.seek(Start("time", times.until_ms + _SEEK_MARGIN_MS), 0)
            if second := stream.read(offset, 2, limits.BODY_BYTES_MAX)[1:]:
                self._end = second[0].position
        self.first_cursor = self._encode_cursor(self._end, _NEWEST)
        self.scanned = 0
        self._texts = [each.lower().encode() for each in wanted.texts if each and each.isascii()]
        self._read: list[tuple[int, int]] = []  # The first log time and the end of each chunk, newest first.
        self._pending: deque[Chunk] = deque()  # Those that are not evaluated yet.
        self._retries: dict[str, list[RetryRecord]] = {}  # By the id of the job.

    def _stream(self) -> StreamView:
        if (stream := self._scanner.machine().stream(self._history.number)) is None:
            raise invalid("name", "the job history was deleted during the search")
        return stream

    def _encode_cursor(self, end: int, before: Place) -> str:
        return (_CURSOR.pack(self._history.number, end, *before) + self._mark).hex()

    def _continue_at(self, cursor: str) -> None:
        try:
            stream, end, at_ms, offset, number = _CURSOR.unpack_from(raw := bytes.fromhex(cursor))
        except ValueError, struct.error:
            raise invalid("cursor", "{} is not a cursor that this search has returned", cursor) from None
        self._mark = raw[_CURSOR.size :]
        self._scanner.marks.check_cursor(self._mark)
        if stream != self._history.number:
            raise invalid("cursor", "the cursor is of another queue, or the job history was deleted since")
        self._end, self._before = min(end, self._end), (at_ms, offset, number)

    async def find(self, count: int) -> tuple[list[RunRecord], str]:
        """Return up to `count` matches, newest first, and the cursor for the rest; "" if there is no rest."""
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + min(CALL_S, self._call.remaining_s() / 4)
        found: list[tuple[Place, RunRecord]] = []
        while await self._read_ahead():
            reached = (self._pending[0].last_ms + 1, 0, 0)  # All later records have been evaluated.
            # The next call reads `_LATE_MS` again, so a call must get further than that.
            is_over = now_s() >= ends_s and reached[0] < self._read[0][0] - 3 * _LATE_MS and reached < self._before
            if is_over or (len(found) > count and found[count - 1][0] > reached):
                return self._end_page([each for each in found if each[0] > reached], count, reached)
            turn = self.scanned // _RECORDS_PER_TURN
            found = sorted([*found, *self._evaluate(self._pending.popleft())], reverse=True)[: count + 1]
            if self.scanned // _RECORDS_PER_TURN > turn:
                await self._scanner.wait_for_turn()
        return self._end_page(found, count, None)

    def _end_page(
        self, found: list[tuple[Place, RunRecord]], count: int, reached: Place | None
    ) -> tuple[list[RunRecord], str]:
        runs = [run for _, run in found[:count]]
        if (before := found[count - 1][0] if len(found) > count else reached) is None:
            return runs, ""
        end = next(end for at_ms, end in self._read if at_ms <= before[0] + _LATE_MS)
        return runs, self._encode_cursor(end, before)

    async def _read_ahead(self) -> bool:
        """Read until the retries of the next chunk are known. Return whether there is a next chunk."""
        pending, history = self._pending, self._history
        while self._end > self._first and (not pending or pending[0].first_ms - pending[-1].first_ms < _READ_AHEAD_MS):
            self._end, chunks = await read_chunks_before(
                self._scanner, history.key, history.number, self._end, self._call.remaining_s()
            )
            self._first = max(self._first, self._stream().first_offset)  # Retention goes on.
            for chunk in reversed(chunks):
                self._read.append((chunk.first_ms, chunk.end))
                pending.append(chunk)
                if chunk.records.retries:
                    self._learn_retries(job_records.decode_retries(job_records.decompress(chunk.records.retries)))
                    await self._scanner.wait_for_turn()
        return bool(pending)

    def _learn_retries(self, retries: list[RetryRecord]) -> None:
        for each in retries:
            if self._wanted.conditions.job_id in ("", each.job_id):
                self._retries.setdefault(each.job_id, []).append(each)
        errors = "\n".join({each.error for each in retries}).encode().lower()
        self._texts = [each for each in self._texts if each not in errors]  # A run gets the error of its retry.

    def _evaluate(self, chunk: Chunk) -> Iterator[tuple[Place, RunRecord]]:
        """Yield the matches. The place of each has the log time at which it has ended."""
        self.scanned += chunk.records.count
        encoded = job_records.decompress(chunk.records.runs)
        if self._texts and not all(map(encoded.lower().__contains__, self._texts)):
            return
        to_wall = self._scanner.machine().log_time_converter.wall_ms_at
        for run, (at_ms, offset, number) in zip(job_records.decode_runs(encoded), chunk.list_places(), strict=True):
            if run.job_id in self._retries and (run.outcome == "done" or run.error == job_records.ACKED_BLINDLY):
                _apply_retry(run, self._retries[run.job_id])
            if offset < chunk.end and self._wanted.accepts(run):
                place = (at_ms - min(max(0, to_wall(at_ms) - run.ended_ms), _LATE_MS), offset, number)
                if place < self._before:
                    yield place, run


async def read_chunks_before(
    scanner: Scanner, key: QueueKey, number: int, end: int, within_s: float
) -> tuple[int, list[Chunk]]:
    """Read the last slice of a history before `end`. Return the offset where it begins, and its chunks in order.

    Discarded batches are left out. A chunk that reaches beyond `end` gets that as its own.
    """

    def locate() -> list[RetainedRange]:
        stream = scanner.machine().stream(number)
        return [] if stream is None else stream.read_before(end, SLICE_MESSAGES)

    await scanner.wait_for_turn()
    if not (ranges := locate()):
        return 0, []
    rows = [row async for read in scanner.streams.bodies.read(key, ranges, within_s=within_s) for row in read.rows]
    if len(rows) < len(ranges) and locate() != ranges:  # A merge has freed these bodies during the read.
        return end, []
    chunks = [each for row in rows for each in job_records.decode_chunks(row.bodies, row.position, row.published_ms)]
    for each in chunks:
        each.end = min(each.end, end)
    return ranges[0].position, [each for each in chunks if each.offset < end]


def _apply_retry(run: RunRecord, retries: list[RetryRecord]) -> None:
    """Mark an acked run as retried if a later copy of its job was published during it."""
    during = (each for each in retries if run.started_ms - _SKEW_MS <= each.at_ms <= run.ended_ms + _SKEW_MS)
    if later := [(each.copy, each.error) for each in during if each.copy > run.copy]:
        run.outcome, run.error = "retried", min(later)[1]
