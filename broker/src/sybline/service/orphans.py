"""Hands a worker the jobs whose failure nobody has stored, for every adapter (N-13)."""

from collections.abc import Iterable
from typing import NamedTuple

from sybline.delivery.bodies import BodyReader
from sybline.delivery.rows import Row
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.state_machine.commands import ClaimOrphan
from sybline.state_machine.replies import Moved


class ClaimedOrphan(NamedTuple):
    """A job whose failure the caller must store."""

    queue: str
    position: int
    row: Row


class OrphanClaims:
    """Claims orphans. The state machine checks the permission to consume their queue."""

    def __init__(self, api_context: ApiContext, gate: Gate, bodies: BodyReader) -> None:
        self._api_context, self._gate, self._bodies = api_context, gate, bodies

    async def claim(self, call: Call, queues: Iterable[str]) -> ClaimedOrphan | None:
        """Claim one of these queues' orphans. Workers poll, so finding none costs no call to the leader."""
        context = self._api_context
        for name in queues:
            if (found := context.machine().find_orphan(call.caller.queue_key(name), context.log.now_ms())) is None:
                continue
            position, target, delivery = found
            if await self._gate.execute(call, ClaimOrphan(call.caller, name, position, is_done=False)) == Moved(1):
                read = self._bodies.read(target, [delivery], within_s=call.remaining_s())
                if rows := [row async for each in read for row in each.rows]:
                    return ClaimedOrphan(name, position, rows[0])
        return None

    async def finish(self, call: Call, queue: str, position: int) -> None:
        """Forget an orphan whose failure is stored."""
        await self._gate.execute(call, ClaimOrphan(call.caller, queue, position, is_done=True))
