"""One machine: a disk that outlives its process, and the process, which is the product's node with what drives it.

A machine is one member for ever. With another disk it is another member, and another host.

Owns starting, stopping and crashing, and when the node works: as in the product, one turn after whatever arrived, and
when the node said that something is due. Syncs and checkpoints run within the turn, or as threads would: later, while
messages go on arriving.
"""

import random
import traceback
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

from sybline import limits
from sybline.errors import FailStop
from sybline.membership.admission import Introduction, Rejection
from sybline.membership.configuration import Configuration
from sybline.replication.interface import Membership, ReplicatedState
from sybline.replication.peers.peer_directory import PeerDirectory
from sybline.replication.peers.transport import Link
from sybline.replication.raft.divergence import Diverged
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.messages import BadFrame, HealthReport, RaftMessage, encode
from sybline.replication.raft.node import CheckpointThresholds
from sybline.replication.raft.timing import Timing
from sybline.state_machine import versions
from sybline.storage.checkpoints.checkpoint_store import LoadState
from sybline.storage.identity import Identity
from sybline.storage.journal import CorruptData, DamagePolicy, JournalOptions
from sybline.util.fail_stop import ExitOnError
from tests.simulation.application import Application, OpenEdge
from tests.simulation.checker import Checker
from tests.simulation.disk import Crashed, SimulatedDisk
from tests.simulation.durable import DurableView
from tests.simulation.events import Action, Events, HostClock
from tests.simulation.network import Frame, Network
from tests.simulation.violation import Violation
from tests.simulation.watched import Hasty, WatchedJournal, WatchedNode

ROOT = Path("/data")
CLUSTER = "simulated"
TURN_S = (0.00002, 0.0005)  # from what arrived to the turn that handles it
SCRUB_INTERVAL_S = 1.0
RESERVE_LOOK_S = 0.5
START_S = (0.05, 0.4)  # from the end of a process to the next one


def address_of(member: int) -> str:
    """Return where a member's first machine is."""
    return f"machine-{member}:7000"


def _is_damage_before_apply(error: Exception) -> bool:
    """Return whether a member has stopped at a damaged entry that it has not applied. Its next start recovers."""
    cause = error.__cause__ if isinstance(error.__cause__, CorruptData) else error
    places = {each.name for each in traceback.extract_tb(cause.__traceback__)}
    return bool(places & ({"_stop_if_deadlocked"} if cause is error else {"apply_committed", "_send_entries"}))


@dataclass(frozen=True)
class Manner:
    """How the processes of one run work."""

    timing: Timing
    options: JournalOptions
    checkpoint: CheckpointThresholds
    threads: bool  # syncs and checkpoints in the background
    hasty: bool  # without pre-vote and stickiness
    slow_sync_rate: float
    linger_s: float
    quick_rate: float  # of a follower's syncs: the loop waits for their end
    awaits_commits: bool  # callers at each member wait for what it applies
    sync_s: float  # that each sync takes on average; the loop waits for those of votes
    checks_health: bool
    recovers: bool = False  # from damage. Otherwise a start must find none.
    load_state: LoadState | None = None


