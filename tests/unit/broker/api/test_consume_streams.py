"""The Consume RPC on a real gRPC server: credit, acks, nacks and shutdown."""

import asyncio

import grpc
import pytest
from msgspec.structs import replace

from sybline import limits
from sybline.api.messaging import consume as consume_stream
from sybline.delivery import consumers
from sybline.delivery.multiplexer import Multiplexer
from sybline.state_machine.commands import AnyCommand, Enqueue, EnqueueRun, LeaseMessages, Purge
from sybline.state_machine.replies import AnyReply
from sybline.v1 import mq_pb2
from sybline.v1 import streams_pb2 as pb
from tests.support import python_client
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.streams import READ_S, Stream, bodies_of, frame, receive, stream
from tests.support.waiting import wait_for

pytestmark = pytest.mark.usefixtures("queue")


async def test_headers_are_delivered_and_malformed_ones_fail_no_other_message(client: Client) -> None:
    large = pb.Headers(data={"large": bytes(limits.HEADERS_BYTES_MAX)})
    sets = [pb.Headers(), pb.Headers(texts={"a": "1"}), large, pb.Headers(texts={"b": "2"}, data={"c": b"\xff"})]
    async with stream(client, "Publish") as publish, stream(client, "Consume") as consume:
        await publish.write(frame(1, b"0", b"1", b"2", b"3", b"1", headers=sets, header_numbers=[0, 1, 2, 3, 1]))
        (refused,) = (await publish.read()).refusals
        assert (refused.sequence, refused.count, refused.code) == (3, 1, "INVALID_ARGUMENT")
        assert refused.text == "headers of 65551 bytes exceed the limit of 65536"
        await consume.write(pb.ConsumeRequest(queue="q", credit=10))
        response = await consume.read()
        headers = [response.headers[number] for number in response.header_numbers]
        assert (bodies_of(response), headers) == ([b"0", b"1", b"3", b"1"], [sets[0], sets[1], sets[3], sets[1]])
        await consume.call.done_writing()
        await consume.read_all()
    assert [body for _, body in await client.fetch("q")] == [b"0", b"1", b"3", b"1"]


async def test_member_asks_for_immediate_commit_index_updates_while_it_has_a_consumer_even_one_without_credit(
    api: Api, client: Client
) -> None:
    await client.publish("q", b"first")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await receive(consume, 1)
        assert api.log.is_awaited
        await consume.call.done_writing()
        await consume.read_all()
    assert not api.log.is_awaited


async def test_consume_responses_stay_under_2_mib_when_messages_have_large_headers(client: Client) -> None:
    async with stream(client, "Publish") as publish, stream(client, "Consume") as consume:
        sets = [pb.Headers(texts={"trace": f"{n}".ljust(60_000)}) for n in range(60)]
        for first in (1, 61):
            await publish.write(frame(first, *[b"x"] * 60, headers=sets, header_numbers=range(60)))
            await publish.read()
        await consume.write(pb.ConsumeRequest(queue="q", credit=200))
        found: list[pb.Headers] = []
        while len(found) < 120:
            response = await consume.read()
            assert response.ByteSize() < 2 * limits.MIB
            found += [response.headers[number] for number in response.header_numbers or [0]]
        assert found == sets * 2


async def test_stopping_member_confirms_accepted_messages_and_ends_streaming_rpcs_cleanly(
    api: Api, client: Client
) -> None:
    async with stream(client, "Publish") as publish, stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await publish.write(frame(1, b"x"))
        assert (await publish.read()).confirmed == 1
        ids, _ = await receive(consume, 1)
        stopping = asyncio.create_task(api.server.drain(READ_S))
        assert await publish.read() is grpc.aio.EOF
        assert await publish.call.code() is grpc.StatusCode.OK
        while not (response := await consume.read()).ending:
            pass
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids)))
        assert (await consume.read()).answered == 2, response
        await consume.call.done_writing()
        assert await consume.read() is grpc.aio.EOF
        await stopping


async def test_messages_are_pushed_up_to_the_granted_credit(client: Client) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=2))
        await client.publish_batch([("q", b"1"), ("q", b"22"), ("q", b"3")])
        ids, bodies = await receive(consume, 2)
        assert bodies == [b"1", b"22"]
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids[:1], counts=[2])))
        assert (await consume.read()).answered == 2
        await consume.write(pb.ConsumeRequest(credit=5))
        assert (await receive(consume, 1))[1] == [b"3"]


