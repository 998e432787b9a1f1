"""Whether a snapshot continues the history of a backup that ends with entry 50 of term 1."""

import pytest
from msgspec import structs

from sybline.backup.lineage import is_abandoned
from sybline.backup.repository import Repository
from sybline.storage.checkpoints.checkpoint import CheckpointInfo
from sybline.storage.log.log_index import EntryId
from sybline.v1 import backups_pb2 as pb
from tests.support.backup_repositories import MemoryStore, add

MANY_LATER = dict.fromkeys(range(100, 356), "later")


@pytest.mark.parametrize(
    ("recorded", "term_ends", "starts", "expected"),
    [
        pytest.param("", [(1, 49)], {}, True, id="shorter log"),
        pytest.param("", [(1, 40), (9, 70)], {}, True, id="its term ended earlier"),
        pytest.param("", [(1, 50), (9, 70)], {20: "a"}, False, id="backup of an earlier release"),
        pytest.param("", [(8, 60), (9, 70)], {}, False, id="its term is forgotten"),
        pytest.param("a", [(1, 70)], {20: "a"}, False, id="same term"),
        pytest.param("a", [(1, 50), (2, 70)], {20: "a", 51: "b"}, False, id="next term"),
        pytest.param("a", [(1, 70)], {20: "b"}, True, id="another term of the same number"),
        pytest.param("a", [(1, 70)], {60: "b"}, True, id="rollback to before state version 7"),
        pytest.param("a", [(300, 400)], MANY_LATER, False, id="its start is forgotten"),
    ],
)
def test_backup_is_abandoned_if_a_later_snapshot_lacks_its_last_entry(
    recorded: str, term_ends: list[tuple[int, int]], starts: dict[int, str], expected: bool
) -> None:
    repository, (term, index) = Repository(MemoryStore()), term_ends[-1]
    name = add(repository, 50, b"log")
    repository.save(structs.replace(repository.find(name).read().manifest, term_start=recorded))
    backup = Repository(repository.store).find(name)
    checkpoint = CheckpointInfo(index, term, 0, term_ends=tuple(EntryId(*each) for each in term_ends))
    snapshot = pb.SnapshotDescription(term_starts=[pb.TermStart(index=at, id=each) for at, each in starts.items()])
    assert is_abandoned(backup, snapshot, checkpoint) == expected
