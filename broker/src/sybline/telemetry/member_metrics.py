"""Metrics about one member: replication, disk and sessions. They are read from the member at each scrape."""

from collections.abc import Callable, Iterator, Mapping
from typing import Final, Protocol

from sybline.membership.problems import HealthProblem
from sybline.replication.counters import Counters, StorageUse
from sybline.replication.interface import Membership, PeerStatus, ReplicationStatus
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.replication.resource_watch import OPEN_FILES, ResourceUse
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.streams.reads import JobHistory, StreamView
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.state_machine.vhosts.names import QueueKey
from sybline.telemetry.exposition import Family, label_text, render_family


class StateMachineView(Protocol):
    """The parts of the replicated state that the metrics read."""

    def queue_stats(self) -> Iterator[QueueStats]:
        """Yield the statistics of all queues, in creation order."""

    def vhost_names(self) -> Mapping[int, str]:
        """Return each virtual host's name by number. The default one has the name ""."""

    def vhost(self, number: int) -> VhostReads:
        """Return the read-only view of a virtual host."""

    def stream(self, number: int) -> StreamView | None:
        """Return the read-only view of a stream, or None if the queue is not a stream."""

    def job_history(self, queue: QueueKey) -> JobHistory | None:
        """Return the job history of a queue, if both exist."""

    @property
    def log_time_converter(self) -> LogTimeConverter:
        """Converts log times to ages."""

    @property
    def is_expiry_suspended(self) -> bool:
        """Whether a restore has suspended TTLs, queue expiry and retention."""

    def session_count(self) -> int:
        """Return the number of live sessions."""

    def table_sizes(self) -> Mapping[str, tuple[int, int]]:
        """Return the rows and the limit of each table that grows with the rate of calls."""

    def count_results(self) -> tuple[int, int]:
        """Return the number of stored results, and the bytes of their values."""

    def count_table_rejections(self) -> Mapping[str, int]:
        """Return how often each of those tables has rejected new rows."""

    def take_deleted_queues(self) -> Mapping[int, QueueCounters]:
        """The final counters of the queues that were deleted since the last call."""

    def exchange_count(self) -> int:
        """Return the number of named exchanges."""

    def binding_count(self) -> int:
        """Return the number of bindings, including the routing keys of queues."""

    @property
    def deleted_messages(self) -> int:
        """The number of messages that were deleted together with their queues."""


class MetricsSource(Protocol):
    """The member interface that the metrics read. It must also work before startup and after shutdown."""

    @property
    def counters(self) -> Counters:
        """Totals since the start of the process."""

    @property
    def machine(self) -> StateMachineView:
        """The current state."""

    @property
    def resources(self) -> ResourceUse:
        """Disk, memory and open files, as measured last."""

    @property
    def storage(self) -> StorageUse:
        """The sizes of the log and the checkpoint, and the progress of an incoming snapshot."""

    @property
    def log_bytes(self) -> int:
        """Size of the log on disk."""

    @property
    def log_live_bytes(self) -> int:
        """The part of `log_bytes` that is bodies of messages in queues."""

    def now_ms(self) -> int:
        """Return the current time of the replicated log's clock, which also advances between entries."""

    def status(self) -> ReplicationStatus:
        """The member's own view of Raft."""

    def membership(self) -> Membership:
        """The member's own view of the cluster's members."""

    def resource_alarm(self) -> ResourceAlarm | None:
        """Return the resource alarm that blocks publishes, or None."""


