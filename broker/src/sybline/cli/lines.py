"""Reads lines from an input that may be slow, such as a terminal or another program."""

import asyncio
import os
from collections.abc import AsyncIterator
from typing import Final

from sybline import limits
from sybline.cli.member_client import CommandFailed

_READ_BYTES: Final = 1 << 16


async def read_lines(descriptor: int) -> AsyncIterator[bytes]:
    """Yield each line without its line feed, as soon as it is complete.

    Raises:
        CommandFailed: the input cannot be read, or a line is longer than any message may be.
    """
    begun: list[bytes] = []  # parts of a line that has not ended yet
    size = 0
    while chunk := await _read(descriptor):
        *ended, rest = chunk.split(b"\n")
        for line in ended:
            yield b"".join((*begun, line))
            begun, size = [], 0
        begun.append(rest)
        size += len(rest)
        if size > limits.BODY_BYTES_MAX:
            raise CommandFailed(f"a line of the input is longer than {limits.BODY_BYTES_MAX} bytes")
    yield b"".join(begun)


async def _read(descriptor: int) -> bytes:
    """Wait for input and read it. The event loop keeps running meanwhile, so that signals are handled."""
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(descriptor, is_readable.set)
    except PermissionError:  # a regular file: there is nothing to wait for
        return _read_now(descriptor)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(descriptor)
    return _read_now(descriptor)


def _read_now(descriptor: int) -> bytes:
    try:
        return os.read(descriptor, _READ_BYTES)
    except OSError as error:
        raise CommandFailed(f"standard input: {error.strerror}") from error
