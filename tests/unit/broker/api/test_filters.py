"""Searches, counts, purges and redrives with a filter, and the largest groups.

SEED and N choose the first seed and the number of seeds of the comparison with a plain loop.
"""

import asyncio
import json
import os
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.delivery.bodies import BodyReader
from sybline.replication.calls.codec import compact_payload
from sybline.service import entry_sieve, scans
from sybline.state_machine.commands import PositionRange, Purge
from sybline.v1 import mq_pb2
from sybline.v1 import queues_pb2 as pb
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import Api
from tests.support.checkpoints import Checkpoint
from tests.support.client import Client
from tests.support.filter_model import STATES, Comparison, call_as
from tests.support.python_client import connect, dead_letter_through_an_exchange, total
from tests.support.refusals import refused
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.amqp.steps import pass_time

FIRST_SEED, SEEDS = int(os.environ.get("SEED", "1")), int(os.environ.get("N", "2"))


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as started:
        yield started


@pytest.fixture
def api(amqp: Amqp) -> Api:
    return amqp.api


@pytest.fixture
def short_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each call examines five messages."""
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 5)
    monkeypatch.setattr(scans, "CALL_S", 0.0)


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of messages of each read from the log."""
    counts, read = [], BodyReader.read

    def counting(self: BodyReader, queue: Any, deliveries: Any, *others: Any, **options: Any) -> Any:
        counts.append(sum(each.count for each in deliveries))
        return read(self, queue, deliveries, *others, **options)

    monkeypatch.setattr(BodyReader, "read", counting)
    return counts


async def scan(client: Client, method: str, cursor: str = "", **fields: Any) -> list[Any]:
    """Return all responses of a scan."""
    responses = [await call_as(client, method, cursor=cursor, **fields)]
    while not responses[-1].progress.complete:
        responses.append(await call_as(client, method, cursor=responses[-1].progress.cursor, **fields))
    return responses


async def find(client: Client, name: str = "q", **conditions: Any) -> list[bytes]:
    responses = await scan(client, "FindMessages", name=name, filter=conditions)
    return [each.body for response in responses for each in response.messages]


async def count(client: Client, name: str, by: str, **conditions: Any) -> dict[str, int]:
    counts = Counter[str]()
    for response in await scan(client, "CountMessages", name=name, by=[by], filter=conditions):
        counts.update({each.value: each.messages for each in response.tallies[0].values})
    return dict(counts)


async def compare(seed: int) -> Counter[str]:
    """Run one comparison, and return what it has covered."""

    async def disrupt(comparison: Comparison) -> None:
        await pass_time(amqp, comparison.rng.choice((0, 0.7)))
        if comparison.rng.random() < 0.2:
            comparison.seen["freed"] += log.compact()
            log.machine = Checkpoint(log.machine).load()
            log.machine.check_invariants()

    async with serving_amqp() as amqp, amqp.api.client() as client:
        log, comparison = amqp.api.log, Comparison(seed, client, disrupt, await amqp.channel())
        await comparison.run(operations=8)
    return comparison.seen


@pytest.mark.slow
@pytest.mark.timeout(3_000)
@pytest.mark.usefixtures("short_calls")
async def test_filtered_operations_agree_with_a_plain_loop_under_traffic_compaction_and_snapshots() -> None:
    seen = Counter[str]()
    for seed in range(FIRST_SEED, FIRST_SEED + SEEDS):
        print(f"SEED={seed}")
        seen += await compare(seed)
    print(seen)
    covered = {"freed", "continued", "FindMessages", "CountMessages", "PurgeMatching", "RedriveMatching"}
    assert seen.keys() >= covered | (set(STATES.values()) if SEEDS >= 20 else set())


