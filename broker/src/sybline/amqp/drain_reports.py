"""What members tell each other while one of them drains its AMQP connections (ADR-0044).

The reports are values in the leader's activity table. They are sent between members as arrays, so only append fields.
"""

from collections.abc import Mapping
from enum import IntEnum
from itertools import chain
from typing import Final

from msgspec import Struct, msgpack

from sybline.jobs.workers import WorkerId
from sybline.service.activity import ActivityDirectory

CALLS_MAX: Final = 24  # Of each list in `AwaitedQueues`, so that those of all members fit into one note.
_DEADLINE_S: Final = 1.0  # Of each request to the leader.
_STOPS_KEY: Final = msgpack.encode(("drain", "stops"))
_TURNS_KEY: Final = msgpack.encode(("drain", "turns"))
_EXITS_KEY: Final = msgpack.encode(("drain", "exits"))  # Unlike a stop, an exit pauses no worker.
_DESERTED_KEY: Final = msgpack.encode(("drain", "deserted"))
_AWAITED_KEY: Final = msgpack.encode(("drain", "awaited"))


class WorkerLoad(IntEnum):
    """What a worker holds. The load on several members is the largest one."""

    IDLE = 0
    UNKNOWN = 1  # A member has not reported yet.
    BUSY = 2  # It holds only messages of temporary queues, or may still get a message.
    HAS_JOB = 3  # It holds a message of a queue that is not temporary.


class PausedWorker(Struct, array_like=True, frozen=True):
    """A member process's report that it has paused a worker."""

    process: bytes
    stops: frozenset[bytes]  # The stopping processes for which it has paused the worker.
    load: WorkerLoad


class AwaitedQueues(Struct, array_like=True, frozen=True):
    """A member's part in finding the queues that jobs wait for. Queues are given by their numbers."""

    stops: frozenset[bytes] = frozenset()
    calls: frozenset[tuple[int, int]] = frozenset()  # A reply queue, and a queue where its request or reply is ready.
    awaited: frozenset[int] = frozenset()  # The latter queues, of the calls for whose reply a job waits on this member.


_paused: Final = msgpack.Decoder(PausedWorker)
_turns: Final = msgpack.Decoder(tuple[bytes, WorkerId | None])
_exits: Final = msgpack.Decoder(tuple[int, int])
_awaited: Final = msgpack.Decoder(AwaitedQueues)


class DrainReports:
    """Sends and reads the reports. Every method raises SyblineError if no leader responds in time."""

    def __init__(self, activity: ActivityDirectory) -> None:
        self._activity = activity

    async def announce_stop(self, process: bytes, next_worker: WorkerId | None) -> None:
        values = {_STOPS_KEY: process, _TURNS_KEY: msgpack.encode((process, next_worker))}
        await self._activity.report_values(values, _DEADLINE_S)

    async def list_stops(self) -> dict[bytes, WorkerId | None]:
        """Return the processes that have announced their stop, and maybe exited, with the `next_worker` of each."""
        stops, *turns = await self._activity.query_values([_STOPS_KEY, _TURNS_KEY], lambda: _DEADLINE_S) or [[]]
        next_worker = dict(map(_turns.decode, chain(*turns)))
        return {each: next_worker.get(each) for each in stops}

    async def announce_exit(self, member: int, now_ms: int) -> None:
        await self._activity.report_values({_EXITS_KEY: msgpack.encode((member, now_ms))}, _DEADLINE_S)

    async def list_exits(self, *, since_ms: int) -> set[int]:
        """Return the members that have announced their exit since this log time."""
        return await self._list_members(_EXITS_KEY, since_ms)

    async def exchange_deserted(self, member: int, now_ms: int, *, since_ms: int) -> set[int]:
        """Announce that a stopping member awaits no worker, and return those that have done so since a log time."""
        await self._activity.report_values({_DESERTED_KEY: msgpack.encode((member, now_ms))}, _DEADLINE_S)
        return await self._list_members(_DESERTED_KEY, since_ms)

    async def _list_members(self, key: bytes, since_ms: int) -> set[int]:
        reports = await self._activity.query_values([key], lambda: _DEADLINE_S)
        return {member for member, at_ms in map(_exits.decode, chain(*reports)) if at_ms >= since_ms}

    async def exchange(
        self, workers: Mapping[WorkerId, PausedWorker], awaited: AwaitedQueues
    ) -> tuple[dict[WorkerId, list[PausedWorker]], list[AwaitedQueues]]:
        """Send this member's reports, and return those of all members on the same workers."""
        values = {_AWAITED_KEY: msgpack.encode(awaited)}
        values |= {msgpack.encode(("drain", *worker)): msgpack.encode(each) for worker, each in workers.items()}
        await self._activity.report_values(values, _DEADLINE_S)
        queues, *paused = await self._activity.query_values(list(values), lambda: _DEADLINE_S) or [[]]
        reports = {worker: list(map(_paused.decode, each)) for worker, each in zip(workers, paused, strict=False)}
        return reports, list(map(_awaited.decode, queues))
