"""Stand-ins for what probes and metrics read."""

from collections.abc import Iterator
from dataclasses import dataclass

from sybline.membership.configuration import Configuration, MemberInfo, static_configuration
from sybline.replication.counters import Counters, StorageUse
from sybline.replication.interface import Membership, MemberView, PeerStatus, ReplicationStatus
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.replication.resource_watch import ResourceUse
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.timing.calendar import LogTimeConverter


@dataclass
class Health:
    """A member's health, set by the test."""

    why_not_live: str = ""
    why_not_ready: str = ""

    def live(self) -> str:
        return self.why_not_live

    def ready(self) -> str:
        if self.why_not_ready == "raise":
            raise RuntimeError("a bug")
        return self.why_not_ready


NOW_MS = 1_700_000_000_000


def queue(name: str, **values: object) -> QueueStats:
    fields: dict[str, object] = {
        "name": name,
        "size": 10,
        "retry_limit": 3,
        "max_bytes": 0,
        "dead_letters": "",
        "source": "",
        "keys": ("k",),
        "ready": 0,
        "leased": 0,
        "delayed": 0,
        "parked": 0,
        "bytes": 0,
        "consumers": 0,
        "oldest_ms": None,
        "counters": QueueCounters(),
    }
    return QueueStats(**{**fields, **values})


class Machine:
    """The state as metrics see it."""

    def __init__(self, *queues: QueueStats, sessions: int = 0, deleted: int = 0) -> None:
        self.deleted_messages = deleted
        self.log_time_converter = LogTimeConverter()
        self._queues = queues
        self._sessions = sessions

    def queue_stats(self) -> Iterator[QueueStats]:
        return iter(self._queues)

    def vhost_names(self) -> dict[int, str]:
        return {0: ""}

    def vhost(self, number: int) -> VhostReads:
        return StateMachine().vhost(number)

    def take_deleted_queues(self) -> dict[int, QueueCounters]:
        return {}

    def exchange_count(self) -> int:
        return 2

    is_expiry_suspended = False

    def binding_count(self) -> int:
        return 5

    def session_count(self) -> int:
        return self._sessions

    def table_sizes(self) -> dict[str, tuple[int, int]]:
        return {"idempotency keys": (7, 300_000)}

    def count_results(self) -> tuple[int, int]:
        return 3, 300

    def count_table_rejections(self) -> dict[str, int]:
        return {"idempotency keys": 2}


STATUS = ReplicationStatus(
    member=1,
    role="leader",
    term=7,
    leader=1,
    ready=True,
    has_caught_up=True,
    quorum_confirmed=True,
    commit_index=91,
    applied_index=90,
    first_index=1,
    last_index=95,
    pending_proposals=4,
    peers=(PeerStatus(2, 95, 0, 0.1, connected=True), PeerStatus(3, 80, 15, 2.0, connected=False)),
)


class Member:
    """A member as metrics see it."""

    resources = ResourceUse(5_000, 4_500, 3_500, 3_400, frozenset({"memory"}))
    storage = StorageUse(3, 2, 1_500, 9, 700, 250, 1_000, 1, 4, 8_000, 6, 12.5)
    log_bytes = 4_000
    log_live_bytes = 3_000

    def __init__(self, machine: Machine, status: ReplicationStatus = STATUS) -> None:
        self.machine = machine
        self.counters = Counters()
        self._status = status
        self.log_time_ms = NOW_MS

    def now_ms(self) -> int:
        return self.log_time_ms

    def status(self) -> ReplicationStatus:
        return self._status

    def membership(self) -> Membership:
        learner = MemberInfo(4, "d", "d:1", voter=False)
        members = (*static_configuration((1, 2, 3)).members, learner)
        configuration = Configuration(5, 1, members)
        views = tuple(
            MemberView(info, 0, 0, 0.0, True, 3, skew_ms)
            for info, skew_ms in zip(members, (0, -1_500, None, None), strict=True)
        )
        return Membership(configuration, True, 1, 7, 1, False, 0.0, views)

    def resource_alarm(self) -> ResourceAlarm | None:
        return ResourceAlarm(1, Resource.MEMORY)