_OF_STATUS: Final[tuple[tuple[Family, Callable[[ReplicationStatus], int]], ...]] = (
    (Family("sybline_raft_term", "gauge", "Current Raft term."), lambda s: s.term),
    (
        Family("sybline_raft_is_leader", "gauge", "1 if this member is the leader and in contact with a quorum."),
        lambda s: int(s.role == "leader" and s.quorum_confirmed),
    ),
    (Family("sybline_raft_commit_index", "gauge", "Index of the last committed log entry."), lambda s: s.commit_index),
    (Family("sybline_raft_applied_index", "gauge", "Index of the last applied log entry."), lambda s: s.applied_index),
    (
        Family("sybline_raft_proposals_pending", "gauge", "Proposals of this member that await a result."),
        lambda s: s.pending_proposals,
    ),
    (
        Family("sybline_raft_is_voter", "gauge", "1 if this member is a voter in its own view."),
        lambda s: int(s.is_voter),
    ),
    (
        Family(
            "sybline_raft_configuration_version",
            "gauge",
            "Version of the membership that this member knows. It increases with each change.",
        ),
        lambda s: s.configuration_version,
    ),
)
_OF_COUNTERS: Final[tuple[tuple[Family, Callable[[Counters], int]], ...]] = (
    (
        Family("sybline_raft_leader_changes_total", "counter", "Leader changes seen by this member."),
        lambda c: c.leader_changes,
    ),
    (
        Family("sybline_raft_entries_applied_total", "counter", "Log entries applied by this member."),
        lambda c: c.entries_applied,
    ),
    (
        Family(
            "sybline_raft_ticks_proposed_total",
            "counter",
            "Ticks proposed: log entries that expire leases and end delays.",
        ),
        lambda c: c.ticks_proposed,
    ),
    (
        Family(
            "sybline_raft_proposals_refused_total",
            "counter",
            "Proposals rejected before they were appended to the log.",
        ),
        lambda c: c.proposals_rejected,
    ),
    (
        Family("sybline_raft_checkpoints_installed_total", "counter", "Snapshots installed from a leader."),
        lambda c: c.snapshots_installed,
    ),
    (
        Family("sybline_apply_errors_total", "counter", "Commands that hit a bug in the state machine."),
        lambda c: c.apply_errors,
    ),
    (
        Family("sybline_state_checks_total", "counter", "Slices of the state that were compared with other members."),
        lambda c: c.state_checks,
    ),
    (
        Family("sybline_state_divergences_total", "counter", "Times that the state differed from the majority's."),
        lambda c: c.state_divergences,
    ),
    (Family("sybline_forwarded_total", "counter", "Proposals forwarded to the leader."), lambda c: c.forwarded_out),
    (
        Family("sybline_forwarded_received_total", "counter", "Proposals received from other members."),
        lambda c: c.forwarded_in,
    ),
    (
        Family("sybline_peer_connections_lost_total", "counter", "Peer connections lost."),
        lambda c: c.peer_connections_lost,
    ),
    (
        Family(
            "sybline_peer_handshakes_refused_total",
            "counter",
            "Peer connections that failed authentication, inbound or outbound.",
        ),
        lambda c: c.handshakes_rejected,
    ),
    (
        Family("sybline_peer_frames_refused_total", "counter", "Peer connections closed because of a malformed frame."),
        lambda c: c.peer_frames_rejected,
    ),
    (
        Family("sybline_peer_stalled_total", "counter", "Peer connections closed because the peer stopped reading."),
        lambda c: c.peer_stalled,
    ),
    (
        Family("sybline_peer_accept_errors_total", "counter", "Errors while accepting peer connections."),
        lambda c: c.peer_accept_errors,
    ),
)
_OF_MEMBER: Final[tuple[tuple[Family, Callable[[MetricsSource], int]], ...]] = (
    (Family("sybline_log_bytes", "gauge", "Size of the log on disk."), lambda member: member.log_bytes),
    (
        Family("sybline_log_live_bytes", "gauge", "The part of sybline_log_bytes that is bodies of queued messages."),
        lambda member: member.log_live_bytes,
    ),
    (
        Family(
            "sybline_publishes_blocked",
            "gauge",
            "1 if publishes are rejected because of a disk or memory alarm.",
        ),
        lambda member: int(member.resource_alarm() is not None),
    ),
)
_OF_STORAGE: Final[tuple[tuple[Family, Callable[[StorageUse], float]], ...]] = (
    (
        Family("sybline_log_segments", "gauge", "Log segments, excluding cold files."),
        lambda use: use.log_segments,
    ),
    (
        Family("sybline_log_cold_files", "gauge", "Cold files: older log entries that queues still need."),
        lambda use: use.cold_files,
    ),
    (
        Family("sybline_log_cold_bytes", "gauge", "Size of the cold files, which is part of sybline_log_bytes."),
        lambda use: use.cold_bytes,
    ),
    (
        Family("sybline_log_rewrites_total", "counter", "Cold files compacted to drop acked messages."),
        lambda use: use.cold_rewrites,
    ),
    (Family("sybline_checkpoint_bytes", "gauge", "Size of the newest checkpoint."), lambda use: use.checkpoint_bytes),
    (
        Family("sybline_damaged_files", "gauge", "Damaged or missing files that wait for their repair."),
        lambda use: use.damaged_files,
    ),
    (Family("sybline_repairs_total", "counter", "Completed repairs of damaged data."), lambda use: use.repairs),
    (
        Family("sybline_repair_received_bytes_total", "counter", "Bytes that peers have sent for repairs."),
        lambda use: use.repair_bytes,
    ),
    (
        Family("sybline_lost_messages", "gauge", "Messages of which no member has a good copy, until discarded."),
        lambda use: use.lost_messages,
    ),
    (
        Family("sybline_scrub_age_seconds", "gauge", "Time since the scrubber last completed a pass over all files."),
        lambda use: use.scrub_age_s,
    ),
    (
        Family("sybline_install_received_bytes", "gauge", "Bytes received of the incoming snapshot."),
        lambda use: use.snapshot_received_bytes,
    ),
    (
        Family("sybline_install_bytes", "gauge", "Size of the incoming snapshot, or 0 without one."),
        lambda use: use.snapshot_bytes,
    ),
)
_OF_PEERS: Final[tuple[tuple[Family, Callable[[PeerStatus], int]], ...]] = (
    (
        Family(
            "sybline_raft_peer_lag_entries", "gauge", "Replication lag of a peer, in log entries. Only on the leader."
        ),
        lambda peer: peer.lag_entries,
    ),
    (
        Family(
            "sybline_raft_peer_install_sent_bytes", "gauge", "Bytes of a snapshot sent to a peer. Only on the leader."
        ),
        lambda peer: peer.snapshot_sent_bytes,
    ),
    (
        Family(
            "sybline_raft_peer_install_bytes", "gauge", "Size of the snapshot being sent to a peer, or 0 without one."
        ),
        lambda peer: peer.snapshot_bytes,
    ),
)
_OF_RESOURCES: Final[tuple[tuple[Family, Callable[[ResourceUse], int]], ...]] = (
    (Family("sybline_disk_free_bytes", "gauge", "Free space on the log's disk."), lambda use: use.disk_free_bytes),
    (
        Family("sybline_disk_low_mark_bytes", "gauge", "Free space below which the disk alarm is raised."),
        lambda use: use.disk_low_mark_bytes,
    ),
    (
        Family(
            "sybline_memory_used_bytes",
            "gauge",
            "Memory that counts towards the memory watermark, with what pending delays and TTLs will add.",
        ),
        lambda use: use.memory_used_bytes,
    ),
    (
        Family(
            "sybline_memory_high_mark_bytes",
            "gauge",
            "Used memory above which the memory alarm is raised, or 0 if disabled.",
        ),
        lambda use: use.memory_high_mark_bytes,
    ),
)
_SHORT: Final = Family(
    "sybline_resource_short", "gauge", "1 if this member has an alarm for the resource: disk, memory or open_files."
)
_UNHEALTHY: Final = Family(
    "sybline_member_unhealthy",
    "gauge",
    "1 if this member has the problem: disk_stalled, disk_full, recovering or diverged.",
)
_RESOURCES: Final = (*(resource.value for resource in Resource), OPEN_FILES)
_MEMBERS: Final = Family("sybline_members", "gauge", "Cluster members that this member knows, by role.")
_CLOCK_SKEW: Final = Family(
    "sybline_peer_clock_skew_seconds", "gauge", "How far a peer's wall clock is ahead of this member's."
)
_DISPUTED: Final = Family(
    "sybline_state_disputed",
    "gauge",
    "1 if the state differs from another member's, and is not repaired automatically.",
)
_SESSIONS: Final = Family("sybline_sessions", "gauge", "Active sessions in the cluster.")
_CONSUMERS: Final = Family("sybline_consumers", "gauge", "Sessions that consumed recently, counted once per queue.")
_EXCHANGES: Final = Family("sybline_exchanges", "gauge", "Named exchanges in the cluster.")
_BINDINGS: Final = Family("sybline_bindings", "gauge", "Bindings in the cluster, including the routing keys of queues.")
_SUSPENDED: Final = Family(
    "sybline_expiry_suspended", "gauge", "1 while a restore has suspended TTLs, queue expiry and retention."
)
_TABLE_ROWS: Final = Family("sybline_table_rows", "gauge", "Rows of a table that grows with the rate of calls.")
_TABLE_ROWS_MAX: Final = Family(
    "sybline_table_rows_max", "gauge", "The limit of that table, which follows the smallest member's memory."
)
_TABLE_REJECTIONS: Final = Family(
    "sybline_table_rejections_total", "counter", "Calls, and routing keys of a batch, that a full table has rejected."
)
_RESULTS: Final = Family("sybline_results", "gauge", "Stored results of jobs, and counters of chords.")
_RESULT_BYTES: Final = Family("sybline_result_bytes", "gauge", "The bytes of those results on disk.")
_DELETED: Final = Family("sybline_messages_deleted_total", "counter", "Messages deleted with their queues.")


