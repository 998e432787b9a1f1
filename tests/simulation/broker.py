"""The product's own layers above the node: state machine, proposals, reads and intake of every member (P-9).

Clients publish on any member. A command may get into the log several times, because proposals are repeated over leader
changes and broken connections; it must be applied once, and its caller gets exactly one answer, which must be true.
"""

import random
import struct
from collections.abc import Callable
from functools import partial
from typing import cast, get_args

from sybline.delivery.batcher import Batcher
from sybline.errors import NotApplied, OutcomeUnknown, SyblineError
from sybline.membership.configuration import MemberChange
from sybline.replication.calls.leader_route import LeaderRoute, ProposalAdmission
from sybline.replication.calls.log_time import LogTime
from sybline.replication.calls.peer_calls import PeerDispatcher
from sybline.replication.calls.peer_clocks import PeerClocks
from sybline.replication.calls.proposals import Proposals
from sybline.replication.calls.reads import Reads
from sybline.replication.counters import Counters, NoObserver
from sybline.replication.pressure import ClusterAlarms
from sybline.replication.raft.group_commit import GroupCommit
from sybline.state_machine.commands import (
    AnyCommand,
    BootstrapAdmin,
    Caller,
    ConsumerBatch,
    DeclareQueue,
    Enqueue,
    EnqueueBatch,
    OpenSession,
    RaiseVersion,
)
from sybline.state_machine.commands.batches import ConsumerCommand
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply, Reason, Rejected
from sybline.util.fail_stop import ExitOnError
from tests.simulation.application import OpenEdge
from tests.simulation.audit import Audit
from tests.simulation.checked_state import CheckedState
from tests.simulation.configurations import Configuration
from tests.simulation.conservation.steps import Finding
from tests.simulation.features import Features
from tests.simulation.history import History, Read, Write
from tests.simulation.host import Host
from tests.simulation.questions import Questions
from tests.simulation.random_users import RandomUsers
from tests.simulation.scattered_reads import ScatteredReads
from tests.simulation.state_checks import WatchedStateCheck
from tests.simulation.streams import Consumer, Heard, Producer, Program
from tests.simulation.violation import Violation
from tests.simulation.watched import WatchedNode
from tests.simulation.wire import Wire
from tests.support.replicas import FOR_EVER_MS, PASSWORD, batch, consumer_named

QUEUE, USER = "orders", "root"
TOKEN = bytes(32)
CALLER = Caller(USER, consumer_named(USER))
_NUMBER = struct.Struct("<QQ")
DEADLINE_S = (0.5, 6.0)
READ_RATE = 0.4
LEAVE_RATE = 0.05  # of callers that do not wait for the answer
STREAM_RATE = 0.4  # of what clients do
_CONSUMER_COMMANDS = get_args(ConsumerCommand)


def _ignore(outcome: object) -> None: ...


class Workload:
    """The programs of a run and the check of their results. They outlive the members that they use."""

    def __init__(self, history: History, rng: random.Random, configuration: Configuration) -> None:
        self.plain_rate, self.state_version = configuration.plain_rate, configuration.state_version
        self._history = history
        producers = [Producer(CALLER, QUEUE, name) for name in (b"one", b"other")]
        self.streams: list[Program] = [*producers, *(Consumer(CALLER, QUEUE, number) for number in (1, 2))]
        self.features = (
            RandomUsers(CALLER, rng, history.totals) if configuration.conservation else Features(CALLER, rng)
        )
        self.audit = Audit(history, QUEUE, has_features=not configuration.conservation)
        self._observed_index = 0
        self.state_checks: dict[int, WatchedStateCheck] = {}

    def observe(self, machine: StateMachine, index: int, reply: AnyReply) -> None:
        """Show an entry to the conservation checker, when the first member has applied it."""
        if not isinstance(self.features, RandomUsers) or index <= self._observed_index:
            return
        self._observed_index = index
        try:
            self.features.observer.applied(machine, self._history.first_application(index), reply)
        except Finding as finding:
            raise Violation(finding.kind, finding.text) from finding


class _CallOutcome:
    """A caller's future: exactly one outcome, told to the history."""

    def __init__(self, resolve: Callable[[object], None]) -> None:
        self._resolve = resolve
        self._outcomes = 0

    def done(self) -> bool:
        return self._outcomes > 0

    def set_result(self, result: object, /) -> None:
        self._end(result)

    def set_exception(self, exception: SyblineError, /) -> None:
        self._end(exception)

    def _end(self, outcome: object) -> None:
        self._outcomes += 1
        if self._outcomes > 1:
            raise Violation("answered twice", repr(outcome))
        self._resolve(outcome)


class _EntryOutcome:
    """The future of an entry that a `Batcher` proposes."""

    def __init__(self) -> None:
        self._outcome: object = None
        self._callback: Callable[[_EntryOutcome], None] | None = None

    def resolve(self, outcome: object) -> None:
        self._outcome = outcome
        if self._callback is not None:
            self._callback(self)

    def add_done_callback(self, callback: Callable[["_EntryOutcome"], None]) -> None:
        self._callback = callback
        if self._outcome is not None:
            callback(self)

    def cancelled(self) -> bool:
        return False

    def exception(self) -> object:
        return self._outcome if isinstance(self._outcome, SyblineError) else None

    def result(self) -> object:
        return self._outcome


