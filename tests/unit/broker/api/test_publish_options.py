"""Frames with exchanges, publish options and empty bodies: the commands that they become, and what is rejected."""

from typing import Any

import grpc
import pytest

import sybline
from sybline import limits
from sybline.api.messaging import publish_options
from sybline.api.messaging.publish_frame import RejectedMessages
from sybline.api.messaging.publish_outcome import SkippedMessages, encode_reports, find_rejected_and_skipped
from sybline.delivery.scheduler import ready_counts_by_destination
from sybline.service.validation import invalid
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    Caller,
    DeclareQueue,
    DeliveryOptions,
    EnqueueFrame,
    EnqueueRun,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.replies import KeyRejected, PartRejected, Reason, Rejected
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.streams import frame, publish_frame, routed_frame, stream

pytestmark = pytest.mark.usefixtures("queue")
UNKNOWN_FIELD = b"\xf8\x03\x01"  # Field 63.


def last_frame(api: Api) -> EnqueueFrame:
    return [each for each in api.log.proposed if isinstance(each, EnqueueFrame)][-1]


def with_unknown_field(message: Any) -> Any:
    message.MergeFromString(UNKNOWN_FIELD)
    return message


async def test_consecutive_messages_with_equal_options_are_encoded_together_but_empty_bodies_separately(
    api: Api, client: Client
) -> None:
    bodies = (b"a", b"bb", b"", b"", b"ccc", b"ddd", b"eee")
    request = routed_frame(1, *bodies, ttls_ms=[0, 0, 0, 0, 0, 9_000, 9_000], groups=[""] * 6 + ["g"])
    assert not (await publish_frame(client, request)).refusals
    command = last_frame(api)
    assert [
        (run.count, run.size_bytes, marks) for run, marks in zip(command.runs, command.delivery_options, strict=True)
    ] == [
        (2, OWN_SIZES | 1, NO_DELIVERY_OPTIONS),
        (2, 0, NO_DELIVERY_OPTIONS),
        (1, 3, NO_DELIVERY_OPTIONS),
        (1, 3, DeliveryOptions(ttl_ms=9_000)),
        (1, 3, DeliveryOptions(ttl_ms=9_000, group="g")),
    ]
    assert tuple(body for _, body in await client.fetch("q")) == bodies


async def test_message_rejected_for_an_empty_body_is_rejected_again_when_resent(client: Client) -> None:
    request = frame(1, b"", b"stored")
    first = await publish_frame(client, request)
    assert [each.sequence for each in first.refusals] == [1]
    assert await publish_frame(client, request) == first
    assert [body for _, body in await client.fetch("q")] == [b"stored"]


@pytest.fixture
def in_1970(monkeypatch: pytest.MonkeyPatch) -> None:
    """The clock of these tests begins in 1970, when a time in milliseconds looks like one in seconds."""
    monkeypatch.setattr(publish_options, "_UNIX_SECONDS", range(0))


@pytest.mark.usefixtures("in_1970")
async def test_an_invalid_option_rejects_only_its_message(api: Api, client: Client) -> None:
    furthest_ms = api.clock.wall_ms() + limits.DELAY_MS_MAX
    request = routed_frame(
        1,
        *(b"%d" % number for number in range(1, 10)),
        to=[("", "q"), ("events", "é" * 128)],
        key_numbers=[0] * 7 + [1, 0],
        delays_ms=[0, limits.DELAY_MS_MAX + 1, 1, 0, 0, 0, 0, 0, 0],
        deliver_at_ms=[0, 0, 1, 1, 0, 0, 0, 0, furthest_ms],
        ttls_ms=[0, 0, 0, 0, 2**64 - 1, 0, 0, 0, limits.TTL_MS_MAX],
        priorities=[0] * 5 + [256, 0, 0, 255],
        groups=[""] * 6 + ["é" * 128, "", "g" * 255],
    )
    response = await publish_frame(client, request)
    assert {each.code for each in response.refusals} == {"INVALID_ARGUMENT"}
    assert {each.sequence: each.text for each in response.refusals} == {
        2: "delay_ms must be from 0 to 63158400000, not 63158400001",
        3: "a message may have either delay_ms or deliver_at_ms, not both",
        5: f"ttl_ms must be from 0 to 315360000000, not {2**64 - 1}",
        6: "priority must be from 0 to 255, not 256",
        7: "group of 256 bytes exceeds the limit of 255 bytes",
        8: "routing key of 256 bytes exceeds the limit of 255 bytes",
    }
    assert [body for _, body in await client.fetch("q")] == [b"1", b"4"]
    assert api.log.machine.queue("q").scheduled == 1


@pytest.mark.usefixtures("in_1970")
async def test_message_rejected_for_too_long_a_delay_is_rejected_again_when_resent_later(api: Api, client: Client):
    too_far_ms = api.clock.wall_ms() + limits.DELAY_MS_MAX + 60_000
    request = routed_frame(1, b"1", b"2", deliver_at_ms=[0, too_far_ms])
    for _ in range(2):
        (refusal,) = (await publish_frame(client, request)).refusals
        assert (refusal.sequence, refusal.reason) == (2, "DELAY_TOO_LONG")
        api.log.advance(120)
    assert [body for _, body in await client.fetch("q")] == [b"1"]


