"""The retry policy of the Python client, the command line, the console and the loader of definitions."""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

PAUSE_S: Final = (0.05, 1.0)  # The retry backoff: first and longest pause.
MEMBERS_TOO_OLD: Final = "MEMBERS_TOO_OLD"  # The reason for a call that needs an upgrade of the members.
_DOUBLINGS_MAX: Final = 64  # More could overflow a float.

# The cluster could not serve the call and did nothing. This usually lasts for seconds, as an election does.
_BUSY_REASONS: Final = ("NO_LEADER", "BEHIND", "NOT_APPLIED", "PENDING", "OVERLOADED", "TOO_FEW_VOTERS")
# Without a reason no member responded, so the status code comes from gRPC or from a proxy.
_TRANSPORT_CODES: Final = ("UNAVAILABLE", "UNKNOWN", "CANCELLED", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "INTERNAL")
NOT_CONNECTED: Final = "failed to connect"  # gRPC's error text begins so if the call never left this process


class Failure(NamedTuple):
    """A failed call, classified for the decision whether to retry it."""

    code: str  # name of the gRPC status code
    reason: str = ""  # from the member's ErrorInfo; empty if no member responded
    text: str = ""
    has_retry_delay: bool = False  # the member sent RetryInfo

    @property
    def is_retryable(self) -> bool:
        """Return whether the same call may succeed later or on another member.

        This includes conditions that can last long, such as a full queue or disk. A caller that should report those at
        once uses `is_transient`. An upgrade takes longer than any call should wait.
        """
        return (self.has_retry_delay and self.reason != MEMBERS_TOO_OLD) or self.is_transient

    @property
    def is_transient(self) -> bool:
        """Return whether a retry is likely to succeed within seconds. The call may have taken effect."""
        if self.reason:
            return self.is_busy or self.reason == "OUTCOME_UNKNOWN"
        return self.code in _TRANSPORT_CODES

    @property
    def is_busy(self) -> bool:
        """Return whether a member reported that it did nothing and that a retry may succeed soon."""
        return self.reason in _BUSY_REASONS

    @property
    def is_unreachable(self) -> bool:
        """Return whether the connection to the member failed."""
        return not self.reason and self.code == "UNAVAILABLE"

    @property
    def is_too_large(self) -> bool:
        """Return whether gRPC rejected the request for its size, before a member saw it."""
        return self.code == "RESOURCE_EXHAUSTED" and "larger than max" in self.text

    @property
    def is_outcome_unknown(self) -> bool:
        """Return whether the call may have taken effect, so that only an idempotent call may be retried."""
        if self.reason:
            return self.reason == "OUTCOME_UNKNOWN"
        return self.is_transient and not self.text.startswith(NOT_CONNECTED)


def backoff_s(pauses: int, bounds_s: tuple[float, float] = PAUSE_S) -> float:
    """Return the next pause of an exponential backoff that has had `pauses` already, from the first to the longest."""
    return min(bounds_s[0] * 2.0 ** min(pauses, _DOUBLINGS_MAX), bounds_s[1])


async def retry_while[T, E: Exception](
    work: Callable[[], Awaitable[T]],
    errors: type[E],
    is_retried: Callable[[E], bool],
    *,
    until_s: float,
    members: int = 1,
    ends_s: float = math.inf,
) -> T:
    """Retry work with backoff until `until_s` on the event loop's clock, and then raise its last error.

    If attempts rotate through several `members`, the backoff applies only after all were tried, and a rotation in
    progress may continue until `ends_s`.
    """
    clock = asyncio.get_running_loop().time
    pauses = failures = 0
    while True:
        try:
            return await work()
        except errors as error:
            if not is_retried(error):
                raise
            failures += 1
            if failures % members and clock() + PAUSE_S[0] < ends_s:
                continue
            if clock() + backoff_s(pauses) + PAUSE_S[0] >= until_s:  # an attempt needs some time
                raise
        await asyncio.sleep(backoff_s(pauses) * random.uniform(0.5, 1.0))
        pauses += 1
