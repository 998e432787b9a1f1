"""A damaged chunk of a snapshot never reaches a follower's disk."""

import pytest
from msgspec import structs

from sybline.replication.raft import messages

CHUNK = messages.SnapshotChunk(term=2, index=9, index_term=2, snapshot_id=5, total=10, offset=6, round=1, data=b"data")


def test_chunk_with_any_flipped_bit_is_rejected():
    kind, body = messages.encode(CHUNK)
    assert messages.decode(kind, body) == CHUNK
    for at in range(len(body)):
        with pytest.raises(messages.BadFrame, match="checksum"):
            messages.decode(kind, body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :])


@pytest.mark.parametrize("wrong", [{"index": 0}, {"index_term": 3}, {"offset": 7}], ids=str)
def test_chunk_that_cannot_belong_to_a_snapshot_is_rejected(wrong):
    with pytest.raises(messages.BadFrame, match="invalid snapshot chunk"):
        messages.decode(*messages.encode(structs.replace(CHUNK, **wrong)))
