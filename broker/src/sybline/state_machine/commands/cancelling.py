"""Commands that cancel jobs. Their msgpack tags are 230 and 231."""

from typing import ClassVar, Literal, TypeAlias

from sybline.state_machine.commands.base import Caller, Command
from sybline.state_machine.versions import CANCELLED_JOBS, Stored


class FoundJob(Stored, frozen=True):
    """A message that the proposing member has read."""

    queue: str
    position: int  # Its message id.
    digest: bytes  # Of its job's id, or empty if it has none.
    has_framework: bool  # Its workers may have a result to store, and a chord to fail.
    holder: bytes = b""  # Of a job that was cancelled before, and is only to be stopped.
    fields_since: ClassVar = {"holder": CANCELLED_JOBS}


class CancelJobs(Command, frozen=True, tag=230):
    """Remove the messages of jobs, and stop their continuations (F-27)."""

    caller: Caller
    jobs: tuple[FoundJob, ...]
    digests: tuple[bytes, ...]  # Ids and stamps that are cancelled even if none of `jobs` has them.
    terminate: bool
    since = CANCELLED_JOBS


class ClaimCancelled(Command, frozen=True, tag=231):
    """Claim all of these cancelled orphans or none, or end their claims (N-13)."""

    caller: Caller
    queue: str
    positions: tuple[int, ...]
    step: Literal["claim", "done", "release"]
    since = CANCELLED_JOBS


CancelCommand: TypeAlias = CancelJobs | ClaimCancelled
