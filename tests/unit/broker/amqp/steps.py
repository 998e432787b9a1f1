"""Steps and observations that the behaviour tests of the AMQP listener share."""

import asyncio
from collections.abc import Callable
from typing import Any

from sybline import limits
from sybline.state_machine.commands import AnyCommand, RenewAll, RenewSubscriptions
from tests.support.amqp import Amqp, Channel, Method
from tests.support.waiting import wait_for

# A failed attempt takes a message out of the queue. A lost consumer does that only with a dead-letter exchange (N-3).
ONE_ATTEMPT = {"x-delivery-limit": 0, "x-dead-letter-exchange": "amq.fanout"}
_STEP_S = limits.SUBSCRIPTION_MS / 1000 - 1  # Longer steps of the clock would end the member's connections.


async def until(condition: Callable[[], object]) -> None:
    await wait_for(condition, what=f"the condition in line {condition.__code__.co_firstlineno}", poll_s=0.001)


def counts(member: Amqp, queue: str = "q") -> tuple[int, int] | None:
    """Return the ready and the leased messages of a queue, or None if it does not exist."""
    found = member.api.log.machine.queue(queue)
    return None if found is None else (found.ready, found.leased)


def proposed[C](member: Amqp, kind: type[C]) -> list[C]:
    return [each for each in member.api.log.proposed if isinstance(each, kind)]


def writes(member: Amqp) -> list[AnyCommand]:
    """Return what the member has proposed, without its periodic renewals."""
    return [each for each in member.api.log.proposed if not isinstance(each, RenewAll | RenewSubscriptions)]


def ending(method: Method) -> tuple[str, int]:
    """Return what a close has closed, and its reply code."""
    return method.name.removesuffix(".close"), method["reply_code"]


async def with_queue(member: Amqp, *bodies: bytes, queue: str = "q", **declared: Any) -> Channel:
    """Return a channel of a new connection that has declared a queue and stored messages in it."""
    channel = await member.channel()
    await fill(channel, queue, *bodies, **declared)
    return channel


async def fill(channel: Channel, queue: str, *bodies: bytes, **declared: Any) -> None:
    await channel.call("queue.declare", queue=queue, **declared)
    for body in bodies:
        channel.publish(queue, body)
    await settle(channel)


async def settle(channel: Channel) -> None:
    """Return once the channel's earlier publishes and acks are committed."""
    await channel.call("channel.flow", active=True)


async def ping(channel: Channel) -> None:
    """Return once the member has read all that was sent, and the client all that the member has sent until then."""
    for _ in range(2):  # The first reply may precede what the same read has caused.
        await channel.client.channel()


async def take(channel: Channel, count: int) -> list[Method]:
    return [await channel.receive() for _ in range(count)]


async def drain(channel: Channel, queue: str = "q") -> list[bytes]:
    """Remove and return the ready messages of a queue."""
    bodies = []
    while (reply := await channel.call("basic.get", queue=queue, no_ack=True)).name == "basic.getok":
        bodies.append(reply.body)
    return bodies


async def confirms(channel: Channel, count: int) -> list[str]:
    """Return "ack" or "nack" for each of a channel's first messages. None may be confirmed twice or out of order."""
    outcomes: list[str] = []
    while len(outcomes) < count:
        reply = await channel.receive()
        covered = reply["delivery_tag"] - len(outcomes)
        assert covered == 1 or (covered > 1 and reply["multiple"]), reply
        outcomes += [reply.name.removeprefix("basic.")] * covered
    return outcomes


def renew(member: Amqp) -> None:
    """Do now what the member does every few seconds."""
    consumers = member.context.gate.consumers
    if consumers._timer is not None:
        consumers._timer.cancel()
        consumers._renew()


async def pass_time(member: Amqp, seconds: float) -> None:
    """Advance the clock, while the member renews its leases and connections."""
    while seconds > 0:
        renew(member)
        for _ in range(5):  # The renewals are applied within these turns of the loop.
            await asyncio.sleep(0)
        member.api.log.advance(min(seconds, _STEP_S))
        seconds -= _STEP_S


def leftovers(member: Amqp) -> dict[str, object]:
    """Return what the member still holds for AMQP clients."""
    context, machine = member.context, member.api.log.machine
    consumers, in_flight = context.gate.consumers, context.api_context.in_flight
    process = context.gate.multiplexer.scheduler.process
    tasks = asyncio.all_tasks() - {member.server._following}  # That one lives as long as the listener.
    held = {
        "connections": member.server.count().connections,
        "consumers": consumers._open,
        "demands": context.gate.multiplexer.scheduler._demands,
        "logins": consumers._connected,
        "listed": context.directory._streams,
        "watchers": context.queue_watchers,
        "sessions": [each for each in machine.sessions() if each.consumer.endswith(process)],
        "subscriptions": [each for each in machine.subscriptions_of_process(process).values() if not each[1]],
        "memory": [
            each._held for each in (in_flight.receiving, in_flight.replicating, in_flight.sending) if each._held
        ],
        "tasks": [each for each in tasks if "sybline/amqp/" in each.get_coro().cr_code.co_filename],
    }
    return {name: value for name, value in held.items() if value}
