"""Cold files: retention, compaction, and damage found at startup."""

import random
from array import array
from collections.abc import Iterator
from copy import copy
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from sybline import limits
from sybline.errors import FailStop
from sybline.replication.calls import codec
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.raft.node import CheckpointThresholds
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    ConfigureQueue,
    DeclareQueue,
    DeliveryOptions,
    EnqueueFrame,
    EnqueueRun,
    RaiseVersion,
    Reject,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.routing import RoutingMetadata, RoutingMetadataIndex
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.storage.cold.cold_file import LiveMessages
from sybline.storage.cold.cold_store import JOIN_FILES
from sybline.storage.cold.rewrite import Compaction
from sybline.storage.file_check import check_file
from sybline.storage.journal import CorruptData, Journal, JournalOptions
from sybline.util.binary import KEYS, NUMBERS
from tests.simulation.disk import Faults, SimulatedDisk, SimulatedFile
from tests.support.journal_model import ROOT
from tests.support.lone_broker import CALLER, PER_ENTRY, QUEUE, LoneBroker
from tests.support.replicas import ranges_of

pytestmark = pytest.mark.slow

GENERATION = Path("/data/group-0/gen-0000000001")
OPTIONS = JournalOptions(segment_bytes=4096, recent_bytes=0, margin_entries=4, margin_bytes=4096)
BODY_BYTES = 100


def body_of(number: int) -> bytes:
    return (b"%d " % number).ljust(BODY_BYTES, b"x")


def broker_on(seed: int = 1, options: JournalOptions = OPTIONS) -> LoneBroker:
    return LoneBroker(SimulatedDisk(random.Random(seed)), options)


def publish_and_ack_most(broker: LoneBroker, rounds: int, *, count: int = 20) -> dict[int, bytes]:
    """Publish batches and ack all but one message of each. Return the remaining messages."""
    stuck: dict[int, bytes] = {}
    for number in range(rounds):
        bodies = [body_of(number * count + n) for n in range(count)]
        positions = broker.publish(*bodies)
        assert broker.fetch(10_000)[-count:] == positions  # after those that are still leased
        kept = number % count
        stuck[positions[kept]] = bodies[kept]
        broker.settle(positions[:kept] + positions[kept + 1 :])
    return stuck


def require_bodies(broker: LoneBroker, expected: dict[int, bytes]) -> None:
    assert {position: broker.body(position) for position in expected} == expected


def started_on(broker: LoneBroker, disk: SimulatedDisk, *, turns: int = 0) -> LoneBroker | CorruptData | FailStop:
    """Start a member like this one with a copy of its disk, and let it run for some turns."""
    other = copy(broker)
    other.disk = disk
    try:
        other.open()
        other.turn(turns)
    except (CorruptData, FailStop) as error:
        return error
    return other


def cold_names(broker: LoneBroker) -> list[str]:
    return [file.path.name for file in broker.journal.cold.tier]


def finish_compaction(broker: LoneBroker) -> None:
    """Do all work on cold files, and write the checkpoints that it needs."""
    for _ in range(60):
        broker.fetch(1)
    broker.turn(20)


@pytest.mark.parametrize("compress", [False, True], ids=["plain", "compressed"])
def test_disk_usage_tracks_live_bytes_despite_one_unacked_message_per_batch(compress: bool) -> None:
    options = JournalOptions(
        segment_bytes=4096, recent_bytes=0, margin_entries=4, margin_bytes=4096, compress_cold=compress
    )
    broker = broker_on(options=options)
    stuck: dict[int, bytes] = {}
    worst = 0
    for _ in range(12):
        stuck |= publish_and_ack_most(broker, 10)
        live_bytes = len(stuck) * (BODY_BYTES + 150)
        worst = max(worst, broker.journal.stored_bytes - 2 * live_bytes)
    assert len(stuck) == 120
    # The log has the margin and the distance between two checkpoints, each as large as 20 entries, and twice more until
    # what left the log is examined and rewritten. Then come a segment that was just begun, the reserve, and the
    # rounding to segments.
    assert worst < 4 * 20 * (20 * BODY_BYTES + 200) // 3 + 8 * options.segment_bytes
    finish_compaction(broker)
    assert broker.journal.cold.tier.total_bytes < 2 * len(stuck) * (BODY_BYTES + 150)
    assert len(cold_names(broker)) < 3 * JOIN_FILES
    require_bodies(broker, stuck)
    broker.restart(power=True)
    require_bodies(broker, stuck)