# --- conditions ---
async def test_amqp_headers_and_properties_match_as_a_peek_shows_them(amqp: Amqp, client: Client, queue: None) -> None:
    channel = await amqp.channel()
    headers = {"nested": {"task": "decoy"}, "retries": 3, "eta": None, "task": "crm.sync", "text": "\x04taskS"}
    channel.publish("q", b"one", headers=headers, message_id="m-1", message_type="Invoice")
    channel.publish("q", b"two", headers={"nested": {"task": "crm.sync"}, "message_id": "own"}, message_id="m-2")
    await channel.call("basic.qos")
    first, _ = (await call_as(client, "PeekMessages", name="q")).messages
    for name, value in first.headers.texts.items():
        assert await find(client, headers={name: value}) == [b"one"], name
    assert await find(client, headers={"message_id": "m-1", "type": "Invoice", "retries": "3"}) == [b"one"]
    assert await find(client, headers={"message_id": "own"}) == [b"two"]
    assert await find(client, headers={"task": "decoy"}) == await find(client, headers={"task": "crm"}) == []
    assert await find(client, contains="nested") == []  # It is only a name.


async def test_loose_search_ignores_case_and_modules_and_needs_every_word(
    amqp: Amqp, client: Client, queue: None
) -> None:
    channel = await amqp.channel()
    for job, group, order, customer in (
        ("billing.tasks.send_invoice", "Café-Noir", 300, "Zoë Müller"),
        ("billing.tasks.resend_invoice", "Café-Noir", 1300, "Ann"),
        ("billing.jobs:send_invoice", "acme", 3001, "Bob"),
    ):
        headers = {"task": job, "x-sybline-group": group, "id": f"Order-{order}", "x-exception-message": "ReadTimeout"}
        channel.publish("q", json.dumps([[order, customer], {}, {}]).encode(), headers=headers)
    await channel.call("basic.qos")

    async def search(*words: str, loose: bool = True, **conditions: str) -> list[int]:
        responses = await scan(client, "FindMessages", name="q", filter=conditions, loose=loose, words=words)
        return [json.loads(each.body)[0][0] for response in responses for each in response.messages]

    assert await search(job="Send_Invoice") == [300, 3001]
    assert await search(job="send_invoice", loose=False) == await search(job="invoice") == []
    assert await search(group="CAFÉ-noir", error="timeout") == await search("invoice", "café") == [300, 1300]
    assert await search("zoë müller") == await search("300") == await search("order-300", "noir") == [300]
    assert await search("acme", "ann") == await search("x-exception") == await search(error="refused") == []
    assert await search("send_invoice(3001,") == [3001]
    for words in ([""], ["word"] * 17):
        with refused("INVALID_ARGUMENT", "up to 16 words"):
            await search(*words)


async def mix_queues(amqp: Amqp, client: Client, names: str, jobs: int) -> None:
    """Publish jobs to queues in turn, so that they share log entries."""
    for name in names:
        await client.create_queue(name)
    channel = await amqp.channel()
    for number in range(jobs):
        channel.publish(names[number % len(names)], b"%d" % number, headers={"task": "send", "id": f"Order-{number}x"})
    await channel.call("basic.qos")


