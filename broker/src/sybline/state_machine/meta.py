"""The log entry metadata that command handlers receive, and the types that they return.

A handler is a function `decide_<command>(state, meta, command)` that validates a command without changing the state. If
nothing is to change, it returns the reply. Otherwise it returns an `Effect`: a function that applies the change, cannot
fail, and returns the reply (C-9).
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from msgspec import Struct

from sybline.state_machine.replies import AnyReply


class Meta(Struct, frozen=True):
    """The metadata of a log entry, which is the same on every member and is passed to command handlers."""

    index: int  # The Raft log index, strictly increasing.
    term: int
    now_ms: int  # Log time, stamped by the leader. Handlers never see it decrease.
    origin: int = 0  # The proposing process, or 0 if the command is not deduplicated.
    sequence: int = 0  # Increases per origin.
    answered_below: int = 0  # the origin no longer waits for replies to smaller sequences
    first_number: int = 0  # The number of the command's first message in its entry, if that is a batch.


class TermStart(Struct, array_like=True, frozen=True):
    """The first command of a term.

    After a rollback of all disks, the log repeats terms and indexes. It does not repeat this command, whose origin is
    random. A command of the leader has no origin, so its random sequence is stored instead.
    """

    index: int
    term: int
    now_ms: int
    origin: int


class LogGaps(Struct, array_like=True, frozen=True):
    """What forced recoveries have lost of the log; see `gaps/replay.py`."""

    entries: int
    replayed_term: int  # While the entries after a gap are replayed, the term of the last one. Otherwise 0.
    first_queue: int  # Meanwhile, queue numbers from this one on may have meant other queues.


NO_GAPS: Final = LogGaps(0, 0, 0)
Effect: TypeAlias = Callable[[], AnyReply]
Decision: TypeAlias = AnyReply | Effect