async def test_delivery_waits_for_byte_credit(api: Api, client: Client) -> None:
    async with stream(client, "Consume") as consume:
        await client.publish_batch([("q", b"x" * size) for size in (60, 60, 7)])
        await consume.write(pb.ConsumeRequest(queue="q", credit=10, credit_bytes=100))
        ids, bodies = await receive(consume, 2)  # the second goes beyond it
        assert list(map(len, bodies)) == [60, 60]
        leases = count_leases(api)
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids[:1]), credit_bytes=20))
        assert (await consume.read()).answered == 2
        assert count_leases(api) == leases  # what went beyond it is made good first
        await consume.write(pb.ConsumeRequest(credit_bytes=1))
        assert (await receive(consume, 1))[1] == [b"x" * 7]


def count_leases(api: Api) -> int:
    return sum(isinstance(command, LeaseMessages) for command in api.log.proposed)


async def test_two_consume_rpcs_of_one_session_get_different_messages(client: Client) -> None:
    async with stream(client, "Consume") as one, stream(client, "Consume") as other:
        for consume in (one, other):
            await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await client.publish_batch([("q", b"1"), ("q", b"2")])
        found = [(await receive(consume, 1))[1][0] for consume in (one, other)]
        assert sorted(found) == [b"1", b"2"]


async def test_publish_and_its_delivery_to_one_waiting_consumer_share_one_commit_round(
    api: Api, client: Client
) -> None:
    async with stream(client, "Consume") as one, stream(client, "Consume") as other:
        for consume in (one, other):
            await consume.write(pb.ConsumeRequest(queue="q", credit=5))
        await wait_for(lambda: api.waiting("q") == 2, what="both consumers wait", deadline_s=READ_S)
        api.log.released.clear()
        publishing = asyncio.create_task(client.publish("q", b"x"))
        await wait_for(lambda: has_proposed(api, Enqueue), what="the message is in the log", deadline_s=READ_S)
        assert [type(command) for command in api.log.proposed[-2:]] == [Enqueue, LeaseMessages], (
            "nothing is committed yet"
        )
        api.log.released.set()
        await publishing
        reading = [asyncio.create_task(receive(consume, 1)) for consume in (one, other)]
        (done,), (without,) = await asyncio.wait(reading, return_when=asyncio.FIRST_COMPLETED)
        without.cancel()
        assert done.result()[1] == [b"x"]
        assert count_leases(api) == 1


async def test_closing_a_consume_rpc_requeues_unacked_messages_without_counting_a_failed_attempt(
    client: Client,
) -> None:
    await client.publish_batch([("q", b"1"), ("q", b"2")])
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=2))
        ids, _ = await receive(consume, 2)
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids[:1])))
        await consume.call.done_writing()
        await consume.read_all()
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=2))
        response = await consume.read()
        assert (bodies_of(response), list(response.failures)) == ([b"2"], [])


