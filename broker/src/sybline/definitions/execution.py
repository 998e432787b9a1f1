"""Makes the calls of a plan."""

from typing import Any, Final

from sybline.definitions.model import Change, InvalidDefinitions, VhostApiCall

WAITS_MAX: Final = 200  # How often a call is made to wait for a policy. Each waits for most of its deadline.
STILL_PENDING: Final = "the policies have not reached all queues in time"


def is_pending(response: Any) -> bool:
    """Return whether a policy change has yet to reach some queues, so that the next step would not be safe."""
    return bool(getattr(response, "pending", False))


async def make_change(call: VhostApiCall, change: Change) -> None:
    """Make a change, and return once it has taken effect.

    Raises:
        InvalidDefinitions: that takes too long.
    """
    for _ in range(WAITS_MAX):
        if not is_pending(await call(change.method, change.request, vhost=change.vhost)):
            return
    raise InvalidDefinitions(STILL_PENDING)
