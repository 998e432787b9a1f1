"""What `setup` adds to a single call: keys, tenants and errors, also in eager mode and beside other packages."""

import asyncio
import hashlib
import pickle
from contextlib import contextmanager
from functools import wraps
from typing import Any
from unittest.mock import Mock, patch

import pytest
from celery import Celery, Task, chord, group, uuid
from celery.app.amqp import AMQP
from celery.app.trace import build_tracer
from kombu import Exchange, Queue

from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.application.workers.eta_events import report_etas
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import connected_app, new_app, take_all, take_headers, url_of

KEY, TENANT, ERROR = "x-deduplication-header", "x-sybline-group", "x-exception-message"


def sync(account, full=False):
    return account


@pytest.fixture
def app() -> Any:
    return new_app(task_default_queue=uuid())


def run(task: Any, headers: dict[str, Any], *args: Any) -> None:
    """Run a task as a worker does, whose request is made of the message's headers."""
    build_tracer(task.name, task, app=task.app)(headers["id"], args, {}, headers | {"delivery_info": {}})


def count_keys(app: Any) -> int:
    return len({each[KEY] for each in take_all(app)})


def test_tenant_from_a_function_is_part_of_the_key(app) -> None:
    tenants = iter("aba")
    task = app.task(sync, shared=False, unique=True, tenant=lambda account: next(tenants))
    group([task.s(1)] * 3).delay()
    assert count_keys(app) == 2


@pytest.mark.parametrize("options", [{"unique": ["invoice"]}, {"unique": []}, {"unique": True}])
def test_tenant_is_part_of_the_key_whichever_arguments_are_compared(app, options) -> None:
    @app.task(shared=False, tenant="account", **options)
    def mail(account, invoice): ...

    for account in "aba":
        mail.delay(account, 1)
    mail.apply_async(["a", 1], headers={TENANT: "c"})
    assert count_keys(app) == 3


@pytest.mark.parametrize(
    ("options", "keys", "tenants"),
    [({}, 2, ["a", "b"]), ({"unique_per_tenant": True}, 2, ["a", "b"]), ({"inherit_tenant": False}, 1, [None, None])],
)
def test_task_chooses_what_an_inherited_tenant_means(app, options, keys, tenants) -> None:
    child = app.task(sync, shared=False, unique=True, **options)

    @app.task(shared=False)
    def parent():
        child.delay(1)

    for tenant in "ab":
        run(parent, {"id": tenant, TENANT: tenant})
    sent = take_all(app)
    assert (len({each[KEY] for each in sent}), [each.get(TENANT) for each in sent]) == (keys, tenants)


def test_header_of_a_tracer_hides_neither_key_nor_tenant(app) -> None:
    @app.task(shared=False, unique=True)
    def loop():
        loop.delay()

    loop.apply_async(headers={TENANT: "acme"})
    run(loop, take_headers(app) | {"headers": {"trace": "1"}})
    assert take_headers(app).items() >= {TENANT: "acme", "x-unique-retry": True}.items()


@pytest.mark.parametrize(
    ("options", "request_headers", "callee", "account", "is_marked"),
    [
        pytest.param({}, {"parent_id": "0"}, "paging", "acme", True, id="from a worker without setup"),
        pytest.param({}, {}, "paging", "acme", True, id="protocol 1"),
        pytest.param({}, {"parent_id": None}, "paging", "acme", False, id="from outside a task"),
        pytest.param({}, {"parent_id": "0"}, "paging", "other", False, id="other arguments"),
        pytest.param({}, {"parent_id": "0"}, "other", "acme", False, id="other task"),
        pytest.param({"unique_until": "delivery"}, {"parent_id": "0"}, "paging", "acme", False, id="until delivery"),
    ],
)
def test_task_that_arrived_without_its_key_marks_only_its_own_next_run(
    app, options, request_headers, callee, account, is_marked
) -> None:
    def send_next(account, page, next_account):
        app.tasks[callee].delay(next_account, page + 1, None)

    for name in ("paging", "other"):
        app.task(send_next, name=name, shared=False, unique=["account"], **options)
    run(app.tasks["paging"], {"id": "1"} | request_headers, "acme", 2, account)
    sent = take_headers(app)
    assert (KEY in sent, "x-unique-retry" in sent) == (True, is_marked)


def test_task_whose_own_arguments_make_no_key_still_sends_itself(app) -> None:
    @app.task(shared=False, unique=True)
    def loop(account):
        loop.delay("acme")

    run(loop, {"id": "1", "parent_id": "0"}, object())
    assert KEY in take_headers(app)


