"""What a worker can report about a job, together with its ack or reject (ADR-0072)."""

from enum import Flag, auto


class Ending(Flag):
    """The reports about one job."""

    USUAL = 0
    UNSTARTED = auto()  # It was expired, revoked or unknown, so it returns its tokens (F-15).
    UNSTORED = auto()  # Its dead letter is an orphan (N-13). Our own workers wait for their backend instead.

    @property
    def names(self) -> list[str]:
        """Those of its arguments over AMQP."""
        return [str(each.name).lower() for each in self]


class _EndingText(str):
    __slots__ = ("ending",)
    ending: Ending

    def __bool__(self) -> bool:
        return True


def with_ending(error: str, ending: Ending) -> str:
    """Return an error text that is sent even if it is empty. So the ending takes its way, also through a reconnect."""
    if not ending:
        return error
    (text := _EndingText(error)).ending = ending
    return text


def flags_of(error: str) -> list[str]:
    """Return the names of the ending that a text has."""
    return error.ending.names if isinstance(error, _EndingText) else []