async def test_a_search_of_all_queues_reads_a_shared_entry_without_a_match_once(
    amqp: Amqp, client: Client, reads: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    await mix_queues(amqp, client, "abc", 30)
    entries, payload = Counter[int](), amqp.api.log.payload
    monkeypatch.setattr(amqp.api.log, "payload", lambda index: entries.update([index]) or payload(index))
    for name in "abc":
        assert await find(client, name, job_id="Order-30x") == []
        assert not (await call_as(client, "FindMessages", name=name, words=["order-30X"])).messages
    assert (set(entries.values()), sum(reads)) == ({1}, 0)
    assert [await find(client, name, job_id="Order-7x") for name in "abc"] == [[], [b"7"], []]
    await mix_queues(amqp, client, "d", 31)
    assert await find(client, "d", job_id="Order-30x") == [b"30"]


async def test_a_search_finds_the_same_if_no_verdict_on_an_entry_can_be_kept(
    amqp: Amqp, client: Client, reads: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entry_sieve, "VERDICTS_MAX", 0)
    await mix_queues(amqp, client, "ab", 10)
    assert await find(client, "a", job_id="Order-10x") == []
    assert sum(reads) == 5
    assert await find(client, "a", job_id="Order-4x") == [b"4"]


async def test_a_search_finds_a_job_whose_body_was_missing_from_its_entry_until_a_repair(
    amqp: Amqp, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await mix_queues(amqp, client, "a", 10)
    payload, was_read = amqp.api.log.payload, set[int]()

    def read_damaged_at_first(index: int) -> bytes:
        is_repaired = index in was_read
        was_read.add(index)
        return payload(index) if is_repaired else compact_payload(payload(index), [(0, 1)])

    monkeypatch.setattr(amqp.api.log, "payload", read_damaged_at_first)
    assert await find(client, "a", job_id="Order-7x") == [b"7"]


async def test_a_search_finds_the_error_of_a_nack_which_is_not_in_the_entry_of_its_message(
    amqp: Amqp, client: Client
) -> None:
    await mix_queues(amqp, client, "a", 5)
    async with connect(amqp.api) as broker, broker.consume("a") as consumer:
        received = [await consumer.receive() for _ in range(5)]
        await received[3].nack(delay=3_600, error="ReadTimeout")
        found = await call_as(client, "FindMessages", name="a", words=["readtimeout"])
    assert [each.body for each in found.messages] == [b"3"]


TRACEBACK = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\nKeyError: 'vat'\n"
DRAMATIQ = {"queue_name": "q", "actor_name": "mail", "args": [], "options": {"traceback": TRACEBACK}, "message_id": "7"}
ENVELOPE = {"body": "W10=", "headers": {"task": "mail", "id": "7"}, "properties": {"correlation_id": "7"}}
SPRING = {"__TypeId__": "mail", "x-exception-message": "no such user"}


@pytest.mark.parametrize(
    ("body", "properties", "error"),
    [
        pytest.param([[], {}, {}], {"headers": {"task": "mail", "id": "7"}, "message_id": "x"}, "", id="Celery"),
        pytest.param(ENVELOPE, {}, "", id="Celery over sybline://"),
        pytest.param(DRAMATIQ, {}, "KeyError: 'vat'", id="dramatiq"),
        pytest.param({"args": []}, {"headers": {"task_name": "mail", "task_id": "7"}}, "", id="taskiq"),
        pytest.param({"options": 1}, {"headers": SPRING, "message_id": "7"}, "no such user", id="Spring"),
        pytest.param({}, {"headers": {**SPRING, "x-exception-message": None}, "message_id": "7"}, "", id="null error"),
        pytest.param("text", {"message_type": "mail", "message_id": "7"}, "", id="AMQP"),
    ],
)
async def test_job_of_each_framework_has_a_name_an_id_and_its_error(
    amqp: Amqp, client: Client, queue: None, body: object, properties: dict[str, Any], error: str
) -> None:
    channel, encoded = await amqp.channel(), json.dumps(body).encode()
    channel.publish("q", encoded, **properties)
    for other in (b"", b"{\xff", b'{"actor_name": "\xff"}', b'{"headers":{"a":' + b"[" * 100_000, b'{"actor_name": 5}'):
        channel.publish("q", other)
    await channel.call("basic.qos")
    job, *others = (await call_as(client, "PeekMessages", name="q", body_bytes_max=1)).messages
    assert (job.job, job.job_id, job.error) == ("mail", "7", error)
    assert [(each.job, each.job_id, each.error) for each in others] == [("", "", "")] * 5
    assert await find(client, job="mail", job_id="7") == [encoded]
    assert await count(client, "q", "job") == {"mail": 1, "": 5}


@pytest.mark.usefixtures("short_calls")
async def test_stream_is_searched_and_counted_from_any_start_but_not_purged(api: Api, client: Client) -> None:
    await call_as(client, "DefineQueue", name="s", definition={"type": "stream"})
    async with connect(api) as broker:
        for number in range(12):
            await broker.publish("s", b"%d" % number, group=f"g{number % 3}", headers={"odd": str(number % 2)})
    assert await find(client, "s", group="g0", headers={"odd": "0"}) == [b"0", b"6"]
    assert await find(client, "s", states=[pb.MESSAGE_STATE_READY]) == []
    later = await scan(client, "FindMessages", name="s", filter={"headers": {"odd": "0"}}, start="3")
    assert [each.id for response in later for each in response.messages] == [4, 6, 8, 10]
    assert await count(client, "s", "group", headers={"odd": "1"}) == {"g0": 2, "g1": 2, "g2": 2}
    for method in ("PurgeMatching", "RedriveMatching"):
        with refused("FAILED_PRECONDITION", "stream"):
            await call_as(client, method, name="s", filter={"group": "none"})


@pytest.mark.parametrize(
    ("method", "fields", "text"),
    [
        ("RunMatching", {"ids": [1], "all": True}, "no other field but name"),
        ("PurgeMatching", {}, "the filter has no condition; PurgeQueue acts on all"),
        ("PurgeMatching", {"all": True, "count": 0}, "count selects no messages"),
        ("PurgeMatching", {"all": True, "filter": {"job": "mail"}}, "cannot be used together"),
        ("RedriveMatching", {"filter": {}}, "the filter has no condition"),
        ("PurgeMatching", {"filter": {"group": "", "job": "mail"}}, "filter.group is empty"),
        ("PurgeMatching", {"filter": pb.MessageFilter.FromString(b"\x0a\x01a\xf8\x01\x01")}, "does not know field 31"),
        ("PurgeMatching", {"filter": {"states": [0]}}, "unknown state 0"),
        ("RedriveMatching", {"filter": {"job": "mail"}, "count": 0}, "count selects no messages"),
        ("RedriveMatching", {"filter": {"states": [pb.MESSAGE_STATE_LEASED]}}, "only ready and blocked"),
        ("RedriveMatching", {"filter": {"job": "mail"}, "target": "q"}, "the target is the queue that has"),
        ("FindMessages", {"filter": {"reason": "rejected"}}, "the reasons are delivery_limit, discarded"),
        ("FindMessages", {"filter": {"headers": {"x" * 256: "1"}}}, "1 to 255 bytes"),
        ("FindMessages", {"cursor": "12"}, "is not a cursor"),
        ("CountMessages", {"by": ["tenant"]}, "cannot count by 'tenant'"),
        ("CountMessages", {"by": ["job"] * 5}, "the limit is 4"),
    ],
)
async def test_invalid_scan_is_rejected_and_changes_nothing(
    api: Api, client: Client, queue: None, method: str, fields: dict[str, Any], text: str
) -> None:
    await client.publish("q", b"stays")
    with refused("INVALID_ARGUMENT", text):
        await call_as(client, method, name="q", **fields)
    assert total(api) == 1


# --- cursors ---
@pytest.mark.usefixtures("short_calls")
async def test_purge_from_the_first_cursor_of_a_count_spares_later_messages(
    api: Api, client: Client, queue: None
) -> None:
    await client.publish_batch([("q", b"bad")] * 12)
    [*_, counted] = await scan(client, "CountMessages", name="q", filter={"contains": "bad"})
    await client.publish("q", b"bad, but later")
    await client.fetch("q", 2)
    purges = await scan(client, "PurgeMatching", counted.progress.first_cursor, name="q", filter={"contains": "bad"})
    assert (sum(each.purged for each in purges), sum(each.kept for each in purges), total(api)) == (10, 2, 3)
    await call_as(client, "DeleteQueue", name="q")
    await client.create_queue("q")
    with refused("INVALID_ARGUMENT", "was deleted since"):
        await call_as(client, "FindMessages", name="q", cursor=counted.progress.first_cursor)


@pytest.mark.usefixtures("short_calls")
async def test_message_whose_delay_ends_during_a_scan_is_seen_once(api: Api, client: Client, queue: None) -> None:
    async with connect(api) as broker:
        await broker.publish_many("q", [b"%d" % number for number in range(12)], delay=5)
    first = await call_as(client, "FindMessages", name="q")
    api.log.advance(6)
    rest = await scan(client, "FindMessages", first.progress.cursor, name="q")
    assert [int(each.body) for response in (first, *rest) for each in response.messages] == list(range(12))


@pytest.mark.usefixtures("short_calls")
async def test_purge_spares_a_message_that_is_redriven_into_the_queue_meanwhile(api: Api, client: Client) -> None:
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    await client.publish("q", b"bad, redriven")
    await client.nack("q", (await client.fetch("q"))[0][0])
    async with connect(api) as broker:
        await broker.publish("q", b"bad, scheduled", delay=600)
    cursor = (await call_as(client, "CountMessages", name="q")).progress.first_cursor
    await call_as(client, "RedriveMessages", name="q-dlq")
    await scan(client, "PurgeMatching", cursor, name="q", filter={"contains": "bad"})
    assert await find(client) == [b"bad, redriven"]


async def test_purge_of_ready_messages_keeps_one_that_is_leased_before_the_commit(
    api: Api, client: Client, other: Client, queue: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.publish_batch([("q", b"job")] * 2)
    propose = api.log.propose

    async def lease_first(command: Any, *, deadline_s: float) -> Any:
        if isinstance(command, Purge):
            await other.fetch("q", 1)
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(api.log, "propose", lease_first)
    [response] = await scan(client, "PurgeMatching", name="q", filter={"states": [pb.MESSAGE_STATE_READY]}, leased=True)
    assert (response.purged, response.kept) == (1, 1)


async def test_large_matches_come_in_several_responses_and_none_is_skipped(client: Client, queue: None) -> None:
    for letter in b"abcde":
        await client.publish("q", bytes([letter]) * 900_000 + b"!")
    responses = await scan(client, "FindMessages", name="q", filter={"contains": "!"})
    assert [[each.body[:1] for each in response.messages] for response in responses] == [
        [b"a", b"b"],
        [b"c", b"d"],
        [b"e"],
    ]


# --- a change does not change its selection ---
@pytest.mark.usefixtures("short_calls")
@pytest.mark.parametrize("options", [{}, {"group_max_unacked": 3}, {"group_rate_limit": 2, "max_priority": 2}])
@pytest.mark.parametrize("states", [[pb.MESSAGE_STATE_READY], [pb.MESSAGE_STATE_BLOCKED, pb.MESSAGE_STATE_LEASED]])
@pytest.mark.parametrize("most", [None, 2])
async def test_purge_by_state_deletes_exactly_what_a_search_has_found(
    api: Api, client: Client, options: dict[str, int], states: list[int], most: int | None
) -> None:
    await call_as(client, "DeclareQueue", name="q", options=options)
    async with connect(api) as broker:
        await asyncio.gather(*(broker.publish("q", b"%d" % n, group=f"g{n % 7}") for n in range(42)))
    await client.fetch("q", 2)
    found, before = await find(client, states=states), await find(client)
    responses = await scan(client, "PurgeMatching", name="q", filter={"states": states}, leased=True, count=most)
    assert 0 < max(each.purged for each in responses) <= (most or len(found))
    assert await find(client) == [each for each in before if each not in found]


async def test_purge_of_ready_messages_spares_one_that_was_scheduled_at_the_count(
    api: Api, client: Client, queue: None
) -> None:
    async with connect(api) as broker:
        await broker.publish("q", b"scheduled", delay=5)
        await broker.publish("q", b"counted")
    cursor = (await call_as(client, "CountMessages", name="q")).progress.first_cursor
    api.log.advance(6)
    await scan(client, "PurgeMatching", cursor, name="q", filter={"states": [pb.MESSAGE_STATE_READY]})
    assert await find(client) == [b"scheduled"]


@pytest.mark.usefixtures("short_calls")
async def test_redrive_of_ready_dead_letters_keeps_their_order_and_leaves_those_that_it_unblocks(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with connect(api) as broker:
        await broker.create_queue("failures", group_max_unacked=2)
        await broker.create_queue("q", dead_letter_routing_key="failures")
        await asyncio.gather(*(broker.publish("q", b"%d" % n, group=f"g{n % 4}", ttl=1) for n in range(20)))
    api.log.advance(2)
    ready = {"states": [pb.MESSAGE_STATE_READY]}
    found = await find(client, "failures", **ready)
    await scan(client, "RedriveMatching", name="failures", filter=ready)
    assert (len(found), await find(client)) == (8, found)
    monkeypatch.setattr(scans, "SELECTED_AT_ONCE_MAX", 7)
    with refused("INVALID_ARGUMENT", "a count up to 7"):
        await call_as(client, "RedriveMatching", name="failures", filter=ready)
    assert (await call_as(client, "RedriveMatching", name="failures", filter=ready, count=7)).moved == 7


async def test_audit_lines_have_the_filter_and_the_count(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 3)
    monkeypatch.setattr(scans, "_BATCH_MESSAGES_MIN", 3)
    monkeypatch.setattr(scans, "CALL_S", HANG_S)
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    await client.publish_batch([("q", b"job")] * 5)
    await client.batch_nack("q", [id_ for id_, _ in await client.fetch("q")])
    wanted, metadata = {"contains": "job"}, (*client.metadata, ("syb-idempotency-key", "once"))
    with capture_logs() as lines:
        request = pb.RedriveMatchingRequest(name="q-dlq", filter=wanted)
        await QueuesStub(client.channel).RedriveMatching(request, metadata=metadata, timeout=HANG_S)
        await call_as(client, "PurgeMatching", name="q", filter=wanted, count=1)
        await call_as(client, "PurgeQueue", name="q", all=True)
    audited = [(each["action"], each.get("filter"), each["count"]) for each in lines if each["event"] == "administered"]
    assert audited == [("Redrive", wanted, 3), ("Redrive", wanted, 2), ("Purge", wanted, 1), ("Purge", None, 4)]


# --- redrives ---
async def test_redrive_behind_an_exchange_moves_only_dead_letters_and_counts_those_without_room(
    api: Api, client: Client
) -> None:
    async with connect(api) as broker:
        await dead_letter_through_an_exchange(broker, orders=3, emails=1)
        await broker.publish("failures", b"not a dead letter")
        await broker.update_queue("orders", max_messages=1)
    [response] = await scan(client, "RedriveMatching", name="failures", filter={"states": [pb.MESSAGE_STATE_READY]})
    assert (response.moved, response.kept) == (2, 2)
    assert [total(api, name) for name in ("orders", "emails", "failures")] == [1, 1, 3]


async def test_retried_redrive_moves_no_more_than_its_count(api: Api, client: Client) -> None:
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    await client.publish_batch([("q", b"job")] * 5)
    await client.batch_nack("q", [id_ for id_, _ in await client.fetch("q")])
    request = pb.RedriveMatchingRequest(name="q-dlq", filter={"contains": "job"}, count=2)
    for _ in range(2):
        metadata = (*client.metadata, ("syb-idempotency-key", "once"))
        response = await QueuesStub(client.channel).RedriveMatching(request, metadata=metadata, timeout=HANG_S)
        assert (response.moved, response.progress.complete, total(api)) == (2, False, 2)


@pytest.mark.usefixtures("short_calls")
async def test_redrive_by_reason_without_a_cursor_fails_if_its_deadline_comes_before_any_match(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    await client.publish_batch([("q", b"job")] * 20)
    await client.batch_nack("q", [id_ for id_, _ in await client.fetch("q")])
    assert (await call_as(client, "RedriveMessages", name="q-dlq", reason="expired")).moved == 0

    async def take_long(_: object) -> None:
        api.clock.now_s += min(HANG_S, limits.CALL_DEADLINE_S_MAX) / 3

    monkeypatch.setattr(scans.Scanner, "wait_for_turn", take_long)
    with refused("DEADLINE_EXCEEDED", "among the first 10 messages"):
        await call_as(client, "RedriveMessages", name="q-dlq", reason="expired")


async def test_filter_needs_the_permission_to_peek_unless_it_is_the_reason_of_a_redrive(
    api: Api, client: Client
) -> None:
    await client.create_queue("q", dead_letter=True)
    for role, actions in (("changer", ("PurgeQueue", "RedriveQueue")), ("reader", ("PeekQueue",))):
        await client.call("CreateRole", role_request(role, actions))
        await api.add_user(role, role)
    async with api.client("changer") as changer, api.client("reader") as reader:
        await call_as(changer, "RedriveMatching", name="q-dlq", filter={"reason": "expired"})
        for method, action in (("PurgeMatching", "PurgeQueue"), ("RedriveMatching", "RedriveQueue")):
            for user, missing in ((changer, "PeekQueue"), (reader, action)):
                with refused("PERMISSION_DENIED", missing):
                    await call_as(user, method, name="q-dlq", filter={"reason": "expired", "contains": "secret"})


def role_request(role: str, actions: tuple[str, ...]) -> mq_pb2.CreateRoleRequest:
    return mq_pb2.CreateRoleRequest(role=json.dumps({"role": role, "actions": dict.fromkeys(actions, "allow:*")}))


# --- bounds ---
async def test_count_says_how_many_messages_it_has_cut(
    api: Api, client: Client, queue: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "COUNTED_VALUES_MAX", 2)
    async with connect(api) as broker:
        for value in ("x" * 1_025, "a", "b", "c", "b"):
            await broker.publish("q", b"job", headers={"tenant": value})
    [response] = await scan(client, "CountMessages", name="q", by=["header:tenant"])
    [tally] = response.tallies
    assert (response.matched, [(each.value, each.messages) for each in tally.values], tally.cut) == (
        5,
        [("b", 2), ("a", 1)],
        2,
    )


async def test_scan_beyond_the_members_limit_is_told_to_retry(
    client: Client, queue: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.publish("q", b"job")
    waiting, release = [], asyncio.Event()

    async def hold(scanner: object) -> None:
        waiting.append(scanner)
        await release.wait()

    monkeypatch.setattr(scans.Scanner, "wait_for_turn", hold)
    running = [asyncio.create_task(find(client)) for _ in range(limits.SCANS_AT_ONCE_MAX)]
    await wait_for(lambda: len(waiting) == len(running), what="all scans run")
    with refused("UNAVAILABLE", "concurrent scans"):
        await find(client)
    release.set()
    assert [*await asyncio.gather(*running), await find(client)] == [[b"job"]] * (len(running) + 1)


async def test_largest_groups_and_counts_by_group_read_one_message_of_each(
    api: Api, client: Client, queue: None, reads: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with connect(api) as broker:
        for size in range(1, 21):
            await broker.publish_many("q", [b"job"] * size, group=f"tenant-{size}")
        await broker.publish("q", b"no group")
    largest = await call_as(client, "ListGroups", name="q", count=3)
    assert [(each.name, each.messages) for each in largest.groups] == [(f"tenant-{n}", n) for n in (20, 19, 18)]
    assert (largest.total, sum(reads)) == (20, 3)
    reads.clear()
    monkeypatch.setattr(scans, "CALL_S", HANG_S)  # Each call reads the names anew.
    [response] = await scan(client, "CountMessages", name="q", by=["group", "state"])
    assert (len(response.tallies[0].values), sum(reads)) == (21, 20)


async def test_group_keeps_its_count_if_the_message_read_for_its_name_has_left(
    api: Api, client: Client, queue: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with connect(api) as broker:
        await broker.publish_many("q", [b"job"] * 3, group="acme")
    *_, last = (await call_as(client, "PeekMessages", name="q")).messages
    read = BodyReader.read

    def read_after_a_purge(*arguments: Any, **options: Any) -> Any:
        api.log.apply(Purge(api.admin, "q", False, (PositionRange(last.id, 1),)))
        api.log.compact()
        return read(*arguments, **options)

    monkeypatch.setattr(BodyReader, "read", read_after_a_purge)
    assert await count(client, "q", "group") == {"acme": 3}
