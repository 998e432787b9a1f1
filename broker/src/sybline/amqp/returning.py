"""Lets a worker that reaches no other member resume at a stopping one, and finish its jobs there (C-6, ADR-0071).

One URL may name a load balancer or a single member, so only the worker's attempt shows whether it can move.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from sybline.amqp.connection import AmqpConnection
from sybline.amqp.draining import WorkerDrain
from sybline.amqp.staying import ReasonToStay
from sybline.amqp_codec.extensions import NOTICES_PROPERTY, RESUME_CAPABILITY

# A worker has this long to resume on another member, before the port opens for it. A blocked one needs 3 s to notice.
_MOVE_S: Final = 5.0
_RETURN_S: Final = 4.0  # It then has this long to return. The sum must stay well within FORCED_CLOSE_GRACE_S.


def may_return(client_properties: Mapping[str, Any]) -> bool:
    """Return whether a connection may be that of such a worker, or of a sender in one of its jobs."""
    return RESUME_CAPABILITY in client_properties or NOTICES_PROPERTY in client_properties


class ReturningWorkers:
    """The workers with resumable jobs here. They outlast a cancelled drain, as SIGTERM may interrupt one."""

    def __init__(
        self,
        list_connections: Callable[[], Mapping[bytes, AmqpConnection]],
        workers: WorkerDrain,
        set_port_open: Callable[[bool], None],
    ) -> None:
        self._list_connections, self._workers, self._set_port_open = list_connections, workers, set_port_open
        self._resumable: set[bytes] = set()  # The sessions that this drain has seen, also of closed connections.
        self._closed_s: dict[bytes, float] = {}

    @contextmanager
    def watch(self) -> Iterator[None]:
        """Enter this before the drain closes any connection, and poll `list_reasons` inside."""
        self._closed_s = {}
        self.list_reasons()
        try:
            yield
        finally:
            self._set_port_open(False)
        self._resumable = set()

    def list_reasons(self) -> list[ReasonToStay]:
        """Find the workers that have returned with jobs, or still may, and open the port for them."""
        connections, now_s = self._list_connections(), asyncio.get_running_loop().time()
        self._resumable |= {session for session, each in connections.items() if each.is_resumable}
        sessions = self._resumable & self._workers.list_own_leaseholders()
        connected = {each for each in sessions if each in connections and connections[each].is_open}
        self._closed_s = {each: self._closed_s.get(each, now_s) for each in sessions - connected}
        absences_s = {each: now_s - at_s for each, at_s in self._closed_s.items() if now_s - at_s < _MOVE_S + _RETURN_S}
        self._workers.set_unmoved_sessions(connected | absences_s.keys())
        has_returned = any(connections[each].client.has_returned for each in connected)
        self._set_port_open(has_returned or any(each >= _MOVE_S for each in absences_s.values()))
        return [ReasonToStay.ABSENT_WORKERS] * bool(absences_s) + [ReasonToStay.RETURNED_WORKERS] * has_returned
