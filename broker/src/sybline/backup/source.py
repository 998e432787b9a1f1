"""The client of sybline.v1.Backups: chooses the member to back up, and reads its snapshot."""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator, Callable
from typing import Any, Final, NamedTuple

import grpc

from sybline import limits
from sybline.backup.store import BackupError
from sybline.client.connections.access import Access
from sybline.client.connections.channels import open_channel
from sybline.client.connections.connection import Metadata
from sybline.client.errors import read_reason
from sybline.v1 import admin_pb2, admin_pb2_grpc, backups_pb2_grpc
from sybline.v1 import backups_pb2 as pb

_STATUS_S: Final = 5.0
_RESPONSE_S: Final = 60.0
_FINAL_CODES: Final = (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.INVALID_ARGUMENT)


class SourceLost(BackupError):
    """The member failed or released the snapshot. Another attempt may succeed."""


class Candidate(NamedTuple):
    """A ready member that can serve as the source of a backup."""

    address: str
    member: int
    cluster_uid: str
    leads: bool


async def find_candidates(access: Access, metadata: Metadata) -> list[Candidate]:
    """Return the members at the given addresses that are ready.

    Raises:
        SourceLost: there is none.
        BackupError: the user lacks the permission.
    """

    async def query_member_status(address: str) -> Candidate | BackupError:
        async with open_channel(address, access) as channel:
            stub = admin_pb2_grpc.AdminStub(channel)  # type: ignore[no-untyped-call]  # generated
            try:
                status = await stub.MemberStatus(admin_pb2.MemberStatusRequest(), metadata=metadata, timeout=_STATUS_S)
            except grpc.aio.AioRpcError as error:
                return _to_backup_error(address, error)
        if not status.ready:
            return SourceLost(f"{address}: {status.not_ready_because}")
        return Candidate(address, status.member.id, f"{status.cluster_uid:016x}", status.leader == status.member.id)

    results = await asyncio.gather(*map(query_member_status, access.addresses))
    if ready := [each for each in results if isinstance(each, Candidate)]:
        return ready
    final = [each for each in results if type(each) is BackupError]
    raise final[0] if final else SourceLost("; ".join(map(str, results)))


class SnapshotReader:
    """An open snapshot of a member. Its methods raise SourceLost or BackupError."""

    description: pb.SnapshotDescription

    def __init__(self, address: str, stream: Any) -> None:
        self._address = address
        self._stream = stream

    async def checksum(self, file: str, offset: int, length: int) -> str:
        """Return the SHA-256 of a range, which the member computes."""
        request = pb.ReadSnapshotRequest(file=file, offset=offset, length=length, checksum_only=True)
        return (await self.send_and_receive(request)).sha256.hex()

    async def read(self, file: str, offset: int, length: int, sha256: str, pace: Callable[[int], Any]) -> bytes:
        """Read a range of a file, and verify it against `sha256`. `pace` is awaited with the size of each part."""
        parts, digest = [], hashlib.sha256()
        for start in range(offset, offset + length, limits.BACKUP_READ_BYTES):
            size = min(limits.BACKUP_READ_BYTES, offset + length - start)
            await pace(size)
            parts.append(
                (await self.send_and_receive(pb.ReadSnapshotRequest(file=file, offset=start, length=size))).data
            )
            digest.update(parts[-1])
        if digest.hexdigest() != sha256:
            raise SourceLost(f"{self._address}: {file} at byte {offset} changed while it was read")
        return b"".join(parts)

    async def send_and_receive(self, request: pb.ReadSnapshotRequest | None) -> pb.ReadSnapshotResponse:
        """Send a request and return its response. With None, wait for the snapshot description that comes first."""
        try:
            async with asyncio.timeout(_RESPONSE_S + (0 if request else limits.BACKUP_IDLE_S_MAX)):
                if request is not None:
                    # If the stream has ended, reading raises its status.
                    with contextlib.suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):
                        await self._stream.write(request)
                response = await self._stream.read()
        except grpc.aio.AioRpcError as error:
            raise _to_backup_error(self._address, error) from None
        except TimeoutError:
            raise SourceLost(f"{self._address} does not respond") from None
        if not isinstance(response, pb.ReadSnapshotResponse):
            raise SourceLost(f"{self._address} closed the snapshot stream unexpectedly")
        return response


@contextlib.asynccontextmanager
async def open_snapshot(address: str, access: Access, metadata: Metadata) -> AsyncIterator[SnapshotReader]:
    """Open a snapshot on a member. The member does not delete the snapshot's files until the context exits."""
    async with open_channel(address, access) as channel:
        stub = backups_pb2_grpc.BackupsStub(channel)  # type: ignore[no-untyped-call]  # generated
        reader = SnapshotReader(address, stub.ReadSnapshot(metadata=metadata))
        reader.description = (await reader.send_and_receive(None)).snapshot
        yield reader


def _to_backup_error(address: str, error: grpc.aio.AioRpcError) -> BackupError:
    text = f"{address}: {' '.join((error.details() or '').split())} ({read_reason(error) or error.code().name})"
    return BackupError(text) if error.code() in _FINAL_CODES else SourceLost(text)
