"""The record of a job whose worker died at its last attempt (N-13)."""

from sybline.state_machine.versions import Stored


class Orphan(Stored, frozen=True):
    """A job whose failure no worker has stored yet. Times are in log time."""

    position: int  # Of its body.
    expires_ms: int
    target: int  # The number of the queue that has its dead letter.
    key: int  # Its sort key there, which a redrive does not bring back. It is 0 while the dead letter is parked.
    claims: int
    claimed_until_ms: int
