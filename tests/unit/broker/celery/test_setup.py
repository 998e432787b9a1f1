"""`sybline.celery.setup` without a worker. tests/frameworks/jobs has real ones."""

import asyncio
from contextlib import suppress
from dataclasses import make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from enum import Enum
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import dramatiq
import pytest
from billiard.einfo import ExceptionInfo
from celery import Celery, beat, signals
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError

from sybline.celery import setup
from sybline.celery.application.installation import JobWorker
from sybline.celery.application.workers.requests import JobRequest, current_consumer
from sybline.celery.mixins import with_mixin
from sybline.dramatiq import SyblineBroker
from sybline.jobs.options import JobOptions
from sybline.jobs.support import UnsupportedBrokerError, check_amqp_server
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import new_app, take_headers, url_of
from tests.support.waiting import HANG_S, wall_clock_s


def sync(account, full=False, **more):
    return account


def start(app: Any) -> None:
    multiplier = app.conf.worker_prefetch_multiplier
    worker = SimpleNamespace(app=app, prefetch_multiplier=multiplier, hostname="one@here", consumer_cls=object)
    JobWorker(worker).create(worker)


def test_worker_keeps_its_prefetch_after_a_reconnect() -> None:
    name = "worker_enable_prefetch_count_reduction"
    assert (new_app().conf[name], Celery(set_as_current=False).conf[name]) == (False, True)


@pytest.mark.parametrize(
    ("name", "namespace"), [("task_acks_late", None), ("CELERY_TASK_ACKS_LATE", "CELERY"), ("CELERY_ACKS_LATE", None)]
)
def test_setting_that_loads_late_wins_and_is_named(name: str, namespace: str | None, caplog) -> None:
    app = new_app()
    assert not app.configured
    app.config_from_object({name: False}, namespace=namespace)
    task = app.task(sync, shared=False)
    start(app)
    assert (task.acks_late, task.reject_on_worker_lost) == (False, True)
    assert ["acks_late is off" in each for each in caplog.messages] == [True]
    assert not Celery(set_as_current=False).conf.task_reject_on_worker_lost


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"tenant": "acount"}, "not one of its arguments"),
        ({"unique": ["account", 3]}, "not one of its arguments"),
        ({"unique_for": 5}, "need the option unique"),
        ({"unique": True, "unique_for": "soon"}, "must be a duration"),
        ({"unique": True, "unique_until": "done"}, "must be 'ack'"),
        ({"debounce": True}, "debounce must be a duration"),
        ({"debounce": 5, "unique_for": 5}, "debounce cannot be used with"),
    ],
)
def test_wrong_option_stops_the_worker(options: dict[str, Any], text: str) -> None:
    (app := new_app()).task(sync, shared=False, **options)
    with pytest.raises(ValueError, match=text):
        start(app)


def test_equal_calls_have_one_key() -> None:
    key = JobOptions("sync", sync, {"unique": True}).unique_headers
    assert key([1], {}) == key([], {"full": False, "account": 1}) == key([1.0, False], {})
    assert key([(1, 2)], {"a": 1, "b": {8, 0}}) == key([[1, 2]], {"b": {0, 8}, "a": 1})
    assert key([1], {}) not in (key([2], {}), key(["1"], {}), key([1, True], {}), key([1], {"a": None}))
    named = JobOptions("sync", sync, {"unique": "account"}).unique_headers
    assert named([1, object()], {}) == named([1], {})
    with pytest.raises(TypeError, match="of the type object"):
        key([object()], {})


def test_eager_mode_and_the_memory_transport_work() -> None:
    eager = new_app(task_always_eager=True).task(sync, shared=False, tenant="account", unique=True)
    assert ((result := eager.delay(7)).get(), result.is_duplicate) == (7, False)
    app = new_app(task_default_queue="in-memory")
    app.task(sync, shared=False, unique=True).apply_async([7], countdown=5)
    with app.connection() as connection:
        assert connection.default_channel.basic_get("in-memory", no_ack=True).headers["eta"]


