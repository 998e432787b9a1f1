"""Real members with damaged, missing and torn files: they name the file and end, or serve everything (C-7).

This module has one damage of each kind, with a whole process. `test_journal_damage.py` and `test_checkpoint_store.py`
damage every byte of every file, without a process.
"""

import asyncio
import random
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.storage.stored_member import CHECKPOINT_ENTRIES, MemberEnded, Served, StoredMember, require_clear
from tests.support.cluster import Cluster

pytestmark = pytest.mark.integration
RESTORED_ALONE = {"reserve", "NEXT", "LOCK"}  # made again at each start


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StoredMember]:
    directory = tmp_path_factory.mktemp("stored")
    settings = {"SNAPSHOT_THRESHOLD": CHECKPOINT_ENTRIES}
    with Cluster(directory / "members", members=1, settings=settings) as cluster:
        member = StoredMember(cluster, directory / "copy")
        asyncio.run(member.fill())
        yield member


def kind_of(path: Path) -> str:
    return re.sub(r"\d+", "#", path.name)


def by_kind(stored: StoredMember) -> dict[str, list[Path]]:
    kinds: dict[str, list[Path]] = {}
    for path in stored.files():
        kinds.setdefault(kind_of(path), []).append(path)
    return {kind: paths for kind, paths in kinds.items() if kind not in RESTORED_ALONE}


def content_bytes(path: Path) -> int:
    """Return the length without the zeros at the end, which are only allocated."""
    return len(path.read_bytes().rstrip(b"\0"))


def flip(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0x10]))


async def outcomes(stored: StoredMember, damages: dict[str, Callable[[Path], object]]) -> dict[str, str]:
    """Return the outcome of each damage, after checking it."""
    found = {}
    for what, damage in damages.items():
        outcome = await stored.outcome_of(damage)
        found[what] = stored.judge(outcome, stored.copy_path, what)
    print("\n".join(f"{outcome:8} {what}" for what, outcome in found.items()))
    return found


async def test_undamaged_data_directory_serves_all_messages(stored: StoredMember) -> None:
    kinds = by_kind(stored)
    assert len(kinds["log-#"]) >= 2
    assert kinds.keys() >= {"IDENTITY", "VOTE", "CURRENT", "checkpoint-#"}
    assert await outcomes(stored, {"nothing": lambda directory: None}) == {"nothing": "served"}


async def test_flipped_bit_in_any_file_is_detected_or_harmless(stored: StoredMember) -> None:
    damages: dict[str, Callable[[Path], object]] = {}
    for kind, paths in by_kind(stored).items():
        middle = content_bytes(stored.origin / paths[0]) // 2
        damages[kind] = lambda directory, p=paths[0], at=middle: flip(directory / p, at)
    found = await outcomes(stored, damages)
    assert {found[kind] for kind in ("IDENTITY", "CURRENT", "MEMBERS", "checkpoint-#")} == {"served"}


async def test_missing_file_prevents_startup_or_is_rebuilt(stored: StoredMember) -> None:
    newest = by_kind(stored)["log-#"][-1]
    damages: dict[str, Callable[[Path], object]] = {
        "newest segment": lambda directory: (directory / newest).unlink(),
        "group": lambda directory: shutil.rmtree(directory / "group-0"),
        "vote and identity": lambda directory: [(directory / name).unlink() for name in ("IDENTITY", "group-0/VOTE")],
        "made anew": lambda directory: [path.unlink() for name in RESTORED_ALONE for path in directory.rglob(name)],
    }
    assert await outcomes(stored, damages) == {
        "newest segment": "refused",
        "group": "refused",
        "vote and identity": "served",
        "made anew": "served",
    }


async def test_torn_write_is_truncated_without_data_loss(stored: StoredMember) -> None:
    newest = by_kind(stored)["log-#"][-1]
    rng = random.Random(5)

    def tear(directory: Path, size: int) -> None:
        path = directory / newest
        end = content_bytes(path)
        with path.open("r+b") as file:
            file.seek(end)
            file.write(rng.randbytes(size))

    damages = {f"{n} bytes of a record": lambda d, n=n: tear(d, n) for n in (25, 20_000)}
    assert set((await outcomes(stored, damages)).values()) == {"served"}


async def test_zeroed_log_records_after_a_clean_shutdown_prevent_startup(stored: StoredMember) -> None:
    """The last record marks all earlier ones as durable, so zeros there are corruption and not a torn write."""
    newest = by_kind(stored)["log-#"][-1]

    def wipe(directory: Path, share: float) -> None:
        path = directory / newest
        end = content_bytes(path)
        begin = int(end * share)
        with path.open("r+b") as file:
            file.seek(begin)
            file.write(bytes(end - begin - 60))  # all but the promise at the end

    damages = {f"zeros from {share}": lambda d, s=share: wipe(d, s) for share in (0.1, 0.9)}
    assert set((await outcomes(stored, damages)).values()) == {"refused"}


async def test_stale_vote_file_is_rejected(stored: StoredMember) -> None:
    """Startup begins a new term. The vote file is then restored from before that startup."""
    [vote] = by_kind(stored)["VOTE"]
    directory = stored.copy()
    assert isinstance(await stored.outcome_on(directory), Served)
    for copy in (vote, vote.with_name("mirror-VOTE")):
        shutil.copyfile(stored.origin / copy, directory / copy)
    outcome = await stored.outcome_on(directory)
    assert isinstance(outcome, MemberEnded)
    require_clear(outcome, str(directory / vote), "an older vote")
