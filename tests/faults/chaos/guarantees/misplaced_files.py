"""Puts intact files in the wrong place on one member, as an administrator's mistake would.

The formats are in docs/internals/storage.md.
"""

import json
import random
import struct
from pathlib import Path
from zlib import crc32

SWAPPED, STALE, FOREIGN, PEERS = WAYS = "swapped", "stale", "foreign", "of a peer"
Contents = dict[Path, bytes]  # by the path below the data directory
_HEADER_BYTES = {"log": 78, "cold": 54}
_RECORD = struct.Struct("<IIBBQQ")
_UID = slice(18, 26)


def read_files(directory: Path) -> Contents:
    """Return the files of the current generation, and the vote. The member may not write meanwhile."""
    generation = json.loads((directory / "group-0/CURRENT").read_text())["generation"]
    paths = [directory / "group-0/VOTE", *sorted((directory / f"group-0/gen-{generation:010}").iterdir())]
    wanted = ("VOTE", "log-", "cold-", "checkpoint-", "pages-")
    return {
        path.relative_to(directory): path.read_bytes()
        for path in paths
        if path.name.startswith(wanted) and path.suffix != ".tmp"
    }


def misplace(directory: Path, way: str, *, earlier: Contents, of_peer: Contents, rng: random.Random) -> list[str]:
    """Replace files in one of WAYS, and return their names. `earlier` is what `read_files` once returned."""
    now = read_files(directory)
    # An older newest segment is a disk that has lost synced writes, which no member can tell.
    del now[max(path for path in now if path.name.startswith("log-") and not path.suffix)]
    records = [path for path in now if path.name.startswith(("log-", "cold-")) and not path.suffix]
    if way == SWAPPED:
        one, other = rng.choice(records), rng.choice([path for path in now if path.name != "VOTE"])
        new = {one: now[other], other: now[one]}
    elif way == FOREIGN:
        new = _as_files_of_another_cluster(rng.choice(records), now, rng)
    else:
        by_name = {path.name: data for path, data in (earlier if way == STALE else of_peer).items()}
        differing = [path for path in now if by_name.get(path.name, now[path]) != now[path]]
        chosen = rng.sample(differing, min(2, len(differing)))
        new = {each: by_name[each.name] for path in chosen for each in (path, _index_of(path)) if each.name in by_name}
        if way == STALE:  # Files that the member has removed meanwhile come back too.
            gone = [path for path in earlier if path.parent == records[0].parent and not (directory / path).exists()]
            new |= {path: earlier[path] for path in rng.sample(gone, min(3, len(gone)))}
    for path, data in new.items():
        (copy := directory / "copy.tmp").write_bytes(data)
        copy.rename(directory / path)
    return [path.name for path in new]


def _index_of(path: Path) -> Path:
    return path.with_name(f"{path.name}.index")


def _as_files_of_another_cluster(path: Path, contents: Contents, rng: random.Random) -> Contents:
    """Return a file and its index with valid checksums and the same entries, but another UID and other bodies."""
    data, seed = bytearray(contents[path]), rng.randbytes(4)
    at = _HEADER_BYTES[path.name.partition("-")[0]]
    data[8:10], data[_UID], data[at - 8 : at - 4] = b"\7\0", rng.randbytes(8), seed
    data[at - 4 : at] = crc32(data[: at - 4]).to_bytes(4, "little")
    while at + _RECORD.size <= len(data) and (record := _RECORD.unpack_from(data, at))[2]:
        end = at + _RECORD.size + record[1]
        if record[1]:
            data[at + _RECORD.size + record[1] // 2] ^= 1
        data[at : at + 4] = crc32(data[at + 4 : end], int.from_bytes(seed, "little")).to_bytes(4, "little")
        at = end
    found = {path: bytes(data)}
    if (index := contents.get(_index_of(path))) is not None:
        index = index[:46] + seed + index[50:-4]
        found[_index_of(path)] = index + crc32(index).to_bytes(4, "little")
    return found
