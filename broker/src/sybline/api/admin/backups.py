"""The service sybline.v1.Backups, which streams a snapshot of this member's files (ADR-0018).

Files are read and hashed in threads, one range at a time. No error of a backup stops the member.
"""

import asyncio
import contextlib
import hashlib
from typing import Final

import grpc

from sybline import limits
from sybline.api.dispatch import Dispatcher
from sybline.replication.interface import PinnedSnapshot
from sybline.service.audit import audit_backup
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.errors import CallError, TrustedText, call_error
from sybline.service.gate import Gate
from sybline.service.request_counts import decode_request
from sybline.service.validation import invalid
from sybline.service.waiters import LongLivedCalls
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT
from sybline.v1 import backups_pb2 as pb

BACKUPS_SERVICE_NAME: Final = "sybline.v1.Backups"
_PATH: Final = f"/{BACKUPS_SERVICE_NAME}/ReadSnapshot"
_CHECK_S: Final = 0.25  # The interval for checking whether the snapshot must be released.


class BackupsService(grpc.GenericRpcHandler):
    """Serves ReadSnapshot."""

    def __init__(self, api_context: ApiContext, gate: Gate, dispatcher: Dispatcher, long_calls: LongLivedCalls) -> None:
        self._api_context = api_context
        self._gate = gate
        self._long_calls = long_calls
        self._handler = dispatcher.stream_handler(_PATH, self._serve)
        self._streams = 0

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "grpc.RpcMethodHandler[bytes, bytes] | None":
        """Return the handler of a call, or None if it is for another service."""
        return self._handler if handler_call_details.method == _PATH and self._api_context.open_snapshot else None

    async def _serve(self, call: Call) -> None:
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        if self._api_context.machine().decide(call.caller, ACT_AS_ROOT):
            text = "taking a backup requires the role ROOT"
            raise call_error("PERMISSION_DENIED", text, reason="FORBIDDEN", metadata={"role": ROOT})
        if self._streams >= limits.BACKUPS_AT_ONCE_MAX:
            text = "limit reached: {} backups are reading from this member"
            raise call_error("RESOURCE_EXHAUSTED", text, self._streams, reason="LIMIT")
        self._streams += 1
        try:
            with contextlib.closing(await self._open_snapshot()) as snapshot:
                audit_backup(call, snapshot.index)
                await self._serve_while_snapshot_valid(call, snapshot)
        finally:
            self._streams -= 1

    async def _open_snapshot(self) -> PinnedSnapshot:
        assert self._api_context.open_snapshot is not None
        opening = asyncio.ensure_future(self._api_context.open_snapshot())
        ends_s = self._api_context.clock.monotonic_s() + limits.BACKUP_IDLE_S_MAX
        try:
            while not (await asyncio.wait({opening}, timeout=_CHECK_S))[0]:
                self._check_running()
                if self._api_context.clock.monotonic_s() > ends_s:
                    raise _snapshot_lost_error("this member wrote no checkpoint in time; its disk may be full")
        except CallError, asyncio.CancelledError:
            if not opening.cancel() and opening.exception() is None:
                opening.result().close()
            raise
        return opening.result()

    async def _serve_while_snapshot_valid(self, call: Call, snapshot: PinnedSnapshot) -> None:
        serving = asyncio.ensure_future(self._serve_read_requests(call, snapshot))
        try:
            while not (await asyncio.wait({serving}, timeout=_CHECK_S))[0]:
                self._check_running()
                _check_snapshot_still_valid(snapshot)
        finally:
            serving.cancel()
        serving.result()

    def _check_running(self) -> None:
        if self._long_calls.has_ended:
            raise _snapshot_lost_error("this member is shutting down")

    async def _serve_read_requests(self, call: Call, snapshot: PinnedSnapshot) -> None:
        response = pb.ReadSnapshotResponse(snapshot=self._describe_snapshot(snapshot)).SerializeToString()
        while True:
            try:
                async with asyncio.timeout(limits.BACKUP_IDLE_S_MAX):
                    await call.context.write(response)
                    raw = await call.context.read()
            except TimeoutError:
                raise _snapshot_lost_error(f"no request arrived for {limits.BACKUP_IDLE_S_MAX:g} s") from None
            if not isinstance(raw, bytes):  # the end of the stream
                return
            request = _parse_read_request(raw, snapshot)
            try:
                response = await asyncio.to_thread(_read_file_range, snapshot, request)
            except OSError as error:
                _check_snapshot_still_valid(snapshot)
                raise _snapshot_lost_error(f"{request.file} cannot be read: {error.strerror}") from error
            _check_snapshot_still_valid(snapshot)  # otherwise the file may have changed during the read

    def _describe_snapshot(self, snapshot: PinnedSnapshot) -> pb.SnapshotDescription:
        machine, origin = self._api_context.machine(), snapshot.origin
        hashes = (each.password for each in machine.credentials())
        return pb.SnapshotDescription(
            cluster_id=self._api_context.cluster_id,
            cluster_uid=snapshot.cluster_uid,
            member=self._api_context.log.status().member,
            index=snapshot.index,
            term=snapshot.term,
            state_version=machine.version,
            pepper_checks=sorted({each.pepper_check for each in hashes if not each.is_imported}),
            origin_cluster_uid=origin.cluster_uid if origin else 0,
            origin_index=origin.index if origin else 0,
            term_starts=[
                pb.TermStart(index=each.index, id=f"{each.term}-{each.now_ms}-{each.origin:x}")
                for each in machine.term_starts
            ],
            files=[
                pb.SnapshotFile(name=name, bytes=size, content_id=snapshot.content_ids.get(name, ""))
                for name, size in snapshot.sizes.items()
            ],
        )


def _parse_read_request(raw: bytes, snapshot: PinnedSnapshot) -> pb.ReadSnapshotRequest:
    request = decode_request(pb.ReadSnapshotRequest, raw)
    size = snapshot.sizes.get(request.file)
    if size is None:
        raise invalid("file", "the snapshot has no file {}", request.file)
    longest = limits.BACKUP_CHUNK_BYTES if request.checksum_only else limits.BACKUP_READ_BYTES
    if request.length > longest:
        raise invalid("length", "length is {}, the limit is {}", request.length, longest)
    if request.offset + request.length > size:
        raise invalid("offset", "offset plus length exceeds the file size of {} bytes", size)
    return request


def _read_file_range(snapshot: PinnedSnapshot, request: pb.ReadSnapshotRequest) -> bytes:
    """Return the encoded response with the data or checksum of a file range. This runs in a thread."""
    if not request.checksum_only:
        data = snapshot.read_file(request.file, request.offset, request.length)
        return pb.ReadSnapshotResponse(data=data).SerializeToString()
    digest, end = hashlib.sha256(), request.offset + request.length
    for offset in range(request.offset, end, limits.BACKUP_READ_BYTES):
        digest.update(snapshot.read_file(request.file, offset, min(limits.BACKUP_READ_BYTES, end - offset)))
    return pb.ReadSnapshotResponse(sha256=digest.digest()).SerializeToString()


def _check_snapshot_still_valid(snapshot: PinnedSnapshot) -> None:
    if reason := snapshot.invalidation_reason():
        raise _snapshot_lost_error(reason)


def _snapshot_lost_error(reason: str) -> CallError:
    return call_error(
        "ABORTED", "the backup snapshot is no longer available: {}", TrustedText(reason), reason="SNAPSHOT_LOST"
    )
