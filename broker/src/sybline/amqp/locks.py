"""Delays a method that conflicts with an exclusive queue or consumer on a member that may be dead (S-13).

A client whose member has died reconnects at once, while its previous connection still holds its exclusive queues and
consumers (locks). Most clients give up at the first error, so the method waits until the lock has expired, or until its
member proves to be alive or to have exited. The caller then checks the lock as usual.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final, NamedTuple

from sybline import limits
from sybline.amqp import dead_members
from sybline.amqp.context import Client
from sybline.errors import SyblineError
from sybline.state_machine.commands import TakeOverQueue
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.vhosts.names import QueueKey, name_of

_POLL_S: Final = 0.2
_PROBES: Final = 3  # A member that has not answered a heartbeat by then is judged by its next renewal.
_HOLD_S_MAX: Final = 2 * limits.SUBSCRIPTION_MS / 1000  # An election delays the lapse.


class _LockHolder(NamedTuple):
    """The member process that serves the client holding an exclusive queue or consumer."""

    process: bytes
    member: int | None


async def wait_for_stale_exclusive_lock(client: Client, queue: QueueKey) -> None:
    """Wait while a queue is exclusive to a connection that may be dead, or that has ended and is being cleaned up."""

    async def find_holders() -> Collection[_LockHolder]:
        owner = client.machine().owning_connection(queue)
        return _holders_of(client, (owner,) if owner else ())

    owner = client.machine().owning_connection(queue)
    if owner != client.login.consumer and client.machine().are_of_one_worker(client.login.consumer, owner):
        await take_over_queue(client, queue, owner)
    await _wait_for_release(client, queue, find_holders)
    with suppress(TimeoutError):
        async with asyncio.timeout(_HOLD_S_MAX):
            while client.machine().has_owner_disconnected(queue):  # noqa: ASYNC110 - the state has no notification
                await asyncio.sleep(_POLL_S)


async def take_over_queue(client: Client, queue: QueueKey, former: bytes) -> None:
    """Take an exclusive queue from another connection of the same worker (T-16). The caller then checks the lock."""
    await client.propose(TakeOverQueue(client.login, name_of(queue), former))


async def wait_for_stale_consumer_locks(client: Client, queue: QueueKey, *, is_exclusive: bool) -> None:
    """Wait while possibly dead consumers block a new one, because either they or the new one are exclusive."""

    async def find_holders() -> Collection[_LockHolder]:
        machine = client.machine()
        if not (is_exclusive or machine.has_exclusive_consumer(queue)):
            return ()
        if subscribed := machine.subscribed_consumers(queue):
            return _holders_of(client, subscribed)
        streams = await client.context.directory.sample_remote_push_consumers(client.new_call(), queue)
        return {_LockHolder(each.consumer[-PROCESS_BYTES:], each.member) for each in streams}

    await _wait_for_release(client, queue, find_holders)


def _holders_of(client: Client, sessions: Collection[bytes]) -> Collection[_LockHolder]:
    processes = {each[-PROCESS_BYTES:] for each in sessions}
    return [_LockHolder(each, client.machine().member_of_process(each)) for each in processes]


async def _wait_for_release(
    client: Client, queue: QueueKey, find_holders: Callable[[], Awaitable[Collection[_LockHolder]]]
) -> None:
    holders = await find_holders()
    if not holders or any(each.process == client.context.gate.multiplexer.scheduler.process for each in holders):
        return
    renewals = {each.process: client.machine().last_renewal_ms(each.process) for each in holders}
    if await _leader_reaches_any_holder(client, holders):
        return
    with suppress(TimeoutError):
        async with asyncio.timeout(_HOLD_S_MAX):
            while (holders := await find_holders()) and all(each.process in renewals for each in holders):
                if any(client.machine().last_renewal_ms(each) not in (None, last) for each, last in renewals.items()):
                    return
                if holder := client.machine().exclusive_holder(queue):
                    dead_members.release_locks_if_process_exited(client.context, holder[-PROCESS_BYTES:])
                await asyncio.sleep(_POLL_S)


async def _leader_reaches_any_holder(client: Client, holders: Collection[_LockHolder]) -> bool:
    """Return whether the leader gets a fresh heartbeat from the member of any lock holder.

    A heartbeat does not show whether the member has restarted since the lock was taken. So holders are ignored if a
    restart is likely: they were on this member, or their session renewal is overdue.
    """
    log, now_s = client.context.api_context.log, client.context.api_context.clock.monotonic_s
    members = {
        each.member
        for each in holders
        if not dead_members.is_session_renewal_overdue(client.context.api_context, each.process)
    } - {
        None,
        log.status().member,
    }
    began_s = now_s()
    with suppress(SyblineError):  # The renewals decide instead.
        for _ in range(_PROBES if members else 0):
            elapsed_s = now_s() - began_s
            view = await log.ask_leader_membership(deadline_s=limits.LEADER_WAIT_S)
            ages_s = [each.heard_age_s for each in view.members if each.info.id in members and each.connected]
            if view.member in members or any(each <= elapsed_s for each in ages_s):
                return True
            await asyncio.sleep(_POLL_S)
    return False
