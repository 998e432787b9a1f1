"""Says why the jobs of a queue wait, for GetQueue and ListQueues. Clients show these sentences, and add no reason."""

import heapq
from collections.abc import Sequence
from itertools import batched
from typing import Final

from sybline.client.job_views.queues import is_job_queue
from sybline.service.call import Call
from sybline.service.consumers import Workers
from sybline.service.member import MemberServices
from sybline.service.scans import GROUPS_PER_TURN, Scan
from sybline.service.validation import invalid
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.reads.waits import MAX_RUNNING, PAUSED, RATE_LIMIT, SUSPECTS, HeldGroup
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

_GROUPS_MAX: Final = 100
_OF_QUEUE: Final = {
    PAUSED: "The queue is paused.",
    MAX_RUNNING: "The queue may run only {} at a time.",
    RATE_LIMIT: "The queue is at its rate limit of {}.",
    SUSPECTS: "Jobs that may have killed their workers run one at a time.",
    "no_worker": "No worker takes jobs from this queue.",
    "busy": "All workers are busy.",
    "single_worker": "Only one worker may take jobs from this queue, and it is busy.",
}
_OF_GROUP: Final = {
    PAUSED: "is paused",
    MAX_RUNNING: "may run only {:,} at a time",
    RATE_LIMIT: "a rate limit of {}",
}


class WaitExplainer:
    """Fills `Queue.waits`."""

    def __init__(self, services: MemberServices) -> None:
        self._log, self._machine = services.api_context.log, services.api_context.machine
        self._gate, self._directory, self._scanner = services.gate, services.directory, services.scanner

    async def add_to_listing(self, call: Call, queues: Sequence[pb.Queue]) -> None:
        """Add what holds for whole queues. Each look at workers costs a call to the leader, so it skips what it can."""
        key = call.caller.queue_key
        wanted = {
            key(each.name): each
            for each in queues
            if not each.HasField("stream") and (is_job_queue(each) or each.counts.ready or each.counts.leased)
        }
        count_consumers = await self._directory.count_all_push_consumers(call)
        asked = [
            at for at, each in wanted.items() if is_job_queue(each) or each.counts.consumers or count_consumers(at)
        ]
        workers = await self._directory.count_workers(call, asked)
        for at, queue in wanted.items():
            self._add_queue_reasons(call, queue, workers.get(at, Workers()))

    async def add_to_queue(self, call: Call, queue: pb.Queue, request: pb.GetQueueRequest) -> None:
        """Add what holds for the whole queue, and for its groups."""
        if max(len(request.groups), request.groups_max) > _GROUPS_MAX:
            raise invalid("groups", "a request can explain at most {} groups", _GROUPS_MAX)
        if any(request.groups):
            await self._gate.authorize(call, Action.PEEK_QUEUE, (queue.name,))
        if queue.HasField("stream"):
            return
        scan = Scan(self._scanner, call, queue.name)
        may_peek = self._machine().decide(call.caller, PerformAction(Action.PEEK_QUEUE, (queue.name,))) is None
        workers = await self._directory.count_workers(call, [scan.key])
        names = {hash_group_name(each): each for each in request.groups if each}
        if request.groups_max and not request.groups:
            names, queue.waits.omitted_groups = await self._choose_groups(scan, queue, request.groups_max, may_peek)
        self._add_queue_reasons(call, queue, workers[scan.key])
        groups = {number: scan.machine().explain_group(scan.key, number, self._log.now_ms()) for number in names}
        for name, group in sorted((names[number] or each.name, each) for number, each in groups.items()):
            if name and (group.holds or request.groups):
                queue.waits.reasons.extend(_describe_group(name, group, may_peek=may_peek))

    async def _choose_groups(
        self, scan: Scan, queue: pb.Queue, most: int, may_peek: bool
    ) -> tuple[dict[int, str], int]:
        """Return the names of some held groups by hash, or "" for a paused one, and the number of the others."""
        paused, limited = scan.machine().paused_groups(scan.key), list[int]()
        hashes = scan.machine().group_hashes(scan.key) if queue.counts.blocked else []
        for some in batched(hashes, GROUPS_PER_TURN, strict=False):
            await self._scanner.wait_for_turn()
            limited += {*scan.machine().select_held_groups(scan.key, some, self._log.now_ms())} - paused
        # An order by size would name other groups at each poll.
        names = dict.fromkeys(heapq.nsmallest(most, paused), "")
        names |= await scan.name_groups(heapq.nsmallest(most - len(names) if may_peek else 0, limited))
        return names, len(paused) + len(limited) - len(names)

    def _add_queue_reasons(self, call: Call, queue: pb.Queue, workers: Workers) -> None:
        machine, key = self._machine(), call.caller.queue_key(queue.name)
        queue.waits.workers = workers.total
        if (deliverable := machine.ready_messages(key)) is None:  # It was deleted meanwhile.
            return
        holds = machine.list_holds(key, self._log.now_ms())
        for kind, limit, policy in holds:
            shown = format_count(limit, "job") if isinstance(limit, int) else limit
            queue.waits.reasons.add(kind=kind, text=_OF_QUEUE[kind].format(shown), policy=policy)
        is_busy = workers.is_full or (deliverable > workers.room and not holds)
        if queue.counts.ready and (is_busy or not workers.total):
            kind = "no_worker" if not workers.total else "single_worker" if machine.has_single_consumer(key) else "busy"
            queue.waits.reasons.add(kind=kind, text=_OF_QUEUE[kind])


def _describe_group(name: str, group: HeldGroup, *, may_peek: bool) -> list[pb.Wait]:
    subject = f"Tenant {name}"
    if may_peek and group.messages:
        subject += f" has {format_count(group.messages, 'job')}, and"
    if group.has_due and not group.holds:
        return [pb.Wait(kind="turn", text=f"{subject} no limit of its own holds them back.", group=name)]
    return [
        pb.Wait(kind=kind, text=f"{subject} {_OF_GROUP[kind].format(limit)}.", group=name, policy=policy)
        for kind, limit, policy in group.holds
        if may_peek or kind == PAUSED
    ]