@pytest.mark.slow
async def test_next_page_is_stored_while_a_worker_without_setup_holds_the_key() -> None:
    def program() -> None:
        with connected_app(url_of(amqp)) as app:

            @app.task(shared=False, unique=["account"])
            def paging(account, page):
                paging.delay(account, page + 1)

            # Page 1 keeps the key until its ack. Its worker has sent page 2 without one.
            run(paging, {"id": "2", "parent_id": paging.delay("acme", 1).id}, "acme", 2)

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program)
        assert amqp.api.log.machine.queue("celery").ready == 2


def with_session(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("session", *args, **kwargs)

    return wrapper


def test_decorator_that_adds_an_argument_makes_no_false_duplicates(app, caplog) -> None:
    @app.task(shared=False, unique=["account"], typing=False)
    @with_session
    def task(session, account, full=False): ...

    for account in "aba":
        task.delay(account, True)
    assert count_keys(app) == 2
    assert caplog.text.count("pass account by keyword") == 1
    for account, full in (("a", True), ("a", False), ("b", True)):
        task.delay(account=account, full=full)
    assert count_keys(app) == 2


def test_key_of_release_0_8_stays_with_a_named_tenant_and_a_harmless_decorator(app) -> None:
    @contextmanager
    def atomic():
        yield

    options = {"unique": ["account"], "tenant": "account", "autoretry_for": (OSError,)}
    app.task(atomic()(sync), name="sync", shared=False, **options).delay("acme", True)
    assert take_headers(app)[KEY] == "sync:" + hashlib.sha256(b'{"account": "acme"}').hexdigest()[:32]


def test_retry_of_a_redriven_task_does_not_count_as_redriven(app) -> None:
    @app.task(bind=True, shared=False)
    def flaky(self):
        self.retry()

    run(flaky, {"id": "1", "x-sybline-redriven": True, "own": 1})
    assert take_headers(app).keys() & {"x-sybline-redriven", "own"} == {"own"}


@pytest.mark.parametrize("sends_exceptions", [True, False])
def test_retry_carries_its_own_error_only(app, sends_exceptions: bool) -> None:
    app.conf.broker_transport_options = {"send_exceptions": sends_exceptions}

    @app.task(bind=True, shared=False, autoretry_for=(KeyError,))
    def flaky(self):
        if not self.request.retries:
            raise KeyError("id")
        self.retry(exc=OSError("down") if self.request.retries == 1 else None)

    headers, errors = {"id": "1"}, []
    for _ in range(3):
        run(flaky, headers)
        errors.append((headers := take_headers(app)).get(ERROR, ""))
    expected = ["KeyError: 'id'", "OSError: down", ""] if sends_exceptions else [""] * 3
    assert [each.partition("\n")[0] for each in errors] == expected
    assert ("in flaky" in errors[0]) == sends_exceptions


@pytest.mark.parametrize("is_eager", [True, False])
@pytest.mark.parametrize("wrap", [lambda each: each, lambda each: group([each]), lambda each: each | each.clone()])
@pytest.mark.parametrize(
    ("options", "account", "call", "text"),
    [
        ({"tenant": "acount"}, 7, {}, "not one of its arguments"),
        ({"tenant": "account"}, {"id": 7}, {}, "a tenant must be"),
        ({"unique": True}, 7, {"unique": False}, "an option of a task"),
        ({"unique": True, "unique_per_tenant": False}, 7, {}, "always includes the tenant"),
        ({"inherit_tenant": "no"}, 7, {}, "must be True or False"),
        ({}, 7, {"countdown": 10**9}, "a delay can be at most"),
    ],
)
def test_eager_mode_rejects_what_production_rejects(is_eager, wrap, options, account, call, text) -> None:
    task = new_app(task_always_eager=is_eager).task(sync, shared=False, base=Task, **options)
    with pytest.raises((TypeError, ValueError), match=text):
        wrap(task.si(account).set(**call)).delay()


def test_eager_mode_accepts_what_production_accepts() -> None:
    class Order:
        def __json__(self):
            return {"id": 7}

    app = new_app(task_always_eager=True, result_backend="cache+memory://")
    task, anything = app.task(sync, shared=False, unique=True), object()

    @app.task(shared=False)
    def outer():
        return task.s(anything).apply().result is anything

    assert task.s(anything).apply().get() is anything
    assert group([task.s(anything)]).apply().get() == [anything]
    assert group([outer.s()]).delay().get() == [True]
    assert (outer.s() | task.si(Order())).delay().successful()


def test_attributes_that_resemble_options_are_only_warned_of(app, caplog) -> None:
    app.task(sync, shared=False, uniqe=True, _tenant=1, tenant=property(lambda _: "acme")).delay(1)
    assert TENANT not in take_headers(app)
    assert ["did you mean unique" in each.message for each in caplog.records if each.name.startswith("sybline")] == [
        True,
        False,
    ]


def test_mock_of_send_task_sees_the_callers_arguments(app) -> None:
    with patch.object(Celery, "send_task") as send_task:
        app.send_task("sync", [1], countdown=5)
    send_task.assert_called_once_with("sync", [1], countdown=5)


def test_own_amqp_class_stays_and_results_can_be_pickled() -> None:
    own = type("Own", (AMQP,), {"argsrepr_maxsize": 5})
    app = new_app(amqp=own, backend="cache+memory://", task_default_queue="own-class")
    result = app.task(sync, shared=False, tenant="account").delay("a long name")
    assert "long name" not in (headers := take_headers(app))["argsrepr"]
    assert headers[TENANT] == "a long name"
    assert pickle.loads(pickle.dumps(result)) == result


def test_chord_has_the_first_tenant_that_its_header_names(app, tmp_path) -> None:
    app.conf.result_backend = f"file://{tmp_path}"
    task = app.task(sync, shared=False, tenant="account")
    chord([task.s(None), task.s("acme")], task.s()).delay()
    assert take_headers(app).items() >= {"task": "celery.chord_unlock", TENANT: "acme"}.items()


@pytest.mark.slow
async def test_expired_task_frees_its_key() -> None:
    def is_dropped() -> Any:
        with connected_app(url_of(amqp)) as app:
            return app.task(sync, shared=False, unique=True).apply_async([1], countdown=100, expires=200).is_duplicate

    async with serving_amqp() as amqp:
        dropped = []
        for _ in range(3):
            dropped.append(await asyncio.to_thread(is_dropped))
            amqp.api.log.advance(110)
        assert dropped == [False, True, False]


@pytest.mark.slow
async def test_countdown_of_a_quorum_queue_waits_in_that_queue() -> None:
    def program() -> None:
        queue = Queue("celery", Exchange("tasks", "topic"), "celery", queue_arguments={"x-queue-type": "quorum"})
        with connected_app(url_of(amqp), task_queues=[queue]) as app:
            app.send_task("sync", (), {}, 600)

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program)
        assert amqp.api.log.machine.queue("celery").scheduled == 1


