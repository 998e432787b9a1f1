"""What `setup` chooses and checks when a worker starts, and what a spawned process gets."""

import pickle
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import celery
import pytest
from celery.worker.consumer import Consumer

from sybline.celery import patches, setup
from sybline.celery.application.installation import JobWorker
from sybline.jobs import unknown_jobs
from tests.support.cluster import ROOT


def new_app(**options: Any) -> Any:
    setup(app := celery.Celery(broker="memory://", set_as_current=False, **options))
    return app


def start(app: Any, flag: int | None = None, consumer: type = Consumer) -> Any:
    multiplier = flag or int(app.conf.worker_prefetch_multiplier)
    worker = SimpleNamespace(app=app, prefetch_multiplier=multiplier, hostname="one@here", consumer_cls=consumer)
    JobWorker(worker, prefetch_multiplier=flag).create(worker)
    return worker


def test_pickled_application_keeps_setup_and_its_own_settings() -> None:
    app = new_app(task_reject_on_worker_lost=False)
    for _ in range(2):
        app = pickle.loads(pickle.dumps(app))
        assert (app.conf.task_acks_late, app.conf.task_reject_on_worker_lost) == (True, False)
    with pytest.raises(TypeError, match="unique is an option of a task"):
        app.send_task("sync", unique=True)


def test_changed_attribute_of_celery_stops_the_start(monkeypatch) -> None:
    monkeypatch.setattr(Consumer, "_schedule_bucket_request", lambda self, other: None)
    with pytest.raises(RuntimeError, match="_schedule_bucket_request has changed"):
        start(new_app())


def test_manual_names_every_patch() -> None:
    page = Path(ROOT, "docs/reference/celery.md").read_text()
    assert [each.attribute for each in patches.list_patches() if f".{each.attribute}`" not in page] == []


def test_application_keeps_its_own_consumer_class() -> None:
    own = type("Own", (Consumer,), {})
    assert issubclass(start(new_app(), consumer=own).consumer_cls, own)


@pytest.mark.parametrize(
    ("settings", "flag", "chosen"), [({}, None, 4), ({}, 1, 1), ({"worker_prefetch_multiplier": 1}, None, 1)]
)
def test_own_strategy_gets_the_multiplier_of_celery_unless_one_is_set(settings, flag, chosen, caplog) -> None:
    app = new_app(**settings)
    app.task(new_app, name="batch", shared=False, Strategy=lambda *_: None)
    assert start(app, flag).prefetch_multiplier == chosen
    assert "its own Strategy" in caplog.text


@pytest.mark.parametrize(("given", "name"), [({}, "one@here"), ({"connection_name": "mine"}, "mine")])
@pytest.mark.parametrize(
    ("namespace", "key"),
    [
        (None, "broker_transport_options"),
        (None, "BROKER_TRANSPORT_OPTIONS"),
        ("CELERY", "CELERY_BROKER_TRANSPORT_OPTIONS"),
    ],
)
def test_connections_have_the_name_of_their_worker(namespace, key, given, name) -> None:
    app = new_app()
    app.config_from_object({key: {"client_properties": given, "other": 1}}, namespace=namespace)
    start(app)
    assert app.connection().transport_options == {"client_properties": {"connection_name": name}, "other": 1}


def test_unknown_job_returns_with_a_backoff_for_15_minutes() -> None:
    headers, delays_s = {"x-sybline-schedule": "nightly"}, []
    while headers := unknown_jobs.headers_of_copy(headers, ""):
        delays_s.append(headers["x-delay"] / 1000)
        assert not headers.keys() & {"x-sybline-schedule", "x-exception-message"}
    assert delays_s[:8] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert 900 <= sum(delays_s) < 960
