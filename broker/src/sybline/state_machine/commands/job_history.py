"""The commands with which members write job histories (Q-20)."""

from typing import ClassVar, Literal, TypeAlias

from sybline.state_machine.commands.messages import Enqueue
from sybline.state_machine.versions import JOB_HISTORY, Stored

GapKind: TypeAlias = Literal["unflushed", "alarm", "not_stored", "several"]


class HistoryGap(Stored, frozen=True):
    """A period, in Unix time, of which a job history may lack records.

    An "unflushed" gap stands for the records in the memory of a process. That process replaces it with each append, so
    it stays only after a crash.
    """

    kind: GapKind
    member: int
    process: int
    since_ms: int
    until_ms: int


class RecordJobRuns(Enqueue, frozen=True, tag=240):
    """Append batches of records, one message each. It is a publish only so that the log keeps its bodies."""

    streams: tuple[int, ...] = ()  # The number of each batch's stream.
    process: int = 0
    flushed: tuple[int, ...] = ()  # The streams in which the "unflushed" gap of this process ends.
    gaps: tuple[tuple[int, HistoryGap], ...] = ()  # New ones, with the numbers of their streams.
    since = JOB_HISTORY
    fields_since: ClassVar = dict.fromkeys(("streams", "process", "flushed", "gaps"), JOB_HISTORY)


class MergeJobRuns(Enqueue, frozen=True, tag=241):
    """Replace the batches in a closed segment of a job history with one message that has all their records."""

    stream: int = 0
    offset: int = 0  # These two identify the segment.
    batches: int = 0
    since = JOB_HISTORY
    fields_since: ClassVar = dict.fromkeys(("stream", "offset", "batches"), JOB_HISTORY)
