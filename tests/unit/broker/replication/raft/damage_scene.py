"""A stepped cluster with compacted data, and ways to damage its files."""

import itertools

from sybline.state_machine import commands as c
from sybline.storage.journal import DamagePolicy
from tests.simulation.disk import Crashed
from tests.support.journal_model import ROOT
from tests.support.lone_broker import CALLER
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import ranges_of
from tests.unit.broker.replication.raft.stepped_cluster import SteppedCluster

SIZE = 100
HARMS = ("flip", "zero", "truncate", "delete")


class Scene(SteppedCluster):
    """A queue whose old files are compacted, and then a stream whose old segments are whole."""

    def __init__(self, size=3, seed=1):
        super().__init__(size, seed)
        self.apply(c.DeclareQueue(CALLER, "q", "q", 10_000, -1, False))
        self.apply(stream_declaration(CALLER, "s", retention_bytes=16 * 3000 * 2))
        self.queued, self.retained, self.published = {}, {}, 0
        for _ in range(20):
            sent = self.send("q", 10)
            self.apply(c.LeaseMessages(CALLER, "q", 10, 1 << 20, 3_600_000))
            self.ack(list(sent)[2:])
            self.queued |= dict(list(sent.items())[:2])
        self.extend(70)
        self.tick(200)
        assert all(each.files("cold-*.index") and each.files("log-*.index") for each in self.members)

    def send(self, queue, count):
        self.published += count
        return self.publish(queue, [(b"<%d>" % (self.published - each)).ljust(SIZE, b"x") for each in range(count)])

    def ack(self, positions):
        self.apply(c.Ack(CALLER, "q", ranges_of(positions), True))
        for position in positions:
            self.queued.pop(position, None)

    def extend(self, entries):
        for _ in range(entries):
            self.retained |= self.send("s", 4)

    def place(self, member, kind, nth=0):
        """Return a file of this kind, and an offset in it. With another `nth`, it has other messages."""
        queued, retained = list(self.queued.values()), list(self.retained.values())
        bodies = {
            "compacted": queued[nth * 18 % len(queued)],
            "segment": retained[40 + nth * 60],
            "log": retained[-1 - nth * 4],
        }
        if kind in bodies:
            return member.locate(bodies[kind])
        if kind == "header":
            return self.place(member, "segment", nth)[0], 12
        if kind == "index":
            history = member.state.machine._state.queues["s"].history
            return member.locate(history.segments[nth].dump())
        if kind.isupper():
            return ROOT / ("" if kind == "IDENTITY" else "group-0") / kind, 20
        return member.files({"sidecar": "*.index", "root": "checkpoint-*", "pages": "pages-*"}[kind])[-1], 50

    def crash_during_starts(self, member, every=1):
        """Cut the power at successive steps of a stopped member's start, and return the first step beyond its end."""
        damaged = member.disk.durable_copy()
        for step in itertools.count(1, every):
            member.disk = damaged.durable_copy()
            member.disk.crash_at = step
            try:
                member.start(DamagePolicy.RECOVER)
                break
            except Crashed:
                member.disk.crash(power=True)
            member.start(DamagePolicy.RECOVER)
            self.require_everything()
            member.stop()
        return step

    def require_everything(self):
        self.heal()
        expected = self.queued | self.retained
        for member in self.running.values():
            assert {position: member.body(position, SIZE) for position in expected} == expected
            assert member.stream_positions("s") == list(self.retained)
            assert member.findings() == []
            assert member.node.repairs.lost.messages == 0
        assert len({each.state.machine.dump() for each in self.running.values()}) == 1


def harm(member, path, at, how="flip"):
    """Damage a file, and its mirror if it has one."""
    for copy in (path, *filter(member.disk.exists, [path.with_name(f"mirror-{path.name}")])):
        harm_one_copy(member, copy, at, how)


def harm_one_copy(member, path, at, how="flip"):
    data = member.disk.peek(path)
    if how == "delete":
        member.disk.remove(path)
        member.disk.sync_directory(path.parent)
    else:
        new = {"flip": bytes([data[at] ^ 1]), "zero": bytes(len(data[at : at + 200])), "truncate": b""}[how]
        member.disk.poke(path, data[:at] + new + (data[at + len(new) :] if new else b""))
