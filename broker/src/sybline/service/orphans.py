"""Hands a worker the jobs whose failure nobody has stored, for every adapter (N-13)."""

from collections.abc import Iterable
from typing import NamedTuple

from sybline.delivery.bodies import BodyReader
from sybline.delivery.rows import Row
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.state_machine.commands import ClaimOrphan
from sybline.state_machine.queues.dead_lettering.deaths import DISCARDED
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.replies import Delivery, Moved
from sybline.util.error_texts import split_error


class ClaimedOrphan(NamedTuple):
    """A job whose failure the caller must store."""

    queue: str
    position: int
    row: Row
    cause: str  # See `CAUSE_HEADER`.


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
            position, target, letter = found
            if await self._gate.execute(call, ClaimOrphan(call.caller, name, position, is_done=False)) == Moved(1):
                delivery = Delivery(letter.position, 1, letter.size_bytes, 0, 0)
                read = self._bodies.read(target, [delivery], within_s=call.remaining_s())
                if rows := [row async for each in read for row in each.rows]:
                    return ClaimedOrphan(name, position, rows[0], _read_cause(letter))
        return None

    async def finish(self, call: Call, queue: str, position: int, *, is_stored: bool = True) -> None:
        """Forget an orphan whose failure is stored, or have it offered again."""
        command = ClaimOrphan(call.caller, queue, position, is_done=True, is_released=not is_stored)
        await self._gate.execute(call, command)


def _read_cause(letter: PeekedMessage) -> str:
    is_rejected = letter.dead_letter_info is not None and letter.dead_letter_info.reason == DISCARDED
    return (split_error(letter.error)[0] or "No details") if is_rejected else ""