def test_subtask_with_copied_headers_does_not_get_its_parent_s_key() -> None:
    app = new_app(task_default_queue="copied-headers")

    @app.task(bind=True, shared=False, unique=True, unique_until="delivery")
    def parent(self):
        app.send_task("child", headers=self.request.headers)

    parent.apply_async(headers={"trace": "7"})
    parent.apply(headers=take_headers(app), throw=True)
    assert take_headers(app).keys() & {"trace", "x-deduplication-header", "x-unique-until"} == {"trace"}


def test_tenant_is_inherited_through_a_task_that_runs_inline() -> None:
    app = new_app(task_default_queue="inline")

    @app.task(shared=False)
    def inner():
        app.send_task("child")

    @app.task(shared=False)
    def outer():
        inner.apply(throw=True)

    outer.apply(headers={"x-sybline-group": "acme"}, throw=True)
    assert take_headers(app)["x-sybline-group"] == "acme"


def test_task_option_in_a_call_is_an_error() -> None:
    task = new_app().task(sync, shared=False, unique=True)
    with pytest.raises(TypeError, match="unique is an option of a task"):
        task.apply_async([7], unique=False)


def test_objects_of_two_classes_have_two_keys() -> None:
    key = JobOptions("sync", sync, {"unique": True}).unique_headers
    created, deleted = (make_dataclass(name, ["id"]) for name in ("Created", "Deleted"))
    assert key([created(1)], {}) == key([created(1)], {}) != key([deleted(1)], {})
    assert key([created(created(1))], {}) != key([created(deleted(1))], {})


@pytest.mark.parametrize("error", [TimeLimitExceeded(1), WorkerLostError(), SystemExit(3), MemoryError()], ids=repr)
@pytest.mark.parametrize("throws", [(Exception,), Exception, None])
def test_aborted_last_attempt_is_a_failure_and_a_dead_letter_despite_throws(error: BaseException, throws: Any) -> None:
    app = new_app(task_default_queue="aborted", backend="cache+memory://")
    # Celery 5.6 cannot store a SystemExit as JSON.
    app.conf.update(result_serializer="pickle", result_accept_content=["pickle"])
    task = app.task(sync, shared=False, throws=throws)
    result = task.apply_async([7], headers={"x-last-attempt": True})
    kind = with_mixin(task.Request, JobRequest)
    current_consumer.set(Mock(uses_amqp=True))
    with app.connection() as connection:
        message = connection.default_channel.basic_get("aborted", no_ack=True)
    requeues = []
    request = kind(message, app=app, on_reject=lambda _log, _errors, requeue: requeues.append(requeue))
    try:
        raise error
    except type(error):
        with suppress(MemoryError):  # Celery raises it again, and leaves its result to the task's process.
            request.on_failure(ExceptionInfo())
    assert requeues == [False]
    assert result.state == "FAILURE" or isinstance(error, MemoryError)


def test_expected_error_that_escapes_celerys_tracer_is_acked() -> None:
    app = new_app(task_default_queue="expected", backend="cache+memory://")
    (task := app.task(sync, shared=False, throws=(KeyError,))).delay(7)
    current_consumer.set(Mock(uses_amqp=True))
    with app.connection() as connection:
        message = connection.default_channel.basic_get("expected", no_ack=True)
    request = with_mixin(task.Request, JobRequest)(
        message, app=app, on_ack=(ack := Mock()), on_reject=(reject := Mock())
    )
    try:
        raise KeyError("raised again by on_failure")
    except KeyError:
        request.on_failure(ExceptionInfo())
    assert (ack.call_count, reject.call_count) == (1, 0)


def test_another_broker_is_an_error() -> None:
    with pytest.raises(UnsupportedBrokerError, match="the transport is filesystem"):
        start(new_app("filesystem://"))
    with pytest.raises(UnsupportedBrokerError, match="its broker is RabbitMQ"):
        check_amqp_server({"product": "RabbitMQ"})


