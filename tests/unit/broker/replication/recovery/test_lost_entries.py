"""Whichever entry of a mixed log is damaged, a recovery loses no other message (C-12).

The ledger has what the clients were told at the time. It knows nothing of the rules of the replay.
"""

import copy
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from msgspec import structs

from sybline import limits
from sybline.backup.expiring import load_state
from sybline.cli.commands.lost_messages import _format_report
from sybline.membership.configuration import encode_configuration, static_configuration
from sybline.replication.calls import codec
from sybline.replication.recovery.damaged_logs import preview_replay
from sybline.replication.recovery.forced_configuration import make_sole_voter
from sybline.replication.recovery.inspection import read_survivor
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.queues import recovered
from sybline.state_machine.replies import AckResult, Enqueued, Moved
from sybline.state_machine.vhosts.names import queue_key
from sybline.storage.journal import COMMAND, Entry, Journal, JournalOptions
from sybline.v1.admin_pb2 import ListLostMessagesResponse, LostMessages
from tests.simulation.disk import SimulatedDisk
from tests.support.damaged_journal import flipped
from tests.support.replicas import Replicas, batch, connect, frame, header_set, positions_of

ROOT, OPTIONS = Path("/data"), JournalOptions(segment_bytes=16_384, recent_bytes=0)
FIRST = static_configuration([1], cluster_uid=9)


class Clients(Replicas):
    """Writes a log, and the ledger of its messages. Each is (virtual host's number, queue, position)."""

    def __init__(self, seed: int, version: int) -> None:
        self.commands: list[c.AnyCommand] = []
        self.rng, self.sent = random.Random(seed), Counter[bytes]()
        self.waiting: set[tuple[int, str, int]] = set()  # Confirmed, and neither acked nor purged.
        self.acked: dict[tuple[int, str, int], int] = {}  # With the index of the ack.
        self.repeats: dict[int, int] = {}  # The index of each deduplicated publish, and that of its original.
        super().__init__(version=version)

    def apply(self, command, **_):
        self.index, self.now_ms = self.index + 1, self.now_ms + 10
        self.commands.append(command)
        self.log.append(codec.encode_request(0, 0, 0, command, self.now_ms))
        return self.machine.apply(Meta(self.index, 1, self.now_ms), command)

    def send(self, command: c.Enqueue, *queues: str) -> None:
        if isinstance(self.apply(command), Enqueued):
            self.waiting |= {(command.caller.vhost, each, self.index * limits.BATCH_MESSAGES_MAX) for each in queues}
        if self.rng.random() < 0.25 and (command.idempotency_key or isinstance(command, c.EnqueueFrame)):
            self.apply(command)
            self.repeats[self.index] = self.index - 1

    def next_frame(self, caller: c.Caller, key: str, **fields) -> c.EnqueueFrame:
        self.sent[caller.consumer] = number = self.sent[caller.consumer] + 1
        return frame(caller, (key, b"job"), producer=caller.consumer, sequence=number, after=number - 1, **fields)

    def lease(self, caller: c.Caller, queue: str) -> list[int]:
        return positions_of(self.apply(c.LeaseMessages(caller, queue, 1, 1_000, 60_000)))

    def work(self, caller: c.Caller, queue: str) -> None:
        for position in self.lease(caller, queue):
            assert self.settle(caller, queue, [position]) == AckResult(1)
            self.waiting.remove((caller.vhost, queue, position))
            self.acked[caller.vhost, queue, position] = self.index


