"""The random values of a session: its token, and its consumer identity.

They come from the system's cryptographic source of random numbers. Only hashes of tokens are stored. A token itself is
never stored and never logged.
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


def is_like_token(text: str) -> bool:
    """Return whether `new_token` may have returned this text."""
    return _TOKEN.fullmatch(text) is not None


def hash_token(token: str) -> bytes:
    """Return the SHA-256 of a token, which the log has in its place. A token of 122 random bits needs no slow hash."""
    return hashlib.sha256(token.encode()).digest()


def new_consumer() -> bytes:
    """Return a new consumer identity: CONSUMER_BYTES random bytes, never sent to clients."""
    return secrets.token_bytes(CONSUMER_BYTES)
