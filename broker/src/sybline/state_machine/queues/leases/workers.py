"""Lists the sessions and the leases of a worker, as `jobs/workers.py` defines one (N-11, ADR-0060)."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from sybline.jobs.workers import identify_worker
from sybline.state_machine import versions
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.queues.leases import requeuing
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.suspects import PROBATION_MS
from sybline.state_machine.state import State

_CONSUMERS_MAX: Final = 256  # Beyond this, each consumer of a worker is judged by itself, to bound a command's work.


class Running(NamedTuple):
    """A leased range that its worker may have started."""

    messages: int
    age_ms: int
    limit: int | None  # It is None unless they are suspects.
    is_survived: bool  # Their probation is over.


def isolates_suspects(state: State, queue: Queue) -> bool:
    """Only where lost consumers can make a dead letter of a message is it worth holding any back."""
    has_limit = queue.has_dead_letter_target and requeuing.delivery_limit(state, queue) is not None
    return has_limit and state.version >= versions.SUSPECTS


def identify_by_login(state: State, login: bytes) -> bytes:
    """Return the worker of a client's session."""
    session = state.sessions.get(login)
    if session is None or (connection := session.connection) is None:
        return login
    return identify_worker(connection.address, session.user, session.vhost, connection.client) or login


def identify(state: State, consumer: bytes, login: bytes = b"") -> bytes:
    """Return the worker of a consumer. `login` is the client's session, which counts until the consumer has its own."""
    session = state.sessions.get(consumer)
    return identify_by_login(state, login or consumer) if session is None else session.worker


def list_sessions(state: State, consumer: bytes, login: bytes = b"") -> list[Session]:
    """Return the sessions of a consumer's worker."""
    worker = identify(state, consumer, login)
    joined = state.sessions.joined_to(worker)
    ids = (worker, *joined) if len(joined) <= _CONSUMERS_MAX else (consumer,)
    return [session for each in ids if (session := state.sessions.get(each)) is not None]


def list_leases(state: State, sessions: Iterable[Session]) -> list[tuple[Queue, ConsumerLeases]]:
    """Return what sessions have in the queues that isolate suspects. The order differs between members."""
    return [
        (queue, holding)
        for session in sessions
        for queue in state.holders.get(session.consumer, {}).values()
        if (holding := queue.holdings[session.consumer]).messages and isolates_suspects(state, queue)
    ]


def without_held(state: State, queue: Queue, keys: Iterable[int]) -> list[int]:
    """Return the keys of leased ranges, except those that wait in their worker for an ETA."""
    eta_of, now_ms = (queue.suspects.etas_ms if queue.suspects else {}).get, state.now_ms
    return [key for key in keys if eta_of(key, 0) <= now_ms]


def read_running(state: State, queue: Queue, key: int) -> Running:
    """Describe the leased range at a key, which is not held."""
    span, suspects = queue.leased.at(key), queue.suspects
    assert span is not None
    age_ms = state.now_ms - max(span.since_ms, suspects.etas_ms.get(key, 0) if suspects else 0)
    limit, probation_ms = (suspects.allowance_of(key), suspects.probation_ms(key)) if suspects else (None, PROBATION_MS)
    return Running(span.count, age_ms, limit, age_ms >= probation_ms and state.version >= versions.PROBATION)


def list_running(state: State, leases: Iterable[tuple[Queue, ConsumerLeases]]) -> Iterator[Running]:
    """Yield the ranges among leases that may be running. The order differs between members."""
    for queue, holding in leases:
        for key in without_held(state, queue, holding.deadlines):
            yield read_running(state, queue, key)
