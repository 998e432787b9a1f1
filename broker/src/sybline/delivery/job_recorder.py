"""Buffers this member's records for job histories, and appends them in batches (ADR-0061).

No job waits for it. What it cannot store, it drops, and reports as a gap.
"""

import asyncio
import secrets
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from sybline import limits
from sybline.delivery.batcher import forward_outcome
from sybline.delivery.job_records import RetryRecord, RunRecord, encode_batch
from sybline.errors import SyblineError
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.commands import Caller, EnqueueRun, GapKind, HistoryGap, RecordJobRuns
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Done
from sybline.util.fail_stop import end_process, supervise

_FLUSH_MS: Final = 2_000
_PAUSE_MS: Final = 200  # At least, between two flushes.
_STOP_S: Final = 1.0
_UNFLUSHED_MS: Final = 3_000  # A process that has not flushed for this long is late, or has crashed.
_DEADLINE_S: Final = 30.0  # A flush outlasts an election.
_RECORDS_MAX: Final = 1_000  # Compressing this many takes about 2 ms.
_BUFFER_BYTES_MAX: Final = 4 * limits.MIB
_COMMAND_BYTES: Final = 256 * limits.KIB
_STREAMS_PER_COMMAND: Final = 500
_NOBODY: Final = Caller("", b"")
_Batch: TypeAlias = tuple[int, bytes]  # With the number of its stream.


class JobRecorder:
    """The records of one member that are not in the log yet. It knows each history by the number of its stream."""

    def __init__(
        self, log: ReplicatedLog, machine: Callable[[], StateMachine], list_busy: Callable[[], set[int]]
    ) -> None:
        """`list_busy` returns the histories that have runs in progress on this member."""
        self._log, self._machine, self._list_busy = log, machine, list_busy
        self.process = secrets.randbits(63)
        self._unflushed_ms: dict[int, int] = {}  # The start of this process's "unflushed" gap in each history.
        self._unclosed: set[int] = set()  # The command that should have ended their gap has failed.
        self._records: dict[int, list[RunRecord | RetryRecord]] = {}
        self._batches: list[_Batch] = []
        self._count = self._bytes = 0  # Of those two.
        self._lost: dict[int, HistoryGap] = {}
        self._flushing = asyncio.Lock()
        self._flusher: asyncio.Task[None] | None = None

    def now_ms(self) -> int:
        """Return the cluster's Unix time, on which members agree even if their clocks do not."""
        return self._machine().log_time_converter.wall_ms_at(self._log.now_ms())

    def expect(self, stream: int) -> None:
        """Note in the log that this process will have records, so that a crash leaves a gap."""
        if stream not in self._unflushed_ms:
            self._unflushed_ms[stream] = self.now_ms()
            command = self._build_command((), (), [(stream, self._unflushed_gap(stream))])
            reply = self._log.propose_nowait(command, deadline_s=_DEADLINE_S)
            forward_outcome(reply, lambda _: None)  # If it fails, the next flush repeats it.
            if self._flusher is None:
                self._flusher = supervise(self._keep_flushing(), name="job history", die=end_process)

    def add(self, stream: int, record: RunRecord | RetryRecord) -> None:
        """Buffer a record."""
        self.expect(stream)
        self._records.setdefault(stream, []).append(record)
        self._count += 1
        if self._count >= _RECORDS_MAX:
            self._compress()

    def _compress(self) -> None:
        for stream, records in self._records.items():
            if self._bytes < _BUFFER_BYTES_MAX:
                self._batches.append((stream, body := encode_batch(records)))
                self._bytes += len(body)
            else:
                self._note_loss(stream, "not_stored", self._unflushed_ms[stream])
        self._records, self._count = {}, 0

    def _note_loss(self, stream: int, kind: GapKind, since_ms: int) -> None:
        if stream in self._lost:
            since_ms = min(since_ms, self._lost[stream].since_ms)
        self._lost[stream] = HistoryGap(kind, 0, 0, since_ms, self.now_ms())

    def _unflushed_gap(self, stream: int) -> HistoryGap:
        since_ms, member = self._unflushed_ms[stream], self._log.status().member
        return HistoryGap("unflushed", member, self.process, since_ms, self.now_ms() + _UNFLUSHED_MS)

    async def _keep_flushing(self) -> None:
        """Flush until cancelled. All members do so at the same moments, so that a retry appears with its run."""
        while True:
            await asyncio.sleep((_PAUSE_MS + -(self._log.now_ms() + _PAUSE_MS) % _FLUSH_MS) / 1000)
            await self.flush()

    async def stop(self) -> None:
        """Flush for the last time. If that takes too long, the gaps stay as after a crash."""
        if self._flusher is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self.flush(is_last=True), _STOP_S)
            self._flusher.cancel()

    async def flush(self, *, is_last: bool = False) -> None:
        """Append all records, and then bring the gaps up to date."""
        async with self._flushing:
            if not (self._unflushed_ms or self._unclosed):
                return
            self._compress()
            batches, self._batches, self._bytes = self._batches, [], 0
            busy = self._list_busy() | (set() if is_last else {stream for stream, _ in batches})
            began_ms, self._unflushed_ms = self._unflushed_ms, dict.fromkeys(busy, self.now_ms())
            has_alarm = self._log.resource_alarm() is not None
            for part in _split(batches):
                if has_alarm or not await self._commit(self._build_command(part, (), ())):
                    for stream, _ in part:
                        self._note_loss(stream, "alarm" if has_alarm else "not_stored", began_ms[stream])
            streams, self._unclosed = sorted(began_ms.keys() | self._unclosed), set()
            for at in range(0, len(streams), _STREAMS_PER_COMMAND):
                await self._report_gaps(streams[at : at + _STREAMS_PER_COMMAND])

    async def _report_gaps(self, streams: list[int]) -> None:
        lost = [(each, self._lost.pop(each)) for each in streams if each in self._lost]
        unflushed = [(each, self._unflushed_gap(each)) for each in streams if each in self._unflushed_ms]
        if not await self._commit(self._build_command((), streams, lost + unflushed)):
            self._unclosed.update(streams)
            for stream, gap in lost:
                self._note_loss(stream, gap.kind, gap.since_ms)

    def _build_command(
        self, batches: Sequence[_Batch], flushed: Collection[int], gaps: Collection[tuple[int, HistoryGap]]
    ) -> RecordJobRuns:
        return RecordJobRuns(
            _NOBODY,
            ("",),
            tuple(EnqueueRun(0, 1, len(body)) for _, body in batches),
            memoryview(b"".join([body for _, body in batches])),
            streams=tuple(stream for stream, _ in batches),
            process=self.process,
            flushed=tuple(flushed),
            gaps=tuple(gaps),
        )

    async def _commit(self, command: RecordJobRuns) -> bool:
        try:
            return isinstance(await self._log.propose(command, deadline_s=_DEADLINE_S), Done)
        except SyblineError:
            return False


def _split(batches: list[_Batch]) -> Iterator[list[_Batch]]:
    """Yield the batches of each command."""
    first = size = 0
    for end, (_, body) in enumerate(batches, 1):
        size += len(body)
        if size >= _COMMAND_BYTES or end - first == _STREAMS_PER_COMMAND or end == len(batches):
            yield batches[first:end]
            first, size = end, 0