def write_mixed_log(seed: int, version: int) -> Clients:
    log = Clients(seed, version)
    root, app, amqp, worker = log.root, log.user("app", "ROOT"), connect(log, "amqp"), log.session("worker")
    tenants = [root.in_vhost(number) for number in (1, 2)]
    for name in ("first", "second"):
        log.apply(c.PutVhost(root, name, c.VhostSettings()))
    for caller in (*tenants, amqp):
        log.apply(c.DeclareQueue(caller, "q", "q", 100, 1, False))
    log.apply(c.DeclareExchange(root, "all", "fanout"))
    for name in ("left", "right"):
        log.declare(name)
        log.apply(c.AddBinding(root, "all", "", name))
    log.apply(c.Bind(root, "q", "alias"))
    log.declare("small", size=1)
    log.apply(c.ConfigureQueue(root, "small", 2, 3, 0))
    log.apply(c.DeclareQueue(root, "unique", "unique", 100, 3, False, features=QueueFeatures(unique_until="ack")))
    unique = shared_headers(header_set({"x-deduplication-header": "k"}))
    steps = [
        lambda: log.send(log.next_frame(app, "q"), "q"),
        lambda: log.send(log.next_frame(app, "alias"), "q"),
        lambda: log.send(c.EnqueueNumbered(*structs.astuple(log.next_frame(amqp, "q"))), "q"),
        lambda: log.send(log.next_frame(root, "", exchanges=("all",)), "left", "right"),
        lambda: log.send(batch(log.rng.choice(tenants), ("q", b"job"), key=f"key-{log.index}"), "q"),
        lambda: log.send(batch(root, ("small", b"job")), "small"),
        lambda: log.send(log.next_frame(worker, "unique", headers=unique), "unique"),
        lambda: log.work(log.rng.choice((worker, app)), "q"),
        lambda: log.work(worker, log.rng.choice(("small", "unique", "right"))),
    ] * 4
    log.rng.shuffle(steps)
    for step in steps:
        step()
    for caller in tenants:
        log.send(batch(caller, ("q", b"job")), "q")
    # A purge spares what a consumer has, and a lease that expires is a failed attempt.
    spared = log.lease(worker, "left")
    assert isinstance(log.apply(c.Purge(root, "left")), Moved)
    log.waiting = {each for each in log.waiting if each[:2] != (0, "left") or each[2] in spared}
    log.lease(worker, "q")
    log.tick(61_000)
    log.send(log.next_frame(app, "q"), "q")
    return log


def store(log: Clients, checkpoint: int = 0) -> SimulatedDisk:
    disk, machine = SimulatedDisk(random.Random(1)), StateMachine()
    with closing(Journal.open(ROOT, cluster_id="test", member=1, first=FIRST, files=disk, options=OPTIONS)) as journal:
        journal.set_vote(1, None)
        for index, payload in enumerate(log.log, 1):
            journal.append([Entry(index, 1, COMMAND, payload)])
            journal.sync()
            journal.note_committed(index)
            if index <= checkpoint:
                machine.apply(Meta(index, 1, codec.decode_header(payload).now_ms), log.commands[index - 1])
        if checkpoint:
            capture = machine.begin_checkpoint(journal.checkpoints.next_page)
            job = journal.begin_checkpoint(
                checkpoint, capture, live=lambda *_: True, configuration=encode_configuration(FIRST)
            )
            journal.run_checkpoint(job)
            while not job.is_done:
                job.collect()
                journal.run_checkpoint(job)
            assert journal.end_checkpoint(job)
    return disk


def recover(disk: SimulatedDisk, *payloads: bytes) -> StateMachine:
    """Damage the entries with these payloads, recover, and return the state with which the member starts."""
    directory = ROOT / "group-0/gen-0000000001"
    [path] = [directory / name for name in disk.names(directory) if name.startswith("log-")]
    for payload in payloads:
        disk.poke(path, flipped(disk.peek(path), disk.peek(path).index(payload) + 3))
    survivor = read_survivor(disk, ROOT)
    promised = preview_replay(disk, survivor, [survivor]).count_kept_messages()
    make_sole_voter(disk, survivor, options=OPTIONS)
    with closing(Journal.open(ROOT, cluster_id="test", member=1, files=disk, options=OPTIONS)) as journal:
        machine = load_state(journal)
    machine.check_invariants()
    assert machine.count_kept_messages() == promised
    return machine


def list_messages(machine: StateMachine) -> tuple[set[tuple[int, str, int]], Counter[tuple[int, int]]]:
    """Return the messages in their queues, and the virtual hosts and positions of the kept ones."""
    placed, kept = set(), Counter[tuple[int, int]]()
    for vhost, name in machine.queue_names().values():
        for message in machine.peek(queue_key(vhost, name), 0):
            position = machine.body_position(queue_key(vhost, name), message.position)
            kept.update([(vhost, position)] if name == recovered.NAME else [])
            placed |= set() if name == recovered.NAME else {(vhost, name, position)}
    return placed, kept


