"""A member's report of damage and repairs. Unlike a `HealthProblem`, damage does not make it unready."""

from msgspec import Struct


class Integrity(Struct, frozen=True):
    """The damage and repair counts in a health report.

    It is encoded as a msgpack map, so later releases can add fields. Totals count from the member's start.
    """

    damaged_files: int = 0
    repairs: int = 0
    lost_messages: int = 0
    scrub_age_s: float = 0.0
    state_disputed: bool = False
    state_divergences: int = 0

    def list_warnings(self) -> list[str]:
        """Return the warnings as text, the most severe first."""
        texts = (
            (self.lost_messages, f"messages without a good copy: {self.lost_messages:,}; run `sybline lost-messages`"),
            (self.state_disputed, "its state differs from another member's, and is not repaired automatically"),
            (self.damaged_files, f"damaged files that wait for their repair: {self.damaged_files:,}"),
        )
        return [text for applies, text in texts if applies]
