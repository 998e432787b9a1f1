"""Term, vote and cluster UID on disk, in two slots with a checksum and a sequence number.

The slots are written one after the other, so one of them is complete and durable at any moment. When `save` has
returned, both are equal, so one damaged slot loses nothing. The file never grows, so a member can vote on a full disk.
"""

import contextlib
import struct
from dataclasses import dataclass
from pathlib import Path

from zlib_ng.zlib_ng import crc32

from sybline.storage.errors import CorruptData, check_format_version
from sybline.storage.files import File, Files, ReadableFile, ReadableFiles, replace_file
from sybline.storage.identity import Identity

MAGIC = b"SYBLVOTE"
FORMAT_VERSION = 1
SLOT_BYTES = 4096  # a disk block of its own, so that a torn write damages only one slot
_SLOT = struct.Struct("<8sH16sIQQQQQ")
_CRC = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class TermAndVote:
    """The term and the vote of a member, and the cluster it belongs to."""

    term: int
    voted_for: int | None
    cluster_uid: int = 0  # 0 if, as far as the member knows, its cluster has not formed yet


class VoteFile:
    """The open vote file of one member and group."""

    def __init__(self, file: File, path: Path, identity: Identity, number: int, vote: TermAndVote) -> None:
        self._file = file
        self._path = path
        self._identity = identity
        self._number = number
        self.vote = vote

    @staticmethod
    def create(files: Files, path: Path, identity: Identity, cluster_uid: int = 0, term: int = 0) -> None:
        """Create the file of a member that has never voted."""
        slot = _encode(identity, 0, TermAndVote(term, None, cluster_uid)).ljust(SLOT_BYTES, b"\0")
        replace_file(files, path, [slot, slot])

    @classmethod
    def open(cls, files: Files, path: Path, identity: Identity) -> "VoteFile":
        """Read the newest valid slot and write it to both slots again.

        Raises:
            CorruptData: both slots are damaged, or the file belongs to another member.
        """
        file = files.open(path, writable=True)
        with contextlib.ExitStack() as undo:
            undo.callback(file.close)
            slots = [_load_slot(file, path, identity, number) for number in (0, 1)]
            number, vote = _newest_valid_slot(slots, path)
            opened = cls(file, path, identity, number, vote)
            # After a failed sync the newest slot may be in the page cache only. So write it again first, while the
            # other slot is still durable. If one slot is damaged, write that one first, because the other one is the
            # durable one.
            first = slots.index(None) if None in slots else slots.index((number, vote))
            opened._write(first)
            opened._write(1 - first)
            undo.pop_all()
        return opened

    def save(self, vote: TermAndVote) -> None:
        """Store a new term, vote or cluster durably.

        Raises:
            OSError: it may not be durable; the member must stop.
        """
        self._number += 1
        self.vote = vote
        self._write(0)
        self._write(1)

    def rewrite(self, files: Files) -> None:
        """Rewrite a damaged or missing vote file from memory."""
        slot = _encode(self._identity, self._number, self.vote).ljust(SLOT_BYTES, b"\0")
        replace_file(files, self._path, [slot, slot])
        self._file.close()
        self._file = files.open(self._path, writable=True)

    def _write(self, slot: int) -> None:
        data = _encode(self._identity, self._number, self.vote)
        self._file.write_at(slot * SLOT_BYTES, [data])
        self._file.sync()

    def close(self) -> None:
        """Release the file."""
        self._file.close()


def load_vote(files: Files, path: Path, identity: Identity) -> TermAndVote:
    """Return the content of a vote file. Nothing is written.

    Raises:
        CorruptData: as `VoteFile.open`.
    """
    with contextlib.closing(files.open(path)) as file:
        slots = [_load_slot(file, path, identity, number) for number in (0, 1)]
    return _newest_valid_slot(slots, path)[1]


def verify_vote(files: ReadableFiles, path: Path, identity: Identity) -> None:
    """Raise CorruptData unless both slots are intact."""
    with contextlib.closing(files.open(path)) as file:
        for slot in (0, 1):
            if _load_slot(file, path, identity, slot) is None:
                raise CorruptData(path, slot * SLOT_BYTES, "one copy of the term and vote is damaged")


def _newest_valid_slot(slots: list[tuple[int, TermAndVote] | None], path: Path) -> tuple[int, TermAndVote]:
    sound = [slot for slot in slots if slot is not None]
    if not sound:
        raise CorruptData(path, 0, "both copies of the term and vote are damaged")
    number, vote = max(sound, key=lambda slot: slot[0])
    if any(slot[0] == number and slot[1] != vote for slot in sound):
        raise CorruptData(path, 0, "the two copies of the term and vote contradict each other")
    return number, vote


def _encode(identity: Identity, number: int, vote: TermAndVote) -> bytes:
    data = _SLOT.pack(
        MAGIC,
        FORMAT_VERSION,
        identity.cluster_hash,
        identity.group,
        identity.member,
        number,
        vote.term,
        vote.voted_for or 0,
        vote.cluster_uid,
    )
    return data + _CRC.pack(crc32(data))


def _load_slot(file: ReadableFile, path: Path, identity: Identity, slot: int) -> tuple[int, TermAndVote] | None:
    """Return a slot's sequence number and vote, or None if the slot is damaged."""
    offset = slot * SLOT_BYTES
    data = file.read_at(offset, _SLOT.size + _CRC.size)
    if len(data) < _SLOT.size + _CRC.size:
        return None
    magic, version, cluster, group, member, number, term, vote, uid = _SLOT.unpack_from(data)
    (crc,) = _CRC.unpack_from(data, _SLOT.size)
    if magic != MAGIC or crc32(data[: _SLOT.size]) != crc:
        return None
    check_format_version(path, offset, version, known=FORMAT_VERSION)
    if (cluster, group, member) != (identity.cluster_hash, identity.group, identity.member):
        raise CorruptData(
            path, offset, f"the vote file (member {member}) does not match this directory's cluster, group or member id"
        )
    return number, TermAndVote(term, vote or None, uid)
