"""Hands a worker the jobs whose failure or cancellation nobody has stored, for every adapter (N-13)."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from sybline.delivery.bodies import BodyReader
from sybline.delivery.rows import Row
from sybline.jobs.cancelling import format_cause
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.state_machine.commands import ClaimCancelled, ClaimOrphan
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

    async def claim(self, call: Call, queues: Iterable[str], most: int = 1) -> list[ClaimedOrphan]:
        """Claim a failed orphan of these queues, or up to `most` cancelled ones.

        Workers poll, so finding none costs no call to the leader.
        """
        for name in queues:
            if claimed := await self._claim_failed(call, name) or await self._claim_cancelled(call, name, most):
                return claimed
        return []

    async def _claim_failed(self, call: Call, name: str) -> list[ClaimedOrphan]:
        context = self._api_context
        if (found := context.machine().find_orphan(call.caller.queue_key(name), context.log.now_ms())) is None:
            return []
        position, target, letter = found
        if await self._gate.execute(call, ClaimOrphan(call.caller, name, position, is_done=False)) != Moved(1):
            return []
        delivery = Delivery(letter.position, 1, letter.size_bytes, 0, 0)
        read = self._bodies.read(target, [delivery], within_s=call.remaining_s())
        return [ClaimedOrphan(name, position, row, _read_cause(letter)) async for each in read for row in each.rows]

    async def _claim_cancelled(self, call: Call, name: str, most: int) -> list[ClaimedOrphan]:
        context, queue = self._api_context, call.caller.queue_key(name)
        listed = context.machine().find_cancelled_orphans(queue, context.log.now_ms(), most)
        found = {each.position: each for each in listed}
        claim = ClaimCancelled(call.caller, name, tuple(found), "claim")
        if not found or await self._gate.execute(call, claim) == Moved(0):
            return []
        deliveries = [Delivery(each.position, 1, each.size_bytes, 0, 0) for each in found.values()]
        return [
            ClaimedOrphan(name, row.position, row, format_cause(found[row.position].by))
            async for each in self._bodies.read(queue, deliveries, within_s=call.remaining_s())
            for row in each.rows
        ]

    async def finish(self, call: Call, queue: str, positions: Collection[int], *, is_stored: bool = True) -> None:
        """Forget orphans whose results are stored, or have them offered again."""
        machine, key = self._api_context.machine(), call.caller.queue_key(queue)
        if cancelled := tuple(each for each in positions if machine.has_cancelled_orphan(key, each)):
            ending = ClaimCancelled(call.caller, queue, cancelled, "done" if is_stored else "release")
            await self._gate.execute(call, ending)
        for position in set(positions).difference(cancelled):
            command = ClaimOrphan(call.caller, queue, position, is_done=True, is_released=not is_stored)
            await self._gate.execute(call, command)


def _read_cause(letter: PeekedMessage) -> str:
    is_rejected = letter.dead_letter_info is not None and letter.dead_letter_info.reason == DISCARDED
    return (split_error(letter.error)[0] or "No details") if is_rejected else ""
