"""The records of a job history, and the batches in its stream. They are stored, so only append fields."""

import zlib
from collections.abc import Sequence
from typing import Final, Literal, TypeAlias, get_args

from msgspec import Struct, msgpack

RunOutcome: TypeAlias = Literal["done", "retried", "failed", "unknown"]
OUTCOMES: Final = get_args(RunOutcome)
# Orders the messages of one job: its framework's retries, and how long it has waited for a worker that knows its name.
Copy: TypeAlias = tuple[int, int]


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
    outcome: RunOutcome = "unknown"  # Any ack is "done" here. A search applies the `RetryRecord`s.
    error: str = ""


class RetryRecord(Struct, array_like=True, gc=False):
    """A framework has published a retry, so the ack of the run before it is no success."""

    job_id: str
    copy: Copy
    at_ms: int
    error: str


class RecordBatch(Struct, array_like=True, gc=False):
    """One message of the stream. Its parts are compressed, and empty if they have no records."""

    runs: bytes
    retries: bytes
    count: int  # Of runs.


decode_batch: Final = msgpack.Decoder(RecordBatch).decode
decode_runs: Final = msgpack.Decoder(list[RunRecord]).decode
decode_retries: Final = msgpack.Decoder(list[RetryRecord]).decode


def encode_batch(records: Sequence[RunRecord | RetryRecord]) -> bytes:
    """Return the body of a message."""
    runs = [each for each in records if type(each) is RunRecord]
    retries = [each for each in records if type(each) is RetryRecord]
    return msgpack.encode(RecordBatch(_compress(runs), _compress(retries), len(runs)))


def _compress(records: Sequence[Struct]) -> bytes:
    return zlib.compress(msgpack.encode(records), 1) if records else b""


def decompress(part: bytes) -> bytes:
    """Return a part of a batch for its decoder. Texts stand in it as they are, so a search can skip the decoding."""
    return zlib.decompress(part) if part else msgpack.encode([])
