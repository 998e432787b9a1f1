"""Lets a worker that reaches no other member resume at a stopping one, and finish its jobs there (C-6, ADR-0071).

One URL may name a load balancer or a single member, so only the worker's attempt shows whether it can move.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from sybline.amqp.connection import AmqpConnection
from sybline.amqp.draining import WorkerDrain
from sybline.amqp_codec.extensions import NOTICES_PROPERTY, RESUME_CAPABILITY

_MOVE_S: Final = 2.0  # A worker has this long to resume on another member, before the port opens for it.
_RETURN_S: Final = 4.0  # It then has this long to return. The sum must stay well within FORCED_CLOSE_GRACE_S.
_POLL_S: Final = 0.1


def may_return(client_properties: Mapping[str, Any]) -> bool:
    """Return whether a connection may be that of such a worker, or of a sender in one of its jobs."""
    return RESUME_CAPABILITY in client_properties or NOTICES_PROPERTY in client_properties


async def wait_for_returning_workers(
    list_connections: Callable[[], Mapping[bytes, AmqpConnection]],
    workers: WorkerDrain,
    set_port_open: Callable[[bool], None],
    draining: asyncio.Task[None],
    within_s: float,
) -> None:
    """Return once the drain has ended, and each worker has moved, has finished its jobs here, or has not returned."""
    clock = asyncio.get_running_loop().time
    earlier, ends_s = set(list_connections()), clock() + within_s
    resumable, closed_s = set[bytes](), dict[bytes, float]()
    while (now_s := clock()) < ends_s:
        connections = list_connections()
        resumable |= {session for session, each in connections.items() if each.is_resumable}
        sessions = resumable & workers.list_own_leaseholders()
        connected = {each for each in sessions if each in connections and connections[each].is_open}
        closed_s = {each: closed_s.get(each, now_s) for each in sessions - connected}
        absences_s = {each: now_s - at_s for each, at_s in closed_s.items() if now_s - at_s < _MOVE_S + _RETURN_S}
        workers.set_unmoved_sessions(connected | absences_s.keys())
        has_returned = bool(connected - earlier)
        if draining.done() and not (has_returned or absences_s):
            return
        set_port_open(has_returned or any(each >= _MOVE_S for each in absences_s.values()))
        await asyncio.sleep(_POLL_S)
