"""Validates messages before publishing, because one invalid message can make a member reject its whole batch."""

import re
from collections.abc import Iterable
from typing import Final, TypeAlias

from sybline import limits
from sybline.client.errors import PublishError

Body: TypeAlias = bytes | bytearray | memoryview
_IDEMPOTENCY_KEY: Final = re.compile(f"[!-~]{{1,{limits.IDEMPOTENCY_KEY_BYTES_MAX}}}")


def to_bytes(body: Body) -> bytes:
    """Return a body as bytes. A buffer is copied, so the program may reuse it at once."""
    if not isinstance(body, bytes | bytearray | memoryview):
        raise TypeError(f"a body must be bytes, bytearray or memoryview, not {type(body).__name__}")
    return bytes(body)


def to_batch(bodies: Iterable[Body]) -> list[bytes]:
    """Return several bodies as bytes."""
    return [body if type(body) is bytes else to_bytes(body) for body in bodies]


def check_size(body_bytes: int, header_bytes: int = 0) -> int:
    """Return a message's size, or raise PublishError above the hard maximum. Members check the configured limit."""
    size = body_bytes + header_bytes
    if size > limits.BODY_BYTES_MAX:
        text = f"message of {size} bytes exceeds the largest configurable message size, {limits.BODY_BYTES_MAX} bytes"
        raise PublishError(text, "INVALID_ARGUMENT")
    return size


def check_idempotency_key(key: str) -> None:
    """Raise TypeError or ValueError if the idempotency key is invalid."""
    if not isinstance(key, str):
        raise TypeError(f"idempotency_key must be a string, not {type(key).__name__}")
    if not _IDEMPOTENCY_KEY.fullmatch(key):
        most = limits.IDEMPOTENCY_KEY_BYTES_MAX
        raise ValueError(f"idempotency_key must be 1 to {most} printable ASCII characters without spaces")


def check_key(key: str, exchange: str = "") -> None:
    """Raise an error if this is not a valid routing key. It may be empty only for a named exchange."""
    if not isinstance(key, str):
        raise TypeError(f"a routing key must be a string, not {type(key).__name__}")
    try:
        size = len(key.encode())
    except UnicodeEncodeError as error:
        raise PublishError(f"a routing key must be valid Unicode text: {key!a}", "INVALID_ARGUMENT") from error
    least = 0 if exchange else 1
    if not least <= size <= limits.QUEUE_NAME_BYTES_MAX:
        text = f"a routing key must be {least} to {limits.QUEUE_NAME_BYTES_MAX} bytes, not {size}"
        raise PublishError(text, "INVALID_ARGUMENT")
