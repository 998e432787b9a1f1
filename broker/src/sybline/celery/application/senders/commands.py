"""Confirms the commands of remote control that get no reply, and sends them past a silent member, like tasks."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from kombu.exceptions import OperationalError

from sybline.celery.application.connections import as_kombu_error, new_send
from sybline.celery.application.senders.outgoing import FullQueueError, Notice
from sybline.celery.application.senders.pipeline import Pipeline, can_pipeline, serialize
from sybline.celery.mixins import Extension, extend
from sybline.client.amqp_workers.failover import RESPONSE_S

_CONFIRM_S: Final = RESPONSE_S + 2  # It follows the limits for a silent member.
_REPLY_AT: Final = 3  # Of the parameter `reply`, among those after the command.
# The application whose command is being sent, and the errors with which an alarm has held that up.
_sender: ContextVar[tuple[Any, list[Exception]] | None] = ContextVar("sender", default=None)
log = logging.getLogger(__name__)


def broadcast_confirmed(
    control: Any,
    broadcast: Callable[..., Any],
    on_lost: Callable[[], object],
    command: str,
    *values: Any,
    **options: Any,
) -> Any:
    """Call Celery's `Control.broadcast`, so that it raises unless the broker has the command or an alarm.

    A caller that asks for replies sees a loss by their absence. It may be a probe, which an alarm must not delay.
    `on_lost` is called if the command has met an alarm, or got no reply.
    """
    if options.get("reply") or any(values[_REPLY_AT : _REPLY_AT + 1]):
        is_lost = not (replies := broadcast(command, *values, **options))
    else:
        extend(control.mailbox, _Mailbox)
        with _sender.set((control.app, alarms := list[Exception]())):
            replies, is_lost = broadcast(command, *values, **options), bool(alarms)
    if is_lost:
        on_lost()
    return replies


class _Mailbox(Extension):
    def __call__(self, *values: Any, **options: Any) -> Any:
        return extend(self._inherited.__call__(*values, **options), _Mailbox)  # It is a copy, without the mixin.

    @contextmanager
    def producer_or_acquire(self, *values: Any, **options: Any) -> Iterator[Any]:
        with self._inherited.producer_or_acquire(*values, **options) as producer:
            sender = _sender.get()
            yield _CommandProducer(producer, *sender) if sender and can_pipeline(producer.connection) else producer


class _CommandProducer:
    """Stands for a kombu producer while one command is published."""

    def __init__(self, producer: Any, app: Any, alarms: list[Exception]) -> None:
        self._app, self._producer, self._alarms = app, producer, alarms

    def __getattr__(self, name: str) -> Any:
        return getattr(self._producer, name)

    def publish(self, body: Any, **options: Any) -> None:
        serialize(command := Notice(body["method"], {}, body=body, options=options))
        pipeline = Pipeline(self._producer, self._app.amqp.sybline_producers, _CONFIRM_S, waits_for_alarm=False)
        try:
            with as_kombu_error(), new_send(self._producer.connection.transport_options):
                pipeline.add(command)
                pipeline.flush()
        except FullQueueError as error:
            log.warning("The command %s was rejected by a full queue: %s", body["method"], error)
        except OperationalError as error:
            if not pipeline.is_blocked:
                raise
            self._alarms.append(error)
            # As in plain Celery, a command returns during an alarm.
            log.warning("The command %s is not confirmed, and may arrive after the alarm: %s", body["method"], error)
        finally:
            pipeline.abort()  # After a confirm, this does nothing.
