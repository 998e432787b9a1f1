"""An exclusive lock held through another member fails a method only while that member is alive."""

import asyncio
import math
from typing import Any

import pytest

from sybline.amqp import dead_members, locks
from sybline.delivery.consumer_reports import ConsumerInfo, encode_count_note, encode_report_notes
from sybline.errors import Unreachable
from sybline.state_machine.commands import (
    AddBinding,
    Caller,
    ConnectionInfo,
    DeclareExchange,
    DeclareQueue,
    KeepExchange,
    OpenSession,
    RenewSubscriptions,
    Subscribe,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from tests.support.amqp import Amqp, Channel, Method
from tests.support.cluster import ADMIN
from tests.unit.broker.amqp.steps import ending, pass_time, ping, proposed, until, with_queue

PROCESS = b"process2"
LOGIN, CONSUMER = Caller(ADMIN, b"login   " + PROCESS), b"consumer" + PROCESS
OWN_QUEUE = DeclareQueue(LOGIN, "own", "own", 10, 0, False, features=QueueFeatures(exclusive=True))
# For each kind of lock, the method that meets it and its error.
LOCKS: dict[str, tuple[str, dict[str, Any], int]] = {
    "queue": ("queue.declare", {"queue": "own", "exclusive": True}, 405),
    "sole": ("basic.consume", {"queue": "q"}, 403),
    "two soles": ("basic.consume", {"queue": "q", "exclusive": True}, 403),
    "shared": ("basic.consume", {"queue": "q", "exclusive": True}, 403),
}


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locks, "_POLL_S", 0.001)


def connect_at(member: Amqp, at: int) -> None:
    epoch, info = member.api.log.machine.credential(ADMIN).epoch, ConnectionInfo("amqp", "", "", at)
    member.api.log.apply(OpenSession(ADMIN, epoch, LOGIN.consumer, LOGIN.consumer, 10**9, b"", info))


async def send_conflicting_method(member: Amqp, lock: str, *, at: int = 2) -> Channel:
    """Lock a queue from another process, and send a method that conflicts with the lock."""
    channel, log = await with_queue(member), member.api.log
    connect_at(member, at)
    if lock == "queue":
        log.apply(OWN_QUEUE)
    elif lock == "shared":
        for note in encode_report_notes([ConsumerInfo("q", CONSUMER, ADMIN, "", at, True, 1)]):
            member.context.api_context.polls.on_note(note)
        log.leaders_answer = member.context.api_context.polls.on_note
    else:
        log.apply(Subscribe(LOGIN, "q", CONSUMER, "", is_sole=True))
    channel.send(LOCKS[lock][0], **LOCKS[lock][1])
    return channel


async def held_until(member: Amqp, channel: Channel, event) -> Method:
    await asyncio.sleep(20 * locks._POLL_S)
    await ping(channel)
    assert not channel.inbox
    await event()
    return await channel.receive()


@pytest.mark.parametrize("lock", LOCKS)
async def test_declare_or_consume_closes_the_channel_on_an_exclusivity_conflict_with_a_client_of_a_live_member(
    member: Amqp, lock: str
) -> None:
    member.api.log.heard_ages_s[2] = 0.0
    assert ending(await (await send_conflicting_method(member, lock)).receive()) == ("channel", LOCKS[lock][2])


@pytest.mark.parametrize("lock", LOCKS)
async def test_declare_or_consume_succeeds_once_the_exclusive_lock_of_a_dead_member_expires(
    member: Amqp, lock: str
) -> None:
    member.api.log.heard_ages_s[2] = math.inf
    reply = await held_until(member, await send_conflicting_method(member, lock), lambda: pass_time(member, 16))
    assert reply.name == f"{LOCKS[lock][0]}ok"


@pytest.mark.parametrize("lock", LOCKS)
async def test_method_waiting_for_an_exclusive_lock_to_expire_fails_when_the_owner_renews_the_lock(
    member: Amqp, lock: str
) -> None:
    async def renew() -> None:
        await pass_time(member, 1)
        member.api.log.apply(RenewSubscriptions(PROCESS))

    assert ending(await held_until(member, await send_conflicting_method(member, lock), renew)) == (
        "channel",
        LOCKS[lock][2],
    )


