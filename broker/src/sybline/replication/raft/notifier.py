"""Reports changes of the leader and of the membership to the listener of a node."""

from sybline.replication.raft.core import NodeListener, RaftCore
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.log_recovery import LogRecovery
from sybline.replication.raft.replicator import Replicator


class ChangeNotifier:
    """Remembers what `NodeListener` was last notified of, so that each change is reported once."""

    def __init__(
        self,
        core: RaftCore,
        elections: Elections,
        leadership: Leadership,
        replicator: Replicator,
        recovery: LogRecovery,
        listener: NodeListener,
    ) -> None:
        self._core = core
        self._elections = elections
        self._leadership = leadership
        self._replicator = replicator
        self._recovery = recovery
        self._listener = listener
        self._notified_leader: tuple[int | None, int] = (None, 0)
        self._notified_membership: tuple[object, ...] = ()
        self._steady: tuple[int, int | None, int] | None = None  # see `is_stable`

    def is_stable(self) -> bool:
        """Return whether `NodeListener` knows the current leader and configuration, and no change is pending."""
        core = self._core
        return self._steady == (core.term, core.leader, core.configurations.index)

    def notify(self) -> None:
        """Notify the listener if the leader that accepts proposals, or the membership, has changed."""
        core = self._core
        leader = None if core.leader == core.member and not self._leadership.is_ready else core.leader
        if (leader, core.term) != self._notified_leader:
            self._notified_leader = leader, core.term
            self._listener.leader_changed(leader, core.term)
        pending = (
            not core.is_configuration_committed,
            self._replicator.removed_members_to_notify,
            self._elections.is_removed,
            self._recovery.is_recovering,
        )
        if (membership := (core.configuration_index, *pending)) != self._notified_membership:
            self._notified_membership = membership
            self._recovery.save_peers()
            self._listener.membership_changed()
        is_formed = core.journal.cluster_uid and core.configuration.cluster_uid
        is_steady = is_formed and leader is not None and not any(pending)
        self._steady = (core.term, leader, core.configuration_index) if is_steady else None

    def invalidate(self) -> None:
        """Make the next tick check for changes, even if term, leader and configuration index are the same."""
        self._steady = None
