"""What the former transport `sybline://` has stored runs over `amqp://`. Release 0.11.0 has produced the fixture."""

import asyncio
import json
from base64 import b64encode
from pathlib import Path
from typing import Any
from unittest.mock import Mock
from uuid import UUID

import amqp
import pytest
from kombu.transport import pyamqp

from sybline import Broker, limits
from sybline.celery.application.workers.orphans import Orphans
from sybline.celery.envelope import unwrap_envelope
from sybline.celery.messages import PROPERTIES_HEADER
from sybline.client.amqp_workers.leases import WorkerLeases
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import connected_app, new_app, url_of
from tests.support.cluster import ROOT
from tests.support.python_client import connect
from tests.unit.broker.celery.noting_worker import noting_worker

CALLS = [json.loads(each) for each in (ROOT / "tests/data/celery_transport/calls.jsonl").read_text().splitlines()]
PLAIN = next(values[1] for _, values, _ in CALLS if '"id": "plain"' in values[-1])
RUN = [
    *("plain", "compressed", repr(b"\xff pickled"), "protocol 1", "acme"),
    *("countdown", "retried", "routed", "first link", "second link"),
]


async def replay(broker: Broker) -> None:
    for method, values, options in CALLS:
        await getattr(broker, method)(*([values[0], values[1].encode()] if method == "publish" else values), **options)


def delivered(body: str, **headers: Any) -> Any:
    message = amqp.Message(body.encode(), application_headers=headers)
    message.delivery_info = {"consumer_tag": "1", "delivery_tag": 1}
    return message


@pytest.mark.slow
async def test_worker_runs_the_stored_tasks_and_their_dead_letters(tmp_path: Path) -> None:
    async with serving_amqp() as amqp:
        machine = amqp.api.log.machine
        async with connect(amqp.api) as broker:
            await replay(broker)
            names = {job.name async for job in broker.jobs("celery")}
            assert names >= {"note", "retried", "failing", "unknown"}
            amqp.api.log.advance(61)
            with noting_worker(tmp_path, url_of(amqp)) as worker:
                await worker.wait(lambda: len(worker.texts) >= len(RUN), "the tasks have run")
                await worker.wait(lambda: not (machine.queue("celery").ready or machine.queue("celery").leased), "acks")
                assert worker.texts == sorted(RUN)
                assert worker.log.count("Discarding revoked task") == 2
                [failed] = [job async for job in broker.jobs("celery", job_state="failed")]
                assert (failed.name, failed.id, failed.error) == ("failing", "failing", "KeyError: 'failing'")
                worker.release_tasks()
                await broker.redrive_jobs("celery", job_id="failing")
                await worker.wait(lambda: "failing" in worker.texts, "the dead letter has run")
            [copy] = [job async for job in broker.jobs("celery", job_id="unknown")]
            assert (copy.call, copy.error) == ("unknown('unknown')", "NotRegistered: 'unknown'")
            assert json.loads(copy.body)[0] == ["unknown"]
            assert copy.headers[PROPERTIES_HEADER] == '{"nautobot_job_profile": true}'
    unique = next(each for each in worker.notes if each["text"] == "acme")
    assert (unique["headers"]["x-sybline-group"], unique["delivery_info"]["priority"]) == ("acme", 7)
    assert unique["properties"]["nautobot_job_user_id"] == repr(UUID(int=7))
    assert isinstance(unique["properties"]["timestamp"], int)


@pytest.mark.slow
async def test_task_that_arrives_long_before_its_eta_waits_in_its_queue_again(tmp_path: Path) -> None:
    async with serving_amqp() as amqp:
        async with connect(amqp.api) as broker:
            await replay(broker)
            await broker.delete_jobs("celery", job_state="waiting")
        amqp.api.log.advance(31 * 86_400)
        queue = amqp.api.log.machine.queue
        with noting_worker(tmp_path, url_of(amqp)) as worker:
            await worker.wait(lambda: queue("celery").scheduled and not queue("celery").leased, "the task is delayed")
        async with connect(amqp.api) as broker:
            assert [(job.id, job.state) async for job in broker.jobs("celery")] == [("too early", "scheduled")]


