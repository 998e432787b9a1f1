"""Members on simulated disks that a test advances tick by tick: the product's node, state machine and journal."""

import random
from collections import deque
from pathlib import Path

from sybline.delivery.entry_bodies import EntryBodies
from sybline.errors import DataDamaged
from sybline.membership.configuration import static_configuration
from sybline.replication.calls import codec
from sybline.replication.calls.machine_state import MachineState, verify_checkpoint_loads
from sybline.replication.counters import Counters
from sybline.replication.raft import messages
from sybline.replication.raft.core import NodeListener
from sybline.replication.raft.node import CheckpointThresholds, RaftNode
from sybline.replication.raft.timing import Timing
from sybline.replication.recovery.inspection import verify
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Rejected
from sybline.storage.journal import DamagePolicy, Journal, JournalOptions
from tests.simulation.disk import SimulatedDisk
from tests.support.journal_model import ROOT
from tests.support.lone_broker import CALLER, PER_ENTRY
from tests.support.manual_clock import ManualClock
from tests.support.replicas import FOR_EVER_MS, PASSWORD, batch, token_named

OPTIONS = JournalOptions(segment_bytes=4096, recent_bytes=2048, margin_entries=4, margin_bytes=4096)
TICK_S = 0.05
NEVER_S = 1e9


class SteppedMember(NodeListener):
    def __init__(self, cluster, number, seed):
        self.cluster, self.number, self.rng = cluster, number, random.Random(seed)
        self.disk = SimulatedDisk(self.rng)
        self.replies, self.installs = {}, 0

    def start(self, on_damage=DamagePolicy.REJECT):
        cluster = self.cluster
        first = static_configuration(tuple(each.number for each in cluster.members))
        self.journal = Journal.open(
            ROOT,
            cluster_id="test",
            member=self.number,
            first=first,
            files=self.disk,
            options=OPTIONS,
            on_damage=on_damage,
            load_state=verify_checkpoint_loads,
        )
        self.state = MachineState(
            factory=StateMachine,
            replied=lambda _origin, sequence, reply: self.replies.update({sequence: reply}),
            counters=Counters(),
            read_page=lambda number: self.journal.checkpoints.read_page(number),
        )
        self.node = RaftNode(
            member=self.number,
            journal=self.journal,
            state=self.state,
            send=lambda peer, message: cluster.frames.append((self.number, peer, messages.encode(message))),
            clock=cluster.clock,
            rng=self.rng,
            timing=Timing(),
            listener=self,
            checkpoint=CheckpointThresholds(entries=20),
            scrub_interval_s=NEVER_S,
        )
        for other in cluster.running.values():
            other.node.peer_connected(self.number)
            self.node.peer_connected(other.number)
        cluster.running[self.number] = self

    def stop(self, *, power=False):
        self.disk.crash(power=power)
        del self.cluster.running[self.number]
        for other in self.cluster.running.values():
            other.node.peer_disconnected(self.number)

    def installed(self):
        self.installs += 1

    def files(self, pattern):
        generation = next(iter(self.journal.log_and_checkpoint_files())).parent
        return [generation / name for name in self.disk.names(generation) if Path(name).match(pattern)]

    def locate(self, data):
        """Return the file and the offset of these bytes."""
        originals = (path for path in self.files("*") if not path.match("mirror-*"))
        return next((path, at) for path in originals if (at := self.disk.peek(path).find(data)) >= 0)

    def body(self, position, size):
        """Return a body as a consumer would get it, or None."""
        if (entry := self.journal.read_stored_entry(position // PER_ENTRY)) is None:
            return None
        stored = EntryBodies(entry_as_single_publish(codec.decode_command(entry.payload)))
        return next((stored.bodies[at : at + size] for _, _, at, _ in stored.find(position % PER_ENTRY, 1, size)), None)

    def stream_positions(self, name):
        machine, found = self.state.machine, []
        try:
            while runs := machine.stream(machine.queue_number(name)).read(len(found), 10**6, 10**9):
                found += [run.position + run.shift + at for run in runs for at in range(run.count)]
        except DataDamaged:
            return None
        return found

    def findings(self):
        """Return what `sybline log verify` would say after a power loss."""
        return verify(self.disk.durable_copy(), ROOT)


class SteppedCluster:
    def __init__(self, size=3, seed=1):
        print(f"seed {seed}")
        self.clock, self.frames, self.running, self._sequence = ManualClock(), deque(), {}, 0
        self.members = [SteppedMember(self, number, seed * 10 + number) for number in range(1, size + 1)]
        for member in self.members:
            member.start()
        self.apply(c.RaiseVersion(versions.KNOWN))
        self.apply(c.BootstrapAdmin("root", PASSWORD))
        epoch = self.leader.state.machine.credential("root").epoch
        self.apply(c.OpenSession("root", epoch, token_named("root"), CALLER.consumer, FOR_EVER_MS, b""))

    def tick(self, count=1):
        for _ in range(count):
            self.clock.now_s += TICK_S
            for member in self.running.values():
                member.node.tick()
            while self.frames:
                sender, receiver, frame = self.frames.popleft()
                if receiver in self.running:
                    self.running[receiver].node.receive(sender, messages.decode(*frame))

    def until(self, condition, seconds=200):
        for _ in range(round(seconds / TICK_S)):
            if found := condition():
                return found
            self.tick()
        raise AssertionError(f"not within {seconds} s: {[vars(each.journal.damage) for each in self.members]}")

    @property
    def leader(self):
        def is_leading(member):
            return member.node.is_ready_leader and member.node.quorum_confirmed and member.journal.cluster_uid

        return self.until(lambda: next(filter(is_leading, self.running.values()), None))

    @property
    def followers(self):
        return [each for each in self.members if each is not self.leader]

    def apply(self, command):
        self._sequence += 1
        leader, now_ms = self.leader, round(self.clock.now_s * 1000)
        leader.node.propose(codec.encode_request(0, self._sequence, 0, command, now_ms), lambda _obstacle: None)
        self.until(lambda: self._sequence in leader.replies)
        reply = leader.replies[self._sequence]
        assert not isinstance(reply, Rejected), reply
        return reply

    def publish(self, queue, bodies):
        """Publish one batch, and return its bodies by position."""
        index = self.apply(batch(CALLER, *((queue, body) for body in bodies))).index
        return dict(enumerate(bodies, index * PER_ENTRY))

    def scrub(self):
        """Let every running member make a whole pass."""
        scrubbers = [each.node.repairs.scrubber for each in self.running.values()]
        for each in scrubbers:
            each.interval_s = 3
        for _ in range(2):  # The first one may have begun earlier.
            began_s = self.clock.now_s + TICK_S
            self.until(lambda at_s=began_s: all(each.age_s < self.clock.now_s - at_s for each in scrubbers))
        for each in scrubbers:
            each.interval_s = NEVER_S

    def heal(self):
        """Wait until the running members know of no damage, and have applied the same."""
        members = self.running.values()
        self.until(
            lambda: (
                all(each.journal.damage.allows_snapshots and each.node.ready for each in members)
                and len({each.node.applied_index for each in members}) == 1
            )
        )
