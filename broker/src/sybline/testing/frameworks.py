"""Points a Celery application or a dramatiq broker at a test's virtual host, and back."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import pytest

# They override every other source of Celery's settings, and workers in child processes inherit them.
_CELERY_VARIABLES: Final = ("CELERY_BROKER_URL", "CELERY_BROKER_READ_URL", "CELERY_BROKER_WRITE_URL")
_WAKE_S: Final = 0.1


@contextmanager
def celery_at(app: Any, url: str) -> Iterator[None]:
    """Let an application use this broker for the duration of a block."""
    from celery.contrib.testing.worker import test_worker_started

    for name, effect in (("task_always_eager", "no task would be sent"), ("broker_use_ssl", "the member has no TLS")):
        if app.conf[name]:
            raise ValueError(f"{name} is set, but {effect}: turn it off in the settings of this test")
    with pytest.MonkeyPatch.context() as patch:
        for name in _CELERY_VARIABLES:
            patch.setenv(name, url)
        _forget_connections(app)
        pool = app.pool
        test_worker_started.connect(_keep_awake)
        try:
            yield
        finally:
            test_worker_started.disconnect(_keep_awake)
            pool.force_close_all()
            _forget_connections(app)


def _keep_awake(consumer: Any, **_: Any) -> None:
    """An idle worker sleeps for ten seconds at a time, which is as long as `start_worker` waits for it to stop."""
    consumer.timer.call_repeatedly(_WAKE_S, lambda: None)


def _forget_connections(app: Any) -> None:
    """Celery keeps the connections of its first URL, and has no public way to drop them."""
    app._pool = app.amqp._producer_pool = None
    vars(app).pop("control", None)
    if str(app.conf.result_backend).startswith("rpc"):
        app.backend.result_consumer.on_after_fork()


@contextmanager
def dramatiq_at(broker: Any, url: str) -> Iterator[None]:
    """Let a broker use this URL for the duration of a block."""
    import pika

    own = {"state": threading.local(), "connections": set(), "channels": set(), "queues_pending": set(broker.queues)}
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (*own.items(), ("parameters", pika.URLParameters(url))):
            patch.setattr(broker, name, value)
        try:
            yield
        finally:
            broker.close()
    broker.queues_pending |= broker.queues
