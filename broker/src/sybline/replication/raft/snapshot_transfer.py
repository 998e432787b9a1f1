"""The leader's side of one snapshot transfer: a window of chunks in flight, which survives a broken connection.

A follower stores chunks only in order, and each response says how many bytes it has. No timer resends a chunk, because
that would congest a slow link. Messages arrive in order, so the response to a later heartbeat shows what was lost.
"""

from collections.abc import Iterator

from sybline import limits
from sybline.replication.raft.messages import SnapshotChunk, SnapshotReply
from sybline.storage.snapshot import Snapshot


class SnapshotTransfer:
    """How much of a snapshot was sent to a follower, and how much it has acknowledged."""

    def __init__(self, snapshot: Snapshot, window_bytes: int) -> None:
        self.snapshot = snapshot
        self.acked = 0
        self._sent = 0
        self._sent_round = 0  # the heartbeat round of the newest chunk with data
        self._window_bytes = min(window_bytes, limits.INSTALL_WINDOW_CHUNKS * limits.INSTALL_CHUNK_BYTES)

    def next_chunks(self, term: int, round_: int) -> Iterator[SnapshotChunk]:
        """Yield the chunks that fit into the window. The first one is sent alone, as the follower may reject it."""
        end = min(self.acked + self._window_bytes if self.acked else 1, self.snapshot.total_bytes)
        while self._sent < end:
            size = min(limits.INSTALL_CHUNK_BYTES, self.snapshot.total_bytes - self._sent)
            chunk = self.chunk(term, round_, self.snapshot.read(self._sent, size))
            self._sent, self._sent_round = self._sent + size, round_
            yield chunk

    def chunk(self, term: int, round_: int, data: bytes = b"") -> SnapshotChunk:
        """Return the next chunk. Without data it is a heartbeat."""
        snapshot = self.snapshot
        return SnapshotChunk(
            term, snapshot.index, snapshot.term, snapshot.snapshot_id, snapshot.total_bytes, self._sent, round_, data
        )

    def on_reply(self, reply: SnapshotReply) -> None:
        """Advance the send window. Rewind it if chunks were lost, or if the follower has started over."""
        if reply.snapshot_id != self.snapshot.snapshot_id or reply.offset > self.snapshot.total_bytes:
            return
        if reply.round > self._sent_round or not self.acked <= reply.offset <= self._sent:
            self._sent = reply.offset
        self.acked = reply.offset
