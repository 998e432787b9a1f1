"""Raises the version of the replicated state once every member of the cluster supports the next one.

Members announce the newest version they support in the handshake (`peers/handshake.py`). A disconnected member counts
as supporting none, because it may come back with an older release. A call that needs a later version than the effective
one waits briefly, because a new cluster raises its version soon after it starts. After that the call is rejected, and
the error names the members that are too old.

Below `versions.FLOOR`, a member serves nothing. It admits only peers that know the floor, so the leader raises the
state that far without waiting for every member. Otherwise a cluster with a dead member would never serve again, and
could not remove that member either.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from sybline import limits
from sybline.clock import Clock
from sybline.errors import MembersTooOld, NoLeader
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.interface import Membership, MemberView
from sybline.state_machine import versions
from sybline.state_machine.commands import AnyCommand

log = structlog.get_logger(__name__)

CHECK_INTERVAL_S: Final = 0.2  # how often the leader compares the versions that the members support
RAISED_S: Final = 2.0  # how long a call waits for members that may still be connecting
_WAIT_POLL_S: Final = 0.02


class StateVersion:
    """Tracks the effective state version, and decides when to raise it."""

    def __init__(
        self,
        *,
        clock: Clock,
        state: MachineState,
        membership: Callable[[], Membership],
        describe_too_old_peer: Callable[[], str],
    ) -> None:
        """`membership` returns this member's own view of the cluster."""
        self._clock = clock
        self._state = state
        self._membership = membership
        self._describe_too_old_peer = describe_too_old_peer
        self._has_warned = False
        self.next_check_s = 0.0

    def upgrade_target(self, now_s: float) -> int | None:
        """Return the newest version that all members support, at least the floor, or None if it is effective.

        The leader calls this regularly, and proposes the result.
        """
        effective = self._state.machine.version
        if now_s < self.next_check_s:
            return None
        self.next_check_s = now_s + CHECK_INTERVAL_S
        if effective >= versions.KNOWN:
            return None
        # A new cluster has no administrator yet, and no way back to lose.
        if effective < versions.FLOOR and self._state.machine.is_bootstrapped and not self._has_warned:
            self._has_warned = True
            log.warning(
                "state_raised_to_floor",
                version=effective,
                floor=versions.FLOOR,
                consequence="releases that know less than the floor can no longer use this cluster's data",
            )
        common = max(find_common_version(self._membership()), versions.FLOOR)
        return common if common > effective else None

    def why_below_floor(self) -> str:
        """Return what keeps this member's state below the floor, or "" if it has reached it."""
        version = self._state.machine.version
        if version >= versions.FLOOR:
            return ""
        if self._membership().leader is None:
            return self._describe_too_old_peer() or "no leader is known"
        return (
            f"the state of this member is at version {version}, and it serves only from version {versions.FLOOR} on: "
            "the leader raises the version, unless member.max_state_version holds it there"
        )

    async def wait_for_floor(self, *, deadline_s: float) -> None:
        """Return once this member's state has reached the floor, or raise NoLeader."""
        ends_s = self._clock.monotonic_s() + min(deadline_s * limits.SHARE_OF_DEADLINE, limits.LEADER_WAIT_S)
        while self._state.machine.version < versions.FLOOR:
            if self._clock.monotonic_s() >= ends_s:
                raise NoLeader(self.why_below_floor())
            await asyncio.sleep(_WAIT_POLL_S)

    async def wait_for(self, command: AnyCommand, *, deadline_s: float) -> None:
        """Return once the version that a command needs is effective.

        Raises:
            MembersTooOld: some members do not support this version. Nothing was done.
        """
        needed = versions.required_state_version(command)
        ends_s = self._clock.monotonic_s() + min(deadline_s / 2, RAISED_S)
        while self._state.machine.version < needed:
            if hold := _describe_version_cap(self._membership(), needed):
                raise MembersTooOld(hold)
            behind = [member for member in self._membership().members if member.known_state_version < needed]
            is_certain = any(member.connected for member in behind)
            if is_certain or self._clock.monotonic_s() >= ends_s:
                raise MembersTooOld(
                    _describe_outdated_members(behind) or "the leader has not raised the state version yet"
                )
            await asyncio.sleep(_WAIT_POLL_S)


def find_common_version(view: Membership) -> int:
    """Return the newest state version that all members support and the settings allow, or 0 if one is disconnected."""
    common = min((member.known_state_version for member in view.members), default=0)
    return min(common, view.max_state_version or common)


def upgrade_blocker(view: Membership) -> str:
    """Return what blocks a state version upgrade, or "" if the state is at this release's newest version."""
    if view.state_version >= versions.KNOWN:
        return ""
    behind = [member for member in view.members if member.known_state_version <= view.state_version]
    return ", ".join(
        filter(None, (_describe_version_cap(view, view.state_version + 1), _describe_outdated_members(behind)))
    )


def _describe_version_cap(view: Membership, needed: int) -> str:
    held_at = view.max_state_version
    return f"the setting member.max_state_version is {held_at}" if held_at and held_at < needed else ""


def _describe_outdated_members(members: list[MemberView]) -> str:
    return ", ".join(
        f"member {member.info.id}{f' ({member.info.name})' if member.info.name else ''} "
        + ("runs an earlier version of Sybline" if member.connected else "is not connected")
        for member in members
    )
