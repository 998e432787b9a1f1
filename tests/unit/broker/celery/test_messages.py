"""A task's message is Celery's own plus our options, whichever way it reaches the sender."""

import asyncio
from contextlib import ExitStack
from datetime import timedelta
from unittest.mock import Mock, patch
from uuid import UUID

import pytest
from amqp import Channel
from amqp.exceptions import MessageNacked
from celery import Celery, chain, chord, group, signals, uuid
from kombu.exceptions import OperationalError

from sybline.celery.messages import PROPERTIES_HEADER, pack_properties, unpack_properties
from tests.support.celery_apps import new_app, take_all, take_headers
from tests.support.senders import QUEUE, Scene, run_sender
from tests.support.waiting import HANG_S

both_protocols = pytest.mark.parametrize("protocol", [1, 2])


def sync(account): ...


def test_stamp_may_have_the_name_of_an_option() -> None:
    call = (app := new_app(task_default_queue=uuid())).task(sync, shared=False).s(1)
    call.stamp(tenant="acme")
    call.delay()
    assert take_headers(app)["stamps"] == {"tenant": "acme"}


@pytest.mark.slow
@both_protocols
async def test_eta_keeps_its_text_and_the_publish_signals_see_it(protocol: int) -> None:
    eta, seen = new_app().now().replace(tzinfo=None) + timedelta(seconds=500), []

    def note(headers, body, **_) -> None:
        seen.append((headers if protocol == 2 else body)["eta"])

    def program(scene: Scene) -> None:
        scene.app.conf.update(timezone="Asia/Tokyo", task_protocol=protocol)
        scene.task.apply_async([1], eta=eta)
        assert scene.stored == 0
        loop.call_soon_threadsafe(scene.amqp.api.log.advance, 501)
        with scene.app.connection() as connection, connection.SimpleQueue(scene.app.amqp.queues[QUEUE]) as queue:
            message = queue.get(timeout=HANG_S)
        assert [*seen, message.headers["x-sybline-eta"]] == [eta.isoformat()] * 3
        assert (message.headers if protocol == 2 else message.payload)["eta"] is None

    loop = asyncio.get_running_loop()
    with ExitStack() as stack:
        for each in (signals.before_task_publish, signals.after_task_publish):
            stack.callback(each.disconnect, each.connect(note))
        await run_sender(program)


@pytest.mark.slow
@both_protocols
async def test_task_that_bypasses_send_task_has_its_options_and_its_confirm(protocol: int) -> None:
    def program(scene: Scene) -> None:
        (app := scene.app).conf.task_protocol, task_id = protocol, uuid()
        name = app.task(sync, shared=False, unique=True, tenant="account").name
        results = [Celery.send_task(app, name, ["acme"], task_id=task_id) for _ in range(2)]
        Celery.send_task(app, name, ["later"], countdown=60)
        with pytest.raises((MessageNacked, OperationalError)):
            Celery.send_task(app, name, ["third"])
        assert (scene.stored, results[1].state, take_headers(app)["x-sybline-group"]) == (1, "PENDING", "acme")

    await run_sender(program, room=2)


@pytest.mark.slow
async def test_sent_events_wait_for_no_confirm() -> None:
    def program(scene: Scene) -> None:
        scene.app.conf.task_send_sent_event = True
        with patch.object(Channel, "basic_publish_confirm", Mock(side_effect=AssertionError)):
            scene.send(0)
            group(list(map(scene.task.s, range(5)))).delay()
        assert scene.stored == 6

    await run_sender(program)


@pytest.mark.slow
async def test_only_a_call_with_options_of_its_own_has_a_header_for_them() -> None:
    def program(scene: Scene) -> None:
        task, call = scene.task, scene.task.s(1)
        task.apply_async([1], expires=60, priority=3, time_limit=9, argsrepr="x", shadow="y", compression="zlib")
        call.clone().stamp(run="1")
        for canvas in (chain(call, call), group(call, call), chord([call, call], call)):
            canvas.stamp(run="1")
            canvas.delay()
        task.push_request(id="1", args=[1], kwargs={}, origin="here", called_directly=False)
        task.request.delivery_info = {"exchange": "celery", "routing_key": "celery", "redelivered": False}
        task.retry(countdown=0, throw=False)
        task.pop_request()
        chord([call], call).apply_async(interval=1, max_retries=2, propagate=False, now=scene.app.now())
        task.apply_async([1], own=True)
        task.apply_async([1], interval=1, max_retries=2, timezone=scene.app.timezone)  # As the body of that chord.
        headers = [each.get(PROPERTIES_HEADER) for each in take_all(scene.app)]
        assert headers == [None] * 8 + ['{"own": true}', None]

    await run_sender(program)


def test_option_that_is_no_json_or_too_large_is_dropped_with_a_warning(caplog) -> None:
    proxy = Mock(__json__=Mock(side_effect=RuntimeError))
    options = {"lock": object(), "proxy": proxy, "user": UUID(int=7), "large": "x" * 5000, "priority": 1}
    unpack_properties(message := Mock(headers=pack_properties(options), properties={}))
    assert (message.headers, message.properties) == ({}, {"user": UUID(int=7)})
    assert [each.args[0] for each in caplog.records] == ["lock", "proxy", "large"]


@pytest.mark.parametrize("packed", ['{"user_id": "admin", "sybline_key": ["q", "k"]}', "[1]", "{", 7])
def test_header_sets_no_property_of_amqp_or_of_the_worker(packed: object) -> None:
    unpack_properties(message := Mock(headers={PROPERTIES_HEADER: packed}, properties={}))
    assert message.properties == {}
