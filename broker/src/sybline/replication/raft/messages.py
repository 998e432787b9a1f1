"""The messages between members, and their wire format.

Decoding is strict: every length and number is checked. Entry indexes are not sent: they count up from `prev` (Raft's
prevLogIndex), so they are always consecutive. All numbers are little endian. Member ids are not sent, because each
connection belongs to one peer. Nothing is unpickled.
"""

import struct
from enum import IntEnum
from typing import Final, TypeAlias

from msgspec import DecodeError, Struct, msgpack, structs
from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.membership.configuration import Configuration
from sybline.membership.integrity import Integrity
from sybline.state_machine.streams.segments import IndexPage
from sybline.storage.log.log_index import EntryId
from sybline.storage.log.records import COMMAND, CONFIGURATION, NO_OP, ChecksummedEntry, Entry, payload_checksum
from sybline.storage.log.runs import EntryRun


class BadFrame(Exception):
    """The bytes are not a message of this version. The connection must be closed."""


class PreVote(Struct, frozen=True):
    """Asks whether the receiver would vote for the sender in `term`. The receiver's state is unchanged (thesis 9.6)."""

    term: int  # the term asked about, one above the sender's
    last: int
    last_term: int


class PreVoteReply(Struct, frozen=True):
    term: int  # copied from the request
    granted: bool
    current: int  # the responder's current term


class RequestVote(Struct, frozen=True):
    term: int
    last: int
    last_term: int
    transfer: bool  # a leadership transfer: the receiver votes even though it hears from the leader


class VoteReply(Struct, frozen=True):
    term: int
    granted: bool


class Append(Struct, frozen=True):
    term: int
    prev: int
    prev_term: int
    commit: int
    round: int  # heartbeat round, for read index
    entries: tuple[Entry, ...]
    is_silent: bool = False  # only updates the commit index; the follower responds only to reject it


class AppendReply(Struct, frozen=True):
    term: int
    ok: bool
    prev: int  # copied from the request
    match: int  # if ok: the last index that the request verified and that is durable here
    hint: int  # if rejected: where to probe next; if ok: 0 or COMMIT_NOTICE_CAN_WAIT
    round: int


# No caller at the responding member waits for a commit.
COMMIT_NOTICE_CAN_WAIT: Final = 1


class SnapshotBaseRequest(Struct, frozen=True):
    """Asks a follower for its last committed entry, the base of an incremental snapshot (ADR-0030)."""

    term: int
    commit: int
    round: int


class SnapshotBaseReply(Struct, frozen=True):
    """The follower's last committed entry, or zeros if it needs a full snapshot."""

    term: int
    base_term: int
    base_index: int
    round: int


class SnapshotChunk(Struct, frozen=True):
    term: int
    index: int
    index_term: int
    snapshot_id: int
    total: int
    offset: int
    round: int
    data: bytes


class SnapshotReply(Struct, frozen=True):
    term: int
    index: int
    snapshot_id: int
    offset: int  # next byte wanted
    match: int  # if above 0, the receiver's log matches the leader's up to this index
    round: int
    pause_ms: int = 0  # if above 0, the receiver has no disk space for the snapshot now


class FullSnapshotRequest(Struct, frozen=True):
    """Requests a full snapshot even if the sender's log is current."""

    term: int


class RepairRequest(Struct, frozen=True, array_like=True):
    """Asks a peer for intact copies of damaged log entries or of a stream index page (ADR-0034)."""

    request: int
    indexes: tuple[int, ...]
    page: IndexPage | None


class RepairReply(Struct, frozen=True, array_like=True):
    request: int
    committed: int
    is_final: bool  # The sender will not find a copy that it lacks now.
    entries: tuple[tuple[int, bytes] | None, ...]  # Term and payload of the first requested entries.
    page: bytes


class TimeoutNow(Struct, frozen=True):
    """Transfers leadership: the receiver campaigns immediately."""

    term: int


class HealthReport(Struct, frozen=True):
    """The sender's health (ADR-0037). As a msgpack map, it can gain fields."""

    problems: tuple[str, ...] = ()  # values of `HealthProblem`, or those of a later release
    disk_wait_s: float = 0.0
    integrity: Integrity | None = None
    stored_bytes: int = 0  # about the size of a full snapshot


class LogReport(Struct, frozen=True):
    """Lists the sender's intact log entries, for recovery from log damage (ADR-0035)."""

    term: int
    base: EntryId  # the last entry of its log that it knows to be committed
    committed: int  # the highest commit index that it has seen, even in a damaged log
    runs: tuple[EntryRun, ...]
    configuration: Configuration
    leader_last: EntryId  # its last entry if it is the leader, and otherwise zeros
    has_lost_end: bool
    wants_reply: bool


