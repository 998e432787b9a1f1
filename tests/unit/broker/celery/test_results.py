"""The backend of `setup(app, results=…)`, with the test in the role of the workers."""

import pickle
import threading
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest
from celery import Celery, chord, group
from celery.app.task import Context
from celery.exceptions import BackendStoreError, ChordError, ImproperlyConfigured, TaskRevokedError
from celery.exceptions import TimeoutError as ResultTimeoutError
from kombu.exceptions import OperationalError

from sybline import limits
from sybline.amqp_codec.extensions import CALLS_CAPABILITY
from sybline.celery import UnsupportedBrokerError, setup
from sybline.celery.application.results import chord_runs
from sybline.client.amqp_workers.cancelling import cancel_jobs
from sybline.client.amqp_workers.failover import Send, within_send_s
from sybline.client.amqp_workers.outages import is_outage
from tests.support.senders import QUEUE, Scene, run_sender
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow


async def run(program: Callable[[Scene], None], *, unique: bool = False) -> None:
    def with_results(scene: Scene) -> None:
        scene.app.conf.result_backend = None
        setup(scene.app, results="1h")
        try:
            program(scene)
        finally:
            scene.app.amqp.sybline_tunnel.close()

    await run_sender(with_results, unique=unique)


def take(scene: Scene) -> list[Any]:
    """Remove the ready tasks, and return their requests."""
    with scene.app.connection() as connection:
        messages = iter(lambda: connection.default_channel.basic_get(QUEUE, no_ack=True), None)
        decode = connection.default_channel.message_to_python
        bodies = [(each.headers, decode(each).decode()) for each in messages]
    return [Context(headers, args=body[0], delivery_info={"routing_key": QUEUE}, **body[2]) for headers, body in bodies]


def finish(scene: Scene, *requests: Any) -> None:
    for each in requests:
        scene.app.backend.mark_as_done(each.id, each.args[0], each)


def new_app(broker: str = "amqp://127.0.0.1:1", **options: Any) -> Any:
    app = Celery(broker=broker, set_as_current=False, **options)
    setup(app, results="1d")
    return app


def test_a_second_backend_is_an_error_except_in_tests_without_a_cluster() -> None:
    with pytest.raises(ImproperlyConfigured, match="two result backends"):
        _ = new_app(backend="cache+memory://").backend
    eager = new_app(backend="cache+memory://", task_always_eager=True)
    assert eager.backend.as_uri() == new_app("memory://").backend.as_uri() == "memory:///"
    with pytest.raises(ValueError, match="results must be a duration"):
        setup(eager, results="forever")


def test_a_spawned_process_has_the_backend() -> None:
    with patch("celery._state._tls.current_app", app := new_app()):
        copies = [pickle.loads(pickle.dumps(each)).backend for each in (app.AsyncResult("id"), app)]
    assert [(each.as_uri(), each.expires) for each in copies] == [("sybline://", 86_400)] * 2


async def test_states_are_kept_in_order_and_forgotten() -> None:
    def program(scene: Scene) -> None:
        backend, read = scene.app.backend, scene.app.AsyncResult
        backend.store_result("id", {"done": 1}, "PROGRESS")
        assert (read("id").state, read("id").info, read("other").state) == ("PROGRESS", {"done": 1}, "PENDING")
        with pytest.raises(ResultTimeoutError):
            read("id").get(timeout=0)
        backend.mark_as_failure("id", KeyError("x"))
        backend.mark_as_started("id")
        with pytest.raises(KeyError):
            read("id").get()
        for value in (1, 2):
            backend.mark_as_done("id", value)
        scene.app.GroupResult("all", [read("id")]).save()
        saved = scene.app.GroupResult.restore("all", app=scene.app)
        assert saved.get() == [1]
        saved.forget(), saved.delete()
        assert (read("id").state, scene.app.GroupResult.restore("all", app=scene.app)) == ("PENDING", None)

    await run(program)


async def test_wait_reports_progress_and_callbacks_after_a_lost_connection() -> None:
    def program(scene: Scene) -> None:
        seen, other = [], scene.app.AsyncResult("other")
        other.then(lambda result: seen.append(result.result))
        del other
        scene.app.backend.store_result("id", 50, "PROGRESS")

        def end() -> None:
            scene.app.backend.mark_as_done("other", "then")
            scene.app.backend.mark_as_done("id", 100)

        def on_message(meta: Any) -> None:
            if meta["status"] == "PROGRESS":
                scene.proxies[0].close()
                (thread := threading.Thread(target=end)).start()
                thread.join(HANG_S)
            seen.append(meta["result"])

        assert scene.app.AsyncResult("id").get(timeout=HANG_S, on_message=on_message) == 100
        scene.app.backend.mark_as_done("last", 0)
        scene.app.ResultSet([scene.app.AsyncResult("last")]).get()
        with pytest.raises(ResultTimeoutError):
            scene.app.AsyncResult("never").get(timeout=0)
        assert seen == [50, 100, "then"]

    await run(program)


async def test_what_is_too_large_becomes_an_error_that_names_the_limit() -> None:
    def program(scene: Scene) -> None:
        with pytest.raises(BackendStoreError, match=r"limits\.body_bytes_max") as raised:
            scene.app.backend.mark_as_done("id", "x" * limits.BODY_BYTES_DEFAULT)
        assert not is_outage(raised.value)
        scene.app.backend.mark_as_failure("id", ValueError("x" * limits.BODY_BYTES_DEFAULT))
        with pytest.raises(BackendStoreError, match=r"limits\.body_bytes_max"):
            scene.app.AsyncResult("id").get()

    await run(program)