class Host:
    """The machine. `start` opens a process on its disk, `crash` ends it, with or without a power loss."""

    def __init__(
        self,
        member: int,
        first: Configuration,
        *,
        events: Events,
        network: Network,
        checker: Checker,
        manner: Manner,
        application: Callable[["Host"], Application],
        seed: str,
        may_stop: bool = False,
    ) -> None:
        """`first`: the first configuration; without members for one that joins.

        `may_stop`: it has reason to end itself.
        """
        self.member = member
        self._first = first
        self.events = events
        self.network = network
        self._checker = checker
        self.totals, self.may_have_damage = checker.totals, manner.recovers
        self._manner = manner
        self._application = application
        self.clock = HostClock(events)
        self.rng = random.Random(f"{seed} process {member}")
        self._times = random.Random(f"{seed} times {member}")
        self._options = self._own_options()
        self.disk = SimulatedDisk(random.Random(f"{seed} disk {member}"))
        checker.disks[member] = DurableView(self.disk, ROOT, Identity(CLUSTER, member))
        network.join(member, self)
        self.life = 0
        self.node: WatchedNode | None = None
        self.application: Application | None = None
        self._peer_directory: PeerDirectory | None = None
        self._links: dict[int, Link] = {}
        self.paused_until_s = 0.0
        self._waited_s = 0.0  # for syncs, in the work under way
        self._is_thread = False
        self.disk_hangs_until_s = self.thread_delay_s = 0.0
        if manner.sync_s or manner.checks_health:
            self.disk.before_step = self._wait_for_sync
        self._to_do: deque[tuple[int, Action]] = deque()  # with the life of the process that it is for
        self._turn_planned = False
        self._timer_s = float("inf")
        self._errors_before = 0  # disk errors of earlier lives
        self._is_gone = False
        self._may_stop = may_stop
        self.name = f"machine-{member}"
        self.address = address_of(member)
        self._moves = self._rewrites = 0

    @property
    def is_up(self) -> bool:
        return self.node is not None

    @property
    def is_paused(self) -> bool:
        return self.events.now_s < self.paused_until_s

    @property
    def journal(self) -> WatchedJournal:
        """Return the journal of the running process."""
        journal = self._checker.journals[self.member]
        assert isinstance(journal, WatchedJournal)
        return journal

    @property
    def has_abandoned_checkpoint(self) -> bool:
        """Return whether the process has started with a state that the cluster has left behind after a restore."""
        return self._checker.is_abandoned(self.journal.checkpoint_index, self.journal.checkpoint_term)

    def running(self) -> tuple[WatchedNode, Application]:
        """Return what the process of this machine consists of."""
        assert self.node is not None
        assert self.application is not None
        return self.node, self.application

    def _own_options(self) -> JournalOptions:
        """Return the journal's sizes: some members keep more of their log than others."""
        options, factor = self._manner.options, self._times.choice((1, 1, 5 if self._manner.recovers else 100))
        return replace(
            options, margin_entries=options.margin_entries * factor, margin_bytes=options.margin_bytes * factor
        )

    # ------------------------------------------------------------------ life

    def start(self) -> None:
        """Start the process unless it runs."""
        if self.is_up or self._is_gone:
            return
        self.life += 1
        self._to_do.clear()
        self._turn_planned, self._timer_s = False, float("inf")
        self._errors_before = self.disk.errors
        self._guarded(self._open)
        self._catch_up()
        if self.is_up:
            self.network.look_for_peers(self.member)
            self.later(RESERVE_LOOK_S, self._look_for_space)
            if self._manner.checks_health:
                self.later(self._times.uniform(0, limits.HEALTH_CHECK_S), self._check_health)
            self.wake()

    def _open(self) -> None:
        manner = self._manner
        if manner.recovers:
            self._checker.disks[self.member].remember()
        try:
            journal = WatchedJournal.open(
                ROOT,
                cluster_id=CLUSTER,
                member=self.member,
                first=self._first,
                load_state=manner.load_state,
                files=self.disk,
                options=self._options,
                on_damage=DamagePolicy.RECOVER if manner.recovers else DamagePolicy.REJECT,
            )
        except CorruptData as error:
            if "simulated:" in error.reason and self.disk.errors > self._errors_before and not manner.recovers:
                raise OSError(error.reason) from error  # Injected read errors stop this start, but not the next.
            raise Violation("cannot start", f"member {self.member}: {error}") from error
        assert isinstance(journal, WatchedJournal)
        rate, self.disk.faults.read_error = self.disk.faults.read_error, 0.0  # The checker reads the log.
        journal.watch(self._checker, self.member)
        self.disk.faults.read_error = rate
        application = self._application(self)
        work = SimpleNamespace(start=self._in_background) if manner.threads else None
        kind = Hasty if manner.hasty else WatchedNode
        self.node = kind(
            member=self.member,
            journal=journal,
            state=application.state,
            send=self._send,
            clock=self.clock,
            rng=self.rng,
            timing=manner.timing,
            listener=application,
            sync_thread=work,
            file_thread=work,
            checkpoint=manner.checkpoint,
            scrub_interval_s=SCRUB_INTERVAL_S if manner.recovers else limits.SCRUB_INTERVAL_S_DEFAULT,
            group_commit=GroupCommit(manner.linger_s, self.clock.monotonic_s),
            awaits_commit=lambda: manner.awaits_commits,
            checker=self._checker,
        )
        self.application = application
        self._peer_directory = PeerDirectory(
            node=self.node,
            journal=journal,
            name=self.name,
            addresses={},
            is_authenticated=True,
            state_version=lambda: versions.FIRST,  # every program here knows all versions
            edge=cast(ExitOnError, OpenEdge()),
            wake=self.wake,
        )
        self._links = self._peer_directory.links()
        application.started(self.node)

    def stop(self) -> None:
        """End the process in order."""
        if self.is_up:
            self._guarded(self.journal.close)
            self._ended(power=False)
            self._start_later()

    def crash(self, *, power: bool) -> None:
        """End the process, and maybe take the power from its disk, at this moment."""
        if self.is_up:
            self._checker.totals["power losses" if power else "crashes"] += 1
            self._ended(power=power)
            self._start_later()

    def roll_back(self, snapshot: SimulatedDisk) -> None:
        """Cut the power, and restore the disk from a snapshot."""
        self.crash(power=True)
        self.disk.roll_back(snapshot)
        self._checker.rolled_back(self.member, DurableView(self.disk, ROOT, Identity(CLUSTER, self.member)))

    def leave(self) -> None:
        """End the process and never start it again: the machine is gone, with its disk."""
        self._is_gone = True
        self.crash(power=True)
        self.network.leave(self.member)
        self._checker.gone(self.member)

    def _start_later(self) -> None:
        self.events.after(self._times.uniform(*START_S), self.start)

    def _ended(self, *, power: bool) -> None:
        application, self.application, self.node = self.application, None, None
        self._peer_directory = None
        self.disk.crash_at = None
        self.disk.crash(power=power)
        self.network.stopped(self.member, silently=power)
        if application is not None:
            application.stopped()
        self._checker.stopped(self.member)

    def move(self) -> None:
        """Get another address. No member listens at the old one."""
        self._moves += 1
        self.address = f"{self.name}-{self._moves}:7000"

    # ------------------------------------------------------------------ work

    def _guarded(self, work: Action) -> None:
        """Do a piece of the process's work; what comes out of it ends the process, as in the product."""
        try:
            work()
        except Crashed:
            power = self._times.random() < 0.5
            self._checker.totals["crashes in file operations"] += 1
            self._checker.totals["power losses" if power else "crashes"] += 1
            self._ended(power=power)
            self._start_later()
        except Diverged:
            self._checker.diverged(self.member, self.journal)
            self._ended(power=False)
            self._start_later()
        except (FailStop, OSError) as error:
            may_stop = self._may_stop or (self._manner.recovers and _is_damage_before_apply(error))
            if self.disk.errors == self._errors_before and not may_stop:
                raise Violation("stopped itself", f"member {self.member}: {error}") from error
            self._checker.totals["stopped for the disk"] += 1
            self._ended(power=self._times.random() < 0.3)
            self._start_later()
        except Exception as error:  # whatever a member dies of is a finding, not the end of the run
            text = "".join(traceback.format_exception(error))
            raise Violation("exception", f"member {self.member}: {text}") from error

    def act(self, work: Action) -> None:
        """Let the process of this moment do something in its turn: now, or when it is no longer paused."""
        self._to_do.append((self.life, work))
        if len(self._to_do) == 1:
            self._work_off()

    def _work_off(self) -> None:
        """Do what waits. Work that comes meanwhile waits behind it, as callbacks do in a real loop."""
        while self._to_do:
            life, work = self._to_do[0]
            if life == self.life and self.is_up:
                if self.is_paused:
                    self.events.at(self.paused_until_s, self._work_off)
                    return
                self._guarded(work)
                self._catch_up()
            self._to_do.popleft()

    def _wait_for_sync(self, step: str) -> None:
        """Let the clock go on while the loop waits for the disk; what is sent then leaves later."""
        if step.startswith("sync") and not self._is_thread:
            taken_s = self._times.uniform(0.5, 1.5) * self._manner.sync_s
            taken_s += max(0.0, self._hangs_for_s - self._waited_s)
            self._waited_s += taken_s
            self.clock.jumped_s += taken_s

    def _catch_up(self) -> None:
        """Do nothing else before the time is over that the work just done has waited."""
        if self._waited_s:
            self.paused_until_s = max(self.paused_until_s, self.events.now_s + self._waited_s)
            self.clock.jumped_s -= self._waited_s
            self._waited_s = 0.0

    def wake(self) -> None:
        """Take a turn soon."""
        if not self._turn_planned and self.is_up:
            self._turn_planned = True
            life = self.life
            self.events.after(self._times.uniform(*TURN_S), lambda: self._turn(life))

    @property
    def has_turn_planned(self) -> bool:
        """Return whether something has arrived that the process has not handled yet."""
        return self._turn_planned

    def _turn(self, life: int) -> None:
        if life == self.life:
            self._turn_planned = False
            self.act(self._run)

    def _run(self) -> None:
        node, application = self.running()
        now_s = self.clock.monotonic_s()
        application.begin_iteration(now_s)
        repairs = node.repairs.completed
        due_s = min(node.tick(), application.next_event_s - now_s)
        self._count_upkeep(node, repairs)
        self._checker.memberships.check_view(self.member, node.configuration)
        self._set_timer(self.events.now_s + self._waited_s + max(0.0, due_s))

    def _count_upkeep(self, node: WatchedNode, repairs_before: int) -> None:
        totals, rewrites = self._checker.totals, self.journal.cold.rewrites
        totals["repairs"] += node.repairs.completed - repairs_before
        totals["compactions"] += max(0, rewrites - self._rewrites)
        self._rewrites = rewrites
        if self.journal.damage.count and not (totals["damaged files"] or self.disk.errors):
            raise Violation("false alarm", f"member {self.member}: {self.journal.damage.files}")

    def _set_timer(self, at_s: float) -> None:
        if at_s >= self._timer_s - 0.0005:
            return
        self._timer_s = at_s

        def ring(life: int = self.life) -> None:
            if life == self.life and self._timer_s == at_s:
                self._timer_s = float("inf")
                self.wake()

        self.events.at(at_s, ring)

    def _in_background(self, run: Action, done: Action, *, is_awaited: bool = False) -> None:
        """What a thread does: the work happens after a while, and the loop hears of it later still."""
        times = self._times
        if is_awaited and not (self._hangs_for_s or self.thread_delay_s) and times.random() < self._manner.quick_rate:
            self._is_thread = True
            try:
                run()
            finally:
                self._is_thread = False
            done()
            return
        run_s, done_s = times.uniform(0.0001, 0.003), times.uniform(0.0001, 0.003)
        if times.random() < self._manner.slow_sync_rate:
            run_s, done_s = run_s + times.uniform(0.01, 0.8), done_s + times.uniform(0.0, 0.2)
        if self._manner.sync_s:
            run_s += times.uniform(0.5, 1.5) * self._manner.sync_s

        def finished() -> None:
            done()
            self.wake()

        def running() -> None:
            self._is_thread = True
            try:
                run()
            finally:
                self._is_thread = False
            self.later(done_s, finished)

        self.later(run_s + self._hangs_for_s + self.thread_delay_s, running)

    def hang_disk(self, seconds: float) -> None:
        """Let no sync that begins from now on end for a while."""
        self.disk_hangs_until_s = max(self.disk_hangs_until_s, self.events.now_s + seconds)

    @property
    def _hangs_for_s(self) -> float:
        return max(0.0, self.disk_hangs_until_s - self.events.now_s)

    def _check_health(self) -> None:
        health = self.running()[0].health
        was_withdrawn = health.is_withdrawn
        health.check()
        self._checker.totals["withdrawals"] += health.is_withdrawn and not was_withdrawn
        self.wake()
        self.later(limits.HEALTH_CHECK_S, self._check_health)

    def membership(self) -> Membership:
        """Return its process's view of all members."""
        assert self._peer_directory is not None
        return self._peer_directory.view(lambda _peer: versions.KNOWN, {}, lambda _peer: None)

    def later(self, delay_s: float, work: Action) -> None:
        """Let the process of this moment do something after a while, if it still lives."""
        life = self.life
        self.events.after(delay_s, lambda: self.act(work) if self.life == life else None)

    def members_changed(self) -> None:
        """The node says that other members count, or are sure to."""
        self.later(0.0, self._watch_members)

    def was_appended(self, start: bytes) -> bool:
        """Return whether a payload that starts so was ever in a log, of whatever member."""
        return self._checker.was_appended(start)

    def hand_over(self, target: int | None) -> None:
        """Ask the process to hand over leadership."""

        def transfer() -> None:
            node, _ = self.running()
            self._checker.totals["transfers"] += node.transfer_leadership(target)
            self.wake()

        if self.is_up:
            self.act(transfer)

    def _look_for_space(self) -> None:
        """What the product's watch over the disk does for a log that could not reserve its next segment."""
        if self.journal.is_full:
            self.journal.retry_preallocation()
        self.later(RESERVE_LOOK_S, self._look_for_space)

    def check_bodies(self, state: ReplicatedState, *, is_settled: bool = False) -> None:
        """Require that every body the state needs can be read. After damage, that holds only once a run has settled."""
        if self._manner.recovers and not is_settled:
            return
        journal, per_entry = self.journal, limits.BATCH_MESSAGES_MAX
        live = state.live_bodies(0, (journal.last + 1) * per_entry, 1 << 30)
        for position, count in zip(live.positions, live.counts, strict=True):
            index, number = divmod(position, per_entry)
            if (entry := journal.read_stored_entry(index)) is None or state.find_messages_removed_by_compaction(
                entry.payload, [(number, count)]
            ):
                raise Violation("body lost", f"member {self.member}: entry {index}")
            if entry.term != self._checker.committed.get(index) and not self.has_abandoned_checkpoint:
                raise Violation("wrong body", f"member {self.member}: entry {index} of term {entry.term}")

    # ------------------------------------------------------------------ the network's side

    def _watch_members(self) -> None:
        """Other members count now: dial those that are new, close what leads to one that is gone."""
        assert self._peer_directory is not None
        before, self._links = self._links, self._peer_directory.links()
        for peer in before.keys() - self._links.keys():
            self.network.close(self.member, peer)
        self.network.look_for_peers(self.member)

    def link(self, peer: int) -> Link | None:
        """Return how its process reaches a peer; None: it knows of none."""
        return self._links.get(peer) if self.is_up else None

    def handshake_hello(self) -> Introduction:
        """Return what its process says of itself."""
        assert self._peer_directory is not None
        return self._peer_directory.handshake_hello()

    def judge(self, peer: Introduction) -> Rejection | None:
        """Return why its process does not talk to another one; None: it talks."""
        assert self._peer_directory is not None
        return self._peer_directory.check_admission(peer)

    def rejected_by(self, member: int, refusal: Rejection) -> None:
        """Another member refused this one."""
        peer_directory = self._peer_directory
        assert peer_directory is not None
        self.act(lambda: peer_directory.rejected_by(member, refusal))

    def _send(self, peer: int, message: RaftMessage) -> None:
        if isinstance(message, HealthReport) and not self._manner.checks_health:
            return  # No later report would correct the one that opens a connection.
        self._checker.sends(self.member, peer, message)
        frame = encode(message)
        if not self._waited_s:
            self.network.send(self.member, peer, frame)
            return

        def send(life: int = self.life) -> None:
            if life == self.life:
                self.network.send(self.member, peer, frame)

        self.events.after(self._waited_s, send)

    def connected(self, peer: int) -> None:
        self.act(lambda: self._tell(lambda application: application.connected(peer)))

    def disconnected(self, peer: int) -> None:
        self.act(lambda: self._tell(lambda application: application.disconnected(peer)))

    def received(self, peer: int, frame: Frame) -> None:
        self.act(lambda: self._tell(lambda application: application.frame(peer, *frame)))

    def _tell(self, what: Callable[[Application], None]) -> None:
        try:
            what(self.running()[1])
        except BadFrame as error:
            raise Violation("bad frame", f"at member {self.member}: {error}") from error
