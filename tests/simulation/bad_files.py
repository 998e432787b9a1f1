"""Makes whole files unusable without changing a record: they become unreadable, swapped, or another cluster's.

Each such file counts as deleted when `Damage` decides whether a good copy of everything remains.
"""

import errno
from dataclasses import replace
from pathlib import Path

from sybline.storage.cold.cold_file import load_record_file_header, parse_record_file_name
from sybline.storage.errors import CorruptData
from sybline.storage.log.records import RECORD_BYTES, _encode_head, payload_bytes_at, scan_records
from tests.simulation.damage import FOREIGN_UID, GROUP, OWNER, Copies, Damage, copies_on, generation_of
from tests.simulation.disk import CALLS, DAMAGE_ERRNOS, SimulatedDisk
from tests.simulation.host import Host

KINDS = ("unreadable", "unreadable", "unreadable", "swapped", "foreign")


def as_file_of_another_cluster(disk: SimulatedDisk, path: Path) -> bytes | None:
    """Return a valid file with the same name, entries and sizes, but with another UID and other payloads."""
    if (name := parse_record_file_name(path.name)) is None or not disk.exists(GROUP / "ORIGIN"):
        return None
    data = bytearray(disk.peek(path))
    try:
        header = load_record_file_header(file := disk.open(path), path, OWNER, name)
    except CorruptData, OSError:
        return None
    seed = header.seed ^ 1

    def visit(kind: int, entry_kind: int, index: int, term: int, at: int) -> None:
        payload = b"?" * payload_bytes_at(data, at)
        data[at : at + RECORD_BYTES + len(payload)] = (
            _encode_head(seed, kind, entry_kind, index, term, payload) + payload
        )

    scan_records(file, seed=header.seed, start=name.first_record, end=len(data), visit=visit)
    data[: name.first_record] = replace(header, seed=seed, uid=FOREIGN_UID).encode()
    return bytes(data)


class BadFiles(Damage):
    """The unusable files of one run."""

    def _strike_control_file(self, host: Host) -> None:
        """Leave those to `Damage`."""

    def _attempt(self, host: Host, before: Copies, others: list[Copies]) -> bool:
        disk, directory, kind = host.disk, generation_of(host.disk), self._rng.choice(KINDS)
        names = [name for name in disk.names(directory) if name.startswith(("log-", "cold-", "checkpoint-", "pages-"))]
        tail = max((name for name in names if name.startswith("log-") and "." not in name), default="")
        paths = [directory / name for name in names if name != tail and not name.endswith(".tmp")]
        paths = [path for path in paths if disk.is_synced(path)]
        if len(paths) < 2:
            return False
        paths = self._rng.sample(paths, 2 if kind == "swapped" else 1)
        undos = [disk.damage(path, None) for path in paths]
        leaves_copies = self._leaves_copies(before, copies_on(disk), others)
        for undo in undos:
            undo()
        if not leaves_copies or not self._spoil(disk, kind, paths):
            return False
        self._checker.totals.update(("damaged files", f"files {kind}"))
        self._checker.totals["files damaged while running"] += host.is_up
        self._checker.damaged_since_start.add(host.member)
        return True

    def _spoil(self, disk: SimulatedDisk, kind: str, paths: list[Path]) -> bool:
        if kind == "unreadable":
            call, number = self._rng.choice((*CALLS, "lookup")), self._rng.choice(DAMAGE_ERRNOS)
            disk.fail_always(paths[0], call, number)
            self._checker.totals[f"{call} fails with {errno.errorcode[number]}"] += 1
        elif kind == "swapped":
            for path, data in zip(paths, [disk.peek(each) for each in reversed(paths)], strict=True):
                disk.poke(path, data)
        elif (data := as_file_of_another_cluster(disk, paths[0])) is not None:
            disk.poke(paths[0], data)
        else:
            return False
        return True