def render_member_metrics(member: MetricsSource) -> str:
    """Return the replication and disk metrics in the text format."""
    status = member.status()
    peers = [(label_text(peer=peer.member), peer) for peer in status.peers]
    parts = [render_family(family, [("", read(status))]) for family, read in _OF_STATUS]
    for peer_family, read_peer in _OF_PEERS:
        parts.append(render_family(peer_family, [(labels, read_peer(p)) for labels, p in peers]))
    membership = member.membership()
    parts.append(render_family(_MEMBERS, _count_members(membership)))
    own = (each.integrity for each in membership.members if each.info.id == membership.member)
    parts.append(render_family(_DISPUTED, [("", int(any(each and each.state_disputed for each in own)))]))
    parts.append(render_family(_CLOCK_SKEW, _clock_skews(membership)))
    parts += [render_family(family, [("", read(member.counters))]) for family, read in _OF_COUNTERS]
    parts += [render_family(family, [("", read(member))]) for family, read in _OF_MEMBER]
    stored = member.storage
    parts += [render_family(family, [("", read(stored))]) for family, read in _OF_STORAGE]
    use = member.resources
    parts += [render_family(family, [("", read(use))]) for family, read in _OF_RESOURCES]
    short = ((label_text(resource=name), int(name in use.alarms)) for name in _RESOURCES)
    parts.append(render_family(_SHORT, short))
    problems = ((label_text(problem=each.value), int(each in status.problems)) for each in HealthProblem)
    parts.append(render_family(_UNHEALTHY, problems))
    return "".join(parts)