async def test_queue_declare_waits_for_expiry_of_an_exclusive_lock_from_before_a_restart(member: Amqp) -> None:
    channel = await send_conflicting_method(member, "queue", at=member.api.log.status().member)
    assert (await held_until(member, channel, lambda: pass_time(member, 16))).name == "queue.declareok"


def refuse_peer_connections(member: Amqp, monkeypatch: pytest.MonkeyPatch) -> None:
    async def identify(address: str, *, deadline_s: float) -> None:
        raise Unreachable(address) from ConnectionRefusedError()

    monkeypatch.setattr(member.api.log, "identify", identify)


@pytest.mark.parametrize("lock", ["queue", "sole", "two soles"])
async def test_exclusive_lock_of_a_dead_member_is_released_once_the_leader_detects_the_disconnect(
    member: Amqp, lock, monkeypatch
) -> None:
    async def disconnect() -> None:
        member.api.log.heard_ages_s[2] = math.inf

    refuse_peer_connections(member, monkeypatch)
    assert (
        await held_until(member, await send_conflicting_method(member, lock), disconnect)
    ).name == f"{LOCKS[lock][0]}ok"


async def test_idle_exclusive_consumer_of_a_dead_member_is_removed_with_its_connection(
    member: Amqp, monkeypatch
) -> None:
    member.api.log.heard_ages_s[2] = math.inf
    refuse_peer_connections(member, monkeypatch)
    channel = await send_conflicting_method(member, "queue")
    member.api.log.apply(Subscribe(LOGIN, "q", CONSUMER, "", is_sole=True))
    assert (await channel.receive()).name == "queue.declareok"
    await channel.call("basic.consume", queue="q", exclusive=True)


@pytest.mark.parametrize(("at", "is_released"), [(1, True), (2, False)])
async def test_restarted_member_releases_only_exclusive_locks_of_its_previous_process(
    member: Amqp, at: int, is_released: bool
) -> None:
    connect_at(member, at)
    member.api.log.apply(OWN_QUEUE)
    await dead_members.release_locks_of_previous_processes(member.context)
    assert (member.api.log.machine.exclusive_holder("own") != LOGIN.consumer) == is_released


async def redeclare_exchanges(member: Amqp) -> Channel:
    """Repeat the declarations of another process, whose exclusive queue keeps two auto-delete exchanges alive."""
    log, channel = member.api.log, await member.channel()
    connect_at(member, 2)
    log.apply(OWN_QUEUE)
    for name, destination in (("inner", "own"), ("outer", "inner")):
        log.apply(DeclareExchange(LOGIN, name, "direct", auto_delete=True))
        log.apply(AddBinding(LOGIN, name, "", destination, to_exchange=name == "outer"))
    for _ in range(2):
        await channel.call("exchange.declare", exchange="outer", auto_delete=True)
    return channel


async def test_redeclared_auto_delete_exchange_survives_the_cleanup_of_a_dead_members_connection(member: Amqp) -> None:
    member.api.log.heard_ages_s[2] = math.inf
    channel, names = await redeclare_exchanges(member), member.api.log.machine.vhost(0).exchange_names
    await pass_time(member, 16)
    assert (list(names()), len(proposed(member, KeepExchange))) == (["outer"], 1)
    await channel.call("queue.declare", queue="own", exclusive=True)
    await channel.call("queue.bind", queue="own", exchange="outer")
    await channel.call("queue.delete", queue="own")
    assert not names()


async def test_redeclaring_an_auto_delete_exchange_needs_no_log_entry_to_keep_it_if_all_members_are_alive(
    member: Amqp,
) -> None:
    await redeclare_exchanges(member)
    assert not proposed(member, KeepExchange)


@pytest.mark.slow
async def test_reported_consumer_count_excludes_exclusive_consumers_and_stopping_members(member: Amqp) -> None:
    def count(queue: str) -> int:
        return int.from_bytes(member.context.api_context.polls.on_note(encode_count_note(queue, 2)))

    await (await with_queue(member, queue="sole")).call("basic.consume", queue="sole", exclusive=True)
    await (await with_queue(member)).call("basic.consume", queue="q")
    await until(lambda: count("q"))
    assert not count("sole")
    await member.context.directory.report_all_closed()
    assert not count("q")
