"""Standard input and output for `publish` and `consume`, without blocking the event loop.

Pipes buffer 64 KiB, so a successful write does not mean that the next program has the message. Therefore only one body
at a time is in the pipe, and it counts as read when the pipe is empty again. Terminals and files accept it at once.
"""

import asyncio
import fcntl
import os
import select
import stat
import struct
import termios
from collections.abc import AsyncIterator
from typing import Final

from sybline import limits
from sybline.cli.member_client import CommandFailed
from sybline.client.retries import backoff_s
from sybline.util.operating_system import IS_LINUX

_SPINS: Final = 50  # a reader that waits for its input takes a body within microseconds …
_PAUSE_S = 0.001, 0.05  # … and a slower one is checked less and less often
_GONE: Final = select.POLLERR | select.POLLHUP | select.POLLNVAL


class OutputWriter:
    """Writes message bodies to a file descriptor, and waits until the other end has read them."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._events = select.poll()
        self._events.register(descriptor, select.POLLOUT)
        self._count_unread = _find_unread_ioctl(os.fstat(descriptor).st_mode)

    async def deliver(self, body: bytes) -> None:
        """Write a body and return when the reader has read all of it.

        It never blocks for long, because each write is no larger than the free space in the pipe.

        Raises:
            BrokenPipeError: the reader exited before it had read everything.
            OSError: the write failed, for example on a full disk.
        """
        rest = memoryview(body)
        while rest:
            await self._wait_until_writable()
            written = os.write(self._descriptor, rest[: select.PIPE_BUF])
            rest = rest[written:]
        await self._wait_until_empty()

    async def _wait_until_writable(self) -> None:
        backoff = _Backoff()
        while not self._events.poll(0):  # an error counts as room: the write reports it
            await backoff.next()

    async def _wait_until_empty(self) -> None:
        backoff = _Backoff()
        while True:
            has_gone = any(event & _GONE for _, event in self._events.poll(0))  # poll first: it may read, then exit
            if not self._has_unread():
                return
            if has_gone:
                raise BrokenPipeError
            await backoff.next()

    def _has_unread(self) -> bool:
        if self._count_unread is None:
            return False
        [unread] = struct.unpack("i", fcntl.ioctl(self._descriptor, self._count_unread, bytes(4)))
        return bool(unread)


class _Backoff:
    """Exponential backoff for polling whether the other end of the pipe has read the output."""

    def __init__(self) -> None:
        self._spins = _SPINS
        self._pauses = 0

    async def next(self) -> None:
        if self._spins:
            self._spins -= 1
            await asyncio.sleep(0)
            return
        await asyncio.sleep(backoff_s(self._pauses, _PAUSE_S))
        self._pauses += 1


def _find_unread_ioctl(mode: int) -> int | None:
    """Return the ioctl that counts unread bytes for a file of this `st_mode`, or None if there is no such ioctl.

    Only Linux counts them at the writing end. Elsewhere a body counts as read once it is written.
    """
    if not IS_LINUX:
        return None
    if stat.S_ISFIFO(mode):
        return termios.FIONREAD
    return termios.TIOCOUTQ if stat.S_ISSOCK(mode) else None


# --- standard input ---

_READ_BYTES: Final = 1 << 16


async def read_lines(descriptor: int) -> AsyncIterator[bytes]:
    """Yield each line without its line feed, as soon as it is complete.

    Raises:
        CommandFailed: the input cannot be read, or a line is longer than any message may be.
    """
    begun: list[bytes] = []  # parts of a line that has not ended yet
    size = 0
    while chunk := await _read_when_ready(descriptor):
        *ended, rest = chunk.split(b"\n")
        for line in ended:
            yield b"".join((*begun, line))
            begun, size = [], 0
        begun.append(rest)
        size += len(rest)
        if size > limits.BODY_BYTES_MAX:
            raise CommandFailed(f"a line of the input is longer than {limits.BODY_BYTES_MAX} bytes")
    yield b"".join(begun)


async def _read_when_ready(descriptor: int) -> bytes:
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
