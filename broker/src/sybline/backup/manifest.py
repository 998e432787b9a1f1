"""The manifest of a backup: where it is from, and the chunks of its files. A backup exists once its manifest does."""

import hashlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from sybline.backup.store import BackupError

FORMAT_VERSION: Final = 1
Sha256 = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


class BackedUpFile(Struct, frozen=True):
    """A file of the snapshot, as the checksums and sizes of its chunks."""

    name: str
    chunks: tuple[tuple[Sha256, int], ...]


class Manifest(Struct, frozen=True):
    """One backup."""

    time_ms: int  # The backup has everything that was confirmed before this time.
    cluster_id: str
    cluster_uid: Annotated[str, Meta(pattern="^[0-9a-f]{16}$")]
    member: int  # whose files these are
    index: int
    term: int
    state_version: int
    pepper_checks: tuple[str, ...]  # in hex
    files: tuple[BackedUpFile, ...]

    @property
    def time(self) -> datetime:
        return datetime.fromtimestamp(self.time_ms // 1000, UTC)

    @property
    def id(self) -> str:
        """Return the name of the backup. Names sort by time."""
        return f"{self.time:%Y%m%dT%H%M%SZ}-{self.index}"

    @property
    def total_bytes(self) -> int:
        return sum(size for _, size in self.chunks())

    def chunks(self) -> Iterator[tuple[str, int]]:
        """Yield checksum and size of each chunk."""
        for file in self.files:
            yield from file.chunks

    def summary(self) -> dict[str, str | int]:
        """Return what commands print as JSON."""
        return {
            "id": self.id,
            "time": f"{self.time:%Y-%m-%dT%H:%M:%SZ}",
            "cluster_id": self.cluster_id,
            "cluster_uid": self.cluster_uid,
            "member": self.member,
            "index": self.index,
            "bytes": self.total_bytes,
        }


class _Envelope(Struct):
    format: int
    sha256: str
    backup: msgspec.Raw


def encode_manifest(manifest: Manifest) -> bytes:
    """Return the manifest as JSON with a checksum."""
    content = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Envelope(FORMAT_VERSION, hashlib.sha256(content).hexdigest(), msgspec.Raw(content)))


def decode_manifest(data: bytes) -> Manifest:
    """Return the manifest in an object.

    Raises:
        BackupError: it is damaged, or of a newer format.
    """
    try:
        envelope = msgspec.json.decode(data, type=_Envelope)
        if envelope.format != FORMAT_VERSION:
            raise BackupError(f"its manifest has format {envelope.format}, this program knows {FORMAT_VERSION}")
        if hashlib.sha256(envelope.backup).hexdigest() != envelope.sha256:
            raise BackupError("its manifest fails its checksum")
        return msgspec.json.decode(envelope.backup, type=Manifest)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BackupError(f"its manifest is damaged: {error}") from error
