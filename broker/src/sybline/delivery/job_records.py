"""The records of a job history, and the batches in its stream. They are stored, so only append fields."""

from collections.abc import Iterable, Iterator, Sequence
from compression import zstd
from itertools import pairwise
from typing import Final, Literal, TypeAlias, get_args

from msgspec import Raw, Struct, msgpack

RunOutcome: TypeAlias = Literal["done", "retried", "failed", "unknown", "cancelled"]
OUTCOMES: Final = get_args(RunOutcome)
# Orders the messages of one job: its framework's retries, and how long it has waited for a worker that knows its name.
Copy: TypeAlias = tuple[int, int]
# Orders the runs of a history: a log time, the offset of the batch, and the number within that.
Place: TypeAlias = tuple[int, int, int]
# The error of a run that is `unknown` although it was acked. Searches compare it with stored records.
ACKED_BLINDLY: Final = "taskiq acks a job over AMQP whether it has succeeded or failed; use sybline.taskiq"


class RunRecord(Struct, array_like=True, gc=False):
    """One delivery of a job. Times are Unix times."""

    job: str
    job_id: str
    group: str
    worker: str
    copy: Copy
    failures: int  # The failed attempts of this message before this one.
    due_ms: int  # It is 0 for a redelivery.
    started_ms: int
    ended_ms: int = 0
    outcome: RunOutcome = "unknown"  # The ack of a retried run is "done" here. A search applies the `RetryRecord`s.
    error: str = ""


class RetryRecord(Struct, array_like=True, gc=False):
    """A framework has published a retry, so the ack of the run before it is no success."""

    job_id: str
    copy: Copy
    at_ms: int
    error: str


class RecordBatch(Struct, array_like=True, gc=False, tag=0):
    """The message that a member appends. Its parts are compressed, and empty if they have no records."""

    runs: bytes
    retries: bytes
    count: int  # Of runs.


class Chunk(Struct, array_like=True, gc=False):
    """The records of consecutive batches. It knows where each has stood, so that a merge changes no search's order."""

    records: RecordBatch
    offset: int
    end: int  # The offset behind its last batch.
    first_ms: int  # The log times at which its first and its last batch were appended.
    last_ms: int
    origins: bytes = b""  # Three compressed columns: each batch's step in time and in offset, and its number of runs.

    def list_places(self) -> Iterator[Place]:
        """Yield the place of each run, with the log time of its batch."""
        columns = _decode_origins(decompress(self.origins)) if self.origins else ([0], [0], [self.records.count])
        at_ms, offset = self.first_ms, self.offset
        for step_ms, step, count in zip(*columns, strict=True):
            at_ms, offset = at_ms + step_ms, offset + step
            for number in range(count):
                yield at_ms, offset, number


class MergedBatches(Struct, array_like=True, gc=False, tag=1):
    """The message that replaces the batches of a segment."""

    chunks: list[Chunk]


_decode_message: Final = msgpack.Decoder(RecordBatch | MergedBatches).decode
_decode_origins: Final = msgpack.Decoder(tuple[list[int], list[int], list[int]]).decode
_split_records: Final = msgpack.Decoder(list[Raw]).decode  # This keeps the fields that a later release has appended.
decode_runs: Final = msgpack.Decoder(list[RunRecord]).decode
decode_retries: Final = msgpack.Decoder(list[RetryRecord]).decode


def encode_batch(records: Sequence[RunRecord | RetryRecord]) -> bytes:
    """Return the body of a message."""
    runs = [each for each in records if type(each) is RunRecord]
    retries = [each for each in records if type(each) is RetryRecord]
    return msgpack.encode(RecordBatch(_compress(runs), _compress(retries), len(runs)))


def decode_chunks(body: memoryview, offset: int, at_ms: int) -> list[Chunk]:
    """Return the records of a message, given its offset and its log time."""
    message = _decode_message(body)
    if isinstance(message, MergedBatches):
        return message.chunks
    return [Chunk(message, offset, offset + 1, at_ms, at_ms)]


def join_chunks(batches: Sequence[Chunk]) -> Chunk:
    """Return one chunk for several that have one batch each."""
    first, last, records = batches[0], batches[-1], [each.records for each in batches]
    pairs, counts = list(pairwise([first, *batches])), [each.count for each in records]
    steps_ms = [later.first_ms - earlier.first_ms for earlier, later in pairs]
    steps = [later.offset - earlier.offset for earlier, later in pairs]
    joined = RecordBatch(_join(each.runs for each in records), _join(each.retries for each in records), sum(counts))
    return Chunk(joined, first.offset, last.end, first.first_ms, last.last_ms, _compress([steps_ms, steps, counts]))


def _join(parts: Iterable[bytes]) -> bytes:
    return _compress([record for part in parts if part for record in _split_records(decompress(part))])


def _compress(records: Sequence[object]) -> bytes:
    return zstd.compress(msgpack.encode(records), level=1) if records else b""


def decompress(part: bytes) -> bytes:
    """Return a part of a batch for its decoder. Texts stand in it as they are, so a search can skip the decoding."""
    return zstd.decompress(part) if part else msgpack.encode([])