@pytest.mark.slow
async def test_options_of_a_call_reach_the_task_as_its_properties(tmp_path: Path) -> None:
    def send() -> None:
        with connected_app(url_of(amqp)) as app:
            app.send_task("note", ["job"], declare=[], nautobot_job_user_id=UUID(int=7), nautobot_job_profile=False)

    async with serving_amqp() as amqp:
        with noting_worker(tmp_path, url_of(amqp)) as worker:
            await worker.wait(lambda: "ready." in worker.log, "the worker is ready")
            await asyncio.to_thread(send)
            await worker.wait(lambda: worker.notes, "the task has run")
    [note] = worker.notes
    assert note["properties"]["nautobot_job_user_id"] == repr(UUID(int=7))
    assert note["properties"]["nautobot_job_profile"] is False
    assert PROPERTIES_HEADER not in (note["headers"] or {})


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ({"x-queue-type": "quorum"}, {}),
        ({"x-queue-type": "classic", "x-queue-mode": "lazy"}, {}),
        ({"x-max-priority": 255}, {"max_priority": limits.QUEUE_PRIORITY_MAX}),
        ({"x-message-ttl": 0}, {"message_ttl_ms": limits.TTL_MS_MIN}),
        ({"x-expires": 90_000, "x-consumer-timeout": 90_000}, {"expires_ms": 90_000, "consumer_timeout_ms": 90_000}),
        ({"x-group-max-unacked": 2}, {"group_max_unacked": 2}),
    ],
    ids=str,
)
async def test_queue_of_the_transport_can_be_declared_with_its_arguments(arguments: Any, options: Any) -> None:
    """The options are those that the transport has made of the arguments."""
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        await broker.create_queue("celery", key="celery", defaults={"max_messages": 1_000_000}, **options)
        reply = await (await amqp.channel()).call("queue.declare", queue="celery", durable=True, arguments=arguments)
        assert reply.name == "queue.declareok"


async def test_argument_that_the_transport_has_ignored_is_rejected_until_the_queue_has_its_option() -> None:
    async def declare(**arguments: Any) -> Any:
        return await (await amqp.channel()).call("queue.declare", queue="celery", durable=True, arguments=arguments)

    ignored = {"x-dead-letter-exchange": "dead"}
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        await broker.create_queue("celery", key="celery", defaults={"max_messages": 1_000_000})
        assert (await declare()).name == "queue.declareok"
        with pytest.raises(Exception, match="inequivalent arg 'dead_letter_exchange'"):
            await declare(**ignored)
        await broker.update_queue("celery", dead_letter_exchange="dead")
        assert (await declare(**ignored)).name == "queue.declareok"


def test_orphan_gets_its_failure() -> None:
    consumer = Mock(app=(app := new_app(backend="cache+memory://")), resumer=Mock(leases=WorkerLeases()))
    consumer.endings.submit = lambda call: call()
    channel = consumer.task_consumer.channel
    consumer.task_consumer.accept, channel.events = {"application/json"}, {"basic_return": set()}
    channel.message_to_python = pyamqp.Message
    Orphans(consumer).start(consumer)
    [on_return] = channel.events["basic_return"]
    on_return(Mock(reply_text="1"), "amq.sybline.orphans", "celery", delivered(PLAIN, **{"x-sybline-unstored": ""}))
    assert app.AsyncResult("plain").state == "FAILURE"


@pytest.mark.parametrize(
    "change",
    [
        {"body": "a"},
        {"body": None},
        {"headers": []},
        {"headers": {"compression": "application/x-gzip"}},
        {"headers": {"compression": "unknown"}},
        {"properties": {}},
        {"properties": 1},
        {"content-type": None},
    ],
    ids=str,
)
def test_malformed_envelope_stays_as_it_is(change: dict[str, Any]) -> None:
    message = pyamqp.Message(delivered(body := json.dumps(json.loads(PLAIN) | change)))
    assert not unwrap_envelope(message)
    assert (message.body, message.headers, message.content_type) == (body.encode(), {}, None)


def test_envelope_overrides_nothing_that_the_broker_says_of_its_delivery() -> None:
    envelope = json.loads(PLAIN) | {"body": b64encode(b"task").decode()}
    envelope["headers"] |= {"x-sybline-receipt": "old", "x-last-attempt": True, "x-delay": 500}
    envelope["properties"] |= {"user_id": "admin", "delivery_info": {"exchange": "", "routing_key": "q", "other": 1}}
    message = pyamqp.Message(delivered(json.dumps(envelope), **{"x-sybline-receipt": "new"}))
    assert (unwrap_envelope(message), message.body) == (True, b"task")
    assert [message.headers.get(each) for each in ("x-sybline-receipt", "x-last-attempt", "x-delay")] == [
        "new",
        None,
        -500,
    ]
    assert "user_id" not in message.properties
    assert message.delivery_info == {"consumer_tag": "1", "delivery_tag": 1, "exchange": "", "routing_key": "q"}
