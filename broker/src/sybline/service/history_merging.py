"""The leader merges the small batches of job histories, because a search pays for each message (ADR-0061)."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Final

import structlog
from msgspec import msgpack

from sybline import limits
from sybline.delivery.job_records import Chunk, MergedBatches, join_chunks
from sybline.errors import SyblineError
from sybline.replication.interface import ReplicatedLog
from sybline.service.job_history import read_chunks_before
from sybline.service.scans import Scanner
from sybline.state_machine.commands import Caller, EnqueueRun, MergeJobRuns
from sybline.state_machine.streams.segments import IndexPage
from sybline.state_machine.vhosts.names import QueueKey

_INTERVAL_S: Final = 30.0
_DEADLINE_S: Final = 30.0  # Of each read, and of the commit.
_BATCHES_MIN: Final = 10  # A segment with fewer is not worth writing again.
# A chunk ends at either bound, so that writing or searching it takes a few milliseconds.
_CHUNK_RUNS: Final = 500
_CHUNK_BYTES: Final = 64 * limits.KIB
log = structlog.get_logger(__name__)


class HistoryMerger:
    """Replaces each closed segment with one message. It keeps no state, so the next leader simply goes on."""

    def __init__(self, replicated: ReplicatedLog, scanner: Scanner) -> None:
        self._log, self._scanner = replicated, scanner

    async def keep_merging(self) -> None:
        """Merge periodically. Runs until cancelled."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            await self.merge_all()

    async def merge_all(self) -> None:
        """Merge all closed segments, as long as this member leads and there is no alarm."""
        for number in self._scanner.machine().job_history_numbers() if self._may_merge() else ():
            await asyncio.sleep(0)
            for key, segment in self._scanner.machine().unmerged_segments(number, _BATCHES_MIN):
                if not self._may_merge():
                    return
                try:
                    await self._merge(key, segment)
                except SyblineError as error:  # The batches stay, and the next round tries again.
                    log.warning("job_history_not_merged", stream=number, offset=segment.offset, error=str(error))

    def _may_merge(self) -> bool:
        return self._log.status().role == "leader" and self._log.resource_alarm() is None

    async def _merge(self, key: QueueKey, segment: IndexPage) -> None:
        batches, end = list[Chunk](), segment.offset + segment.messages
        while end > segment.offset:
            end, batches[:0] = await read_chunks_before(self._scanner, key, segment.stream, end, _DEADLINE_S)
        chunks = []
        for group in _group(batches):
            await self._scanner.wait_for_turn()
            chunks.append(join_chunks(group))
        body = msgpack.encode(MergedBatches(chunks))
        command = MergeJobRuns(
            Caller("", b""),
            ("",),
            (EnqueueRun(0, 1, len(body)),),
            memoryview(body),
            stream=segment.stream,
            offset=segment.offset,
            batches=segment.messages,
        )
        await self._log.propose(command, deadline_s=_DEADLINE_S)  # Apply ignores it if the segment has changed.


def _group(batches: Sequence[Chunk]) -> Iterator[Sequence[Chunk]]:
    """Yield the batches of each chunk."""
    first = runs = size = 0
    for end, records in enumerate((each.records for each in batches), 1):
        runs, size = runs + records.count, size + len(records.runs) + len(records.retries)
        if runs >= _CHUNK_RUNS or size >= _CHUNK_BYTES or end == len(batches):
            yield batches[first:end]
            first, runs, size = end, 0, 0
