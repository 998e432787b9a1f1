"""Points a Celery application, or a broker of dramatiq or taskiq, at a test's virtual host, and back."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import product
from typing import Any, Final

import pytest

from sybline.client.broker import connect
from sybline.testing.job_names import JobNames

# They override every other source of Celery's settings, and workers in child processes inherit them.
_CELERY_VARIABLES: Final = ("CELERY_BROKER_URL", "CELERY_BROKER_READ_URL", "CELERY_BROKER_WRITE_URL")
_WAKE_S: Final = 0.1


@contextmanager
def celery_at(app: Any, url: str, names: JobNames) -> Iterator["ThreadWorkers"]:
    """Let an application use this broker for the duration of a block."""
    from celery.contrib.testing.worker import test_worker_started
    from celery.signals import after_task_publish

    workers = ThreadWorkers(app)

    def on_sent(sender: str, **_: Any) -> None:
        names.seen.add(sender)

    def list_tasks() -> list[str]:
        app.loader.import_default_modules()  # As a worker does. A sender may not have imported them all.
        return list(app.tasks)

    for name, effect in (("task_always_eager", "no task would be sent"), ("broker_use_ssl", "the member has no TLS")):
        if app.conf[name]:
            raise ValueError(f"{name} is set, but {effect}: turn it off in the settings of this test")
    for owner, name in ((app, "_pool"), (app.amqp, "_producer_pool"), (app.amqp.queues, "_consume_from")):
        if not hasattr(owner, name):  # A test could otherwise send its tasks to the application's real broker.
            raise RuntimeError(f"the fixtures do not work with this Celery, whose {type(owner).__name__} lacks {name}")
    with pytest.MonkeyPatch.context() as patch:
        for name in _CELERY_VARIABLES:
            patch.setenv(name, url)
        _forget_connections(app)
        pool = app.pool
        test_worker_started.connect(workers.on_started)
        after_task_publish.connect(on_sent)
        names.registries += [lambda: app.tasks, list_tasks]
        try:
            yield workers
        finally:
            test_worker_started.disconnect(workers.on_started)
            workers.restore_queues()
            after_task_publish.disconnect(on_sent)
            pool.force_close_all()
            _forget_connections(app)


class ThreadWorkers:
    """The workers that a test starts with Celery's `start_worker`."""

    def __init__(self, app: Any) -> None:
        self._app, self._consumers, self._added = app, list[Any](), set[str]()

    def on_started(self, consumer: Any, **_: Any) -> None:
        # An idle worker sleeps for ten seconds at a time, which is as long as `start_worker` waits for it to stop.
        consumer.timer.call_repeatedly(_WAKE_S, lambda: None)
        if consumer.app.amqp is self._app.amqp:
            self._consumers.append(consumer)

    def take_routed(self, busy: set[str], spared: set[str], *, is_late: bool) -> None:
        """Consume the queues with work if the workers have none of them, unless the test has chosen their queues."""
        from celery.bootsteps import RUN

        queues, running = self._app.amqp.queues, [each for each in self._consumers if each.blueprint.state == RUN]
        if is_late and busy & queues.keys() <= spared:
            spared = set()  # Only their own jobs can still send the missing ones.
        if queues._consume_from is None and not any(x.task_consumer.consuming_from(q) for x in running for q in busy):
            for consumer, name in product(running, (busy - spared) & queues.keys()):
                self._added.add(name)
                consumer.call_soon(consumer.add_task_queue, name)

    def restore_queues(self) -> None:
        """Keep the added queues from the workers of later tests."""
        for name in self._added:
            self._app.amqp.queues.consume_from.pop(name, None)


def _forget_connections(app: Any) -> None:
    """Celery keeps the connections of its first URL, and has no public way to drop them."""
    app._pool = app.amqp._producer_pool = None
    vars(app).pop("control", None)
    if (tunnel := vars(app.amqp).get("sybline_tunnel")) is not None:
        tunnel.close()
    if str(app.backend_cls).startswith("sybline."):  # With `memory://`, it has kept its results in memory.
        app._backend_cache = app._local.backend = None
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


@contextmanager
def taskiq_at(broker: Any, url: str) -> Iterator[None]:
    """Let a broker use this URL for the duration of a block. One of another class fails, as it lacks these names."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(broker, "_connect", partial(connect, url))
        patch.setattr(broker, "_clients", {})
        yield
