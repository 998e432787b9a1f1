"""Cluster-wide commands, such as version, clock and settings changes. Their msgpack tags are 64 to 79."""

from typing import TypeAlias

from sybline.state_machine import versions
from sybline.state_machine.commands.base import Caller, Command, PasswordHash


class RaiseVersion(Command, frozen=True, tag=64):
    """Enable the commands, fields and rules up to `version`. It is proposed once all members support them."""

    version: int
    since = 1


class SetClock(Command, frozen=True, tag=68):
    """Set the wall clock of the state to log time plus `offset_ms` (L-10). The leader proposes it."""

    offset_ms: int
    since = 3


class ResetAccess(Command, frozen=True, tag=67):
    """End all sessions, and give `username` this password and the ROOT role. Only a restore writes this (ADR-0018)."""

    username: str
    password: PasswordHash | None  # If None, the users stay as they are.
    since = 3


class AdoptSettings(Command, frozen=True, tag=65):
    """Adopt these values of the leader's configuration as the cluster settings (ADR-0012)."""

    values: tuple[tuple[str, str], ...]  # name and value
    since = 2


class ChooseSettings(Command, frozen=True, tag=66):
    """Override cluster settings, or reset overrides so that the leader's configuration applies again."""

    caller: Caller
    values: tuple[tuple[str, str], ...]  # name and value
    reset: tuple[str, ...]
    since = 2


class DiscardLost(Command, frozen=True, tag=190):
    """Discard a queue's messages that have no intact copy on any member. Repeat until the reply's count is 0."""

    caller: Caller
    number: int  # Of the queue.
    bodies: tuple[tuple[int, int], ...]  # Ranges of positions, start and end.
    segments: tuple[tuple[int, int], ...]  # The first offset and the messages of each lost page of a stream's index.
    retained: int  # How many messages of a stream have these bodies. Apply cannot count them, as it reads no index.
    since = versions.LOST_MESSAGES


class SuspendExpiry(Command, frozen=True, tag=69):
    """Keep TTLs, queue expiry and retention from deleting messages. Only a restore writes this."""

    since = versions.SUSPENDED_EXPIRY


class ResumeExpiry(Command, frozen=True, tag=70):
    caller: Caller
    since = versions.SUSPENDED_EXPIRY


class LostEntries(Command, frozen=True, tag=71):
    """Stand in for the first of some consecutive entries that have no good copy. Only a recovery writes this.

    It may follow entries of any state version, because it raises the version first.
    """

    entries: int
    version: int  # The newest one that the recovering program knows.
    last_term: int  # Of the entries that the recovery has kept.
    vhosts: int  # How many virtual hosts the lost entries have created, as far as the later ones show it.
    since = versions.LOG_GAPS


class EndReplay(Command, frozen=True, tag=72):
    """Return to the usual rules after `LostEntries`. A recovery appends this in a term of its own."""

    since = versions.LOG_GAPS


ClusterCommand: TypeAlias = (
    SuspendExpiry
    | ResumeExpiry
    | DiscardLost
    | RaiseVersion
    | SetClock
    | ResetAccess
    | AdoptSettings
    | ChooseSettings
    | LostEntries
    | EndReplay
)
