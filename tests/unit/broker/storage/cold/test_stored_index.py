"""The index of a large cold file stays on disk."""

import random
import tracemalloc
from array import array
from pathlib import Path

import pytest

from sybline.storage.cold.cold_file import ColdFile, ColdFileName, load_sidecar
from sybline.storage.cold.rewrite import write_sidecar_if_room
from sybline.storage.errors import CorruptData
from sybline.storage.identity import Identity
from sybline.storage.log.segment_reader import entry_byte_range
from tests.simulation.disk import SimulatedDisk

OWNER, NAME, PATH = Identity("test", 1).file_owner, ColdFileName(1, 1, 1), Path("/cold")
ENTRIES, SIZE = 50_001, 5_000_100


def written() -> tuple[SimulatedDisk, ColdFile]:
    """Return a file whose n-th record is at byte 100 n, and has entry 10 + 3 n."""
    disk = SimulatedDisk(random.Random(1))
    columns = array("I", range(0, SIZE, 100)), array("I", range(0, 3 * ENTRIES, 3))
    cold = ColdFile(PATH, NAME, 7, SIZE, 10, *columns, has_sidecar=False, allocated=SIZE, weight=SIZE)
    write_sidecar_if_room(disk, OWNER, cold)
    return disk, cold


def test_loaded_index_uses_under_one_byte_of_memory_per_entry_and_lookups_stay_correct() -> None:
    disk, cold = written()
    tracemalloc.start()
    loaded = load_sidecar(disk, PATH, OWNER, NAME, seed=7, size=SIZE)
    held = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/sybline/storage/cold/*")])
    tracemalloc.stop()
    assert sum(trace.size for trace in held.traces) < ENTRIES
    for file in (cold, loaded):
        for n in (0, 1_023, 1_024, 30_000, ENTRIES - 1):
            assert entry_byte_range(file, 10 + 3 * n) == (PATH, 100 * n, 100 * n + 100)
            assert file.position_of(11 + 3 * n) is None
        file.truncate_from(6_010)
        assert (file.next_index, file.position_of(6_007), file.position_of(6_010)) == (6_008, 1_999, None)


def test_lookup_raises_a_checksum_error_if_the_index_file_is_corrupted_after_opening() -> None:
    disk, cold = written()
    disk.poke(cold.sidecar_path, bytes(cold.sidecar_bytes))
    with pytest.raises(CorruptData, match="the index file fails its checksum"):
        cold.position_of(13)