class EntriesRequest(Struct, frozen=True):
    term: int
    wanted: EntryRun


class EntriesReply(Struct, frozen=True):
    """A prefix of the requested entries, which is empty if the sender cannot read them."""

    term: int
    entries: tuple[Entry, ...]


class Propose(Struct, frozen=True):
    """A command that a follower forwards to the leader."""

    payload: bytes


class FlushRequest(Struct, frozen=True):
    """Asks the leader to append the just-forwarded commands without waiting for a larger batch (ADR-0031)."""


class ProposalRejection(IntEnum):
    """Why the leader definitely did not append a proposal."""

    NOT_LEADING = 0  # or it accepts no commands right now; retry soon
    TOO_MANY = 1  # too many commands are pending
    DISK_FULL = 2
    UNKNOWN_COMMAND = 3  # the leader runs an earlier version, which does not know the command


class ProposeRejected(Struct, frozen=True):
    """The command was definitely not appended."""

    origin: int
    sequence: int
    obstacle: int  # an int, because a newer leader may send one that is unknown here


class ReadIndexRequest(Struct, frozen=True):
    request: int
    note: bytes


class ClusterAdminRequest(Struct, frozen=True):
    """A membership request to the leader (`calls/administration.py`)."""

    request: int
    body: bytes


class ClusterAdminResponse(Struct, frozen=True):
    request: int
    body: bytes


class ReadIndexReply(Struct, frozen=True):
    request: int
    index: int  # 0 if the leadership was not confirmed
    response: bytes


class DigestRequest(Struct, frozen=True):
    """Asks each member to hash a slice of its state at `index`, to detect divergence (ADR-0036)."""

    term: int
    number: int  # of the round; it rises within a term
    index: int  # an entry of this term
    turn: int  # this and the next three are the `Cursor` of the slice
    owner: int
    rows: int
    part: int


class DigestReport(Struct, frozen=True):
    """The sender's hash of the state slice that a `DigestRequest` specified, and how much it proves (ADR-0046)."""

    term: int
    number: int
    index: int
    release: int
    digest: bytes
    copy_of: tuple[int, ...] = ()  # The members whose snapshots it has installed, until all voters confirm its state.
    disputed: tuple[int, int, int, int] | None = None  # The `Cursor` of the slice that it wants compared again.


class AlarmReport(Struct, frozen=True):
    """The sender's active resource alarms (Z-5)."""

    disk: bool
    memory: bool


class HeadroomReport(Struct, frozen=True):
    """The sender's free disk space, as a multiple of its low watermark."""

    disk: float


class ClockReport(Struct, frozen=True):
    """The sender's wall clock (L-10)."""

    wall_ms: int


RecoveryMessage: TypeAlias = LogReport | EntriesRequest | EntriesReply
RaftMessage: TypeAlias = (
    RecoveryMessage
    | PreVote
    | PreVoteReply
    | RequestVote
    | VoteReply
    | Append
    | AppendReply
    | SnapshotChunk
    | SnapshotBaseRequest
    | SnapshotBaseReply
    | SnapshotReply
    | FullSnapshotRequest
    | RepairRequest
    | RepairReply
    | TimeoutNow
    | HealthReport
)
ClientMessage: TypeAlias = (
    Propose
    | FlushRequest
    | ProposeRejected
    | ReadIndexRequest
    | ReadIndexReply
    | AlarmReport
    | DigestRequest
    | DigestReport
    | HeadroomReport
    | ClusterAdminRequest
    | ClusterAdminResponse
)
Message: TypeAlias = RaftMessage | ClientMessage | ClockReport
# These travel inside a frame with a checksum. Appends and snapshot chunks have their own.
_CHECKED_MESSAGES: Final = frozenset((Propose, DigestRequest, DigestReport, RepairRequest, RepairReply))

NOTE_BYTES_MAX: Final = 4 * limits.KIB
_APPEND = struct.Struct("<QQQQQI?")
_ENTRY = struct.Struct("<IBQ")  # payload length, kind, term
# The checksum of the rest of a chunk. Only a damaged chunk is sent again, not the whole snapshot.
_CRC = struct.Struct("<I")
_CHUNK = struct.Struct("<QQQQQQQ")
_READ = struct.Struct("<Q")
_READ_REPLY = struct.Struct("<QQ")
_ENTRY_KINDS: Final = frozenset((COMMAND, NO_OP, CONFIGURATION))

