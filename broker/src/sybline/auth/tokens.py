"""Generates session tokens and consumer ids from the system's cryptographic random source.

Only the hash of a token is stored. The token itself is never stored or logged.
"""

import hashlib
import re
import secrets
import uuid
from typing import Final

CONSUMER_BYTES: Final = 16
_TOKEN: Final = re.compile("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}")


def new_token() -> str:
    """Return a new token: the text of a version 4 UUID, opaque to clients (wire contract §7)."""
    return str(uuid.uuid4())  # noqa: TID251 - the named edge


def has_token_format(text: str) -> bool:
    """Return whether a text has the format of a token."""
    return _TOKEN.fullmatch(text) is not None


def hash_token(token: str) -> bytes:
    """Return the SHA-256 that is stored in place of a token. With 122 random bits, a token needs no slow hash."""
    return hashlib.sha256(token.encode()).digest()


def new_consumer_id() -> bytes:
    """Return a new random consumer id of CONSUMER_BYTES bytes."""
    return secrets.token_bytes(CONSUMER_BYTES)
