"""The interface of all benchmarked brokers: a three-member cluster on loopback, queues and a minimal client."""

import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from sybline.tls.files import TlsFiles
from tests.bench.peers.table import Kind

MEMBERS = 3
PREFETCH = 10_000  # messages that a consumer may hold; the same for all brokers


class Publisher(Protocol):
    """A program's connection to a broker, for one queue."""

    async def publish(self, body: bytes) -> None:
        """Return once the broker has confirmed the message."""


class Program(Publisher, Protocol):
    """A publisher that also sends without waiting, and consumes."""

    async def publish_many(self, bodies: Iterable[bytes]) -> None:
        """Send without waiting for each confirm; return once the broker has confirmed all."""

    async def consume(self, handle: Callable[[bytes], bool]) -> None:
        """Acknowledge each message after `handle`. Return when `handle` returns False and the broker has all acks."""


@dataclass(frozen=True)
class Node:
    """A running member of any broker."""

    address: str  # host:port
    pid: int


class Broker(Protocol):
    """A cluster of one broker with the settings that were chosen for it."""

    title: str  # in the table
    kind: Kind
    protocol: str  # as the Go programs name it
    user: str
    password: str

    async def start(self, directory: Path, tls: TlsFiles | None = None) -> None:
        """Start all members with their data in `directory`; return once they serve.

        With `tls`, the traffic between members is encrypted too, and only the Go programs can publish and consume.
        """

    def stop(self) -> None:
        """End all members."""

    def pids(self) -> list[int]:
        """Return the processes of the members."""

    async def members(self) -> list[Node]:
        """Return the members. If the cluster has one leader for all queues, it comes first."""

    async def log_index(self) -> float | None:
        """Return how many log entries the cluster has applied, or None if it has no single log."""

    async def celery_url(self) -> str | None:
        """Return the broker URL, or None if Celery has no transport for this broker."""

    async def create_queue(self, queue: str) -> None:
        """Create an empty queue on all members."""

    async def delete_queue(self, queue: str) -> None:
        """Remove a queue with its messages."""

    def connect(self, queue: str) -> contextlib.AbstractAsyncContextManager[Program]:
        """Connect with the broker's Python client."""

    def connect_caller(self, queue: str) -> contextlib.AbstractAsyncContextManager[Publisher]:
        """Connect with a client that makes one call for each message."""

    async def address(self, queue: str) -> str:
        """Return where clients reach the member that leads the queue."""
