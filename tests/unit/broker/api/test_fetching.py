"""GetMessages through the API (L-1, L-2, Q-8, N-6, A-5, Z-3)."""

import asyncio

import pytest

from sybline import limits
from sybline.api import fetching
from sybline.api.convert import MessageIds
from sybline.delivery.polls import encode_poll_note, encode_poll_query_note, has_other_poller
from sybline.errors import NoLeader
from sybline.state_machine.commands import (
    AnyCommand,
    AssignRole,
    DeclareQueue,
    DeleteQueue,
    LeaseMessages,
    Nack,
    SetQueueAccess,
    UnassignRole,
)
from sybline.state_machine.replies import AnyReply
from sybline.v1 import mq_pb2
from tests.support.api_server import CLUSTER_ID, Api
from tests.support.client import Client
from tests.support.raw_grpc import raw_unary, unfinished_calls
from tests.support.refusals import refused
from tests.support.replicas import batch
from tests.support.tenants import put_policy
from tests.support.waiting import HANG_S, wait_for

GET_MESSAGES = "/MQ.MQEndpoints/GetMessages"
ECHO = ("grpc-accept-encoding", "identity, deflate, gzip")
LONG_MS = int(limits.CALL_DEADLINE_S_MAX * 1000)


@pytest.fixture
async def queue(client: Client) -> str:
    await client.create_queue("q")
    return "q"


def checkouts(api: Api) -> list[LeaseMessages]:
    return [command for command in api.log.proposed if isinstance(command, LeaseMessages)]


async def test_messages_are_fetched_in_order_with_ascending_ids_that_share_a_cluster_prefix(
    client: Client, queue: str
) -> None:
    await client.publish(queue, b"a")
    await client.publish_batch([(queue, b"bb"), (queue, b"c")])
    got = await client.fetch(queue)
    assert [body for _, body in got] == [b"a", b"bb", b"c"]
    ids = [message_id for message_id, _ in got]
    assert {message_id[:8] for message_id in ids} == {MessageIds(CLUSTER_ID).tag}
    assert ids == sorted(ids)


async def test_fetch_returns_at_most_the_requested_amount_and_the_next_fetch_gets_the_rest(
    client: Client, queue: str
) -> None:
    await client.publish_batch([(queue, b"a"), (queue, b"b"), (queue, b"c")])
    first = await client.fetch(queue, 2)
    assert [body for _, body in first] == [b"a", b"b"]
    second = await client.fetch(queue, 2)
    assert [body for _, body in second] == [b"c"]
    assert await client.fetch(queue, 3, repeated=True) == [*first, *second]


async def test_fetch_retry_header_rejects_values_other_than_true(client: Client, queue: str) -> None:
    request = mq_pb2.RequestMessageData(queueName=queue, amount=1)
    with refused("INVALID_ARGUMENT", "syb-repeated must be true, or left out"):
        await client.call("GetMessages", request, more=(("syb-repeated", "yes"),))


