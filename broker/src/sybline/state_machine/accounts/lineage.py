"""Session ids and fencing tokens that identify one consumer across reconnects (ADR-0040).

An id has three parts: the lineage (a prefix that stays the same across reconnects), the generation (a counter of
reconnect attempts), and the id of the broker process that serves the consumer.

The session of an AMQP worker's connection has a token of two parts: the worker, and the number of the connection
(ADR-0071). Other tokens have other lengths.
"""

from collections.abc import Iterable
from hashlib import sha256
from typing import Final

_LINEAGE_BYTES: Final = 6
_GENERATION: Final = slice(_LINEAGE_BYTES, _LINEAGE_BYTES + 2)
_GENERATIONS: Final = 1 << 16
ATTEMPTS_MAX: Final = _GENERATIONS // 2 - 1  # Generations wrap around, so only this many can be ordered.
_WORKER_BYTES: Final = 20
_NUMBER_BYTES: Final = 4


def derive_consumer_id_prefix(account: str, queue: str, subscription: str) -> bytes:
    """Return the lineage (shared id prefix) of a consumer. It depends on the user, to prevent hijacking."""
    return sha256(ascii((account, queue, subscription)).encode()).digest()[:_LINEAGE_BYTES]


def consumer_id_prefix(consumer: bytes) -> bytes:
    """Return the lineage of an id: the prefix that stays the same across reconnects."""
    return consumer[:_LINEAGE_BYTES]


def resumed_id_prefix(former: bytes, attempt: int) -> bytes:
    """Return the id prefix (lineage and generation) for an attempt to resume the session `former`."""
    return consumer_id_prefix(former) + ((int.from_bytes(former[_GENERATION]) + attempt) % _GENERATIONS).to_bytes(2)


def is_older_id_of_same_consumer(earlier: bytes, later: bytes) -> bool:
    """Return whether `earlier` is an older session id of the same consumer as `later`."""
    distance = (int.from_bytes(later[_GENERATION]) - int.from_bytes(earlier[_GENERATION])) % _GENERATIONS
    return consumer_id_prefix(earlier) == consumer_id_prefix(later) and 0 < distance <= ATTEMPTS_MAX


def derive_worker(user: str, vhost: int, secret: str) -> bytes:
    """Return what the tokens of a worker's connections share. It depends on the user, to prevent hijacking."""
    return sha256(ascii((user, vhost, secret)).encode()).digest()[:_WORKER_BYTES]


def with_connection_number(worker: bytes, number: int) -> bytes:
    """Return the token of a worker's connection. `worker` may also be the token of another one."""
    return worker[:_WORKER_BYTES] + (number % (1 << 8 * _NUMBER_BYTES)).to_bytes(_NUMBER_BYTES)


def find_worker(tokens: Iterable[bytes]) -> bytes:
    """Return the worker of a session with these tokens, or b"" if it is no worker's connection."""
    return next((each[:_WORKER_BYTES] for each in tokens if len(each) == _WORKER_BYTES + _NUMBER_BYTES), b"")