async def test_publish_frame_with_conflicting_invalid_or_unknown_fields_fails_the_rpc(client: Client) -> None:
    rows = limits.MARKED_ROWS_MAX + 1
    nested = routed_frame(1, b"x")
    with_unknown_field(nested.destinations[0])
    unknown = "this member does not know field 63 of {}: upgrade it, or leave the field out"
    for request, text in (
        (frame(1, b"x", ttls_ms=[1]), "a frame with ttls_ms must have destinations instead of routing_keys"),
        (frame(1, b"x", destinations=[{}]), "a frame must have either destinations or routing_keys, not both"),
        (routed_frame(1, b"x", groups=["a", "b"]), "groups and sizes must have the same length, not 2 and 1"),
        (routed_frame(1, b"x", key_numbers=[1]), "routing key index 1 is out of range"),
        (routed_frame(1, b"x", to=[("e" * 256, "")]), "exchange name of 256 characters exceeds the limit of 255 bytes"),
        (
            routed_frame(1, *[b"x"] * rows, priorities=[1] * rows),
            "publish frame has 1001 entries in sizes; with publish options, the limit is 1000",
        ),
        (with_unknown_field(frame(1, b"x")), unknown.format("PublishRequest")),
        (nested, unknown.format("Destination")),
    ):
        async with stream(client, "Publish") as publish:
            await publish.write(request)
            assert await publish.fails_with() == (grpc.StatusCode.INVALID_ARGUMENT, text)
    assert await client.fetch("q") == []


async def test_first_consume_request_rejects_a_long_subscription_name_or_an_unknown_field(client: Client) -> None:
    for request, text in (
        (pb.ConsumeRequest(queue="q", subscription="s" * 65), "subscription of 65 bytes exceeds the limit of 64 bytes"),
        (with_unknown_field(pb.ConsumeRequest(queue="q")), "this member does not know field 63 of ConsumeRequest"),
    ):
        async with stream(client, "Consume") as consume:
            await consume.write(request)
            code, details = await consume.fails_with()
            assert (code, details[: len(text)]) == (grpc.StatusCode.INVALID_ARGUMENT, text)


async def test_confirm_names_the_full_queue_that_was_skipped(api: Api, client: Client) -> None:
    api.log.apply(DeclareQueue(api.admin, "small", "q", 1, -1, False, features=QueueFeatures(overflow="skip")))
    response = await publish_frame(client, frame(1, b"1", b"2", b"3"))
    assert response == pb.PublishResponse(confirmed=3, skips=[pb.PublishSkip(sequence=2, count=2, queue="small")])
    assert len(await client.fetch("q")) == 3


def test_confirm_reports_skipped_full_queues_only_for_messages_that_were_not_rejected() -> None:
    rows = [EnqueueRun(0, 2, 1), EnqueueRun(0, 1, 1), EnqueueRun(1, 1, 1), EnqueueRun(0, 4, 1)]
    keys = (
        KeyRejected(0, Rejected(Reason.SKIPPED, "small"), stored=1),
        KeyRejected(0, Rejected(Reason.QUEUE_FULL, "large", (4, 4, 1)), stored=4),
    )
    invalid_row = RejectedMessages(12, 1, invalid("priority", "too high"))
    rejected, skipped = find_rejected_and_skipped([PartRejected(9, 17, keys)], 10, rows, [invalid_row])
    assert [(each.first, each.messages) for each in rejected] == [(12, 1), (16, 2)]
    assert list(skipped) == [(11, 1, "small", False), (14, 2, "small", False)]


def test_adjacent_rows_with_the_same_error_share_one_refusal() -> None:
    rows = [EnqueueRun(0, 1, 1 + at % 2) for at in range(6)]
    keys = (KeyRejected(0, Rejected(Reason.QUEUE_FULL, "large", (4, 4, 1)), stored=0),)
    invalid_rows = [RejectedMessages(first, 1, invalid("data", "empty")) for first in (1, 2)]
    parts = [PartRejected(0, 4, keys), PartRejected(4, 6, keys)]
    rejected, _ = find_rejected_and_skipped(parts, 1, rows, invalid_rows)
    assert [(each.first, each.messages) for each in rejected] == [(1, 2), (3, 4)]


def test_long_report_is_split_with_all_its_refusals_in_the_last_response() -> None:
    skipped = [SkippedMessages(at, 1, "q" * 255) for at in range(1, 15_001)]
    rejected = [RejectedMessages(at, 1, invalid("data", "x" * 500)) for at in range(15_001, 16_001)]
    reports = list(encode_reports(rejected, skipped))
    assert max(map(len, reports)) < limits.MESSAGE_BYTES_MAX
    responses = map(pb.PublishResponse.FromString, reports)
    assert [(len(each.skips), len(each.refusals)) for each in responses] == [(15_000, 0), (0, 1_000)]


async def test_python_client_reads_a_report_that_spans_responses(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sybline.api.messaging.publish_outcome._REPORT_BYTES_MAX", 16)
    for name in ("full1", "full2", "full3"):
        api.log.apply(DeclareQueue(api.admin, name, "q", 1, -1, False, features=QueueFeatures(overflow="skip")))
    async with sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        assert await broker.publish_many("q", [b"1", b"2"]) == {1: ("full1", "full2", "full3")}


def test_ready_messages_of_a_publish_are_counted_by_routing_key_and_exchange_excluding_delayed_ones() -> None:
    runs = (EnqueueRun(0, 2, 0), EnqueueRun(1, 3, 0), EnqueueRun(1, 4, 0), EnqueueRun(0, 5, 0))
    marks = (
        NO_DELIVERY_OPTIONS,
        DeliveryOptions(ttl_ms=1),
        DeliveryOptions(delay_ms=1),
        DeliveryOptions(deliver_at_ms=1),
    )
    command = EnqueueFrame(
        Caller("u", b""), ("k", "k"), runs, memoryview(b""), exchanges=("", "e"), delivery_options=marks
    )
    assert ready_counts_by_destination(command) == [(("k", ""), 2), (("k", "e"), 3), (("k", "e"), 0), (("k", ""), 0)]
