"""The ids of a consumer that resumes: those of its sessions, or the fencing tokens of a named reader (ADR-0040).

An id has three parts: the lineage, which all RPCs of the consumer share, the generation, and the member process.
"""

from hashlib import sha256
from typing import Final

_LINEAGE_BYTES: Final = 6
_GENERATION: Final = slice(_LINEAGE_BYTES, _LINEAGE_BYTES + 2)
_GENERATIONS: Final = 1 << 16
ATTEMPTS_MAX: Final = _GENERATIONS // 2 - 1  # Generations wrap around, so only this many can be ordered.


def derive(account: str, queue: str, subscription: str) -> bytes:
    """Return the lineage of a consumer. It depends on the user, so that no client can choose another user's."""
    return sha256(ascii((account, queue, subscription)).encode()).digest()[:_LINEAGE_BYTES]


def of(consumer: bytes) -> bytes:
    """Return the lineage of an id."""
    return consumer[:_LINEAGE_BYTES]


def successor(former: bytes, attempt: int) -> bytes:
    """Return the lineage and the generation of an attempt to resume a session."""
    return of(former) + ((int.from_bytes(former[_GENERATION]) + attempt) % _GENERATIONS).to_bytes(2)


def precedes(earlier: bytes, later: bytes) -> bool:
    """Return whether an id is an earlier one of the same consumer. A delayed attempt must not undo a later one."""
    distance = (int.from_bytes(later[_GENERATION]) - int.from_bytes(earlier[_GENERATION])) % _GENERATIONS
    return of(earlier) == of(later) and 0 < distance <= ATTEMPTS_MAX
