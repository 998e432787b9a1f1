"""Gives the sends of an application with `setup` their time limits, and their resends (ADR-0064, ADR-0065)."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any

import grpc

from sybline.celery.send_hook import unanswered_attempts
from sybline.client import job_failover
from sybline.client.base_broker import BaseBroker
from sybline.client.blocking import BlockingBroker
from sybline.client.connection import Connection
from sybline.client.errors import ClosedError, PublishError, UnavailableError, read_reason
from sybline.client.frame import Skipped
from sybline.client.job_failover import current_send
from sybline.client.loop_thread import supervisor
from sybline.client.publish_stream import timed_out
from sybline.client.resending import Resender
from sybline.errors import name_alarm_limit
from sybline.util.tasks import ignore


@contextmanager
def supervised(client: BlockingBroker) -> Iterator[None]:
    """Have the calls of a block end at the current send's deadline, and probe a member that is slow to respond."""
    if (send := current_send.get()) is None:
        yield
        return
    limit_s = send.limit_s(job_failover.SENDER_SILENCE_S)
    probe_at_s = monotonic() + limit_s / 3

    def supervise() -> float:
        nonlocal probe_at_s
        if monotonic() >= probe_at_s:
            probe_at_s = monotonic() + limit_s
            client._loop.start(partial(_probe_all, client._async_broker._connection, limit_s * 2 / 3), ignore)
        failure = client._async_broker._connection.status.last_failure
        send.alarm = "" if (named := name_alarm_limit(failure)) == failure else named
        return min(send.remaining_s(), job_failover.SENDER_TICK_S)

    send.remaining_s()
    token = supervisor.set(supervise)
    try:
        yield
    finally:
        supervisor.reset(token)


async def _probe_all(connection: Connection, timeout_s: float) -> None:
    with suppress(ClosedError):
        await asyncio.gather(
            *(_probe(connection, each, timeout_s) for each in connection.members.list_channels_in_use())
        )


async def _probe(connection: Connection, channel: Any, timeout_s: float) -> None:
    """End all calls to a member that cannot serve. The client repeats them on the next one."""
    who_am_i = channel.unary_unary("/sybline.v1.Accounts/WhoAmI", bytes, bytes)
    try:
        await who_am_i(b"", metadata=connection.login.metadata or (), timeout=timeout_s)
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED or read_reason(error) == "NO_LEADER":
            connection.members.leave_silent_member(channel)
            await channel.close()


def publish_once(client: BlockingBroker, key: str, body: bytes, **options: Any) -> Skipped | None:
    """Publish a message. If kombu's retry policy repeats a task after a timeout, resend its first attempt instead."""
    if (attempts := unanswered_attempts.get()) is None:
        return client.publish(key, body, **options)
    destination = options.get("exchange", ""), key
    if destination in attempts:
        try:
            return client._loop.run(_resend, client._async_broker, *attempts[destination])
        except PublishError:
            del attempts[destination]
            raise
    try:
        return client.publish(key, body, **options)
    except UnavailableError as error:
        if error in timed_out:
            attempts[destination] = error, body
        raise


async def _resend(broker: BaseBroker, error: UnavailableError, body: bytes) -> Skipped | None:
    return await Resender(broker._connection, broker._timeout, error).resend(body)
