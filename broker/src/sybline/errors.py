"""The exception tree of the broker.

    SyblineError
    ├── NotApplied            nothing happened and nothing will: a retry is safe
    │   ├── NoLeader          no leader is known or reachable
    │   ├── Behind            this member has not applied all entries that a read must see
    │   ├── DataDamaged       this member has no good copy of what a read needs, until it is repaired
    │   ├── Overloaded        a bound was reached before proposing
    │   │   ├── HashingOverloaded   too many passwords wait to be hashed
    │   │   ├── DiskFull            the leader's log has no room
    │   │   └── UnknownToLeader     the leader's version has to be upgraded first
    │   ├── PublishBlocked    the cluster is new, or has a disk or memory alarm
    │   ├── NotProposed       the deadline passed, or shutdown began, before proposing
    │   ├── MembersTooOld     some members do not know the command yet
    │   └── Unreachable       no member at this address proved its identity
    └── OutcomeUnknown        the command may or may not be applied
        └── DeadlinePassed    the deadline passed after proposing
    FailStop                  storage or an invariant is broken: the process must end (C-8)

Each class has the status code that a gRPC client gets (`status`, by its name), and says whether a blind retry is safe.
This module does not import gRPC: `api` maps the names to codes.
"""

from typing import ClassVar, Final

DISK_ADVICE: Final = "Check the disk and its file system, then start this member again."
# The `/readyz` response of a removed member starts with this.
REMOVED: Final = "this member was removed from the cluster"
DIVERGED: Final = "the state of this member differs from that of the majority"


class SyblineError(Exception):
    """The base of the errors that are returned to a caller."""

    status: ClassVar[str] = "INTERNAL"
    retry_safe: ClassVar[bool] = False


class NotApplied(SyblineError):
    """The command was not applied and never will be (G-2)."""

    status = "UNAVAILABLE"
    retry_safe = True


class NoLeader(NotApplied):
    """No leader could be reached in time (C-2)."""


class Behind(NotApplied):
    """The leader responded, but this member did not catch up with it in time."""


class DataDamaged(NotApplied):
    """This member's copy of a message or of a stream's index is damaged, and is not repaired yet (ADR-0034)."""


class Overloaded(NotApplied):
    """A capacity limit, named by `limit`, is reached. The caller may retry after `retry_after_s` (Z-6)."""

    def __init__(self, limit: str, *, retry_after_s: float = 1.0) -> None:
        super().__init__(f"limit reached: {limit}, retry in {retry_after_s:g} s")
        self.limit = limit
        self.retry_after_s = retry_after_s


class HashingOverloaded(Overloaded):
    """Too many passwords wait to be hashed (U-4), or there is no memory for a hash (Z-8)."""

    status = "RESOURCE_EXHAUSTED"


class DiskFull(Overloaded):
    """The leader's disk has no room for the log, not even for consumer commands (Z-5)."""

    status = "RESOURCE_EXHAUSTED"

    def __init__(self, member: int) -> None:
        super().__init__(f"the capacity of member {member}'s disk", retry_after_s=10.0)
        self.member = member


class UnknownToLeader(Overloaded):
    """The leader runs an older release that does not support the command."""

    def __init__(self, member: int) -> None:
        super().__init__(f"what the version of member {member} knows", retry_after_s=10.0)


class PublishBlocked(NotApplied):
    """Publishes are blocked: a new cluster has too few voters, or a member has a resource alarm (Z-5)."""

    def __init__(self, *, voters: int = 0, resource: str = "", member: int = 0) -> None:
        super().__init__(f"{resource} is almost full on member {member}" if resource else f"{voters} voters are needed")
        self.voters, self.resource, self.member = voters, resource, member


def name_alarm_limit(text: str) -> str:
    """Return the text of an error, with the settings behind it if it is that of a resource alarm."""
    for resource, mark in (("disk", "disk_low"), ("memory", "memory_high")):
        if f"{resource} is almost full" in text:
            return f"{text}, by limits.{mark}_mark_bytes or limits.{mark}_mark_ratio"
    return text


class NotProposed(NotApplied):
    """The command was dropped without effect, because the call ended before it was sent to the leader (C-4)."""

    status = "DEADLINE_EXCEEDED"


class MembersTooOld(NotApplied):
    """The command needs a state version that some members do not support. The error message lists those members."""

    status = "FAILED_PRECONDITION"


class Unreachable(NotApplied):
    """No member at this address completed the peer handshake in time. The error message says why."""

    status = "FAILED_PRECONDITION"


class OutcomeUnknown(SyblineError):
    """The command may have been applied. Retry it only with the same request id or idempotency key."""

    status = "UNKNOWN"


class DeadlinePassed(OutcomeUnknown):
    """The deadline passed after the command was proposed; it may still apply (C-4)."""

    status = "DEADLINE_EXCEEDED"


class FailStop(BaseException):
    """Storage or an invariant is broken, so the process must exit instead of running in an unknown state (C-8).

    It is a BaseException because pysyncobj and asyncio have handlers that would swallow an Exception.
    """