async def test_consume_rpc_closes_even_if_closing_its_session_cannot_be_committed(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the last member of a stopping cluster would wait for its consumers until the drain timeout."""
    monkeypatch.setattr(consume_stream, "_CLOSE_S", 0.05)
    await client.publish("q", b"1")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await receive(consume, 1)
        api.log.released.clear()
        await consume.call.done_writing()
        await consume.read_all()


async def test_aborted_consume_rpc_requeues_its_messages(api: Api, client: Client) -> None:
    await client.publish("q", b"1")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await receive(consume, 1)
    stats = api.log.machine.queue
    await wait_for(lambda: stats("q").ready == 1, what="the message is ready", deadline_s=READ_S)


@pytest.mark.slow
async def test_aborted_consume_rpc_counts_a_failed_attempt_for_its_only_unacked_message(client: Client) -> None:
    """gRPC reports a broken stream in two steps, whose order varies."""
    await client.publish("q", b"1")
    for number in range(200):
        async with stream(client, "Consume") as consume:
            await consume.write(pb.ConsumeRequest(queue="q", credit=1))
            response = await consume.read()
            assert list(response.failures) == ([number] if number else [])


async def test_nacked_messages_count_as_failed_and_rejected_ones_are_not_redelivered(client: Client) -> None:
    await client.publish_batch([("q", b"1"), ("q", b"2")])
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=2))
        ids, _ = await receive(consume, 2)
        answers = {"returned": pb.MessageRanges(ids=ids[:1]), "rejected": pb.MessageRanges(ids=ids[1:])}
        await consume.write(pb.ConsumeRequest(credit=2, **answers))
        response = await consume.read()
        while not response.ids:
            response = await consume.read()
        assert (list(response.ids), list(response.failures)) == (ids[:1], [1])


@pytest.mark.parametrize(
    ("request_", "code", "text"),
    [
        (pb.ConsumeRequest(queue="nowhere", credit=1), grpc.StatusCode.NOT_FOUND, "queue does not exist: 'nowhere'"),
        (pb.ConsumeRequest(credit=1), grpc.StatusCode.INVALID_ARGUMENT, "queue name cannot be empty"),
        (
            pb.ConsumeRequest(queue="q", credit=10_001),
            grpc.StatusCode.INVALID_ARGUMENT,
            "credit for 10001 unacked messages exceeds the limit of 10000",
        ),
        (
            pb.ConsumeRequest(queue="q", done=pb.MessageRanges(ids=[7, 8], counts=[2, 1])),
            grpc.StatusCode.INVALID_ARGUMENT,
            "message id ranges overlap: a request may list each message only once",
        ),
        (
            pb.ConsumeRequest(queue="q", done=pb.MessageRanges(ids=[limits.BATCH_MESSAGES_MAX - 1], counts=[2])),
            grpc.StatusCode.INVALID_ARGUMENT,
            "invalid range of 2 messages starting at id 1048575: it crosses a batch boundary",
        ),
        (
            pb.ConsumeRequest(queue="q", returned=pb.MessageRanges(ids=[7]), return_delays_ms=[604_800_001]),
            grpc.StatusCode.INVALID_ARGUMENT,
            "nack delay of 604800001 ms exceeds the limit of 604800000",
        ),
        (
            pb.ConsumeRequest(queue="q", returned=pb.MessageRanges(ids=[7]), return_delays_ms=[1, 1]),
            grpc.StatusCode.INVALID_ARGUMENT,
            "got 1 ids and 2 delays, but each id needs one delay",
        ),
    ],
)
async def test_invalid_consume_request_fails_the_rpc_with_the_cause(
    client: Client, request_: pb.ConsumeRequest, code: grpc.StatusCode, text: str
) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(request_)
        assert await consume.fails_with() == (code, text)


# --- how streams end ---
async def read_until_ending(consume: Stream) -> pb.ConsumeResponse:
    """Read until the shutdown notice, and return that response."""
    while not (response := await consume.read()).ending:
        pass
    return response


async def until_leasing(api: Api) -> None:
    """Publish while the consumer waits, and delay the reply to its lease command."""
    await wait_for(lambda: api.waiting("q"), what="the consumer waits", deadline_s=READ_S)
    api.log.released.clear()
    api.log.apply(Enqueue(api.admin, ("q",), (EnqueueRun(0, 1, 1),), memoryview(b"x")))
    await wait_for(lambda: has_proposed(api, LeaseMessages), what="a lease is under way", deadline_s=READ_S)


async def test_no_message_is_delivered_after_the_shutdown_notice(api: Api, client: Client) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=5))
        await until_leasing(api)
        api.server.services.long_calls.end()
        api.log.released.set()
        ids: list[int] = []
        while not (response := await consume.read()).ending:
            ids.extend(response.ids)
        assert ids
        assert not response.ids


async def test_consumer_is_notified_of_shutdown_even_if_its_pending_lease_command_returns_no_messages(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a stopping member would wait for this consumer until the drain timeout."""
    propose = api.log.propose

    async def propose_second(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        if isinstance(command, LeaseMessages):
            api.log.apply(replace(command, caller=api.admin))
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(api.log, "propose", propose_second)
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await until_leasing(api)
        api.server.services.long_calls.end()
        await asyncio.sleep(0)  # The stream learns that it ends.
        api.log.released.set()
        await read_until_ending(consume)


def has_proposed(api: Api, kind: type) -> bool:
    return any(isinstance(command, kind) for command in api.log.proposed)


async def test_stopping_member_rejects_new_consume_rpcs(api: Api, client: Client) -> None:
    api.server.services.long_calls.end()
    async with stream(client, "Consume") as consume:
        code, text = await consume.fails_with()
        assert (code, text) == (
            grpc.StatusCode.UNAVAILABLE,
            "this member is shutting down: open the streaming RPC on another one",
        )


async def test_consume_rpc_delivers_nothing_after_logout_but_accepts_acks(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consumers, "RENEW_S", 0.02)
    await client.publish("q", b"1")
    async with api.client() as other, stream(other, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=5))
        ids, _ = await receive(consume, 1)
        await other.stub.LogOut(mq_pb2.LogOutRequest(), metadata=other.metadata)
        await read_until_ending(consume)
        await client.publish("q", b"2")
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids)))
        response = await consume.read()
        assert (response.answered, response.answered_too_late, list(response.ids)) == (2, 0, [])
    assert [body for _, body in await client.fetch("q")] == [b"2"]


