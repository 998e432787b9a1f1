"""A scripted cluster with a stopped clock, in which the test delivers each message."""

import random
from types import SimpleNamespace

from sybline.errors import NotApplied
from sybline.membership.configuration import MemberChange, MemberInfo, first_configuration
from sybline.replication.raft.messages import HealthReport, RaftMessage, decode, encode
from sybline.replication.raft.node import CheckpointThresholds
from sybline.storage.identity import Identity
from sybline.storage.journal import DamagePolicy, Journal
from tests.simulation.checker import Checker
from tests.simulation.configurations import FAR, QUICK, SMALL, TINY
from tests.simulation.disk import SimulatedDisk
from tests.simulation.durable import DurableView
from tests.simulation.events import Action, Events, HostClock
from tests.simulation.host import CLUSTER, ROOT
from tests.simulation.memberships import Memberships
from tests.simulation.network import Frame
from tests.simulation.tags import TAG, Tags
from tests.simulation.watched import Hasty, WatchedJournal

MEMBERS = (1, 2, 3, 4, 5)


def _at_once(run: Action, done: Action, *, is_awaited: bool) -> None:
    run()
    done()


class _Silent:
    """A listener of a node that ignores everything."""

    def leader_changed(self, leader: int | None, term: int) -> None: ...

    def applied(self, index: int) -> None: ...

    def installed(self) -> None: ...

    def checkpointed(self, index: int) -> None: ...

    def membership_changed(self) -> None: ...


class Stage:
    """Five members without pre-vote, and the messages between them."""

    def __init__(
        self, *, forgetful: tuple[int, ...] = (), voters: tuple[int, ...] = MEMBERS, recovers: bool = False
    ) -> None:
        """`forgetful`: members that write checkpoints and drop their log; images are verified when told to.

        `voters`: of the first configuration; all others are learners in it.
        """
        self._on_damage = DamagePolicy.RECOVER if recovers else DamagePolicy.REJECT
        self._forgetful = forgetful
        self._background: dict[int, list[tuple[Action, Action]]] = {member: [] for member in MEMBERS}
        self.clock = HostClock(Events())
        self.disks = {member: SimulatedDisk(random.Random(member)) for member in MEMBERS}
        views = {m: DurableView(d, ROOT, Identity(CLUSTER, m)) for m, d in self.disks.items()}
        members = (MemberInfo(member, "", "", voter=member in voters) for member in MEMBERS)
        self.first = first_configuration(members, cluster_uid=1)
        self.checker = Checker(Memberships(self.first), views)
        self.nodes: dict[int, Hasty] = {}
        self._under_way: dict[tuple[int, int], list[Frame]] = {}
        for member in MEMBERS:
            self.start(member)

    def start(self, member: int) -> None:
        """Start a member, again if it ran."""
        disk = self.disks[member]
        if member in self.nodes:
            disk.crash(power=True)
            self.checker.stopped(member)
        journal = WatchedJournal.open(
            ROOT,
            cluster_id=CLUSTER,
            member=member,
            first=self.first,
            files=disk,
            options=TINY if member in self._forgetful else SMALL,
            on_damage=self._on_damage,
        )
        assert isinstance(journal, WatchedJournal)
        journal.watch(self.checker, member)
        self.nodes[member] = Hasty(
            member=member,
            journal=journal,
            state=Tags(lambda index, tag: None),
            send=lambda peer, message: self._sent(member, peer, message),
            clock=self.clock,
            rng=random.Random(member),
            timing=QUICK,
            listener=_Silent(),
            checkpoint=CheckpointThresholds(entries=40) if member in self._forgetful else FAR,
            checker=self.checker,
            sync_thread=SimpleNamespace(start=_at_once) if self._forgetful else None,
            file_thread=SimpleNamespace(start=lambda run, done: self._background[member].append((run, done))),
        )
        for other in MEMBERS:
            self.nodes[member].peer_connected(other)

    def _sent(self, member: int, peer: int, message: RaftMessage) -> None:
        if isinstance(message, HealthReport):
            return  # One opens each connection, and the schedules count Raft's own messages.
        self.checker.sends(member, peer, message)
        self._under_way.setdefault((member, peer), []).append(encode(message))

    def remind(self, leader: int, follower: int) -> None:
        """Let a leader send again what it waits for."""
        self.nodes[leader].peer_connected(follower)
        self.nodes[leader].tick()

    def finish_background(self, member: int) -> int:
        """Let a member's checkpoint, or the verification of an image, come to its end; return how many there were."""
        count = len(self._background[member])
        while work := self._background[member]:
            run, done = work.pop(0)
            run()
            done()
        return count

    def journal(self, member: int) -> Journal:
        """Return a member's journal."""
        return self.checker.journals[member]

    def propose(self, member: int, count: int) -> None:
        """Append commands at a leader, without waiting for its first commit."""
        node = self.nodes[member]
        for _ in range(count):
            node.count_proposal_for_group_commit()
            node.queue_command(TAG.pack(0), lambda _result, _error: None)
        node.tick()

    def change(self, member: int, change: MemberChange, *, force: bool = True) -> bool:
        """Ask a member for a change and return whether it was appended."""
        node = self.nodes[member]
        try:
            node.change_members(
                change, expected_version=node.configuration.version, force=force, done=lambda _configuration: None
            )
        except NotApplied:
            return False
        node.tick()
        return True

    def lead(self, member: int, *voters: int) -> None:
        """Let a member campaign in a new term and be elected by these."""
        node = self.nodes[member]
        node.elections.become_follower(max(other.term for other in self.nodes.values()), None)
        node.elections.campaign(self.clock.monotonic_s(), transfer=False)
        for voter in voters:
            self.deliver((member, voter), 1)
            self.deliver((voter, member), 1)
        assert node.role == "leader", f"{member} is {node.role} in {node.term}"

    def deliver(self, direction: tuple[int, int], count: int) -> None:
        """Deliver the next messages of a direction."""
        member, peer = direction
        for _ in range(count):
            frame = self._under_way[direction].pop(0)
            self.nodes[peer].receive(member, decode(*frame))
            self.nodes[peer].tick()

    def deliver_only(self, direction: tuple[int, int], kinds: tuple[type, ...]) -> None:
        """Deliver the messages of these kinds, and lose the others of this direction."""
        frames = [each for each in self._under_way.get(direction, []) if isinstance(decode(*each), kinds)]
        self._under_way[direction] = frames
        self.deliver(direction, len(frames))

    def exchange(self, one: int, other: int, rounds: int = 20) -> None:
        """Deliver everything between two members, and what comes of it."""
        for _ in range(rounds):
            for direction in ((one, other), (other, one)):
                self.deliver(direction, len(self._under_way.get(direction, [])))

    def lose(self, *kept: tuple[int, int]) -> None:
        """Lose everything under way, but for some directions."""
        self._under_way = {d: frames for d, frames in self._under_way.items() if d in kept}