def _count_members(membership: Membership) -> Iterator[tuple[str, int]]:
    infos = membership.configuration.members
    voters = sum(info.voter for info in infos)
    yield label_text(role="voter"), voters
    yield label_text(role="learner"), len(infos) - voters


def _clock_skews(membership: Membership) -> Iterator[tuple[str, float]]:
    for each in membership.members:
        if each.info.id != membership.member and each.clock_skew_ms is not None:
            yield label_text(peer=each.info.id), each.clock_skew_ms / 1000


def render_cluster_totals(machine: StateMachineView, queues: list[QueueStats]) -> str:
    """Return the metrics on sessions, exchanges, tables, and messages deleted with their queues, in the text format."""
    values = (
        (_SESSIONS, machine.session_count()),
        (_CONSUMERS, sum(queue.consumers for queue in queues)),
        (_EXCHANGES, machine.exchange_count()),
        (_BINDINGS, machine.binding_count()),
        (_SUSPENDED, int(machine.is_expiry_suspended)),
        (_DELETED, machine.deleted_messages),
        *zip((_RESULTS, _RESULT_BYTES), machine.count_results(), strict=True),
    )
    parts = [render_family(family, [("", value)]) for family, value in values]
    sizes = machine.table_sizes()
    for family, by_table in (
        (_TABLE_ROWS, {name: rows for name, (rows, _) in sizes.items()}),
        (_TABLE_ROWS_MAX, {name: most for name, (_, most) in sizes.items()}),
        (_TABLE_REJECTIONS, machine.count_table_rejections()),
    ):
        samples = [(label_text(table=name.replace(" ", "_")), value) for name, value in by_table.items()]
        parts.append(render_family(family, samples))
    return "".join(parts)