# Messages of fixed size: kind, layout, type; fields in the order of the class.
_FIXED: Final[tuple[tuple[int, struct.Struct, type[Struct]], ...]] = (
    (16, struct.Struct("<QQQ"), PreVote),
    (17, struct.Struct("<Q?Q"), PreVoteReply),
    (18, struct.Struct("<QQQ?"), RequestVote),
    (19, struct.Struct("<Q?"), VoteReply),
    (21, struct.Struct("<Q?QQQQ"), AppendReply),
    (23, struct.Struct("<QQQQQQI"), SnapshotReply),
    (24, struct.Struct("<Q"), TimeoutNow),
    (25, struct.Struct("<QQQ"), SnapshotBaseRequest),
    (26, struct.Struct("<QQQQ"), SnapshotBaseReply),
    (33, struct.Struct("<QQB"), ProposeRejected),
    (36, struct.Struct("<??"), AlarmReport),
    (39, struct.Struct("<q"), ClockReport),
    (40, struct.Struct(""), FlushRequest),
    (41, struct.Struct("<d"), HeadroomReport),
    (70, struct.Struct("<Q"), FullSnapshotRequest),
    (72, struct.Struct("<QQQQIII"), DigestRequest),
)
# An append, followed by a checksum of its heads and of the leader's checksums of its payloads.
_APPEND_KIND: Final = 71
_CHECKED_KIND: Final = 79  # Another message, behind its checksum and its kind.
_CHECKED = struct.Struct("<IB")
_CHUNK_KIND: Final = 22
_PROPOSE_KIND: Final = 32
_READ_KIND: Final = 34
_READ_REPLY_KIND: Final = 35
_LEADER_KINDS: Final[dict[int, type[ClusterAdminRequest] | type[ClusterAdminResponse]]] = {
    37: ClusterAdminRequest,
    38: ClusterAdminResponse,
}
# Messages whose bodies are msgpack.
_PACKED: Final[dict[int, type[Message]]] = {
    50: HealthReport,
    74: DigestReport,
    90: RepairRequest,
    91: RepairReply,
    110: LogReport,
    111: EntriesRequest,
    112: EntriesReply,
}
_KIND_OF_PACKED: Final = {cls: kind for kind, cls in _PACKED.items()}
_KIND_OF_LEADER: Final = {cls: kind for kind, cls in _LEADER_KINDS.items()}
_BY_TYPE: Final = {cls: (kind, layout) for kind, layout, cls in _FIXED}
_BY_KIND: Final = {kind: (layout, cls) for kind, layout, cls in _FIXED}


def encode(message: Message) -> tuple[int, bytes]:
    """Return the kind and the body of a frame."""
    kind, *parts = encode_as_buffers(message)
    return kind, parts[0] if len(parts) == 1 else b"".join(parts)


def encode_as_buffers(message: Message) -> tuple[int, *tuple[bytes, ...]]:
    """Return a frame's kind followed by the buffers of its body, to avoid copying large entries."""
    if isinstance(message, Append):
        return _APPEND_KIND, *_encode_append(message)
    if isinstance(message, SnapshotChunk):
        return _CHUNK_KIND, *_encode_chunk(message)
    kind, body = _encode_as_one_buffer(message)
    if type(message) in _CHECKED_MESSAGES:
        return _CHECKED_KIND, _CHECKED.pack(crc32(body, kind), kind), body
    return kind, body


def _encode_as_one_buffer(message: Message) -> tuple[int, bytes]:
    if (fixed := _BY_TYPE.get(type(message))) is not None:
        return fixed[0], fixed[1].pack(*structs.astuple(message))
    match message:
        case Propose():
            return _PROPOSE_KIND, message.payload
        case ReadIndexRequest():
            return _READ_KIND, _READ.pack(message.request) + message.note
        case ClusterAdminRequest() | ClusterAdminResponse():
            return _KIND_OF_LEADER[type(message)], _READ.pack(message.request) + message.body
        case ReadIndexReply():
            head = _READ_REPLY.pack(message.request, message.index)
            return _READ_REPLY_KIND, head + message.response
        case _:
            return _KIND_OF_PACKED[type(message)], msgpack.encode(message)


