"""Runs a member, and fills on a signal the caches that clients would need hours or days for: DIRECTORY ARGUMENT…

Each is local to the member, and gets new keys every time. The member then writes how full its caches and tables are.
The table of producers is replicated, so every member records each new producer COPIES times in it.
"""

import asyncio
import copy
import itertools
import json
import secrets
import signal
import sys
from array import array
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from sybline import limits
from sybline.auth import passwords
from sybline.cli.main import main
from sybline.delivery import bodies, entry_maps
from sybline.delivery.entry_bodies import EntryBodies
from sybline.replication.calls.codec import encode_request
from sybline.service.member import MemberServices
from sybline.state_machine.accounts import expressions, sessions
from sybline.state_machine.commands import Caller, Enqueue, EnqueueRun
from sybline.state_machine.dedup.producers import ProducerRow, Producers
from sybline.state_machine.patterns import matcher
from sybline.state_machine.queues.leases.response_capacity import encoded_bytes
from sybline.state_machine.queues.routing import route_cache
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, split_principal
from sybline.storage.cold import stored_column
from sybline.storage.files import RealFiles
from sybline.storage.log.log_index import RecentEntries
from sybline.util.binary import NUMBERS, column_bytes

FILL: Final = signal.SIGRTMIN
REPORT: Final = "caches.json"
COPIES: Final = 50
_MAPPED_MESSAGES: Final = 2_000
_PER_TURN: Final = 200
_unused_indexes = itertools.count(-1, -1)  # No entry of the log has them.


def _new_names(count: int) -> Iterator[str]:
    return (secrets.token_hex(16) for _ in range(count))


def _replace_oldest(table: dict[Any, Any], most: int, key: object, value: object = None) -> None:
    table[key] = value
    if len(table) > most:
        del table[next(iter(table))]


