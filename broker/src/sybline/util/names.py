"""Fits generated names into a limit."""

from hashlib import blake2b


def shorten_name(name: str, bytes_max: int) -> str:
    """Return the name, or if it is too long, its beginning and a hash. Results are stored, so this must not change."""
    if len(encoded := name.encode()) <= bytes_max:
        return name
    digest = blake2b(encoded, digest_size=8).hexdigest()
    return encoded[: bytes_max - len(digest)].decode(errors="ignore") + digest
