"""Measures, inside a member, how full its caches and tables are."""

import sys
from collections.abc import Iterator
from functools import _lru_cache_wrapper
from typing import Any, Final, TypeAlias

from sybline import limits
from sybline.auth import issuers, passwords
from sybline.delivery import bodies
from sybline.service import consumers
from sybline.state_machine import state as state_module
from sybline.state_machine.accounts import sessions
from sybline.state_machine.patterns import matcher
from sybline.state_machine.queues.routing import route_cache
from sybline.telemetry.job_counts import WINDOW_MINUTES
from tests.bench.plateau.caches import list_readers

Levels: TypeAlias = dict[str, tuple[int, int]]  # The size and the bound of each.
_UNUSED: Final = {"_infer_definition_cached"}  # Only the queues of earlier state versions need it.
# Of the tables that have a share of the memory, no load fills these. docs/sizing.md names them.
_LEFT_OUT: Final = {
    "timed unique keys",
    "group rate states",
    "schedules",
    "cached replies",
    "deleted unacked ranges",
    "cancellations",
    "orphans",
    "ended sessions",  # With Redis, these are the logouts.
}


def measure_levels(services: Any, tail: Any) -> Levels:
    context = services.api_context
    state = context.machine()._state
    minutes = sum(len(counts._minutes) for _, _, counts in services.gate.multiplexer.jobs.list_jobs())
    levels = {
        "producers": (len(state.producers), limits.PRODUCERS_MAX),
        "idempotency keys": (len(state.idempotency), limits.IDEMPOTENCY_KEYS_MAX),
        "remembered acks": (sum(len(each.scopes) for each in state.retries.rows.values()), limits.RETRY_IDS_MAX),
        "sessions": (len(state.sessions), limits.SESSIONS_MAX),
        "ends of connections": (len(state.sessions.end_reasons), sessions._END_REASONS_MAX),
        "log tail": (tail.bytes, tail._bytes_max),
        "job names": (services.gate.multiplexer.jobs._rows, limits.JOB_NAMES_MAX),
        "minutes of job figures": (minutes, limits.JOB_NAMES_MAX * WINDOW_MINUTES),
        "routes": (state.route_caches._cost, route_cache._COST_MAX),
        "expressions": (matcher._programs._weight, matcher._CACHED_WEIGHT_MAX),
        "permission checks": (len(state.permitted), state_module._PERMITTED_MAX),
        "principals": (len(state.accounts._scopes), limits.CACHED_PRINCIPALS_MAX),
        "failed logins": (len(context.throttle), limits.FAILED_LOGIN_TABLE_MAX),
        "verified hashes": (len(context.hasher._verified), passwords._VERIFIED_MAX),
        "verified passwords": (len(services.gate.passwords._verified), limits.USERS_MAX),
        "pollers": (len(services.directory._pollers), consumers._POLLERS_MAX),
        "tokens": (len(context.tokens._cached), issuers._CACHED_MAX),
    }
    if context.stored_sessions is not None:
        levels["logouts"] = len(state.outside._ended), limits.ENDED_SESSIONS_MAX
    for name, reader in list_readers(services).items():
        levels[f"bodies of {name}"] = reader.cache_bytes, reader._cache_bytes_max
        levels[f"maps of {name}"] = reader._maps.bytes, reader._maps._bytes_max
        levels[f"unmapped entries of {name}"] = len(reader._wasted), bodies._WASTED_MAX
    for name in context.machine().table_sizes().keys() - _LEFT_OUT:
        levels.setdefault(name, (0, 1))  # A new table fails the benchmark until it is filled or listed.
    return levels | dict(_measure_function_caches())


def _measure_function_caches() -> Iterator[tuple[str, tuple[int, int]]]:
    """Yield every `lru_cache` of the member, so that a new one fails the benchmark until it is filled."""
    for module in [each for name, each in sys.modules.items() if name.startswith("sybline.")]:
        for each in vars(module).values():
            if type(each) is _lru_cache_wrapper and each.__module__ == module.__name__:
                info = each.cache_info()
                if info.maxsize and each.__name__ not in _UNUSED:
                    yield each.__name__, (info.currsize, info.maxsize)
