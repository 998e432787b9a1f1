"""Cleans up after a member process that has died, so that its clients can recover at other members (S-13).

Locks (exclusive queues and consumers) expire slowly: a silent member may only be partitioned, and its clients then keep
using their locks for AMQP_LEADERLESS_S_MAX. Locks are released early only if the process is known to have exited.
"""

import asyncio
from contextlib import suppress
from typing import Final

from sybline import limits
from sybline.amqp.context import AmqpContext, Client
from sybline.amqp_codec import methods
from sybline.delivery.consumers import RENEW_S
from sybline.errors import SyblineError, Unreachable
from sybline.service.amqp_model import exchanges
from sybline.service.context import ApiContext
from sybline.state_machine.commands import Caller, CloseSession, KeepExchange, Unsubscribe
from sybline.state_machine.replies import Rejected
from sybline.state_machine.vhosts.names import QueueKey

_OVERDUE_MS: Final = 1000 * RENEW_S + 500
_RELEASED_AT_ONCE: Final = 50
_PROBE_S: Final = 1.0


def is_session_renewal_overdue(api_context: ApiContext, process: bytes) -> bool:
    """Return whether a member process is late with the periodic command that keeps its connections' sessions alive."""
    renewed_ms = api_context.machine().last_renewal_ms(process)
    return renewed_ms is not None and api_context.log.now_ms() - renewed_ms > _OVERDUE_MS


def release_locks_if_process_exited(context: AmqpContext, process: bytes) -> None:
    """Start a background task that releases a process's locks if it has exited, unless such a task is running."""

    async def release() -> None:
        if await _has_exited(context.api_context, context.machine().member_of_process(process)):
            await _release_locks(context.api_context, process)

    if process not in context.releasing:
        context.releasing[process] = asyncio.create_task(release())
        context.releasing[process].add_done_callback(lambda _: context.releasing.pop(process))


async def _has_exited(api_context: ApiContext, member: int | None) -> bool:
    """Return whether a member is disconnected from the leader, and its peer port refuses connections."""
    try:
        view = await api_context.log.ask_leader_membership(deadline_s=_PROBE_S)
        if lost := [each.info for each in view.members if each.info.id == member and not each.connected]:
            await api_context.log.identify(lost[0].address, deadline_s=_PROBE_S)
    except SyblineError as error:
        return isinstance(error, Unreachable) and isinstance(error.__cause__, ConnectionRefusedError)
    return False


async def _release_locks(api_context: ApiContext, process: bytes) -> None:
    queues = api_context.machine().exclusively_held_queues(process)
    with suppress(SyblineError):  # Without a leader, the rest is tried again or lapses.
        for at in range(0, len(queues), _RELEASED_AT_ONCE):
            await asyncio.gather(
                *(_release_lock(api_context, each, process) for each in queues[at : at + _RELEASED_AT_ONCE])
            )


async def _release_lock(api_context: ApiContext, queue: QueueKey, process: bytes) -> None:
    """Close the connection or consumer that holds a queue exclusively, as if it had expired."""
    holder, deadline_s = api_context.machine().exclusive_holder(queue), limits.CALL_DEADLINE_S_DEFAULT
    # A worker resumes its connection, whose jobs are still running (T-16).
    if not holder.endswith(process) or api_context.machine().is_worker_connection(holder):
        return
    if (
        connection := api_context.machine().connection_of(holder)
    ) is not None:  # This requeues its unacked messages first.
        await api_context.log.propose(
            CloseSession(Caller(connection.user, connection.session), is_broken=False), deadline_s=deadline_s
        )
    if holder in api_context.machine().subscribed_consumers(queue):
        await api_context.log.propose(Unsubscribe(queue, holder, 0), deadline_s=deadline_s)


async def release_locks_of_previous_processes(context: AmqpContext) -> None:
    """Release the locks left over from before this member restarted.

    Other members do not release them, because they see this member as alive.
    """
    api_context = context.api_context
    with suppress(SyblineError):  # They lapse instead.
        await api_context.log.barrier(deadline_s=limits.SUBSCRIPTION_MS / 1000)
        for process, member in _other_processes(context).items():
            if member == api_context.log.status().member:
                await _release_locks(api_context, process)


def _other_processes(context: AmqpContext) -> dict[bytes, int]:
    own = context.gate.multiplexer.scheduler.process
    return {process: member for process, member in context.machine().connected_processes().items() if process != own}


async def declare_exchange(client: Client, method: methods.ExchangeDeclare) -> methods.ExchangeDeclareOk:
    """Declare an exchange, and keep it from being auto-deleted with the queues of a dead member (R-9).

    A dead member's temporary queues are deleted only after a timeout. That late deletion could otherwise remove the
    last binding of an auto-delete exchange that a reconnected client has just redeclared.
    """
    while True:  # It repeats only if the exchange or the session has just ended.
        reply = await exchanges.declare_exchange(client, method)
        if not _may_be_auto_deleted(client, method.exchange):
            return reply
        if not isinstance(await client.propose(KeepExchange(client.login, method.exchange)), Rejected):
            return reply


def _may_be_auto_deleted(client: Client, exchange: str) -> bool:
    api_context = client.context.api_context
    lapsed_ms = api_context.log.now_ms() + limits.SUBSCRIPTION_MS
    if not client.vhost().may_auto_delete(exchange, lapsed_ms):
        return False
    view = api_context.log.membership()
    peers = {each.info.id for each in view.members if each.connected} - {view.member}
    others = _other_processes(client.context)
    return any(
        member not in peers or is_session_renewal_overdue(api_context, process) for process, member in others.items()
    )
