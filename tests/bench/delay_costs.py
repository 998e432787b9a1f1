"""What delayed messages at distinct times cost the state machine: memory, and the longest pauses of the event loop.

python -m tests.bench.delay_costs MESSAGES DIRECTORY     the figures, as JSON
"""

import gc
import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    AnyCommand,
    Caller,
    DeleteQueue,
    DeliveryOptions,
    EnqueueFrame,
    EnqueueRun,
    Purge,
    RaiseVersion,
    Tick,
)
from sybline.state_machine.replies import AnyReply
from sybline.storage.checkpoints.checkpoint import NO_CHECKPOINT
from sybline.storage.checkpoints.checkpoint_store import CheckpointStore
from sybline.storage.files import RealFiles
from sybline.util.process import release_free_memory
from tests.bench.checkpoints import OWNER, Cost, Filler, Timed, checkpoint, rss_bytes
from tests.bench.report import MIB

FRAME = limits.MARKED_ROWS_MAX
FIRST_DUE_MS = 1_000_000  # Log time advances by 1 ms with each entry, so nothing is due while the queue is filled.
STRIDE = 7_919_993  # A prime: its multiples visit all due times in a scattered order, and need no table.
DUE_SHARE = 0.05  # of the messages, which Ticks make ready


@dataclass
class Costs:
    """The figures of one run."""

    bytes_per_message: float
    longest_s: dict[str, tuple[float, float]]  # by operation: elapsed, and CPU time, as others may use this machine


def delayed_frames(
    caller: Caller, first_ms: int, messages: int, body_bytes: int, *, is_mixed: bool = False
) -> Iterator[EnqueueFrame]:
    """Yield frames of messages that are due at distinct times, 1 ms apart. `is_mixed` adds up to 6 bytes to each."""
    runs = tuple(EnqueueRun(0, 1, body_bytes + is_mixed * number % 7) for number in range(FRAME))
    bodies = memoryview(bytes(sum(run.size_bytes for run in runs)))
    for start in range(0, messages, FRAME):
        dues_ms = [first_ms + number * STRIDE % messages for number in range(start, start + FRAME)]
        marks = tuple(DeliveryOptions(deliver_at_ms=due_ms) for due_ms in dues_ms)
        yield EnqueueFrame(caller, ("key",), runs, bodies, True, delivery_options=marks)


class TimedFiller(Filler):
    """Notes the longest apply of each type of command."""

    def __init__(self) -> None:
        self.costs: defaultdict[type, Cost] = defaultdict(Cost)
        super().__init__()
        self.apply(RaiseVersion(versions.KNOWN))

    def apply(self, command: AnyCommand) -> AnyReply:
        """Apply the next entry."""
        with Timed(self.costs[type(command)]):
            return super().apply(command)

    def schedule(self, messages: int) -> None:
        """Publish small delayed messages."""
        for frame in delayed_frames(self.root, self.machine.now_ms + FIRST_DUE_MS, messages, 8):
            self.apply(frame)
        assert self.machine.queue("q").scheduled == messages

    def make_due(self, messages: int) -> None:
        """Let the time pass in which so many messages are due, and tick until they are ready."""
        self.index += FIRST_DUE_MS + messages
        for _ in range(messages):
            self.apply(Tick())
            if self.machine.queue("q").ready >= messages:
                return
        raise AssertionError("the ticks have not made the due messages ready")


def measure(messages: int, directory: Path) -> Costs:
    """Return the figures, in a process that does nothing else. `messages` is a multiple of FRAME."""
    gc.disable()  # otherwise its time would count as that of a measured part
    filler = TimedFiller()
    filler.schedule(FRAME)  # so that what the first frame allocates once does not count
    filler.apply(Purge(filler.root, "q"))
    release_free_memory()
    before = rss_bytes()
    filler.schedule(messages)
    release_free_memory()
    bytes_per_message = (rss_bytes() - before) / messages
    store = CheckpointStore(RealFiles(), directory, OWNER, NO_CHECKPOINT, file_bytes=32 * MIB)
    first = checkpoint(store, filler)
    filler.make_due(int(messages * DUE_SHARE))
    second = checkpoint(store, filler)
    filler.apply(Purge(filler.root, "q"))
    filler.schedule(messages)
    filler.apply(DeleteQueue(filler.root, "q"))
    costs = {
        f"publish of {FRAME:,}": filler.costs[EnqueueFrame],
        "tick": filler.costs[Tick],
        "slice of the first checkpoint": first,
        "slice of a later checkpoint": second,
        "purge": filler.costs[Purge],
        "queue deletion": filler.costs[DeleteQueue],
    }
    return Costs(bytes_per_message, {name: (cost.slice_s, cost.slice_cpu_s) for name, cost in costs.items()})


if __name__ == "__main__":
    print(json.dumps(asdict(measure(int(sys.argv[1]), Path(sys.argv[2])))))