async def test_member_without_results_is_named_at_once_but_a_job_waits_for_its_upgrade() -> None:
    def program(scene: Scene) -> None:
        with (
            patch("sybline.client.amqp_workers.tunnel.CALLS_CAPABILITY", CALLS_CAPABILITY + ".later"),
            pytest.raises(UnsupportedBrokerError, match=r"0\.12\.0") as raised,
        ):
            scene.app.AsyncResult("id").get()
        assert is_outage(raised.value)

    await run(program)


@pytest.mark.parametrize("kind", [list, lambda tasks: (each for each in tasks)], ids=["list", "generator"])
async def test_body_is_sent_once_after_all_parts_although_they_repeat(kind: Any) -> None:
    def program(scene: Scene) -> None:
        with patch.object(chord_runs, "_PAGE_BYTES", 50):
            chord(kind([scene.task.s(each).set(ignore_result=True) for each in range(4)]), scene.task.s()).delay()
        last, *others = take(scene)
        finish(scene, *others, *others)
        assert not scene.stored
        crash = patch.object(scene.app.backend, "_send_body", side_effect=KeyboardInterrupt)
        with crash, pytest.raises(KeyboardInterrupt):
            finish(scene, last)
        send = scene.app.backend._send_body
        crash = patch.object(scene.app.backend, "_send_body", side_effect=lambda *values: send(*values) or 1 / 0)
        with crash, pytest.raises(ZeroDivisionError):
            finish(scene, last)
        (body,) = take(scene)
        finish(scene, last, last, *others)
        assert (body.args, scene.stored, scene.app.AsyncResult(body.id).state) == ([[0, 1, 2, 3]], 0, "PENDING")
        assert scene.amqp.api.log.machine.count_results()[0] == 1

    await run(program)


async def test_unique_body_is_sent_once_and_takes_its_key() -> None:
    def program(scene: Scene) -> None:
        chord([scene.task.s(1)], scene.task.s()).delay()
        (part,) = take(scene)
        send = scene.app.backend._send_body
        crash = patch.object(scene.app.backend, "_send_body", side_effect=lambda *values: send(*values) or 1 / 0)
        with crash, pytest.raises(ZeroDivisionError):
            finish(scene, part)
        finish(scene, part)
        assert scene.task.delay([1]).is_duplicate
        (body,) = take(scene)
        assert scene.app.AsyncResult(body.id).state == "PENDING"

    await run(program, unique=True)


async def test_chord_waits_for_added_parts_and_can_be_sent_again() -> None:
    def program(scene: Scene) -> None:
        (whole := chord([scene.task.s(1), scene.task.s(2)], group(scene.task.s(), scene.task.s()))).freeze()
        for _ in range(2):
            whole.delay()
            first, second = take(scene)
            scene.app.backend.add_to_chord(first.group, scene.app.AsyncResult("added"))
            finish(scene, first, second)
            assert not scene.stored
            finish(scene, Context(vars(first), id="added", args=[3]))
            assert [each.args for each in take(scene)] == [[[1, 2, 3]]] * 2

    await run(program)


async def test_chord_raises_as_a_send_does_after_the_send_timeout() -> None:
    def program(scene: Scene) -> None:
        scene.app.conf.broker_transport_options["send_timeout"] = 0.2
        with (
            patch.object(scene.app.amqp.sybline_tunnel, "_attempt", side_effect=ConnectionRefusedError) as attempt,
            pytest.raises(OperationalError, match="the chord is not sent"),
        ):
            chord([scene.task.s(1), scene.task.s(2)], scene.task.s()).delay()
        assert attempt.call_count < 5

    await run(program)


async def test_chord_of_a_running_task_has_the_send_timeout_unless_it_is_a_link() -> None:
    def program(scene: Scene) -> None:
        scene.app.conf.broker_transport_options["send_timeout"] = 7
        sends = []

        def refuse(*_: Any, **__: Any) -> None:
            sends.append(within_send_s(60))
            raise LookupError

        with (
            patch.object(type(scene.app), "current_worker_task", scene.task),
            patch.object(scene.app.amqp.sybline_tunnel, "_attempt", side_effect=refuse),
        ):
            for options in ({}, {"parent_id": "running", "root_id": "running"}):
                with pytest.raises(LookupError):
                    chord([scene.task.s(1), scene.task.s(2)], scene.task.s()).apply_async(**options)
        assert (sends[0] <= 7, sends[-1]) == (True, 60)

    await run(program)


async def test_chord_that_a_task_sends_twice_has_one_body() -> None:
    def program(scene: Scene) -> None:
        (whole := chord([scene.task.s(1), scene.task.s(2)], scene.task.s())).freeze()
        for bodies in (1, 0):
            with Send(continues_job=True):
                whole.delay()
            finish(scene, *take(scene))
            assert len(take(scene)) == bodies

    await run(program)


async def test_header_that_is_a_generator_passes_its_error_on() -> None:
    def program(scene: Scene) -> None:
        def generate() -> Any:
            yield from (scene.task.s(0), scene.task.s(1) | scene.task.s(), scene.task.s(2), scene.task.s(3))
            raise LookupError

        with pytest.raises(LookupError):
            chord(generate(), scene.task.s()).delay()

    await run(program)


async def test_cancelled_part_that_runs_on_is_revoked_and_fails_its_chord() -> None:
    def program(scene: Scene) -> None:
        result = chord([scene.task.s(1), scene.task.s(2)], scene.task.s()).delay()
        parts = take(scene)
        cancel_jobs(scene.app.amqp.sybline_tunnel, [parts[0].id])
        with pytest.raises(TaskRevokedError, match="cancelled by"):
            result.get(timeout=HANG_S)
        finish(scene, *parts)
        assert (result.state, type(result.result), scene.stored) == ("FAILURE", ChordError, 0)

    await run(program)
