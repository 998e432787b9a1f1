"""Checksums detect an entry that is corrupted between the leader and a disk."""

import zlib
from functools import partial

import pytest

from sybline.replication.raft import messages
from sybline.replication.raft.messages import Append, BadFrame, Message, Propose, decode, encode_as_buffers
from sybline.storage.log import records
from sybline.storage.log.records import (
    COMMAND,
    NO_OP,
    RECORD_BYTES,
    ChecksummedEntry,
    Entry,
    decode_entry,
    encode_records,
)
from tests.simulation.mutation import Edit

SOUND = ChecksummedEntry(8, 2, COMMAND, b"pay 10", zlib.crc32(b"pay 10"))
ALTERED = ChecksummedEntry(8, 2, COMMAND, b"pay 90", SOUND.checksum)


@pytest.mark.parametrize(
    "message",
    [Append(3, 7, 2, 6, 1, (SOUND, Entry(9, 3, NO_OP, b""))), Append(3, 7, 2, 6, 1, ()), Propose(b"pay 10")],
)
def test_every_flipped_bit_of_a_frame_is_rejected(message: Message) -> None:
    kind, *parts = encode_as_buffers(message)
    body = b"".join(parts)
    assert decode(kind, body) == message
    for bit in range(8 * len(body)):
        with pytest.raises(BadFrame):
            decode(kind, (int.from_bytes(body) ^ 1 << bit).to_bytes(len(body)))


def test_a_follower_rejects_a_payload_that_changed_in_the_memory_of_the_leader() -> None:
    kind, *parts = encode_as_buffers(Append(3, 7, 2, 6, 1, (ALTERED,)))
    with pytest.raises(BadFrame, match="fails its checksum"):
        decode(kind, b"".join(parts))


@pytest.mark.parametrize(("written", "read"), [(SOUND, Entry(8, 2, COMMAND, b"pay 10")), (ALTERED, None)])
def test_record_checksum_fails_if_the_payload_changed_after_the_leader_appended_it(
    written: Entry, read: Entry | None
) -> None:
    assert decode_entry(b"".join(encode_records(77, 0, 0, [written])), RECORD_BYTES, 77) == read


@pytest.mark.parametrize(
    ("edit", "test"),
    [
        (
            Edit(messages, "_decode_append", "_CRC.unpack_from(body, at)[0] != crc", "False"),
            test_a_follower_rejects_a_payload_that_changed_in_the_memory_of_the_leader,
        ),
        (
            Edit(messages, "_encode_append", "payload_checksum(entry)", "crc32(entry.payload)"),
            test_a_follower_rejects_a_payload_that_changed_in_the_memory_of_the_leader,
        ),
        (
            Edit(messages, "_unwrap_checksummed_frame", "crc32(inner, kind) != crc", "False"),
            partial(test_every_flipped_bit_of_a_frame_is_rejected, Propose(b"pay 10")),
        ),
        (
            Edit(records, "encode_records", "payload_checksum(record)", "crc32(record.payload)"),
            partial(test_record_checksum_fails_if_the_payload_changed_after_the_leader_appended_it, ALTERED, None),
        ),
    ],
    ids=lambda each: getattr(each, "function", ""),
)
def test_mutation_of_each_checksum_rule_is_detected(edit, test):
    with edit.applied(), pytest.raises((AssertionError, pytest.fail.Exception)):
        test()