async def test_member_without_a_leader_sends_consumers_the_shutdown_notice(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consumers, "RENEW_S", 0.02)
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=5))
        api.log.has_leader = False
        await read_until_ending(consume)


async def test_messages_go_to_other_consumers_when_a_disk_read_hangs(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consume_stream, "DISK_S", 0.05)
    await client.publish("q", b"1")
    api.log.disk_answers.clear()
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        assert (await consume.fails_with())[0] is grpc.StatusCode.DEADLINE_EXCEEDED
    api.log.disk_answers.set()
    machine = api.log.machine
    await wait_for(lambda: machine.queue("q").ready, what="the message is back", deadline_s=READ_S)
    assert [body for _, body in await client.fetch("q")] == [b"1"]


async def test_new_message_wakes_another_waiting_consumer_while_the_first_consume_rpc_is_closing(
    api: Api, client: Client
) -> None:
    async with stream(client, "Consume") as first:
        await first.write(pb.ConsumeRequest(queue="q", credit=1))
        await wait_for(lambda: api.waiting("q") == 1, what="the first consumer waits", deadline_s=READ_S)
        (end,) = api.server.services.long_calls._endings
        async with stream(client, "Consume") as other:
            await other.write(pb.ConsumeRequest(queue="q", credit=1))
            await wait_for(lambda: api.waiting("q") == 2, what="both consumers wait", deadline_s=READ_S)
            end()
            await read_until_ending(first)
            await client.publish("q", b"x")
            assert (await receive(other, 1))[1] == [b"x"]


async def test_connection_grace_period_exceeds_the_maximum_lifetime_of_a_streaming_rpc(api: Api) -> None:
    assert api.server.build_listener().connection_grace_s >= 1.1 * 300 + limits.LEASE_RENEWAL_MS_MAX / 1000


# --- bounds ---
async def test_consumer_at_maximum_credit_can_ack_and_replenish_credit_in_one_request(client: Client) -> None:
    await client.publish_batch([("q", b"x")] * 3)
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=10_000))
        ids, _ = await receive(consume, 3)
        await consume.write(pb.ConsumeRequest(credit=3, done=pb.MessageRanges(ids=ids)))
        assert (await consume.read()).answered == 2


async def test_a_consumer_may_send_many_requests_while_acks_are_slow(api: Api, client: Client) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        await client.publish("q", b"x")
        ids, _ = await receive(consume, 1)
        api.log.released.clear()
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids)))
        for _ in range(100):
            await consume.write(pb.ConsumeRequest(credit=1))
        api.log.released.set()
        assert (await consume.read()).answered >= 2
        await client.publish("q", b"y")
        assert (await receive(consume, 1))[1] == [b"y"]


async def test_consumer_may_send_many_requests_before_it_starts_reading(client: Client) -> None:
    large = b"x" * 4_000_000  # more than gRPC takes before the client reads
    for _ in range(5):
        await client.publish("q", large)
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=5))
        for _ in range(100):
            await consume.write(pb.ConsumeRequest(credit=1))
        assert (await receive(consume, 5))[1] == [large] * 5


