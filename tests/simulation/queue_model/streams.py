"""The retention of a stream, from docs/reference/streams.md. `tests/simulation/conservation` checks its readers."""

from dataclasses import dataclass, field

from sybline.state_machine.declared.stored_options import QueueFeatures

STREAM = "stream"


@dataclass
class Stream:
    options: QueueFeatures
    entered: list[tuple[int, int]] = field(default_factory=list)  # The time and size of each offset, one per commit.
    first_offsets: range = range(1)  # It deletes whole segments, whose ends the manual leaves open.

    def append(self, timer_ms: int, size: int) -> None:
        self.entered.append((max([timer_ms, *(at_ms for at_ms, _ in self.entered)]), size))

    def trim(self, timer_ms: int) -> None:
        """A message may go once it is outside the retention, and must go when it is a sixteenth beyond that."""
        age_ms, size = self.options.retention_ms, self.options.retention_bytes
        may = must = self.first_offsets.start
        for offset, (at_ms, _) in enumerate(self.entered):
            newer = self.entered[offset + 1 :]
            if 0 < age_ms <= timer_ms - at_ms or (0 < size <= sum(n for _, n in newer) and timer_ms - at_ms >= 1_000):
                may = max(may, offset + 1)
            settled = [n for then_ms, n in newer if timer_ms - then_ms >= 1_000]
            if 0 < age_ms * 17 / 16 <= timer_ms - at_ms or 0 < size * 17 / 16 <= sum(settled) - max(settled, default=0):
                must = max(must, offset + 1)
        self.first_offsets = range(must, may + 1)
