"""Membership changes on the leader: one at a time, through the log (thesis 4.1 to 4.4).

The rules are in docs/internals/membership.md. `membership/configuration.py` applies a change to a configuration, and
`membership/quorums.py` decides whether enough voters are healthy for it.
"""

import math
from random import Random

from sybline import limits
from sybline.errors import NoLeader
from sybline.membership import quorums
from sybline.membership.configuration import (
    ChangeReason,
    ChangeRejected,
    Configuration,
    MemberChange,
    Promote,
    Remove,
    apply_change,
    with_cluster_uid,
)
from sybline.membership.problems import describe_problems
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.health import MemberHealth
from sybline.replication.raft.leadership import ChangeDone, Leadership
from sybline.replication.raft.replicator import Replicator
from sybline.util.shell import format_command

CLUSTER_UID_BITS = 63


def generate_cluster_uid(rng: Random) -> int:
    """Return a random UID for a new cluster. It is never 0."""
    return rng.getrandbits(CLUSTER_UID_BITS) | 1


class MemberChanges:
    """The part of a Raft node that validates and appends membership changes while this member is the leader."""

    def __init__(self, core: RaftCore, replicator: Replicator, leadership: Leadership, health: MemberHealth) -> None:
        self._health = health
        self._core = core
        self._replicator = replicator
        self._leadership = leadership

    def propose_change(self, change: MemberChange, *, expected_version: int, force: bool, done: ChangeDone) -> None:
        """Append a change; a tick must follow. `done` gets the configuration once it is committed.

        `expected_version` is the version of the configuration that the caller has seen. With `force`, the change is
        made even if too few voters would be healthy, or if it removes this leader.

        Raises:
            ChangeRejected: the change was definitely not appended.
            NoLeader: the change was definitely not appended, because this member may not lead any more.
        """
        leadership, before = self._leadership, self._core.configuration
        if not leadership.quorum_confirmed:
            raise NoLeader("this member is not the leader, or cannot reach a quorum")
        if not leadership.have_all_followers_reported:
            raise NoLeader("this member has just become the leader and has not heard from all followers yet")
        if not self._may_begin_change:
            raise ChangeRejected(
                ChangeReason.PENDING, "another membership change or a leadership transfer is in progress"
            )
        if expected_version != before.version:
            text = f"the membership configuration has version {before.version}, not the expected {expected_version}"
            raise ChangeRejected(ChangeReason.VERSION, text)
        after = apply_change(before, change)
        self._check_change_is_safe(change, after, force=force)
        leadership.append_configuration(after, done)

    @property
    def _may_begin_change(self) -> bool:
        return self._leadership.are_no_op_and_configuration_committed and not self._leadership.is_transferring

    def _check_change_is_safe(self, change: MemberChange, after: Configuration, *, force: bool) -> None:
        core, heard_s = self._core, self._core.timing.election_s
        match change:
            case Promote():
                if problems := self._health.report_of(change.id).problems:
                    text = f"member {change.id} is unhealthy: {describe_problems(problems)}"
                    raise ChangeRejected(ChangeReason.NOT_CAUGHT_UP, text)
                lag_entries, heard_age_s = self._lag_and_response_age(change.id)
                quorums.check_promotion(change.id, lag_entries=lag_entries, heard_age_s=heard_age_s, heard_s=heard_s)
            case Remove() if change.id == core.member and not force:
                text = f"member {change.id} is the leader: transfer leadership first"
                raise ChangeRejected(ChangeReason.LEADS, text)
            case Remove() if self._may_hold_only_intact_data(change.id, after) and not force:
                text = (
                    f"member {change.id} may have the last good copy of the data: "
                    "all other voters are repairing damaged files. "
                    "If it is gone for good, "
                    f"run `{format_command('sybline', 'members', 'remove', change.id, '--force')}`"
                )
                raise ChangeRejected(ChangeReason.WOULD_BREAK_QUORUM, text)
        if after.voters != core.voters and not force:
            quorums.check_quorum(after, self._healthy_members())

    def _may_hold_only_intact_data(self, member: int, after: Configuration) -> bool:
        """Return whether removing `member` could lose data: it is a voter, and all others report damage."""
        reports = (self._health.report_of(each).integrity for each in after.voters)
        return member in self._core.voting_peers and all(each and each.damaged_files for each in reports)

    def _lag_and_response_age(self, peer: int) -> tuple[int, float]:
        """Return a follower's lag in entries, and the seconds since it last responded (inf if it has not yet)."""
        progress = self._replicator.progress[peer]
        heard_age_s = progress.heard_age_s(self._core.now_s()) if progress.match else math.inf
        return self._core.journal.last - progress.match, heard_age_s

    def _healthy_members(self) -> set[int]:
        """Return the healthy members: those that respond to this leader, have little lag and report no problem."""
        core, heard_s = self._core, self._core.timing.election_s
        fit = {core.member} if core.own_lag_entries <= limits.CAUGHT_UP_LAG_ENTRIES_MAX else set()
        for peer in self._replicator.progress:
            lag_entries, heard_age_s = self._lag_and_response_age(peer)
            if quorums.is_responsive_and_caught_up(lag_entries=lag_entries, heard_age_s=heard_age_s, heard_s=heard_s):
                fit.add(peer)
        return {member for member in fit if not self._health.report_of(member).problems}

    def assign_cluster_uid_if_ready(self) -> None:
        """Assign the UID of a new cluster once every voter has entries on disk.

        Once the UID exists, an initial member that connects with an empty disk must have lost its data.
        """
        core = self._core
        if core.configuration.cluster_uid or not self._may_begin_change:
            return
        if all(self._replicator.progress[peer].match for peer in core.voting_peers):
            named = with_cluster_uid(core.configuration, generate_cluster_uid(core.rng))
            self._leadership.append_configuration(named, lambda _configuration: None)
