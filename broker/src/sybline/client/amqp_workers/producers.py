"""Numbers the jobs that a process sends over AMQP, so that the cluster stores a resent one once (ADR-0064)."""

import os
import secrets

from sybline.amqp_codec.sequences import PRODUCER_BYTES, write_sequence


class Producer:
    """A sequence of numbers. Its messages must be sent, and resent, in that order, so it has one user at a time."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._id, self._sequence = secrets.token_hex(PRODUCER_BYTES), 0

    def next_number(self) -> str:
        """Return the header for a message's first attempt, or for the first one after a rejection."""
        self._sequence += 1
        return write_sequence(self._id, self._sequence)


class ProducerPool:
    """Reuses producers, because the cluster remembers each for a day. It has as many as there were concurrent sends."""

    def __init__(self) -> None:
        self._idle: list[Producer] = []

    def acquire(self) -> Producer:
        """Return a producer that no other thread or process uses."""
        try:
            producer = self._idle.pop()
        except IndexError:
            return Producer()
        return producer if producer.process == os.getpid() else Producer()

    def release(self, producer: Producer) -> None:
        """Take back a producer none of whose messages will be sent again."""
        self._idle.append(producer)
