"""Marks a job's follow-ups: its retry, its callbacks, its next link and its `rpc://` result (T-18, ADR-0072).

Their job stays unacked until they are stored, so a broker that held them back could never drain. The mark is in the id
of their producer, which no member stores with a message, and so no later message can inherit it.
"""

from typing import Final

FOLLOW_UP_PREFIX: Final = b"jobend"


def sends_follow_ups(producer: bytes) -> bool:
    """Return whether the messages of this producer are follow-ups."""
    return producer.startswith(FOLLOW_UP_PREFIX)