def test_event_of_a_received_task_has_the_eta_that_the_broker_has_waited_for(app) -> None:
    report_etas(app)
    consumer = Mock(app=app, disable_rate_limits=True, task_buckets={})
    (task := app.task(sync, shared=False)).apply_async([1], headers={"x-sybline-eta": "2027-01-01T00:00:00+00:00"})
    consumer.controller.state.revoked = ()
    with app.connection() as connection:
        consumer.event_dispatcher = app.events.Dispatcher(connection)
        consumer.event_dispatcher.producer.publish = publish = Mock()
        message = connection.default_channel.basic_get(app.conf.task_default_queue, no_ack=True)
        task.start_strategy(app, consumer, task_reserved=Mock())(message, None, Mock(), Mock(), [])
    assert publish.call_args.args[0]["eta"] == "2027-01-01T00:00:00+00:00"


@pytest.mark.slow
async def test_expired_task_frees_its_key_and_stays_for_a_worker():
    def send(*, with_chord: bool) -> list[bool]:
        with connected_app(url_of(amqp), result_backend="cache+memory://") as app:
            task = app.task(sync, shared=False, unique=True, expires=60)
            if with_chord:
                task.delay(1)
                chord([task.s(2)], task.s()).delay()
            return [task.delay(each).is_duplicate for each in (1, 2)]

    async with serving_amqp() as amqp:
        assert await asyncio.to_thread(send, with_chord=True) == [True, True]
        amqp.api.log.advance(61)
        assert await asyncio.to_thread(send, with_chord=False) == [False, False]
        assert amqp.api.log.machine.queue("celery").ready == 4


def test_resent_task_that_is_its_own_duplicate_keeps_its_failure(app) -> None:
    app.conf.result_backend = "cache+memory://"
    resent = OutgoingTask("sync", {})
    resent.id, resent.options = uuid(), {"headers": {KEY: "key"}}
    app.backend.mark_as_failure(resent.id, KeyError())
    resent.revoke(app)
    assert app.AsyncResult(resent.id).state == "FAILURE"