def decode(kind: int, body: bytes | memoryview) -> Message:
    """Return the message in a frame. It does not refer to the memory of `body`.

    Raises:
        BadFrame: the frame is not a message of this version.
    """
    try:
        if kind == _CHECKED_KIND:
            kind, body = _unwrap_checksummed_frame(body)
        if kind == _APPEND_KIND:
            return _decode_append(body)
        if kind == _PROPOSE_KIND:
            return Propose(bytes(body))
        if kind in _BY_KIND:
            layout, cls = _BY_KIND[kind]
            return cls(*layout.unpack(body))  # type: ignore[return-value]  # the table holds messages only
        if kind == _CHUNK_KIND:
            return _decode_chunk(body)
        if kind == _READ_KIND:
            return ReadIndexRequest(_READ.unpack_from(body)[0], _decode_piggybacked_payload(body, _READ.size))
        if kind in _LEADER_KINDS:
            if len(body) > limits.LEADER_CALL_BYTES_MAX:
                raise BadFrame(
                    f"a request to the leader, or its response, has {len(body)} bytes; "
                    f"the limit is {limits.LEADER_CALL_BYTES_MAX}"
                )
            return _LEADER_KINDS[kind](_READ.unpack_from(body)[0], bytes(body[_READ.size :]))
        if kind == _READ_REPLY_KIND:
            request, index = _READ_REPLY.unpack_from(body)
            return ReadIndexReply(request, index, _decode_piggybacked_payload(body, _READ_REPLY.size))
        if kind in _PACKED:
            return msgpack.decode(body, type=_PACKED[kind])
    except (struct.error, DecodeError, UnicodeDecodeError) as error:
        raise BadFrame(f"malformed frame of kind {kind} and {len(body)} bytes: {error}") from error
    raise BadFrame(f"unknown frame kind {kind}")


def _unwrap_checksummed_frame(body: bytes | memoryview) -> tuple[int, memoryview]:
    """Return the kind and the body of the message inside a frame, after verifying its checksum."""
    crc, kind = _CHECKED.unpack_from(body)
    inner = memoryview(body)[_CHECKED.size :]
    if crc32(inner, kind) != crc:
        raise BadFrame(f"a frame of kind {kind} and {len(inner)} bytes fails its checksum")
    return kind, inner


def _encode_append(message: Append) -> list[bytes]:
    parts = [
        _APPEND.pack(
            message.term,
            message.prev,
            message.prev_term,
            message.commit,
            message.round,
            len(message.entries),
            message.is_silent,
        )
    ]
    pack, crc = _ENTRY.pack, crc32(parts[0])
    for entry in message.entries:
        head = pack(len(entry.payload), entry.kind, entry.term)
        crc = crc32(head, crc ^ payload_checksum(entry))
        parts += (head, entry.payload)
    parts.append(_CRC.pack(crc))
    return parts


def _decode_append(body: bytes | memoryview) -> Append:
    term, prev, prev_term, commit, round_, count, is_silent = _APPEND.unpack_from(body)
    at, size, before = _APPEND.size, len(body), prev_term
    entries: list[Entry] = []
    crc = crc32(body[:at])
    unpack, head = _ENTRY.unpack_from, _ENTRY.size
    for index in range(prev + 1, prev + 1 + count):
        length, kind, entry_term = unpack(body, at)
        at += head
        if at + length > size or kind not in _ENTRY_KINDS or not before <= entry_term <= term:
            raise BadFrame(
                f"AppendEntries entry {index} has an invalid kind ({kind}), "
                f"term ({entry_term}) or length ({length} bytes)"
            )
        before = entry_term
        payload = bytes(body[at : at + length])
        checksum = crc32(payload)
        crc = crc32(body[at - head : at], crc ^ checksum)
        entries.append(ChecksummedEntry(index, entry_term, kind, payload, checksum))
        at += length
    if _CRC.unpack_from(body, at)[0] != crc:
        raise BadFrame(f"AppendEntries with {count} entries after entry {prev} fails its checksum")
    at += _CRC.size
    if at != size:
        raise BadFrame(f"{size - at} unexpected bytes after the last entry of AppendEntries")
    return Append(term, prev, prev_term, commit, round_, tuple(entries), is_silent)


def _encode_chunk(message: SnapshotChunk) -> list[bytes]:
    head = _CHUNK.pack(*structs.astuple(message)[:-1])
    return [_CRC.pack(crc32(message.data, crc32(head))), head, message.data]


def _decode_chunk(body: bytes | memoryview) -> SnapshotChunk:
    (crc,) = _CRC.unpack_from(body)
    if crc32(memoryview(body)[_CRC.size :]) != crc:
        raise BadFrame(f"a snapshot chunk of {len(body)} bytes fails its checksum")
    term, index, index_term, snapshot_id, total, offset, round_ = _CHUNK.unpack_from(body, _CRC.size)
    data = bytes(body[_CRC.size + _CHUNK.size :])
    if index == 0 or index_term > term or offset + len(data) > total:
        raise BadFrame(f"invalid snapshot chunk: offset {offset} of {total} bytes, length {len(data)}, index {index}")
    return SnapshotChunk(term, index, index_term, snapshot_id, total, offset, round_, data)


def _decode_piggybacked_payload(body: bytes | memoryview, at: int) -> bytes:
    if len(body) - at > NOTE_BYTES_MAX:
        raise BadFrame(
            f"the payload piggybacked on a read index message has {len(body) - at} bytes; the limit is {NOTE_BYTES_MAX}"
        )
    return bytes(body[at:])
