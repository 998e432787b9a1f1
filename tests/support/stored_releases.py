"""What each release stored, as `python -m tests.upgrades.stored` has written it into `tests/data/releases/`."""

import contextlib
import socket
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
import yaml

from sybline.storage.cold.cold_file import COLD_HEADER_BYTES
from sybline.storage.log.records import PACKED, RECORD
from tests.support.cluster import ROOT, Cluster
from tests.support.preloaded import CLOCK_SHIFT_MS

FILES: Final = ROOT / "tests" / "data" / "releases"
MANIFEST, MEMBERS, BACKUPS = "manifest.yaml", "members.tar.xz", "backups.tar.xz"
RESTORED: Final = "restored.tar.xz"
KEY_FILE: Final = "key"  # of the encrypted store, beside it
CLUSTER_ID: Final = "sybline"
PEER_PORTS: Final = {1: 15_001, 2: 15_002, 3: 15_003}  # The stored configurations have these. `free_port` gives none.
SETTINGS: Final = {"TOKEN_DURATION": "86400", "NODE_TTL": "3600"}  # They count only the time for which a cluster runs.
DOWNTIME_MS: Final = 3_600_000


class Question(msgspec.Struct, omit_defaults=True):
    """A call of an administrator, unless its metadata has a stored token, and the release's own answer."""

    method: str
    request: dict[str, Any] = {}
    metadata: dict[str, str] = {}
    answer: dict[str, Any] = {}  # after a restart
    restored: dict[str, Any] | None = None  # after a restore, if that differs


class StoredMember(msgspec.Struct):
    """What the release finds in a member's directory."""

    checkpoint_index: int
    last_index: int
    digest: str  # of the state at the last index
    files: list[str]  # of the log, and the cold ones


class Manifest(msgspec.Struct):
    """The directories of three killed members and their backups, as the release that wrote them describes them."""

    release: str
    commit: str
    state_version: int
    written_ms: int
    members: dict[int, StoredMember]
    restored: dict[str, StoredMember]  # The directories in RESTORED.
    backups: dict[str, list[str]]  # The ids in each store, oldest first.
    reads: list[Question]
    changes: list[Question]  # They hold only in this order, and after the reads.

    def unpack(self, archive: str, place: Path) -> Path:
        """Unpack MEMBERS as `member-1` to `member-3`, BACKUPS as the stores, or RESTORED, and return the place."""
        with tarfile.open(FILES / self.release / archive) as file:
            file.extractall(place)
        return place

    def environment(self) -> dict[str, str]:
        """Return the release's settings, and a clock at which it has stopped an hour ago, in any year.

        Delays, TTLs and retention follow the wall clock, so the answers would not last otherwise. Only forks obey it.
        """
        return SETTINGS | {CLOCK_SHIFT_MS: str(self.written_ms + DOWNTIME_MS - time.time_ns() // 1_000_000)}

    @contextlib.contextmanager
    def cluster(self, place: Path) -> Iterator[Cluster]:
        """Yield three members of this tree on a copy of the directories. They are not started."""
        with contextlib.ExitStack() as stack:
            # Members dial the stored addresses before their own settings, so no other program may listen there.
            for port in PEER_PORTS.values():
                reserved = stack.enter_context(socket.socket())
                reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                reserved.bind(("127.0.0.1", port))
            yield stack.enter_context(Cluster(self.unpack(MEMBERS, place), settings=self.environment()))


def since(version: int) -> list[str]:
    """Return the names of the stored releases with this state version or a later one, oldest first."""
    by_version = {int(each.name.split(".")[1]): each.name for each in FILES.iterdir()}
    return [name for at, name in sorted(by_version.items()) if at >= version]


def load(release: str) -> Manifest:
    """Return the manifest of a release, such as "0.3.0"."""
    return msgspec.convert(yaml.load((FILES / release / MANIFEST).read_text(), yaml.CSafeLoader), Manifest)


def key_flags(backups: Path, store: str) -> list[str]:
    """Return the flags that commands need for one of the unpacked stores."""
    return [f"--encryption-key-file={backups / KEY_FILE}"] if store == "encrypted" else []


def has_compressed_record(cold_file: Path) -> bool:
    """Return whether a cold file has an entry that is a frame of zstd."""
    data, at = cold_file.read_bytes(), COLD_HEADER_BYTES
    while at < len(data):
        _, size, kind, *_ = RECORD.unpack_from(data, at)
        if kind == PACKED:
            return True
        at += RECORD.size + size
    return False
