"""Damages files of members at random, and always leaves a good copy. The formats are in docs/internals/storage.md."""

import json
import os
import random
import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

COLD, SIDECAR, LOG, CHECKPOINT, PAGES = "cold file", "sidecar", "log", "checkpoint", "page file"
MIRROR, CONTROL = "mirror", "control file"
FLIPPED, ZEROED, TRUNCATED, DELETED = WAYS = "flipped", "zeroed", "truncated", "deleted"
_KINDS = (COLD, COLD, COLD, SIDECAR, LOG, LOG, CHECKPOINT, PAGES, MIRROR, CONTROL)
_CONTROL_FILES = ("IDENTITY", "group-0/VOTE", "group-0/MEMBERS", "group-0/CURRENT")
_HEADER_BYTES = {"log": 78, "cold": 54}
_RECORD = struct.Struct("<IIBBQQ")
_ENTRY_KINDS = (1, 4)
_BLOCK_BYTES = 4_096
_ENDLESS = 1 << 62


@dataclass(frozen=True)
class FileDamage:
    """What happens to the bytes of a file from `start` to before `end`."""

    member: int
    kind: str
    way: str
    path: Path
    start: int
    end: int
    entries: range  # the log indexes that it may destroy
    includes_mirror: bool = False
    leaves_local_copy: bool = False

    def __str__(self) -> str:
        both = ", and its mirror" if self.includes_mirror else ""
        where = "" if self.way == DELETED else f" at {self.start}"
        return f"member {self.member}: {self.kind} {self.path.name} {self.way}{where}{both}"

    def apply(self) -> None:
        """Change the file in place, so that open descriptors and hard links see it."""
        if self.includes_mirror:
            replace(self, path=_mirror_of(self.path), includes_mirror=False).apply()
        if self.way == DELETED:
            self.path.unlink()
            return
        with self.path.open("r+b", buffering=0) as file:
            old = os.pread(file.fileno(), self.end - self.start, self.start)
            if self.way == TRUNCATED:
                file.truncate(self.start)
            else:
                new = bytes([old[0] ^ 1 << self.start % 8]) if self.way == FLIPPED else bytes(len(old))
                os.pwrite(file.fileno(), new, self.start)


def choose_damages(targets: list[tuple[int, Path]], rng: random.Random) -> list[FileDamage]:
    """Return one damage for each member and data directory in the list. No member may write meanwhile."""
    chosen: list[FileDamage] = []
    for member, directory in targets:
        drawn = (_draw(member, directory, rng) for _ in range(1_000))
        chosen.append(next(each for each in drawn if each and leaves_a_good_copy(each, chosen)))
    return chosen


def leaves_a_good_copy(new: FileDamage, others: list[FileDamage]) -> bool:
    """Return whether three members can still rebuild everything."""
    if any(new.path in (each.path, _mirror_of(each.path)) or each.path == _mirror_of(new.path) for each in others):
        return False
    # A cold entry is on all three members, but one of the log may be on only two.
    sharing = [each for each in others if each.member != new.member and _overlap(each.entries, new.entries)]
    if len(sharing) > 1 or any(LOG in (each.kind, new.kind) for each in sharing):
        return False
    # The state needs a checkpoint and all entries after it. A member with a later checkpoint may have dropped those.
    hot = [each for each in (*others, new) if each.kind in (LOG, CHECKPOINT, PAGES) and not each.leaves_local_copy]
    return len({each.member for each in hot}) < 3 or all(each.kind == LOG for each in hot)


def _mirror_of(path: Path) -> Path:
    return path.with_name(f"mirror-{path.name}")


def _overlap(one: range, other: range) -> bool:
    return max(one.start, other.start) < min(one.stop, other.stop)


def _kind_of(path: Path) -> str | None:
    if path.suffix:
        return SIDECAR if path.suffix == ".index" else None
    if path.with_suffix(".index").exists():
        return COLD
    return {"log": LOG, "checkpoint": CHECKPOINT, "pages": PAGES, "mirror": MIRROR}.get(path.name.partition("-")[0])


def _draw(member: int, directory: Path, rng: random.Random) -> FileDamage | None:
    generation = json.loads((directory / "group-0/CURRENT").read_text())["generation"]
    kind, way = rng.choice(_KINDS), rng.choice(WAYS)
    paths = sorted(each for each in (directory / f"group-0/gen-{generation:010}").iterdir() if _kind_of(each) == kind)
    if kind == CONTROL:
        paths = [directory / name for name in _CONTROL_FILES]
    if not paths:
        return None
    data = (path := rng.choice(paths)).read_bytes()
    records = list(_list_entries(path, data)) if kind in (COLD, LOG) else []
    start = 0 if way == DELETED else rng.randrange(len(data.rstrip(b"\0")))
    if way == ZEROED:
        start -= start % _BLOCK_BYTES
    elif way == TRUNCATED and records and rng.random() < 0.5:
        start = rng.choice(records)[1]  # All records that are left have valid checksums.
    end = {FLIPPED: start + 1, ZEROED: start + _BLOCK_BYTES}.get(way, len(data))
    has_header = start >= max(_HEADER_BYTES.values())  # Without its seed, no record can be verified.
    hit = [index for index, at, until in records if not has_header or (at < end and start < until)]
    entries = range(min(hit), max(hit) + 1) if hit else range(0)
    if kind == LOG and path == paths[-1] and (way in (DELETED, TRUNCATED) or not has_header):
        entries = range(entries.start, _ENDLESS)  # A running member goes on writing to this file.
    is_mirrored = kind in (CHECKPOINT, PAGES) and _mirror_of(path).exists()
    includes_mirror = is_mirrored and rng.random() < 0.5
    return FileDamage(
        member, kind, way, path, start, end, entries, includes_mirror, is_mirrored and not includes_mirror
    )


def _list_entries(path: Path, data: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the index, start and end of each entry's record."""
    at = _HEADER_BYTES[path.name.partition("-")[0]]
    while at + _RECORD.size <= len(data):
        _, size, kind, _, index, _ = _RECORD.unpack_from(data, at)
        if not kind:
            return
        if kind in _ENTRY_KINDS:
            yield index, at, at + _RECORD.size + size
        at += _RECORD.size + size
