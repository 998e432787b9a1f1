"""Makes the calls of a plan."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from itertools import batched, groupby
from typing import Any, Final, NamedTuple

from sybline.definitions.model import Change, InvalidDefinitions, VhostApiCall

WAITS_MAX: Final = 200  # How often a call is made to wait for a policy. Each waits for most of its deadline.
STILL_PENDING: Final = "the policies have not reached all queues in time"
CHANGES_AT_ONCE: Final = 16


class Failure(NamedTuple):
    """The first change of a plan that has failed."""

    change: Change
    error: Exception
    made: int  # The planned changes that were made. Some may follow it in the plan.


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


async def make_changes(
    make: Callable[[Change], Awaitable[None]], calls: Iterable[Change], *errors: type[Exception]
) -> Failure | None:
    """Make the calls of a plan in order, until one raises one of `errors`. Independent ones share their commits."""
    made = 0
    for (_, _, is_independent), run in groupby(calls, lambda each: (each.vhost, each.method, each.is_independent)):
        for changes in batched(run, CHANGES_AT_ONCE if is_independent else 1, strict=False):
            raised = await asyncio.gather(*map(make, changes), return_exceptions=True)
            outcomes = list(zip(changes, raised, strict=True))
            made += sum(change.parts for change, error in outcomes if error is None)
            for change, error in outcomes:
                if isinstance(error, errors):
                    return Failure(change, error, made)
                if error is not None:
                    raise error
    return None