async def test_consumer_disconnect_during_delivery_is_not_an_internal_error(api: Api, client: Client) -> None:
    for _ in range(3):
        await client.publish("q", b"x" * 4_000_000)  # more than gRPC takes before the client reads
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=3))
        await wait_for(lambda: api.log.machine.queue("q").ready <= 1, what="a message leaves", deadline_s=READ_S)
    ended = ("/sybline.v1.Streams/Consume", "CANCELLED")
    await wait_for(lambda: api.metrics.handled.total() == api.metrics.started.total(), what="the end of the stream")
    assert (api.metrics.handled[ended], api.metrics.panics) == (1, 0)


async def test_message_purged_during_its_disk_read_uses_no_credit(api: Api, client: Client) -> None:
    async with stream(client, "Consume") as consume:
        api.log.disk_answers.clear()
        await client.publish("q", b"1")
        index = api.log.status().last_index
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        machine = api.log.machine
        await wait_for(lambda: machine.queue("q").ready == 0, what="the message is leased", deadline_s=READ_S)
        api.log.apply(Purge(api.admin, "q", include_leased=True))
        api.log.drop(index)
        api.log.disk_answers.set()
        await client.publish("q", b"2")
        assert (await receive(consume, 1))[1] == [b"2"]


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (
            pb.ConsumeRequest(queue="q", done=pb.MessageRanges(ids=[0], counts=[10_001])),
            "request acks or nacks 10001 messages; the limit is 10000",
        ),
        (
            pb.ConsumeRequest(queue="q", done=pb.MessageRanges(ids=range(10_001))),
            "done.ids has 10001 entries, which exceeds the limit of 10000",
        ),
    ],
)
async def test_ack_request_for_more_than_10000_messages_is_rejected(
    client: Client, request_: pb.ConsumeRequest, text: str
) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(request_)
        assert await consume.fails_with() == (grpc.StatusCode.INVALID_ARGUMENT, text)


async def test_ack_of_the_maximum_uint64_message_id_is_treated_like_an_ack_after_lease_expiry(client: Client) -> None:
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", done=pb.MessageRanges(ids=[2**64 - 1])))
        assert (await consume.read()).answered_too_late == 1


async def test_a_keepalive_gets_a_response_and_an_empty_request_does_not(client: Client) -> None:
    await client.publish("q", b"slow work")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        ids, _ = await receive(consume, 1)
        for _ in range(2):
            await consume.write(pb.ConsumeRequest(keepalive=True))
            assert await consume.read() == pb.ConsumeResponse()
        await consume.write(pb.ConsumeRequest())  # released clients send these, and expect no response
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids)))
        assert await consume.read() == pb.ConsumeResponse(answered=5)


@pytest.mark.parametrize(
    ("fields", "is_held"), [({"credit": 1}, True), ({}, False), ({"credit": 1, "awaits_answer": True}, False)]
)
async def test_busy_member_piggybacks_ack_confirmations_on_deliveries_unless_the_client_awaits_them(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch, fields: dict[str, int], is_held: bool
) -> None:
    monkeypatch.setattr(Multiplexer, "is_busy", True)
    monkeypatch.setattr(consume_stream, "ANSWER_DELAY_S", READ_S)
    await client.publish("q", b"1")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=2))
        ids, _ = await receive(consume, 1)
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids), **fields))
        await wait_for(lambda: not api.log.machine.queue("q").leased, what="the ack is committed")
        await client.publish("q", b"2")
        response = await consume.read()
        assert (response.answered, bool(response.ids)) == (2, is_held)


async def test_a_busy_member_confirms_an_ack_although_no_delivery_follows(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Multiplexer, "is_busy", True)
    await client.publish("q", b"1")
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=1))
        ids, _ = await receive(consume, 1)
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids), credit=1))
        assert (await consume.read()).answered == 2


async def test_stream_reader_that_repeats_a_start_beyond_the_end_begins_at_the_end(api: Api, client: Client) -> None:
    async with python_client.connect(api) as broker:
        await broker.create_queue("events", queue_type="stream")
        await broker.publish("events", b"one")
    options = pb.StreamOptions(start="1000")
    for _ in range(2):
        async with stream(client, "Consume") as consume:
            await consume.write(pb.ConsumeRequest(queue="events", credit=1, stream=options))
            progress = (await consume.read()).stream
        assert progress.start_offset == 1
        options.reconnect, options.incarnation = True, progress.incarnation
