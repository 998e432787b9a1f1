"""Celery applications with `setup` in the test's own process."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote

from celery import Celery
from kombu import pools

from sybline.celery import setup
from tests.support.amqp import Amqp
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


def new_app(url: str = "memory://", **settings: Any) -> Any:
    app = Celery(broker=url, set_as_current=False, **settings)
    setup(app)
    return app


def url_of(amqp: Amqp) -> str:
    return f"amqp://{ADMIN}:{quote(ADMIN_PASSWORD)}@127.0.0.1:{amqp.server.port}"


def take_headers(app: Any) -> Any:
    with app.connection() as connection:
        return connection.default_channel.basic_get(app.conf.task_default_queue, no_ack=True).headers


def take_all(app: Any) -> list[Any]:
    """Remove the ready tasks of the default queue, and return their headers."""
    with app.connection() as connection:
        channel, queue = connection.default_channel, app.conf.task_default_queue
        return [each.headers for each in iter(lambda: channel.basic_get(queue, no_ack=True), None)]


@contextmanager
def connected_app(url: str, **settings: Any) -> Iterator[Any]:
    """Yield an application, and close its connections afterwards."""
    app = new_app(url, **settings)
    try:
        yield app
    finally:
        if hasattr(app.backend, "result_consumer"):
            app.backend.result_consumer.stop()
        if (tunnel := vars(app.amqp).get("sybline_tunnel")) is not None:
            tunnel.close()
        pools.reset()
