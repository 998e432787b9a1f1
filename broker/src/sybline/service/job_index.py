"""Finds jobs by their ids and stamps (ADR-0081).

The index is local, and only a search adds to it. So jobs cost nothing until one is cancelled by its id, and each
message is then read once. The entries of messages that have left stay until the index is dropped.
"""

import asyncio
import struct
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Final, NamedTuple

from sybline.delivery.rows import Row, split_rows
from sybline.errors import Overloaded
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.job_reader import FrameworkJobReader
from sybline.service.scans import Scanner, plan_reads
from sybline.state_machine.cancelling.identity import read_identity
from sybline.state_machine.queues.scanning import Selection
from sybline.state_machine.vhosts.names import QueueKey

# The start of a digest, the number of a queue, the id of a message, and the number of its `JobKind`.
_ENTRY: Final = struct.Struct("<8sIQH")
_KINDS_MAX: Final = 20_000
_READER: Final = FrameworkJobReader()
_BUCKET_MASK: Final = 0x0F  # With 12 bits, a search among a million jobs scans 5 KiB.
_SLICE_MESSAGES: Final = 500
_BUILDING_SHARE: Final = 0.5  # Of a call's time.
_RETRY_S: Final = 0.05
_CHECK_S: Final = 60.0
INDEX_IDLE_S: Final = 3_600.0
_STALE_MESSAGES: Final = 100_000  # Beyond as many again as the queues have.


class JobKind(NamedTuple):
    """What many jobs share. With it, a job can be cancelled by its id without reading its whole log entry."""

    name: str
    group: str
    has_framework: bool


type Hits = dict[int, tuple[bytes, JobKind | None]]  # By the id of a message, with the digest that it was found by.


class _Index:
    """That of one virtual host."""

    def __init__(self) -> None:
        self.buckets: defaultdict[int, bytearray] = defaultdict(bytearray)
        self.ends: dict[int, int] = {}  # By the number of a queue: the sort key from which it is not indexed.
        self.kinds: list[JobKind | None] = [None]
        self._numbers: dict[tuple[str, str, bool], int] = {}
        self.messages = 0
        self.used_s = 0.0
        self.lock = asyncio.Lock()

    def add(self, vhost: int, number: int, row: Row) -> None:
        job, kind = read_identity(vhost, row.bodies, row.headers), 0
        if job.id and (name := _READER.name_first_copy(row.bodies, row.headers)) is not None:
            kind = self._numbers.get(fields := (name, row.routing.group, job.has_framework), 0)
            if not kind and len(self.kinds) < _KINDS_MAX:
                kind = self._numbers[fields] = len(self.kinds)
                self.kinds.append(JobKind(*fields))
        for digest in job.digests:
            self.buckets[_bucket_of(digest)] += _ENTRY.pack(digest, number, row.position, kind)

    def find(self, digest: bytes) -> Iterator[tuple[int, int, int]]:
        bucket, at = self.buckets.get(_bucket_of(digest), b""), -1
        while (at := bucket.find(digest[:8], at + 1)) >= 0:
            if not at % _ENTRY.size:
                yield _ENTRY.unpack_from(bucket, at)[1:]


def _bucket_of(digest: bytes) -> int:
    return (digest[-2] & _BUCKET_MASK) << 8 | digest[-1]


class JobIndex:
    """The indexes of one member."""

    def __init__(self, api_context: ApiContext, scanner: Scanner) -> None:
        self._context, self._machine, self._scanner = api_context, api_context.machine, scanner
        self._indexes: dict[int, _Index] = {}

    async def catch_up(self, call: Call) -> _Index | None:
        """Index what the caller's virtual host has stored since. Return None if the next call has to continue that.

        Raises:
            Overloaded: there is no memory for it.
        """
        if (index := self._indexes.get(vhost := call.caller.vhost)) is None:
            index = self._indexes[vhost] = _Index()
            asyncio.get_running_loop().call_later(_CHECK_S, self._drop_if_wasteful, vhost)
        index.used_s = self._context.clock.monotonic_s()
        if not self._machine().list_grown_queues(vhost, index.ends):
            return index
        try:
            async with asyncio.timeout(call.remaining_s() * _BUILDING_SHARE), index.lock:
                for _ in range(2):  # A message may move to a queue that the first pass has left behind.
                    for queue in self._machine().list_grown_queues(vhost, index.ends):
                        await self._add_queue(call, index, queue)
        except TimeoutError:
            return None
        return index

    async def _add_queue(self, call: Call, index: _Index, queue: QueueKey) -> None:
        if not self._machine().queue_number(queue):
            return
        bounds = self._machine().scan_bounds(queue)._replace(scheduled=0)  # One that becomes due gets a later key.
        number, vhost = bounds.number, call.caller.vhost
        while (start := index.ends.get(number, 0)) < bounds.end and self._machine().queue_number(queue) == number:
            listed, end = self._machine().scan(queue, bounds, start, Selection(), _SLICE_MESSAGES)
            if len(listed) == _SLICE_MESSAGES and self._context.room.is_near_limit():
                raise Overloaded("memory for the index of job ids; cancel by a filter instead")
            for deliveries in plan_reads(listed):
                async for read in self._scanner.bodies.read(queue, deliveries, within_s=call.remaining_s()):
                    for row in read.rows if len(read.rows) == read.messages else split_rows(read.rows):
                        index.add(vhost, number, row)
                await self._scanner.wait_for_turn()
            index.ends[number] = end
            index.messages += len(listed)

    async def find(self, call: Call, digests: Iterable[bytes], most: int) -> AsyncIterator[dict[str, Hits]]:
        """Yield up to `most` messages at a time, by queue. They may have left it."""
        if (index := await self.catch_up(call)) is None:
            raise Overloaded("the time of one call for indexing a backlog by job id", retry_after_s=_RETRY_S)
        found, count = defaultdict[str, Hits](dict), 0
        for digest in digests:
            for number, message_id, kind in index.find(digest):
                if name := self._machine().queue_with_number(number, call.caller.vhost):
                    found[name][message_id] = digest, index.kinds[kind]
                if (count := count + 1) % most == 0:
                    yield found
                    found = defaultdict(dict)
                    await self._scanner.wait_for_turn()
        yield found

    def _drop_if_wasteful(self, vhost: int) -> None:
        index, machine = self._indexes[vhost], self._machine()
        messages = sum(map(machine.count_messages, machine.list_grown_queues(vhost, {})))
        is_idle = self._context.clock.monotonic_s() - index.used_s > INDEX_IDLE_S
        if is_idle or index.messages > 2 * messages + _STALE_MESSAGES or self._context.room.is_near_limit():
            del self._indexes[vhost]
        else:
            asyncio.get_running_loop().call_later(_CHECK_S, self._drop_if_wasteful, vhost)
