"""The commands that store and forget the results of jobs (ADR-0081)."""

from typing import ClassVar

from sybline.state_machine.commands.base import Caller, Command
from sybline.state_machine.commands.messages import Enqueue
from sybline.state_machine.versions import RESULTS, Stored


class ResultWrite(Stored, frozen=True):
    """All of a result but its value. `NewResult` in results.proto explains the fields."""

    queue: str
    hashed: bytes
    rank: int
    ttl_ms: int
    origin: int
    keeps_first: bool
    counter: bytes  # The hash of its name, or empty.
    add: int


class StoreResults(Enqueue, frozen=True, tag=152):
    """Store results, one message each. It is a publish so that the log keeps the values."""

    results: tuple[ResultWrite, ...] = ()
    since = RESULTS
    fields_since: ClassVar = {"results": RESULTS}


class ForgetResults(Command, frozen=True, tag=153):
    """Delete the results and counters with these hashes, in the queues that the caller may use."""

    caller: Caller
    hashes: tuple[bytes, ...]
    since = RESULTS
