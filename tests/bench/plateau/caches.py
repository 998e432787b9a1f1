"""Fills, inside a member, the local caches that clients would need hours or days for. Each gets new keys every time."""

import asyncio
import copy
import itertools
import secrets
import sys
from array import array
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from sybline import limits
from sybline.auth import passwords
from sybline.definitions.steps.behaviour import derive_behaviour
from sybline.delivery import bodies, entry_maps
from sybline.delivery.entry_bodies import EntryBodies
from sybline.replication.calls.codec import encode_request
from sybline.service.message_content import _encode_if_verbatim
from sybline.state_machine import state as state_module
from sybline.state_machine.accounts import expressions, sessions
from sybline.state_machine.commands import Caller, Enqueue, EnqueueRun
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.patterns import matcher
from sybline.state_machine.queues.leases.response_capacity import encoded_bytes
from sybline.state_machine.queues.routing import route_cache
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, split_principal
from sybline.state_machine.vhosts.policies import PolicyMatch
from sybline.storage.cold import stored_column
from sybline.storage.files import RealFiles
from sybline.telemetry import job_counts
from sybline.util.binary import NUMBERS, column_bytes

_MAPPED_MESSAGES: Final = 2_000
_PER_TURN: Final = 200
_BLOCKS_PER_INDEX: Final = 32
_DURATIONS_MS: Final = (20, 80, 400)
_unused_indexes = itertools.count(-1, -1)  # No entry of the log has them.


def _new_names(count: int) -> Iterator[str]:
    return (secrets.token_hex(16) for _ in range(count))


def _replace_oldest(table: dict[Any, Any], most: int, key: object, value: object = None) -> None:
    table[key] = value
    if len(table) > most:
        del table[next(iter(table))]


def list_readers(services: Any) -> dict[str, Any]:
    return {"queues": services.bodies, "streams": services.streams.bodies, "scans": services.scanner.bodies}


class Caches:
    """The caches of this process."""

    def __init__(self, services: Any, directory: Path) -> None:
        self._services, self._context, self._directory = services, services.api_context, directory

    async def fill(self) -> None:
        state, context = self._context.machine()._state, self._context

        def cache_principal(name: str) -> None:
            split_principal(name)
            # A full cache would be emptied by the next keyed publish.
            _replace_oldest(state.accounts._scopes, limits.CACHED_PRINCIPALS_MAX - 8, name, name[:12])

        def verify_password(name: str) -> None:
            _replace_oldest(context.hasher._verified, passwords._VERIFIED_MAX, name.encode())
            verified = (1, 1, False), (name.encode(),)
            _replace_oldest(self._services.gate.passwords._verified, limits.USERS_MAX, name, verified)

        def end_connection(name: str) -> None:
            _replace_oldest(state.sessions.end_reasons, sessions._END_REASONS_MAX, bytes.fromhex(name), "")

        def compare_definition(name: str) -> None:
            derive_behaviour(QueueDefinition().with_options({"max_messages": int(name[:7], 16) + 1}), PolicyMatch())

        steps: list[tuple[int, Callable[[Any], object]]] = [
            (limits.FAILED_LOGIN_TABLE_MAX, lambda name: context.throttle.failed(name, "127.0.0.1", name)),
            (derive_behaviour.cache_info().maxsize, compare_definition),
            (limits.CACHED_PRINCIPALS_MAX, cache_principal),
            (_encode_if_verbatim.cache_info().maxsize, _encode_if_verbatim),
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
        await self._fill_job_minutes()
        self._fill_index_blocks()
        for reader in list_readers(self._services).values():
            self._fill_maps(reader)
        for name in _new_names(state_module._PERMITTED_MAX - len(state.permitted)):  # Most commands empty it.
            state.cache_permission_check((name, "queue"), (name, None))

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

    async def _fill_job_minutes(self) -> None:
        """Give each job name an hour in which it has run every minute."""
        for _, _, counts in list(self._services.gate.multiplexer.jobs.list_jobs()):
            if len(counts._minutes) < 0.95 * job_counts.WINDOW_MINUTES:
                counts._minutes.clear()
                counts._before_hour = counts._before_minute
                now = self._context.clock.wall_ms() // job_counts.MINUTE_MS
                for minute in range(now - job_counts.WINDOW_MINUTES, now):
                    counts.totals[job_counts.ACKED] += len(_DURATIONS_MS)
                    for at, duration_ms in itertools.product((job_counts.WAIT, job_counts.RUN), _DURATIONS_MS):
                        job_counts.observe(counts.totals, at, duration_ms)
                    counts.end_minute(minute, now)
                await asyncio.sleep(0)

    def _fill_index_blocks(self) -> None:
        numbers = array(NUMBERS, [0]) * (_BLOCKS_PER_INDEX * stored_column.BLOCK_NUMBERS)
        (path := self._directory / "index").write_bytes(column_bytes(numbers))
        for _ in range(stored_column.CACHED_BLOCKS // _BLOCKS_PER_INDEX):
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
