"""The conservation checker for streams. Its rules come from streams.md, and it sees only what clients see.

Every reader sees each retained, confirmed message at the same offset, in order and without gaps.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.simulation.conservation.steps import LOST, UNEXPECTED, Finding


@dataclass
class Reading:
    """What one consumer has received."""

    start: int | None = None  # The offset that it asked for.
    name: str = ""  # Of a named reader.
    offsets: list[int] = field(default_factory=list)


class StreamLedger:
    """One stream. Each message has a unique tag, and is published once."""

    def __init__(self, name: str, retention_bytes: float = math.inf) -> None:
        self.name, self._retention_bytes = name, retention_bytes
        self.tags: dict[int, str] = {}  # By offset.
        self._offsets: dict[str, int] = {}
        self._acked: dict[str, set[int]] = {}  # By named reader.
        self.deliveries = self.resumptions = 0

    def note_delivery(self, reading: Reading, offset: int, tag: str) -> None:
        """Raise a `Finding` unless a delivery agrees with all earlier ones."""
        self.deliveries += 1
        if self.tags.setdefault(offset, tag) != tag:
            raise self._finding(UNEXPECTED, f"offset {offset} was {self.tags[offset]}, and is {tag}")
        if self._offsets.setdefault(tag, offset) != offset:
            raise self._finding(UNEXPECTED, f"{tag} is at the offsets {self._offsets[tag]} and {offset}")
        expected = reading.offsets[-1] + 1 if reading.offsets else reading.start
        if expected is not None and offset < expected:
            raise self._finding(UNEXPECTED, f"a reader got offset {offset} instead of {expected}")
        if self._retention_bytes == math.inf:  # Otherwise, trimming may have overtaken the reader.
            if expected is not None and offset > expected:
                raise self._finding(LOST, f"a reader got offset {offset} instead of {expected}")
            if reading.name and not reading.offsets:
                self._check_resumption(reading.name, offset)
        reading.offsets.append(offset)

    def note_ack(self, reading: Reading, offset: int) -> None:
        self._acked.setdefault(reading.name, set()).add(offset)

    def _check_resumption(self, name: str, offset: int) -> None:
        self.resumptions += offset > 0
        if skipped := set(range(offset)) - self._acked.get(name, set()):
            raise self._finding(LOST, f"the reader {name} resumed at {offset}, and never acked {min(skipped)}")

    def check_whole(self, reading: Reading, stored: Sequence[tuple[str, int]]) -> None:
        """Check a reading from `first` to the end against the tags and sizes of all that has entered, in order."""
        first = reading.offsets[0]
        if [self.tags[each] for each in reading.offsets] != [tag for tag, _ in stored[first:]]:
            raise self._finding(LOST, f"its {len(reading.offsets)} messages from {first} on are not those that entered")
        if first and sum(size for _, size in stored[first - 1 :]) <= self._retention_bytes:
            raise self._finding(LOST, f"offset {first - 1} is within the retention, and gone")

    def check_publisher(self, sent: Sequence[str], confirmed: set[str]) -> None:
        """After a whole reading, check the messages of one channel: the confirmed ones are there, and all in order."""
        if missing := confirmed.intersection(sent) - self._offsets.keys():
            raise self._finding(LOST, f"{min(missing)} was confirmed")
        offsets = [self._offsets[tag] for tag in sent if tag in self._offsets]
        if offsets != sorted(offsets):
            raise self._finding(UNEXPECTED, f"the messages after {sent[0]} are out of order")

    def _finding(self, kind: str, text: str) -> Finding:
        return Finding(kind, f"stream {self.name}: {text}")
