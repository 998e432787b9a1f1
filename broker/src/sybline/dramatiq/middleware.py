"""Tracks what each thread of a dramatiq worker is doing, and checks the jobs of a `StubBroker`."""

from typing import Any

from dramatiq import Middleware
from dramatiq.brokers.stub import StubBroker
from dramatiq.errors import ConnectionClosed
from dramatiq.middleware import MiddlewareError

from sybline.client.amqp_workers.failover import raise_if_stopping
from sybline.dramatiq.headers import build_headers, is_worker_consumer, running_message
from sybline.jobs.options import OPTION_NAMES, JobOptions


class _InvalidJobError(MiddlewareError, TypeError, ValueError):  # type: ignore[misc]  # dramatiq is not checked
    """Stands for the errors of `SyblineBroker`. From a hook, dramatiq passes on only a `MiddlewareError`."""


class JobMiddleware(Middleware):  # type: ignore[misc]  # dramatiq is not checked
    """Declares the options of actors, and tracks the running message. In tests, add it to the `StubBroker`."""

    actor_options = frozenset(OPTION_NAMES)

    def before_enqueue(self, broker: Any, message: Any, delay: int | None) -> None:
        if isinstance(broker, StubBroker) and not is_worker_consumer.get():  # That enqueues delayed messages again.
            actor = broker.actors.get(message.actor_name)
            try:
                build_headers(message, actor and JobOptions(actor.actor_name, actor.fn, actor.options), delay)
            except (TypeError, ValueError) as error:
                raise _InvalidJobError(str(error)) from error

    def after_consumer_thread_boot(self, broker: Any, thread: Any) -> None:
        def check() -> None:
            if not thread.running:
                raise ConnectionClosed("the worker is stopping")

        is_worker_consumer.set(True)
        raise_if_stopping.set(check)

    def before_process_message(self, broker: Any, message: Any) -> None:
        running_message.set(message)
