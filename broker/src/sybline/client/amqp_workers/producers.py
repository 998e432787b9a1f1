"""Numbers the jobs that a process sends over AMQP, so that the cluster stores a resent one once (ADR-0064)."""

import os
import secrets

from sybline.amqp_codec.sequences import PRODUCER_BYTES, write_sequence
from sybline.client.amqp_workers.failover import is_follow_up
from sybline.jobs.follow_ups import FOLLOW_UP_PREFIX


class Producer:
    """A sequence of numbers. Its messages must be sent, and resent, in that order, so it has one user at a time."""

    def __init__(self, prefix: bytes = b"") -> None:
        self.process, self.prefix = os.getpid(), prefix
        self._id, self._sequence = prefix.hex() + secrets.token_hex(PRODUCER_BYTES - len(prefix)), 0

    def next_number(self) -> str:
        """Return the header for a message's first attempt, or for the first one after a rejection."""
        self._sequence += 1
        return write_sequence(self._id, self._sequence)


class ProducerPool:
    """Reuses producers, because the cluster remembers each for a day. It has as many as there were concurrent sends."""

    def __init__(self) -> None:
        self._idle: dict[bytes, list[Producer]] = {b"": [], FOLLOW_UP_PREFIX: []}

    def acquire(self) -> Producer:
        """Return a producer for the current send, which no other thread or process uses."""
        prefix = FOLLOW_UP_PREFIX if is_follow_up() else b""
        try:
            producer = self._idle[prefix].pop()
        except IndexError:
            return Producer(prefix)
        return producer if producer.process == os.getpid() else Producer(prefix)

    def release(self, producer: Producer) -> None:
        """Take back a producer none of whose messages will be sent again."""
        self._idle[producer.prefix].append(producer)