class BrokerClients:
    """The clients of one member in one life of its process, and what serves them; an Application."""

    def __init__(self, host: Host, history: History, workload: Workload) -> None:
        self._host = host
        self._history = history
        self._workload = workload
        self._counters = Counters()
        self.state = CheckedState(factory=StateMachine, replied=self._replied, counters=self._counters)
        self._open: dict[int, tuple[Write, Heard]] = {}  # by sequence
        self._is_setting_up = False
        self._publishes, self._commands = Batcher(EnqueueBatch), Batcher(ConsumerBatch)

    def started(self, node: WatchedNode) -> None:
        host, wire = self._host, Wire(self._host)
        self._node = node
        host.check_bodies(self.state)
        self._scattered_reads = ScatteredReads(host.journal, host.totals)
        if not host.may_have_damage:  # The read would report it before the member finds it.
            self._scattered_reads.check(self.state)
        self._log_time = LogTime(host.clock)
        self._log_time.resync(self.state.machine.now_ms)
        self._is_stamped = False
        self._intake = ProposalAdmission(node=node, log_time=self._log_time, wire=wire, counters=self._counters)
        self._route = LeaderRoute(
            node=node,
            wire=wire,
            intake=self._intake,
            counters=self._counters,
            handle_piggybacked_request=lambda note: note,
            group_commit=GroupCommit(node.group_commit.wait_s, host.clock.monotonic_s),
        )
        self._proposals = Proposals(
            origin=1 + host.rng.getrandbits(62), route=self._route, clock=host.clock, observer=NoObserver()
        )
        self._reads = Reads(node=node, route=self._route, clock=host.clock, first_request=host.rng.getrandbits(62))
        self.state_check = WatchedStateCheck(host, self.state, self._history, self._workload.state_checks)
        self._questions = Questions(host, node, lambda: self._route.leader)
        self._calls = PeerDispatcher(
            node=node,
            wire=wire,
            intake=self._intake,
            route=self._route,
            proposals=self._proposals,
            reads=self._reads,
            pressure=ClusterAlarms(frozenset()),
            peer_clocks=PeerClocks(clock=host.clock, send=lambda *_: None),
            leader_calls=self._questions,
            administration=self._questions.administration,
            edge=cast(ExitOnError, OpenEdge()),
            wake=host.wake,
        )

    def stopped(self) -> None:
        waiting, self._open = self._open, {}
        for write, heard in waiting.values():
            self._history.leaves_unknown(write)
            heard(OutcomeUnknown("the process ended"))

    # ------------------------------------------------------------------ clients

    def ask(self, rng: random.Random) -> None:
        if rng.random() < READ_RATE:
            self._read(rng)
        if self._missing() is not None:
            self._set_up(rng)
            return
        self._workload.features.ask(self, self.state.machine, self._log_time.now_ms(), rng)
        if rng.random() < self._workload.plain_rate:
            self._use_plain_queue(rng)
        for batcher in (self._publishes, self._commands):
            batcher.flush(partial(self._add, rng))

    def probe(self, rng: random.Random) -> None:
        self.propose(self._missing() or batch(CALLER, (QUEUE, b"probe")), rng)

    def _set_up(self, rng: random.Random) -> None:
        """Propose what is missing, one command after the other, so that a short run has time left for messages."""
        command = self._missing()
        if command is None or self._is_setting_up:
            return

        def go_on(outcome: object) -> None:
            self._is_setting_up = False
            if not isinstance(outcome, SyblineError):
                self._host.later(0.0, partial(self._set_up, rng))

        self._is_setting_up = True
        self.propose(command, rng, go_on)

    def _use_plain_queue(self, rng: random.Random) -> None:
        if rng.random() < STREAM_RATE:
            for program in self._workload.streams:
                program.ask(self, rng)
            return
        for _ in range(rng.choice((1, 1, 2, 5))):
            self.propose(batch(CALLER, (QUEUE, bytes(rng.choice((0, 10, 200))))), rng)

    def change_members(
        self, change: MemberChange, version: int, *, force: bool, done: Callable[[object], None]
    ) -> None:
        self._questions.ask_leader(change, version, force=force, done=done)

    def submit(self, command: AnyCommand, rng: random.Random, heard: Heard) -> None:
        """Add a program's command to the next batch. Its random weight ends some batches early."""
        if not isinstance(command, (Enqueue, *_CONSUMER_COMMANDS)):
            self.propose(command, rng, heard)
        else:
            batcher = self._publishes if isinstance(command, Enqueue) else self._commands
            batcher.add(command, heard, DEADLINE_S[1], rng.choice((1, 1, 1, 1_000)))

    def _add(self, rng: random.Random, command: AnyCommand, *, deadline_s: float) -> _EntryOutcome:
        outcome = _EntryOutcome()
        self._history.totals["batches"] += isinstance(command, EnqueueBatch | ConsumerBatch)
        self.propose(command, rng, outcome.resolve)
        return outcome

    def _missing(self) -> AnyCommand | None:
        """Return the next command that is needed before a message can be published."""
        machine = self.state.machine
        credential = machine.credential(USER)
        if credential is None:
            return BootstrapAdmin(USER, PASSWORD)
        if machine.caller_of(TOKEN, USER) is None:
            return OpenSession(USER, credential.epoch, TOKEN, CALLER.consumer, FOR_EVER_MS)
        if machine.queue(QUEUE) is None:
            return DeclareQueue(CALLER, QUEUE, QUEUE, 1_000_000, 0, False)
        if machine.version < self._workload.state_version:
            return RaiseVersion(self._workload.state_version)
        return None

    def propose(self, command: AnyCommand, rng: random.Random, heard: Heard = _ignore) -> None:
        """Propose a command; `heard` gets the reply, or why there is none."""
        write: Write | None = None
        early: list[object] = []

        def resolve(outcome: object) -> None:
            if write is None:
                early.append(outcome)  # within `add`
            else:
                self._resolved(write, outcome)

        try:
            sequence = self._proposals.add(command, deadline_s=rng.uniform(*DEADLINE_S), future=_CallOutcome(resolve))
        except NotApplied as error:
            self._history.totals["not taken"] += 1
            heard(error)
            return
        write = self._history.proposes(_NUMBER.pack(self._proposals.origin, sequence), command)
        self._open[sequence] = write, heard
        for outcome in early:
            self._resolved(write, outcome)
        if heard is _ignore and rng.random() < LEAVE_RATE and sequence in self._open:
            self._proposals.drop(sequence)
            self._history.leaves_unknown(self._open.pop(sequence)[0])

    def _resolved(self, write: Write, outcome: object) -> None:
        _, heard = self._open.pop(_NUMBER.unpack(write.tag)[1])
        if isinstance(outcome, NotApplied):
            self._history.refuses(write)
        elif isinstance(outcome, SyblineError):
            self._history.leaves_unknown(write)
        else:
            self._history.acknowledges(write)
        heard(outcome)

    def _read(self, rng: random.Random) -> None:
        read = self._history.reads()
        answer = _CallOutcome(partial(self._read_done, read))
        try:
            self._reads.add(note=b"", deadline_s=rng.uniform(*DEADLINE_S), future=answer)
        except NotApplied as error:
            self._read_done(read, error)

    def _read_done(self, read: Read, outcome: object) -> None:
        index = None if isinstance(outcome, SyblineError) else self._node.applied_index
        self._history.read_done(self._host.member, read, index)

    # ------------------------------------------------------------------ what happens below

    def _replied(self, origin: int, sequence: int, reply: AnyReply) -> None:
        tag, index = _NUMBER.pack(origin, sequence), self.state.applying_index
        assert index is not None
        self._history.applied(self._host.member, index, tag)
        forgotten = isinstance(reply, Rejected) and reply.reason is Reason.REPLY_FORGOTTEN
        self._history.replied(index, self.state.machine.now_ms, reply, forgotten=forgotten)
        self._workload.observe(self.state.machine, index, reply)
        self._is_stamped = True
        if origin == self._proposals.origin:
            self._proposals.on_applied(sequence, reply)
        else:
            self._intake.on_applied(origin, sequence)

    def leader_changed(self, leader: int | None, term: int) -> None:
        self._intake.reset()
        self._calls.leader_changed(leader)

    def applied(self, index: int) -> None:
        if self._is_stamped and self._route.leader != self._node.member:
            self._log_time.resync(self.state.machine.now_ms)
        self._is_stamped = False
        self._reads.on_applied(index)

    def installed(self) -> None:
        self._history.totals["installs"] += 1
        self.state_check.check.on_snapshot_installed()
        self._is_stamped = True
        self._proposals.on_snapshot_installed(self.state.machine.replies_of)
        self.applied(self._node.applied_index)

    def checkpointed(self, index: int) -> None:
        self._history.totals["checkpoints"] += 1

    def membership_changed(self) -> None:
        self._host.members_changed()

    def begin_iteration(self, now_s: float) -> None:
        self._calls.begin_iteration(now_s)
        self.state_check.begin_iteration(now_s)

    @property
    def next_event_s(self) -> float:
        return min(self._route.next_event_s, self._proposals.next_event_s, self._reads.next_event_s)

    def connected(self, peer: int) -> None:
        self._calls.connected(peer)

    def disconnected(self, peer: int) -> None:
        self._calls.disconnected(peer)

    def frame(self, peer: int, kind: int, body: bytes) -> None:
        self._calls.frame(peer, kind, body)

    # ------------------------------------------------------------------ the end

    @property
    def is_quiet(self) -> bool:
        return not len(self._proposals) and not len(self._reads) and not self.state_check.is_corrupt

    def check_settled(self) -> None:
        self._host.check_bodies(self.state)
        self._scattered_reads.check(self.state)
        self._workload.audit.check(self._host.member, self._node.applied_index, self.state.machine)
