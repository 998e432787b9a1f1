"""The state that a client sends to resume its consumer on a new RPC (T-12)."""

from typing import NamedTuple

from sybline.state_machine.commands import PositionRange


class NackedStreamMessage(NamedTuple):
    """A message of a stream that a named reader has nacked, and has not acked since."""

    offset: int
    failures: int
    delay_ms: int  # Until its redelivery, unless the client holds it.


class ConsumerResumeState(NamedTuple):
    """The state with which a client resumes its consumer. On the first RPC, only `id_prefix` is set."""

    id_prefix: bytes  # The id of its new session begins with this; see `lineage`.
    former: bytes = b""  # The last session that the client knows of.
    held: tuple[PositionRange, ...] = ()
    next_offset: int = 0  # A named reader has acked the messages before this, except the held and the failed ones.
    failed: tuple[NackedStreamMessage, ...] = ()

    def unacked_offsets(self) -> set[int]:
        """Return the offsets that a named stream reader has received but not acked, including nacked ones."""
        return self.in_flight_offsets() | {each.offset for each in self.failed}

    def in_flight_offsets(self) -> set[int]:
        """Return the offsets of the messages that the client is still processing."""
        return {offset for each in self.held for offset in range(each.position, each.position + each.count)}