def test_promptly_consumed_queue_leaves_no_archived_log_files() -> None:
    broker = broker_on()
    for number in range(150):
        broker.publish(*[body_of(number)] * 20)
        broker.settle(broker.fetch(20))
    assert broker.journal.stored_bytes < 30 * OPTIONS.segment_bytes
    finish_compaction(broker)
    assert cold_names(broker) == []
    names = broker.disk.names(GENERATION)
    assert sum(name.startswith("log-") for name in names) < 12


def test_startup_reads_only_the_headers_of_archived_log_files_that_have_an_index_file(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    broker = broker_on()
    positions = {p: body_of(n) for n in range(120) for p in broker.publish(*[body_of(n)] * 20)}
    finish_compaction(broker)
    cold = {file.path for file in broker.journal.cold.tier}
    assert len(cold) > 30
    assert all(file.has_sidecar for file in broker.journal.cold.tier)
    read: dict[Path, int] = {}
    original = SimulatedFile.read_at

    def counting(file: SimulatedFile, offset: int, size: int) -> bytes:
        data = original(file, offset, size)
        read[file._path] = read.get(file._path, 0) + len(data)
        return data

    broker.disk.crash(power=False)
    with monkeypatch.context() as patched:
        patched.setattr(SimulatedFile, "read_at", counting)
        Journal.open(ROOT, cluster_id="test", member=1, files=broker.disk, options=OPTIONS).close()
    broker.restart()
    assert all(read[path] < 200 for path in cold)
    require_bodies(broker, positions)


def open_and_scrub(disk: SimulatedDisk) -> Journal | CorruptData:
    """Open a journal and read all its cold files again."""
    try:
        journal = Journal.open(ROOT, cluster_id="test", member=1, files=disk, options=OPTIONS)
        for file in journal.cold.tier:
            check_file(disk, file.path, file.length, journal.identity.file_owner, journal.checkpoints.newest)
    except CorruptData as error:
        return error
    return journal


def test_corruption_is_detected_in_archived_log_files_and_harmless_in_their_index_files() -> None:
    broker = broker_on()
    stuck = publish_and_ack_most(broker, 30, count=6)
    finish_compaction(broker)
    name = next(name for name in cold_names(broker) if name.startswith("cold-"))
    [cold] = [file for file in broker.journal.cold.tier if file.path.name == name]
    expected = {i: broker.journal.read_stored_entry(i) for i in {position >> 20 for position in stuck}}
    broker.journal.close()
    before = broker.disk.durable_copy()
    for path in (cold.path, cold.sidecar_path):
        data = before.peek(path)
        for at in (*range(min(150, len(data))), *range(150, len(data), 7)):
            disk = before.durable_copy()
            disk.poke(path, data[:at] + bytes([data[at] ^ 0x20]) + data[at + 1 :])
            opened = open_and_scrub(disk)
            if path == cold.path:
                assert isinstance(opened, CorruptData), at
                assert opened.path == path
                assert opened.offset <= at
            else:
                assert isinstance(opened, Journal), (at, opened)
                assert {index: opened.read_stored_entry(index) for index in expected} == expected


def test_file_verification_detects_a_flipped_byte_in_checkpoint_page_log_and_archived_log_files() -> None:
    broker = broker_on()
    publish_and_ack_most(broker, 30, count=6)
    finish_compaction(broker)
    journal, disk = broker.journal, broker.disk
    lengths = journal.log_and_checkpoint_files() | {file.path: file.length for file in journal.cold.tier}
    assert {path.name.partition("-")[0] for path in lengths} == {"checkpoint", "pages", "log", "cold"}
    for path, length in lengths.items():
        data, arguments = disk.peek(path), (disk, path, length, journal.identity.file_owner, journal.checkpoints.newest)
        check_file(*arguments)
        for at in (*range(0, length, 5), length - 1):
            disk.poke(path, data[:at] + bytes([data[at] ^ 0x20]) + data[at + 1 :])
            with pytest.raises(CorruptData):
                check_file(*arguments)


def test_missing_index_files_are_rebuilt() -> None:
    broker = broker_on()
    expected = {p: body_of(n) for n in range(60) for p in broker.publish(*[body_of(n)] * 20)}
    expected |= publish_and_ack_most(broker, 30)
    finish_compaction(broker)
    sidecars = [name for name in broker.disk.names(GENERATION) if name.endswith(".index")]
    assert len(sidecars) > 10
    before = {name: broker.disk.peek(GENERATION / name) for name in sidecars}
    broker.disk.crash(power=False)
    for name in sidecars:
        broker.disk.remove(GENERATION / name)
    broker.open()
    require_bodies(broker, expected)
    broker.turn(200)
    after = {name: broker.disk.peek(GENERATION / name) for name in before if name.startswith("log")}
    assert after == {name: data for name, data in before.items() if name.startswith("log")}


def leftovers(names: set[str]) -> Iterator[set[str]]:
    """Yield sets of deleted files that may reappear: single ones, adjacent ones, halves, and all."""
    ordered = sorted(names)
    yield from ({name} for name in ordered)
    yield from map(set, pairwise(ordered))
    yield from (set(ordered[::2]), set(ordered[1::2]), names)


def test_deleted_files_that_reappear_after_power_loss_are_cleaned_up_at_startup() -> None:
    broker = broker_on()
    gone: dict[str, bytes] = {}
    stuck: dict[int, bytes] = {}
    for _ in range(6):
        before = {name: broker.disk.peek(GENERATION / name) for name in broker.disk.names(GENERATION)}
        stuck |= publish_and_ack_most(broker, 6)
        now = broker.disk.names(GENERATION)
        gone |= {n: data for n, data in before.items() if n not in now and n[:4] in ("log-", "cold")}
    finish_compaction(broker)
    gone = {n: data for n, data in gone.items() if n not in broker.disk.names(GENERATION)}
    assert any(name.startswith("cold-") for name in gone)
    assert any(name.startswith("log-") for name in gone)
    broker.journal.close()
    before_all = broker.disk.durable_copy()
    for back in leftovers(set(gone)):
        disk = before_all.durable_copy()
        for name in back:
            disk.create(GENERATION / name).close()
            disk.poke(GENERATION / name, gone[name])
        opened = started_on(broker, disk)
        assert isinstance(opened, LoneBroker), (back, opened)
        require_bodies(opened, stuck)
        opened.journal.cold.end_doubts()  # A running member does this once it has found every needed body.
        finish_compaction(opened)
        assert not back & set(disk.names(GENERATION))


def test_with_many_queues_one_file_is_scanned_for_live_messages_per_loop_iteration(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With 10,000 queues each file takes 20 ms, even if there are few messages."""
    ask = MachineState.live_bodies
    looks: list[float] = []  # the times when the state was asked

    def ask_many(state: MachineState, start: int, end: int, runs_max: int) -> LiveRuns:
        looks.append(broker.clock.now_s)
        return ask(state, start, end, runs_max)._replace(queues=limits.SURVEY_RUNS)

    broker = broker_on()
    monkeypatch.setattr(MachineState, "live_bodies", ask_many)
    publish_and_ack_most(broker, 30)
    finish_compaction(broker)
    assert len(looks) > len(cold_names(broker)) > 1
    assert len(set(looks)) == len(looks)


def test_survey_lists_few_messages_of_a_file_that_dead_letters_fill(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each costs a search, in every round."""
    ask, listed = MachineState.live_bodies, [0]

    def count(state: MachineState, start: int, end: int, runs_max: int) -> LiveRuns:
        listed.append(len((live := ask(state, start, end, runs_max)).positions))
        return live

    broker = broker_on(options=JournalOptions(segment_bytes=1 << 20, recent_bytes=0, margin_entries=1, margin_bytes=1))
    broker.apply(RaiseVersion(versions.KNOWN))
    broker.apply(DeclareQueue(CALLER, "failed", "failed", 100_000, -1, False))
    broker.apply(ConfigureQueue(CALLER, QUEUE, 100_000, -1, 0, QueueFeatures(dead_letter_routing_key="failed")))
    for _ in range(12):
        broker.publish(*[bytes(200)] * 1_000)
        broker.apply(Reject(CALLER, QUEUE, ranges_of(broker.fetch(1_000))))
    monkeypatch.setattr(MachineState, "live_bodies", count)
    finish_compaction(broker)
    needs = broker.journal.cold.tier.files[0].needs
    assert needs is not None
    assert needs.record_bytes > 900_000
    assert 0 < max(listed) <= 1_000


def test_scan_for_live_messages_during_compaction_of_the_same_file_loses_no_message(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The liveness scan continues during the rewrite. For a mostly live file, it keeps only a count."""
    write, rewritten = Compaction.run, 0

    def write_after_a_look(rewrite: Compaction, *where: Any) -> None:
        nonlocal rewritten
        for file in broker.journal.cold.tier:
            if file.needs is not None and not file.needs.is_dead:
                needed = file.needs.record_bytes
                file.needs = LiveMessages(file.needs.as_of, *nothing, needed, is_counted_only=True)
        write(rewrite, *where)
        rewritten += 1

    nothing = array(KEYS), array(NUMBERS)
    monkeypatch.setattr(Compaction, "run", write_after_a_look)
    broker = broker_on()
    stuck = publish_and_ack_most(broker, 30)
    finish_compaction(broker)
    assert rewritten > 0
    require_bodies(broker, stuck)


@pytest.fixture
def little_may_be_dead(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow a checkpoint as soon as a few files are unneeded."""
    monkeypatch.setattr(limits, "DEAD_BYTES_MAX", 4 * OPTIONS.segment_bytes)


def publish_all_then_lease(broker: LoneBroker, rounds: int) -> list[int]:
    """Publish batches, wait until they are in cold files, and return their positions."""
    positions = [p for n in range(rounds) for p in broker.publish(*[body_of(n)] * 20)]
    broker.turn(30)
    assert broker.fetch(100_000) == positions
    broker.turn(100)
    return positions


def checkpoint_only_when_wanted(broker: LoneBroker) -> None:
    broker.node.checkpointing.thresholds = CheckpointThresholds()


@pytest.mark.usefixtures("little_may_be_dead")
def test_one_bulk_ack_deletes_all_unreferenced_archived_log_files_without_further_writes() -> None:
    broker = broker_on()
    positions = publish_all_then_lease(broker, 80)
    checkpoint_only_when_wanted(broker)
    assert len(cold_names(broker)) > 30
    broker.settle(positions)
    broker.turn(300)
    assert cold_names(broker) == []


@pytest.mark.usefixtures("little_may_be_dead")
def test_unreferenced_files_are_deleted_even_if_a_file_vanishes_during_the_scan(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    broker = broker_on()
    positions = publish_all_then_lease(broker, 40)
    checkpoint_only_when_wanted(broker)
    monkeypatch.setattr(limits, "SURVEY_FILES", 1)
    broker.settle(positions)
    upkeep, tier = broker.node.upkeep, broker.journal.cold.tier
    for _ in range(1000):
        if len(upkeep._to_survey) == 1:
            break
        broker.turn()
    tier.remove(upkeep._to_survey)
    assert len(tier) > 10
    broker.turn(300)
    assert cold_names(broker) == []


@pytest.mark.usefixtures("little_may_be_dead")
def test_files_pinned_by_an_open_snapshot_do_not_trigger_repeated_checkpoints() -> None:
    """The leader keeps a snapshot's files while the follower has no space for it."""
    broker = broker_on()
    positions = publish_all_then_lease(broker, 60)
    checkpoint_only_when_wanted(broker)
    image = broker.journal.open_snapshot()
    assert image is not None
    broker.settle(sorted(set(positions) - set(positions[::20])))
    checkpoints = set()
    for _ in range(60):
        broker.fetch(1)
        broker.turn(5)
        checkpoints.add(broker.journal.checkpoint_index)
    assert len(checkpoints) <= 2
    files = len(cold_names(broker))
    image.close()
    finish_compaction(broker)
    broker.turn(300)
    assert len(cold_names(broker)) < files / 2


@pytest.mark.usefixtures("little_may_be_dead")
def test_unreferenced_files_are_deleted_even_without_disk_space_for_compaction() -> None:
    broker = broker_on()
    positions = publish_all_then_lease(broker, 60)

    def refuse_rewrites(step: str) -> None:
        broker.disk.faults = Faults(write_error=float("cold-" in step))

    broker.disk.before_step = refuse_rewrites
    needed = positions[::4]
    broker.settle(sorted(set(positions) - set(needed)))
    finish_compaction(broker)
    assert broker.disk.errors > 0
    assert len(cold_names(broker)) > 30
    checkpoint_only_when_wanted(broker)
    broker.settle(needed)
    broker.turn(300)
    assert cold_names(broker) == []


@pytest.mark.parametrize("seed", range(12))
def test_compaction_on_a_full_disk_keeps_the_data_and_succeeds_later(seed: int) -> None:
    broker = broker_on(seed)
    stuck = publish_and_ack_most(broker, 24)
    rng = random.Random(seed)

    def fill_now_and_then(what: str) -> None:
        is_cold = "cold-" in what or ".index" in what
        broker.disk.faults = Faults(write_error=float(is_cold and rng.random() < 0.5))

    broker.disk.before_step = fill_now_and_then
    stuck |= publish_and_ack_most(broker, 24)
    finish_compaction(broker)
    require_bodies(broker, stuck)
    assert not any(".tmp" in name for name in broker.disk.names(GENERATION))
    broker.disk.before_step, broker.disk.faults = None, Faults()
    broker.restart(power=True)
    require_bodies(broker, stuck)
    finish_compaction(broker)
    require_bodies(broker, stuck)
    assert broker.journal.cold.tier.total_bytes < 3 * len(stuck) * (BODY_BYTES + 150)


def test_compaction_keeps_unacked_messages_with_empty_bodies_and_their_metadata() -> None:
    broker = broker_on()
    broker.apply(RaiseVersion(versions.KNOWN))
    runs = (EnqueueRun(0, 1, 0), EnqueueRun(0, 1, 3_000))
    command = EnqueueFrame(
        CALLER,
        (QUEUE,),
        runs,
        memoryview(bytes(3_000)),
        delivery_options=(DeliveryOptions(priority=7), DeliveryOptions()),
    )
    empty = []
    for _ in range(6):
        broker.apply(command)
        first, second = broker.fetch(2)
        broker.settle([second])
        empty.append(first)
    finish_compaction(broker)
    assert broker.journal.cold.rewrites
    broker.restart()
    for position in empty:
        entry = broker.journal.read_stored_entry(position // PER_ENTRY)
        assert RoutingMetadataIndex(codec.decode_command(entry.payload)).routing_metadata_of(0, 0) == RoutingMetadata(
            QUEUE, priority=7
        )
    assert len(broker.journal.read_stored_entry(empty[0] // PER_ENTRY).payload) < 200


@pytest.mark.slow
def test_fragmented_files_do_not_delay_the_garbage_collection_scan_of_newer_files(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sybline.replication.raft.upkeep.ROUND_RUNS_MAX", 20)
    monkeypatch.setattr(limits, "SURVEY_RUNS", 16)
    broker = broker_on()
    crowded = [each for _ in range(20) for each in broker.publish(*[b"x"] * 400)]
    assert broker.fetch(10_000) == crowded
    broker.settle(crowded[::2])
    publish_and_ack_most(broker, 10)
    checkpoint_only_when_wanted(broker)
    broker.restart()
    first, *_, last = files = list(broker.journal.cold.tier.files)
    broker.turn(4 * len(files) + 10)
    assert (first.needs is None, last.needs is None) == (True, False)
    for _ in range(500):  # Half a second, in which the usual pause would allow five slices.
        broker.clock.now_s += 0.001
        broker.node.tick()
    assert sum(each.needs is None for each in files) <= 1, "the slow scan catches up with new files"
    broker.turn(1_000)
    assert all(each.needs is not None for each in broker.journal.cold.tier.files)
    assert all(broker.body(each) == b"x" for each in crowded[1::200])
