"""How a run encodes message sizes: one size for all messages, or one per message.

A size with the OWN_SIZES bit means that the sizes are in a column beside the run. Its other bits hold their average,
for estimates.
"""

from typing import Final

OWN_SIZES: Final = 1 << 31  # Larger than any body size.


def has_own_sizes(size_bytes: int) -> bool:
    """Return whether each message has its own size."""
    return size_bytes >= OWN_SIZES


def average_size(size_bytes: int) -> int:
    """Return the size of all messages, or the average."""
    return size_bytes & (OWN_SIZES - 1)