def check_ledger(log: Clients, machine: StateMachine, lost: int) -> None:
    placed, kept = list_messages(machine)
    command = log.commands[lost - 1]
    others = {each for each in log.waiting if each[2] // limits.BATCH_MESSAGES_MAX != lost}
    if isinstance(command, c.AddBinding):  # Nothing shows that a publish had one more queue.
        others = {each for each in others if each[1] != command.destination}
    missing = others - placed
    owed = Counter((vhost, position) for vhost, _, position in missing)
    if isinstance(command, c.DeclareExchange | c.BootstrapAdmin):  # One copy is for all queues.
        owed = Counter(set(owed))
    assert not owed - kept, "confirmed messages are gone"
    if not isinstance(command, c.AssignRole):  # An ack without the permission must delete nothing.
        assert not {each for each in placed if log.acked.get(each, lost) != lost}, "acked messages are back"
    bodies = {position // limits.BATCH_MESSAGES_MAX for *_, position in (*placed, *kept)}
    assert all(log.repeats[each] == lost for each in bodies & log.repeats.keys()), "duplicates are back"
    if isinstance(command, c.Enqueue | c.RaiseVersion | c.Tick | c.OpenSession):
        assert not {each for each in missing if each[1] in ("q", "right")}, "messages are not in their queues"
    if not isinstance(command, c.PutVhost | c.BootstrapAdmin):
        assert machine.vhost_names() == {0: "", 1: "first", 2: "second"}
    assert (machine.lost_entries, machine.version) == (1, versions.KNOWN)


@pytest.mark.slow
@pytest.mark.parametrize(("version", "checkpoint"), [(versions.KNOWN, 0), (versions.FLOOR, 40)])
def test_lost_entry_loses_only_itself(version: int, checkpoint: int) -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    log = write_mixed_log(seed, version)
    stored = store(log, checkpoint)
    # Without its first entry or a checkpoint, a log cannot be recovered. A bad last write counts as a torn one.
    for lost in range(max(checkpoint, 1) + 1, len(log.log)):
        print("lost", lost, log.commands[lost - 1])
        check_ledger(log, recover(copy.deepcopy(stored), log.log[lost - 1]), lost)


def test_virtual_host_keeps_its_name_if_the_creation_of_an_earlier_one_is_lost() -> None:
    log = write_mixed_log(1, versions.KNOWN)
    lost = next(payload for payload, each in zip(log.log, log.commands, strict=True) if isinstance(each, c.PutVhost))
    assert recover(store(log), lost).vhost_names() == {0: "", 1: "recovered-1", 2: "second"}


def test_lost_messages_reports_the_lost_entries_and_the_kept_messages() -> None:
    kept = [LostMessages(vhost="a b", queue=recovered.NAME, messages=2)]
    assert _format_report(ListLostMessagesResponse(lost_entries=1, kept=kept)).splitlines() == [
        "a recovery has lost 1 of the log's entries; nothing shows which messages were there",
        "it has kept 2 messages that it could not place; see: sybline queues peek amq.recovered --vhost 'a b'",
        "no other message is known to be lost",
    ]


def test_interrupted_recovery_ends_the_replay_when_it_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    log = write_mixed_log(1, versions.KNOWN)
    disk = store(log)

    def crash(journal: Journal, _: object) -> None:
        journal.sync()
        raise InterruptedError

    with monkeypatch.context() as patch:
        patch.setattr("sybline.replication.recovery.forced_configuration.list_closing_commands", crash)
        with pytest.raises(InterruptedError):
            recover(disk, log.log[30])
    make_sole_voter(disk, read_survivor(disk, ROOT), options=OPTIONS)
    with closing(Journal.open(ROOT, cluster_id="test", member=1, files=disk, options=OPTIONS)) as journal:
        machine = load_state(journal)
        meta = Meta(journal.last + 1, journal.current_term + 1, log.now_ms)
    assert machine.lost_entries == 1
    assert not machine.apply(meta, c.EndReplay()).changed
