"""A data directory that is built from the files of a snapshot, with every kind of file, under another cluster id."""

import contextlib
import random
from pathlib import Path

import pytest

from sybline.replication.calls.machine_state import MachineState
from sybline.replication.counters import Counters
from sybline.replication.recovery.inspection import verify
from sybline.state_machine.machine import StateMachine
from sybline.storage.files import RealFiles
from sybline.storage.identity import Identity
from sybline.storage.journal import CorruptData, Journal, JournalOptions
from sybline.storage.restore import DirectoryNotEmpty, StagedRestore, stage_restore
from tests.simulation.disk import SimulatedDisk
from tests.support.lone_broker import PER_ENTRY, QUEUE, LoneBroker

pytestmark = pytest.mark.slow
OPTIONS = JournalOptions(segment_bytes=4096, recent_bytes=0, margin_entries=4, margin_bytes=4096)
FILES = RealFiles()


class Source:
    """A member with old messages in whole and in rewritten cold files, and its snapshot."""

    def __init__(self) -> None:
        self.broker = broker = LoneBroker(SimulatedDisk(random.Random(1)), OPTIONS)
        self.waiting: list[int] = []
        for number in range(30):
            positions = broker.publish(*[b"%d" % number * 50] * 20)
            broker.fetch(10_000)
            kept = 20 if number < 5 else 1
            self.waiting += positions[:kept]
            if kept == 1:
                broker.settle(positions[kept:])
        for _ in range(60):
            broker.fetch(1)
        broker.turn(20)
        self.snapshot = broker.journal.open_snapshot()

    def stage(self, staged: StagedRestore, cluster_id: str, *, damaged: str = "", offset: int = 0) -> None:
        for name, size in self.snapshot.sizes.items():
            data = bytearray(self.snapshot.read_file(name, 0, size))
            data[offset] ^= name == damaged
            staged.path_of(name).write_bytes(data)
        owner = self.broker.journal.identity.file_owner
        staged.assemble(owner, Identity(cluster_id, 7), index=self.snapshot.index, term=self.snapshot.term)


@pytest.fixture(scope="module")
def source() -> Source:
    return Source()


@pytest.mark.parametrize("cluster_id", ["test", "another"])
def test_every_kind_of_file_is_restored(source: Source, tmp_path: Path, cluster_id: str) -> None:
    kinds = {(name.partition("-")[0], name.endswith(".index")) for name in source.snapshot.sizes}
    assert kinds >= {("checkpoint", False), ("pages", False), ("log", True), ("cold", False), ("cold", True)}
    with stage_restore(FILES, tmp_path) as staged:
        source.stage(staged, cluster_id)
        staged.commit()
    assert verify(FILES, tmp_path) == []
    with contextlib.closing(Journal.open(tmp_path, cluster_id=cluster_id, member=7, options=OPTIONS)) as journal:
        assert all(file.has_sidecar for file in journal.cold.tier)
        state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())
        with contextlib.closing(journal.load_checkpoint()) as saved:
            state.restore(saved)
        assert state.machine.queue(QUEUE).leased == len(source.waiting)
        for index in {position // PER_ENTRY for position in source.waiting}:
            assert journal.read_stored_entry(index) == source.broker.journal.read_stored_entry(index) is not None


@pytest.mark.parametrize("offset", [12, -9], ids=["header", "content"])
def test_restore_under_another_cluster_id_still_detects_corrupt_files(
    source: Source, tmp_path: Path, offset: int
) -> None:
    for name in (name for name in source.snapshot.sizes if not name.endswith(".index")):
        with pytest.raises(CorruptData), stage_restore(FILES, tmp_path) as staged:
            source.stage(staged, "another", damaged=name, offset=offset)


def test_interrupted_restore_can_be_rerun_but_a_directory_with_an_existing_raft_log_is_rejected(
    source: Source, tmp_path: Path
) -> None:
    with stage_restore(FILES, tmp_path) as staged:
        source.stage(staged, "test")
        (staged.root / "group-0").rename(tmp_path / "group-0")
    with pytest.raises(CorruptData):
        Journal.open(tmp_path, cluster_id="test", member=7)
    with stage_restore(FILES, tmp_path) as staged:
        source.stage(staged, "test")
        staged.commit()
    (tmp_path / "IDENTITY").unlink()
    with pytest.raises(DirectoryNotEmpty), stage_restore(FILES, tmp_path):
        pass
