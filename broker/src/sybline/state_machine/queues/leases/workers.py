"""Groups consumers into workers: the client processes whose messages are lost together (N-11, ADR-0060)."""

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from msgspec import msgpack

from sybline.state_machine import versions
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.queues.leases import requeuing
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.state import State

_CONSUMERS_MAX: Final = 256  # Beyond this, each consumer of a worker is judged by itself, to bound a command's work.


def isolates_suspects(state: State, queue: Queue) -> bool:
    """Only where lost consumers can make a dead letter of a message is it worth holding any back."""
    has_limit = queue.has_dead_letter_target and requeuing.delivery_limit(state, queue) is not None
    return has_limit and state.version >= versions.SUSPECTS


def identify_by_login(state: State, login: bytes) -> bytes:
    """Return the worker of a client's session. A name like `celery@host` joins the connections of a host."""
    session = state.sessions.get(login)
    if session is None or (connection := session.connection) is None or "@" not in connection.client:
        return login
    named = session.user, session.vhost, connection.address.rpartition(":")[0], connection.client
    return blake2b(msgpack.encode(named), digest_size=16).digest()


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
