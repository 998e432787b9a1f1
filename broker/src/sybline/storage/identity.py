"""The member that a data directory belongs to: written at the first start, and compared at each later one.

A member's identity is tied to its disk, which holds its votes. A process that starts with another disk is another
member.
"""

import hashlib
from dataclasses import dataclass
from pathlib import Path

from sybline import limits
from sybline.membership.configuration import NO_MEMBERS, Configuration
from sybline.storage.errors import CorruptData
from sybline.storage.files import Files, load_fields, save_fields


@dataclass(frozen=True, slots=True)
class FileOwner:
    """The cluster and the Raft group that a file of the log or of a checkpoint belongs to, as its header says."""

    cluster: bytes  # hash of the cluster id
    group: int


@dataclass(frozen=True, slots=True)
class Identity:
    """The one member of one Raft group that may use a data directory."""

    cluster_id: str
    member: int
    group: int = 0

    @property
    def cluster_hash(self) -> bytes:
        """Return the 16-byte hash of the cluster id that is used in file headers and handshakes."""
        return hashlib.sha256(self.cluster_id.encode()).digest()[:16]

    @property
    def file_owner(self) -> FileOwner:
        """Return the cluster and group written to file headers. They are the same for all members of the group."""
        return FileOwner(self.cluster_hash, self.group)


@dataclass(frozen=True, slots=True)
class ExpectedOwner:
    """The member that wants to use a data directory, and the initial configuration for a new directory."""

    cluster_id: str
    member: int | None  # if None, accept the directory's member, or pick an id for a new one
    first: Configuration = NO_MEMBERS  # has `member` among its voters; empty for a member that joins a cluster


def generate_member_id(files: Files) -> int:
    """Return a random member id. The chance of a collision is about 1 in 10**14 for each earlier member."""
    drawn = files.random32() << 32 | files.random32()
    numbers = limits.DRAWN_MEMBER_ID_END - limits.DRAWN_MEMBER_ID_MIN
    return limits.DRAWN_MEMBER_ID_MIN + drawn % numbers


def save_identity(files: Files, path: Path, identity: Identity) -> None:
    """Write the identity durably. This happens once, when a directory is initialised."""
    save_fields(files, path, {"cluster": identity.cluster_id, "member": identity.member})


def check_identity(found: Identity, path: Path, expected: ExpectedOwner) -> Identity:
    """Check and return the directory's identity. A randomly generated member id overrides the configured one.

    Raises:
        CorruptData: it names another cluster or member than expected.
    """
    cluster, member = found.cluster_id, found.member
    is_drawn = member >= limits.DRAWN_MEMBER_ID_MIN
    if cluster != expected.cluster_id or (expected.member not in (None, member) and not is_drawn):
        wanted = "a new member" if expected.member is None else f"member {expected.member}"
        raise CorruptData(
            path,
            0,
            f"the directory belongs to member {member} of cluster {cluster!r}, not to {wanted} "
            f"of cluster {expected.cluster_id!r}",
            "Give this member its own data directory, or correct its id or cluster id.",
        )
    return found


def read_identity(files: Files, path: Path) -> Identity:
    """Return the owner of the directory, whichever member and cluster it names.

    Raises:
        CorruptData: the file is damaged.
    """
    fields = load_fields(files, path)
    cluster, member = fields.get("cluster"), fields.get("member")
    if not isinstance(cluster, str) or not isinstance(member, int):
        raise CorruptData(path, 0, "the file lacks the cluster or the member id")
    return Identity(cluster, member)