async def test_messages_are_requeued_if_the_fetch_is_cancelled_before_its_response(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    await client.publish_batch([(queue, b"a"), (queue, b"b")])
    api.log.released.clear()
    fetch = asyncio.create_task(client.fetch(queue))
    await wait_for(lambda: checkouts(api), what="the fetch in the log")
    fetch.cancel()
    await wait_for(lambda: api.metrics.handled[GET_MESSAGES, "CANCELLED"], what="the end of the call")
    api.log.released.set()
    await wait_for(lambda: isinstance(api.log.proposed[-1], Nack), what="the return")
    assert [body for _, body in await other.fetch(queue)] == [b"a", b"b"]
    stats = api.log.machine.queue(queue)
    assert stats is not None
    assert stats.counters.dead_lettered == {}


async def test_fetch_amount_is_capped_at_ten_thousand(api: Api, client: Client, queue: str) -> None:
    await client.publish(queue, b"a")
    await client.fetch(queue, (1 << 32) - 1)
    assert checkouts(api)[0].amount == limits.FETCH_AMOUNT_MAX


async def test_workers_that_share_a_login_handle_each_message_once(client: Client, queue: str) -> None:
    sent = [b"job %d" % number for number in range(40)]
    await client.publish_batch([(queue, body) for body in sent])
    handled: list[bytes] = []

    async def work() -> None:
        while fetched := await client.fetch(queue, 10):
            for message_id, body in fetched:
                handled.append(body)
                await client.ack(queue, message_id)

    await asyncio.gather(*(work() for _ in range(4)))
    assert sorted(handled) == sorted(sent)


# --- nothing to fetch ---
async def test_a_fetch_from_an_empty_queue_writes_no_log_entry(api: Api, client: Client, queue: str) -> None:
    before, barriers = len(api.log.proposed), api.log.barriers
    for _ in range(3):
        assert await client.fetch(queue) == []
    assert len(api.log.proposed) == before
    assert api.log.barriers == barriers + 3, "but each time the leader said so"


async def test_fetch_sees_a_message_just_published_at_another_member(api: Api, client: Client, queue: str) -> None:
    api.log.commit_elsewhere(batch(api.admin, (queue, b"a")))
    assert [body for _, body in await client.fetch(queue)] == [b"a"]


async def test_fetch_sees_a_queue_just_created_or_deleted_at_another_member(
    api: Api, client: Client, queue: str
) -> None:
    with refused("NOT_FOUND", "queue does not exist: 'new'"):
        await client.fetch("new")
    api.log.commit_elsewhere(DeclareQueue(api.admin, "new", "new", 10, 1, False))
    assert await client.fetch("new") == []
    api.log.commit_elsewhere(DeleteQueue(api.admin, queue))
    with refused("NOT_FOUND", f"queue does not exist: '{queue}'"):
        await client.fetch(queue)


async def test_a_fetch_from_an_empty_queue_is_unavailable_without_a_leader(
    api: Api, client: Client, queue: str
) -> None:
    api.log.error = NoLeader("none")
    with refused("UNAVAILABLE", "cannot communicate with non-leader nodes"):
        await client.fetch(queue)


# --- rights ---
async def test_permission_revoked_at_another_member_applies_immediately(api: Api, client: Client, queue: str) -> None:
    await api.add_user("ann", "CONSUMER")
    async with api.client("ann") as ann:
        assert await ann.fetch(queue) == []
        api.log.commit_elsewhere(UnassignRole(api.admin, "ann", "CONSUMER"))
        with refused("PERMISSION_DENIED", "perform action GetMessages on 'q'"):
            await ann.fetch(queue)
        api.log.commit_elsewhere(AssignRole(api.admin, "ann", "CONSUMER"))
        assert await ann.fetch(queue) == []


async def test_denied_fetch_does_not_reveal_whether_the_queue_exists(api: Api, queue: str) -> None:
    await api.add_user("ann")
    async with api.client("ann") as ann:
        texts = []
        for name in (queue, "no-such-queue"):
            with refused("PERMISSION_DENIED") as info:
                await ann.fetch(name)
            texts.append((info.value.details() or "").replace(name, "…"))
        assert texts[0] == texts[1]


@pytest.mark.parametrize("bodies", [[], [b"a"]])
async def test_fetch_enforces_the_queue_access_list_even_if_the_queue_is_empty(
    api: Api, client: Client, queue: str, bodies: list[bytes]
) -> None:
    await api.add_user("ann", "CONSUMER")
    for body in bodies:
        await client.publish(queue, body)
    async with api.client("ann") as ann:
        api.log.apply(SetQueueAccess(api.admin, queue, (), ("bob",)))
        with refused("PERMISSION_DENIED", "perform action GetMessages on 'q'"):
            await ann.fetch(queue)
        api.log.apply(SetQueueAccess(api.admin, queue, (), ("ann",)))
        assert [body for _, body in await ann.fetch(queue)] == bodies


# --- who polls ---
async def test_fetch_at_the_leader_records_the_polling_consumer_locally_without_a_peer_message(
    api: Api, client: Client, queue: str
) -> None:
    await client.fetch(queue)
    assert api.polls.has_other_recent_poller(queue, b"another session.")
    assert api.log.notes == []


async def test_follower_reports_a_polling_consumer_to_the_leader_at_most_once_per_interval(
    api: Api, client: Client, queue: str
) -> None:
    api.log.is_leader = False
    consumer = api.log.proposed[-1].caller.consumer
    note = encode_poll_note(queue, consumer)
    await client.publish(queue, b"a")
    for _ in range(3):
        await client.fetch(queue)
    assert api.log.notes.count(note) == 1
    api.clock.now_s += limits.POLL_REPORT_MS / 1000
    await client.fetch(queue)
    assert api.log.notes.count(note) == 2


async def test_fetch_from_an_unknown_queue_registers_no_polling_consumer(api: Api, client: Client) -> None:
    with refused("NOT_FOUND"):
        await client.fetch("no-such-queue")
    assert len(api.polls) == 0


async def test_nacked_message_is_redelivered_to_the_same_polling_consumer_only_if_there_is_no_other(
    client: Client, other: Client, queue: str
) -> None:
    await client.publish(queue, b"a")
    [(message_id, _)] = await client.fetch(queue)
    await client.nack(queue, message_id)
    assert await client.fetch(queue) == [(message_id, b"a")]
    assert await other.fetch(queue) == []
    await client.nack(queue, message_id)
    assert await client.fetch(queue) == []
    assert await other.fetch(queue) == [(message_id, b"a")]


async def test_polling_after_nacking_all_messages_writes_no_log_entries(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    await client.publish(queue, b"a")
    [(message_id, _)] = await client.fetch(queue)
    assert await other.fetch(queue) == []
    api.clock.now_s += 0.5
    await client.nack(queue, message_id)
    before = len(api.log.proposed)
    api.clock.now_s += 0.9 * limits.AVOID_NACKER_MS / 1000
    for _ in range(3):
        assert await client.fetch(queue) == []
    assert len(api.log.proposed) == before
    api.clock.now_s += 0.1 * limits.AVOID_NACKER_MS / 1000
    assert await client.fetch(queue) == [(message_id, b"a")]


async def test_nack_at_a_follower_asks_the_leader_whether_other_consumers_poll_the_queue(
    api: Api, client: Client, queue: str
) -> None:
    await client.publish(queue, b"a")
    [(message_id, _)] = await client.fetch(queue)
    consumer = api.log.proposed[-1].caller.consumer
    api.log.is_leader = False
    api.log.leaders_answer = api.polls.on_note
    api.polls.record_poll(queue, b"another session.")
    assert has_other_poller(api.polls.on_note(encode_poll_query_note(queue, consumer)))
    await client.nack(queue, message_id)
    assert encode_poll_query_note(queue, consumer) in api.log.notes
    assert await client.fetch(queue) == []


# --- answers ---
async def test_responses_stay_uncompressed_if_the_client_echoes_the_accepted_encodings(
    client: Client, queue: str
) -> None:
    await client.publish(queue, bytes(20_000))
    request = mq_pb2.RequestMessageData(queueName=queue, amount=1).SerializeToString()
    answer = await raw_unary(client.address, GET_MESSAGES, request, [*client.metadata, ECHO, ECHO])
    assert not answer.is_compressed
    assert mq_pb2.MessageCollection.FromString(answer.message).messages[0].data == bytes(20_000)


async def test_response_is_filled_exactly_up_to_the_size_limit(client: Client, queue: str) -> None:
    """Two messages that fill 4,194,304 encoded bytes; a third of one byte finds no room."""
    answer = mq_pb2.MessageCollection()
    size = 2_000_000
    answer.messages.add(id=bytes(16), data=bytes(size))
    rest = limits.MESSAGE_BYTES_MAX - answer.ByteSize()
    second = mq_pb2.MessageCollection()
    second.messages.add(id=bytes(16), data=bytes(rest))
    bodies = [bytes(size), bytes(rest - (second.ByteSize() - rest)), b"x"]
    for body in bodies:
        await client.publish(queue, body)
    request = mq_pb2.RequestMessageData(queueName=queue, amount=10).SerializeToString()
    call = client.channel.unary_unary(GET_MESSAGES)
    raw = await call(request, metadata=client.metadata, timeout=60)
    assert len(raw) == limits.MESSAGE_BYTES_MAX
    fetched = mq_pb2.MessageCollection.FromString(raw).messages
    assert [message.data for message in fetched] == bodies[:2]
    await client.batch_ack(queue, [message.id for message in fetched])
    assert [body for _, body in await client.fetch(queue)] == [b"x"]


async def test_fetch_returns_fewer_messages_to_stay_within_the_response_size_limit(client: Client, queue: str) -> None:
    for number in range(6):
        await client.publish(queue, bytes([number]) * 1_000_000)
    seen: list[int] = []
    while got := await client.fetch(queue, 6):
        assert len(got) >= min(3, 6 - len(seen))
        assert await client.fetch(queue, len(got), repeated=True) == got
        await client.batch_ack(queue, [message_id for message_id, _ in got])
        seen += [body[0] for _, body in got]
    assert seen == list(range(6))


@pytest.mark.slow
async def test_fetch_of_a_message_whose_body_is_missing_is_unavailable(api: Api, client: Client, queue: str) -> None:
    for body in (b"a", b"b"):
        await client.publish(queue, body)
    api.log.drop(api.log.status().applied_index)
    with refused("UNAVAILABLE", "is damaged"):
        await client.fetch(queue)


async def test_fetch_times_out_when_the_disk_hangs(
    api: Api, client: Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.publish(queue, b"a")
    propose = api.log.propose

    async def propose_slowly(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        monkeypatch.setattr(api.log, "propose", propose)
        api.clock.now_s += deadline_s - 0.1  # the rest is for the disk
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(api.log, "propose", propose_slowly)
    api.log.disk_answers.clear()
    with refused("DEADLINE_EXCEEDED", "the outcome of the call is unknown"):
        await client.fetch(queue)
    api.log.disk_answers.set()
    await wait_for(lambda: isinstance(api.log.proposed[-1], Nack), what="the return")
    assert [body for _, body in await client.fetch(queue)] == [b"a"], "it was given back"


async def test_session_with_too_many_unread_large_responses_blocks_only_its_own_large_fetches(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    large = bytes(limits.LARGE_ANSWER_BYTES)
    places = limits.LARGE_ANSWERS_PER_SESSION_MAX
    await client.publish_batch([(queue, large)] * (2 * places + 3))
    request = mq_pb2.RequestMessageData(queueName=queue, amount=2).SerializeToString()
    async with unfinished_calls(api.address, GET_MESSAGES, places, request=request, headers=client.metadata):
        await wait_for(lambda: api.metrics.handled[GET_MESSAGES, "OK"] == places, what="the answers")
        with refused("DEADLINE_EXCEEDED"):
            await client.fetch(queue, 2, timeout_s=0.3)
        assert [body for _, body in await client.fetch(queue, 1)] == [large], "a small one passes"
        await other.create_queue("others")
        await other.publish_batch([("others", large), ("others", large)])
        assert len(await other.fetch("others", 2)) == 2, "nobody else waits"
        await wait_for(lambda: api.log.machine.ready_messages(queue) == 2, what="those that were not taken are back")
    assert len(await client.fetch(queue, 2)) == 2


# --- waiting for a message (L-9) ---
@pytest.fixture
def long_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make long polls wait for LONG_MS, so that they do not time out on a slow machine."""
    monkeypatch.setattr(limits, "FETCH_WAIT_MS_MAX", LONG_MS)
    monkeypatch.setattr(fetching, "_POLL_REPORT_S", HANG_S)


def fetch_later(client: Client, queue: str) -> "asyncio.Task[list[tuple[bytes, bytes]]]":
    """Begin a fetch that waits for a message."""
    return asyncio.create_task(client.fetch(queue, wait_ms=LONG_MS, timeout_s=HANG_S))


async def waiting(api: Api, calls: int) -> None:
    """Wait until the given number of long polls is pending."""
    open_calls = api.server.services.long_calls._endings
    await wait_for(lambda: len(open_calls) == calls, what=f"{calls} waiting calls")


@pytest.mark.usefixtures("long_waits")
async def test_long_poll_returns_as_soon_as_a_message_is_published(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    fetches = [fetch_later(each, queue) for each in (client, client, other)]
    await waiting(api, 3)
    barriers = api.log.barriers
    api.log.released.clear()
    publishing = asyncio.create_task(other.publish(queue, b"2"))
    await wait_for(lambda: checkouts(api), what="the lease follows the message into the log, before its commit")
    api.log.released.set()
    await publishing
    await waiting(api, 2)
    for left in (1, 0):
        await other.publish(queue, b"%d" % left)
        await waiting(api, left)
    got = [body for fetch in fetches for _, body in await fetch]
    assert sorted(got) == [b"0", b"1", b"2"]
    assert len(checkouts(api)) == 3, "only one of them is woken for each message"
    assert api.log.barriers == barriers


async def test_long_poll_of_a_paused_queue_gets_no_message_until_the_queue_is_resumed(
    api: Api, client: Client, queue: str
) -> None:
    put_policy(api, {"paused": True})
    await client.publish(queue, b"1")
    fetch = fetch_later(client, queue)
    await waiting(api, 1)
    assert not checkouts(api)
    put_policy(api, {"paused": False})
    await client.publish(queue, b"2")
    assert (await fetch)[0][1] == b"1"


async def test_long_poll_returns_empty_at_its_timeout(
    client: Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await client.fetch(queue, wait_ms=50) == []
    with monkeypatch.context() as patch:
        patch.setattr(limits, "SHARE_OF_DEADLINE", 0.01)  # a busy machine has the rest of the time for the answer
        assert await client.fetch(queue, wait_ms=999_999_999, timeout_s=15.0) == [], "before the client gives up"
    request = mq_pb2.RequestMessageData(queueName=queue, amount=1)
    for wrong in ("-1", "2s", "1e3", "1" * 10):
        with refused("INVALID_ARGUMENT", f"syb-wait-ms must be a number of milliseconds: '{wrong}'"):
            await client.call("GetMessages", request, more=(("syb-wait-ms", wrong),))


@pytest.mark.usefixtures("long_waits")
async def test_message_goes_to_the_next_long_poll_if_the_first_was_cancelled(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    first = fetch_later(client, queue)
    await waiting(api, 1)
    second = fetch_later(other, queue)
    await waiting(api, 2)
    first.cancel()
    await waiting(api, 1)  # before the member has heard of it, the message may go to the one that left
    await client.publish(queue, b"a")
    assert [body for _, body in await second] == [b"a"]


@pytest.mark.usefixtures("long_waits")
async def test_nacked_message_skips_the_waiting_consumer_that_nacked_it(
    api: Api, client: Client, other: Client, queue: str
) -> None:
    await client.publish(queue, b"a")
    [(message, _)] = await client.fetch(queue)
    again = fetch_later(client, queue)
    await waiting(api, 1)
    elsewhere = fetch_later(other, queue)
    await waiting(api, 2)
    await client.nack(queue, message)
    assert await elsewhere == [(message, b"a")]
    await client.publish(queue, b"b")
    assert [body for _, body in await again] == [b"b"]


@pytest.mark.usefixtures("long_waits")
async def test_long_poll_ends_on_queue_deletion_and_cleanly_on_shutdown(api: Api, client: Client, queue: str) -> None:
    await client.create_queue("other")
    deleted, stopped = fetch_later(client, "other"), fetch_later(client, queue)
    await waiting(api, 2)
    await client.call("DeleteQueue", mq_pb2.DeleteQueueInfo(queueName="other"))
    with refused("NOT_FOUND", "'other'"):
        await deleted
    await api.server.drain(HANG_S)
    assert await stopped == []


@pytest.mark.usefixtures("long_waits")
async def test_long_polls_above_the_limit_are_rejected_without_affecting_others(
    api: Api, client: Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONG_CALLS_MAX", 1)
    first = fetch_later(client, queue)
    await waiting(api, 1)
    with refused("RESOURCE_EXHAUSTED", "limit reached: 1 open streaming RPCs and waiting calls on this member"):
        await client.fetch(queue, wait_ms=20_000)
    assert await client.fetch(queue) == []
    await client.publish(queue, b"a")
    assert [body for _, body in await first] == [b"a"]
