"""Computes how full a queue is."""

from typing import Any


def count_messages(counts: Any) -> int:
    """Return the total message count of a QueueCounts proto. Blocked messages are included in `ready`."""
    return int(counts.ready + counts.leased + counts.delayed + counts.waiting + counts.scheduled + counts.retained)


def fill_ratios(messages: int, messages_max: int, size_bytes: int, bytes_max: int) -> dict[str, float]:
    """Return how much of each limit a queue uses, by "messages" and "bytes". At 1 or more, the queue is full.

    Args:
        messages: The messages that count toward its limits (Q-2).
        messages_max: Its limit of messages.
        size_bytes: The size of their bodies.
        bytes_max: Its limit of bytes. If a limit is 0, there is none, and the result has no ratio for it.
    """
    ratios = {"messages": messages / messages_max} if messages_max else {}
    if bytes_max:
        # Bodies rarely add up to the limit exactly, so the queue counts as full once no average body fits.
        is_full = messages > 0 and size_bytes + size_bytes / messages > bytes_max
        ratios["bytes"] = max(float(is_full), size_bytes / bytes_max)
    return ratios
