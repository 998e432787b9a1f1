"""The header with which a publisher numbers its messages, so that a resent one is stored once (T-15).

It has a fixed size and is usually the last of its table. A member then removes it without parsing that a second time.
"""

import re
from typing import Final

SEQUENCE_HEADER: Final = "x-sybline-sequence"  # A capability has the same name.
PRODUCER_BYTES: Final = 16
_VALUE_BYTES: Final = 48
_HEAD: Final = bytes([len(SEQUENCE_HEADER)]) + SEQUENCE_HEADER.encode() + b"S" + _VALUE_BYTES.to_bytes(4)
_ENTRY: Final = re.compile(re.escape(_HEAD) + rb"([0-9a-f]{32}):(?!0{15})([0-9]{15})")
ENTRY_BYTES: Final = len(_HEAD) + _VALUE_BYTES


def write_sequence(producer: str, sequence: int) -> str:
    """Return the value of the header, for a producer's id in hexadecimal."""
    return f"{producer}:{sequence:015}"


def read_sequence(entry: bytes) -> tuple[bytes, int] | None:
    """Return the producer and the sequence number in an encoded entry of a table, or None if they are invalid."""
    found = _ENTRY.fullmatch(entry)
    return (bytes.fromhex(found[1].decode()), int(found[2])) if found else None
