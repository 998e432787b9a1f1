"""The states of a message, and the sets of them that rules refer to. `docs/queues.md` draws the moves between them."""

from typing import Final

SCHEDULED: Final = "scheduled"  # It was published with a delay.
BLOCKED: Final = "blocked"  # It waits for a slot or a turn of its group.
READY: Final = "ready"
LEASED: Final = "leased"  # Users know it as unacked.
DELAYED: Final = "delayed"  # It waits for the end of a nack's delay, or of a retry backoff.
PARKED: Final = "parked"  # It is a dead letter that cannot move yet.
RETAINED: Final = "retained"  # It is in a stream.

# An expired lease leads to these, and its holder may still ack, nack or reject the message there (L-6).
LATE_ACK_STATES: Final = (READY, DELAYED, BLOCKED)
# A worker or a failure has the message, so a redrive leaves it (D-7).
BUSY_STATES: Final = (LEASED, DELAYED, PARKED)
# The message waits only for a consumer, so a redrive selects it (D-7).
BACKLOG_STATES: Final = frozenset((READY, BLOCKED))
