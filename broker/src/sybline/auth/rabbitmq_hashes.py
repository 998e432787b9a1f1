"""RabbitMQ's password hashes: one round of a hash function over a 4-byte salt and the password.

They are cheap to brute-force, so an imported hash is replaced with a scrypt hash at the user's first login.
"""

import hashlib
from base64 import b64decode
from typing import Final

from sybline.state_machine.commands import PasswordHash

SCHEME_PREFIX: Final = "rabbitmq-"
SALT_BYTES: Final = 4
DIGEST_BYTES: Final = {"sha256": 32, "sha512": 64, "md5": 16}  # By hash function.
_ALGORITHM_PREFIX: Final = "rabbit_password_hashing_"


def build_hash(function: str, salt: bytes, digest: bytes) -> PasswordHash:
    """Return a hash in the format of the replicated state."""
    return PasswordHash(SCHEME_PREFIX + function, salt, 0, 0, 0, digest)


NO_PASSWORD: Final = build_hash("sha256", bytes(SALT_BYTES), bytes(DIGEST_BYTES["sha256"]))  # Nothing hashes to this.


def read_exported_hash(text: str, algorithm: str) -> PasswordHash:
    """Parse the `password_hash` of a user in an export. Without a `hashing_algorithm`, infer it from the length.

    Raises:
        ValueError: the hash is malformed or its algorithm is unknown. The message does not quote the hash.
    """
    if algorithm and algorithm.removeprefix(_ALGORITHM_PREFIX) not in DIGEST_BYTES:
        raise ValueError(f"its hashing_algorithm {algorithm} is not one of SHA-256, SHA-512 and MD5")
    try:
        raw = b64decode(text.strip(), validate=True)
    except ValueError as error:
        raise ValueError("its password_hash is not base64") from error
    for function, size in DIGEST_BYTES.items():
        if len(raw) == SALT_BYTES + size and algorithm.removeprefix(_ALGORITHM_PREFIX) in ("", function):
            return build_hash(function, raw[:SALT_BYTES], raw[SALT_BYTES:])
    raise ValueError(f"its password_hash does not have the length of {algorithm or 'SHA-256, SHA-512 or MD5'}")


def is_rabbitmq_hash(stored: PasswordHash) -> bool:
    """Return whether a hash is one of RabbitMQ's."""
    return stored.scheme.startswith(SCHEME_PREFIX) and stored.scheme.removeprefix(SCHEME_PREFIX) in DIGEST_BYTES


def compute_digest(password: bytes, like: PasswordHash) -> bytes:
    """Return the digest of a password with the function and the salt of a stored hash."""
    return hashlib.new(like.scheme.removeprefix(SCHEME_PREFIX), like.salt + password, usedforsecurity=False).digest()