class Caches:
    """The caches of this process."""

    def __init__(self, services: Any, tail: Any, directory: Path) -> None:
        self._services, self._context, self._tail, self._directory = services, services.api_context, tail, directory
        self._readers = {
            "queues": services.bodies,
            "streams": services.streams.bodies,
            "scans": services.scanner.bodies,
        }

    async def fill_and_report(self) -> None:
        state, context = self._context.machine()._state, self._context

        def cache_principal(name: str) -> None:
            split_principal(name)
            _replace_oldest(state.accounts._scopes, limits.CACHED_PRINCIPALS_MAX, name, name[:12])

        def verify_password(name: str) -> None:
            _replace_oldest(context.hasher._verified, passwords._VERIFIED_MAX, name.encode())

        def end_connection(name: str) -> None:
            _replace_oldest(state.sessions.end_reasons, sessions._END_REASONS_MAX, bytes.fromhex(name), name)

        steps: list[tuple[int, Callable[[Any], object]]] = [
            (limits.FAILED_LOGIN_TABLE_MAX, lambda name: context.throttle.failed(name, "127.0.0.1", name)),
            (limits.QUEUES_MAX, lambda name: context.polls.record_poll(name, bytes.fromhex(name))),
            (limits.CACHED_PRINCIPALS_MAX, cache_principal),
            (passwords._VERIFIED_MAX, verify_password),
            (sessions._END_REASONS_MAX, end_connection),
            (expressions._CACHED_RESULTS_MAX, lambda name: expressions.matches("^orders-.*", name)),
            (2 * encoded_bytes.cache_info().maxsize, lambda name: encoded_bytes(int(name[:5], 16))),
        ]
        for count, step in steps:
            for number, name in enumerate(_new_names(count)):
                step(name)
                if not number % _PER_TURN:
                    await asyncio.sleep(0)
        await self._fill_expressions()
        await self._fill_routes(state)
        self._fill_index_blocks()
        for reader in self._readers.values():
            self._fill_maps(reader)
        (temporary := self._directory / "caches.tmp").write_text(json.dumps(self._measure_shares(state)))
        temporary.rename(self._directory / REPORT)

    async def _fill_expressions(self) -> None:
        """This cache is emptied when it is full, so it must stop just before."""
        matcher._programs.clear()
        matcher._programs._weight = 0
        while matcher._programs._weight < 0.99 * matcher._CACHED_WEIGHT_MAX:
            matcher.search(f"^{secrets.token_hex(4)}\\.(orders|mail)-[0-9]+$", "")
            await asyncio.sleep(0)

    async def _fill_routes(self, state: Any) -> None:
        """The same holds for this one."""
        caches, exchanges = state.route_caches, state.vhosts[DEFAULT_VHOST].exchanges
        caches._cost = route_cache._COST_MAX
        for number, name in enumerate(_new_names(route_cache._COST_MAX // route_cache._ROUTE_COST - 10)):
            exchanges._cache_route(("amq.topic", name, b""))
            if not number % _PER_TURN:
                await asyncio.sleep(0)

    def _fill_index_blocks(self) -> None:
        numbers = array(NUMBERS, [0]) * (stored_column.CACHED_BLOCKS * stored_column.BLOCK_NUMBERS)
        (path := self._directory / "index").write_bytes(column_bytes(numbers))
        column = stored_column.OnDiskArray(RealFiles(), path, 0, numbers)
        for at in range(0, len(column), stored_column.BLOCK_NUMBERS):
            assert column[at] == 0

    def _fill_maps(self, reader: Any) -> None:
        """Replace a quarter of the maps of scattered messages, and all notes on entries that lacked one."""
        maps = reader._maps
        for index in list(maps._maps)[: len(maps._maps) // 4]:
            maps._drop(index)
        runs = tuple(EnqueueRun(0, 1, 300 + number % 2) for number in range(_MAPPED_MESSAGES))
        command = Enqueue(Caller("u", bytes(16)), ("k",), runs, memoryview(bytes(sum(run.size_bytes for run in runs))))
        model = entry_maps._EntryMap(encode_request(1, 1, 0, command), EntryBodies(command), 0)
        model.used_ms = sys.maxsize  # It stays, as if it were in use.
        while maps.bytes < maps._bytes_max:
            added = maps._maps[next(_unused_indexes)] = copy.copy(model)
            added._chunks, added._firsts = bytes(memoryview(model._chunks)), model._firsts[:]
            maps.bytes += added.cost_bytes
        reader._wasted = dict.fromkeys(itertools.islice(_unused_indexes, bodies._WASTED_MAX))

    def _measure_shares(self, state: Any) -> dict[str, float]:
        """Return the used share of each bound that clients must have reached, or that a method was to fill."""
        shares = {
            "producers": len(state.producers) / limits.PRODUCERS_MAX,
            "log tail": self._tail.bytes / self._tail._bytes_max,
            "job names": self._services.gate.multiplexer.jobs._rows / limits.JOB_NAMES_MAX,
            "routes": state.route_caches._cost / route_cache._COST_MAX,
            "failed logins": len(self._context.throttle) / limits.FAILED_LOGIN_TABLE_MAX,
            "polled queues": len(self._context.polls) / limits.QUEUES_MAX,
        }
        for name, reader in self._readers.items():
            shares[f"bodies of {name}"] = reader.cache_bytes / reader._cache_bytes_max
        for function in (split_principal, expressions._search, encoded_bytes, stored_column._cached_block):
            shares[function.__name__] = function.cache_info().currsize / function.cache_info().maxsize
        return shares


def _record_instances(cls: Any, instances: dict[type, Any], then: Callable[[], None] = lambda: None) -> None:
    original = cls.__init__

    def build(self: Any, *arguments: Any) -> None:
        original(self, *arguments)
        instances[cls] = self
        then()

    cls.__init__ = build


def _multiply_producers() -> None:
    put = Producers._put

    def put_copies(self: Producers, name: bytes, row: ProducerRow) -> None:
        for number in range(1, COPIES if name not in self.rows else 0):
            put(self, name + bytes([number]), copy.copy(row))
        put(self, name, row)

    Producers._put = put_copies  # type: ignore[method-assign]


def run(directory: Path) -> int:
    instances: dict[type, Any] = {}
    tasks: list[asyncio.Task[None]] = []

    def fill() -> None:
        caches = Caches(instances[MemberServices], instances[RecentEntries], directory)
        tasks[:] = [asyncio.create_task(caches.fill_and_report())]
        tasks[0].add_done_callback(asyncio.Task.result)  # The loop logs its exception.

    _multiply_producers()
    _record_instances(RecentEntries, instances)
    _record_instances(MemberServices, instances, lambda: asyncio.get_running_loop().add_signal_handler(FILL, fill))
    return main()


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv.pop(1))))
