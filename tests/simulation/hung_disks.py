"""Schedules with hung and slow disks, at the real timeouts. They check the promises of docs/operations/storage.md."""

from collections.abc import Callable

from sybline.errors import NotApplied
from sybline.membership.configuration import Remove
from sybline.replication.calls.stop_verdict import may_stop
from sybline.replication.raft.timing import Timing
from tests.simulation.configurations import FAR, Configuration
from tests.simulation.host import Host
from tests.simulation.simulation import Simulation
from tests.simulation.violation import Violation

NOTICED_S = 15.0
HANG_S = 30.0


class _Scene:
    """Three idle members that have a leader."""

    def __init__(self) -> None:
        configuration = Configuration(
            timing=Timing(), slow_sync_rate=0.0, is_hasty=False, checks_health=True, rate=2.0, checkpoint=FAR
        )
        self.cluster = Simulation(configuration, "hung disks")
        self.hosts = list(self.cluster.hosts.values())
        for host in self.hosts:
            host.start()
        self.wait(5.0)

    def wait(self, seconds: float) -> None:
        self.cluster.events.run_until(self.cluster.events.now_s + seconds)

    @property
    def leader(self) -> Host:
        leaders = [host for host in self.hosts if host.running()[0].is_ready_leader]
        _require(len(leaders) == 1, "no agreement")
        return leaders[0]

    def follower(self, but: Host | None = None) -> Host:
        return next(host for host in self.hosts if host not in (self.leader, but))

    def may_stop(self, host: Host) -> bool:
        return may_stop(host.member, self.leader.membership(), is_confirmed=True, heard_s=Timing().election_s).allowed

    def require_writes(self, within_s: float) -> None:
        before = self.cluster.totals["acknowledged"]
        self.cluster.plan_client(self.cluster.events.now_s + within_s)
        self.wait(within_s)
        _require(self.cluster.totals["acknowledged"] > before, "no agreement")


def _require(condition: object, kind: str) -> None:
    if not condition:
        raise Violation(kind, "with disks that hang or are slow")


def _is_ready(host: Host) -> bool:
    node = host.running()[0]
    return node.leader is not None and not node.health.unready_reason


def _hang(scene: _Scene, hung: Host) -> None:
    hung.hang_disk(HANG_S)
    scene.wait(NOTICED_S)
    _require(scene.leader is not hung and not _is_ready(hung), "hung disk unnoticed")
    _require(not hung.is_paused, "event loop blocked")
    _require(not scene.may_stop(scene.follower(but=hung)) and scene.may_stop(hung), "wrong stop verdict")
    scene.require_writes(5.0)
    scene.wait(HANG_S - NOTICED_S)
    _require(all(map(_is_ready, scene.hosts)) and scene.may_stop(scene.follower(but=hung)), "false alarm")


def hung_leader() -> None:
    """The disk of an idle leader hangs, and works again later."""
    scene = _Scene()
    _hang(scene, scene.leader)


def hung_follower() -> None:
    """The disk of an idle follower hangs, and works again later."""
    scene = _Scene()
    _hang(scene, scene.follower())


def all_disks_hang() -> None:
    """No member is ready meanwhile, but an election would help nobody."""
    scene = _Scene()
    term = scene.leader.running()[0].term
    for host in scene.hosts:
        host.hang_disk(HANG_S)
    scene.wait(NOTICED_S)
    _require(not any(map(_is_ready, scene.hosts)), "hung disk unnoticed")
    scene.require_writes(HANG_S)
    _require(scene.leader.running()[0].term == term, "disturbed")


def all_disks_slow() -> None:
    """Each sync takes eight seconds. The cluster serves, and rejects planned disruptions."""
    scene = _Scene()
    leader = scene.leader.running()[0]
    for host in scene.hosts:
        host.thread_delay_s = 8.0
    scene.require_writes(HANG_S)
    for _ in range(int(NOTICED_S)):
        scene.wait(1.0)
        _require(all(map(_is_ready, scene.hosts)) and leader.is_ready_leader, "disturbed")
        _require(not scene.may_stop(scene.follower()), "wrong stop verdict")
    try:
        leader.change_members(
            Remove(scene.follower().member), expected_version=leader.configuration.version, done=lambda _: None
        )
    except NotApplied:
        return
    raise Violation("unhealthy quorum", "a voter was removed although the others are unhealthy")


def paused_during_a_sync() -> None:
    """The process was stopped for a while, and its disk is fine."""
    scene = _Scene()
    paused = scene.follower()
    paused.thread_delay_s = 1.0
    while not paused.running()[0].is_syncing:
        scene.wait(0.1)
    paused.paused_until_s = scene.cluster.events.now_s + HANG_S
    scene.wait(HANG_S + 0.1)
    _require(not paused.running()[0].health.report_of(paused.member).problems, "false alarm")


SCHEDULES: dict[str, Callable[[], None]] = {
    each.__name__.replace("_", " "): each
    for each in (hung_leader, hung_follower, all_disks_hang, all_disks_slow, paused_during_a_sync)
}