@pytest.mark.slow
async def test_old_member_is_an_error() -> None:
    def program(app: Any) -> None:
        with app.connection() as connection:
            del connection.connection.server_properties["capabilities"]["sybline.resume"]
            with pytest.raises(UnsupportedBrokerError, match=r"0\.11\.0 or later"):
                app.send_task("sync", connection=connection)

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program, new_app(url_of(amqp)))


@pytest.mark.parametrize(
    "settings",
    [
        {"broker_url": "sybline://ann:secret@a:2221,b:2221"},
        {"broker_url": "SYBLINES://a"},
        {"broker_url": "amqp://a;sybline://b"},
        {"broker_url": ["amqp://a", "sybline://b"]},
        {"broker_read_url": "sybline://a"},
        {"broker_write_url": "sybline://a"},
        {"broker_transport": "sybline.celery.transport:Transport"},
    ],
    ids=str,
)
def test_removed_transport_is_an_error_that_names_the_upgrade_step(settings: dict[str, Any]) -> None:
    setup(app := Celery(set_as_current=False))
    app.conf.update({"broker_url": "amqp://a", "result_expires": 0} | settings)
    text = "sybline:// has been removed.*use an amqp:// broker URL"
    for use in (lambda: app.send_task("sync"), app.WorkController, lambda: app.control.revoke("id")):
        with pytest.raises(UnsupportedBrokerError, match=text) as raised:
            use()
        assert "secret" not in str(raised.value)
    with pytest.raises(SystemExit, match=text):
        signals.beat_init.send(sender=beat.Service(app))


def test_second_call_of_setup_keeps_the_options_that_it_does_not_name() -> None:
    setup(app := Celery(set_as_current=False), history="1d", queue_order=["urgent"])
    setup(app, history=0)
    assert (app.sybline_options.history_ms, app.sybline_options.queue_order) == (0, ("urgent",))
    assert new_app().sybline_options.queue_order == ()


@pytest.mark.slow
async def test_sender_recreates_a_deleted_queue_delays_in_any_zone_and_ends_a_duplicate_s_wait() -> None:
    def program(app: Any) -> None:
        task = app.task(sync, shared=False, unique=True)
        task.delay(0)
        with app.connection() as connection:
            connection.default_channel.queue_delete("celery")
        soon = datetime.fromtimestamp(wall_clock_s() + 600, UTC)
        for number, eta in enumerate((soon.replace(tzinfo=None), soon.astimezone(timezone(timedelta(hours=-9))))):
            assert not task.apply_async([number], eta=eta).is_duplicate
        with pytest.raises(TaskRevokedError, match="duplicate"):
            task.delay(1).get(timeout=HANG_S)
        app.backend.result_consumer.stop()
        app.producer_pool.force_close_all()
        app.pool.force_close_all()

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program, new_app(url_of(amqp), backend="rpc://"))
        assert amqp.api.log.machine.queue("celery").scheduled == 2


@pytest.mark.parametrize("tenant", [lambda: "", lambda account, order, other: ""])
def test_tenant_function_that_fits_no_call_is_an_error(tenant: Any) -> None:
    with pytest.raises(ValueError, match="the tenant function takes"):
        JobOptions("ship", lambda account, order: None, {"tenant": tenant})


def test_members_of_two_enums_have_two_keys() -> None:
    options = JobOptions("sync", sync, {"unique": True})
    first, second = (options.unique_headers([Enum(name, "ONE").ONE], {}) for name in "AB")
    assert first != second


def test_actor_option_in_a_dramatiq_message_is_an_error() -> None:
    with pytest.raises(TypeError, match="unique is an option of the actor"):
        dramatiq.actor(sync, broker=SyblineBroker()).send_with_options(args=("acme",), unique=True)
