"""A frame above the work limit of one log entry is split transparently."""

import pytest

from sybline import limits
from sybline.errors import OutcomeUnknown
from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Done
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api, serving_api
from tests.support.streams import bodies_of, publish_frame, routed_frame, stream

BODIES = [b"%d" % 7**number for number in range(30)]
SIZES = {"all": 100, "rejects": 20, "skips": 5}


def subscribe(api: Api) -> None:
    assert api.log.apply(DeclareExchange(api.admin, "events", "fanout")) == Done()
    for name, size in SIZES.items():
        features = QueueFeatures(overflow="skip" if name == "skips" else "reject")
        assert api.log.apply(DeclareQueue(api.admin, name, name, size, 0, False, features=features)) == Done()
        assert api.log.apply(AddBinding(api.admin, "events", "", name)) == Done()


def events() -> pb.PublishRequest:
    """Return a frame in which each message is a run. The third one is invalid."""
    groups = [f"customer-{number}" for number in range(len(BODIES))]
    priorities = [999 * (number == 2) for number in range(len(BODIES))]
    return routed_frame(1, *BODIES, to=[("events", "")], groups=groups, priorities=priorities)


def check_outcome(api: Api, response: pb.PublishResponse) -> None:
    refused = {each.sequence + n: each.reason for each in response.refusals for n in range(each.count)}
    skipped = [(each.sequence, each.count, each.queue) for each in response.skips]
    assert response.confirmed == len(BODIES)
    assert refused == {3: "INVALID_ARGUMENT"} | dict.fromkeys(range(22, 31), "QUEUE_FULL")
    assert skipped == [(7, 15, "skips")]
    stored = [len(body) for body in BODIES[:2] + BODIES[3:21]]
    for name, size in SIZES.items():
        assert [each.size_bytes for each in api.log.machine.peek(name, 0)] == stored[:size]


@pytest.fixture(autouse=True)
def _small_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PUBLISHED_RUNS_MAX", 40)
    monkeypatch.setattr(limits, "PUBLISH_COST_MAX", 40)


@pytest.mark.parametrize("producer", [b"producer", b""])
async def test_publish_batch_over_the_log_entry_limit_is_split_and_stored_in_order(producer: bytes) -> None:
    async with serving_api() as api, api.client() as client:
        subscribe(api)
        request = events()
        request.producer = producer
        check_outcome(api, await publish_frame(client, request))
        async with stream(client, "Consume") as consume:
            await consume.write(pb.ConsumeRequest(queue="skips", credit=5))
            assert bodies_of(await consume.read()) == BODIES[:2] + BODIES[3:6]


async def test_publish_order_is_kept_after_a_batch_that_is_split_into_several_log_entries() -> None:
    async with serving_api() as api, api.client() as client, stream(client, "Publish") as publish:
        subscribe(api)
        await publish.write(events())
        await publish.write(routed_frame(len(BODIES) + 1, bytes(99), to=[("", "all")]))
        while (await publish.read()).confirmed <= len(BODIES):
            pass
        assert [each.size_bytes for each in api.log.machine.peek("all", 0)][20:] == [99]


@pytest.mark.parametrize("parts_stored", [1, 4, 8, 10])
@pytest.mark.parametrize("later_cost_max", [12, 70, 10_000])
async def test_resent_publish_batch_has_the_same_outcome_however_it_is_split_into_log_entries(
    monkeypatch: pytest.MonkeyPatch, parts_stored: int, later_cost_max: int
) -> None:
    async with serving_api() as api, api.client() as client:
        subscribe(api)
        turns, proposed = api.server.services.gate.publisher.turns, []
        publish = turns.publish

        def lose_a_reply(command, on_outcome, deadline_s):
            proposed.append(command)
            is_lost = len(proposed) == parts_stored
            publish(
                command,
                lambda outcome: on_outcome(OutcomeUnknown("the leader died") if is_lost else outcome),
                deadline_s,
            )

        monkeypatch.setattr(turns, "publish", lose_a_reply)
        async with stream(client, "Publish") as broken:
            await broken.write(events())
            await broken.fails_with()
        monkeypatch.setattr(limits, "PUBLISHED_RUNS_MAX", 1_000)
        monkeypatch.setattr(limits, "PUBLISH_COST_MAX", later_cost_max)
        check_outcome(api, await publish_frame(client, events()))
