"""Derives the sizes of a member's buffers from its memory watermark (Z-7, ADR-0019).

The watermark is the memory use at which publishes are rejected. Below a memory limit of 1 GiB, caches shrink
proportionally. The budgets for in-flight bytes are fixed fractions of the headroom between idle use and the watermark,
but always fit the largest request.
"""

from dataclasses import dataclass
from typing import Final

from sybline import limits
from sybline.util.process import LARGE_BUFFER_BYTES

# Spare memory is counted from here. An idle member's heap is larger (docs/sizing.md).
IDLE_BYTES: Final = 56 * limits.MIB
MAPPED_FILES_BYTES: Final = 32 * limits.MIB  # The resident code of the interpreter and its libraries.
# The spare memory under a limit of 1 GiB. From here on, every buffer has its full size.
FULL_SPARE_BYTES: Final = int(1024 * limits.MIB * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT) - IDLE_BYTES
# What the other caches and the tables take under a lasting load (docs/sizing.md). The maps get a part of the rest.
_PLATEAU_BYTES: Final = 120 * limits.MIB
_SPARE_BYTES_PER_HASH: Final = 2 * limits.PASSWORD_HASH_BYTES
_UNREAD_BYTES_MIN: Final = 64 * limits.KIB  # The initial window of HTTP/2.
_GRPC_SLICE_BYTES: Final = 64 * limits.KIB  # gRPC receives a large message in buffers of this size.


def largest_request_bytes(body_bytes_max: int) -> int:
    """Return the request size limit: MESSAGE_BYTES_MAX, or more if the largest allowed body needs it."""
    return max(limits.MESSAGE_BYTES_MAX, body_bytes_max + limits.MESSAGE_OVERHEAD_BYTES)


@dataclass(frozen=True, slots=True)
class MemoryBudget:
    """The sizes of one member's buffers. In-flight budgets count each message once, ignoring copies in memory."""

    spare_bytes: int = FULL_SPARE_BYTES  # The memory between an idle member and its watermark.
    request_bytes_max: int = limits.MESSAGE_BYTES_MAX

    # --- bytes in flight ---
    @property
    def receiving_bytes(self) -> int:
        """Return the byte budget for unary publishes that are being read or await replication."""
        return max(self.spare_bytes // 4, 4 * self.request_bytes_max)

    @property
    def awaiting_replication_bytes(self) -> int:
        """Return the byte budget for large publishes that have been read and await replication."""
        return max(self.spare_bytes * 3 // 4, self.receiving_bytes)

    @property
    def replicating_bytes(self) -> int:
        """Return the byte budget for large publishes that this member has proposed and that are being replicated.

        It is small because the leader buffers the proposals of all members at once.
        """
        return max(self.spare_bytes // 16, self.request_bytes_max)

    @property
    def sending_bytes(self) -> int:
        """Return the byte budget for large responses that clients have not read yet."""
        return max(self.spare_bytes // 8, 2 * self.request_bytes_max)

    @property
    def unread_listing_bytes(self) -> int:
        """Return the byte budget for the unread responses of listings and peeks. As many more may wait for it."""
        return self.sending_bytes // 2

    @property
    def concurrent_reads(self) -> int:
        """Return how many reads may run at once if each holds up to about 15 MiB while it waits."""
        return max(4, self.spare_bytes // (32 * limits.MIB))

    # --- buffers ---
    @property
    def pending_proposal_bytes(self) -> int:
        """Return the byte budget for all pending proposals: the large ones, plus room for small ones."""
        return self._scale(limits.PENDING_PROPOSAL_BYTES_MAX, self.replicating_bytes + limits.MESSAGE_BYTES_MAX)

    @property
    def publish_stream_unconfirmed_bytes(self) -> int:
        """Return how many unconfirmed bytes a publish stream may have before the member stops reading from it."""
        return self._scale(limits.FRAMES_IN_HAND_BYTES_MAX, 2 * limits.MIB)

    @property
    def rpc_receive_window_bytes(self) -> int:
        """Return the receive window of one RPC: how many bytes a client may send that the member has not read yet."""
        return self._scale(limits.UNREAD_BYTES, _UNREAD_BYTES_MIN)

    @property
    def replication_window_bytes(self) -> int:
        """Return the maximum bytes in flight to one follower."""
        return self._scale(limits.WINDOW_BYTES_MAX, 2 * limits.APPEND_BYTES_MAX)

    @property
    def recent_entries_bytes(self) -> int:
        """Return the size of the log tail that is kept in memory."""
        return self._scale(limits.RECENT_ENTRIES_BYTES_MAX, limits.APPEND_BYTES_MAX)

    @property
    def body_cache_bytes(self) -> int:
        """Return the message body cache size. It must fit the largest batch, or every fetch would reread that."""
        return self._scale(limits.BODY_CACHE_BYTES_MAX, limits.MESSAGE_BYTES_MAX + limits.MIB)

    @property
    def entry_map_bytes(self) -> int:
        """Return the memory for the maps through which scattered messages are read. Only such reads use it."""
        return self._scale(limits.ENTRY_MAPS_BYTES_MAX, limits.MIB, after_bytes=_PLATEAU_BYTES)

    @property
    def large_buffer_bytes(self) -> int:
        """Return malloc's mmap threshold: buffers of at least this size are returned to the OS when freed."""
        return self._scale(LARGE_BUFFER_BYTES, _GRPC_SLICE_BYTES)

    @property
    def max_concurrent_hashes(self) -> int:
        """Return how many passwords are hashed concurrently, as long as `MemoryRoom` has room for them."""
        return min(limits.PASSWORD_HASHES_AT_ONCE, max(1, self.spare_bytes // _SPARE_BYTES_PER_HASH))

    def _scale(self, full: int, least: int, *, after_bytes: int = 0) -> int:
        return min(full, max(least, full * (self.spare_bytes - after_bytes) // (FULL_SPARE_BYTES - after_bytes)))
